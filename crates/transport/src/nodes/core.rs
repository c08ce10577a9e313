//! State shared by all streams: the local identity, known nodes and inbound streams.
//!
//! Lock order: `nodes`, then a peer's channel, then an outbox. The handler is never called under a
//! lock.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinHandle};
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

use super::channel::{ChannelContext, PeerChannel};
use super::clients::Clients;
use super::events::{Event, Events};
use super::partitions::{CUT_OFF, Partitions};
use super::process::Process;
use crate::connecting::Connector;
use crate::error::{CallError, Refusal, RefusalReason};
use crate::handler::{Handler, PeerState};
use crate::limits::IDLE_PING_INTERVAL_MAX;
use crate::messages::{LocalIdentity, Outbox, PeerIdentity, wire};
use crate::names::{NodeName, is_client};
use crate::options::TransportOptions;
use crate::statistics::Counters;

/// Maximum number of nodes whose incarnation is tracked.
const NODES_KNOWN_MAX: usize = 16 * 1024;

#[derive(Default)]
struct KnownNode {
    /// The only process accepted for this node id. Tracked only for nodes that have a cluster.
    process: Option<Process>,
    channel: Option<Arc<PeerChannel>>,
    counters: Arc<Counters>,
}

struct InboundStream {
    node: u64,
    incarnation: u64,
    outbox: Arc<Outbox>,
}

#[derive(Default)]
struct Nodes {
    known: FxHashMap<u64, KnownNode>,
    accepted: FxHashMap<u64, InboundStream>,
    last_accepted: u64,
    closed: bool,
}

/// Failure detection and reconnect settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub ping_interval: Duration,
    pub idle_ping_spacing: Duration,
    pub pings_unanswered_max: u32,
    pub first_stream_timeout: Duration,
    pub reconnect_backoff_max: Duration,
}

/// Spawns a channel's dialer task. Injected because `outgoing` depends on this module.
pub(crate) type Dial = fn(Arc<Core>, Arc<PeerChannel>, u64) -> AbortHandle;

pub(crate) struct Core {
    pub local_identity: RwLock<LocalIdentity>,
    pub handler: Arc<dyn Handler>,
    pub runtime: Handle,
    pub connector: Connector,
    pub timing: Timing,
    pub events: Arc<Events>,
    pub clients: Arc<Clients>,
    dial: Dial,
    /// Turns true when the transport closes.
    pub closed: watch::Sender<bool>,
    /// This node's log subscriber, which tasks spawned by the gRPC server do not inherit.
    log: Dispatch,
    nodes: Mutex<Nodes>,
    /// Nodes that were declared lost and are always refused.
    lost: RwLock<FxHashSet<u64>>,
    pub partitions: Partitions,
}

impl Core {
    pub(crate) fn new(
        local_identity: LocalIdentity,
        handler: Arc<dyn Handler>,
        runtime: Handle,
        connector: Connector,
        options: &TransportOptions,
        events: mpsc::UnboundedSender<Event>,
        dial: Dial,
    ) -> Arc<Self> {
        let events = Arc::new(Events::new(events));
        let clients = Clients::new(
            options.clients_max,
            options.client_bytes_max,
            events.clone(),
        );
        Arc::new(Self {
            local_identity: RwLock::new(local_identity),
            handler,
            runtime,
            connector,
            timing: Timing {
                ping_interval: options.ping_interval,
                idle_ping_spacing: options.idle_ping_spacing,
                pings_unanswered_max: options.pings_unanswered_max,
                first_stream_timeout: options.first_stream_timeout,
                reconnect_backoff_max: options.reconnect_backoff_max,
            },
            events,
            clients: Arc::new(clients),
            dial,
            closed: watch::Sender::new(false),
            log: tracing::dispatcher::get_default(Dispatch::clone),
            nodes: Mutex::new(Nodes::default()),
            lost: RwLock::default(),
            partitions: Partitions::default(),
        })
    }

    /// Spawns a task that logs to this node's subscriber.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task.with_subscriber(self.log.clone()))
    }

    /// This node's cluster id, or 0 if it has none.
    pub(crate) fn cluster(&self) -> u64 {
        self.local_identity.read().identity.cluster
    }

    /// Whether this node is a client.
    pub(crate) fn is_client(&self) -> bool {
        is_client(self.local_identity.read().identity.node)
    }

    /// Time between two pings on an idle stream.
    pub(crate) fn idle_ping_interval(&self) -> Duration {
        let nodes = self.nodes.lock().known.len().max(1) as u32;
        let interval = self.timing.idle_ping_spacing.saturating_mul(nodes);
        interval.min(IDLE_PING_INTERVAL_MAX)
    }

    /// Builds the hello for node `expected` (0 for any node).
    pub(crate) fn hello(&self, expected: u64) -> wire::Hello {
        self.local_identity.read().hello(expected)
    }

    /// Decides whether to accept the sender of `hello`.
    ///
    /// Only one process per node id is accepted. A newer process permanently replaces the current
    /// one, but only if that no longer responds. Otherwise the newer one must be running on a
    /// copied data directory.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        hello: &wire::Hello,
        expected: u64,
    ) -> Result<PeerIdentity, Refusal> {
        let peer = self.local_identity.read().validate(hello, expected)?;
        // Clients have no data directory, and no say in which of a member's processes is valid.
        if is_client(peer.node) || self.is_client() {
            return Ok(peer);
        }
        let name = NodeName(peer.node);
        if self.lost.read().contains(&peer.node) {
            let text = format!(
                "{name} at {} was given up for lost, and its cluster recovered without it: it can \
                 only rejoin as a new node, with an empty data directory",
                hello.address
            );
            return Err(Refusal::ours(RefusalReason::LostNode, text));
        }
        if peer.cluster == 0 || self.cluster() == 0 {
            return Ok(peer);
        }
        let process = Process::of(hello);
        let mut gone = None;
        while let Some(former) = self.register_process(peer.node, &process, gone.as_ref())? {
            if self.is_alive(peer.node, &former).await {
                let text = format!(
                    "{name} is already running at {}, and the process at {} has a copy of its data \
                     directory: start it with an empty directory, as a new node",
                    former.address, hello.address
                );
                return Err(Refusal::ours(RefusalReason::OtherProcess, text));
            }
            gone = Some(former);
        }
        Ok(peer)
    }

    async fn is_alive(&self, node: u64, process: &Process) -> bool {
        let round_trip =
            (self.nodes.lock().known.get(&node)).and_then(|it| it.counters.round_trip());
        let probe = process.is_alive(
            &self.connector,
            self.hello(0),
            round_trip.unwrap_or_default(),
        );
        !self.partitions.to(node) && probe.await
    }

    /// Registers a node's process and closes the streams of its predecessor. If the predecessor is
    /// not `gone` (confirmed dead), changes nothing and returns it for probing.
    fn register_process(
        self: &Arc<Self>,
        node: u64,
        process: &Process,
        gone: Option<&Process>,
    ) -> Result<Option<Process>, Refusal> {
        let mut nodes = self.nodes.lock();
        if nodes.known.len() >= NODES_KNOWN_MAX && !nodes.known.contains_key(&node) {
            let text = "too many nodes are known".to_owned();
            return Err(Refusal::ours(RefusalReason::Other, text));
        }
        let known = nodes.known.entry(node).or_default();
        let Some(current) = &known.process else {
            known.process = Some(process.clone());
            return Ok(None);
        };
        if process == current {
            return Ok(None);
        }
        let incarnation = process.incarnation;
        if incarnation <= current.incarnation {
            let text = format!(
                "{} at {} is incarnation {incarnation}, but {} was already seen at {}: the former has \
                 an old copy of the data directory",
                NodeName(node),
                process.address,
                current.incarnation,
                current.address
            );
            return Err(Refusal::ours(RefusalReason::OtherProcess, text));
        }
        if gone != Some(current) {
            return Ok(Some(current.clone()));
        }
        known.process = Some(process.clone());
        self.handle_restart(&mut nodes, node, incarnation);
        Ok(None)
    }

    /// Closes the streams of a node's older processes and reports the restart.
    fn handle_restart(self: &Arc<Self>, nodes: &mut Nodes, node: u64, incarnation: u64) {
        const REASON: &str = "the node restarted";
        for accepted in nodes.accepted.values() {
            if accepted.node == node && accepted.incarnation < incarnation {
                accepted
                    .outbox
                    .fail(&CallError::unreachable(REASON), REASON);
            }
        }
        let channel = nodes
            .known
            .get(&node)
            .and_then(|known| known.channel.clone());
        if let Some(channel) = channel {
            channel.reconnect_if_older(self, incarnation, REASON);
        }
        self.peer_changed(node, PeerState::Restarted { incarnation });
    }

    /// Registers an inbound stream and returns its id for [`Core::release`]. Returns `None` if the
    /// transport has closed, or the peer was superseded or partitioned since its hello.
    pub(crate) fn accept(&self, peer: &PeerIdentity, outbox: &Arc<Outbox>) -> Option<u64> {
        let mut nodes = self.nodes.lock();
        let known = nodes.known.get(&peer.node);
        let process = known.and_then(|known| known.process.as_ref());
        let older = process.is_some_and(|process| process.incarnation > peer.incarnation);
        if nodes.closed || older || self.partitions.from(peer.node) {
            return None;
        }
        nodes.last_accepted += 1;
        let number = nodes.last_accepted;
        nodes.accepted.insert(
            number,
            InboundStream {
                node: peer.node,
                incarnation: peer.incarnation,
                outbox: outbox.clone(),
            },
        );
        let channel = nodes
            .known
            .get(&peer.node)
            .and_then(|known| known.channel.clone());
        drop(nodes);
        if let Some(channel) = channel {
            // The peer is evidently up, so skip the reconnect backoff.
            channel.skip_backoff();
        }
        Some(number)
    }

    /// Unregisters an inbound stream.
    pub(crate) fn release(&self, number: u64) {
        self.nodes.lock().accepted.remove(&number);
    }

    /// Returns a node's counters, or throwaway counters for an unknown node.
    pub(crate) fn counters(&self, node: u64) -> Arc<Counters> {
        let nodes = self.nodes.lock();
        nodes
            .known
            .get(&node)
            .map(|known| known.counters.clone())
            .unwrap_or_default()
    }

    /// Returns the channel to a node, creating it on first use. `None` after closing.
    pub(crate) fn channel(&self, node: u64, address: &str) -> Option<Arc<PeerChannel>> {
        let mut nodes = self.nodes.lock();
        if nodes.closed {
            return None;
        }
        let known = nodes.known.entry(node).or_default();
        let counters = known.counters.clone();
        let channel = known
            .channel
            .get_or_insert_with(|| PeerChannel::new(node, address, counters));
        Some(channel.clone())
    }

    /// Permanently refuses these nodes.
    pub(crate) fn refuse_nodes(&self, nodes: &[u64]) {
        self.lost.write().extend(nodes);
        // Existing streams are not validated again, so close them.
        nodes.iter().for_each(|node| self.forget(*node));
    }

    /// Closes a node's streams and discards its state.
    pub(crate) fn forget(&self, node: u64) {
        const REASON: &str = "the node was forgotten";
        let known = self.nodes.lock().known.remove(&node);
        self.close_inbound(|accepted| accepted == node, REASON);
        if let Some(channel) = known.and_then(|known| known.channel) {
            channel.close(REASON);
        }
    }

    /// Returns the known nodes that have no stream in either direction.
    pub(crate) fn disconnected_nodes(&self) -> Vec<u64> {
        let nodes = self.nodes.lock();
        let has_inbound = |node: &u64| nodes.accepted.values().any(|one| one.node == *node);
        let has_outbound = |known: &KnownNode| {
            known
                .channel
                .as_ref()
                .is_some_and(|channel| channel.is_up())
        };
        let unreached = nodes.known.iter().filter(|(_, known)| !has_outbound(known));
        unreached
            .map(|(node, _)| *node)
            .filter(|node| !has_inbound(node))
            .collect()
    }

    /// Closes the inbound streams of the matching nodes.
    pub(crate) fn close_inbound(&self, of: impl Fn(u64) -> bool, reason: &str) {
        let nodes = self.nodes.lock();
        for accepted in nodes.accepted.values().filter(|one| of(one.node)) {
            accepted.outbox.fail(&CallError::Closed, reason);
        }
    }

    /// Replaces the simulated partitions. Affected streams close immediately; requests already sent
    /// on them may have arrived.
    pub(crate) fn cut_off(self: &Arc<Self>, to: &[u64], from: &[u64]) {
        self.partitions.set(to, from);
        // Streams accepted after this point see the new partitions.
        self.close_inbound(|node| self.partitions.from(node), CUT_OFF);
        for channel in self.channels() {
            if self.partitions.to(channel.node()) {
                channel.cut(self, CUT_OFF);
            } else {
                channel.skip_backoff();
            }
        }
    }

    pub(crate) fn channels(&self) -> Vec<Arc<PeerChannel>> {
        let nodes = self.nodes.lock();
        nodes
            .known
            .values()
            .filter_map(|known| known.channel.clone())
            .collect()
    }

    /// Sends a hello on a stream that is, or will be, visible to [`Core::announce_to_all`].
    pub(crate) fn announce_on(&self, outbox: &Outbox, node: u64) {
        loop {
            let hello = self.hello(node);
            let announced = hello.cluster;
            outbox.send_hello(hello);
            // Retry if the node joined a cluster meanwhile: this hello may have replaced a newer
            // one.
            if announced == self.cluster() {
                return;
            }
        }
    }

    /// Resends the hello to all connected peers and redials the others.
    pub(crate) fn announce_to_all(&self) {
        let nodes = self.nodes.lock();
        for accepted in nodes.accepted.values() {
            accepted.outbox.send_hello(self.hello(accepted.node));
        }
        let channels: Vec<_> = nodes
            .known
            .values()
            .filter_map(|known| known.channel.clone())
            .collect();
        drop(nodes);
        for channel in channels {
            channel.resend_hello(self.hello(channel.node()));
        }
    }

    /// Closes all streams. Later calls fail with [`CallError::Closed`].
    pub(crate) fn close(&self) {
        const REASON: &str = "this node closed";
        let mut nodes = self.nodes.lock();
        nodes.closed = true;
        let known = std::mem::take(&mut nodes.known);
        let accepted = std::mem::take(&mut nodes.accepted);
        drop(nodes);
        self.closed.send_replace(true);
        for channel in known.into_values().filter_map(|known| known.channel) {
            channel.close(REASON);
        }
        for accepted in accepted.into_values() {
            accepted.outbox.fail(&CallError::Closed, REASON);
        }
    }

    /// Waits until the transport closes.
    pub(crate) async fn until_closed(&self) {
        // An error means that the sender was dropped, which counts as closed.
        let _ = self.closed.subscribe().wait_for(|closed| *closed).await;
    }
}

impl ChannelContext for Core {
    fn cluster(&self) -> u64 {
        Core::cluster(self)
    }

    fn peer_changed(&self, node: u64, state: PeerState) {
        self.events.emit(Event::Changed(node, state));
    }

    fn dial(self: &Arc<Self>, channel: Arc<PeerChannel>, run: u64) -> AbortHandle {
        (self.dial)(self.clone(), channel, run)
    }
}
