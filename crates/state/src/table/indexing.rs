//! Gives access to a table's indexes, and adds its existing keys to new ones.

use raft_kv_routing::{HASH_SPACE, HashRange, KeyspaceHasher};

use crate::entry::IndexSet;

use super::{OrderedIndex, Record, Table};

/// The keys that one step indexes. Every replica must use the same limits, in every release.
const STEP_KEYS: usize = if cfg!(test) { 40 } else { 2048 };

/// A step also ends once its keys and values reach this size, since evicted ones are read.
const STEP_BYTES: usize = 4 * 1024 * 1024;

/// A step also ends once it has added this many entries to indexes with an `{ each }` field.
const STEP_ELEMENTS: usize = if cfg!(test) { 60 } else { 32 * 1024 };

impl Table {
    /// The index in key order, if there is one, and then the declared indexes.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = &OrderedIndex> {
        let declared = self.declared.iter().flat_map(|it| &it.indexes);
        self.ordered.as_deref().into_iter().chain(declared)
    }

    /// Like [`Self::indexes`].
    #[inline]
    pub(crate) fn for_each_index(&mut self, mut visit: impl FnMut(&mut OrderedIndex)) {
        if let Some(index) = &mut self.ordered {
            visit(index);
        }
        if let Some(declared) = &mut self.declared {
            declared.indexes.iter_mut().for_each(visit);
        }
    }

    /// The index with a number. Creates the index in key order if that is the one.
    pub(crate) fn index_mut(
        &mut self,
        number: u32,
        hasher: KeyspaceHasher,
    ) -> Option<&mut OrderedIndex> {
        if number == 0 {
            return Some(
                self.ordered
                    .get_or_insert_with(|| Box::new(OrderedIndex::new(hasher))),
            );
        }
        let mut declared = self.declared.as_mut()?.indexes.iter_mut();
        declared.find(|it| it.number == number)
    }

    /// Creates the ordered index if necessary, and adds the next keys in hash order. Returns whether
    /// this completed an index that took several steps.
    pub(crate) fn index_next_keys(&mut self, hasher: KeyspaceHasher) -> bool {
        let from = self.ordered.as_ref().map_or(0, |it| it.indexed_below);
        let (records, below) = self.next_step(from);
        let index = self
            .ordered
            .get_or_insert_with(|| Box::new(OrderedIndex::new(hasher)));
        index.indexed_below = below;
        for record in records {
            index.insert(record.hash.hash, &record.key);
        }
        is_long_build_complete(from, below)
    }

    /// Adopts the definitions unless they are outdated, and adds the next keys to the declared
    /// indexes that have come least far. The result is as for [`Self::index_next_keys`].
    pub(crate) fn index_next_values(&mut self, set: &IndexSet, hasher: KeyspaceHasher) -> bool {
        let mut declared = self.declared.take().unwrap_or_default();
        declared.define(set, hasher);
        let progress = declared.indexes.iter().map(|it| it.indexed_below);
        let from = progress.min().unwrap_or(HASH_SPACE);
        let (records, mut below) = self.next_step(from);
        let is_behind = |index: &OrderedIndex| index.indexed_below == from;
        let mut elements = 0;
        for same_hash in records.chunk_by(|a, b| a.hash.hash == b.hash.hash) {
            if elements >= STEP_ELEMENTS {
                below = same_hash[0].hash.hash;
                break;
            }
            for record in same_hash {
                let key = (record.hash.hash, &record.key[..]);
                elements += declared.update(key, [None, Some(&record.value)], is_behind);
            }
        }
        for index in declared.indexes.iter_mut().filter(|it| is_behind(it)) {
            index.indexed_below = below;
        }
        self.declared = Some(declared).filter(|it| it.definitions().version > 0);
        is_long_build_complete(from, below)
    }

    /// The records of the step that starts at a hash, and the hash at which the next one starts.
    fn next_step(&self, from: u32) -> (Vec<Record>, u32) {
        let (mut records, mut bytes, mut below) = (Vec::new(), 0, from);
        for record in self.scan(HashRange::new(from, HASH_SPACE).ok()) {
            if (records.len() >= STEP_KEYS || bytes >= STEP_BYTES) && record.hash.hash >= below {
                return (records, below);
            }
            below = record.hash.hash + 1;
            bytes += record.key.len() + record.value.length();
            records.push(record);
        }
        (records, HASH_SPACE)
    }
}

fn is_long_build_complete(from: u32, below: u32) -> bool {
    below == HASH_SPACE && (1..HASH_SPACE).contains(&from)
}
