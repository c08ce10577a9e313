//! Change tracking for incremental snapshots.

use crate::limits::RECORD_OVERHEAD_BYTES;
use crate::table::{OrderedIndex, Record, Table};

use super::Shard;

/// The keys changed since the last snapshot. Not replicated.
///
/// Local writes are identified by version. Keys received in a transfer carry another shard's
/// versions, so they must be listed. Expecting, opening or dropping a range forces a full snapshot.
/// A transfer that is too short for a snapshot therefore lists nothing.
#[derive(Clone, Debug)]
pub(crate) struct DirtyKeys {
    /// The change counter at the last snapshot.
    pub(crate) since: u64,
    /// Tombstones of the deleted keys.
    pub(crate) deleted: Table,
    /// The keys received from another shard.
    pub(crate) received: Table,
}

impl DirtyKeys {
    /// Approximate memory use, excluding values, which are shared with the shard's table.
    pub(super) fn bytes(&self) -> u64 {
        self.deleted.bytes()
            + self.received.keys() * (size_of::<Record>() + RECORD_OVERHEAD_BYTES) as u64
    }

    /// Tracks a record or tombstone from another shard.
    pub(super) fn track_received(&mut self, record: &Record, is_removed: bool) {
        let (to, from) = match is_removed {
            true => (&mut self.deleted, &mut self.received),
            false => (&mut self.received, &mut self.deleted),
        };
        from.remove(record.hash, &record.key);
        to.put(record.clone());
    }
}

impl Shard {
    /// Makes the current state the base of the next incremental snapshot.
    pub fn mark_saved(&mut self) {
        self.table.for_each_index(OrderedIndex::mark_saved);
        self.dirty = Some(DirtyKeys {
            since: self.changes,
            deleted: Table::default(),
            received: Table::default(),
        });
    }

    /// Whether the shard is the receiver of a transfer.
    #[must_use]
    pub fn is_receiving_keys(&self) -> bool {
        self.status.receiving().is_some()
    }

    /// Tracks a deletion. Once a third of the keys are deleted, the next snapshot is a full one.
    pub(super) fn track_deleted(&mut self, record: &Record) {
        if let Some(DirtyKeys { deleted, .. }) = &mut self.dirty {
            deleted.put(record.tombstone(self.changes));
            if 2 * deleted.keys() > self.table.keys() {
                self.dirty = None;
            }
        }
    }
}
