//! How much a member that is behind has to apply before it acknowledges more: twice as much, so that its backlog shrinks.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

use crate::limits::APPLIED_PER_ACKNOWLEDGED;

/// See the module. All counts are of bytes.
#[derive(Default)]
pub(super) struct Pace {
    applied: AtomicU64,
    due: Mutex<u64>,
}

impl Pace {
    /// So many were applied.
    pub(super) fn applied(&self, bytes: u64) {
        self.applied.fetch_add(bytes, Relaxed);
    }

    /// So many are to be acknowledged: returns what tells whether they may be. Neither credit nor debt of earlier ones
    /// counts beyond `slack`.
    pub(super) fn take(&self, bytes: u64, slack: u64) -> impl Fn() -> bool {
        let (mut due, applied) = (self.due.lock(), self.applied.load(Relaxed));
        let before = (*due).clamp(applied.saturating_sub(slack), applied + slack);
        *due = before + bytes * APPLIED_PER_ACKNOWLEDGED;
        let due = *due;
        move || self.applied.load(Relaxed) >= due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_and_debt_have_an_end() {
        let pace = Pace::default();
        pace.applied(1_000);
        assert!(pace.take(50, 100)());
        assert!(!pace.take(1, 100)());
        let (large, small) = (pace.take(500, 100), pace.take(10, 100));
        pace.applied(119);
        assert!(!small());
        pace.applied(1);
        assert!(small() && !large());
    }
}
