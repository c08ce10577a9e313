//! Reclaims disk space by rewriting the snapshot of a shard that has shrunk.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::world;

/// Delay and retry interval for that snapshot, since more deletions may follow.
const RECLAIM_DELAY: Duration = Duration::from_secs(2);

/// Schedules a rewrite if one is due. Called after applying entries.
pub(in crate::raft) fn schedule_reclaim(replica: &Arc<Replica>, shard: &Arc<ShardReplica>) {
    if try_claim(shard) {
        world::spawn(ask(Arc::downgrade(replica), Arc::downgrade(shard)));
    }
}

/// Claims the rewrite if it is due and no task is handling it.
fn try_claim(shard: &ShardReplica) -> bool {
    let shrinking = &shard.native.shrinking;
    shrinking.is_due() && !shrinking.is_scheduled.swap(true, Ordering::SeqCst)
}

/// Retries on a timer: requests are ignored while snapshots are running, and no later entry may
/// trigger another.
async fn ask(replica: Weak<Replica>, shard: Weak<ShardReplica>) {
    loop {
        tokio::time::sleep(RECLAIM_DELAY).await;
        let (Some(replica), Some(shard)) = (replica.upgrade(), shard.upgrade()) else {
            return;
        };
        shard
            .native
            .shrinking
            .is_scheduled
            .store(false, Ordering::SeqCst);
        if replica.stop.load(Ordering::SeqCst) || !try_claim(&shard) {
            return;
        }
        if replica.snapshots.backoff.active_until().is_none() {
            replica.notify(|listener| listener.snapshot_due());
        }
    }
}
