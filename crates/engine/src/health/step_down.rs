//! Moves leadership off a node that is closing or cannot serve well.
//!
//! On shutdown, this spares the group a lease expiry and an election. In the other cases the engine
//! still sends heartbeats, so no election would replace the unhealthy leader.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join_all, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, timeout};

use crate::groups::{Group, wake_group};
use crate::health::disk::DiskMonitor;
use crate::health::repair::start_repairs;
use crate::lifecycle::{Fitness, ShardCoverage, Transferee, check_could_lead, voters_by_progress};
use crate::limits::{HOST_STALL_MAX, LEADER_LAG_MAX, MEMBERSHIP_WAIT, TRANSFEREE_READY_WAIT};
use crate::node::{DiskState, Shared};
use crate::world::ReadLeaseGuard;

/// How long a node that steps down waits for its transfers.
const STEP_DOWN_WAIT: Duration = Duration::from_millis(500);

/// A node with a slow disk offers one in this many of its shards per poll.
const DISK_SLOW_OFFER_DIVISOR: usize = 12;

/// Interval between health checks.
const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Poll interval while searching for a transferee.
const TRANSFEREE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Why a leader steps down.
#[derive(Clone, Copy)]
pub(crate) enum StepDownReason {
    Closing,
    EventLoopStalled,
    Unbound,
    Damaged,
    UnservedShards,
    ApplyLag,
    SlowDisk,
    SlowQuorum,
}

impl StepDownReason {
    fn text(self) -> &'static str {
        match self {
            Self::Closing => "the node is closing",
            Self::EventLoopStalled => "the event loop is stalled",
            Self::Unbound => "the group's module is not loaded",
            Self::Damaged => "the replica cannot read its keys",
            Self::UnservedShards => "another member can serve more of the group's shards",
            Self::ApplyLag => "apply lag is high",
            Self::SlowDisk => "the disk is slow",
            Self::SlowQuorum => "the node reaches the majority too slowly",
        }
    }

    /// The timeout for finding a transferee and completing the transfer.
    fn wait(self) -> Duration {
        match self {
            Self::SlowQuorum => MEMBERSHIP_WAIT,
            _ => STEP_DOWN_WAIT,
        }
    }

    /// Whether a candidate is an improvement.
    fn accepts(self, transferee: Transferee) -> bool {
        let serves_enough = match self {
            Self::Closing | Self::EventLoopStalled => true,
            Self::UnservedShards => transferee.shards == ShardCoverage::More,
            _ => transferee.shards != ShardCoverage::Less,
        };
        serves_enough
            && match transferee.fitness {
                Fitness::Ready => true,
                Fitness::DiskNoBetter => !matches!(self, Self::SlowDisk | Self::SlowQuorum),
                Fitness::NetworkNoBetter => !matches!(self, Self::SlowQuorum),
                Fitness::NotReady => {
                    matches!(self, Self::Closing | Self::EventLoopStalled | Self::Unbound)
                }
            }
    }
}

/// Concurrently transfers each led group to a responsive, caught-up, bound voter, within a timeout.
/// Groups without such a voter keep their leader.
pub(crate) async fn step_down(shared: &Shared, groups: &[Arc<Group>], reason: StepDownReason) {
    if shared.failure().is_some() {
        return;
    }
    let led = groups.iter().filter(|group| group.replica.leads_others());
    let transfers = led.map(|group| step_down_group(shared, group, reason));
    // After a shutdown, any remaining groups fail over by election.
    drop(timeout(reason.wait(), join_all(transfers)).await);
}

/// Monitors the event loop, the disk and the replicas until the node closes. Transfers leadership
/// and starts repairs as needed.
pub(crate) async fn monitor_health(shared: Weak<Shared>) {
    let mut stalled_for = Duration::ZERO;
    let mut disk = DiskMonitor::default();
    let mut pause = sleep(HEALTH_POLL_INTERVAL);
    loop {
        pause.await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        if shared.closing.load(Ordering::SeqCst) {
            return;
        }
        let led = shared
            .all()
            .into_iter()
            .filter(|it| it.replica.leads_others());
        let unserved = led.filter_map(|group| {
            let reason = match &group.replica {
                replica if !replica.is_bound() => StepDownReason::Unbound,
                replica if !replica.has_intact_state() => StepDownReason::Damaged,
                replica if replica.served_shards().len() < replica.all_shards().len() => {
                    StepDownReason::UnservedShards
                }
                _ => return None,
            };
            Some(offer(&shared, group, reason))
        });
        join_all(unserved).await;
        start_repairs(&shared);
        let mut behind = shared.all();
        behind.retain(|group| group.replica.leads_others() && group.replica.lag() > LEADER_LAG_MAX);
        step_down(&shared, &behind, StepDownReason::ApplyLag).await;
        match disk.poll(&shared) {
            DiskState::Stalled => step_down(&shared, &shared.all(), StepDownReason::SlowDisk).await,
            DiskState::Slow => offer_some(&shared).await,
            DiskState::Busy | DiskState::Healthy => {}
        }
        if shared.is_host_stalled() {
            let groups = shared.all();
            // Do not warn on a single node, where no transfer is possible.
            if !stalled_for.is_zero() || groups.iter().any(|group| group.replica.leads_others()) {
                stalled_for = shared.events.undrained_for();
            }
            step_down(&shared, &groups, StepDownReason::EventLoopStalled).await;
        } else if !stalled_for.is_zero() {
            tracing::warn!(
                seconds = stalled_for.as_secs(),
                "the event loop was stalled, so leadership was offered to other nodes: move long-running work to a worker thread"
            );
            stalled_for = Duration::ZERO;
        }
        pause = shared.timer.tick(HEALTH_POLL_INTERVAL);
        let left = HOST_STALL_MAX.saturating_sub(shared.events.undrained_for());
        if !left.is_zero() && Instant::now() + left < pause.deadline() {
            pause = sleep(left);
        }
    }
}

/// Offers a few shards per poll, until the other disks are busy too. Moving all at once would
/// bounce an excessive load between nodes and use only one disk at a time.
async fn offer_some(shared: &Shared) {
    let mut shards = shared.all();
    shards.retain(|group| group.replica.shards.is_some());
    let count = shards.len().div_ceil(DISK_SLOW_OFFER_DIVISOR);
    shards.retain(|group| group.replica.leads_others());
    shards.sort_by_cached_key(|_| shared.options.world.random());
    let offered = shards.into_iter().take(count);
    join_all(offered.map(|group| offer(shared, group, StepDownReason::SlowDisk))).await;
}

/// Steps down if one probe of the members finds a better leader. That may not happen for a long
/// time, so the probe does not block membership changes.
pub(super) async fn offer(shared: &Shared, group: Arc<Group>, reason: StepDownReason) {
    let others = group.replica.other_members();
    let asked: FuturesUnordered<_> = (others.iter())
        .map(|member| check_could_lead(shared, &group.replica, member.node))
        .collect();
    let has_transferee = asked.any(|answer| ready(answer.is_ok_and(|it| reason.accepts(it))));
    if timeout(reason.wait(), has_transferee).await == Ok(true) {
        step_down(shared, &[group], reason).await;
    }
}

async fn step_down_group(
    shared: &Shared,
    group: &Arc<Group>,
    reason: StepDownReason,
) -> Option<()> {
    // Over a slow link, heartbeat responses time out and say nothing about liveness.
    let has_slow_quorum = shared.has_slow_quorum(&group.replica);
    if !has_slow_quorum
        && !group.replica.quiescence.needs_confirmation()
        && !others_answer(shared, group)
    {
        return None;
    }
    let (raft, lease) = (group.raft()?.clone(), &group.replica.lease);
    wake_group(group).await;
    let asked = lease.now();
    raft.trigger().heartbeat().await.ok()?;
    let _changing = group.changing.lock().await;
    loop {
        lease.leading_term()?;
        let voters = voters_by_progress(&group.replica, &raft).await.ok()?;
        let heard = voters
            .into_iter()
            .filter(|voter| has_slow_quorum || lease.heard_since(*voter, asked));
        for transferee in heard {
            match check_could_lead(shared, &group.replica, transferee).await {
                Ok(it) if it.is_worse() && lease.now() < asked + TRANSFEREE_READY_WAIT => continue,
                Ok(it) if reason.accepts(it) => {}
                _ => continue,
            }
            tracing::info!(
                group = group.id,
                to = transferee,
                "transferring leadership: {}",
                reason.text()
            );
            let grants = &group.replica.read_grants;
            let _revoked = grants.revoke(ReadLeaseGuard::TransferRevocation).await;
            lease.revoke_for_transfer(transferee);
            raft.trigger().transfer_leader(transferee).await.ok()?;
            group.replica.leadership.wait_for_another().await;
            return Some(());
        }
        sleep(TRANSFEREE_POLL_INTERVAL).await;
    }
}

/// Whether another voter responded recently. Not meaningful for a quiescent group.
fn others_answer(shared: &Shared, group: &Group) -> bool {
    let lease = &group.replica.lease;
    let Some(lately) = lease.now().checked_sub(shared.election_timeout()) else {
        return true;
    };
    let sets = group.replica.members.lock().voter_sets();
    let mut voters = sets.iter().flatten();
    voters.any(|voter| lease.heard_since(*voter, lately))
}
