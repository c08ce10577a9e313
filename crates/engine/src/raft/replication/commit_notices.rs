//! Piggybacks commit notices on the next append.
//!
//! openraft sends each commit index immediately, which doubles the messages for sequential
//! commands. A busy shard therefore delays commit-only requests, unless callers on that follower
//! are waiting for the entry, or it holds a read lease and cannot serve the entry's keys until then.
//! The fleet and the directory never delay them, because every node acts on its own copy.

use std::time::Duration;

use futures::stream::{self, Fuse};
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use crate::entries::has_commands_from;
use crate::raft::types::{LogId, Payload, TypeConfig};

/// A group is busy while its appends are less than this apart. It then expects another one within
/// this time, and delays its commit notice until then.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);

type Request = AppendEntriesRequest<TypeConfig>;

struct CommitCoalescer<S, H> {
    requests: Fuse<S>,
    /// Whether the follower needs every commit notice immediately.
    is_urgent: H,
    /// The follower's node id.
    node: u64,
    /// The last entry that was sent.
    sent: Option<LogId>,
    /// The last entry with callers on the follower, until its commit is sent.
    awaited: Option<u64>,
    /// When entries were last sent.
    appended_at: Option<Instant>,
    /// Whether those entries closely followed earlier ones.
    is_busy: bool,
}

/// Filters the requests to `node`, dropping commit notices that a later request supersedes.
pub(crate) fn piggyback_commits(
    requests: impl Stream<Item = Request> + Unpin,
    node: u64,
    is_urgent: impl Fn() -> bool,
) -> impl Stream<Item = Request> {
    let coalescer = CommitCoalescer {
        requests: requests.fuse(),
        is_urgent,
        node,
        sent: None,
        awaited: None,
        appended_at: None,
        is_busy: false,
    };
    stream::unfold(coalescer, CommitCoalescer::next)
}

impl<S: Stream<Item = Request> + Unpin, H: Fn() -> bool> CommitCoalescer<S, H> {
    async fn next(mut self) -> Option<(Request, Self)> {
        let mut request = self.requests.next().await?;
        while let Some(due) = self.may_wait(&request) {
            match timeout_at(due, self.requests.next()).await {
                Ok(Some(newer)) => request = newer,
                Ok(None) | Err(_) => break,
            }
        }
        self.note(&request);
        Some((request, self))
    }

    fn only_commits(&self, request: &Request) -> bool {
        request.entries.is_empty() && self.sent.is_some() && request.prev_log_id == self.sent
    }

    /// The deadline until which a request may be delayed, if it may be.
    fn may_wait(&self, request: &Request) -> Option<Instant> {
        let committed = request.leader_commit.as_ref().map(|commit| commit.index);
        let awaited = self.awaited.is_some_and(|index| committed >= Some(index));
        if awaited || !self.only_commits(request) || (self.is_urgent)() {
            return None;
        }
        let appended_at = self.appended_at.filter(|_| self.is_busy)?;
        Some(appended_at + BUSY_INTERVAL)
    }

    fn note(&mut self, request: &Request) {
        if !request.entries.is_empty() {
            let now = Instant::now();
            let before = self.appended_at.replace(now);
            self.is_busy = before.is_some_and(|before| now < before + BUSY_INTERVAL);
        }
        let committed = request.leader_commit.as_ref().map(|commit| commit.index);
        self.awaited.take_if(|index| committed >= Some(*index));
        for entry in &request.entries {
            if let Payload::Normal(commands) = &entry.payload
                && has_commands_from(&commands.entry(), self.node)
            {
                self.awaited = Some(entry.log_id.index);
            }
        }
        let last = request.entries.last().map(|entry| entry.log_id);
        self.sent = last.or(request.prev_log_id);
    }
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;
    use futures::FutureExt;
    use futures::channel::mpsc;
    use tokio::time::timeout;

    use super::*;
    use crate::entries::STORED_HEADER_BYTES;
    use crate::network;
    use crate::raft::ids::{log_id_in, vote_in};
    use crate::raft::types::{Commands, Entry};

    const HERE: u64 = 1;
    const THERE: u64 = 2;

    fn log_id(index: u64) -> LogId {
        log_id_in(network::LogId {
            term: 1,
            node: HERE,
            index,
        })
    }

    /// An entry with one batch of a node.
    fn entry(index: u64, called_at: u64) -> Entry {
        let mut stored = vec![0; STORED_HEADER_BYTES + 24 + 36];
        let batch = STORED_HEADER_BYTES + 24;
        stored[STORED_HEADER_BYTES] = 1;
        stored[batch] = 36;
        stored[batch + 4] = called_at as u8;
        Entry {
            log_id: log_id(index),
            payload: Payload::Normal(Commands(Bytes::from(stored))),
        }
    }

    fn request(previous: u64, entries: Vec<Entry>, committed: u64) -> Request {
        Request {
            vote: vote_in(network::Vote {
                term: 1,
                node: HERE,
                committed: true,
            }),
            prev_log_id: Some(log_id(previous)),
            entries,
            leader_commit: Some(log_id(committed)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_piggybacked_unless_the_follower_has_waiting_callers() {
        let (sender, requests) = mpsc::unbounded();
        let send = |request| sender.unbounded_send(request).unwrap();
        let holds = std::cell::Cell::new(false);
        let mut sent = Box::pin(piggyback_commits(requests, THERE, || holds.get()));
        let mut next = || sent.next().now_or_never().flatten();
        let said = |request: Option<Request>| {
            request.map(|it| (it.entries.len(), it.leader_commit.unwrap().index))
        };

        send(request(0, vec![entry(1, HERE)], 0));
        assert_eq!(said(next()), Some((1, 0)));
        send(request(1, vec![], 1));
        assert_eq!(said(next()), Some((0, 1)), "the group is not busy");
        send(request(1, vec![entry(2, HERE)], 1));
        assert_eq!(said(next()), Some((1, 1)));
        send(request(2, vec![], 2));
        assert_eq!(said(next()), None, "another command may follow");
        send(request(2, vec![entry(3, THERE)], 2));
        assert_eq!(said(next()), Some((1, 2)));
        send(request(3, vec![], 3));
        assert_eq!(said(next()), Some((0, 3)), "a caller there waits");
        send(request(3, vec![entry(4, HERE)], 3));
        assert_eq!(said(next()), Some((1, 3)));
        send(request(4, vec![], 4));
        assert_eq!(said(next()), None);
        let alone = timeout(Duration::from_secs(5), sent.next()).await.unwrap();
        assert_eq!(said(alone), Some((0, 4)), "none followed");
        let mut next = || sent.next().now_or_never().flatten();
        for (index, why) in [(5, "no longer busy"), (6, "it holds a read lease")] {
            holds.set(index == 6);
            send(request(index - 1, vec![entry(index, HERE)], index - 1));
            send(request(index, vec![], index));
            assert_eq!(said(next()), Some((1, index - 1)));
            assert_eq!(said(next()), Some((0, index)), "{why}");
        }
        drop(sender);
        assert!(sent.next().await.is_none());
    }
}
