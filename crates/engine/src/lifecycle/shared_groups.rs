//! Adds shards to a shared group and removes them, through its log.

use std::sync::Arc;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::time::timeout;

use crate::entries::{encode_addition, encode_removal};
use crate::error::EngineError;
use crate::groups::{Group, wake_group};
use crate::lifecycle::leader::{not_leader, opened, stopped};
use crate::lifecycle::opening::check_group_number;
use crate::limits::MEMBERSHIP_WAIT;
use crate::node::Shared;
use crate::raft::{Commands, Raft, ShardSet};
use crate::shards::descriptor;

/// Bounds how far the uncommitted additions of former leaders can overfill a manifest.
const DESCRIPTOR_BYTES_MAX: usize = 8 * 1024;

fn shards_of(group: &Group) -> Result<&ShardSet, EngineError> {
    let not_shared = || EngineError::InvalidArgument(format!("group {} is not shared", group.id));
    group.replica.shared_shards().ok_or_else(not_shared)
}

pub(crate) async fn add_shard(
    shared: Arc<Shared>,
    id: u32,
    shard: u32,
    descriptor: Bytes,
) -> Result<(), EngineError> {
    check_group_number(shard)?;
    if !descriptor::is_shareable(&descriptor) || descriptor.len() > DESCRIPTOR_BYTES_MAX {
        return Err(EngineError::InvalidArgument(format!(
            "shard {shard} needs the descriptor of a persistent shard, of at most {DESCRIPTOR_BYTES_MAX} bytes"
        )));
    }
    let (group, raft) = opened(&shared, id)?;
    let shards = shards_of(&group)?;
    let add = async {
        let _adding = group.adding.lock().await;
        if shards.get(shard).is_some() || shards.was_removed(shard) {
            return Ok(());
        }
        let stored = shared.log(shard).state().descriptor;
        if stored.is_some_and(|it| it != descriptor::shard_files_of(id)) {
            return Err(EngineError::AlreadyAdded(shard));
        }
        if !shards.has_room_for(descriptor.len()) {
            return Err(EngineError::Overloaded(format!(
                "group {id} takes no further shards"
            )));
        }
        write(&group, &raft, encode_addition(shard, &descriptor)).await
    };
    within_limit(id, add).await?;
    match shards.get(shard) {
        Some(added) if added.descriptor == descriptor => Ok(()),
        Some(_) => Err(EngineError::AlreadyAdded(shard)),
        None => Err(EngineError::NoSuchGroup(shard)),
    }
}

pub(crate) async fn remove_shard(
    shared: Arc<Shared>,
    id: u32,
    shard: u32,
) -> Result<(), EngineError> {
    check_group_number(shard)?;
    let (group, raft) = opened(&shared, id)?;
    if shards_of(&group)?.was_removed(shard) {
        return Ok(());
    }
    within_limit(id, write(&group, &raft, encode_removal(shard))).await
}

async fn within_limit(
    id: u32,
    change: impl Future<Output = Result<(), EngineError>>,
) -> Result<(), EngineError> {
    let changed = timeout(MEMBERSHIP_WAIT, change).await;
    changed.map_err(|_| EngineError::TimedOut(format!("no quorum of group {id} answers")))?
}

/// Resolves once this node has applied the entry.
async fn write(group: &Arc<Group>, raft: &Raft, stored: Bytes) -> Result<(), EngineError> {
    wake_group(group).await;
    group.replica.quiescence.touch();
    match raft.client_write(Commands(stored)).await {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
            Err(not_leader(&group.replica))
        }
        Err(error) => Err(stopped(&error)),
    }
}
