//! What has changed since a snapshot, so that the next one can be a layer above it. It is not replicated.
//!
//! Keys that were set are known by their versions. That does not hold for those which come from another shard, or
//! go there: then the next snapshot has all.

use crate::table::{Record, Table};

use super::Shard;

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Unsaved {
    /// How often keys had changed by then.
    pub(crate) since: u64,
    /// The keys that were removed.
    pub(crate) gone: Table,
}

impl Shard {
    /// A snapshot has the state as it is now.
    pub fn mark_saved(&mut self) {
        self.unsaved = (!self.takes_keys_in()).then(|| Unsaved {
            since: self.changes,
            gone: Table::default(),
        });
    }

    /// Whether keys come from another shard.
    #[must_use]
    pub fn takes_keys_in(&self) -> bool {
        self.status.receiving().is_some()
    }

    /// A key was removed just now. Once that is a third of all, the rest is as well written anew.
    pub(super) fn note_gone(&mut self, record: &Record) {
        if let Some(Unsaved { gone, .. }) = &mut self.unsaved {
            gone.put(record.removed(self.changes));
            if 2 * gone.keys() > self.table.keys() {
                self.unsaved = None;
            }
        }
    }
}
