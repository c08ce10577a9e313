//! A shard's keys and values, stored in a persistent trie in hash order.

mod cpu_prefetch;
mod damage;
mod evicted_leaf;
mod eviction;
mod expiry_index;
mod indexing;
mod node;
mod non_blocking;
mod ordered;
mod read_ahead;
mod retention;
mod runs;
mod scan;
mod span;
mod total;
mod tracked_record;
mod value;

use raft_kv_routing::{HashRange, KeyHash, KeyspaceHasher};

use crate::amount::Amount;
use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::entry::check_key;
use crate::legacy_tally::LegacyTally;
use crate::limits::{NUMBER_MAX, RECORD_OVERHEAD_BYTES};
use crate::small_bytes::SmallBytes;
use crate::tally::Tally;

use expiry_index::{NEVER, tick_of, time_of};
use node::{Node, search};
use scan::ScanFilter;
use span::Span;
use total::Total;

pub(crate) use damage::DamageFlag;
pub use damage::Unreadable;
pub use evicted_leaf::ReadMode;
pub(crate) use evicted_leaf::{BackingStore, overlay};
pub use non_blocking::NonBlockingScan;
pub(crate) use ordered::{Chunk, DeclaredIndexes, Item, OrderedIndex, SnapshotItems, StoredKeys};
pub use ordered::{Direction, ordered_key};
pub(crate) use runs::{Run, add_to_runs};
pub(crate) use scan::MergedScan;
pub use scan::Scan;
pub use tracked_record::TrackedRecord;
pub use value::Value;
#[cfg(test)]
pub(crate) use {
    read_ahead::READ_AHEAD_PROBES,
    scan::{PAGE_SCAN_BYTES, RECORD_SCAN_BYTES},
    value::GROUP_CHUNKS_MAX,
};

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The hash of the key.
    pub hash: KeyHash,
    /// The encoded key.
    pub key: SmallBytes,
    /// The shard's change counter when the record was written. At least 1.
    pub version: u64,
    /// The encoded value.
    pub value: Value,
    /// The value's size, in the application's unit.
    pub size: Amount,
    /// Expiry time in Unix milliseconds, or 0 for none. If an alarm is due earlier, this is the
    /// alarm's time plus [`ALARM`].
    pub expires_ms: u64,
}

/// Added to [`Record::expires_ms`] to mark an alarm time. Releases without alarms read the sum as
/// an expiry in the distant future.
pub const ALARM: u64 = 1 << 52;

impl Record {
    pub(crate) fn sort_key(&self) -> (u32, u32, &[u8]) {
        (self.hash.hash, self.hash.fingerprint, &self.key)
    }

    /// The time of the next alarm or the expiry, or 0 for neither.
    fn due_ms(&self) -> u64 {
        self.expires_ms
            .checked_sub(ALARM)
            .unwrap_or(self.expires_ms)
    }

    fn due_tick(&self) -> u64 {
        match self.due_ms() {
            0 => NEVER,
            due_ms => tick_of(due_ms),
        }
    }

    /// Whether the key has expired or has an alarm to fire at `now_ms`.
    #[must_use]
    pub fn is_due(&self, now_ms: u64) -> bool {
        (1..=now_ms).contains(&self.due_ms())
    }

    /// Whether the key has expired at `now_ms`.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        (1..=now_ms).contains(&self.expires_ms)
    }

    #[inline]
    fn tally(&self) -> Tally {
        Tally::of(self.hash, self.version, self.size)
    }

    /// The record's tally and memory use.
    #[inline(always)]
    fn total(&self) -> Total {
        let heap = self.key.heap_bytes() + self.value.heap_bytes();
        let bytes = (size_of::<Self>() + RECORD_OVERHEAD_BYTES + heap) as u64;
        Total {
            tally: self.tally(),
            bytes,
            weight: bytes,
        }
    }

    /// The tombstone for a deletion of this key at `version`.
    pub(crate) fn tombstone(&self, version: u64) -> Self {
        Self {
            hash: self.hash,
            key: self.key.clone(),
            version,
            value: Value::from([].as_slice()),
            size: Amount::ZERO,
            expires_ms: 0,
        }
    }

    /// Appends the record, without its hash.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.key);
        put_varint(out, self.version);
        self.size.put(out);
        put_varint(out, self.expires_ms);
        self.value.put(out);
    }

    pub(crate) fn read(reader: &mut Reader<'_>, hasher: KeyspaceHasher) -> Result<Self, Malformed> {
        let key = reader.bytes()?;
        check_key(key)?;
        let record = Self {
            hash: hasher.hash(key),
            key: SmallBytes::from(key),
            version: reader.varint()?,
            size: Amount::read(reader)?,
            expires_ms: reader.varint()?,
            value: Value::read(reader)?,
        };
        match record.version {
            1..=NUMBER_MAX => Ok(record),
            _ => Err(Malformed("a key's version is out of range")),
        }
    }
}

/// Records ordered by hash, fingerprint and key, which is the same total order on every replica.
///
/// Cloning is O(1) and gives a point-in-time view that another thread can read. Records can be
/// evicted to snapshot files, in which case only later changes are held in memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    root: Node,
    /// Memory used by the index of evicted records, or `None` if none are evicted.
    index_bytes: Option<u64>,
    /// The evicted records that were read most recently. Each is removed when its key changes.
    preloaded: Vec<Record>,
    /// Follows every creation and deletion of a key.
    pub(crate) ordered: Option<Box<OrderedIndex>>,
    /// Follow every change of a value.
    pub(crate) declared: Option<Box<DeclaredIndexes>>,
}

/// A prepared lookup of one key. It holds the key's leaf, so it can be completed without access to
/// the shard.
#[derive(Clone, Debug)]
pub struct Lookup<'a> {
    leaf: Node,
    span: Span,
    hash: KeyHash,
    key: &'a [u8],
    damage: DamageFlag,
}

impl Lookup<'_> {
    /// Reads the record without blocking. The outer `None` means that the read would block or
    /// failed.
    #[must_use]
    pub fn try_record(&self) -> Option<Option<Record>> {
        self.find(ReadMode::NonBlocking).ok()?
    }

    /// Reads the record, blocking on the disk if it is evicted.
    pub fn record(&self) -> Result<Option<Record>, Unreadable> {
        Ok(self.find(ReadMode::Blocking)?.flatten())
    }

    fn find(&self, mode: ReadMode) -> Result<Option<Option<Record>>, Unreadable> {
        let found = self.leaf.find(self.span, self.hash, self.key, mode);
        self.damage.check(found)
    }
}

impl Table {
    /// Returns a key's record, blocking on the disk if it is evicted.
    pub(crate) fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<&Record> {
        let (leaf, span) = self.root.leaf(hash.hash);
        match leaf {
            Node::Leaf(records) => search(records, span, hash, key).ok().map(|at| &records[at]),
            _ => {
                if let Some(at) = self.find_preloaded(hash, key) {
                    return self.preloaded.get(at);
                }
                let record = leaf.find(span, hash, key, ReadMode::Blocking)??;
                self.preloaded.clear();
                self.preloaded.push(record);
                self.preloaded.last()
            }
        }
    }

    fn find_preloaded(&self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        let is_match = |record: &Record| record.hash == hash && *record.key == *key;
        self.preloaded.iter().position(is_match)
    }

    /// Takes the preloaded record of a key that is about to change.
    fn take_preloaded(&mut self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        let at = self.find_preloaded(hash, key)?;
        Some(self.preloaded.swap_remove(at))
    }

    /// Prepares a lookup, without any I/O.
    pub(crate) fn seek<'a>(&self, hash: KeyHash, key: &'a [u8], damage: DamageFlag) -> Lookup<'a> {
        let (leaf, span) = self.root.leaf(hash.hash);
        let leaf = leaf.clone();
        Lookup {
            leaf,
            span,
            hash,
            key,
            damage,
        }
    }

    /// Reads a record for a scan. Aborts a [`NonBlockingScan`] instead of waiting for the disk.
    pub(crate) fn read(&self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        let (leaf, span) = self.root.leaf(hash.hash);
        let found = leaf.find(span, hash, key, NonBlockingScan::mode());
        if found.is_none() {
            NonBlockingScan::abort();
        }
        found?
    }

    /// The number of records.
    pub(crate) fn keys(&self) -> u64 {
        self.root.total().tally.keys
    }

    /// Approximate memory used by records and ordered keys that are not evicted.
    pub(crate) fn bytes(&self) -> u64 {
        self.root.total().bytes + self.indexes().map(OrderedIndex::bytes).sum::<u64>()
    }

    /// Approximate memory that the records would use if none were evicted.
    pub(crate) fn weight(&self) -> u64 {
        self.root.total().weight
    }

    /// See [`Shard::dominant_weight`](crate::Shard::dominant_weight).
    pub(crate) fn dominant_weight(&self) -> u64 {
        self.root.dominant_weight()
    }

    /// Whether any records may be evicted.
    pub(crate) fn has_evicted_keys(&self) -> bool {
        self.index_bytes.is_some()
    }

    /// Approximate memory used by the index of evicted records.
    pub(crate) fn index_bytes(&self) -> u64 {
        self.index_bytes.unwrap_or(0)
    }

    /// Stores a record and returns the one that it replaced.
    pub(crate) fn put(&mut self, mut record: Record) -> Option<Record> {
        self.exchange(&mut record).then_some(record)
    }

    /// Stores a record. If the key existed, swaps its old record into `record` and returns `true`.
    pub(crate) fn exchange(&mut self, record: &mut Record) -> bool {
        let difference = &mut Total::default();
        let read = &mut self.take_preloaded(record.hash, &record.key);
        let value = self.declared.as_ref().map(|_| record.value.clone());
        let existed = self.root.exchange(Span::ALL, record, difference, read);
        if !existed && let Some(index) = &mut self.ordered {
            index.insert(record.hash.hash, &record.key);
        }
        if let Some(value) = &value {
            self.track_value(record, [existed.then_some(&record.value), Some(value)]);
        }
        existed
    }

    /// Updates the declared indexes with a key's values before and after a change.
    #[inline(never)]
    fn track_value(&mut self, record: &Record, values: [Option<&Value>; 2]) {
        let hash = record.hash.hash;
        if let Some(declared) = &mut self.declared {
            declared.update((hash, &record.key), values, |index| index.covers(hash));
        }
    }

    pub(crate) fn remove(&mut self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        let read = self.take_preloaded(hash, key);
        let removed = self.root.remove(Span::ALL, hash, key, read)?;
        if let Some(index) = &mut self.ordered {
            index.remove(hash.hash, key);
        }
        self.track_value(&removed, [Some(&removed.value), None]);
        Some(removed)
    }

    /// Tallies a range, in time proportional to the depth of the trie.
    pub(crate) fn tally(&self, range: Option<HashRange>) -> Tally {
        range.map_or(Tally::default(), |range| {
            self.root.tally_within(Span::ALL, range)
        })
    }

    /// Tallies a range with the legacy algorithm. Visits every record.
    pub(crate) fn legacy_tally(&self, range: Option<HashRange>) -> Tally {
        let mut tally = LegacyTally::default();
        self.root.visit(&mut |record| {
            if range.is_some_and(|range| range.contains(record.hash.hash)) {
                tally.add(record.hash, record.version);
            }
        });
        tally.into()
    }

    /// Moves a range into a new table, in time proportional to the depth of the trie. With an
    /// ordered index, no key may lie above the range, and its keys in memory are visited.
    pub(crate) fn cut(&mut self, range: HashRange) -> Self {
        self.preloaded.clear();
        self.for_each_index(|index| index.truncate(range.start()));
        Self {
            root: self.root.cut(Span::ALL, range),
            index_bytes: self.index_bytes,
            ..Self::default()
        }
    }

    /// Scans a point-in-time view of the range.
    pub(crate) fn scan(&self, range: Option<HashRange>) -> Scan {
        self.changed(range, 0)
    }

    /// Scans the records with a version above `after`, skipping older subtrees.
    pub(crate) fn changed(&self, range: Option<HashRange>, after: u64) -> Scan {
        Scan::new(&self.root, range, ScanFilter::Changed { after })
    }

    /// Scans the records that have not expired at `now_ms`.
    pub(crate) fn unexpired(&self, range: Option<HashRange>, now_ms: u64) -> Scan {
        Scan::new(&self.root, range, ScanFilter::Unexpired { now_ms })
    }

    /// Scans the records that have expired or have an alarm due, skipping other subtrees.
    pub(crate) fn due(&self, range: Option<HashRange>, now_ms: u64) -> Scan {
        Scan::new(&self.root, range, ScanFilter::Due { now_ms })
    }

    /// Whether any record may have expired or have an alarm due. Reads nothing from disk.
    pub(crate) fn may_have_due(&self, now_ms: u64) -> bool {
        self.root.first_due_tick() <= tick_of(now_ms)
    }

    /// Like [`Self::may_have_due`], for the records with a hash.
    pub(crate) fn may_be_due(&self, hash: u32, now_ms: u64) -> bool {
        let (mut node, mut span) = (&self.root, Span::ALL);
        while let Node::Branch(branch) = node {
            let slot = span.slot_of(hash);
            if branch.due_ticks.below(slot) > tick_of(now_ms) {
                return false;
            }
            (node, span) = (&branch.children[slot], span.child(slot));
        }
        true
    }

    /// The earliest due time in the range, in Unix milliseconds rounded down to a tick.
    pub(crate) fn first_due_ms(&self, range: Option<HashRange>) -> Option<u64> {
        let first = self.root.first_due_tick_within(Span::ALL, range?);
        (first != NEVER).then(|| time_of(first))
    }
}
