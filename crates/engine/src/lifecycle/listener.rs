//! The node's [`ReplicaListener`].

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use openraft::async_runtime::WatchReceiver;

use crate::groups::{Group, Timer};
use crate::host::{Event, Reason};
use crate::node::Shared;
use crate::raft::{LogId, ReplicaListener, ShardReplica};
use crate::world::spawn;

/// Relays a replica's notifications to the timer, the proposer and openraft.
pub(crate) struct GroupListener {
    id: u32,
    group: Weak<Group>,
    timer: Arc<Timer>,
    /// Weak, to avoid a reference cycle through the groups.
    shared: Weak<Shared>,
}

impl GroupListener {
    pub(crate) fn new(shared: &Arc<Shared>, group: &Arc<Group>) -> Self {
        Self {
            id: group.id,
            group: Arc::downgrade(group),
            timer: shared.timer.clone(),
            shared: Arc::downgrade(shared),
        }
    }
}

/// Routes a shard's commands to the local replica. The host learns of a shared group's shards here.
pub(super) fn insert_shard(shared: &Shared, group: &Arc<Group>, shard: &Arc<ShardReplica>) {
    let is_listed = shard.id != group.id;
    if is_listed {
        // Its events from before a reopen are stale, like those of its group.
        shared.events.forget(shard.id);
    }
    shared.insert_endpoint(group, Some(shard.clone()));
    if is_listed {
        shared.events.push(Event::ShardAdded {
            group: group.id,
            shard: shard.id,
            descriptor: shard.descriptor.clone(),
        });
    }
}

impl ReplicaListener for GroupListener {
    fn role_changed(&self) {
        if let Some(group) = self.group.upgrade() {
            self.timer.update(&group);
        }
    }

    fn snapshot_due(&self) {
        if let (Some(group), Some(shared)) = (self.group.upgrade(), self.shared.upgrade()) {
            shared.proposer.request_snapshot(&group);
        }
    }

    /// Shards request snapshots while applying, so an idle one must be triggered from here.
    fn memory_low(&self) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        let wanted = |group: &Arc<Group>| {
            let is_paused = group.replica.snapshots.backoff.active_until().is_some();
            let shards = group.replica.all_shards().into_iter();
            let wanting = shards
                .filter(|it| it.native.is_loaded() && it.native.wants_snapshot() && !is_paused);
            wanting.map(|it| it.native.bytes()).max()
        };
        let largest = shared.all().into_iter().max_by_key(wanted);
        if let Some(group) = largest.filter(|group| wanted(group).is_some()) {
            shared.proposer.request_snapshot(&group);
        }
    }

    /// A chosen group that cannot write a snapshot yet is not replaced by another. Otherwise the
    /// busy groups would pay for its log with ever more frequent snapshots.
    fn replay_budget_exceeded(&self) {
        let Some(shared) = self.shared.upgrade() else {
            return;
        };
        let groups = shared.all();
        let tails = groups.iter().map(|it| (it, it.replica.snapshots.tail()));
        for group in shared.snapshot_scheduler.over_budget(tails.collect()) {
            let (replica, shards) = (&group.replica, group.replica.all_shards());
            let shards: Vec<_> = shards.iter().map(|it| &it.native).collect();
            if replica
                .snapshots
                .allows_early(replica.stored_bytes(), &shards)
            {
                shared.proposer.request_snapshot(group);
            }
        }
    }

    fn replicated(&self) -> BTreeMap<u64, Option<LogId>> {
        let of = |group: Arc<Group>| group.raft()?.metrics().borrow_watched().replication.clone();
        self.group.upgrade().and_then(of).unwrap_or_default()
    }

    fn snapshot_failed(&self) {
        if let Some(group) = self.group.upgrade() {
            spawn(try_again(group));
        }
    }

    /// Resets openraft's backoff of up to a second, during which a small group may be unable to
    /// commit.
    fn member_answers(&self, node: u64) {
        let raft = self.group.upgrade().and_then(|it| it.raft().cloned());
        if let Some(raft) = raft {
            spawn(async move { drop(raft.trigger().reset_backoff([node]).await) });
        }
    }

    fn shard_added(&self, shard: &Arc<ShardReplica>) {
        if let (Some(group), Some(shared)) = (self.group.upgrade(), self.shared.upgrade()) {
            insert_shard(&shared, &group, shard);
        }
    }

    fn shard_removed(&self, shard: u32) {
        if let Some(shared) = self.shared.upgrade()
            && let Some(endpoint) = shared.find_endpoint(shard)
        {
            shared.remove_endpoint(&endpoint, Reason::NoSuchGroup);
            shared.events.push(Event::ShardRemoved {
                group: self.id,
                shard,
            });
        }
    }

    fn halted(&self) {
        self.timer.forget(self.id);
    }
}

/// Triggers a snapshot after each backoff until one is stored.
async fn try_again(group: Arc<Group>) {
    let replica = &group.replica;
    while let Some(then) = replica.snapshots.backoff.next_try() {
        if !replica.pause_until(then).await || !replica.log.is_open() {
            return;
        }
        if let Some(raft) = group.raft()
            && raft.trigger().snapshot().await.is_err()
        {
            return;
        }
    }
}
