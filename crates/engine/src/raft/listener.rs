//! Notifications from a replica to the layers above it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::raft::shard_replica::ShardReplica;
use crate::raft::types::LogId;

/// Observes a replica. Calls are synchronous, so they stay ordered with lease and vote changes, and
/// are not on the command path. Implementations must not block and must hold the group weakly.
pub(crate) trait ReplicaListener: Send + Sync {
    /// The replica may need to start or stop heartbeats or its election timer.
    fn role_changed(&self);

    /// The replica needs a snapshot.
    fn snapshot_due(&self);

    /// Memory is low, and a larger shard should evict its keys.
    fn memory_low(&self);

    /// The node's logs are too long in total, and some groups should write snapshots early.
    fn replay_budget_exceeded(&self);

    /// Each member's last matching entry. Empty unless this node is the leader.
    fn replicated(&self) -> BTreeMap<u64, Option<LogId>>;

    /// A snapshot failed, and no retry task is running.
    fn snapshot_failed(&self);

    /// An unresponsive member has responded again.
    fn member_answers(&self, node: u64);

    /// A shard was added to a shared group.
    fn shard_added(&self, shard: &Arc<ShardReplica>);

    /// A shard was removed from a shared group.
    fn shard_removed(&self, shard: u32);

    /// The replica is stopping.
    fn halted(&self);
}
