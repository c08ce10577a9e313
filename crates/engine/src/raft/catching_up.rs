//! How far a member's state is behind its group's, in time. Its log says little of that: to store entries takes a
//! fraction of what it takes to apply them. Nor do counts of entries: a busy group is always some ahead.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::LEVEL_LAG_MAX;

/// See the module. `applied` is the index of the last entry that the member has applied.
#[derive(Default)]
pub(crate) struct CatchingUp {
    /// The last entry of which a leader has said that it is committed; 0: none has.
    committed: u64,
    /// Such an entry that is waited for, and when that was said.
    awaited: Option<(u64, Instant)>,
    /// It has all that it had heard of by then.
    as_of: Option<Instant>,
    was_level: bool,
}

impl CatchingUp {
    /// A leader says how far the group has committed.
    pub(super) fn heard(&mut self, committed: u64, applied: u64, now: Instant) {
        self.lag(applied, now);
        self.committed = self.committed.max(committed);
        if self.committed > applied {
            self.awaited.get_or_insert((self.committed, now));
        }
    }

    /// Whether one has said so of this entry.
    pub(super) fn is_committed(&self, index: u64) -> bool {
        index <= self.committed
    }

    /// The member leads, and has all of earlier terms.
    pub(super) fn leads(&mut self) {
        self.was_level = true;
    }

    /// How old its state is at most; up to twice of what it is.
    pub(super) fn lag(&mut self, applied: u64, now: Instant) -> Duration {
        if self.committed == 0 && !self.was_level {
            return Duration::ZERO;
        }
        if let Some((_, said)) = self.awaited.take_if(|(index, _)| *index <= applied) {
            self.as_of = Some(said);
        }
        if applied >= self.committed {
            self.as_of = Some(now);
        }
        let lag = self.as_of.map_or(Duration::MAX, |as_of| now - as_of);
        self.was_level |= lag <= LEVEL_LAG_MAX;
        lag
    }

    /// Has it come level with its group since it was opened? Until then its state may be of any age.
    pub(super) fn is_over(&mut self, applied: u64, now: Instant) -> bool {
        self.lag(applied, now);
        self.was_level
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(10);

    #[test]
    fn it_is_over_once_all_is_applied_that_was_heard_of_and_stays_so() {
        let (mut member, begun) = (CatchingUp::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        assert!(!member.is_over(5, at(0)), "nothing was heard");
        member.heard(100, 5, at(0));
        assert_eq!(member.lag(99, at(0)), Duration::MAX);
        member.heard(120, 99, at(1));
        assert!(!member.is_over(110, at(2)));
        member.heard(130, 120, at(3));
        assert_eq!(member.lag(120, at(9)), Duration::from_secs(6));
        assert!(member.is_over(120, at(9)));
    }

    #[test]
    fn one_that_led_is_behind_only_from_when_it_hears_of_more() {
        let (mut member, now) = (CatchingUp::default(), Instant::now());
        member.leads();
        member.heard(100, 5, now);
        assert_eq!(member.lag(5, now + STEP), STEP);
    }

    #[test]
    fn in_a_busy_group_it_goes_by_how_late_entries_are_applied() {
        for (late, is_level) in [(5, true), (100, false)] {
            let (mut member, begun) = (CatchingUp::default(), Instant::now());
            for step in 0..1_000 {
                let (applied, now) = (u64::from(step), begun + STEP * step);
                member.heard(applied + u64::from(late), applied, now);
                let lag = member.lag(applied, now);
                assert!(step < late || (STEP * late..STEP * late * 2).contains(&lag));
                assert_eq!(member.is_over(applied, now), is_level && step >= late);
            }
        }
    }
}
