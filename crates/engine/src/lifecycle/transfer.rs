//! Leadership transfer. The leader revokes its lease before another node can take over.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use tokio::time::{Instant, sleep, timeout};

use crate::error::EngineError;
use crate::groups::wake_group;
use crate::lifecycle::leader::{matching, not_leader, opened, stopped};
use crate::limits::{MEMBERSHIP_WAIT, PROGRESS_INTERVAL, TRANSFEREE_READY_WAIT};
use crate::network::method;
use crate::node::{DiskState, Shared};
use crate::raft::{Raft, Replica};
use crate::world::ReadLeaseGuard;

/// The first byte of a `COULD_LEAD` response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    CannotLead = 0,
    CouldLead = 1,
    /// The application's event loop is stalled.
    EventLoopStalled = 2,
}

/// How well a transferee would serve, relative to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fitness {
    Ready,
    /// Ready, but its disk is no improvement on this node's slow one.
    DiskNoBetter,
    /// Ready, but its quorum is as slow as this node's.
    NetworkNoBetter,
    /// It has apply lag, needs a rebuild, or has a worse disk or network than this node.
    NotReady,
}

impl Fitness {
    fn of(is_up_to_date: bool, its: DiskState, own: DiskState) -> Self {
        if !is_up_to_date || (its >= DiskState::Slow && own < its) {
            Self::NotReady
        } else if own == DiskState::Slow && its != DiskState::Healthy {
            Self::DiskNoBetter
        } else {
            Self::Ready
        }
    }

    /// Adjusts for whether each node has a slow quorum.
    fn with_latency(self, its: bool, own: bool) -> Self {
        match (self, its, own) {
            (_, true, false) => Self::NotReady,
            (Self::Ready, true, true) => Self::NetworkNoBetter,
            _ => self,
        }
    }
}

/// Which of a group's shards a transferee could serve, relative to this node. A shard that neither
/// can serve is no obstacle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShardCoverage {
    /// It lacks the module or the state of a shard that this node serves.
    Less,
    Same,
    More,
}

impl ShardCoverage {
    /// `its` is a [`served_list`]. A member of 0.5.0 sends none.
    fn of(mut its: &[u8], own: &[u32]) -> Self {
        let Ok(count) = its.try_get_u32_le() else {
            return Self::Same;
        };
        let served: BTreeSet<u32> = (0..count)
            .map_while(|_| its.try_get_u32_le().ok())
            .collect();
        match own.iter().all(|it| served.contains(it)) {
            false => Self::Less,
            true if served.len() > own.len() => Self::More,
            true => Self::Same,
        }
    }
}

/// The end of a `COULD_LEAD` response: the number of shards that a replica could serve, and their ids.
pub(crate) fn served_list(shards: &[u32]) -> impl Iterator<Item = u8> {
    let words = [shards.len() as u32]
        .into_iter()
        .chain(shards.iter().copied());
    words.flat_map(u32::to_le_bytes)
}

/// A member that could lead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transferee {
    pub(crate) fitness: Fitness,
    pub(crate) shards: ShardCoverage,
}

impl Transferee {
    /// Whether it would serve worse than this node, at least for now.
    pub(crate) fn is_worse(self) -> bool {
        self.fitness == Fitness::NotReady || self.shards == ShardCoverage::Less
    }
}

/// Which voters may take over from a bound leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferTarget {
    Ready,
    Any,
}

/// The voter in `among` with the highest match index.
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

/// Transfers leadership once the voter has caught up, and waits for the new leader.
pub(crate) async fn transfer_leader(
    shared: Arc<Shared>,
    id: u32,
    to: u64,
    transferee: TransferTarget,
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
        let what = format!("node {to} is not a voter of group {id}");
        return Err(EngineError::InvalidArgument(what));
    }
    wait_until_matching(replica, &raft, to).await?;
    // Any voter is as good as an unbound leader.
    if replica.is_bound() && transferee == TransferTarget::Ready {
        wait_until_ready(&shared, replica, to).await?;
    }
    let grants = &replica.read_grants;
    let _revoked = grants.revoke(ReadLeaseGuard::TransferRevocation).await;
    tracing::info!(group = id, to, "transferring leadership");
    // Stop serving lease reads first: the transferee may win immediately.
    if !shared.options.world.injected_bugs().keeps_lease_at_transfer {
        replica.lease.revoke_for_transfer(to);
    }
    let transferred = raft.trigger().transfer_leader(to).await;
    transferred.map_err(|error| stopped(&error))?;
    let moved = timeout(MEMBERSHIP_WAIT, replica.leadership.wait_for_another()).await;
    moved.map_err(|_| EngineError::TimedOut(format!("node {to} does not lead group {id} yet")))
}

/// The other caught-up voters, by descending match index.
pub(crate) async fn voters_by_progress(
    replica: &Replica,
    raft: &Raft,
) -> Result<Vec<u64>, EngineError> {
    let sets = replica.members.lock().voter_sets();
    let near = |node: &u64, index: u64| {
        *node != replica.node
            && replica.is_caught_up(*node, Some(index))
            && sets.iter().all(|voters| voters.contains(node))
    };
    let matching = matching(raft).await?.into_iter();
    let mut voters: Vec<(u64, u64)> = matching
        .filter(|(node, index)| near(node, *index))
        .collect();
    voters.sort_by_key(|(_, index)| std::cmp::Reverse(*index));
    Ok(voters.into_iter().map(|(node, _)| node).collect())
}

/// Waits until a member is caught up and has acknowledged a fresh heartbeat.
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
        if replica.is_caught_up(to, matching) && replica.lease.heard_since(to, asked) {
            return Ok(());
        }
        sleep(PROGRESS_INTERVAL).await;
    }
    let what = format!("node {to} does not answer for group {}", replica.id);
    Err(EngineError::TimedOut(what))
}

/// Waits briefly until a member could serve immediately as leader.
async fn wait_until_ready(shared: &Shared, replica: &Replica, to: u64) -> Result<(), EngineError> {
    let end = Instant::now() + TRANSFEREE_READY_WAIT;
    while check_could_lead(shared, replica, to).await?.is_worse() {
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

/// Asks a member whether it can lead. A restarted one may still be unbound, and a rejected transfer
/// would leave the group leaderless for a lease period.
pub(crate) async fn check_could_lead(
    shared: &Shared,
    replica: &Replica,
    to: u64,
) -> Result<Transferee, EngineError> {
    let others = replica.other_members();
    let Some(member) = others.into_iter().find(|member| member.node == to) else {
        return Err(not_leader(replica));
    };
    let mut asked = BytesMut::from(&replica.id.to_le_bytes()[..]);
    asked.put_u8(u8::from(shared.is_host_stalled()));
    let answer = shared
        .links
        .call(&member, method::COULD_LEAD, asked.freeze());
    match timeout(MEMBERSHIP_WAIT, answer).await {
        Ok(Ok(answer)) if answer.first() == Some(&(Readiness::CouldLead as u8)) => {
            let disk = DiskState::from_wire(answer.get(2).copied());
            let fitness = Fitness::of(answer.get(1) != Some(&1), disk, *shared.disk.lock());
            Ok(Transferee {
                fitness: fitness
                    .with_latency(answer.get(3) == Some(&1), shared.has_slow_quorum(replica)),
                shards: ShardCoverage::of(
                    answer.get(4..).unwrap_or_default(),
                    &replica.served_shards(),
                ),
            })
        }
        Ok(Ok(answer)) if answer.first() == Some(&(Readiness::EventLoopStalled as u8)) => {
            Err(EngineError::TimedOut(format!(
                "node {to} cannot lead group {}: its event loop is stalled",
                replica.id
            )))
        }
        Ok(Ok(_)) => Err(EngineError::TimedOut(format!(
            "node {to} cannot lead group {} yet",
            replica.id
        ))),
        Ok(Err(_)) | Err(_) => Err(EngineError::TimedOut(format!(
            "node {to} did not confirm that it can lead group {}",
            replica.id
        ))),
    }
}

/// Whether the local replica could lead. Leaders ask this before a transfer.
pub(crate) fn readiness(shared: &Shared, id: u32) -> Readiness {
    if shared.is_host_stalled() {
        return Readiness::EventLoopStalled;
    }
    if *shared.disk.lock() == DiskState::Stalled {
        return Readiness::CannotLead;
    }
    match shared.find(id) {
        Some(group) if group.replica.is_bound() && group.raft().is_some() => Readiness::CouldLead,
        _ => Readiness::CannotLead,
    }
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Busy, Healthy, Slow, Stalled};
    use super::Fitness::{self, DiskNoBetter, NetworkNoBetter, NotReady, Ready};
    use super::{ShardCoverage, served_list};

    #[test]
    fn shards_matter_only_relative_to_the_leader() {
        let coverage =
            |its: &[u32]| ShardCoverage::of(&served_list(its).collect::<Vec<_>>(), &[7, 8]);
        assert_eq!(coverage(&[7, 8]), ShardCoverage::Same);
        assert_eq!(coverage(&[7, 8, 9]), ShardCoverage::More);
        assert_eq!(coverage(&[8, 9, 10]), ShardCoverage::Less);
        assert_eq!(coverage(&[]), ShardCoverage::Less);
        assert_eq!(ShardCoverage::of(&[], &[7]), ShardCoverage::Same);
    }

    #[test]
    fn slow_quorum_matters_only_relative_to_the_leader() {
        let candidates = |own| [false, true].map(|its| Ready.with_latency(its, own));
        assert_eq!(candidates(false), [Ready, NotReady]);
        assert_eq!(candidates(true), [Ready, NetworkNoBetter]);
    }

    #[test]
    fn slow_disk_matters_only_relative_to_the_leader() {
        let candidates = |own| [Healthy, Busy, Slow].map(|its| Fitness::of(true, its, own));
        assert_eq!(candidates(Healthy), [Ready, Ready, NotReady]);
        assert_eq!(candidates(Busy), [Ready, Ready, NotReady]);
        assert_eq!(candidates(Slow), [Ready, DiskNoBetter, DiskNoBetter]);
        assert_eq!(candidates(Stalled), [Ready; 3]);
    }
}
