//! Scrubs snapshot files, to find corruption while memory or another replica still has the data.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use raft_kv_journal::JournalError;

use crate::error::{EngineError, io_error};
use crate::limits::{SNAPSHOT_BACKOFF_MAX, SNAPSHOT_BACKOFF_MIN};
use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::world;

/// The damaged part of a replica, from the lesser to the worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damaged {
    /// The current snapshot, which must be rewritten.
    Snapshot,
    /// The state, which must be rebuilt from another replica.
    State,
}

impl Replica {
    /// Any known, unrepaired damage of a shard. Does not block.
    pub(crate) fn damage_of(&self, shard: &ShardReplica) -> Option<Damaged> {
        if !self.is_intact(shard) {
            return Some(Damaged::State);
        }
        shard.chain.is_damaged().then_some(Damaged::Snapshot)
    }

    /// The worst damage of any shard, or else of the group's own snapshot.
    pub(crate) fn damaged(&self) -> Option<Damaged> {
        let shards = self
            .all_shards()
            .into_iter()
            .filter_map(|it| self.damage_of(&it));
        shards
            .chain(self.chain.is_damaged().then_some(Damaged::Snapshot))
            .max()
    }

    pub(crate) fn is_intact(&self, shard: &ShardReplica) -> bool {
        !self.is_unreadable(shard) && !shard.native.awaits_rebuild()
    }

    /// Whether the replica could serve anything. One lost shard does not disqualify the others.
    pub(crate) fn has_intact_state(&self) -> bool {
        self.shards
            .as_ref()
            .is_none_or(|shards| shards.is_empty_or(|it| self.is_intact(it)))
    }

    /// Reads the snapshots of all shards, or the group's, and returns whether they are intact.
    pub(crate) async fn scrub_all(self: &Arc<Self>) -> Result<bool, EngineError> {
        let mut is_intact = self.shards.is_some() || self.scrub(None).await?;
        for shard in self.all_shards() {
            is_intact &= self.scrub(Some(shard)).await?;
        }
        Ok(is_intact)
    }

    /// Reads the whole snapshot of a shard, or of a group without shards, and returns whether it is
    /// intact. Fails if a file cannot be opened.
    pub(crate) async fn scrub(
        self: &Arc<Self>,
        shard: Option<Arc<ShardReplica>>,
    ) -> Result<bool, EngineError> {
        let chain = shard.as_ref().map_or(&self.chain, |it| &it.chain).clone();
        if shard.as_ref().is_some_and(|it| self.is_unreadable(it)) || chain.is_damaged() {
            return Ok(false);
        }
        let Some(stored) = chain.stored() else {
            return Ok(true);
        };
        let replica = self.clone();
        let scrub = move || match replica.read_through(shard.as_deref()) {
            Ok(()) => Ok(true),
            Err(error @ JournalError::Corrupted { .. }) => {
                chain.found_damaged(&stored, &io_error(error));
                Ok(false)
            }
            Err(error) => Err(error.into()),
        };
        world::blocking(scrub)
            .await
            .unwrap_or(Err(EngineError::Closed))
    }

    fn is_unreadable(&self, shard: &ShardReplica) -> bool {
        (self.runs.load(Ordering::SeqCst) && !shard.native.is_loaded())
            || shard.native.is_unreadable()
    }

    fn read_through(&self, shard: Option<&ShardReplica>) -> Result<(), JournalError> {
        let stored = shard
            .map_or(&self.chain, |it| &it.chain)
            .log
            .read_snapshot()?;
        let has_evicted_keys = shard.is_some_and(|it| it.native.has_evicted_keys());
        // No other copy exists, so keep serving until a damaged key is needed.
        if has_evicted_keys && self.is_sole_voter() {
            return Ok(());
        }
        for mut layer in stored.into_iter().flat_map(|it| it.layers) {
            if !has_evicted_keys {
                layer.evict_page_cache();
            }
            while layer.next()?.is_some() {
                if self.stop.load(Ordering::SeqCst) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Reopens a replica once the snapshot of its lost shard is readable again. All replicas may have
/// had a transient disk failure.
pub(in crate::raft) async fn await_readable(replica: Weak<Replica>, shard: Weak<ShardReplica>) {
    let mut pause = SNAPSHOT_BACKOFF_MIN;
    loop {
        tokio::time::sleep(pause).await;
        pause = SNAPSHOT_BACKOFF_MAX.min(2 * pause);
        let (Some(replica), Some(shard)) = (replica.upgrade(), shard.upgrade()) else {
            return;
        };
        let is_lost = || !replica.stop.load(Ordering::SeqCst) && !shard.native.is_loaded();
        if !is_lost() {
            return;
        }
        let (reader, target) = (replica.clone(), shard.clone());
        let read = world::blocking(move || reader.read_through(Some(&target))).await;
        if matches!(read, Ok(Ok(()))) && is_lost() {
            return replica.request_reopen();
        }
    }
}
