//! Group status and membership changes. A leader transfers leadership before it is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use tokio::time::{Instant, sleep, timeout};

use crate::error::EngineError;
use crate::groups::wake_group;
use crate::lifecycle::leader::{matching, not_leader, opened, stopped};
use crate::lifecycle::reads::confirm_lead;
use crate::lifecycle::transfer::{TransferTarget, most_advanced, transfer_leader};
use crate::limits::{MEMBERSHIP_WAIT, PROGRESS_INTERVAL};
use crate::network::Member;
use crate::node::Shared;
use crate::raft::{Damaged, Raft, Replica, TypeConfig};
use crate::world::ReadLeaseGuard;

/// A node's role in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The leader.
    Leader,
    /// A voter other than the leader.
    Follower,
    /// A non-voting member.
    Learner,
}

/// A member of a group as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member.
    pub member: Member,
    /// Whether it is a voter.
    pub voter: bool,
    /// Its match index, known only on the leader.
    pub matching: Option<u64>,
    /// Whether it has nearly the whole log.
    pub caught_up: bool,
}

/// This node's view of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// This node's role.
    pub role: Role,
    /// The term.
    pub term: u64,
    /// The leader, or 0 if unknown.
    pub leader: u64,
    /// The members.
    pub members: Vec<MemberStatus>,
    /// The voter sets; two during joint consensus.
    pub voter_sets: Vec<Vec<u64>>,
    /// Index of the last entry of this node's log.
    pub last_index: u64,
    /// Term of the last entry of this node's log; 0 where it is empty.
    pub last_term: u64,
    /// The host has the group's code.
    pub bound: bool,
}

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

fn write_error(replica: &Replica, error: &WriteError) -> EngineError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => not_leader(replica),
        RaftError::APIError(error) => EngineError::InvalidArgument(error.to_string()),
        RaftError::Fatal(error) => EngineError::StorageFailed(error.to_string()),
    }
}

pub(crate) async fn status(shared: Arc<Shared>, id: u32) -> Result<GroupStatus, EngineError> {
    let (group, raft) = opened(&shared, id)?;
    let replica = &group.replica;
    let last = raft.with_raft_state(|state| state.log_ids.last().copied());
    let last = last.await.map_err(|error| stopped(&error))?;
    let leads = replica.lease.leading_term().is_some();
    let matching = if leads {
        matching(&raft).await?
    } else {
        BTreeMap::new()
    };
    let (all, sets) = {
        let members = replica.members.lock();
        (members.members(), members.voter_sets())
    };
    let votes = |node: u64| sets.iter().any(|voters| voters.contains(&node));
    let members = all.into_iter().map(|member| MemberStatus {
        caught_up: replica.is_caught_up(member.node, matching.get(&member.node).copied()),
        voter: votes(member.node),
        matching: matching.get(&member.node).copied(),
        member,
    });
    Ok(GroupStatus {
        role: if leads {
            Role::Leader
        } else if votes(replica.node) {
            Role::Follower
        } else {
            Role::Learner
        },
        term: replica.leadership.term(),
        leader: replica.leadership.leader(),
        members: members.collect(),
        voter_sets: sets.clone(),
        last_index: replica.log.state().next_index.saturating_sub(1),
        last_term: last.map_or(0, |last| last.leader_id.term),
        bound: replica.is_bound()
            && (shared.find_shard(id)).is_none_or(|(_, it)| it.is_bound.load(Ordering::SeqCst)),
    })
}

/// Adds a learner without waiting for it to catch up.
pub(crate) async fn add_learner(
    shared: Arc<Shared>,
    id: u32,
    member: Member,
) -> Result<(), EngineError> {
    let (group, raft) = opened(&shared, id)?;
    let replica = &group.replica;
    wake_group(&group).await;
    let _changing = group.changing.lock().await;
    wait_for_first_commit(replica, &raft).await?;
    let node = BasicNode::new(member.address);
    let added = raft.add_learner(member.node, node, false).await;
    added.map_err(|error| write_error(replica, &error))?;
    tracing::info!(group = id, member = member.node, "added a member");
    Ok(())
}

/// Waits until a member has caught up with the leader's log.
pub(crate) async fn wait_for_member(
    shared: Arc<Shared>,
    id: u32,
    node: u64,
) -> Result<(), EngineError> {
    let (group, raft) = opened(&shared, id)?;
    let replica = &group.replica;
    wake_group(&group).await;
    let end = Instant::now() + MEMBERSHIP_WAIT;
    while Instant::now() < end {
        if replica.lease.leading_term().is_none() {
            return Err(not_leader(replica));
        }
        let matching = matching(&raft).await?.get(&node).copied();
        if replica.is_caught_up(node, matching) {
            return Ok(());
        }
        sleep(PROGRESS_INTERVAL).await;
    }
    Err(EngineError::TimedOut(format!(
        "node {node} has not caught up with group {id}"
    )))
}

/// Sets the voters and learners and removes all other members. A leader outside `voters` transfers
/// leadership and returns `NotLeader`, so that the caller retries there.
pub(crate) async fn change_members(
    shared: Arc<Shared>,
    id: u32,
    voters: BTreeSet<u64>,
    learners: BTreeSet<u64>,
) -> Result<(), EngineError> {
    let (group, raft) = opened(&shared, id)?;
    let replica = &group.replica;
    wake_group(&group).await;
    if voters.is_empty() || !voters.is_disjoint(&learners) {
        let what = "a group needs at least one voter, and a voter cannot also be a learner";
        return Err(EngineError::InvalidArgument(what.into()));
    }
    let changing = group.changing.lock().await;
    let before = replica.members.lock().members();
    let known = |node: &u64| before.iter().any(|member| member.node == *node);
    if let Some(stranger) = voters.union(&learners).find(|node| !known(node)) {
        let what = format!("node {stranger} is not yet a member of group {id}");
        return Err(EngineError::InvalidArgument(what));
    }
    if !voters.contains(&replica.node) && !shared.options.world.injected_bugs().removes_leader {
        let mut with_leader = voters.clone();
        with_leader.insert(replica.node);
        replace_voters(&shared, replica, &raft, with_leader).await?;
        let transferee = most_advanced(replica, &raft, &voters).await?;
        drop(changing);
        transfer_leader(shared, id, transferee, TransferTarget::Ready).await?;
        return Err(not_leader(replica));
    }
    let replaced = replace_voters(&shared, replica, &raft, voters.clone()).await?;
    let stays = |node: &u64| voters.contains(node) || learners.contains(node);
    let nodes = before.iter().map(|member| member.node);
    let leaving: BTreeSet<u64> = nodes.filter(|node| !stays(node)).collect();
    if leaving.is_empty() {
        if replaced {
            return Ok(());
        }
        // Nothing to change locally, but a newer leader may have a different membership.
        let confirmed = timeout(MEMBERSHIP_WAIT, confirm_lead(replica, &raft)).await;
        return confirmed
            .unwrap_or_else(|_| Err(not_leader(replica)))
            .map(drop);
    }
    change(replica, &raft, ChangeMembers::RemoveNodes(leaving.clone())).await?;
    tracing::info!(group = id, members = ?leaving, "removed members");
    let membership = replica.membership();
    // This node is among them only with the injected bug `removes_leader`.
    let left = before
        .iter()
        .filter(|member| member.node != replica.node && leaving.contains(&member.node));
    left.for_each(|member| shared.links.notify_removed(id, member, membership));
    Ok(())
}

/// Replaces the voters by joint consensus, demoting former voters to learners. Returns whether
/// anything changed. Fails unless a majority of the new voters responds, because otherwise not even
/// a rollback could commit.
async fn replace_voters(
    shared: &Shared,
    replica: &Arc<Replica>,
    raft: &Raft,
    voters: BTreeSet<u64>,
) -> Result<bool, EngineError> {
    let sets = replica.members.lock().voter_sets();
    let now: BTreeSet<u64> = sets.iter().flatten().copied().collect();
    if sets.len() == 1 && now == voters {
        return Ok(false);
    }
    let majority = || wait_for_majority(replica, raft, &voters, shared.election_timeout());
    majority().await?;
    if voters.len() < now.len() && replica.shards.is_some() {
        check_intact(replica).await?;
        majority().await?;
    }
    // A new voter may just have been declared lost. After this check, a recovery sees it in the
    // membership.
    for node in voters.difference(&now) {
        shared.check_not_lost(*node)?;
    }
    let said = format!("{voters:?}");
    change(replica, raft, ChangeMembers::ReplaceAllVoters(voters)).await?;
    tracing::info!(group = replica.id, voters = said, "changed the voters");
    Ok(true)
}

/// Verifies the leader's copy by reading its whole snapshot.
async fn check_intact(replica: &Arc<Replica>) -> Result<(), EngineError> {
    if replica.scrub_all().await? && replica.damaged() != Some(Damaged::State) {
        return Ok(());
    }
    Err(EngineError::DataCorrupted(format!(
        "group {} is damaged at its leader: a departing voter may have the last intact replica",
        replica.id
    )))
}

async fn wait_for_majority(
    replica: &Replica,
    raft: &Raft,
    voters: &BTreeSet<u64>,
    at_most: Duration,
) -> Result<(), EngineError> {
    let (asked, end) = (replica.lease.now(), Instant::now() + at_most);
    let beat = raft.trigger().heartbeat().await;
    beat.map_err(|error| stopped(&error))?;
    let answers = |node: &&u64| **node == replica.node || replica.lease.heard_since(**node, asked);
    while voters.iter().filter(answers).count() * 2 <= voters.len() {
        if replica.lease.leading_term().is_none() {
            return Err(not_leader(replica));
        }
        if Instant::now() >= end {
            let what = format!(
                "most of the nodes {voters:?} do not answer group {}",
                replica.id
            );
            return Err(EngineError::TimedOut(what));
        }
        sleep(PROGRESS_INTERVAL).await;
    }
    Ok(())
}

/// A new leader must commit an entry of its own term before changing the membership.
async fn wait_for_first_commit(replica: &Replica, raft: &Raft) -> Result<(), EngineError> {
    let end = Instant::now() + MEMBERSHIP_WAIT;
    while replica.lease.leading_term().is_some() && Instant::now() < end {
        let has_committed = raft.with_raft_state(|state| {
            let committed = state.cluster_committed();
            committed.is_some_and(|it| it.leader_id == *state.vote_ref().leader_id())
        });
        if has_committed.await.map_err(|error| stopped(&error))? {
            return Ok(());
        }
        sleep(PROGRESS_INTERVAL).await;
    }
    Err(not_leader(replica))
}

/// Former voters remain as learners unless removed explicitly.
async fn change(
    replica: &Replica,
    raft: &Raft,
    change: ChangeMembers<u64, BasicNode>,
) -> Result<(), EngineError> {
    wait_for_first_commit(replica, raft).await?;
    // New voters have promised nothing, and a sole voter commits without acknowledgements.
    let grants = &replica.read_grants;
    let _revoked = grants.revoke(ReadLeaseGuard::MembershipRevocation).await;
    let changed = raft.change_membership(change, true).await;
    changed.map_err(|error| write_error(replica, &error))?;
    Ok(())
}
