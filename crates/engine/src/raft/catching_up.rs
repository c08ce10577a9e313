//! Whether a member has come level with its group since it was opened. Until then its state may be of any age.

use std::sync::atomic::{AtomicU64, Ordering};

/// See the module.
#[derive(Default)]
pub(crate) struct CatchingUp {
    /// The last entry of which a leader has said that it is committed; 0: none has. It stays once that is applied.
    committed: AtomicU64,
}

impl CatchingUp {
    /// A leader says how far the group has committed, to a member that has applied so far.
    pub(crate) fn heard(&self, committed: u64, applied: u64) {
        if !self.is_over(applied) {
            self.committed.fetch_max(committed, Ordering::Relaxed);
        }
    }

    /// Has it ever had all that it had heard of?
    pub(crate) fn is_over(&self, applied: u64) -> bool {
        (1..=applied).contains(&self.committed.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_over_once_all_is_applied_that_was_heard_of_and_stays_so() {
        let member = CatchingUp::default();
        assert!(!member.is_over(5), "nothing was heard");
        member.heard(100, 5);
        member.heard(120, 60);
        assert!(!member.is_over(110));
        member.heard(130, 120);
        assert!(member.is_over(120));
    }
}
