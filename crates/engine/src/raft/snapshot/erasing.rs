//! A replica's part in erasing deleted data: which snapshots to rewrite, and how far to purge the
//! log. `health/erasure.rs` drives it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::snapshot::chain::last_index;
use crate::raft::storage::codec::decode_snapshot_meta;

impl Replica {
    /// Whether this replica has applied the entries up to `index` that its log still has, and each
    /// of its responsive followers has stored them.
    pub(crate) fn is_ready_to_erase(&self, index: u64) -> bool {
        if !self.applies() {
            return true;
        }
        let index = index.min(self.log.state().next_index.saturating_sub(1));
        let mut replicated = BTreeMap::new();
        self.notify(|listener| replicated = listener.replicated());
        self.applied_index.load(Ordering::SeqCst) >= index
            && replicated.into_iter().all(|(node, matching)| {
                matching.is_some_and(|it| it.index >= index)
                    || self.follower(node, |it| it.is_silent)
            })
    }

    /// Makes the next snapshot a full one for each shard whose files may hold deleted data. Returns
    /// the index up to which the log must then be purged. May block.
    pub(crate) fn begin_erasure(&self) -> u64 {
        let mut last = self.applied_index.load(Ordering::SeqCst);
        for shard in self.all_shards() {
            let stored = shard.chain.stored();
            if shard.is_unsaved() || stored.as_ref().is_some_and(|it| !it.below.is_empty()) {
                shard.chain.awaits_rewrite.store(true, Ordering::SeqCst);
            } else if shard.id == self.id {
                // Only Raft's own entries follow its snapshot, which would have to be rewritten.
                last = last.min(stored.and_then(|it| last_index(&it).ok()).unwrap_or(0));
            }
        }
        self.snapshots.erased_up_to.store(last, Ordering::SeqCst);
        last
    }

    /// Lets the next snapshots be incremental again, after an erasure has failed.
    pub(crate) fn abandon_erasure(&self) {
        for shard in self.all_shards() {
            shard.chain.awaits_rewrite.store(false, Ordering::SeqCst);
        }
    }

    /// Discards a partly received snapshot that the replica has overtaken.
    pub(crate) async fn discard_obsolete_download(&self) {
        let applied = self.applied_index.load(Ordering::SeqCst);
        let obsolete = self.snapshots.receiving.lock().await.take_if(|it| {
            let last = decode_snapshot_meta(it.meta.clone()).map(|it| it.last_log_id);
            last.is_ok_and(|it| it.is_none_or(|it| it.index <= applied))
        });
        if obsolete.is_some() {
            drop(crate::world::blocking(move || drop(obsolete)).await);
        }
    }

    /// Whether a snapshot could cover the whole log now.
    pub(crate) fn can_erase(&self) -> bool {
        !self.stop.load(Ordering::SeqCst)
            && self.snapshots.backoff.active_until().is_none()
            && self.all_shards().iter().all(|it| self.is_intact(it))
    }

    /// Whether any shard has yet to store the full snapshot that an erasure asked for.
    pub(crate) fn awaits_rewrite(&self) -> bool {
        let awaits = |it: &Arc<ShardReplica>| it.chain.awaits_rewrite.load(Ordering::SeqCst);
        self.all_shards().iter().any(awaits)
    }

    /// Whether any shard's snapshot is being written.
    pub(crate) fn is_saving(&self) -> bool {
        let is_saving = |it: &Arc<ShardReplica>| it.native.is_snapshotting.load(Ordering::Relaxed);
        self.all_shards().iter().any(is_saving)
    }
}
