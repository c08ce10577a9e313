//! Commands of this node's callers for one group: those that wait, and those that set out and are
//! not settled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;

use crate::entries::{Flight, Pending, Proposal, Row, Stamper};
use crate::limits::ENTRIES_IN_FLIGHT_MAX;

/// Commands that wait, and whether more may come.
pub(crate) struct Intake {
    /// What waits.
    pub(crate) pending: Pending,
    /// What set out.
    pub(crate) row: Row,
    /// No further command is taken.
    pub(crate) closed: bool,
}

/// See the module.
pub(crate) struct CommandQueue {
    /// The group's number.
    pub(crate) group: u32,
    /// What waits.
    pub(crate) intake: Mutex<Intake>,
    /// Entries proposed and not yet settled.
    pub(crate) flight: Arc<Flight>,
    /// Whether the proposer has the group on its list.
    pub(crate) listed: AtomicBool,
    /// Whether its next entry waits for a turn on the line to the leader.
    pub(crate) awaits_turn: AtomicBool,
    /// The node that has lately taken what was sent on; 0 = none.
    pub(crate) taker: AtomicU64,
}

impl CommandQueue {
    /// Nothing waits; what is in `flight` is of the group's former opening.
    pub(crate) fn new(group: u32, stamper: Arc<Stamper>, flight: Arc<Flight>) -> Self {
        Self {
            group,
            intake: Mutex::new(Intake {
                pending: Pending::new(stamper),
                row: Row::default(),
                closed: false,
            }),
            flight,
            listed: AtomicBool::new(false),
            awaits_turn: AtomicBool::new(false),
            taker: AtomicU64::new(0),
        }
    }

    /// Takes an entry if one more may be in flight; counts it before the intake is unlocked.
    pub(crate) fn next(&self) -> Option<Proposal> {
        let mut intake = self.intake.lock();
        let in_flight = self.flight.count();
        if in_flight >= ENTRIES_IN_FLIGHT_MAX || intake.row.holds(in_flight) {
            return None;
        }
        let mut proposal = intake.pending.take()?;
        intake.row.add(&mut proposal.stored, in_flight);
        self.flight.add();
        Some(proposal)
    }

    /// Whether nothing waits, and nothing is in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.flight.count() == 0 && self.intake.lock().pending.is_empty()
    }

    /// Takes no further commands.
    pub(crate) fn close(&self) {
        self.intake.lock().closed = true;
    }

    /// Waits until all commands are settled.
    pub(crate) async fn wait_until_settled(&self) {
        loop {
            let settled = self.flight.settled.notified();
            tokio::pin!(settled);
            settled.as_mut().enable();
            // In this order: what waits becomes what is in flight, under the lock.
            let waits = !self.intake.lock().pending.is_empty();
            if !waits && self.flight.count() == 0 {
                return;
            }
            settled.await;
        }
    }
}
