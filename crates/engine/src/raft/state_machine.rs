//! Implements openraft's state machine.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, Snapshot};
use raft_kv_state::EntryError;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::entries::has_commands_from;
use crate::host::Event;
use crate::limits::INDEX_STEP_BYTES;
use crate::raft::replica::Replica;
use crate::raft::snapshot::builder::{SnapshotBuilder, SnapshotJob, StoredSnapshot, install};
use crate::raft::snapshot::reclaim::schedule_reclaim;
use crate::raft::snapshot::scheduler::SnapshotScheduler;
use crate::raft::snapshot::tracker::stored_meta;
use crate::raft::storage::codec::encode_log_id;
use crate::raft::storage::entry_stubs::load_payloads;
use crate::raft::types::{
    Applied, Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig,
};
use crate::shards::{EntryResult, NativeShard};
use crate::world;

/// Maximum entries applied per blocking task. The first result waits for the whole batch.
const BLOCKING_APPLY_ENTRIES_MAX: usize = 32;

/// Batches up to this size are applied on openraft's thread if their keys need no disk I/O.
const INLINE_APPLY_ENTRIES_MAX: usize = 4;

/// Poll interval while apply is stopped for lack of memory.
const EXHAUSTED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An entry and its optional responder.
type Received = EntryResponder<TypeConfig>;

/// The result of applying an entry to a native shard.
type Outcome = Result<EntryResult, EntryError>;

/// Applies committed entries to a native shard, or queues them for the host in order. The shard
/// memory limit and the event queue provide backpressure.
pub(crate) struct StateMachine {
    replica: Arc<Replica>,
    scheduler: Arc<SnapshotScheduler>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// A snapshot that was begun before openraft asked for it.
    early: Option<SnapshotJob>,
    /// Signals the closing task when the state machine is dropped.
    _alive: oneshot::Sender<()>,
}

impl StateMachine {
    /// Also returns a receiver that resolves when the state machine is dropped.
    pub(crate) fn new(
        replica: Arc<Replica>,
        scheduler: Arc<SnapshotScheduler>,
    ) -> (Self, oneshot::Receiver<()>) {
        let (alive, ended) = oneshot::channel();
        let machine = Self {
            replica,
            scheduler,
            applied: None,
            membership: StoredMembership::default(),
            early: None,
            _alive: alive,
        };
        (machine, ended)
    }

    /// `result` is set if the entry was already applied to the native shard.
    async fn apply_entry(
        &mut self,
        (entry, responder): Received,
        result: Option<Outcome>,
    ) -> io::Result<()> {
        let log_id = entry.log_id;
        let group = self.replica.id;
        let term = log_id.leader_id.term;
        let mut applied = Applied::Queued(false);
        match entry.payload {
            Payload::Normal(commands) => {
                let entry = commands.entry();
                let bytes = entry.len() as u64;
                applied = match &self.replica.shard {
                    Some(shard) => {
                        let result = result.unwrap_or_else(|| shard.apply(log_id.index, &entry));
                        if let Err(EntryError::Unreadable) = result {
                            // Makes the reopen read the whole file and detect the damage.
                            self.replica.log.delete_index();
                        }
                        let result = result.map_err(io::Error::other)?;
                        self.replica.stamper.applied(result.now_ms as f64);
                        Applied::Native(result)
                    }
                    None => {
                        self.queue_for_host(log_id, entry).await?;
                        Applied::Queued(commands.has_any())
                    }
                };
                let clock = self.scheduler.applied(bytes);
                self.replica.snapshots.applied(bytes, clock);
                self.replica.ack_throttle.applied(commands.0.len() as u64);
                self.replica
                    .counters
                    .entries_applied
                    .fetch_add(1, Ordering::Relaxed);
            }
            Payload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership);
                self.replica.members.lock().commit(self.membership.clone());
                self.skip_entry(log_id);
            }
            // A term's first entry. If this node leads that term, all earlier entries are now
            // queued, so the host can confirm that it is ready.
            Payload::Blank => {
                self.skip_entry(log_id);
                let ours = log_id.leader_id.node_id == self.replica.node;
                if ours && self.replica.lease.leading_term() == Some(term) {
                    if let Some(shard) = &self.replica.shard {
                        self.replica
                            .stamper
                            .resume_time_from_log(shard.now_ms() as f64);
                    }
                    self.replica.apply_lag.lock().leads();
                    self.replica.events.push(Event::LeaderReady { group, term });
                }
            }
        }
        self.applied = Some(log_id);
        self.replica.lease.record_applied(log_id.index);
        self.publish_applied(log_id.index);
        if let Some(responder) = responder {
            responder.send(applied);
        }
        Ok(())
    }

    /// The write stall. Starts eviction, throttles apply while a snapshot is being written, and
    /// stops apply while memory is exhausted.
    async fn stall_for_memory(&mut self, entry: &Entry) {
        let replica = self.replica.clone();
        let (Some(shard), Payload::Normal(commands)) = (&replica.shard, &entry.payload) else {
            return;
        };
        if !replica.runs.load(Ordering::SeqCst) {
            return;
        }
        let is_running = || !replica.stop.load(Ordering::SeqCst) && replica.log.is_open();
        self.begin_if_wanted(shard);
        // A rebuilt state that already has this entry cannot grow, or be snapshotted until the log
        // catches up.
        while shard.memory.is_exhausted()
            && shard.info().applied < entry.log_id.index
            && is_running()
        {
            if self.scheduler.is_idle() {
                replica.notify(|listener| listener.memory_low());
            }
            tokio::time::sleep(EXHAUSTED_POLL_INTERVAL).await;
            self.begin_if_wanted(shard);
        }
        let helps = || !self.scheduler.is_idle() && is_running();
        let entry = commands.entry();
        let bytes = match raft_kv_state::Entry::indexes_keys(&entry) {
            true => entry.len() as u64 + INDEX_STEP_BYTES,
            false => entry.len() as u64,
        };
        shard.memory.throttle(bytes, helps).await;
    }

    /// Begins a snapshot before openraft asks for it, if the shard wants one and may write it.
    fn begin_if_wanted(&mut self, shard: &NativeShard) {
        if shard.wants_snapshot()
            && self.replica.snapshots.backoff.active_until().is_none()
            && let Some(permit) = self.scheduler.permit()
        {
            self.early = Some(SnapshotJob::early(self.begin_snapshot(Some(permit))));
            self.replica.notify(|listener| listener.snapshot_due());
        }
    }

    fn begin_snapshot(&self, permit: Option<OwnedSemaphorePermit>) -> SnapshotBuilder {
        self.scheduler.release(self.replica.snapshots.begun());
        let number = self.scheduler.next_number();
        SnapshotBuilder::begin(self.replica.clone(), self.meta(), number, permit)
    }

    /// Applies between one and `most` entries to a shard that may need disk reads.
    async fn apply_evicted(
        &mut self,
        ready: &mut VecDeque<Received>,
        most: usize,
    ) -> io::Result<()> {
        let commands = first_commands(ready.iter().take(most));
        let is_own = ready[0].1.is_some();
        let mut outcomes = match self.try_apply(&commands) {
            Some(outcome) => vec![outcome].into_iter(),
            None => self.apply_blocking(commands, is_own).await?.into_iter(),
        };
        for entry in ready.drain(..outcomes.len().max(1)) {
            self.apply_entry(entry, outcomes.next()).await?;
        }
        Ok(())
    }

    /// Applies the first entry of a small batch inline if it needs no disk I/O. A thread switch
    /// would cost more than the apply.
    fn try_apply(&self, commands: &[(u64, Bytes)]) -> Option<Outcome> {
        let is_few = commands.len() <= INLINE_APPLY_ENTRIES_MAX;
        let (index, entry) = commands.first().filter(|_| is_few)?;
        self.replica.shard.as_ref()?.try_apply(*index, entry)
    }

    /// Applies entries on a blocking thread, stopping after one that fails or fills memory.
    /// `is_own` skips read-ahead, because the local host has just read the keys, except for puts.
    async fn apply_blocking(
        &self,
        commands: Vec<(u64, Bytes)>,
        is_own: bool,
    ) -> io::Result<Vec<Outcome>> {
        if commands.is_empty() {
            return Ok(Vec::new());
        }
        let replica = self.replica.clone();
        world::blocking(move || {
            let mut outcomes = Vec::with_capacity(commands.len());
            let Some(shard) = &replica.shard else {
                return outcomes;
            };
            let has_puts = |(_, entry): &(u64, Bytes)| raft_kv_state::Entry::has_puts(entry);
            if !is_own || commands.iter().any(has_puts) {
                shard.read_ahead(commands.iter().map(|(_, entry)| &entry[..]));
            }
            for (index, entry) in commands {
                outcomes.push(shard.apply(index, &entry));
                if matches!(outcomes.last(), Some(Err(_))) || shard.memory.is_full() {
                    break;
                }
            }
            outcomes
        })
        .await
    }

    /// Queues an entry for the host.
    async fn queue_for_host(&self, log_id: LogId, entry: Bytes) -> io::Result<()> {
        let replica = &self.replica;
        let awaited =
            replica.lease.leading_term().is_some() || has_commands_from(&entry, replica.node);
        let event = Event::Entry {
            group: replica.id,
            index: log_id.index,
            term: log_id.leader_id.term,
            entry,
        };
        let pushed = replica.events.push_bounded(event, awaited, &replica.stop);
        let pushed = pushed.await;
        pushed.map_err(|_| io::Error::other("the group is closing"))
    }

    fn publish_applied(&self, index: u64) {
        self.replica.applied_index.store(index, Ordering::SeqCst);
        if let Some(lease) = self.replica.read_lease() {
            lease.applied(index);
        }
    }

    /// Advances the host's applied index past an entry without commands. The host of a native shard
    /// tracks only the entries that it wrote as the leader.
    fn skip_entry(&self, log_id: LogId) {
        let (group, index) = (self.replica.id, log_id.index);
        if self.replica.shard.is_none() || log_id.leader_id.node_id == self.replica.node {
            self.replica
                .events
                .push(Event::EntrySkipped { group, index });
        }
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }
}

impl Drop for StateMachine {
    /// Runs when openraft's core stops for any reason.
    fn drop(&mut self) {
        self.scheduler.release(self.replica.snapshots.begun());
        let group = self.replica.id;
        let is_open = !self.replica.stop.load(Ordering::SeqCst) && self.replica.log.is_open();
        // During opening, the caller receives the error instead.
        if is_open && self.replica.runs.load(Ordering::SeqCst) {
            tracing::error!(
                group,
                "the local replica stopped after an error and will be reopened"
            );
            self.replica.request_reopen();
        }
    }
}

/// The leading run of command entries, with their indexes.
fn first_commands<'a>(entries: impl Iterator<Item = &'a Received>) -> Vec<(u64, Bytes)> {
    let commands = entries.map_while(|(entry, _)| match &entry.payload {
        Payload::Normal(commands) => Some((entry.log_id.index, commands.entry())),
        _ => None,
    });
    commands.collect()
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = StoredSnapshot;
    type SnapshotBuilder = SnapshotJob;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        // A replica that cannot apply reports its snapshot as applied, to skip installing it.
        if !self.replica.applies()
            && let Some(meta) = stored_meta(&self.replica.log)?
        {
            self.applied = meta.last_log_id;
            self.membership = meta.last_membership;
        }
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let replica = self.replica.clone();
        let shard = replica.shard.as_ref();
        let mut entries = pin!(load_payloads(&replica, entries));
        let mut ready = VecDeque::new();
        while let Some(next) = match ready.pop_front() {
            None => entries.try_next().await?,
            left => left,
        } {
            let is_full = shard.is_some_and(|it| it.memory.is_full());
            // A snapshot request from openraft would queue behind the backlog.
            let is_late =
                replica.backlog.was_long() && shard.is_some_and(NativeShard::wants_snapshot);
            if is_full || is_late {
                self.stall_for_memory(&next.0).await;
            }
            // An eviction may hold the state lock to replay a backlog that it could not gain on.
            let is_evicting = replica.snapshots.is_evicting.load(Ordering::Relaxed);
            if !is_evicting && !shard.is_some_and(NativeShard::may_wait) {
                self.apply_entry(next, None).await?;
                continue;
            }
            let most = if is_full {
                1
            } else {
                BLOCKING_APPLY_ENTRIES_MAX
            };
            ready.push_front(next);
            while ready.len() < most
                && let Some(Some(next)) = entries.try_next().now_or_never().transpose()?
            {
                ready.push_back(next);
            }
            self.apply_evicted(&mut ready, most).await?;
        }
        let Replica { snapshots, log, .. } = &*replica;
        if let Some(applied) = self.applied {
            log.release(applied.index);
            if replica.is_backlog_heavy() {
                log.save_committed(encode_log_id(Some(&applied)));
            }
        }
        if snapshots.is_due(log, shard) {
            self.replica.notify(|listener| listener.snapshot_due());
        } else if shard.is_some_and(|it| it.memory.is_low()) && self.scheduler.is_idle() {
            self.replica.notify(|listener| listener.memory_low());
        }
        if self.scheduler.claim_review() {
            replica.notify(|listener| listener.replay_budget_exceeded());
        }
        schedule_reclaim(&self.replica);
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotJob> {
        if self.early.is_some() && !force {
            return self.early.take();
        }
        let permit = self.scheduler.permit();
        (permit.is_some() || force)
            .then(|| SnapshotJob::OnRequest(Box::new(self.begin_snapshot(permit))))
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotJob {
        SnapshotJob::OnRequest(Box::new(self.begin_snapshot(None)))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: StoredSnapshot,
    ) -> io::Result<()> {
        install(&self.replica, meta, snapshot).await?;
        self.applied = meta.last_log_id;
        let given = self.applied.map_or(0, |log_id| log_id.index);
        self.publish_applied(given);
        self.membership = meta.last_membership.clone();
        self.replica.install_members(self.membership.clone(), given);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, StoredSnapshot>>>
    {
        let log = self.replica.log.clone();
        Ok(stored_meta(&log)?.map(|meta| Snapshot {
            meta,
            snapshot: StoredSnapshot(log),
        }))
    }
}

/// A group's openraft handle.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
