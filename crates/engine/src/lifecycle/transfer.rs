//! Handing the leadership of a group to another voter.
//!
//! A leader ends its lease before anything lets another node lead.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use tokio::time::{Instant, sleep, timeout};

use crate::error::EngineError;
use crate::groups::wake_group;
use crate::lifecycle::leader::{matching, not_leader, opened, stopped};
use crate::limits::{LEVEL_WAIT, MEMBERSHIP_WAIT, PROGRESS_INTERVAL};
use crate::network::method;
use crate::node::{DiskState, Shared};
use crate::raft::{Raft, Replica};

/// What a member answers that is asked whether it could lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    CannotLead = 0,
    CouldLead = 1,
    /// Its program's event loop stands still.
    StandsStill = 2,
}

/// When a member that could lead would serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Serves {
    AtOnce,
    /// At once, and no better than this node, whose disk is slow.
    NoBetter,
    /// At once, and from as far as this node.
    AsFar,
    /// Once it has applied what its log has, is rebuilt, or has a disk or a network that keeps up as this node's does.
    Later,
}

impl Serves {
    fn of(is_level: bool, its: DiskState, own: DiskState) -> Self {
        if !is_level || (its >= DiskState::Slow && own < its) {
            Self::Later
        } else if own == DiskState::Slow && its != DiskState::Quick {
            Self::NoBetter
        } else {
            Self::AtOnce
        }
    }

    /// The same by whether it is far from the majority, and this node. Earlier releases do not say, and would hand back.
    fn by_distance(self, its: Option<bool>, own: bool) -> Self {
        match (self, its, own) {
            (_, Some(true), false) => Self::Later,
            (Self::AtOnce, Some(true) | None, true) => Self::AsFar,
            _ => self,
        }
    }
}

/// Who may take over from a leader that has the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Heir {
    WithCode,
    Any,
}

/// The one of these voters that has most of the log.
pub(super) async fn most_advanced(
    replica: &Replica,
    raft: &Raft,
    among: &BTreeSet<u64>,
) -> Result<u64, EngineError> {
    let matching = matching(raft).await?.into_iter();
    let candidates = matching.filter(|(node, _)| among.contains(node));
    let best = candidates.max_by_key(|(_, index)| *index);
    best.map(|(node, _)| node)
        .ok_or(EngineError::NoLeader(replica.id))
}

/// Hands leadership to a voter, once its log is this leader's; returns when it leads.
pub(crate) async fn transfer_leader(
    shared: Arc<Shared>,
    id: u32,
    to: u64,
    heir: Heir,
) -> Result<(), EngineError> {
    let (group, raft) = opened(&shared, id)?;
    let replica = &group.replica;
    wake_group(&group).await;
    if replica.lease.leading_term().is_none() {
        return Err(not_leader(replica));
    }
    if to == replica.node {
        return Ok(());
    }
    let _changing = group.changing.lock().await;
    let votes = |node| {
        let sets = replica.members.lock().voter_sets();
        sets.iter().any(|voters| voters.contains(&node))
    };
    if !votes(to) {
        let what = format!("node {to} is no voter of group {id}");
        return Err(EngineError::InvalidArgument(what));
    }
    wait_until_matching(replica, &raft, to).await?;
    // Any voter is as good as a leader without the code.
    if replica.is_bound() && heir == Heir::WithCode {
        wait_until_level(&shared, replica, to).await?;
    }
    tracing::info!(group = id, to, "hands leadership over");
    // From here on it answers nothing by itself: the other may lead at once.
    if !shared.options.world.traps().keeps_lease_at_transfer {
        replica.lease.withhold(to);
    }
    let transferred = raft.trigger().transfer_leader(to).await;
    transferred.map_err(|error| stopped(&error))?;
    let moved = timeout(MEMBERSHIP_WAIT, replica.leadership.wait_for_another()).await;
    moved.map_err(|_| EngineError::TimedOut(format!("node {to} does not lead group {id} yet")))
}

/// The other voters that have nearly all of the log, those that have most of it first.
pub(crate) async fn voters_by_progress(
    replica: &Replica,
    raft: &Raft,
) -> Result<Vec<u64>, EngineError> {
    let sets = replica.members.lock().voter_sets();
    let near = |node: &u64, index: u64| {
        *node != replica.node
            && replica.is_near(*node, Some(index))
            && sets.iter().all(|voters| voters.contains(node))
    };
    let matching = matching(raft).await?.into_iter();
    let mut voters: Vec<(u64, u64)> = matching
        .filter(|(node, index)| near(node, *index))
        .collect();
    voters.sort_by_key(|(_, index)| std::cmp::Reverse(*index));
    Ok(voters.into_iter().map(|(node, _)| node).collect())
}

/// Waits until a member answers now, and has nearly all of the log.
async fn wait_until_matching(replica: &Replica, raft: &Raft, to: u64) -> Result<(), EngineError> {
    let end = Instant::now() + MEMBERSHIP_WAIT;
    let asked = replica.lease.now();
    let beat = raft.trigger().heartbeat().await;
    beat.map_err(|error| stopped(&error))?;
    while Instant::now() < end {
        if replica.lease.leading_term().is_none() {
            return Err(not_leader(replica));
        }
        let matching = matching(raft).await?.get(&to).copied();
        if replica.is_near(to, matching) && replica.lease.heard_since(to, asked) {
            return Ok(());
        }
        sleep(PROGRESS_INTERVAL).await;
    }
    let what = format!("node {to} does not answer for group {}", replica.id);
    Err(EngineError::TimedOut(what))
}

/// Waits a little until a member could lead, and would serve at once.
async fn wait_until_level(shared: &Shared, replica: &Replica, to: u64) -> Result<(), EngineError> {
    let end = Instant::now() + LEVEL_WAIT;
    while check_could_lead(shared, replica, to).await? == Serves::Later {
        if Instant::now() >= end {
            let what = format!(
                "node {to} has not caught up with group {}, or its disk or network is slow",
                replica.id
            );
            return Err(EngineError::TimedOut(what));
        }
        sleep(PROGRESS_INTERVAL).await;
    }
    Ok(())
}

/// Asks a member whether it would take the group over. One that was started anew may not have the
/// code yet; a transfer that it refuses would leave the group without a leader for a lease.
pub(crate) async fn check_could_lead(
    shared: &Shared,
    replica: &Replica,
    to: u64,
) -> Result<Serves, EngineError> {
    let others = replica.other_members();
    let Some(member) = others.into_iter().find(|member| member.node == to) else {
        return Err(not_leader(replica));
    };
    let mut asked = BytesMut::from(&replica.id.to_le_bytes()[..]);
    asked.put_u8(u8::from(shared.host_stands_still()));
    let answer = shared
        .links
        .call(&member, method::COULD_LEAD, asked.freeze());
    match timeout(MEMBERSHIP_WAIT, answer).await {
        Ok(Ok(answer)) if answer.first() == Some(&(Readiness::CouldLead as u8)) => {
            let disk = DiskState::told(answer.get(2).copied());
            let serves = Serves::of(answer.get(1) != Some(&1), disk, *shared.disk.lock());
            Ok(serves.by_distance(answer.get(3).map(|it| *it == 1), shared.is_far(replica)))
        }
        Ok(Ok(answer)) if answer.first() == Some(&(Readiness::StandsStill as u8)) => {
            Err(EngineError::TimedOut(format!(
                "node {to} cannot lead group {}: its program's event loop stands still",
                replica.id
            )))
        }
        Ok(Ok(_)) => Err(EngineError::TimedOut(format!(
            "node {to} cannot lead group {} yet",
            replica.id
        ))),
        Ok(Err(_)) | Err(_) => Err(EngineError::TimedOut(format!(
            "node {to} does not say whether it can lead group {}",
            replica.id
        ))),
    }
}

/// Whether this node's member of a group could lead it, which another node asks before a transfer.
pub(crate) fn readiness(shared: &Shared, id: u32) -> Readiness {
    if shared.host_stands_still() {
        return Readiness::StandsStill;
    }
    if *shared.disk.lock() == DiskState::Behind {
        return Readiness::CannotLead;
    }
    match shared.find(id) {
        Some(group) if group.replica.is_bound() && group.raft().is_some() => Readiness::CouldLead,
        _ => Readiness::CannotLead,
    }
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Behind, Busy, Quick, Slow};
    use super::Serves::{self, AsFar, AtOnce, Later, NoBetter};

    #[test]
    fn distance_counts_only_beside_a_nearer_one() {
        let heirs = |own| [Some(false), Some(true), None].map(|its| AtOnce.by_distance(its, own));
        assert_eq!(heirs(false), [AtOnce, Later, AtOnce]);
        assert_eq!(heirs(true), [AtOnce, AsFar, AsFar]);
    }

    #[test]
    fn a_slow_disk_counts_only_beside_a_better_one() {
        let heirs = |own| [Quick, Busy, Slow].map(|its| Serves::of(true, its, own));
        assert_eq!(heirs(Quick), [AtOnce, AtOnce, Later]);
        assert_eq!(heirs(Busy), [AtOnce, AtOnce, Later]);
        assert_eq!(heirs(Slow), [AtOnce, NoBetter, NoBetter]);
        assert_eq!(heirs(Behind), [AtOnce; 3]);
    }
}
