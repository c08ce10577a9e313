//! Helpers shared by leader-only operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::EngineError;
use crate::groups::Group;
use crate::node::Shared;
use crate::raft::{Raft, Replica};

/// Looks up an open group, by its id or that of one of its shards, and its openraft handle.
pub(super) fn opened(shared: &Shared, id: u32) -> Result<(Arc<Group>, Raft), EngineError> {
    shared.check_open()?;
    let of_shard = || Some(shared.find_shard(id)?.0);
    let group = shared.find(id).or_else(of_shard);
    let group = group.ok_or(EngineError::NoSuchGroup(id))?;
    let raft = group.raft().cloned().ok_or(EngineError::NoSuchGroup(id))?;
    Ok((group, raft))
}

/// Builds a `NotLeader` error with a leader hint.
pub(super) fn not_leader(replica: &Replica) -> EngineError {
    let leader = replica.leadership.leader();
    EngineError::NotLeader {
        group: replica.id,
        leader: if leader == replica.node { 0 } else { leader },
    }
}

/// The error for an openraft core that has stopped.
pub(super) fn stopped(error: &impl ToString) -> EngineError {
    EngineError::StorageFailed(error.to_string())
}

/// Each member's match index. Empty unless this node is the leader.
pub(super) async fn matching(raft: &Raft) -> Result<BTreeMap<u64, u64>, EngineError> {
    // Metrics are published once per core loop iteration, so wait for one.
    let state = raft.with_raft_state(|_| ()).await;
    state.map_err(|error| stopped(&error))?;
    let metrics = raft.metrics();
    let metrics = openraft::async_runtime::watch::WatchReceiver::borrow_watched(&metrics).clone();
    let replication = metrics.replication.unwrap_or_default().into_iter();
    Ok(replication
        .filter_map(|(node, log_id)| Some((node, log_id?.index)))
        .collect())
}
