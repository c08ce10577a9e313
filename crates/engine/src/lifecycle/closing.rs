//! Closes and removes groups, under the same per-group lock as opening.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::error::{EngineError, damaged};
use crate::groups::Group;
use crate::host::Reason;
use crate::lifecycle::bootstrap::is_empty;
use crate::node::Shared;
use crate::raft::{MemberRecord, Removal, Vote, durable, last_log_id, shard_files};
use crate::shards::descriptor::is_shared;
use crate::world::ReadLeaseGuard;

/// How long closing waits for in-flight commands.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// Minimum quorum silence after which a closing node stops waiting for commands.
const CLOSE_SILENCE: Duration = Duration::from_secs(1);

/// How long closing waits for a group's tasks to end.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// Closes a group; nothing happens when it is not open.
pub(crate) async fn close(shared: Arc<Shared>, id: u32) -> Result<(), EngineError> {
    let _held = shared.locks.hold(id).await;
    close_held(&shared, id).await;
    Ok(())
}

async fn close_held(shared: &Arc<Shared>, id: u32) {
    let Some(group) = shared.find(id) else { return };
    let Some(ended) = shared.running.lock().remove(&id) else {
        return;
    };
    group.endpoints().iter().for_each(|it| it.queue.close());
    // Commands forwarded by a failed replica may need that same replica to commit.
    let needs_reopen = group.replica.needs_reopen.load(Ordering::SeqCst);
    if shared.proposer.failure().is_none() && !needs_reopen {
        // Commands that take longer are refused with an unknown outcome.
        drop(timeout(CLOSE_WAIT, settle(shared, &group)).await);
    }
    stop(shared, group, ended).await;
}

/// Waits for in-flight commands. A closing node stops waiting when the quorum is gone, as in a full
/// cluster shutdown.
async fn settle(shared: &Shared, group: &Group) {
    let lease = &group.replica.lease;
    let silence = CLOSE_SILENCE.max(shared.election_timeout());
    loop {
        let since = lease.now();
        let endpoints = group.endpoints();
        if timeout(
            silence,
            join_all(endpoints.iter().map(|it| it.queue.wait_until_settled())),
        )
        .await
        .is_ok()
        {
            return;
        }
        let answers =
            |voter: &&u64| **voter == shared.identity.node || lease.heard_since(**voter, since);
        let is_silent =
            |voters: &Vec<u64>| voters.iter().filter(answers).count() * 2 <= voters.len();
        let sets = group.replica.members.lock().voter_sets();
        if shared.closing.load(Ordering::SeqCst) && sets.iter().any(is_silent) {
            return;
        }
    }
}

/// Stops a group without waiting for in-flight commands.
pub(crate) async fn kill(shared: &Arc<Shared>, id: u32) {
    let Some(group) = shared.find(id) else { return };
    let Some(ended) = shared.running.lock().remove(&id) else {
        return;
    };
    group.endpoints().iter().for_each(|it| it.queue.close());
    stop(shared, group, ended).await;
}

/// Closes a group for an immediate reopen. Queued commands get a retryable refusal.
pub(crate) async fn close_to_reopen(shared: &Arc<Shared>, id: u32) {
    let Some(group) = shared.find(id) else { return };
    let Some(ended) = shared.running.lock().remove(&id) else {
        return;
    };
    for endpoint in group.endpoints() {
        shared
            .proposer
            .refuse_pending(&endpoint.queue, Reason::NotLeader);
    }
    stop(shared, group, ended).await;
}

/// Stops a group and waits for its state machine to be dropped.
pub(crate) async fn stop(shared: &Arc<Shared>, group: Arc<Group>, ended: oneshot::Receiver<()>) {
    group.replica.halt();
    group
        .endpoints()
        .iter()
        .for_each(|it| shared.renewer.withdraw(it.id));
    if let Some(raft) = group.raft()
        && timeout(STOP_WAIT, raft.shutdown()).await.is_err()
    {
        tracing::warn!(group = group.id, "the group has not stopped in time");
    }
    // Final, because the replica no longer acknowledges anything.
    let promised = group.replica.promised_until();
    shared.opened.lock().insert(group.id, promised);
    if let Some(left) = group.replica.read_grants.remaining_for_clients()
        && (shared.options.world.injected_bugs()).has(ReadLeaseGuard::ReopenWait)
    {
        shared.granted_leases.closed(group.id, left);
    }
    // The channel closes when the state machine is dropped.
    if timeout(STOP_WAIT, ended).await.is_err() {
        tracing::warn!(
            group = group.id,
            "the group's state machine has not stopped in time"
        );
    }
    let failed = shared.proposer.failure().is_some();
    let reason = if failed {
        Reason::StorageFailed
    } else {
        Reason::Closed
    };
    group.replica.all_shards().iter().for_each(|it| it.close());
    for endpoint in group.endpoints() {
        shared.remove_endpoint(&endpoint, reason);
    }
    shared.remove_group(group.id);
}

/// Closes a permanently removed group and deletes its data.
pub(crate) async fn remove(shared: Arc<Shared>, id: u32) -> Result<(), EngineError> {
    let _held = shared.locks.hold(id).await;
    shared.check_open()?;
    close_held(&shared, id).await;
    if shared.stored_log(id).is_err() {
        return Ok(());
    }
    delete(&shared, id, Removal::Gone).await
}

/// Deletes a closed group's data, keeping its vote and log end as a tombstone.
pub(crate) async fn delete(
    shared: &Arc<Shared>,
    id: u32,
    removal: Removal,
) -> Result<(), EngineError> {
    shared.returned.lock().remove(&id);
    let log = shared.log(id);
    let state = log.state();
    let failed = |error: std::io::Error| shared.storage_error(error);
    let record = MemberRecord::of(&state).map_err(damaged)?;
    let vote = record
        .as_ref()
        .map_or_else(|| Vote::new(0, 0), |it| it.vote);
    let voted = vote.leader_id().term > 0;
    let promised = removal == Removal::Gone || voted || !is_empty(&log)?;
    if state.descriptor.as_deref().is_some_and(is_shared) {
        // The journal keeps the order, so no shard's files outlive their group.
        shard_files(&shared.journal, id).for_each(|it| it.remove(Box::new(drop)));
    }
    if shared.gone.contains(id) || !promised {
        // No tombstone is needed: the group cannot return, or the replica promised nothing.
        return durable(|done| log.remove(done)).await.map_err(failed);
    }
    let last_log = last_log_id(&log).await.map_err(damaged)?;
    let remains = MemberRecord {
        vote,
        // A replica removed again before catching up keeps its earlier promise.
        promised_log_end: last_log.max(record.and_then(|it| it.promised_log_end)),
        removal: Some(removal),
    };
    let removed = durable(|done| log.remove_keeping_vote(remains.encode(), done)).await;
    removed.map_err(failed)
}
