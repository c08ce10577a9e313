//! Trie leaves whose records are evicted to disk.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use raft_kv_routing::{HashRange, KeyHash};

use crate::hash_search::interpolation_search;
use crate::limits::{BLOCK_BYTES, LEAF_RECORDS_MAX, RUN_RECORDS_MAX};

use super::Record;
use super::expiry_index::{DueOffsets, NEVER};
use super::runs::Run;
use super::total::Total;

/// How to read a record that is neither in memory nor in the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Wait for the disk.
    Blocking,
    /// Fail instead of waiting.
    NonBlocking,
}

/// Immutable, sorted storage for evicted records. A failed blocking read returns no records and
/// sets the state's [`DamageFlag`](super::DamageFlag).
pub(crate) trait BackingStore: Debug + Send + Sync {
    /// Looks up a key. The outer `None` means that a non-blocking read failed.
    fn find(&self, hash: KeyHash, key: &[u8], mode: ReadMode) -> Option<Option<Record>>;

    /// The sorted records in an inclusive hash range. May omit versions up to `after`. Returns
    /// `None` if a non-blocking read failed.
    fn within(&self, hashes: (u32, u32), after: u64, mode: ReadMode) -> Option<Vec<Record>>;

    /// Whether the hash range holds too much data to load at once.
    fn is_large(&self, hashes: (u32, u32)) -> bool;

    /// Memory used by the store's index.
    fn bytes(&self) -> usize;
}

/// Merges sorted changes into sorted records. A change's flag marks a deletion.
pub(crate) fn overlay(
    old: Vec<Record>,
    changes: impl ExactSizeIterator<Item = (Record, bool)>,
) -> Vec<Record> {
    if changes.len() == 0 {
        return old;
    }
    let mut records = Vec::with_capacity(old.len() + changes.len());
    let mut old = old.into_iter();
    for (record, is_deleted) in changes {
        let lower = old.as_slice().iter();
        let lower = lower
            .take_while(|it| it.sort_key() < record.sort_key())
            .count();
        records.extend(old.by_ref().take(lower));
        if old.as_slice().first().map(Record::sort_key) == Some(record.sort_key()) {
            old.next();
        }
        if !is_deleted {
            records.push(record);
        }
    }
    records.extend(old);
    records
}

/// Inserts without doubling the capacity, because memory accounting does not see spare capacity.
pub(super) fn insert<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(2 + items.len() / 4);
    }
    items.insert(at, item);
}

/// A run of records on disk, with an in-memory overlay of later changes.
#[derive(Clone, Debug)]
pub(crate) struct EvictedLeaf {
    store: Arc<dyn BackingStore>,
    /// The overlay, in record order.
    changes: Vec<Change>,
    /// Covers all records. Only the overlay counts towards `bytes`.
    pub(super) total: Total,
    /// Upper bound on the records' versions.
    pub(super) max_version: u64,
    pub(super) first_due_tick: u64,
    /// Exact due times within `first_due_tick`, cached on first read. Without them, every poll and
    /// every expiry would reread the run, which triples the cost of expiry.
    due_offsets: OnceLock<DueOffsets>,
    /// Inclusive bounds on the records' hashes.
    pub(super) hashes: (u32, u32),
}

/// An overlay record, which shadows the one on disk.
#[derive(Clone, Debug)]
struct Change {
    record: Record,
    /// Marks a tombstone, of which only the key is meaningful.
    is_removed: bool,
}

/// How much of a leaf lies within a hash range.
pub(super) enum Overlap {
    None,
    Part,
    Whole,
}

impl EvictedLeaf {
    pub(super) fn new(store: Arc<dyn BackingStore>, run: Run) -> Self {
        let total = Total {
            tally: run.tally,
            bytes: 0,
            weight: run.weight,
        };
        Self {
            store,
            changes: Vec::new(),
            total,
            max_version: run.max_version,
            first_due_tick: run.first_due_tick,
            due_offsets: OnceLock::new(),
            hashes: run.hashes,
        }
    }

    pub(super) fn overlap(&self, range: HashRange) -> Overlap {
        let (first, last) = self.hashes;
        if range.contains(first) && range.contains(last) {
            Overlap::Whole
        } else if last < range.start() || range.end() <= first {
            Overlap::None
        } else {
            Overlap::Part
        }
    }

    /// Looks up a key in the overlay, then with [`BackingStore::find`].
    pub(super) fn find(&self, hash: KeyHash, key: &[u8], mode: ReadMode) -> Option<Option<Record>> {
        match self.search(hash, key) {
            Ok(at) => {
                let Change { record, is_removed } = &self.changes[at];
                Some((!is_removed).then(|| record.clone()))
            }
            Err(_) => self.store.find(hash, key, mode),
        }
    }

    /// The store that a lookup would read, or `None` if the key is in the overlay.
    pub(super) fn store_of(&self, hash: KeyHash, key: &[u8]) -> Option<&Arc<dyn BackingStore>> {
        self.search(hash, key).is_err().then_some(&self.store)
    }

    /// All records in order.
    pub(super) fn records(&self) -> Vec<Record> {
        self.changed(0, ReadMode::Blocking).unwrap_or_default()
    }

    /// Like `records`, but may omit versions up to `after`.
    pub(super) fn changed(&self, after: u64, mode: ReadMode) -> Option<Vec<Record>> {
        let changes = self.changes.iter();
        let changes = changes.map(|change| (change.record.clone(), change.is_removed));
        Some(overlay(
            self.store.within(self.hashes, after, mode)?,
            changes,
        ))
    }

    /// Like `records`, but skips the read if it is known that nothing is due at `now_ms`.
    pub(super) fn due(&self, now_ms: u64) -> Vec<Record> {
        let known = self.due_offsets.get();
        if known.is_some_and(|due_offsets| !due_offsets.any_due(self.first_due_tick, now_ms)) {
            return Vec::new();
        }
        let records = self.records();
        self.due_offsets
            .get_or_init(|| DueOffsets::new(self.first_due_tick, &records));
        records
    }

    /// Whether the overlay is so large that the whole leaf should be loaded into memory.
    pub(super) fn should_load(&self) -> bool {
        self.should_load_after(0)
    }

    /// Whether `should_load` may hold after `changes` more changes.
    pub(super) fn should_load_after(&self, changes: usize) -> bool {
        let keys = self.total.tally.keys.saturating_sub(changes as u64);
        let threshold = keys.min(RUN_RECORDS_MAX) / 4 * 3;
        self.changes.len() + changes > LEAF_RECORDS_MAX.max(threshold as usize)
    }

    /// Whether the average record exceeds a block, which is slow to read even from the page cache.
    pub(super) fn has_large_records(&self) -> bool {
        self.total.weight > self.total.tally.keys * BLOCK_BYTES
    }

    /// Whether the record is due in the earliest tick. If so, changing it may read the whole run.
    pub(super) fn is_due_first(&self, record: &Record) -> bool {
        self.first_due_tick != NEVER && record.due_tick() == self.first_due_tick
    }

    /// Stores a record and returns the old one. `preloaded` is the old record, if already read.
    pub(super) fn put(&mut self, record: Record, preloaded: Option<Record>) -> Option<Record> {
        let old = self.present(record.hash, &record.key, preloaded);
        self.max_version = self.max_version.max(record.version);
        let hash = record.hash.hash;
        self.hashes = (self.hashes.0.min(hash), self.hashes.1.max(hash));
        self.total += record.total().on_disk();
        let is_removed = false;
        self.change(Change { record, is_removed }, old)
    }

    /// Removes a key. `preloaded` is its record, if already read.
    pub(super) fn remove(
        &mut self,
        hash: KeyHash,
        key: &[u8],
        preloaded: Option<Record>,
    ) -> Option<Record> {
        let old = self.present(hash, key, preloaded)?;
        let (record, is_removed) = (old.tombstone(old.version), true);
        self.change(Change { record, is_removed }, Some(old))
    }

    fn present(&self, hash: KeyHash, key: &[u8], preloaded: Option<Record>) -> Option<Record> {
        preloaded.or_else(|| self.find(hash, key, ReadMode::Blocking)?)
    }

    fn change(&mut self, change: Change, old: Option<Record>) -> Option<Record> {
        let Change { record, .. } = &change;
        let present = (!change.is_removed).then_some(record);
        let is_tick_known = self.update_due_times(old.as_ref(), present);
        if let Some(old) = &old {
            // An index from before 0.3.0 may understate the weight of chunked values.
            let mut deleted = old.total().on_disk();
            deleted.weight = deleted.weight.min(self.total.weight);
            self.total -= deleted;
        }
        self.total.bytes += record.total().bytes;
        match self.search(record.hash, &record.key) {
            Ok(at) => {
                self.total.bytes -= self.changes[at].record.total().bytes;
                self.changes[at] = change;
            }
            Err(at) => insert(&mut self.changes, at, change),
        }
        if !is_tick_known {
            let records = self.records();
            self.first_due_tick = records.iter().map(Record::due_tick).min().unwrap_or(NEVER);
            self.due_offsets = DueOffsets::new(self.first_due_tick, &records).into();
        }
        old
    }

    /// Updates the due times for a replaced record. Returns `false` if the earliest tick must be
    /// recomputed from all records.
    fn update_due_times(&mut self, old: Option<&Record>, present: Option<&Record>) -> bool {
        if let Some(present) = present.filter(|it| it.due_tick() < self.first_due_tick) {
            self.first_due_tick = present.due_tick();
            self.due_offsets = DueOffsets::new(self.first_due_tick, [present]).into();
            return true;
        }
        let [old, present] = [old, present].map(|it| it.filter(|it| self.is_due_first(it)));
        let any_remain = match self.due_offsets.get_mut() {
            Some(due_offsets) => due_offsets.exchange(old, present),
            None => present.is_some(),
        };
        any_remain || old.is_none()
    }

    fn search(&self, hash: KeyHash, key: &[u8]) -> Result<usize, usize> {
        let sort_key = (hash.hash, hash.fingerprint, key);
        let is_before = |change: &Change| change.record.sort_key() < sort_key;
        let at = interpolation_search(hash.hash, &self.changes, self.hashes, is_before);
        match self.changes.get(at) {
            Some(change) if change.record.sort_key() == sort_key => Ok(at),
            _ => Err(at),
        }
    }
}
