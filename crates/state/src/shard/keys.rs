//! Writes to owned keys, and ownership checks.

use raft_kv_routing::KeyHash;

use crate::guards::{Guard, is_enabled};
use crate::table::{OrderedIndex, Record};

use super::{Answer, Shard, Status};

/// A sender aborts its transfer when it holds more tombstones than this, unless it is large.
pub(crate) const TOMBSTONES_MAX: u64 = if cfg!(test) { 100 } else { 100_000 };

impl Shard {
    /// Stores a record. If the key existed, swaps its old record into `record` and returns `true`.
    pub(crate) fn set(&mut self, record: &mut Record) -> bool {
        if self.is_copied(record.hash) {
            self.tombstones.remove(record.hash, &record.key);
        }
        if let Some(dirty) = &mut self.dirty {
            dirty.deleted.remove(record.hash, &record.key);
        }
        self.sweep_index();
        self.table.exchange(record)
    }

    /// Removes a key and returns its record. Leaves a tombstone if the key's range is being copied.
    pub(crate) fn delete(&mut self, hash: KeyHash, key: &[u8]) -> Option<Record> {
        let record = self.table.remove(hash, key)?;
        self.changes += 1;
        self.track_deleted(&record);
        self.track_marked(&record);
        self.sweep_index();
        if !self.is_copied(hash) {
            return Some(record);
        }
        self.tombstones.put(record.tombstone(self.changes));
        // Bounds memory when keys are created and deleted faster than they are copied.
        if self.tombstones.keys() > self.tombstones_max() {
            self.abort_sending();
        }
        Some(record)
    }

    /// Each write removes a few keys of dropped ranges from each index.
    fn sweep_index(&mut self) {
        self.table.for_each_index(OrderedIndex::sweep_leaf);
    }

    pub(super) fn owns(&self, hash: u32) -> bool {
        self.range.is_some_and(|range| range.contains(hash)) || !is_enabled(Guard::Owned)
    }

    /// The answer for a hash that the shard does not own.
    pub(super) fn answer_unowned(&self, hash: u32) -> Answer {
        let transfer = self.status.transfer();
        let is_moving = transfer.is_some_and(|transfer| transfer.range.contains(hash));
        match (&self.status, transfer) {
            (Status::Uninitialised, _) => return Answer::NotYet,
            (Status::Drained { to }, _) => return Answer::Moved { group: *to },
            (Status::HandedOff { transfer, .. }, _) if is_moving => {
                return Answer::Moved {
                    group: transfer.peer,
                };
            }
            _ if is_moving => return Answer::NotYet,
            _ => {}
        }
        let range = self.range.or(transfer.map(|transfer| transfer.range));
        match range {
            Some(range) if hash < range.start() => Answer::BelowRange,
            _ => Answer::AboveRange,
        }
    }

    fn is_copied(&self, hash: KeyHash) -> bool {
        self.status
            .copied()
            .is_some_and(|range| range.contains(hash.hash))
            && is_enabled(Guard::Removed)
    }
}
