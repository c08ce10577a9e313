//! Tells the read leases of a follower's shards about their group's log.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::raft::shard_replica::{Concerned, ShardReplica};
use crate::shards::{HeldGrant, LeaderId, LeaseTicket};

/// A lease hears of the entries that concern its shard. It hears of the others only while it waits
/// for the log to reach some index, so an entry's cost does not depend on the number of shards.
///
/// Lock order: before a shard's lease.
#[derive(Default)]
pub(crate) struct HeldLeases(Mutex<State>);

#[derive(Default)]
struct State {
    /// The leader and index of the log's last entry.
    log_end: (LeaderId, u64),
    applied: u64,
    waiting: BTreeMap<u32, Arc<ShardReplica>>,
}

impl HeldLeases {
    /// Starts marking a shard's keys. Returns `None` if no lease could be used.
    pub(crate) fn begin_request(&self, shard: &Arc<ShardReplica>) -> Option<LeaseTicket> {
        self.with_current(shard, || shard.native.read_lease.begin_request())
    }

    /// Accepts a grant, unless its request was cancelled by a release.
    pub(crate) fn granted(&self, shard: &Arc<ShardReplica>, ticket: LeaseTicket, grant: HeldGrant) {
        self.with_current(shard, || shard.native.read_lease.granted(ticket, grant));
    }

    fn with_current<T>(&self, shard: &Arc<ShardReplica>, change: impl FnOnce() -> T) -> T {
        let (mut state, lease) = (self.0.lock(), &shard.native.read_lease);
        lease.catch_up(state.log_end, state.applied);
        let result = change();
        if lease.awaits_entries() {
            state.waiting.insert(shard.id, shard.clone());
        }
        result
    }

    /// Marks the keys of an entry. Must precede its acknowledgement.
    pub(in crate::raft) fn appended(&self, leader: LeaderId, index: u64, concerned: &[Concerned]) {
        let mut state = self.0.lock();
        state.log_end = (leader, index);
        // The marks come first, because reaching its barrier starts a lease.
        for (shard, part) in concerned {
            shard
                .native
                .read_lease
                .appended(leader, index, part.as_deref());
        }
        state.update_waiting();
    }

    /// Publishes the applied index. All shards must already include the entry.
    pub(in crate::raft) fn applied(&self, index: u64, concerned: &[Concerned]) {
        let mut state = self.0.lock();
        state.applied = index;
        for (shard, _) in concerned {
            shard.native.read_lease.applied(index);
        }
        state.update_waiting();
    }

    /// Records the log's last entry after it was opened, truncated or replaced by a snapshot.
    pub(in crate::raft) fn log_replaced(
        &self,
        leader: LeaderId,
        index: u64,
        shards: &[Arc<ShardReplica>],
    ) {
        let mut state = self.0.lock();
        state.log_end = (leader, index);
        for shard in shards {
            shard.native.read_lease.log_replaced(leader, index);
        }
    }
}

impl State {
    fn update_waiting(&mut self) {
        self.waiting.retain(|_, shard| {
            shard.native.read_lease.catch_up(self.log_end, self.applied);
            shard.native.read_lease.awaits_entries()
        });
    }
}
