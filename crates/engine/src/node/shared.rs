//! State shared by all parts of an engine.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::Config;
use parking_lot::{Mutex, RwLock};
use raft_kv_journal::Journal;
use raft_kv_transport::NodeName;
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber;

use crate::commands::{Destinations, Proposer, Routes, Submission};
use crate::entries::Session;
use crate::error::EngineError;
use crate::groups::{ClientHolder, Endpoint, Group, LeaseRenewer, LivenessTable, Quiescer, Timer};
use crate::host::{EventQueue, LeaseClock, PendingCalls, PendingReplies};
use crate::limits::{HOST_STALL_MAX, LEASE_MARGIN_DIVISOR};
use crate::network::{AddressBook, Excluded, Links, Nodes, PeerLatency};
use crate::node::DiskState;
use crate::node::granted_leases::GrantedLeases;
use crate::node::group_locks::GroupLocks;

use crate::node::identity::NodeIdentity;
use crate::node::lost_nodes::LostNodes;
use crate::node::options::EngineOptions;
use crate::node::removed_groups::RemovedGroups;
use crate::node::snapshot_repairs::SnapshotRepairs;

use crate::raft::{Replica, SnapshotScheduler, durable};
use crate::shards::Memory;
use crate::shards::descriptor::is_group;
use crate::statistics::Counters;

/// Node-wide cap on request bytes with delayed acknowledgements. Half of a stream's capacity, so
/// that other requests still pass.
const DELAYED_ACKS_BYTES_MAX: usize = raft_kv_transport::REQUEST_BYTES_HANDLED_MAX / 2;

/// The result of an asynchronous engine call. Boxed so that the future is compiled once here, not
/// in every calling crate.
pub type Work<T> = BoxFuture<'static, Result<T, EngineError>>;

/// Callers address shards, and Raft messages address groups.
#[derive(Default)]
pub(super) struct GroupTable {
    pub(super) groups: FxHashMap<u32, Arc<Group>>,
    pub(super) destinations: Destinations,
}

/// The groups in a journal, with their descriptors.
pub(crate) fn stored_groups(journal: &Journal) -> impl Iterator<Item = (u32, Bytes)> {
    let describe = |id| Some((id, journal.group(id).state().descriptor?));
    (journal.groups().into_iter().filter_map(describe)).filter(|(_, it)| is_group(it))
}

/// The node's storage, group table, network and background tasks.
pub(crate) struct Shared {
    pub(crate) options: EngineOptions,
    pub(crate) config: Arc<Config>,
    pub(crate) journal: Journal,
    /// The journal of ephemeral groups, opened on first use.
    pub(crate) ephemeral: OnceLock<Journal>,
    pub(crate) repairs: SnapshotRepairs,
    pub(crate) identity: NodeIdentity,
    pub(crate) events: Arc<EventQueue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) snapshot_scheduler: Arc<SnapshotScheduler>,
    /// Byte budget for delayed acknowledgements (`raft/replication/backpressure.rs`).
    pub(crate) delayed_acks: Semaphore,
    pub(crate) locks: GroupLocks,
    pub(crate) running: Mutex<FxHashMap<u32, oneshot::Receiver<()>>>,
    pub(crate) links: Arc<Links>,
    pub(crate) timer: Arc<Timer>,
    pub(crate) quiescer: Arc<Quiescer>,
    pub(crate) liveness: LivenessTable,
    pub(crate) renewer: Arc<LeaseRenewer<Weak<Endpoint>>>,
    /// The read leases on shards without a local replica.
    pub(crate) client_renewer: Arc<LeaseRenewer<ClientHolder>>,
    pub(crate) granted_leases: GrantedLeases,
    pub(crate) clock: LeaseClock,
    /// For groups closed in this process, the time until which they must withhold votes.
    pub(crate) opened: Mutex<FxHashMap<u32, Instant>>,
    /// Groups stored before this process started that have not caught up. Their redundancy is
    /// reduced until they do.
    pub(crate) returned: Mutex<FxHashSet<u32>>,
    /// Per-group election timeout overrides.
    timeout_overrides: Mutex<FxHashMap<u32, Duration>>,
    /// Results that other nodes wait for.
    pub(crate) results: PendingReplies<Bytes>,
    pub(crate) calls: Arc<PendingCalls>,
    pub(crate) cluster: AtomicU64,
    pub(crate) lost: LostNodes,
    pub(crate) gone: RemovedGroups,
    pub(crate) addresses: Arc<AddressBook>,
    pub(crate) nodes: OnceLock<Arc<Nodes>>,
    /// Serializes `listen` and updates to the stored identity.
    pub(crate) identity_lock: tokio::sync::Mutex<()>,
    pub(super) table: RwLock<GroupTable>,
    pub(crate) routes: Routes,
    submission: Submission,
    pub(crate) runtime: Handle,
    /// This node's log subscriber.
    pub(crate) log: Dispatch,
    pub(crate) disk: Mutex<DiskState>,
    pub(crate) latency: Mutex<PeerLatency>,
    pub(crate) closing: AtomicBool,
    pub(crate) closed: tokio::sync::Mutex<Option<Result<(), EngineError>>>,
}

impl Shared {
    /// Starts the proposer and timer. Also returns the receiver of removal notices.
    pub(crate) fn new(
        options: EngineOptions,
        config: Config,
        journal: Journal,
        repairs: SnapshotRepairs,
        runtime: Handle,
        events: Arc<EventQueue>,
        log: Dispatch,
    ) -> Result<(Self, mpsc::UnboundedReceiver<Excluded>), EngineError> {
        let identity = NodeIdentity::open(&journal, &options)?;
        let counters = Arc::new(Counters::default());
        let (links, excluded) = Links::new();
        let links = Arc::new(links);
        let world = options.world.clone();
        let proposer = Proposer::new(events.clone(), counters.clone(), links.clone(), world);
        let proposer = Arc::new(proposer);
        runtime.spawn(proposer.clone().run().with_subscriber(log.clone()));
        let election_timeout = Duration::from_millis(options.election_timeout_ms);
        let sleep_after = Duration::from_millis(options.quiesce_after_ms);
        let quiescer = Arc::new(Quiescer::new(links.clone(), sleep_after, election_timeout));
        let timer = Arc::new(Timer::new(
            Duration::from_millis(options.heartbeat_interval_ms),
            election_timeout,
            quiescer.clone(),
            options.world.clone(),
        ));
        runtime.spawn(timer.clone().run().with_subscriber(log.clone()));
        let shared = Self {
            config: Arc::new(config),
            returned: Mutex::new(stored_groups(&journal).map(|(id, _)| id).collect()),
            journal,
            repairs,
            ephemeral: OnceLock::new(),
            cluster: AtomicU64::new(identity.cluster),
            lost: LostNodes::new(identity.lost.clone()),
            gone: RemovedGroups::new(identity.existing.clone()),
            submission: submission(&identity, &proposer, &counters, &options),
            renewer: LeaseRenewer::new(&links, identity.incarnation, &options.world),
            client_renewer: LeaseRenewer::new(&links, identity.incarnation, &options.world),
            granted_leases: GrantedLeases::open(&options.location, identity.incarnation),
            identity,
            events,
            counters,
            memory: Arc::new(Memory::new(options.memory_bytes)),
            proposer,
            snapshot_scheduler: Arc::default(),
            delayed_acks: Semaphore::new(DELAYED_ACKS_BYTES_MAX),
            locks: GroupLocks::default(),
            running: Mutex::default(),
            links,
            results: PendingReplies::default(),
            calls: Arc::default(),
            addresses: Arc::default(),
            nodes: OnceLock::new(),
            identity_lock: tokio::sync::Mutex::default(),
            timer,
            quiescer,
            liveness: LivenessTable::default(),
            clock: LeaseClock {
                steady: options.world.steady_clock(),
                opened: Instant::now(),
                length: election_timeout - election_timeout / LEASE_MARGIN_DIVISOR,
            },
            options,
            opened: Mutex::default(),
            timeout_overrides: Mutex::default(),
            table: RwLock::default(),
            routes: Routes::default(),
            runtime,
            log,
            disk: Mutex::default(),
            latency: Mutex::default(),
            closing: AtomicBool::new(false),
            closed: tokio::sync::Mutex::new(None),
        };
        Ok((shared, excluded))
    }

    /// Fails if the engine is closing or its storage has failed.
    pub(crate) fn check_open(&self) -> Result<(), EngineError> {
        if self.closing.load(Ordering::SeqCst) {
            return Err(EngineError::Closed);
        }
        self.failure().map_or(Ok(()), Err)
    }

    /// The fatal storage error, if any.
    pub(crate) fn failure(&self) -> Option<EngineError> {
        self.proposer.failure().cloned()
    }

    /// The error for a failed write. Prefers the fatal storage error, which is the root cause.
    pub(crate) fn storage_error(&self, error: impl ToString) -> EngineError {
        let stopped = self.failure();
        stopped.unwrap_or_else(|| EngineError::StorageFailed(error.to_string()))
    }

    /// Whether the host has stopped draining events.
    pub(crate) fn is_host_stalled(&self) -> bool {
        self.events.undrained_for() >= HOST_STALL_MAX
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.options.election_timeout_ms)
    }

    /// The open groups still catching up after a restart. A group that has caught up is never
    /// listed again.
    pub(crate) fn catching_up(&self) -> Vec<Arc<Group>> {
        let returned: Vec<u32> = self.returned.lock().iter().copied().collect();
        let open = returned.into_iter().filter_map(|id| self.find(id));
        let (behind, rest): (Vec<_>, Vec<_>) = open.partition(|it| it.replica.is_catching_up());
        // An unbound replica has not started catching up, so it stays tracked.
        for level in rest.iter().filter(|it| it.replica.has_caught_up()) {
            self.returned.lock().remove(&level.id);
        }
        behind
    }

    /// Whether this node needs a slow link to reach the group's quorum.
    pub(crate) fn has_slow_quorum(&self, replica: &Replica) -> bool {
        let sets = replica.members.lock().voter_sets();
        sets.iter()
            .any(|voters| self.latency.lock().has_slow_quorum(voters))
    }

    /// Sets or clears a group's election timeout override.
    pub(crate) fn set_timeout_override(&self, id: u32, timeout: Option<Duration>) {
        {
            let mut timeouts = self.timeout_overrides.lock();
            match timeout {
                Some(timeout) => timeouts.insert(id, timeout),
                None => timeouts.remove(&id),
            };
        }
        if let Some(group) = self.find(id) {
            self.apply_timeout_override(&group.replica);
        }
    }

    /// Applies the override. Call this after `insert`, so that a concurrent update is not missed.
    pub(crate) fn apply_timeout_override(&self, replica: &Replica) {
        let timeouts = self.timeout_overrides.lock();
        replica
            .timing
            .set_campaign_timeout(timeouts.get(&replica.id).copied());
    }

    /// Spawns a task with this node's log subscriber.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(work.with_subscriber(self.log.clone()));
    }

    /// Once polled, runs to completion even if the caller is cancelled.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, EngineError>> + Send + 'static,
    ) -> Work<T> {
        let work = work.with_subscriber(self.log.clone());
        let runtime = self.runtime.clone();
        let finished = async move {
            runtime.spawn(work).await.unwrap_or_else(|error| {
                let what = format!("an engine task failed: {error}");
                Err(EngineError::StorageFailed(what))
            })
        };
        finished.boxed()
    }

    /// Accepts a frame of commands atomically.
    pub(crate) fn submit(&self, records: &[u8], acknowledged: u64) -> Result<(), EngineError> {
        self.check_open()?;
        let table = self.table.read();
        self.submission
            .submit(records, acknowledged, &table.destinations, &self.routes)
    }

    /// Cancels the given requests if they are still queued, and returns those it cancelled.
    pub(crate) fn withdraw(&self, group: u32, requests: &[u64]) -> Vec<u64> {
        let to = self.table.read().destinations.get(&group).cloned();
        to.map_or_else(Vec::new, |to| self.proposer.withdraw(to.queue(), requests))
    }

    /// The cluster; 0 = none yet.
    pub(crate) fn cluster(&self) -> u64 {
        self.cluster.load(Ordering::SeqCst)
    }

    /// Persists the current identity. The caller must hold `identity_lock`.
    pub(crate) async fn save_identity(&self, cluster: u64) -> Result<(), EngineError> {
        let identity = NodeIdentity {
            cluster,
            lost: self.lost.all(),
            existing: self.gone.existing(),
            ..self.identity.clone()
        };
        let saved = durable(|done| self.journal.save_identity(identity.encode(), done)).await;
        saved.map_err(|error| self.storage_error(error))
    }

    /// Fails if the node was declared lost.
    pub(crate) fn check_not_lost(&self, node: u64) -> Result<(), EngineError> {
        if self.lost.contains(node) {
            let name = NodeName(node);
            let what = format!("{name} was given up for lost and removed from the cluster");
            return Err(EngineError::NodeLost(what));
        }
        Ok(())
    }

    /// Closes the transport, so that peers fail over instead of waiting for this node.
    pub(crate) fn end_streams(&self) {
        if let Some(nodes) = self.nodes.get().cloned() {
            self.runtime
                .spawn(async move { nodes.transport().close().await });
        }
    }

    /// Records a peer's current address.
    pub(crate) fn learn_address(&self, node: u64, address: &str) {
        if address.is_empty() || node == self.identity.node || !self.addresses.set(node, address) {
            return;
        }
        if let Some(nodes) = self.nodes.get() {
            nodes.moved(node, address);
        }
    }
}

fn submission(
    identity: &NodeIdentity,
    proposer: &Arc<Proposer>,
    counters: &Arc<Counters>,
    options: &EngineOptions,
) -> Submission {
    let session = Session {
        node: identity.node,
        incarnation: identity.incarnation,
    };
    Submission::new(
        session,
        proposer.clone(),
        counters.clone(),
        options.pending_commands_max,
        options.pending_bytes_max,
    )
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.proposer.stop();
        self.timer.stop();
        self.halt(|_| true);
        for raft in self.all().iter().filter_map(|it| it.raft().cloned()) {
            self.runtime.spawn(async move { raft.shutdown().await });
        }
    }
}
