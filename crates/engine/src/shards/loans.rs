//! Room that many have in common: who needs some gets it from whoever has had theirs for longest.

use std::collections::VecDeque;
use std::sync::Weak;

use parking_lot::Mutex;

/// One that has room on loan.
pub(super) trait Borrower: Send + Sync {
    /// It has to do with so many bytes less.
    fn give_back(&self, bytes: u64);
}

/// See the module.
#[derive(Debug)]
pub(super) struct Loans {
    bytes_max: u64,
    lent: Mutex<Lent>,
}

#[derive(Debug, Default)]
struct Lent {
    loans: VecDeque<(Weak<dyn Borrower>, u64)>,
    bytes: u64,
}

impl Loans {
    /// Room of so many bytes, and of one loan more: none is too large.
    pub(super) fn new(bytes_max: u64) -> Self {
        let lent = Mutex::default();
        Self { bytes_max, lent }
    }

    /// Somebody has taken room, and holds no lock that giving back takes.
    pub(super) fn note(&self, borrower: Weak<dyn Borrower>, bytes: u64) {
        let lent = &mut *self.lent.lock();
        lent.loans.push_back((borrower, bytes));
        lent.bytes += bytes;
        while let Some((oldest, bytes)) = lent.loans.front()
            && lent.bytes - bytes >= self.bytes_max
        {
            if let Some(oldest) = oldest.upgrade() {
                oldest.give_back(*bytes);
            }
            lent.bytes -= bytes;
            lent.loans.pop_front();
        }
    }
}
