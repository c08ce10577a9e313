//! The queue of local commands for one shard or group.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;

use crate::entries::{InFlight, Pending, Pipeline, Proposal, Stamper};
use crate::limits::ENTRIES_IN_FLIGHT_MAX;

/// The lock-protected part of a [`CommandQueue`].
pub(crate) struct Intake {
    pub(crate) pending: Pending,
    pub(crate) pipeline: Pipeline,
    /// Whether new commands are refused.
    pub(crate) closed: bool,
}

/// Tracks the queued and in-flight commands that this node submitted to a group.
pub(crate) struct CommandQueue {
    pub(crate) group: u32,
    pub(crate) intake: Mutex<Intake>,
    pub(crate) flight: Arc<InFlight>,
    /// Whether the group is scheduled in the proposer.
    pub(crate) listed: AtomicBool,
    /// Whether the next entry is waiting for capacity on the link to the leader.
    pub(crate) awaits_link: AtomicBool,
    /// The node that last accepted a forwarded entry, or 0.
    pub(crate) leader_hint: AtomicU64,
}

impl CommandQueue {
    /// Creates an empty queue that inherits the in-flight count from before a reopen.
    pub(crate) fn new(group: u32, stamper: Arc<Stamper>, flight: Arc<InFlight>) -> Self {
        Self {
            group,
            intake: Mutex::new(Intake {
                pending: Pending::new(stamper),
                pipeline: Pipeline::default(),
                closed: false,
            }),
            flight,
            listed: AtomicBool::new(false),
            awaits_link: AtomicBool::new(false),
            leader_hint: AtomicU64::new(0),
        }
    }

    /// Dequeues an entry if the in-flight limit allows, and counts it while holding the lock.
    pub(crate) fn next(&self) -> Option<Proposal> {
        let mut intake = self.intake.lock();
        let in_flight = self.flight.count();
        if in_flight >= ENTRIES_IN_FLIGHT_MAX || intake.pipeline.holds(in_flight) {
            return None;
        }
        let mut proposal = intake.pending.take()?;
        intake.pipeline.add(&mut proposal.stored, in_flight);
        self.flight.add();
        Some(proposal)
    }

    /// Whether nothing is queued or in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.flight.count() == 0 && self.intake.lock().pending.is_empty()
    }

    /// Stops accepting commands.
    pub(crate) fn close(&self) {
        self.intake.lock().closed = true;
    }

    /// Waits until all commands are applied or refused.
    pub(crate) async fn wait_until_settled(&self) {
        loop {
            let settled = self.flight.settled.notified();
            tokio::pin!(settled);
            settled.as_mut().enable();
            // Check the queue first: entries move from queued to in flight under the lock.
            let waits = !self.intake.lock().pending.is_empty();
            if !waits && self.flight.count() == 0 {
                return;
            }
            settled.await;
        }
    }
}
