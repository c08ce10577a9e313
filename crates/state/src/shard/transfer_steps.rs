//! Dispatches transfer steps, and ignores those of transfers that have ended.

use crate::entry::Step;
use crate::guards::{Guard, is_enabled};
use crate::table::Table;

use super::{ApplyResult, Rejection, Reply, Shard, Status, TransferOutcome};

impl Shard {
    /// Applies a step idempotently.
    pub(super) fn step(&mut self, index: u64, step: &Step<'_>, applied: &mut ApplyResult) -> Reply {
        if let Some(outcome) = self.outcome_of(step.transfer()) {
            return Reply::Over(outcome);
        }
        match step {
            Step::Expect(transfer) => self.expect(*transfer),
            Step::Begin(transfer) => self.begin(*transfer, false),
            Step::BeginLarge(transfer) => self.begin(*transfer, true),
            Step::Install { transfer, keys } => self.install(*transfer, keys),
            Step::HandOff { transfer } => self.hand_off(*transfer, index),
            Step::Open {
                transfer,
                certificate,
            } => self.open(index, *transfer, certificate, Table::tally, applied),
            Step::Adopt {
                transfer,
                certificate,
            } => self.open(index, *transfer, certificate, Table::legacy_tally, applied),
            Step::Finish { transfer } => self.finish(*transfer),
            Step::Abort { transfer } => self.abort(*transfer, applied),
        }
    }

    /// Records the end of a transfer.
    pub(super) fn end(&mut self, transfer: u64, outcome: TransferOutcome) -> Reply {
        self.last_transfer = Some((transfer, outcome));
        Reply::Done
    }

    /// Rejects a step that the current status does not allow.
    pub(super) fn reject_for_status(&self) -> Reply {
        Reply::Rejected(Rejection::Status {
            status: self.status.name(),
        })
    }

    /// Returns `None` if the transfer has not ended here, and `Some(None)` if its outcome is
    /// unknown.
    fn outcome_of(&self, transfer: u64) -> Option<Option<TransferOutcome>> {
        if !is_enabled(Guard::Over) {
            return None;
        }
        match self.last_transfer {
            Some((last_transfer, outcome)) if transfer == last_transfer => {
                return Some(Some(outcome));
            }
            Some((last_transfer, _)) if transfer < last_transfer => return Some(None),
            _ => {}
        }
        // A shard's transfers run one at a time, in the order of their numbers.
        self.status
            .transfer()
            .filter(|running| transfer < running.number)
            .map(|_| None)
    }

    fn abort(&mut self, number: u64, applied: &mut ApplyResult) -> Reply {
        match (&self.status, self.status.transfer()) {
            (Status::Copying { .. }, Some(transfer)) if transfer.number == number => {
                self.abort_sending();
                Reply::Done
            }
            (Status::Awaiting(_) | Status::Extending(_), Some(transfer))
                if transfer.number == number =>
            {
                self.abort_receiving(transfer, applied)
            }
            // The transfer never started here. Record it, so that a late first step is ignored.
            (Status::Serving | Status::Uninitialised, _) => {
                self.end(number, TransferOutcome::Aborted)
            }
            _ => self.reject_for_status(),
        }
    }
}
