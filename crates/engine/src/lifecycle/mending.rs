//! Sees to what has turned out damaged at this node's members, also where no entry comes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::node::Shared;
use crate::raft::{Damaged, Replica};
use crate::world;

/// See the module: at each look, once what could be handed over was.
pub(super) fn mend(shared: &Shared) {
    for group in shared.all() {
        let replica = &group.replica;
        let is_paused = || replica.snapshots.pauses.pausing_until().is_some();
        match replica.damaged() {
            Some(Damaged::State) => begin_anew(replica),
            Some(Damaged::Snapshot) if replica.applies() && !is_paused() => {
                shared.proposer.request_snapshot(&group);
            }
            _ => {}
        }
    }
}

/// Has a shard opened anew of which keys cannot be read: then it reads them after all, or gets the leader's. One that
/// still leads has nobody to get them from, and only a disk that has refused them may give them the next time.
fn begin_anew(replica: &Arc<Replica>) {
    let leads = replica.lease.leading_term().is_some();
    let shard = replica.shard.as_ref().filter(|it| it.is_unreadable());
    let helps = shard.is_some_and(|it| !leads || it.was_misread());
    if !helps || replica.is_given_up.load(Ordering::SeqCst) {
        return;
    }
    if !replica.votes_alone() {
        let log = replica.log.clone();
        world::spawn(world::blocking(move || log.forget_index()));
    }
    replica.give_up();
}
