//! Selects the keys that a snapshot writes.

use raft_kv_routing::HashRange;

use crate::shard::Shard;
use crate::table::{Record, Scan, Table};

const ALL: Option<HashRange> = Some(HashRange::FULL);

/// The shard's own keys followed by received keys, merged in order with deletions. It lends the
/// records, because cloning them would take as long as encoding them.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    own: Scan,
    received: Scan,
    deleted: Scan,
    /// Upper bound on their number.
    pub(super) count_max: u64,
}

impl Keys {
    pub(super) fn all(shard: &Shard) -> Self {
        let none = || Table::default().scan(None);
        Self {
            own: shard.table.scan(ALL),
            received: none(),
            deleted: none(),
            count_max: shard.table.keys(),
        }
    }

    /// The changes since the last snapshot, or `None` if they are not known.
    pub(super) fn changed(shard: &Shard) -> Option<Self> {
        let dirty = shard.dirty.as_ref()?;
        let own = if shard.is_receiving_keys() {
            shard.range
        } else {
            ALL
        };
        let changes = shard.changes.saturating_sub(dirty.since) + dirty.received.keys();
        Some(Self {
            own: shard.table.changed(own, dirty.since),
            received: dirty.received.scan(ALL),
            deleted: dirty.deleted.scan(ALL),
            count_max: changes.min(shard.table.keys() + dirty.deleted.keys()),
        })
    }

    /// Passes the next record to `write`, with whether it is a deletion. Returns `false` at the end.
    pub(super) fn write_next(&mut self, write: impl FnOnce(&Record, bool)) -> bool {
        let (set, is_own) = match self.own.current() {
            Some(record) => (Some(record), true),
            None => (self.received.current(), false),
        };
        let is_first = |it: &&Record| set.is_none_or(|set| it.sort_key() < set.sort_key());
        if let Some(record) = self.deleted.current().filter(is_first) {
            write(record, true);
            self.deleted.pass();
            return true;
        }
        let Some(record) = set else {
            return false;
        };
        write(record, false);
        match is_own {
            true => self.own.pass(),
            false => self.received.pass(),
        }
        true
    }
}
