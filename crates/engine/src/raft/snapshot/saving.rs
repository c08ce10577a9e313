//! Writes the snapshots of a group's native shards.
//!
//! A shard is saved for its own sake, as for eviction, or so that the log can be compacted. That
//! needs every changed shard, and no other.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft_kv_journal::SnapshotInfo;
use raft_kv_state::Snapshot;

use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::shard_set::ShardSet;
use crate::raft::snapshot::chain::{blocking, shard_meta};
use crate::raft::snapshot::eviction::evict;
use crate::raft::snapshot::manifest::Manifest;
use crate::raft::snapshot::shard_files::write_state;
use crate::raft::storage::codec::encode_snapshot_meta;
use crate::raft::types::SnapshotMeta;
use crate::world::{self, SharingGuard};

/// A shard's captured state. The shard counts as being saved until this is dropped.
struct Capture {
    shard: Arc<ShardReplica>,
    /// The index of its last entry, and its state. `None` while it is lost or ahead of the log.
    state: Option<(u64, Snapshot)>,
    /// The base for an incremental snapshot.
    below: Option<SnapshotInfo>,
    /// Whether it is the full snapshot that an erasure waits for.
    erases: bool,
}

impl Capture {
    fn of(replica: &Replica, shard: Arc<ShardReplica>, last: u64) -> Self {
        let (native, chain) = (&shard.native, &shard.chain);
        native.is_snapshotting.store(true, Ordering::Relaxed);
        let erases = chain.awaits_rewrite.load(Ordering::SeqCst);
        let is_base = |it: &SnapshotInfo| {
            !erases && !chain.is_damaged() && replica.snapshots.allows_incremental(it, native)
        };
        let below = chain.stored().filter(is_base);
        let state = native.snapshot_at(last, below.as_ref().map(|it| it.number));
        Self {
            shard,
            state,
            below,
            erases,
        }
    }

    /// Writes the snapshot, then evicts keys to it if needed. Returns `false` if there is no state.
    async fn save(mut self, replica: &Arc<Replica>, meta: &SnapshotMeta) -> io::Result<bool> {
        let Some((index, snapshot)) = self.state.take() else {
            return Ok(false);
        };
        let (owner, shard, below) = (replica.clone(), self.shard.clone(), self.below.take());
        let writer = blocking(move || write_state(&owner, &shard, snapshot, below)).await?;
        let (number, shard) = (writer.number(), self.shard.clone());
        let meta = match shard.id == replica.id {
            true => encode_snapshot_meta(meta),
            false => shard_meta(index),
        };
        shard.chain.finish(writer, meta).await?;
        shard.saved_up_to(index);
        if self.erases {
            shard.chain.awaits_rewrite.store(false, Ordering::SeqCst);
        }
        // An apply that is blocked on disk may hold the state lock.
        world::blocking(move || shard.native.saved(number)).await?;
        evict(replica, &self.shard).await;
        self.shard.chain.report("wrote a snapshot");
        Ok(true)
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.shard
            .native
            .is_snapshotting
            .store(false, Ordering::Relaxed);
    }
}

/// What a snapshot has stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stored {
    Nothing,
    /// Some shards, while others still need the log.
    Shards,
    /// Everything up to its last entry.
    Group,
}

/// The shards that one snapshot saves.
pub(super) struct Saving {
    captures: Vec<Capture>,
    /// A shared group's shards, each with its last entry. `None` if a changed one is left out.
    manifest: Option<Manifest>,
    /// Whether every changed shard is among them.
    pub(super) is_complete: bool,
}

impl Saving {
    /// Must be called between two entries, of which `last` is the first.
    pub(super) fn begin(replica: &Replica, shards: &ShardSet, last: u64) -> Self {
        // Saving the shard that a group was created as also stores the group's last log id.
        let is_needed = |it: &Arc<ShardReplica>| it.id == replica.id || it.needs_snapshot();
        let (mut chosen, mut others): (Vec<_>, Vec<_>) =
            shards.all().into_iter().partition(is_needed);
        others.retain(|it| it.is_unsaved());
        let has_removals = shards.has_removals.swap(false, Ordering::Relaxed);
        if chosen.is_empty()
            || has_removals
            || replica.snapshots.is_outgrown(|| replica.stored_bytes())
        {
            chosen.append(&mut others);
        }
        let is_complete = others.is_empty() || !shards.has(SharingGuard::AllSaved);
        let is_listed = is_complete && shards.layout.is_shared();
        Self {
            manifest: is_listed.then(|| shards.manifest(|it| it.native.applied())),
            captures: chosen
                .into_iter()
                .map(|it| Capture::of(replica, it, last))
                .collect(),
            is_complete,
        }
    }

    /// Saves the shards one by one, even if one of them fails.
    pub(super) async fn store(
        self,
        replica: &Arc<Replica>,
        meta: &SnapshotMeta,
    ) -> io::Result<Stored> {
        let (mut has_any, mut has_all, mut failure) = (false, self.is_complete, None);
        for capture in self.captures {
            let saved = capture.save(replica, meta).await;
            let is_saved = matches!(saved, Ok(true));
            (has_any, has_all) = (has_any || is_saved, has_all && is_saved);
            failure = failure.or(saved.err());
        }
        replica.shards.iter().for_each(ShardSet::measure_files);
        failure.map_or(Ok(()), Err)?;
        if self.manifest.is_some() && !has_all {
            tracing::warn!(
                group = replica.id,
                "the log will grow until a shard has been rebuilt"
            );
        }
        if let (Some(manifest), Some(shards)) = (self.manifest.filter(|_| has_all), &replica.shards)
        {
            let empty = replica.chain.begin().await?;
            if replica.chain.finish(empty, manifest.after(meta)).await? {
                shards.manifest_stored(&manifest, meta.last_log_id.map_or(0, |it| it.index));
            }
        }
        Ok(match (has_all, has_any) {
            (true, _) => Stored::Group,
            (false, true) => Stored::Shards,
            (false, false) => Stored::Nothing,
        })
    }
}
