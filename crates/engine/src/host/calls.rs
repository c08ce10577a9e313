//! Inbound host-to-host RPCs awaiting a reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_kv_transport::is_client;
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;

/// Maximum number of RPCs awaiting the host.
const HOST_CALLS_MAX: usize = 4 * 1024;

/// Maximum bytes of RPCs awaiting the host. A single RPC may exceed it.
const HOST_CALL_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The sender of an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) node: u64,
    pub(crate) incarnation: u64,
    /// Whether it belongs to this node's cluster.
    pub(crate) member: bool,
    /// The index of a client's role.
    pub(crate) role: Option<usize>,
}

#[derive(Default)]
struct Waiting {
    calls: FxHashMap<u64, oneshot::Sender<Bytes>>,
    bytes: usize,
}

/// RPCs awaiting the host's reply, bounded by count and bytes. Members and clients have separate
/// limits, so that clients cannot displace members.
#[derive(Default)]
pub(crate) struct PendingCalls {
    tickets: AtomicU64,
    members: Mutex<Waiting>,
    clients: Mutex<Waiting>,
}

/// Unregisters a pending RPC when dropped.
pub(crate) struct Ticket {
    pending: Arc<PendingCalls>,
    /// The correlation id for the reply.
    pub(crate) number: u64,
    caller: u64,
    bytes: usize,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut waiting = self.pending.waiting(self.caller).lock();
        waiting.calls.remove(&self.number);
        waiting.bytes -= self.bytes;
    }
}

impl PendingCalls {
    fn waiting(&self, caller: u64) -> &Mutex<Waiting> {
        if is_client(caller) {
            &self.clients
        } else {
            &self.members
        }
    }

    /// Registers an RPC with a body of `bytes`. Returns `None` if a limit is reached.
    pub(crate) fn open(
        self: &Arc<Self>,
        caller: u64,
        bytes: usize,
    ) -> Option<(Ticket, oneshot::Receiver<Bytes>)> {
        let mut waiting = self.waiting(caller).lock();
        let crowded = !waiting.calls.is_empty() && waiting.bytes + bytes > HOST_CALL_BYTES_MAX;
        if crowded || waiting.calls.len() >= HOST_CALLS_MAX {
            return None;
        }
        let number = self.tickets.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, receiver) = oneshot::channel();
        waiting.calls.insert(number, sender);
        waiting.bytes += bytes;
        let pending = self.clone();
        let ticket = Ticket {
            pending,
            number,
            caller,
            bytes,
        };
        Some((ticket, receiver))
    }

    /// Delivers the host's reply. Returns whether the caller is still waiting.
    pub(crate) fn answer(&self, ticket: u64, body: Bytes) -> bool {
        let sender = [&self.members, &self.clients]
            .into_iter()
            .find_map(|it| it.lock().calls.remove(&ticket));
        sender.is_some_and(|sender| sender.send(body).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: u64 = 1;

    #[test]
    fn clients_do_not_use_the_capacity_of_members() {
        let pending = Arc::new(PendingCalls::default());
        let client = raft_kv_transport::FIRST_CLIENT_NODE;
        let (ticket, _answer) = pending.open(client, HOST_CALL_BYTES_MAX).unwrap();
        assert!(pending.open(client + 1, 1).is_none());
        assert!(pending.open(MEMBER, 1).is_some());
        assert!(pending.answer(ticket.number, Bytes::new()));
    }

    #[test]
    fn pending_calls_are_bounded_by_count_and_bytes() {
        let pending = Arc::new(PendingCalls::default());
        let one = pending.open(MEMBER, 2 * HOST_CALL_BYTES_MAX);
        assert!(one.is_some(), "one of any length");
        assert!(pending.open(MEMBER, 1).is_none());
        drop(one);
        let many: Vec<_> = (0..HOST_CALLS_MAX)
            .map(|_| pending.open(MEMBER, 1))
            .collect();
        assert!(many.iter().all(Option::is_some));
        assert!(pending.open(MEMBER, 1).is_none());
        drop(many);
        assert_eq!(pending.members.lock().bytes, 0);
        let (ticket, mut answer) = pending.open(MEMBER, 1).unwrap();
        assert!(pending.answer(ticket.number, Bytes::from_static(b"yes")));
        assert_eq!(answer.try_recv().unwrap()[..], *b"yes");
        assert!(
            !pending.answer(ticket.number, Bytes::new()),
            "answered once"
        );
    }
}
