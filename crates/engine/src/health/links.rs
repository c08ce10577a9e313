//! Moves leadership off a node with a slow network.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::health::step_down::{StepDownReason, offer};
use crate::node::Shared;

/// Interval between link latency samples.
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A round trip is late if it exceeds both this and the heartbeat interval. Shorter delays can be
/// caused by CPU contention.
const LINK_LATE_MIN: Duration = Duration::from_millis(250);

/// A node that catches up for longer than this is assumed to have a saturated link or disk.
const CATCH_UP_GRACE: Duration = Duration::from_secs(4);

/// Interval between leadership offers from a node with a slow quorum.
const OFFER_INTERVAL: Duration = Duration::from_secs(2);

/// Polls link latency until the node closes, and offers groups with a slow quorum to
/// better-connected voters.
pub(crate) async fn monitor_links(shared: Weak<Shared>) {
    let mut next_offer = Instant::now();
    let mut caught_up_at = Instant::now();
    loop {
        let Some(tick) = shared.upgrade().map(|it| it.timer.tick(LINK_POLL_INTERVAL)) else {
            return;
        };
        tick.await;
        let open = shared.upgrade();
        let Some(shared) = open.filter(|it| !it.closing.load(Ordering::SeqCst)) else {
            return;
        };
        if !is_catching_up(&shared) {
            caught_up_at = Instant::now();
        }
        let is_saturated = caught_up_at.elapsed() > CATCH_UP_GRACE;
        shared.latency.lock().is_saturated = is_saturated;
        if !(poll_latency(&shared) || is_saturated) || Instant::now() < next_offer {
            continue;
        }
        let mut slow = shared.all();
        slow.retain(|group| group.replica.leads_others() && shared.has_slow_quorum(&group.replica));
        if !slow.is_empty() {
            join_all(
                slow.into_iter()
                    .map(|it| offer(&shared, it, StepDownReason::SlowQuorum)),
            )
            .await;
            next_offer = Instant::now() + OFFER_INTERVAL;
        }
    }
}

/// Whether this node is receiving entries that it missed while down. A replica without leader
/// contact reports no lag.
fn is_catching_up(shared: &Shared) -> bool {
    let behind = shared.catching_up();
    (behind.iter()).any(|it| !it.replica.lag().is_zero() && !it.replica.is_stranded())
}

/// Samples round-trip times. Returns whether any peer is slow.
fn poll_latency(shared: &Shared) -> bool {
    let Some(nodes) = shared.nodes.get() else {
        return false;
    };
    let trips = nodes.transport().take_round_trips();
    let late = LINK_LATE_MIN.max(Duration::from_millis(shared.options.heartbeat_interval_ms));
    let mut latency = shared.latency.lock();
    let was_slow = latency.are_most_slow();
    latency.record(&trips, late, Instant::now());
    if latency.are_most_slow() && !was_slow {
        tracing::warn!("the network is slow: transferring leadership where possible");
    }
    latency.has_slow()
}
