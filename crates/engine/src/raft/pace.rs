//! How much a member that is behind has to apply before it acknowledges more: twice as much, so that its backlog shrinks.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

use crate::limits::APPLIED_PER_ACKNOWLEDGED;

/// See the module. All counts are of bytes.
pub(super) struct Pace {
    applied: AtomicU64,
    due: Mutex<u64>,
    slack: u64,
}

impl Pace {
    /// With a credit of `slack`, beyond which neither credit nor debt is carried over.
    pub(super) fn new(slack: u64) -> Self {
        Self {
            applied: AtomicU64::new(slack),
            due: Mutex::new(0),
            slack,
        }
    }

    /// So many were applied.
    pub(super) fn applied(&self, bytes: u64) {
        self.applied.fetch_add(bytes, Relaxed);
    }

    /// So many are to be acknowledged: returns what tells whether they may be.
    pub(super) fn take(&self, bytes: u64) -> impl Fn() -> bool {
        let (mut due, applied) = (self.due.lock(), self.applied.load(Relaxed));
        let before = (*due).clamp(applied - self.slack, applied + self.slack);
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
        let pace = Pace::new(100);
        pace.applied(1_000);
        assert!(pace.take(50)());
        assert!(!pace.take(1)());
        let (large, small) = (pace.take(500), pace.take(10));
        pace.applied(119);
        assert!(!small());
        pace.applied(1);
        assert!(small() && !large());
    }
}
