//! Starts the repair of damaged replicas, including idle ones.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::node::Shared;
use crate::raft::{Damaged, Replica, ShardReplica};
use crate::world;

/// Rewrites damaged snapshots and reopens unreadable shards. Runs on each health poll, after
/// leadership transfers.
pub(super) fn start_repairs(shared: &Shared) {
    shared.repairs.expire_downloads();
    for group in shared.all() {
        let replica = &group.replica;
        let is_paused = || replica.snapshots.backoff.active_until().is_some();
        let shards = replica.all_shards();
        shards.iter().for_each(|it| reopen_unreadable(replica, it));
        let needs_rewrite =
            |it: &Arc<ShardReplica>| replica.damage_of(it) == Some(Damaged::Snapshot);
        let needs_rewrite =
            shards.iter().any(needs_rewrite) || replica.damaged() == Some(Damaged::Snapshot);
        if needs_rewrite && replica.applies() && !is_paused() {
            shared.proposer.request_snapshot(&group);
        }
    }
}

/// Reopens a shard with unreadable keys, so that it rereads them or rebuilds from the leader. A
/// leader has no rebuild source, so it reopens only after an I/O error, which may be transient.
fn reopen_unreadable(replica: &Replica, shard: &ShardReplica) {
    let leads = replica.lease.leading_term().is_some();
    let helps = shard.native.is_unreadable() && (!leads || shard.native.has_read_failed());
    if !helps || replica.needs_reopen.load(Ordering::SeqCst) {
        return;
    }
    if !replica.is_sole_voter() {
        let log = shard.chain.log.clone();
        world::spawn(world::blocking(move || log.delete_index()));
    }
    replica.request_reopen();
}
