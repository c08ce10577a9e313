//! The [`Engine`] handle: opening, closing, submitting commands and draining events.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use bytes::Bytes;
use futures::future::{join_all, join4};
use raft_kv_journal::Journal;
use raft_kv_routing::KeyHash;
use tracing::Dispatch;
use tracing::dispatcher::with_default;

use crate::error::EngineError;
use crate::health;
use crate::host::{EventQueue, StateMachineHost, dispatch, lease_slots};
use crate::lifecycle::{self, OpenMode};
use crate::node::{
    DiskState, EngineOptions, Location, NodeIdentity, Shared, Work, listen_to_journal,
    open_journal, stored_groups,
};
use crate::statistics::EngineStatistics;
use crate::world::blocking;

/// A group stored in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredGroup {
    /// The group id.
    pub group: u32,
    /// The descriptor passed when the group was created.
    pub descriptor: Bytes,
}

/// One node's Raft groups. Clones share the engine; dropping the last one stops it.
#[derive(Clone)]
pub struct Engine(pub(crate) Arc<Shared>);

impl Engine {
    /// Opens the data directory and loads the node identity, but opens no groups. Blocks.
    pub fn open(
        options: EngineOptions,
        host: Arc<dyn StateMachineHost>,
    ) -> Result<Engine, EngineError> {
        let events = Arc::new(EventQueue::new(host, options.event_queue_bytes_max));
        let log = dispatch(options.log_level, &events);
        with_default(&log, || Self::open_with(options, events, log.clone()))
    }

    fn open_with(
        options: EngineOptions,
        events: Arc<EventQueue>,
        log: Dispatch,
    ) -> Result<Engine, EngineError> {
        let config = options.raft_config()?;
        let runtime = options.world.runtime()?;
        let (journal, repairs) = open_journal(&options)?;
        let opened = Shared::new(options, config, journal, repairs, runtime, events, log);
        let (shared, excluded) = opened?;
        let engine = Engine(Arc::new(shared));
        listen_to_journal(&engine.0, &engine.0.journal);
        let shared = || Arc::downgrade(&engine.0);
        engine.spawn(lifecycle::process_removals(shared(), excluded));
        engine.spawn(lifecycle::watch_silence(shared()));
        engine.spawn(health::monitor_health(shared()));
        if matches!(engine.0.options.location, Location::Directory(_)) {
            engine.spawn(health::erase_periodically(shared()));
        }
        Ok(engine)
    }

    /// This node's identity.
    #[must_use]
    pub fn identity(&self) -> NodeIdentity {
        NodeIdentity {
            cluster: self.0.cluster(),
            lost: self.0.lost.all(),
            existing: self.0.gone.existing(),
            ..self.0.identity.clone()
        }
    }

    /// All groups stored on this node, open or not.
    #[must_use]
    pub fn stored_groups(&self) -> Vec<StoredGroup> {
        let journals = self.0.journals();
        let stored = journals.iter().flat_map(stored_groups);
        stored
            .map(|(group, descriptor)| StoredGroup { group, descriptor })
            .collect()
    }

    /// Creates a single-member group and returns its lease slot once this node is the leader. An
    /// existing group with the same descriptor is opened, or left open.
    pub fn create_group(&self, group: u32, descriptor: Bytes) -> Work<u32> {
        let opening = OpenMode::Alone;
        self.0.run(lifecycle::create(
            self.0.clone(),
            group,
            descriptor,
            opening,
        ))
    }

    /// Opens a stored group, replays its snapshot and committed entries to the host, and returns
    /// its lease slot. If this node is the only voter, waits until it is the leader.
    pub fn open_group(&self, group: u32) -> Work<u32> {
        let opening = OpenMode::Stored { bound: true };
        self.0.run(lifecycle::open(self.0.clone(), group, opening))
    }

    /// Closes a group after its in-flight commands finish. It can be reopened.
    pub fn close_group(&self, group: u32) -> Work<()> {
        self.0.run(lifecycle::close(self.0.clone(), group))
    }

    /// Closes a group and deletes its log and snapshots. Its id is never reused.
    pub fn remove_group(&self, group: u32) -> Work<()> {
        self.0.run(lifecycle::remove(self.0.clone(), group))
    }

    /// Runs work on the engine's runtime, for a host that has none of its own.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(work);
    }

    /// Accepts a frame of commands atomically. The layout is in docs/internals/boundary.md.
    pub fn submit(&self, records: &[u8], acknowledged: u64) -> Result<(), EngineError> {
        self.0.submit(records, acknowledged)
    }

    /// Cancels the given requests if they are still queued, and returns those it cancelled. They
    /// produce no further events.
    pub fn withdraw(&self, group: u32, requests: &[u64]) -> Vec<u64> {
        self.0.withdraw(group, requests)
    }

    /// Acknowledges the oldest unacknowledged `CommandsRefused` event. Commands submitted from now
    /// on are ordered after the refused ones.
    pub fn acknowledge_refusal(&self) {
        self.0.proposer.pending_refusals.lock().heard();
    }

    /// Appends whole events up to `max_bytes`, but at least one if any is queued. Returns whether
    /// more remain.
    pub fn drain(&self, into: &mut Vec<u8>, max_bytes: usize) -> bool {
        self.0.events.drain(into, max_bytes)
    }

    /// Sets which groups serve a keyspace.
    pub fn set_routes(
        &self,
        keyspace: u32,
        name: &str,
        starts: &[u32],
        groups: &[u32],
    ) -> Result<(), EngineError> {
        let set = self.0.routes.set(keyspace, name, starts, groups);
        set.map_err(|error| EngineError::InvalidArgument(error.to_string()))
    }

    /// Removes a keyspace's routes.
    pub fn remove_routes(&self, keyspace: u32) {
        self.0.routes.remove(keyspace);
    }

    /// A key's hash and the group that serves it, or `None` if the keyspace has no routes.
    #[must_use]
    pub fn find_key(&self, keyspace: u32, key: &[u8]) -> Option<(KeyHash, Option<u32>)> {
        let routes = self.0.routes.read();
        let known = routes.get(&keyspace)?;
        let hash = known.hash(key);
        Some((hash, known.find(hash.hash)))
    }

    /// The group that serves a hash of a keyspace.
    #[must_use]
    pub fn find_group(&self, keyspace: u32, hash: u32) -> Option<u32> {
        self.0.routes.read().get(&keyspace)?.find(hash)
    }

    /// Reports that the host has applied everything before this term's `LeaderReady` event.
    pub fn host_ready(&self, group: u32, term: u64) {
        if let Some(group) = self.0.find(group) {
            group.replica.lease.host_ready(term);
        }
    }

    /// Resumes a led group's clock from the timestamp (Unix ms) of the host's last applied entry.
    pub fn resume_time_from(&self, group: u32, time_ms: f64) {
        if let Some(endpoint) = self.0.find_endpoint(group) {
            endpoint.stamper.resume_time_from(time_ms);
        }
    }

    /// Accepts a piece of a requested snapshot. On `false`, the host should pause until the
    /// `SnapshotMayContinue` event.
    pub fn snapshot_piece(
        &self,
        group: u32,
        number: u64,
        piece: &[u8],
    ) -> Result<bool, EngineError> {
        let open = self.0.find(group).ok_or(EngineError::NoSuchGroup(group))?;
        open.replica.snapshots.upload.piece(group, number, piece)
    }

    /// Marks the host's snapshot as complete.
    pub fn finish_snapshot(&self, group: u32, number: u64) {
        if let Some(group) = self.0.find(group) {
            group.replica.snapshots.upload.finish(number);
        }
    }

    /// Aborts the host's snapshot. The previous one is kept, and a new one is requested later.
    pub fn fail_snapshot(&self, group: u32, number: u64, reason: &str) {
        if let Some(group) = self.0.find(group) {
            group.replica.snapshots.upload.fail(number, reason);
        }
    }

    /// The lease slots of all groups of the process. They live as long as the process.
    #[must_use]
    pub fn lease_slots(&self) -> &'static [AtomicI32] {
        lease_slots()
    }

    /// How long the thread that all engines of this process share has run tasks.
    #[must_use]
    pub fn busy_time(&self) -> std::time::Duration {
        crate::world::busy_time()
    }

    /// The current counters and gauges.
    #[must_use]
    pub fn statistics(&self) -> EngineStatistics {
        let (shared, all) = (&self.0, self.0.all());
        let level = all.iter().filter(|it| it.replica.has_caught_up());
        let behind = shared.catching_up();
        EngineStatistics {
            groups: (all.len() + shared.remote().count()) as u64,
            groups_catching_up: behind.len() as u64,
            groups_stranded: behind.iter().filter(|it| it.replica.is_stranded()).count() as u64,
            groups_damaged: all.iter().filter_map(|it| it.replica.damaged()).count() as u64,
            lag: level.map(|it| it.replica.lag()).max().unwrap_or_default(),
            is_disk_slow: *shared.disk.lock() >= DiskState::Slow,
            is_network_slow: shared.latency.lock().are_most_slow(),
            groups_in_doubt: all.iter().filter(|it| it.is_in_doubt()).count() as u64,
            read_leases_held: all
                .iter()
                .map(|it| it.replica.read_leases_held())
                .sum::<u64>()
                + self.client_leases_held(),
            read_leases_granted: all.iter().map(|it| it.replica.read_grants.holders()).sum(),
            groups_left_over: shared.journal.vote_only_groups().len() as u64,
            event_bytes: shared.events.bytes() as u64,
            shard_bytes: shared.memory.used(),
            journal: shared.journal.statistics(),
            ..shared.counters.read()
        }
    }

    /// The large snapshots that are being written, sent or loaded.
    #[must_use]
    pub fn snapshot_progress(&self) -> Vec<crate::raft::SnapshotProgress> {
        let groups = self.0.all().into_iter();
        (groups.flat_map(|it| it.replica.snapshots.progress.read())).collect()
    }

    /// Shuts down gracefully: rejects new commands, transfers leadership, waits briefly for
    /// in-flight commands, stops all groups and closes the journal. Events can still be drained.
    /// Idempotent.
    pub fn close(&self) -> Work<()> {
        self.0.run(close(self.0.clone()))
    }
}

async fn close(shared: Arc<Shared>) -> Result<(), EngineError> {
    let mut closed = shared.closed.lock().await;
    if let Some(result) = closed.as_ref() {
        return result.clone();
    }
    shared.closing.store(true, Ordering::SeqCst);
    shared.memory.is_closing.store(true, Ordering::Relaxed);
    let groups = shared.all();
    // Groups that are still opening would otherwise replay their whole logs.
    shared.halt(|it| !shared.running.lock().contains_key(&it.id));
    let stepping_down = health::step_down(&shared, &groups, health::StepDownReason::Closing);
    let revoking = groups.iter().map(|it| &it.replica.read_grants);
    let revoking = revoking.map(|it| it.end_client_leases());
    let (follower, client) = (shared.renewer.close(), shared.client_renewer.close());
    join4(stepping_down, follower, client, join_all(revoking)).await;
    join_all(
        groups
            .iter()
            .map(|group| lifecycle::close(shared.clone(), group.id)),
    )
    .await;
    if let Some(nodes) = shared.nodes.get() {
        nodes.transport().close().await;
    }
    // A group that opened meanwhile has not recorded its leases.
    if shared.all().is_empty() {
        shared.granted_leases.close();
    }
    shared.proposer.stop();
    shared.timer.stop();
    let journals = shared.journals();
    let close = move || journals.iter().try_for_each(Journal::close);
    let result = match blocking(close).await {
        Ok(result) => result.map_err(EngineError::from),
        Err(error) => Err(EngineError::StorageFailed(format!(
            "closing the journal: {error}"
        ))),
    };
    *closed = Some(result.clone());
    result
}
