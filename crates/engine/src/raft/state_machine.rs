//! Implements openraft's state machine.

use std::collections::{BTreeMap, VecDeque};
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

use crate::entries::{ShardEntry, has_commands_from};
use crate::host::Event;
use crate::limits::INDEX_STEP_BYTES;
use crate::raft::replica::Replica;
use crate::raft::shard_replica::{Concerned, ShardReplica};
use crate::raft::shard_set::ShardSet;
use crate::raft::snapshot::builder::{SnapshotBuilder, SnapshotJob, StoredSnapshot};
use crate::raft::snapshot::bundle::Bundle;
use crate::raft::snapshot::chain::stored_meta;
use crate::raft::snapshot::installing::install;
use crate::raft::snapshot::manifest::ListedShard;
use crate::raft::snapshot::reclaim::schedule_reclaim;
use crate::raft::snapshot::scheduler::SnapshotScheduler;
use crate::raft::storage::codec::{damaged, encode_log_id};
use crate::raft::storage::entry_stubs::load_payloads;
use crate::raft::types::{
    Applied, Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig,
};
use crate::shards::EntryResult;
use crate::world;

/// Maximum entries applied per blocking task. The first result waits for the whole batch.
const BLOCKING_APPLY_ENTRIES_MAX: usize = 32;

/// Batches up to this size are applied on openraft's thread if their keys need no disk I/O.
const INLINE_APPLY_ENTRIES_MAX: usize = 4;

/// Poll interval while apply is stopped for lack of memory.
const EXHAUSTED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An entry and its optional responder.
type Received = EntryResponder<TypeConfig>;

/// The result of each part of an entry, or `None` where the group no longer has its shard.
type Outcome = Result<Vec<Option<EntryResult>>, EntryError>;

/// The index and the parts of an entry of writes.
type Writes = (u64, Vec<(u32, Bytes)>);

/// Applies committed entries to native shards, or queues them for the host in order. The shard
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

    /// `result` is set if the entry was already applied to the native shards.
    async fn apply_entry(
        &mut self,
        (entry, responder): Received,
        concerned: &[Concerned],
        result: Option<Outcome>,
    ) -> io::Result<()> {
        let log_id = entry.log_id;
        let group = self.replica.id;
        let term = log_id.leader_id.term;
        let mut applied = Applied::Queued(false);
        let has_writes = matches!(entry.payload, Payload::Normal(_));
        match entry.payload {
            Payload::Normal(commands) => {
                let entry = commands.entry();
                let bytes = entry.len() as u64;
                applied = match &self.replica.shards {
                    Some(shards) => Applied::Native(match result {
                        Some(result) => result.map_err(io::Error::other)?,
                        None => self.apply_native(shards, log_id.index, entry).await?,
                    }),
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
                    for (shard, _) in concerned {
                        shard
                            .stamper
                            .resume_time_from_log(shard.native.now_ms() as f64);
                    }
                    self.replica.apply_lag.lock().leads();
                    self.replica.events.push(Event::LeaderReady { group, term });
                }
            }
        }
        self.applied = Some(log_id);
        self.replica.lease.record_applied(log_id.index);
        self.publish_applied(log_id.index, concerned);
        if let Some(responder) = responder {
            responder.send(applied);
        }
        // The host may serve reads at this index only once it has the events of all parts.
        if has_writes && self.replica.shared_shards().is_some() {
            self.skip_entry(log_id);
        }
        Ok(())
    }

    async fn apply_native(
        &self,
        shards: &ShardSet,
        index: u64,
        entry: Bytes,
    ) -> io::Result<Vec<Option<EntryResult>>> {
        match shards
            .layout
            .decode(entry)
            .ok_or_else(|| damaged("entry"))?
        {
            ShardEntry::Parts(parts) => {
                return apply_parts(shards, index, &parts).map_err(io::Error::other);
            }
            ShardEntry::Addition {
                shard: id,
                descriptor,
            } => {
                self.replica
                    .add_shard(
                        shards,
                        &ListedShard {
                            id,
                            index: 0,
                            descriptor,
                        },
                    )
                    .await?;
            }
            ShardEntry::Removal { shard } => shards
                .remove(shard)
                .iter()
                .for_each(|it| self.replica.shard_removed(it)),
        }
        Ok(Vec::new())
    }

    fn concerned_by(&self, entry: &Entry) -> Vec<Concerned> {
        (self.replica.shards.as_ref()).map_or_else(Vec::new, |it| it.concerned_by(&entry.payload))
    }

    /// The write stall. Starts eviction, throttles apply while a snapshot is being written, and
    /// stops apply while memory is exhausted.
    async fn stall_for_memory(&mut self, index: u64, concerned: &[Concerned]) {
        let replica = self.replica.clone();
        let (Some(shards), Some((_, Some(_)))) = (&replica.shards, concerned.first()) else {
            return;
        };
        if !replica.runs.load(Ordering::SeqCst) {
            return;
        }
        let is_running = || !replica.stop.load(Ordering::SeqCst) && replica.log.is_open();
        self.begin_if_wanted(concerned);
        // A rebuilt state that already has this entry cannot grow, or be snapshotted until the log
        // catches up.
        let grows = || {
            concerned
                .iter()
                .any(|(it, _)| it.native.info().applied < index)
        };
        while shards.memory.is_exhausted() && grows() && is_running() {
            if self.scheduler.is_idle() {
                replica.notify(|listener| listener.memory_low());
            }
            tokio::time::sleep(EXHAUSTED_POLL_INTERVAL).await;
            // openraft's request for a snapshot of any shard would queue behind this entry.
            self.begin_if_wanted(&shards.concerned_by(&Payload::Blank));
        }
        let helps = || !self.scheduler.is_idle() && is_running();
        let cost = |part: &Bytes| {
            part.len() as u64
                + INDEX_STEP_BYTES * u64::from(raft_kv_state::Entry::indexes_keys(part))
        };
        let bytes = concerned.iter().flat_map(|(_, part)| part).map(cost).sum();
        shards.memory.throttle(bytes, helps).await;
    }

    /// Begins a snapshot before openraft asks for it, if a shard wants one and may write it. A
    /// group writes one at a time: a shard's next layer must begin where its stored one ends.
    fn begin_if_wanted(&mut self, concerned: &[Concerned]) {
        if wants_snapshot(concerned)
            && !self.replica.is_saving()
            && self.replica.snapshots.backoff.active_until().is_none()
            && let Some(permit) = self.scheduler.permit()
        {
            self.early = Some(SnapshotJob::early(self.begin_snapshot(Some(permit))));
            self.replica.notify(|listener| listener.snapshot_due());
        }
    }

    fn begin_snapshot(&self, permit: Option<OwnedSemaphorePermit>) -> SnapshotBuilder {
        let number = self.scheduler.next_number();
        let builder = SnapshotBuilder::begin(self.replica.clone(), self.meta(), number, permit);
        if builder.is_complete() {
            self.scheduler.release(self.replica.snapshots.begun());
        }
        builder
    }

    /// Applies between one and `most` entries to shards that may need disk reads.
    async fn apply_evicted(
        &mut self,
        ready: &mut VecDeque<Received>,
        most: usize,
        changed: &mut Changed,
    ) -> io::Result<()> {
        let writes = first_writes(self.replica.shards.as_ref(), ready.iter().take(most));
        let is_own = ready[0].1.is_some();
        let mut outcomes = match self.try_apply(&writes) {
            Some(outcome) => vec![outcome].into_iter(),
            None => self.apply_blocking(writes, is_own).await?.into_iter(),
        };
        for entry in ready.drain(..outcomes.len().max(1)) {
            let concerned = self.concerned_by(&entry.0);
            self.apply_entry(entry, &concerned, outcomes.next()).await?;
            changed.extend(concerned.into_iter().map(|(it, _)| (it.id, it)));
        }
        Ok(())
    }

    /// Applies the first entry of a small batch inline if it has one part, which needs no disk I/O.
    /// A thread switch would cost more than the apply.
    fn try_apply(&self, writes: &[Writes]) -> Option<Outcome> {
        let (index, parts) = writes
            .first()
            .filter(|_| writes.len() <= INLINE_APPLY_ENTRIES_MAX)?;
        let [(shard, part)] = &parts[..] else {
            return None;
        };
        let result = self
            .replica
            .shards
            .as_ref()?
            .get(*shard)?
            .try_apply(*index, part)?;
        Some(result.map(|it| vec![Some(it)]))
    }

    /// Applies entries on a blocking thread, stopping after one that fails or fills memory.
    /// `is_own` skips read-ahead, because the local host has just read the keys, except for puts.
    async fn apply_blocking(&self, writes: Vec<Writes>, is_own: bool) -> io::Result<Vec<Outcome>> {
        if writes.is_empty() {
            return Ok(Vec::new());
        }
        let replica = self.replica.clone();
        world::blocking(move || {
            let mut outcomes = Vec::with_capacity(writes.len());
            let Some(shards) = &replica.shards else {
                return outcomes;
            };
            read_ahead(shards, &writes, is_own);
            for (index, parts) in writes {
                outcomes.push(apply_parts(shards, index, &parts));
                if matches!(outcomes.last(), Some(Err(_))) || shards.memory.is_full() {
                    break;
                }
            }
            outcomes
        })
        .await
    }

    /// Asks for the snapshots that applying entries to these shards has made necessary.
    fn request_snapshots(&self, changed: &Changed) {
        let (replica, shards) = (&self.replica, self.replica.shards.as_ref());
        let is_due = changed.values().any(|it| it.native.wants_snapshot())
            || shards.is_some_and(|it| it.has_removals.load(Ordering::Relaxed))
            || replica.snapshots.is_outgrown(|| replica.stored_bytes());
        if is_due && replica.snapshots.backoff.active_until().is_none() {
            replica.notify(|listener| listener.snapshot_due());
        } else if shards.is_some_and(|it| it.memory.is_low()) && self.scheduler.is_idle() {
            replica.notify(|listener| listener.memory_low());
        }
        if self.scheduler.claim_review() {
            replica.notify(|listener| listener.replay_budget_exceeded());
        }
        changed
            .values()
            .for_each(|it| schedule_reclaim(replica, it));
    }

    /// What a shared group sends to a follower: the bundle of an interrupted transfer if the log still
    /// connects to it, or else the current states.
    async fn bundle(&self) -> Option<Arc<Bundle>> {
        let replica = self.replica.clone();
        replica
            .shared_shards()
            .filter(|_| replica.runs.load(Ordering::SeqCst))?;
        let next = |it: &Bundle| it.meta.last_log_id.map_or(0, |it| it.index + 1);
        let interrupted = replica.snapshots.interrupted.lock().upgrade();
        if let Some(bundle) = interrupted.filter(|it| next(it) >= replica.log.state().first_index) {
            return Some(bundle);
        }
        // An eviction or a rebuild may hold a state lock while it reads the disk.
        let (meta, number) = (self.meta(), self.scheduler.next_number());
        let capture = move || Bundle::capture(replica.shared_shards()?, meta, number);
        world::blocking(capture).await.ok()?.map(Arc::new)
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

    fn publish_applied(&self, index: u64, concerned: &[Concerned]) {
        self.replica.applied_index.store(index, Ordering::SeqCst);
        if let Some(shards) = &self.replica.shards {
            shards.leases.applied(index, concerned);
        }
    }

    /// Advances the host's applied index past an entry without commands. The host of a native shard
    /// tracks only the entries that it wrote as the leader.
    fn skip_entry(&self, log_id: LogId) {
        let (group, index) = (self.replica.id, log_id.index);
        if self.replica.shards.is_none() || log_id.leader_id.node_id == self.replica.node {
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

/// The shards that a batch of entries has concerned.
type Changed = BTreeMap<u32, Arc<ShardReplica>>;

fn wants_snapshot(concerned: &[Concerned]) -> bool {
    concerned.iter().any(|(it, _)| it.native.wants_snapshot())
}

/// Each part depends only on its own shard, so that eviction and rebuilding can replay one shard.
fn apply_parts(shards: &ShardSet, index: u64, parts: &[(u32, Bytes)]) -> Outcome {
    let _applying = (parts.len() > 1).then(|| shards.applying.lock());
    let apply =
        |(id, part): &(u32, Bytes)| shards.get(*id).map(|it| it.apply(index, part)).transpose();
    parts.iter().map(apply).collect()
}

fn read_ahead(shards: &ShardSet, writes: &[Writes], is_own: bool) {
    let mut by_shard: BTreeMap<u32, Vec<&[u8]>> = BTreeMap::new();
    for (id, part) in writes.iter().flat_map(|(_, parts)| parts) {
        by_shard.entry(*id).or_default().push(part);
    }
    for (id, parts) in by_shard {
        if let Some(shard) = shards.get(id)
            && (!is_own || parts.iter().any(|it| raft_kv_state::Entry::has_puts(it)))
        {
            shard.native.read_ahead(parts.into_iter());
        }
    }
}

/// The leading run of entries of writes.
fn first_writes<'a>(
    shards: Option<&ShardSet>,
    entries: impl Iterator<Item = &'a Received>,
) -> Vec<Writes> {
    let writes = entries.map_while(|(entry, _)| {
        let Payload::Normal(commands) = &entry.payload else {
            return None;
        };
        match shards?.layout.decode(commands.entry())? {
            ShardEntry::Parts(parts) => Some((entry.log_id.index, parts)),
            ShardEntry::Addition { .. } | ShardEntry::Removal { .. } => None,
        }
    });
    writes.collect()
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
        let mut changed = Changed::new();
        let mut entries = pin!(load_payloads(&replica, entries));
        let mut ready = VecDeque::new();
        while let Some(next) = match ready.pop_front() {
            None => entries.try_next().await?,
            left => left,
        } {
            let concerned = self.concerned_by(&next.0);
            let is_full = replica
                .shards
                .as_ref()
                .is_some_and(|it| it.memory.is_full());
            // A snapshot request from openraft would queue behind the backlog.
            let is_late = replica.backlog.was_long() && wants_snapshot(&concerned);
            if is_full || is_late {
                self.stall_for_memory(next.0.log_id.index, &concerned).await;
            }
            // An eviction may hold the state lock to replay a backlog that it could not gain on.
            let is_evicting = replica.snapshots.is_evicting.load(Ordering::Relaxed);
            if !is_evicting && !concerned.iter().any(|(it, _)| it.native.may_wait()) {
                self.apply_entry(next, &concerned, None).await?;
                changed.extend(concerned.into_iter().map(|(it, _)| (it.id, it)));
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
            self.apply_evicted(&mut ready, most, &mut changed).await?;
        }
        let log = &replica.log;
        if let Some(applied) = self.applied {
            log.release(applied.index);
            if replica.is_backlog_heavy() {
                log.save_committed(encode_log_id(Some(&applied)));
            }
        }
        self.request_snapshots(&changed);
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
        let shards = self.replica.all_shards().into_iter();
        self.publish_applied(given, &shards.map(|it| (it, None)).collect::<Vec<_>>());
        self.membership = meta.last_membership.clone();
        self.replica.install_members(self.membership.clone(), given);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, StoredSnapshot>>>
    {
        let (chain, bundle) = (self.replica.chain.clone(), self.bundle().await);
        let meta = match &bundle {
            Some(bundle) => Some(bundle.meta.clone()),
            None => stored_meta(&chain.log)?,
        };
        Ok(meta.map(|meta| Snapshot {
            meta,
            snapshot: StoredSnapshot { chain, bundle },
        }))
    }
}

/// A group's openraft handle.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
