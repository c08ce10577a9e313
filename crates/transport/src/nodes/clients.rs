//! A member's connected clients and their shared memory budget.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::events::{Event, Events};
use crate::error::CallError;
use crate::handler::PeerState;
use crate::messages::wire::item::Kind;
use crate::messages::{Outbox, PendingCall};

/// Estimated bookkeeping per queued or running item, so that empty items are not free.
const ITEM_OVERHEAD_BYTES: usize = 256;

/// A client's id and the number of one of its streams.
type StreamKey = (u64, u64);

struct Stream {
    role: Option<usize>,
    outbox: Arc<Outbox>,
    /// False for the stream of a one-off call, on which the client handles no calls.
    accepts_calls: bool,
    inbound_bytes: usize,
    /// The stream's part of [`State::bytes`]. Too high if its outbox has drained since.
    charged: usize,
}

impl Stream {
    fn recharge(&mut self, total: &mut usize) {
        let (bytes, items, _) = self.outbox.load();
        *total -= self.charged;
        self.charged = self.inbound_bytes + bytes + items * ITEM_OVERHEAD_BYTES;
        *total += self.charged;
    }
}

#[derive(Default)]
struct State {
    streams: BTreeMap<StreamKey, Stream>,
    bytes: usize,
}

/// The streams that clients have opened.
///
/// When they exceed the budget, those that hold the most are closed. Backpressure would instead let
/// one client that does not read its responses stall all others.
pub(crate) struct Clients {
    connections: Arc<Semaphore>,
    bytes_max: usize,
    events: Arc<Events>,
    state: Mutex<State>,
}

impl Clients {
    pub(crate) fn new(connections_max: usize, bytes_max: usize, events: Arc<Events>) -> Self {
        Self {
            connections: Arc::new(Semaphore::new(connections_max)),
            bytes_max,
            events,
            state: Mutex::default(),
        }
    }

    /// Reserves a client connection, unless the limit is reached.
    pub(crate) fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        self.connections.clone().try_acquire_owned().ok()
    }

    /// Enqueues a call on a client's newest stream. Older ones may be dead but not yet timed out.
    pub(crate) fn call(&self, node: u64, call: Kind) -> Result<PendingCall, CallError> {
        let state = &mut *self.state.lock();
        let mut streams = state.streams.range_mut((node, 0)..=(node, u64::MAX));
        let (_, stream) = streams
            .rfind(|(_, stream)| stream.accepts_calls)
            .ok_or_else(|| CallError::unreachable("the client is not connected"))?;
        let pending = stream.outbox.request(0, call)?;
        stream.recharge(&mut state.bytes);
        self.enforce_budget(state);
        Ok(pending)
    }

    fn enforce_budget(&self, State { streams, bytes }: &mut State) {
        const REASON: &str = "the member's memory budget for clients is exhausted";
        if *bytes <= self.bytes_max {
            return;
        }
        streams.values_mut().for_each(|it| it.recharge(bytes));
        // Leave headroom, so that this scan stays rare.
        while *bytes > self.bytes_max - self.bytes_max / 8
            && let Some(largest) = streams.values_mut().max_by_key(|it| it.charged)
        {
            tracing::warn!(bytes = largest.charged, "disconnected a client: {REASON}");
            largest.outbox.fail(&CallError::unreachable(REASON), REASON);
            largest.inbound_bytes = 0;
            largest.recharge(bytes);
        }
    }
}

/// A stream's registration in [`Clients`]. Dropping a client's last one reports the client down.
pub(crate) struct ClientStream {
    clients: Arc<Clients>,
    key: StreamKey,
}

impl ClientStream {
    /// Returns `None` if the id is connected with another role. The new stream would receive what
    /// is pushed to that client.
    pub(crate) fn register(
        clients: Arc<Clients>,
        key: StreamKey,
        role: Option<usize>,
        outbox: Arc<Outbox>,
        accepts_calls: bool,
    ) -> Option<Self> {
        let stream = Stream {
            role,
            outbox,
            accepts_calls,
            inbound_bytes: 0,
            charged: 0,
        };
        let mut state = clients.state.lock();
        let other = state.streams.range((key.0, 0)..=(key.0, u64::MAX)).next();
        if other.is_some_and(|(_, it)| it.role != role) {
            return None;
        }
        state.streams.insert(key, stream);
        drop(state);
        Some(Self { clients, key })
    }

    /// Charges the stream for its outbox and for the inbound items that it currently holds.
    pub(crate) fn charge(&self, items: usize, bytes: usize) {
        let clients = &self.clients;
        let state = &mut *clients.state.lock();
        if let Some(stream) = state.streams.get_mut(&self.key) {
            stream.inbound_bytes = bytes + items * ITEM_OVERHEAD_BYTES;
            stream.recharge(&mut state.bytes);
        }
        clients.enforce_budget(state);
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        let (node, _) = self.key;
        let mut state = self.clients.state.lock();
        if let Some(stream) = state.streams.remove(&self.key) {
            state.bytes -= stream.charged;
            // No response can arrive any more, and queued items would escape the budget.
            stream
                .outbox
                .reject_pending(&CallError::Lost("the client disconnected".into()));
        }
        if state
            .streams
            .range((node, 0)..=(node, u64::MAX))
            .next()
            .is_none()
        {
            let since = Instant::now();
            self.clients
                .events
                .emit(Event::Changed(node, PeerState::Down { since }));
        }
    }
}
