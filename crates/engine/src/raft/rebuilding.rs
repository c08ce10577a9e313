//! What a member remembers while it waits for its leader's state, because its own is another: the
//! entries that came since.

use raft_kv_state::{EntryError, Shard};

use crate::limits::REBUILD_BYTES_MAX;

/// See the module.
pub(super) struct Rebuild {
    /// A state of this index or a later one will do.
    since: u64,
    entries: Vec<(u64, Vec<u8>)>,
    bytes: usize,
}

impl Rebuild {
    /// Begins behind the entry that was applied last.
    pub(super) fn since(index: u64) -> Self {
        let (entries, bytes) = (Vec::new(), 0);
        Self {
            since: index,
            entries,
            bytes,
        }
    }

    /// An entry was applied. Where too much comes before the leader's state does, a later state will be
    /// asked for.
    pub(super) fn applied(&mut self, index: u64, entry: &[u8]) {
        if self.bytes + entry.len() > REBUILD_BYTES_MAX {
            *self = Self::since(index);
            return;
        }
        self.bytes += entry.len();
        self.entries.push((index, entry.to_vec()));
    }

    /// Has a state that was the leader's at `index` take in what came since. `None`: it is too old.
    pub(super) fn complete(
        self,
        mut state: Shard,
        index: u64,
    ) -> Result<Option<Shard>, EntryError> {
        if index < self.since {
            return Ok(None);
        }
        for (at, entry) in self.entries {
            if at > index {
                state.apply(at, &entry)?;
            }
        }
        Ok(Some(state))
    }
}
