//! Ordered indexes: a table's keys in key order, or in the order of their values' fields.

mod declared;
mod elements;
mod fields;
mod gaps;
mod key;
mod merge;
mod terms;
mod tree;

use std::sync::Arc;

use raft_kv_routing::{HASH_SPACE, KeyHash, KeyspaceHasher};

use crate::encoding::Malformed;
use crate::small_bytes::SmallBytes;

use super::NonBlockingScan;
use gaps::Gaps;
use key::decode_key;
use merge::{Merge, Place, Source};
use terms::key_after_terms;
use tree::KeyTree;

pub(crate) use declared::DeclaredIndexes;
pub use key::ordered_key;
pub(crate) use merge::StoredKeys;
pub use tree::Direction;
pub(crate) use tree::{Chunk, Item};

/// Shorter runs of deleted keys are cheaper to rescan than to skip, which rereads blocks.
const GAP_KEYS_MIN: usize = if cfg!(test) { 3 } else { 64 };

/// Leaves that are swept as soon as a range leaves, which covers a small shard.
const SWEPT_LEAVES_MAX: usize = if cfg!(test) { 4 } else { 1024 };

/// The ordered keys of a table's records, each preceded by its terms if the index is a declared one.
/// Cloning is cheap.
///
/// While the table is in memory, so are all its ordered keys. Once it is evicted, they are read
/// from the layers of the snapshot, and memory holds only the keys added and removed since. Writes
/// never read the disk.
#[derive(Clone, Debug)]
pub(crate) struct OrderedIndex {
    hasher: KeyspaceHasher,
    /// The number of a declared index, or 0 for the index in key order.
    pub(crate) number: u32,
    /// The number of terms before each key.
    terms: usize,
    /// The index has exactly the keys with a lower hash. It is complete at [`HASH_SPACE`].
    pub(crate) indexed_below: u32,
    /// The keys in memory. A layer's copy of such a key is always hidden.
    added: KeyTree,
    /// Tombstones, which hide the keys of `layers` and go into the next incremental snapshot.
    removed: KeyTree,
    /// Counts the snapshots begun and the ranges dropped, and so identifies the changes since.
    epoch: u32,
    /// Highest layer first.
    layers: Arc<[Arc<dyn StoredKeys>]>,
    /// The layers' keys from this hash on have left with their range.
    stored_below: u32,
    /// Present while `added` may hold keys that have left with their range.
    sweep: Option<Sweep>,
    gaps: Gaps,
}

/// The gradual removal of dropped ranges from the keys in memory. Their keys are spread over the
/// whole tree, so removing them at once would stall a large shard.
#[derive(Clone, Debug)]
struct Sweep {
    /// Each range's first hash, and the last epoch before it was dropped.
    dropped: Vec<(u32, u32)>,
    /// A key of the next leaf to visit.
    next: SmallBytes,
}

impl Sweep {
    fn has_left(&self, item: &Item) -> bool {
        let mut dropped = self.dropped.iter();
        dropped.any(|&(from, epoch)| item.hash >= from && item.epoch <= epoch)
    }
}

/// A key that a scan has reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visit<'a> {
    pub(crate) ordered: &'a SmallBytes,
    /// The hash and the host's encoding, or `None` if the key is deleted.
    pub(crate) present: Option<(KeyHash, &'a [u8])>,
}

impl OrderedIndex {
    /// Creates the index in key order.
    pub(crate) fn new(hasher: KeyspaceHasher) -> Self {
        Self::declared(hasher, 0, 0)
    }

    fn declared(hasher: KeyspaceHasher, number: u32, terms: usize) -> Self {
        Self {
            hasher,
            number,
            terms,
            indexed_below: 0,
            added: KeyTree::default(),
            removed: KeyTree::default(),
            epoch: 0,
            layers: Arc::default(),
            stored_below: HASH_SPACE,
            sweep: None,
            gaps: Gaps::default(),
        }
    }

    /// Backs an empty index with the layers of a snapshot, highest first.
    pub(crate) fn set_layers(&mut self, layers: impl Iterator<Item = Arc<dyn StoredKeys>>) {
        self.layers = layers.collect();
    }

    /// Gives a clone a cache of its own, so that it never skips keys that the original has deleted.
    pub(crate) fn detach_gaps(&mut self) {
        self.gaps = Gaps::default();
    }

    /// Approximate memory used by the keys and tombstones in memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.added.bytes() + self.removed.bytes()
    }

    /// Tracks the creation of a key.
    pub(super) fn insert(&mut self, hash: u32, key: &[u8]) {
        if self.covers(hash)
            && let Some(ordered) = ordered_key(key)
        {
            self.insert_entry(hash, &ordered);
        }
    }

    /// Tracks the deletion of a key.
    pub(super) fn remove(&mut self, hash: u32, key: &[u8]) {
        if self.covers(hash)
            && let Some(ordered) = ordered_key(key)
        {
            self.remove_entry(hash, &ordered);
        }
    }

    /// Whether the build has reached a hash, so that writes must maintain its keys.
    pub(super) fn covers(&self, hash: u32) -> bool {
        hash < self.indexed_below
    }

    fn insert_entry(&mut self, hash: u32, entry: &[u8]) {
        let (key, epoch) = (entry.into(), self.epoch);
        self.added.insert(Item { key, hash, epoch });
    }

    fn remove_entry(&mut self, hash: u32, entry: &[u8]) {
        let epoch = self.epoch;
        let key = match self.added.remove(entry) {
            // A key added since the last snapshot is not in it, or has a tombstone already.
            Some(added) if added.epoch == epoch => return,
            Some(added) => added.key,
            None => entry.into(),
        };
        self.removed.insert(Item { key, hash, epoch });
    }

    /// Drops all keys from a hash on. The next snapshot must be a full one.
    pub(super) fn truncate(&mut self, from: u32) {
        let mut dropped = self.sweep.take().map_or_else(Vec::new, |it| it.dropped);
        dropped.retain(|&(earlier, _)| earlier < from);
        dropped.push((from, self.epoch));
        let next = SmallBytes::from(&[][..]);
        self.sweep = Some(Sweep { dropped, next });
        self.epoch += 1;
        self.stored_below = self.stored_below.min(from);
        (0..SWEPT_LEAVES_MAX).for_each(|_| self.sweep_leaf());
    }

    /// Removes the keys of dropped ranges from one more leaf, if any are left.
    pub(crate) fn sweep_leaf(&mut self) {
        let Some(sweep) = &mut self.sweep else { return };
        match self.added.sweep_leaf(&sweep.next, |it| sweep.has_left(it)) {
            Some(next) => sweep.next = next,
            None => self.sweep = None,
        }
    }

    /// Whether a key in memory has left with its range.
    fn has_left(&self, item: &Item) -> bool {
        self.sweep.as_ref().is_some_and(|it| it.has_left(item))
    }

    /// Applies an item of a snapshot that is loaded into memory. `key` is a scratch buffer.
    pub(crate) fn load(&mut self, item: Item, key: &mut Vec<u8>) -> Result<(), Malformed> {
        if item.is_stored_tombstone() {
            self.added.remove(&item.key);
            return Ok(());
        }
        let KeyHash { hash, .. } = self
            .decode(&item.key, key)
            .ok_or(Malformed("an ordered key is invalid"))?;
        self.added.insert(Item { hash, ..item });
        Ok(())
    }

    /// Makes the current keys the base of the next incremental snapshot.
    pub(crate) fn mark_saved(&mut self) {
        self.epoch += 1;
        if self.layers.is_empty() {
            self.removed = KeyTree::default();
        }
    }

    /// The items of a full or an incremental snapshot.
    pub(crate) fn snapshot_items(&self, is_incremental: bool) -> SnapshotItems {
        let sources = self.sources().take(match is_incremental {
            true => 2,
            false => usize::MAX,
        });
        SnapshotItems {
            merge: Merge::new(sources.map(|it| (it, &[][..])), Direction::Ascending),
            index: self.clone(),
            is_incremental,
            key: Vec::new(),
        }
    }

    /// Passes the keys between two boundaries to `visit` until it returns `false`. It also sees the
    /// deleted keys that the scan has to cross, so that it can bound the work.
    pub(crate) fn scan(
        &self,
        (from, to): (&[u8], &[u8]),
        direction: Direction,
        mut visit: impl FnMut(Visit<'_>) -> bool,
    ) {
        let stored_from = self.gaps.far_end(from, direction);
        let stored_from = stored_from.as_deref().unwrap_or(from);
        let sources = self.sources().filter_map(|source| match source {
            Source::Added(_) => Some((source, from)),
            _ => (!self.layers.is_empty()).then_some((source, stored_from)),
        });
        let mut merge = Merge::new(sources, direction);
        let mut run = DeletedRun::new(&self.gaps, from.to_vec());
        let mut key = Vec::new();
        while let Some((item, place)) = merge.next()
            && !direction.is_beyond(&item.key, to)
        {
            let hash = self.present(&item, place, &mut key);
            if hash.is_none() {
                if let Some(far_end) = run.extend(direction.after(&item.key), direction) {
                    merge.skip_stored(far_end);
                }
            } else if place == Place::Layer {
                run = DeletedRun::new(&self.gaps, direction.after(&item.key));
            }
            let (ordered, present) = (&item.key, hash.map(|hash| (hash, &key[..])));
            if !visit(Visit { ordered, present }) {
                return;
            }
        }
    }

    /// In order of precedence.
    fn sources(&self) -> impl Iterator<Item = Source> {
        let (added, removed) = (self.added.clone(), self.removed.clone());
        let in_memory = [Source::Added(added), Source::Removed(removed)].into_iter();
        in_memory.chain(self.layers.iter().cloned().map(Source::Layer))
    }

    /// Decodes a merged item into `key` and returns its hash, unless the key is deleted.
    fn present(&self, item: &Item, place: Place, key: &mut Vec<u8>) -> Option<KeyHash> {
        match place {
            Place::Added if !self.has_left(item) => self.decode(&item.key, key),
            Place::Layer if !item.is_stored_tombstone() => self
                .decode(&item.key, key)
                .filter(|hash| hash.hash < self.stored_below),
            Place::Added | Place::Layer | Place::Removed => None,
        }
    }

    fn decode(&self, ordered: &[u8], key: &mut Vec<u8>) -> Option<KeyHash> {
        decode_key(key_after_terms(ordered, self.terms)?, key).map(|()| self.hasher.hash(key))
    }
}

/// The stretch of a scan since the last stored key that exists. Dropping it records the gap.
struct DeletedRun<'a> {
    gaps: &'a Gaps,
    from: Vec<u8>,
    to: Vec<u8>,
    keys: usize,
}

impl<'a> DeletedRun<'a> {
    fn new(gaps: &'a Gaps, from: Vec<u8>) -> Self {
        Self {
            gaps,
            from,
            to: Vec::new(),
            keys: 0,
        }
    }

    /// Adds the deleted key before `boundary`. Returns the far end of the known gap there, if any.
    fn extend(&mut self, boundary: Vec<u8>, direction: Direction) -> Option<&[u8]> {
        let far_end = self.gaps.far_end(&boundary, direction);
        let is_known = far_end.is_some();
        self.to = far_end.unwrap_or(boundary);
        self.keys += 1;
        is_known.then_some(&self.to)
    }
}

impl Drop for DeletedRun<'_> {
    fn drop(&mut self) {
        // An aborted scan has lost a layer, and missed its keys.
        if self.keys >= GAP_KEYS_MIN && !NonBlockingScan::is_aborted() {
            self.gaps.add(&self.from, &self.to);
        }
    }
}

/// Yields ordered keys in ascending order, with a flag for deletions.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotItems {
    index: OrderedIndex,
    merge: Merge,
    is_incremental: bool,
    /// Scratch buffer.
    key: Vec<u8>,
}

impl Iterator for SnapshotItems {
    type Item = (SmallBytes, bool);

    fn next(&mut self) -> Option<(SmallBytes, bool)> {
        let index = &self.index;
        let (item, place) = self.merge.find(|(item, place)| match place {
            _ if self.is_incremental => item.epoch == index.epoch,
            Place::Added => !index.has_left(item),
            Place::Layer if index.stored_below == HASH_SPACE => !item.is_stored_tombstone(),
            _ => index.present(item, *place, &mut self.key).is_some(),
        })?;
        Some((item.key, place == Place::Removed))
    }
}
