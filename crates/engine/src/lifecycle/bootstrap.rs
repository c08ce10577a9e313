//! Bootstraps a group's initial membership.
//!
//! A group is bootstrapped only at the host's request, and only if this node has never held one of
//! its entries. An earlier vote is allowed and stays binding: a creator may die before replicating
//! anything. Several nodes may bootstrap with the same voters, because any leader needs a majority
//! of them. Opening a stored group never bootstraps it, since that may be another node's job.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use openraft::BasicNode;
use openraft::impls::leader_id_adv::LeaderId;
use raft_kv_journal::GroupLog;
use tokio::time::{Instant, sleep_until, timeout};

use crate::error::{EngineError, damaged};
use crate::groups::Group;
use crate::limits::ELECTION_SPREAD_DIVISOR;
use crate::network::Member;
use crate::node::Shared;
use crate::raft::election::in_doubt::is_in_doubt;
use crate::raft::storage::codec::encode_entry;
use crate::raft::{
    Entry, LogId, MemberRecord, Membership, Payload, Raft, Replica, durable, is_older,
};
use crate::world::ReadLeaseGuard;

/// How long opening a group waits for this node to lead it.
const LEAD_WAIT: Duration = Duration::from_secs(10);

/// How a group is opened.
#[derive(Clone, Debug)]
pub(crate) enum OpenMode {
    /// With this node as its only member, if it has none yet.
    Alone,
    /// With these members, if it has none yet.
    Members { members: Vec<Member>, bound: bool },
    /// As an empty replica requested by a leader.
    Wanted,
    /// As it was stored.
    Stored { bound: bool },
}

impl OpenMode {
    /// Whether the host has its code.
    pub(crate) fn bound(&self) -> bool {
        match self {
            OpenMode::Alone => true,
            OpenMode::Wanted => false,
            OpenMode::Members { bound, .. } | OpenMode::Stored { bound } => *bound,
        }
    }

    /// Whether this mode bootstraps an empty group.
    pub(crate) fn bootstraps(&self) -> bool {
        matches!(self, OpenMode::Alone | OpenMode::Members { .. })
    }
}

/// Whether this node has never stored or acknowledged an entry of the group.
pub(crate) fn is_empty(log: &GroupLog) -> Result<bool, EngineError> {
    let state = log.state();
    let record = MemberRecord::of(&state).map_err(damaged)?;
    let promised = record.and_then(|it| it.promised_log_end);
    let empty = state.next_index == 0 && state.purged.is_none() && state.snapshot.is_none();
    Ok(empty && promised.is_none())
}

/// Writes the initial membership if the mode allows it and the log is empty. Returns whether it
/// did.
pub(crate) async fn bootstrap(
    shared: &Shared,
    log: &GroupLog,
    opening: &OpenMode,
) -> Result<bool, EngineError> {
    let Some(members) = first_members(shared, opening) else {
        return Ok(false);
    };
    if !is_empty(log)? {
        return Ok(false);
    }
    let voters = members.keys().copied().collect();
    write_members(shared, log, 0, voters, members).await?;
    Ok(true)
}

/// Appends a membership entry as if this node were the leader in `term`.
pub(crate) async fn write_members(
    shared: &Shared,
    log: &GroupLog,
    term: u64,
    voters: BTreeSet<u64>,
    members: BTreeMap<u64, BasicNode>,
) -> Result<u64, EngineError> {
    let membership = Membership::new(vec![voters], members)
        .map_err(|error| EngineError::InvalidArgument(error.to_string()))?;
    let node_id = shared.identity.node;
    let index = log.state().next_index;
    let entry = Entry {
        log_id: LogId {
            leader_id: LeaderId { term, node_id },
            index,
        },
        payload: Payload::Membership(membership),
    };
    durable(|done| log.append(index, vec![encode_entry(entry)], done))
        .await
        .map_err(|error| shared.storage_error(error))?;
    Ok(index)
}

/// Loads the membership, creates the other replicas of a newly bootstrapped group, and elects this
/// node if it is the only voter.
pub(crate) async fn activate(
    shared: &Shared,
    group: &Arc<Group>,
    raft: &Raft,
    bootstrapped: bool,
) -> Result<(), EngineError> {
    let failed = |error: String| EngineError::StorageFailed(format!("group {}: {error}", group.id));
    let replica = &group.replica;
    let restoring = replica.clone();
    // Runs in openraft's core, because a leader may be appending the first membership right now.
    let restored = raft
        .with_raft_state(move |state| {
            let members = &state.membership_state;
            restoring.restore_members(
                members.committed().as_ref().clone(),
                members.effective().as_ref().clone(),
            );
            let last = state.log_ids.last();
            last.map(|last| (last.leader_id.term, last.index))
        })
        .await;
    let last = restored.map_err(|error| failed(error.to_string()))?;
    if bootstrapped && !replica.is_sole_voter() {
        create_other_replicas(shared, replica).await;
        shared.timer.hurry(group);
    }
    // A re-added member replays the log from the start and may see an old membership in which it
    // was the only voter. Electing itself would conflict with committed entries.
    let is_behind = replica
        .promised_log_end()
        .is_some_and(|promised| !is_in_doubt(Some(promised)) && is_older(last, &promised));
    if !replica.is_sole_voter() || !replica.is_bound() || is_behind {
        return Ok(());
    }
    let leases_end = shared.granted_leases.end_of(group.id);
    let waits = (shared.options.world.injected_bugs()).has(ReadLeaseGuard::RestartWait);
    if waits && replica.shards.is_some() && leases_end > Instant::now() {
        sleep_until(leases_end).await;
    }
    raft.trigger()
        .elect(true)
        .await
        .map_err(|error| failed(error.to_string()))?;
    let led = timeout(LEAD_WAIT, replica.leadership.wait_to_lead(&replica.stop)).await;
    if replica.stop.load(Ordering::SeqCst) {
        return Err(EngineError::Closed);
    }
    led.map_err(|_| EngineError::NoLeader(group.id))
}

/// Creates the other replicas before the first election, since a node that does not know the group
/// cannot vote. Waits no longer than an election retry would take.
async fn create_other_replicas(shared: &Shared, replica: &Replica) {
    let Some(invitation) = replica.invitation() else {
        return;
    };
    let others = replica.other_members();
    let made = others
        .iter()
        .map(|member| shared.links.make_member(member, &invitation));
    let longest = shared.election_timeout() / ELECTION_SPREAD_DIVISOR;
    drop(timeout(longest, join_all(made)).await);
}

fn first_members(shared: &Shared, opening: &OpenMode) -> Option<BTreeMap<u64, BasicNode>> {
    match opening {
        OpenMode::Alone => Some(BTreeMap::from([(
            shared.identity.node,
            BasicNode::default(),
        )])),
        // The host may not know yet that a node is lost, and including it could prevent a quorum.
        OpenMode::Members { members, .. } => {
            let mut members = nodes(members);
            members.retain(|node, _| !shared.lost.contains(*node));
            Some(members)
        }
        OpenMode::Wanted | OpenMode::Stored { .. } => None,
    }
}

/// Converts members to openraft's representation.
pub(crate) fn nodes(members: &[Member]) -> BTreeMap<u64, BasicNode> {
    let node = |member: &Member| (member.node, BasicNode::new(member.address.clone()));
    members.iter().map(node).collect()
}
