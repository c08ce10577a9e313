//! Creates and opens groups. Operations are serialized per group.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_kv_journal::GroupLog;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::{EngineError, damaged};
use crate::groups::Group;
use crate::host::{Event, Lease};
use crate::lifecycle::bootstrap::{OpenMode, activate, bootstrap, is_empty};
use crate::lifecycle::closing::{close_to_reopen, stop};
use crate::lifecycle::listener::{GroupListener, insert_shard};
use crate::lifecycle::log_status;
use crate::lifecycle::removal::remove_if_orphaned;
use crate::lifecycle::snapshot_repair::repair_snapshot;
use crate::limits::{LEASE_SLOTS_MAX, READ_LEASE_LENGTH};
use crate::network::{LogId, Member, Response};
use crate::node::Shared;
use crate::raft::{
    LogStore, MemberRecord, Raft, RaftClientFactory, Removal, Replica, ReplicaParts, StateMachine,
    Vote, durable,
};

use crate::shards::descriptor::is_group;

pub(super) fn check_group_number(group: u32) -> Result<(), EngineError> {
    if group == 0 || group > i32::MAX as u32 {
        return Err(EngineError::InvalidArgument(format!(
            "{group} is not a valid group id"
        )));
    }
    Ok(())
}

/// Creates a group, or opens an existing one with the same descriptor.
pub(crate) async fn create(
    shared: Arc<Shared>,
    id: u32,
    descriptor: Bytes,
    opening: OpenMode,
) -> Result<u32, EngineError> {
    check_group_number(id)?;
    if !is_group(&descriptor) {
        return Err(EngineError::InvalidArgument(
            "the descriptor begins with a reserved byte".into(),
        ));
    }
    let _held = shared.locks.hold(id).await;
    shared.check_open()?;
    let log = shared.log_for(id, &descriptor)?;
    match log.state().descriptor {
        Some(stored) if stored != descriptor => return Err(EngineError::AlreadyAdded(id)),
        Some(_) => {}
        None => {
            let wanted = matches!(opening, OpenMode::Wanted);
            let was_removed = removal_of(&log)?.is_some_and(|removal| !removal.may_begin());
            if shared.gone.contains(id) || (was_removed && !wanted) {
                // Group ids are never reused, and only a leader can re-add a removed member.
                return Err(EngineError::NoSuchGroup(id));
            }
            if log.state().vote.is_none() && wanted {
                // Marks the replica as waiting for a leader, so that it never bootstraps itself.
                let nobody = MemberRecord::new(Vote::new(0, 0), None);
                let saved = durable(|done| log.save_vote(nobody.encode(), done)).await;
                saved.map_err(|error| EngineError::StorageFailed(error.to_string()))?;
            }
            save_descriptor(&log, descriptor).await?;
            shared.returned.lock().remove(&id);
        }
    }
    if let Some(group) = shared.find(id) {
        let waits = opening.bootstraps() && is_empty(&log)?;
        let stays = match (group.replica.is_bound(), opening.bound()) {
            (true, false) => true,
            (false, true) => false,
            (true, true) => !waits && group.replica.bind(),
            (false, false) => !waits,
        };
        if stays {
            return Ok(group.replica.lease.slot());
        }
        // It is open but unbound, or empty and waiting for a leader that will never come.
        close_to_reopen(&shared, id).await;
    }
    open_held(&shared, id, log, opening).await
}

/// Creates a group with these members, of which this node is one. `bound`: the host has its code.
pub(crate) async fn create_with(
    shared: Arc<Shared>,
    group: u32,
    descriptor: Bytes,
    members: Vec<Member>,
    bound: bool,
) -> Result<u32, EngineError> {
    let node = shared.identity.node;
    if !members.iter().any(|member| member.node == node) {
        let what = "a group must be created by one of its members";
        return Err(EngineError::InvalidArgument(what.into()));
    }
    let opening = OpenMode::Members { members, bound };
    let slot = create(shared.clone(), group, descriptor.clone(), opening).await?;
    if shared.find(group).is_some_and(|it| !it.replica.is_bound()) {
        shared
            .events
            .push(Event::MemberWanted { group, descriptor });
    }
    Ok(slot)
}

/// Creates an empty replica at a leader's request.
pub(crate) async fn create_requested(
    shared: Arc<Shared>,
    id: u32,
    membership: Option<LogId>,
    descriptor: Bytes,
) -> Result<(), EngineError> {
    let membership = membership.map(|membership| (membership.term, membership.index));
    if let Some(removal) = removal_of(&shared.log(id))?
        && !removal.may_return(membership)
    {
        return Err(EngineError::NoSuchGroup(id));
    }
    // Only the host opens stored groups.
    if shared.find(id).is_some() || shared.log(id).state().descriptor.is_some() {
        return Ok(());
    }
    create(shared.clone(), id, descriptor.clone(), OpenMode::Wanted).await?;
    let group = id;
    tracing::info!(group, "created a replica at the leader's request");
    shared
        .events
        .push(Event::MemberWanted { group, descriptor });
    Ok(())
}

async fn save_descriptor(log: &GroupLog, descriptor: Bytes) -> Result<(), EngineError> {
    let (sender, receiver) = oneshot::channel();
    log.save_descriptor(
        descriptor,
        Box::new(move |result| drop(sender.send(result))),
    );
    receiver
        .await
        .map_err(|_| EngineError::Closed)?
        .map_err(EngineError::from)
}

/// Opens a stored group.
pub(crate) async fn open(
    shared: Arc<Shared>,
    id: u32,
    opening: OpenMode,
) -> Result<u32, EngineError> {
    let _held = shared.locks.hold(id).await;
    shared.check_open()?;
    if shared.find(id).is_some() {
        return Err(EngineError::AlreadyAdded(id));
    }
    let log = shared.stored_log(id)?;
    open_held(&shared, id, log, opening).await
}

/// Binds the host's code to a group, opening or reopening it if necessary.
pub(crate) async fn bind(shared: Arc<Shared>, id: u32) -> Result<u32, EngineError> {
    let _held = shared.locks.hold(id).await;
    shared.check_open()?;
    let log = shared.stored_log(id)?;
    if let Some(group) = shared.find(id) {
        if group.replica.bind() {
            return Ok(group.replica.lease.slot());
        }
        // Reopening replays the snapshot and entries to the host.
        close_to_reopen(&shared, id).await;
    }
    open_held(&shared, id, log, OpenMode::Stored { bound: true }).await
}

/// The time until which a reopened replica withholds votes, because openraft forgets acknowledged
/// leases. It is known exactly if the group was open in this process. Otherwise any lease began
/// before the engine opened.
fn guarded_until(shared: &Shared, id: u32, log: &GroupLog) -> Result<Instant, EngineError> {
    let record = MemberRecord::of(&log.state()).map_err(damaged)?;
    let unguarded = shared.options.world.injected_bugs().forgets_vote_lease;
    if unguarded || record.is_none_or(|record| record.vote.leader_id().term == 0) {
        return Ok(Instant::now());
    }
    let promised = shared.opened.lock().get(&id).copied();
    // The previous process may have granted read leases under a longer election timeout.
    let longest_lease = shared.election_timeout().max(READ_LEASE_LENGTH);
    Ok(promised.unwrap_or(shared.clock.opened + longest_lease))
}

async fn open_held(
    shared: &Arc<Shared>,
    id: u32,
    log: GroupLog,
    opening: OpenMode,
) -> Result<u32, EngineError> {
    repair_snapshot(shared, id, &log).await?;
    let bootstrapped = bootstrap(shared, &log, &opening).await?;
    let guarded_until = guarded_until(shared, id, &log)?;
    let lease = Lease::take(shared.identity.node, shared.clock).ok_or_else(|| {
        EngineError::Overloaded(format!("{LEASE_SLOTS_MAX} groups are open in this process"))
    })?;
    // The host starts from scratch, so events from before the reopen are stale.
    shared.events.forget(id);
    if opening.bound() {
        shared.events.push(Event::Bound { group: id });
    }
    let replica = Replica::new(ReplicaParts {
        journal: shared.journal.clone(),
        id,
        node: shared.identity.node,
        bound: opening.bound(),
        log,
        lease,
        events: shared.events.clone(),
        counters: shared.counters.clone(),
        world: shared.options.world.clone(),
        memory: shared.memory.clone(),
        quiescence_version: shared.quiescer.version.clone(),
        snapshot_log_bytes_min: shared.options.snapshot_log_bytes_min,
        election_timeout: shared.election_timeout(),
        guarded_until,
    });
    let group = Arc::new(Group::new(Arc::new(replica.map_err(damaged)?)));
    group.replica.listen(GroupListener::new(shared, &group));
    // From here on, host replies and engine shutdown can find the group.
    shared.insert_group(&group)?;
    if group.replica.shards.is_none() {
        shared.insert_endpoint(&group, None);
    }
    for shard in group.replica.all_shards() {
        insert_shard(shared, &group, &shard);
    }
    shared.apply_timeout_override(&group.replica);
    match start(shared, &group, bootstrapped).await {
        Ok(ended) => {
            shared.running.lock().insert(id, ended);
            Ok(group.replica.lease.slot())
        }
        Err((error, ended)) => {
            stop(shared, group, ended).await;
            Err(shared.failure().unwrap_or(error))
        }
    }
}

async fn start(
    shared: &Arc<Shared>,
    group: &Arc<Group>,
    bootstrapped: bool,
) -> Result<oneshot::Receiver<()>, (EngineError, oneshot::Receiver<()>)> {
    let replica = &group.replica;
    let (machine, ended) = StateMachine::new(replica.clone(), shared.snapshot_scheduler.clone());
    let led = async {
        let raft = run(shared, group, machine).await?;
        group.set_raft(raft.clone());
        activate(shared, group, &raft, bootstrapped).await?;
        if replica.members.lock().members().is_empty() {
            remove_if_orphaned(shared, group);
        }
        log_status::resolve_doubt(shared, group);
        shared.proposer.group_started(group);
        Ok(())
    };
    match led.await {
        Ok(()) => Ok(ended),
        Err(error) => Err((error, ended)),
    }
}

async fn run(
    shared: &Arc<Shared>,
    group: &Arc<Group>,
    machine: StateMachine,
) -> Result<Raft, EngineError> {
    let store = LogStore::new(group.replica.clone());
    let prompt_commit = Duration::from_millis(shared.options.prompt_commit_ms);
    let network =
        RaftClientFactory::new(group.replica.clone(), shared.links.clone(), prompt_commit);
    let raft = Raft::new(
        shared.identity.node,
        shared.config.clone(),
        network,
        store,
        machine,
    )
    .await;
    raft.map_err(|error| EngineError::StorageFailed(format!("group {}: {error}", group.id)))
}

/// Why the local replica was removed, or `None` if it exists or never did.
fn removal_of(log: &GroupLog) -> Result<Option<Removal>, EngineError> {
    let state = log.state();
    if state.descriptor.is_some() {
        return Ok(None);
    }
    let record = MemberRecord::of(&state).map_err(damaged)?;
    Ok(record.and_then(|record| record.removal))
}

/// The response for a group that is not open on this node.
pub(crate) fn unknown_group_response(shared: &Shared, group: u32) -> Response {
    let log = shared.log(group);
    if shared.gone.contains(group) && log.state().descriptor.is_none() {
        return Response::GroupRemoved { membership: None };
    }
    match removal_of(&log).ok().flatten() {
        Some(Removal::Gone) => Response::GroupRemoved { membership: None },
        _ => Response::UnknownGroup,
    }
}
