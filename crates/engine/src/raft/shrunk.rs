//! Has a shard that has shrunk write its snapshot anew, so that the disk gets its room back.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use crate::limits::SHRUNK_WAIT;
use crate::raft::replica::Replica;
use crate::world;

/// See the module: behind entries that were applied.
pub(super) fn see_to_shrunk(replica: &Arc<Replica>) {
    if takes_it_on(replica) {
        world::spawn(ask(Arc::downgrade(replica)));
    }
}

/// Whether a snapshot is due and nobody else sees to that.
fn takes_it_on(replica: &Replica) -> bool {
    replica.shard.as_ref().is_some_and(|shard| {
        shard.shrinking.is_due() && !shard.shrinking.is_seen_to.swap(true, Ordering::SeqCst)
    })
}

/// Asking comes to nothing while a snapshot is under way here, or enough of other groups are, and no entry may follow.
async fn ask(replica: Weak<Replica>) {
    loop {
        tokio::time::sleep(SHRUNK_WAIT).await;
        let Some(replica) = replica.upgrade() else {
            return;
        };
        let Some(shard) = &replica.shard else { return };
        shard.shrinking.is_seen_to.store(false, Ordering::SeqCst);
        if replica.stop.load(Ordering::SeqCst) || !takes_it_on(&replica) {
            return;
        }
        if replica.snapshots.pauses.pausing_until().is_none() {
            replica.tell(|listener| listener.snapshot_due());
        }
    }
}
