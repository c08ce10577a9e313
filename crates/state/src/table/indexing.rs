//! Adds a table's existing keys to its ordered index.

use raft_kv_routing::{HASH_SPACE, HashRange, KeyspaceHasher};

use super::{OrderedIndex, Table};

/// The keys that one step indexes. Every replica must use the same limits, in every release.
const STEP_KEYS: usize = if cfg!(test) { 40 } else { 2048 };

/// A step also ends once its keys and values reach this size, since evicted ones are read.
const STEP_BYTES: usize = 4 * 1024 * 1024;

impl Table {
    /// Creates the ordered index if necessary, and adds the next keys in hash order. Returns whether
    /// this completed an index that took several steps.
    pub(crate) fn index_next_keys(&mut self, hasher: KeyspaceHasher) -> bool {
        let from = self.ordered.as_ref().map_or(0, |it| it.indexed_below);
        let records = self.scan(HashRange::new(from, HASH_SPACE).ok());
        let index = self
            .ordered
            .get_or_insert_with(|| Box::new(OrderedIndex::new(hasher)));
        let mut bytes = 0;
        for (count, record) in records.enumerate() {
            let hash = record.hash.hash;
            if (count >= STEP_KEYS || bytes >= STEP_BYTES) && hash >= index.indexed_below {
                return false;
            }
            index.indexed_below = hash + 1;
            index.insert(hash, &record.key);
            bytes += record.key.len() + record.value.length();
        }
        index.indexed_below = HASH_SPACE;
        (1..HASH_SPACE).contains(&from)
    }
}
