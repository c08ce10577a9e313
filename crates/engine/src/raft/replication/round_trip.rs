//! Estimates the network's round-trip time from the responses to a group's appends.

use std::time::Duration;

/// A sample is replaced at this age even by a longer one, so that the estimate can rise.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);

/// The shortest recent response time. Longer ones include waits for a CPU or a disk.
#[derive(Debug, Default)]
pub(in crate::raft) struct RoundTrip {
    /// The sample, and when its response arrived.
    shortest: Option<(Duration, Duration)>,
}

impl RoundTrip {
    /// Records a response. Both times are from the lease clock.
    pub(super) fn record(&mut self, sent: Duration, now: Duration) {
        let took = now.saturating_sub(sent);
        let is_better = |(shortest, at)| took <= shortest || now >= at + SAMPLE_AGE_MAX;
        if self.shortest.is_none_or(is_better) {
            self.shortest = Some((took, now));
        }
    }

    pub(in crate::raft) fn estimate(&self) -> Duration {
        self.shortest.unwrap_or_default().0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_slow_responses_until_the_quick_one_is_old() {
        let ms = Duration::from_millis;
        let mut round_trip = RoundTrip::default();
        assert_eq!(round_trip.estimate(), ms(0));
        for (sent, took, estimate) in [(0, 5, 5), (10, 1, 1), (9_000, 20, 1), (10_000, 20, 20)] {
            round_trip.record(ms(sent), ms(sent + took));
            assert_eq!(round_trip.estimate(), ms(estimate), "at {sent}");
        }
    }
}
