//! Engine methods for native shards: proposals, reads, change feeds and repair.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raft_kv_routing::HashRange;
use raft_kv_state::{
    Answer, ChangeQuery, CopyBatch, ExpiryBatch, ExpiryLimits, Extent, HandoffSize, HookEventQuery,
    HookEvents, KeyBounds, ListPage, ListQuery, NonBlockingScan, Origin, OwnedRecords, ReadMode,
    Record, SelectedKeys, Selection, Snapshot, TrackedRecord,
};

use crate::api::engine::Engine;
use crate::commands::Writer;
use crate::entries::STORED_HEADER_BYTES;
use crate::error::EngineError;
use crate::groups::{Destination, Endpoint, Group, HostEntry};
use crate::host::Event;
use crate::raft::{Damaged, ShardReplica};
use crate::shards::{FeedQuery, NativeShard, NativeShardInfo, feed_page, feed_page_within};
use crate::{commands, world};

/// Maximum apply lag of a replica that serves watches.
const WATCHED_LAG_MAX: Duration = Duration::from_secs(2);

/// A shard, the host's number for its entry, the entry, and the replies that it completes.
type Proposed<'a> = (u32, u64, &'a [u8], Vec<(u64, Bytes)>);

/// The outcome of commands that the host was asked to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunOutcome {
    /// All completed. Carries the results if another node needs them.
    Done(Bytes),
    /// None took effect: this node is not the leader, or they were out of order.
    NotRun,
    /// Some may have had an effect.
    Unknown,
}

impl Engine {
    /// Replies to a `Run` event. Returns whether the requester is still waiting.
    pub fn complete_run(&self, ticket: u64, outcome: RunOutcome) -> bool {
        let outcome = match outcome {
            RunOutcome::Done(results) => commands::Outcome::Applied(results),
            RunOutcome::NotRun => commands::Outcome::OutOfOrder,
            RunOutcome::Unknown => commands::Outcome::Unknown,
        };
        self.0.proposer.runs.give(ticket, outcome)
    }

    /// Whether the batching rule lets the host propose now, with this many `commands` pending on the
    /// shard. If not, a `RoundDue` event follows, unless the host proposes anyway.
    #[must_use]
    pub fn may_propose(&self, group: u32, commands: usize) -> bool {
        self.0.find_endpoint(group).is_none_or(|open| {
            open.host_commands
                .store(commands, std::sync::atomic::Ordering::Relaxed);
            self.0.proposer.admits(&open, Writer::Host, commands)
        })
    }

    /// Whether the host should propose `commands` that took `execution` before it runs further ones.
    #[must_use]
    pub fn should_propose_early(&self, group: u32, commands: usize, execution: Duration) -> bool {
        self.0.find_endpoint(group).is_some_and(|open| {
            open.host_commands
                .store(commands, std::sync::atomic::Ordering::Relaxed);
            self.0
                .proposer
                .is_worth_overlapping(&open, commands, execution)
        })
    }

    /// Proposes an entry encoded by the host. An `EntryApplied` or `EntryFailed` event with the
    /// same `number` reports the outcome. It fails
    /// unless this node leads in the term of the last [`Self::host_ready`].
    pub fn propose(&self, group: u32, number: u64, entry: &[u8]) {
        self.propose_with_replies(group, number, entry, Vec::new());
    }

    /// Like [`Self::propose`]. If the shard accepts the whole entry, the engine completes each ticket
    /// in `replies` with its results, so that the senders do not wait for the host.
    pub fn propose_with_replies(
        &self,
        group: u32,
        number: u64,
        entry: &[u8],
        replies: Vec<(u64, Bytes)>,
    ) {
        self.enqueue_entries(vec![(group, number, entry, replies)]);
    }

    /// Like [`Self::propose`] for each `(shard, number, entry)`, all in one log entry. All fail unless
    /// the shards are distinct and in one group.
    pub fn propose_joint(&self, parts: &[(u32, u64, &[u8])]) {
        let parts = parts
            .iter()
            .map(|&(shard, number, entry)| (shard, number, entry, Vec::new()));
        self.enqueue_entries(parts.collect());
    }

    fn enqueue_entries(&self, parts: Vec<Proposed<'_>>) {
        let find = |(shard, ..): &Proposed<'_>| {
            self.0.find_endpoint(*shard).filter(|it| it.shard.is_some())
        };
        let endpoints: Option<Vec<_>> = parts.iter().map(find).collect();
        let is_one_entry = |all: &Vec<Arc<Endpoint>>| {
            all.windows(2)
                .all(|pair| Arc::ptr_eq(&pair[0].group, &pair[1].group))
                && all.iter().map(|it| it.id).collect::<BTreeSet<_>>().len() == all.len()
        };
        let endpoints = endpoints.filter(is_one_entry).unwrap_or_default();
        let Some(group) = endpoints.first().map(|it| &it.group) else {
            for (group, number, ..) in parts {
                let unknown = false;
                self.0.events.push(Event::EntryFailed {
                    group,
                    number,
                    unknown,
                });
            }
            return;
        };
        let term = group.replica.lease.host_term();
        let entries = endpoints
            .iter()
            .zip(parts)
            .map(|(open, (shard, number, entry, replies))| {
                let mut stored = BytesMut::with_capacity(STORED_HEADER_BYTES + entry.len());
                stored.resize(STORED_HEADER_BYTES, 0);
                stored.extend_from_slice(entry);
                let commands = open
                    .host_commands
                    .swap(0, std::sync::atomic::Ordering::Relaxed);
                let paced = self.0.proposer.begin_entry(open, Writer::Host, commands);
                let endpoint = Arc::downgrade(open);
                HostEntry {
                    shard,
                    endpoint,
                    number,
                    term,
                    stored,
                    paced,
                    replies,
                }
            });
        let entries = entries.collect();
        group.written.lock().push(entries);
        for open in endpoints {
            self.0.proposer.list(&Destination::Local(open));
        }
        self.0.proposer.notify();
    }

    /// Sets whether the engine takes the shard's puts, until the group is reopened. Returns the index
    /// of the last `PutsApplied` event, or `None` if puts that it has taken are unfinished. Once puts
    /// are stopped, those precede the next entry from [`Self::propose`].
    #[must_use]
    pub fn allow_puts(&self, group: u32, is_allowed: bool) -> Option<u64> {
        let Some(open) = self.0.find_endpoint(group) else {
            return Some(0);
        };
        let mut puts = open.puts.lock();
        puts.sequencer.is_allowed = is_allowed;
        (puts.sequencer.queued() + puts.sequencer.in_flight == 0).then_some(puts.reported)
    }

    /// Looks up an encoded key in the local replica. May block on disk.
    pub fn find_record(&self, group: u32, key: &[u8]) -> Result<Option<Record>, EngineError> {
        let found = self.shard(group, |shard| shard.find(key));
        found.unwrap_or(Ok(None)).map_err(|_| unreadable(group))
    }

    /// Like [`Self::find_record`], but returns `None` instead of blocking.
    #[must_use]
    pub fn try_find_record(
        &self,
        group: u32,
        key: &[u8],
        is_query: bool,
    ) -> Option<Option<Record>> {
        let found = self.shard(group, |shard| shard.try_find(key, is_query));
        found.unwrap_or(Some(None))
    }

    /// Looks up several keys, each prefixed with a little-endian `u32` length. Returns only the
    /// first records if the values are large.
    pub async fn find_records(
        &self,
        group: u32,
        keys: Vec<u8>,
    ) -> Result<Vec<Option<Record>>, EngineError> {
        let (_, shard) = self.open_shard(group)?;
        let found = world::blocking(move || {
            let sought = keys_in(&keys)?;
            Some(shard.native.find_all(&sought))
        });
        let found = found.await.ok().flatten();
        let malformed = || EngineError::InvalidArgument("the key list is malformed".into());
        found.ok_or_else(malformed)?.map_err(|_| unreadable(group))
    }

    /// Refreshes a previously read record; see [`TrackedRecord::look`].
    pub fn refresh_record(
        &self,
        group: u32,
        key: &[u8],
        tracked: &mut TrackedRecord,
        disk: ReadMode,
    ) -> Result<bool, EngineError> {
        let Some(refreshed) = self.shard(group, |shard| shard.refresh(key, tracked, disk)) else {
            *tracked = TrackedRecord::default();
            return Ok(true);
        };
        refreshed.map_err(|_| unreadable(group))
    }

    /// Loads a key into the page cache, so that the next lookup does not block.
    pub async fn fetch_record(&self, group: u32, key: Vec<u8>) -> Result<(), EngineError> {
        let _turn = self.0.memory.fetching.acquire().await;
        let engine = self.clone();
        let found = world::blocking(move || engine.find_record(group, &key).map(drop));
        found.await.unwrap_or(Ok(()))
    }

    /// Runs a scan inline. Returns `None` if it would block on disk.
    pub fn try_read_page<T>(&self, group: u32, read: impl FnOnce() -> T) -> Option<T> {
        let is_blocked_on_disk = self.shard(group, NativeShard::is_blocked_on_disk) == Some(true);
        (!is_blocked_on_disk).then(|| NonBlockingScan::read(read))?
    }

    /// Runs a scan on a blocking thread.
    pub async fn read_page<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let _turn = self.0.memory.paging.acquire().await;
        let engine = self.clone();
        let page = world::blocking(move || read(&engine)).await;
        page.unwrap_or(Err(EngineError::Closed))
    }

    /// The status of a native shard's local replica.
    #[must_use]
    pub fn shard_info(&self, group: u32) -> Option<NativeShardInfo> {
        self.shard(group, NativeShard::info)
    }

    /// The records that are unexpired at `now_ms`, starting at the owned hash `from`.
    #[must_use]
    pub fn records(&self, group: u32, from: u32, now_ms: u64) -> Option<OwnedRecords> {
        Some(self.shard(group, |shard| shard.records(from, now_ms))??.1)
    }

    /// Scans a range for a restore point; see [`raft_kv_state::Shard::mark_and_scan`].
    #[must_use]
    pub fn mark_and_scan(&self, group: u32, query: &ChangeQuery) -> Option<(OwnedRecords, Extent)> {
        self.shard(group, |shard| shard.mark_and_scan(query))?
    }

    /// Reads records in key order; see [`raft_kv_state::Shard::list`].
    pub fn list_shard(
        &self,
        group: u32,
        query: &ListQuery,
    ) -> Result<Option<ListPage>, EngineError> {
        let page = self.shard(group, |shard| shard.list(query));
        page.unwrap_or(Ok(None)).map_err(|_| unreadable(group))
    }

    /// Counts keys or reads their records; see [`raft_kv_state::Shard::select`].
    pub fn select_keys(
        &self,
        group: u32,
        selection: &Selection,
    ) -> Result<Option<SelectedKeys>, EngineError> {
        let view = self.shard(group, NativeShard::view);
        let page = view.map_or(Ok(None), |(_, shard)| shard.select(selection));
        page.map_err(|_| unreadable(group))
    }

    /// Collects a bounded batch of keys that expire by `now_ms`. `has_hook` says whether the
    /// application's hook observes expiry.
    pub async fn collect_due(
        &self,
        group: u32,
        now_ms: u64,
        has_hook: bool,
        limits: ExpiryLimits,
    ) -> Result<ExpiryBatch, EngineError> {
        let (_, shard) = self.open_shard(group)?;
        let ended = world::blocking(move || shard.native.collect_due(now_ms, has_hook, limits));
        let ended = ended.await.map_err(|_| EngineError::NoSuchGroup(group))?;
        ended.map_err(|_| unreadable(group))
    }

    /// Copies about `bytes` of an outgoing range: the keys changed since version `after`, starting
    /// at hash `from`. Returns `None` if this shard is not the transfer's source.
    pub fn copy_shard(
        &self,
        group: u32,
        transfer: u64,
        after: u64,
        from: u32,
        bytes: usize,
    ) -> Result<Option<CopyBatch>, EngineError> {
        let copied = self.shard(group, |shard| shard.copy(transfer, after, from, bytes));
        copied.unwrap_or(Ok(None)).map_err(|_| unreadable(group))
    }

    /// The timestamp (Unix ms) for commands that the leader executes now.
    #[must_use]
    pub fn group_time_ms(&self, group: u32) -> Option<f64> {
        Some(self.0.find_endpoint(group)?.stamper.time_ms())
    }

    /// The reply a command would get without being executed; see
    /// [`raft_kv_state::Shard::precheck_single`].
    #[must_use]
    pub fn precheck_command(
        &self,
        group: u32,
        origin: Origin,
        key: Option<&[u8]>,
    ) -> Option<Answer> {
        self.shard(group, |shard| shard.precheck_single(origin, key))?
    }

    /// See [`raft_kv_state::Shard::is_attempt_open`]. `false` if this node does not have the shard.
    #[must_use]
    pub fn is_attempt_open(&self, group: u32, attempt: Origin, stamp: u32, now_ms: u64) -> bool {
        self.shard(group, |shard| shard.is_attempt_open(attempt, stamp, now_ms)) == Some(true)
    }

    /// Looks up an idempotency key; see [`raft_kv_state::Shard::find_id`].
    #[must_use]
    pub fn find_id(&self, group: u32, key: &[u8], id: u64) -> Option<Vec<u8>> {
        self.shard(group, |shard| shard.find_id(key, id))?
    }

    /// See [`raft_kv_state::Shard::stored_ids`].
    #[must_use]
    pub fn stored_ids(&self, group: u32) -> Option<raft_kv_state::StoredIds> {
        self.shard(group, |shard| shard.stored_ids())?
    }

    /// See [`raft_kv_state::Shard::excess_id_sessions`].
    #[must_use]
    pub fn excess_id_sessions(&self, group: u32) -> Option<Vec<raft_kv_state::SessionMark>> {
        self.shard(group, |shard| shard.excess_id_sessions())
    }

    /// Whether a transaction may be changing a key. Does not block.
    #[must_use]
    pub fn may_be_locked(&self, group: u32, key: &[u8]) -> bool {
        self.shard(group, |shard| shard.may_be_locked(key)) != Some(false)
    }

    /// See [`raft_kv_state::Shard::describe_transactions`]. `None` if the shard has none.
    #[must_use]
    pub fn describe_transactions(&self, group: u32) -> Option<Vec<u8>> {
        self.shard(group, |shard| shard.describe_transactions())?
    }

    /// Size of the handoff state for the hashes `start..end`; see
    /// [`raft_kv_state::Shard::handoff_size`].
    #[must_use]
    pub fn handoff_size(&self, group: u32, start: u32, end: u32) -> HandoffSize {
        let range = HashRange::new(start, end).ok();
        let size = range.and_then(|range| self.shard(group, |shard| shard.handoff_size(range)));
        size.unwrap_or_default()
    }

    /// See [`raft_kv_state::Shard::dominant_weight`]. 0 if this node does not have the shard.
    #[must_use]
    pub fn dominant_weight(&self, group: u32) -> u64 {
        self.shard(group, NativeShard::dominant_weight).unwrap_or(0)
    }

    /// Events not yet delivered to the application's hook.
    #[must_use]
    pub fn pending_hook_events(&self, group: u32, query: HookEventQuery) -> Option<HookEvents> {
        self.shard(group, |shard| shard.pending_hook_events(query))
    }

    /// Reads a shard's change feed. [`Feed::read`](crate::Feed::read) describes the layout.
    #[must_use]
    pub fn changes(&self, group: u32, query: &FeedQuery) -> Option<Vec<u8>> {
        self.shard(group, |shard| shard.changes(query))
    }

    /// A consistent page of unexpired keys starting at hash `from`, in change feed format. Returns
    /// `None` if the shard does not own that hash or a key is unreadable.
    #[must_use]
    pub fn current_records(
        &self,
        group: u32,
        from: u32,
        now_ms: u64,
        bytes_max: usize,
    ) -> Option<Vec<u8>> {
        let (index, records) = self.shard(group, |shard| shard.records(from, now_ms))??;
        feed_page(index, records, bytes_max).ok()
    }

    /// Like [`Self::current_records`], for the keys within bounds, expired or not.
    #[must_use]
    pub fn current_records_within(
        &self,
        group: u32,
        from: u32,
        bounds: &KeyBounds,
        bytes_max: usize,
    ) -> Option<Vec<u8>> {
        let (index, shard) = self.shard(group, NativeShard::view)?;
        feed_page_within(index, &shard, from, bounds, bytes_max).ok()?
    }

    /// Whether the local replica is intact, has caught up since opening, and has little apply lag.
    #[must_use]
    pub fn is_current(&self, group: u32) -> bool {
        self.0.find_endpoint(group).is_some_and(|it| {
            let replica = &it.group.replica;
            it.shard
                .as_ref()
                .is_none_or(|shard| replica.is_intact(shard))
                && replica.has_caught_up()
                && replica.lag() <= WATCHED_LAG_MAX
        })
    }

    /// Waits until a shard applies an entry past `after`. Returns `false` on timeout or if the
    /// shard is not open.
    pub async fn wait_for_changes(&self, group: u32, after: u64, wait: Duration) -> bool {
        match self.0.find_shard(group) {
            Some((_, shard)) => shard.native.wait_for_changes(after, wait).await,
            None => false,
        }
    }

    /// The state checksum requested by the entry at `index`, which is equal on consistent replicas.
    /// Returns `None` if the entry is not applied in time or a later request superseded it.
    pub async fn shard_checksum(&self, group: u32, index: u64) -> Result<Option<u64>, EngineError> {
        let Some((_, shard)) = self.0.find_shard(group) else {
            return Ok(None);
        };
        let checksum = shard.native.checksum(index).await;
        checksum.transpose().map_err(|_| unreadable(group))
    }

    /// Raises the data directory's format so that releases below a feature level refuse to open it.
    pub async fn require_feature_level(&self, level: u32) -> Result<(), EngineError> {
        let journal = self.0.journal.clone();
        let raised = world::blocking(move || journal.require_feature_level(level));
        Ok(raised.await.map_err(|_| EngineError::Closed)??)
    }

    /// Any unrepaired damage of the local replica.
    #[must_use]
    pub fn damaged(&self, group: u32) -> Option<Damaged> {
        match self.0.find_shard(group) {
            Some((group, shard)) => group.replica.damage_of(&shard),
            None => self.0.find(group)?.replica.damaged(),
        }
    }

    /// Verifies the local snapshot. Returns `false` if it is damaged; repair starts automatically.
    pub async fn scrub(&self, group: u32) -> Result<bool, EngineError> {
        match self.0.find_endpoint(group) {
            Some(open) => open.group.replica.scrub(open.shard.clone()).await,
            None => Ok(true),
        }
    }

    /// A shard's applied index and a snapshot of its current state.
    #[must_use]
    pub fn shard_state(&self, group: u32) -> Option<(u64, Snapshot)> {
        self.shard(group, NativeShard::snapshot)
    }

    /// Starts rebuilding a diverged replica. Returns the minimum index of an acceptable leader
    /// state.
    #[must_use]
    pub fn begin_rebuild(&self, group: u32) -> Option<u64> {
        Some(self.0.find_shard(group)?.1.native.begin_rebuild())
    }

    /// Stores a piece of the leader's [`Engine::shard_state`]. `is_first` discards earlier pieces.
    pub async fn add_to_rebuild(
        &self,
        group: u32,
        piece: Vec<u8>,
        is_first: bool,
    ) -> Result<(), EngineError> {
        let (open, shard) = self.open_shard(group)?;
        let added = world::blocking(move || open.replica.add_to_rebuild(&shard, &piece, is_first));
        Ok(added.await.map_err(|_| EngineError::Closed)??)
    }

    /// Replaces the local state with the stored pieces. On `false`, fetch a newer state and retry.
    pub async fn rebuild_shard(&self, group: u32, index: u64) -> Result<bool, EngineError> {
        let (open, shard) = self.open_shard(group)?;
        let replica = open.replica.clone();
        let rebuilt = world::blocking(move || replica.rebuild(&shard, index));
        match rebuilt.await {
            Ok(Ok(true)) => {
                self.0.proposer.request_snapshot(&open);
                Ok(true)
            }
            Ok(Err(error)) => Err(EngineError::InvalidArgument(error.to_string())),
            _ => Ok(false),
        }
    }

    /// Cancels or finishes a rebuild.
    pub fn end_rebuild(&self, group: u32) {
        if let Some((_, shard)) = self.0.find_shard(group) {
            shard.end_rebuild();
        }
    }

    /// Queries a native shard if its state is loaded.
    fn shard<T>(&self, group: u32, ask: impl FnOnce(&NativeShard) -> T) -> Option<T> {
        let endpoint = self.0.find_endpoint(group)?;
        let shard = endpoint.shard.as_ref().map(|it| &it.native);
        shard.filter(|shard| shard.is_loaded()).map(ask)
    }

    fn open_shard(&self, group: u32) -> Result<(Arc<Group>, Arc<ShardReplica>), EngineError> {
        self.0
            .find_shard(group)
            .ok_or(EngineError::NoSuchGroup(group))
    }
}

fn unreadable(group: u32) -> EngineError {
    EngineError::DataCorrupted(format!(
        "evicted keys of group {group} cannot be read from its snapshot"
    ))
}

fn keys_in(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut keys = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk() {
        let (key, behind) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        keys.push(key);
        bytes = behind;
    }
    bytes.is_empty().then_some(keys)
}
