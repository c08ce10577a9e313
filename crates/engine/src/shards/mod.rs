//! Native shards, whose state lives in the engine.
//!
//! The leader's host executes commands, and every replica applies the resulting mutations here. The
//! descriptor marks a group as a native shard, or as one that several shards share. Other groups'
//! entries are applied by the host.

mod checksums;
mod client_lease;
pub(crate) mod descriptor;
mod disk_reads;
mod feed;
mod info;
mod loans;
mod lookup;
mod memory;
mod read_lease;
mod rebuilding;
mod shrinking;
#[cfg(test)]
mod tests;
mod write_stall;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use checksums::Checksums;
use parking_lot::{Mutex, MutexGuard};
use raft_kv_routing::HashRange;
use raft_kv_state::{
    Answer, ChangeQuery, CopyBatch, Effect, EntryError, ExpiryBatch, ExpiryLimits, Extent,
    HandoffSize, HookEventQuery, HookEvents, ListPage, ListQuery, Origin, OwnedRecords, Shard,
    Snapshot, SnapshotLoader, Unreadable,
};
use shrinking::ShrinkDetector;

use crate::limits::FEED_BYTES_MIN;

pub use feed::{Feed, FeedQuery, feed_page, feed_page_within, filter_changes};
pub use info::NativeShardInfo;
pub use read_lease::{LeaseObstacle, ReadLeaseMemory};

pub(crate) use client_lease::ClientLease;
pub(crate) use memory::{Memory, Reservation};
pub(crate) use read_lease::{HeldGrant, LeaderId, LeaseTicket, ReadLease};

/// Approximate fixed memory per group: openraft's tasks and channels, and journal state.
const GROUP_BYTES: u64 = 100 * 1024;

/// A replica's [`Shard`] with its locking, memory accounting, change feed and checksums.
pub(crate) struct NativeShard {
    keyspace: String,
    state: Mutex<State>,
    /// A copy updated after each entry, readable without waiting for apply.
    info: Mutex<NativeShardInfo>,
    checksums: Checksums,
    feed: Feed,
    pub(crate) read_lease: ReadLease,
    pub(crate) memory: Arc<Memory>,
    /// Bytes charged to `memory` for keys.
    bytes: AtomicU64,
    overhead: AtomicU64,
    pub(crate) shrinking: ShrinkDetector,
    /// A snapshot is being written.
    pub(crate) is_snapshotting: AtomicBool,
    /// Some keys are evicted to disk.
    has_evicted_keys: AtomicBool,
    /// How many shards of its group have evicted keys.
    pub(crate) evicted_shards: Arc<AtomicU64>,
    /// The shard has intents or commit records.
    has_transactions: AtomicBool,
    /// `false` until the snapshot is loaded, and after it is found corrupt.
    is_loaded: AtomicBool,
    /// The state was rebuilt from the leader, or has built its ordered index, since the last
    /// snapshot.
    is_unsaved: AtomicBool,
    /// A rebuild is waiting for the leader's state.
    awaits_rebuild: AtomicBool,
    /// Reading evicted keys failed with an OS error.
    pub(crate) read_failed: Arc<AtomicBool>,
}

/// The shard and its position in the log.
struct State {
    shard: Shard,
    /// Index of the last applied entry that had a part for the shard, or of its loaded snapshot.
    applied: u64,
    /// The log is retained after this index, for replay onto a leader's state.
    logged_since: u64,
    saved: Saved,
}

/// The snapshot from which the current state derives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Saved {
    Nowhere,
    /// The most recently started one, if it gets stored.
    Begun,
    /// The stored snapshot with this number.
    In(u64),
}

/// The result of an applied entry, reported to its proposer.
#[derive(Debug)]
pub(crate) struct EntryResult {
    pub(crate) index: u64,
    /// The shard's change counter before the entry.
    pub(crate) since: u64,
    /// The shard's time after the entry (Unix ms).
    pub(crate) now_ms: u64,
    /// The encoded [`ApplyResult`](raft_kv_state::ApplyResult).
    pub(crate) encoded: Vec<u8>,
    /// The effect of each section. Empty if the state already included the entry, or is lost.
    pub(crate) effects: Vec<Effect>,
}

impl NativeShard {
    /// Creates an empty shard, or returns `None` if the descriptor is not native. `is_new` means
    /// that there is no snapshot to load first.
    pub(crate) fn of(descriptor: &[u8], is_new: bool, memory: &Arc<Memory>) -> Option<Self> {
        let (keyspace, range) = descriptor::read(descriptor)?;
        let state = State {
            shard: Shard::new(keyspace, range),
            applied: 0,
            logged_since: 0,
            saved: Saved::Nowhere,
        };
        memory.opened();
        Some(Self {
            feed: Feed::new(state.shard.range()).borrowing(memory.feed_loans.clone()),
            read_lease: ReadLease::new(keyspace, range, is_new),
            memory: memory.clone(),
            bytes: AtomicU64::new(0),
            overhead: AtomicU64::new(0),
            shrinking: ShrinkDetector::default(),
            is_snapshotting: AtomicBool::new(false),
            has_evicted_keys: AtomicBool::new(false),
            evicted_shards: Arc::default(),
            has_transactions: AtomicBool::new(false),
            is_loaded: AtomicBool::new(is_new),
            is_unsaved: AtomicBool::new(false),
            awaits_rebuild: AtomicBool::new(false),
            read_failed: Arc::default(),
            keyspace: keyspace.to_owned(),
            info: Mutex::new(state.info()),
            state: Mutex::new(state),
            checksums: Checksums::new(),
        })
    }

    pub(crate) fn keyspace(&self) -> &str {
        &self.keyspace
    }

    /// Applies the next entry. On error, the state is unchanged and the replica cannot continue.
    pub(crate) fn apply(&self, index: u64, entry: &[u8]) -> Result<EntryResult, EntryError> {
        self.apply_to(self.state.lock(), index, entry)
    }

    /// Like [`Self::apply`], but returns `None` instead of blocking.
    pub(crate) fn try_apply(
        &self,
        index: u64,
        entry: &[u8],
    ) -> Option<Result<EntryResult, EntryError>> {
        let mut state = self.state.try_lock()?;
        let is_preloaded = state.shard.try_preload(entry);
        is_preloaded.then(|| self.apply_to(state, index, entry))
    }

    fn apply_to(
        &self,
        mut state: MutexGuard<'_, State>,
        index: u64,
        entry: &[u8],
    ) -> Result<EntryResult, EntryError> {
        let since = state.shard.changes();
        let result = |now_ms, encoded, effects| EntryResult {
            index,
            since,
            now_ms,
            encoded,
            effects,
        };
        // The rebuilt state already includes the entry, or the state is lost.
        if index <= state.applied || !self.is_loaded() {
            state.applied = state.applied.max(index);
            return Ok(result(0, Vec::new(), Vec::new()));
        }
        let share = self.memory.feed_share();
        let applied = self.feed.apply(&mut state.shard, index, entry, share)?;
        state.applied = index;
        if applied.needs_checksum {
            self.checksums.begin(index, Snapshot::of(&state.shard));
        }
        if applied.needs_snapshot {
            self.is_unsaved.store(true, Ordering::Relaxed);
        }
        self.publish_state(&mut state);
        let now_ms = state.shard.now_ms();
        drop(state);
        Ok(result(now_ms, applied.encode(), applied.effects))
    }

    /// Whether the state is loaded and readable.
    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Relaxed)
    }

    /// Updates memory accounting and cached status after a state change.
    fn publish_state(&self, state: &mut State) {
        let bytes = state.shard.bytes();
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        self.memory.changed(before, bytes);
        // Feed memory above the minimum comes from a fixed node-wide budget.
        let feed = self.feed.bytes().min(FEED_BYTES_MIN);
        let ids = state.shard.id_usage().bytes;
        let marks = state.shard.mark_bytes();
        let overhead = GROUP_BYTES + feed + state.shard.index_bytes() + ids + marks;
        let before = self.overhead.swap(overhead, Ordering::Relaxed);
        self.memory.overhead_changed(before, overhead);
        self.shrinking.changed(state.shard.weight() + ids);
        self.set_evicted(state.shard.has_evicted_keys());
        self.has_transactions
            .store(state.shard.has_transactions(), Ordering::SeqCst);
        self.read_lease.set_range(state.shard.range());
        *self.info.lock() = state.info();
    }

    fn set_evicted(&self, has_evicted_keys: bool) {
        match (
            self.has_evicted_keys
                .swap(has_evicted_keys, Ordering::Relaxed),
            has_evicted_keys,
        ) {
            (false, true) => drop(self.evicted_shards.fetch_add(1, Ordering::Relaxed)),
            (true, false) => drop(self.evicted_shards.fetch_sub(1, Ordering::Relaxed)),
            _ => {}
        }
    }

    pub(crate) fn has_evicted_keys(&self) -> bool {
        self.has_evicted_keys.load(Ordering::Relaxed)
    }

    /// Whether evicted keys are known to be unreadable. Does not block.
    pub(crate) fn is_unreadable(&self) -> bool {
        let state = self
            .has_evicted_keys()
            .then(|| self.state.try_lock())
            .flatten();
        state.is_some_and(|state| state.shard.is_damaged())
    }

    /// Whether reading evicted keys has failed with an OS error.
    pub(crate) fn has_read_failed(&self) -> bool {
        self.read_failed.load(Ordering::Relaxed)
    }

    /// Whether applying an entry may wait for the disk.
    pub(crate) fn may_wait(&self) -> bool {
        self.has_evicted_keys() || self.awaits_rebuild()
    }

    /// Whether a snapshot is needed regardless of log growth, for unsaved work or eviction.
    pub(crate) fn wants_snapshot(&self) -> bool {
        !self.is_snapshotting.load(Ordering::Relaxed)
            && (self.is_unsaved.load(Ordering::Relaxed) || self.memory.should_evict(self.bytes()))
    }

    /// Approximate memory used by the keys.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the shard is the receiver of a transfer. Returns `true` instead of blocking.
    pub(crate) fn is_receiving_keys(&self) -> bool {
        let state = self.state.try_lock();
        state.is_none_or(|state| state.shard.is_receiving_keys())
    }

    /// Whether evicted keys may be loading, which needs the log since the current snapshot.
    pub(crate) fn is_loading_keys(&self) -> bool {
        self.has_evicted_keys() && self.memory.loading.try_lock().is_err()
    }

    /// Records that the most recently started snapshot was stored as `number`.
    pub(crate) fn saved(&self, number: u64) {
        let mut state = self.state.lock();
        if state.saved == Saved::Begun {
            state.saved = Saved::In(number);
        }
    }

    /// Whether the state derives from snapshot `number`, and no other has started.
    pub(crate) fn is_saved_in(&self, number: u64) -> bool {
        self.state.lock().saved == Saved::In(number)
    }

    /// Whether the state differs from the snapshot that ends at `index`.
    pub(crate) fn has_changed_since(&self, index: u64) -> bool {
        let state = self.state.lock();
        let is_stored = matches!(state.saved, Saved::In(_)) || !self.is_loaded();
        state.applied > index || (state.applied > 0 && !is_stored)
    }

    /// Index of the last applied entry.
    pub(crate) fn applied(&self) -> u64 {
        self.state.lock().applied
    }

    /// Swaps in a state loaded from snapshot `number`, if [that is still
    /// current](Self::is_saved_in). `replay` brings it up to the given index.
    pub(crate) fn replace(
        &self,
        number: u64,
        mut reloaded: Shard,
        replay: impl FnOnce(&mut Shard, u64) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut state = self.state.lock();
        if state.saved != Saved::In(number) {
            return Ok(false);
        }
        replay(&mut reloaded, state.applied)?;
        reloaded.inherit_marks(&mut state.shard);
        let former = std::mem::replace(&mut state.shard, reloaded);
        self.feed.detach_from_table(self.memory.feed_share());
        self.publish_state(&mut state);
        drop(state);
        drop(former);
        Ok(true)
    }

    pub(crate) fn info(&self) -> NativeShardInfo {
        self.info.lock().clone()
    }

    /// Copies keys of an outgoing range; see [`Shard::copy`].
    pub(crate) fn copy(
        &self,
        transfer: u64,
        after: u64,
        from: u32,
        bytes: usize,
    ) -> Result<Option<CopyBatch>, Unreadable> {
        // Clone to release the lock during encoding.
        let shard = self.state.lock().shard.clone();
        shard.copy(transfer, after, from, bytes)
    }

    /// See [`Shard::list`].
    pub(crate) fn list(&self, query: &ListQuery) -> Result<Option<ListPage>, Unreadable> {
        // Clone to release the lock during disk reads.
        let shard = self.state.lock().shard.clone();
        shard.list(query)
    }

    /// See [`Shard::size`].
    pub(crate) fn handoff_size(&self, range: HashRange) -> HandoffSize {
        self.state.lock().shard.handoff_size(range)
    }

    /// See [`Shard::dominant_weight`].
    pub(crate) fn dominant_weight(&self) -> u64 {
        self.state.lock().shard.dominant_weight()
    }

    /// Collects expired keys; see [`Shard::collect_due`].
    pub(crate) fn collect_due(
        &self,
        now_ms: u64,
        has_hook: bool,
        limits: ExpiryLimits,
    ) -> Result<ExpiryBatch, Unreadable> {
        // Clone to release the lock during the search.
        let shard = self.state.lock().shard.clone();
        shard.collect_due(now_ms, has_hook, limits)
    }

    /// The applied index and the result of [`Shard::owned`].
    pub(crate) fn records(&self, from: u32, now_ms: u64) -> Option<(u64, OwnedRecords)> {
        let state = self.state.lock();
        Some((state.applied, state.shard.owned(from, now_ms)?))
    }

    /// See [`Shard::mark_and_scan`].
    pub(crate) fn mark_and_scan(&self, query: &ChangeQuery) -> Option<(OwnedRecords, Extent)> {
        self.state.lock().shard.mark_and_scan(query)
    }

    /// The applied index and a view of the state at it, which can be read without the lock.
    pub(crate) fn view(&self) -> (u64, Shard) {
        let state = self.state.lock();
        (state.applied, state.shard.clone())
    }

    /// See [`Shard::precheck_single`].
    pub(crate) fn precheck_single(&self, origin: Origin, key: Option<&[u8]>) -> Option<Answer> {
        self.state.lock().shard.precheck_single(origin, key)
    }

    /// See [`Shard::is_attempt_open`].
    pub(crate) fn is_attempt_open(&self, attempt: Origin, stamp: u32, now_ms: u64) -> bool {
        self.state
            .lock()
            .shard
            .is_attempt_open(attempt, stamp, now_ms)
    }

    /// See [`Shard::find_id`].
    pub(crate) fn find_id(&self, key: &[u8], id: u64) -> Option<Vec<u8>> {
        self.state.lock().shard.find_id(key, id)
    }

    /// See [`Shard::stored_ids`].
    pub(crate) fn stored_ids(&self) -> Option<raft_kv_state::StoredIds> {
        self.state.lock().shard.stored_ids()
    }

    /// See [`Shard::excess_id_sessions`].
    pub(crate) fn excess_id_sessions(&self) -> Vec<raft_kv_state::SessionMark> {
        self.state.lock().shard.excess_id_sessions()
    }

    /// See [`Shard::pending_hook_events`].
    pub(crate) fn pending_hook_events(&self, query: HookEventQuery) -> HookEvents {
        // Clone to release the lock while assembling values.
        let shard = self.state.lock().shard.clone();
        shard.pending_hook_events(query)
    }

    /// See [`Feed::read`].
    pub(crate) fn changes(&self, query: &FeedQuery) -> Vec<u8> {
        self.feed.read(query)
    }

    /// See [`Feed::wait_for_changes`].
    pub(crate) async fn wait_for_changes(&self, after: u64, wait: Duration) -> bool {
        self.feed.wait_for_changes(after, wait).await
    }

    /// Releases waiters when the group stops. They would keep the state and the process alive.
    pub(crate) fn close(&self) {
        self.feed.close();
        self.checksums.close();
    }

    /// The latest entry timestamp (Unix ms).
    pub(crate) fn now_ms(&self) -> u64 {
        self.state.lock().shard.now_ms()
    }

    /// The applied index and a snapshot of the current state.
    pub(crate) fn snapshot(&self) -> (u64, Snapshot) {
        let state = self.state.lock();
        (state.applied, Snapshot::of(&state.shard))
    }

    /// Captures a snapshot at log index `last`, incrementally on top of snapshot `below` if
    /// possible, with the index of the shard's last entry. Returns `None` while a rebuilt state is
    /// ahead of `last`, because a restart would apply entries twice.
    pub(crate) fn snapshot_at(&self, last: u64, below: Option<u64>) -> Option<(u64, Snapshot)> {
        let state = &mut *self.state.lock();
        if !self.is_loaded() || state.applied > last {
            return None;
        }
        let extends_base = below.map(Saved::In) == Some(state.saved) && !self.shrinking.is_due();
        let layer = extends_base
            .then(|| Snapshot::incremental(&state.shard))
            .flatten();
        let snapshot = layer.unwrap_or_else(|| Snapshot::of(&state.shard));
        self.shrinking.saved(snapshot.is_incremental());
        state.shard.mark_saved();
        state.saved = Saved::Begun;
        self.is_unsaved.store(false, Ordering::Relaxed);
        Some((state.applied, snapshot))
    }

    /// See [`Checksums::at`].
    pub(crate) async fn checksum(&self, index: u64) -> Option<Result<u64, Unreadable>> {
        self.checksums.at(index).await
    }

    /// Creates a loader for this shard's snapshots.
    pub(crate) fn loader(&self) -> SnapshotLoader {
        SnapshotLoader::new(&self.keyspace)
    }

    /// Installs the state loaded from snapshot `number`, which ends at `index`.
    pub(crate) fn restore(&self, index: u64, number: u64, restored: Shard) {
        let mut state = self.state.lock();
        let former = std::mem::replace(&mut state.shard, restored);
        state.applied = index;
        self.feed.reset(index, state.shard.range());
        state.logged_since = index;
        state.saved = Saved::In(number);
        self.publish_state(&mut state);
        self.shrinking.restored(state.shard.lower_layer_weight());
        self.is_loaded.store(true, Ordering::Relaxed);
        self.read_lease.state_replaced(true);
        drop(state);
        drop(former);
    }
}

impl Drop for NativeShard {
    fn drop(&mut self) {
        self.memory.closed(self.bytes(), *self.overhead.get_mut());
        // Evicted keys hold files open, which must close with the engine.
        if self.has_evicted_keys() && self.memory.is_closing.load(Ordering::Relaxed) {
            let empty = Shard::new(&self.keyspace, None);
            raft_kv_state::free_here(std::mem::replace(&mut self.state.get_mut().shard, empty));
        }
        self.set_evicted(false);
    }
}

impl State {
    fn info(&self) -> NativeShardInfo {
        NativeShardInfo::of(&self.shard, self.applied)
    }
}
