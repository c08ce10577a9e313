//! A native shard's part of a group's replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_kv_journal::SnapshotFileWriter;
use raft_kv_state::EntryError;

use crate::entries::Stamper;
use crate::raft::snapshot::chain::SnapshotChain;
use crate::shards::{EntryResult, LeaseObstacle, NativeShard};

/// What a shard has of its own: its state, snapshots and time. The log, the membership and the
/// leader's lease belong to its group.
pub(crate) struct ShardReplica {
    /// The shard id. Shards and groups draw their ids from one sequence.
    pub(crate) id: u32,
    pub(crate) descriptor: Bytes,
    pub(crate) native: NativeShard,
    pub(crate) chain: Arc<SnapshotChain>,
    pub(crate) stamper: Arc<Stamper>,
    /// Whether the host has the shard's module, provided that it has bound the group.
    pub(crate) is_bound: AtomicBool,
    /// Whether loading has failed. A host that binds the shard later must learn of that too.
    pub(crate) was_lost: AtomicBool,
    /// The partially received leader state during a rebuild.
    pub(super) copy: Mutex<Option<SnapshotFileWriter>>,
    pub(super) coverage: Mutex<Coverage>,
}

/// How the snapshots of a shard in a shared group relate to the group's log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// The shard needs no entry up to this index, given its stored snapshot.
    pub(super) saved: u64,
    /// No entry after the first index and up to the second has a part for the shard. The log may
    /// have dropped those entries.
    pub(super) untouched: (u64, u64),
}

impl ShardReplica {
    /// Applies the shard's part of the entry at `index`.
    pub(super) fn apply(&self, index: u64, part: &[u8]) -> Result<EntryResult, EntryError> {
        self.applied(self.native.apply(index, part))
    }

    /// Like [`Self::apply`], but returns `None` instead of blocking.
    pub(super) fn try_apply(
        &self,
        index: u64,
        part: &[u8],
    ) -> Option<Result<EntryResult, EntryError>> {
        Some(self.applied(self.native.try_apply(index, part)?))
    }

    fn applied(&self, result: Result<EntryResult, EntryError>) -> Result<EntryResult, EntryError> {
        match &result {
            Ok(result) => self.stamper.applied(result.now_ms as f64),
            // Makes the reopen read the whole file and detect the damage.
            Err(EntryError::Unreadable) => self.chain.log.delete_index(),
            Err(_) => {}
        }
        result
    }

    /// The first entry to replay onto a state that includes the entry at `index`.
    pub(super) fn replay_start(&self, index: u64) -> u64 {
        let (after, until) = self.coverage.lock().untouched;
        1 + if index >= after {
            index.max(until)
        } else {
            index
        }
    }

    /// Records that the stored snapshot covers the entries up to `index`.
    pub(super) fn saved_up_to(&self, index: u64) {
        let mut coverage = self.coverage.lock();
        coverage.saved = coverage.saved.max(index);
    }

    /// Whether a restart would need the log to restore the state.
    pub(super) fn is_unsaved(&self) -> bool {
        let saved = self.coverage.lock().saved;
        self.native.has_changed_since(saved)
    }

    /// Whether the shard needs a snapshot for its own sake, and not to shorten the log.
    pub(super) fn needs_snapshot(&self) -> bool {
        let (native, chain) = (&self.native, &self.chain);
        let needs_rewrite = chain.is_damaged() || chain.awaits_rewrite.load(Ordering::SeqCst);
        native.is_loaded()
            && (native.wants_snapshot() || native.shrinking.is_due() || needs_rewrite)
    }

    /// Releases the lease and everything that waits for the shard.
    pub(crate) fn close(&self) {
        self.native.read_lease.release(LeaseObstacle::Closed);
        self.native.close();
    }
}

/// A shard that an entry concerns, and its part of the entry if it has one.
pub(super) type Concerned = (Arc<ShardReplica>, Option<Bytes>);
