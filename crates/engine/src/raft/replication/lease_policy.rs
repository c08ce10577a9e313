//! Decides which followers and clients are worth a read lease. Safety does not depend on it.

use std::time::Duration;

/// A holder is late once a commit has waited this long for it.
const LATE_AFTER: Duration = Duration::from_millis(20);

/// The time for which a holder may be late before it is excluded. A single slow fsync is tolerated.
const LATENESS_MAX: Duration = Duration::from_millis(120);

/// Lateness is forgiven at the elapsed time divided by this.
const FORGIVENESS_DIVISOR: u32 = 20;

/// The time for which an excluded holder must keep up. It doubles with each further exclusion.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(256);

/// The backoff starts over after this many times its length without an exclusion.
const BACKOFF_MEMORY_FACTOR: u32 = 8;

/// The time for which all clients of a shard together may be late before only those that have been
/// on time get a lease.
const CLIENT_LATENESS_MAX: Duration = Duration::from_secs(1);

/// A follower's reads per key change of the shard that earn a lease.
///
/// It must be below one. Until the lease begins, each read takes a round trip, as does each write
/// by a caller on the leader. A follower with as many callers can only read about that often.
const FOLLOWER_READS_PER_WRITE_MIN: f64 = 0.5;

/// The same for the changes per second beyond [`UNBATCHED_WRITE_RATE_MAX`]. They share their log
/// entries, and a follower's lease costs the writers mostly per entry.
const FOLLOWER_READS_PER_BATCHED_WRITE_MIN: f64 = 0.1;
const UNBATCHED_WRITE_RATE_MAX: f64 = 3_000.0;

/// The same for a client, which gains less: it must fetch every changed key again.
const CLIENT_READS_PER_WRITE_MIN: f64 = 2.0;

/// The shortest interval over which writes are counted.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The time over which the write rate is averaged.
const WRITE_RATE_WINDOW: Duration = Duration::from_secs(1);

/// Tracks how long commits have waited for one holder. During an exclusion, it tracks how long they
/// would have waited, so that a holder that stays slow is not tried again. Times are on the steady
/// clock.
#[derive(Debug, Default)]
pub(super) struct Lateness {
    /// The lowest index that waits for the holder, and since when.
    awaited: Option<(u64, Duration)>,
    total: Duration,
    counted_until: Duration,
    backoff: Duration,
    excluded_until: Duration,
}

impl Lateness {
    /// Records that the commit of `index` has waited for the holder since `since`.
    pub(super) fn blocks(&mut self, index: u64, since: Duration) {
        if self.awaited.is_none_or(|(lowest, _)| index < lowest) {
            self.awaited = Some((index, since));
        }
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.awaited.is_some()
    }

    /// Whether a commit has been waiting for the holder for too long.
    pub(super) fn is_late(&self, now: Duration) -> bool {
        self.awaited
            .is_some_and(|(_, since)| now > since + LATE_AFTER)
    }

    pub(super) fn is_excluded(&self, now: Duration) -> bool {
        now < self.excluded_until
    }

    pub(super) fn was_ever_late(&self) -> bool {
        !self.counted_until.is_zero()
    }

    /// The start of the wait that an acknowledgement of `index` would end, if it was too long.
    pub(super) fn late_since(&self, index: u64, now: Duration) -> Option<Duration> {
        let (lowest, since) = self.awaited?;
        (lowest <= index && self.is_late(now)).then_some(since)
    }

    /// Ends the wait of commits up to `index`. Returns whether that begins an exclusion.
    pub(super) fn unblocks(&mut self, index: u64, now: Duration) -> bool {
        let is_late = self.is_late(now);
        let ended = self.awaited.take_if(|(lowest, _)| *lowest <= index);
        let Some((_, since)) = ended.filter(|_| is_late) else {
            return false;
        };
        // The waits of pipelined entries overlap.
        let from = since.max(self.counted_until);
        let forgiven = (from - self.counted_until) / FORGIVENESS_DIVISOR;
        self.total = self.total.saturating_sub(forgiven) + now.saturating_sub(from);
        self.counted_until = now;
        if self.total < LATENESS_MAX {
            return false;
        }
        let is_new = !self.is_excluded(since);
        if is_new {
            let is_repeated = now < self.excluded_until + self.backoff * BACKOFF_MEMORY_FACTOR;
            let doubled = self.backoff * if is_repeated { 2 } else { 0 };
            self.backoff = doubled.clamp(BACKOFF_MIN, BACKOFF_MAX);
        }
        self.excluded_until = now + self.backoff;
        self.total = Duration::ZERO;
        is_new
    }
}

/// A client's latest acknowledgements, which decide when the [`StallBudget`] refuses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Punctuality {
    /// It keeps its lease whatever the others do.
    OnTime,
    /// It is new, or was late once.
    #[default]
    Unproven,
    /// It may use only half of the budget, which leaves room for new clients to prove themselves.
    Late,
}

impl Punctuality {
    pub(super) fn after_delay(self) -> Self {
        match self {
            Self::OnTime => Self::Unproven,
            Self::Unproven | Self::Late => Self::Late,
        }
    }
}

/// Limits the delays that all clients of a shard cause together. [`Lateness`] cannot, because each
/// new connection has a new id.
#[derive(Debug, Default)]
pub(super) struct StallBudget {
    total: Duration,
    counted_until: Duration,
}

impl StallBudget {
    fn total_at(&self, now: Duration) -> Duration {
        let forgiven = now.saturating_sub(self.counted_until) / FORGIVENESS_DIVISOR;
        self.total.saturating_sub(forgiven)
    }

    /// Adds a wait. Overlapping ones count once.
    pub(super) fn charge(&mut self, since: Duration, end: Duration) {
        self.total = self.total_at(end) + end.saturating_sub(since.max(self.counted_until));
        self.counted_until = self.counted_until.max(end);
    }

    pub(super) fn is_spent(&self, now: Duration) -> bool {
        self.total_at(now) >= CLIENT_LATENESS_MAX
    }

    pub(super) fn admits(&self, client: Punctuality, now: Duration) -> bool {
        match client {
            Punctuality::OnTime => true,
            Punctuality::Unproven => !self.is_spent(now),
            Punctuality::Late => self.total_at(now) < CLIENT_LATENESS_MAX / 2,
        }
    }
}

/// The read rate that earns a follower a lease at this rate of key changes. Half as much keeps it.
pub(super) fn follower_reads_min(write_rate: f64) -> f64 {
    let unbatched = write_rate.min(UNBATCHED_WRITE_RATE_MAX);
    unbatched * FOLLOWER_READS_PER_WRITE_MIN
        + (write_rate - unbatched) * FOLLOWER_READS_PER_BATCHED_WRITE_MIN
}

/// The same for a client.
pub(super) fn client_reads_min(write_rate: f64) -> f64 {
    write_rate * CLIENT_READS_PER_WRITE_MIN
}

/// A shard's key changes per second, sampled only while followers ask for leases.
#[derive(Debug, Default)]
pub(super) struct WriteRate {
    /// The shard's change counter, and when it was read.
    sample: Option<(u64, Duration)>,
    per_second: Option<f64>,
}

impl WriteRate {
    /// Whether a lease would save a process with this many reads more than it costs the writers.
    /// Returns `None` until there are two recent samples.
    pub(super) fn is_outweighed(
        &mut self,
        (changes, now): (u64, Duration),
        reads_per_second: u32,
        reads_min: fn(f64) -> f64,
        is_holder: bool,
    ) -> Option<bool> {
        let (before, at) = *self.sample.get_or_insert((changes, now));
        let elapsed = now.saturating_sub(at);
        if elapsed >= SAMPLE_INTERVAL_MIN {
            let rate = changes.saturating_sub(before) as f64 / elapsed.as_secs_f64();
            let weight = elapsed.div_duration_f64(WRITE_RATE_WINDOW).min(1.0);
            let average = self.per_second.map_or(rate, |it| it + (rate - it) * weight);
            self.per_second = (elapsed < 2 * WRITE_RATE_WINDOW).then_some(average);
            self.sample = Some((changes, now));
        }
        let needed = reads_min(self.per_second?) / if is_holder { 2.0 } else { 1.0 };
        Some(f64::from(reads_per_second) >= needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    /// Lets one commit wait from `since` for `length`. Returns whether an exclusion begins.
    fn wait(lateness: &mut Lateness, since: u64, length: u64) -> bool {
        lateness.blocks(1, ms(since));
        lateness.unblocks(1, ms(since + length))
    }

    #[test]
    fn short_and_rare_waits_are_tolerated() {
        let mut lateness = Lateness::default();
        assert!((0..1000).all(|round| !wait(&mut lateness, round * 20, 20)));
        assert!((10..100).all(|round| !wait(&mut lateness, round * 3000, 100)));
    }

    #[test]
    fn overlapping_waits_count_once() {
        let mut lateness = Lateness::default();
        assert!((0..8).all(|entry| !wait(&mut lateness, 1000 + entry, 50)));
        assert!((8..70).all(|entry| !wait(&mut lateness, 1000 + entry, 50)));
        assert!(wait(&mut lateness, 1070, 50));
    }

    #[test]
    fn backoff_doubles_and_starts_over_after_a_quiet_time() {
        let (mut lateness, mut now) = (Lateness::default(), 0);
        for (quiet, seconds) in [(0, 2), (0, 4), (31, 8), (64, 2)] {
            now += quiet * 1000;
            assert!(wait(&mut lateness, now, 200));
            now += 200 + seconds * 1000;
            assert!(lateness.is_excluded(ms(now - 1)) && !lateness.is_excluded(ms(now)));
        }
    }

    #[test]
    fn exclusion_lasts_while_the_holder_stays_slow() {
        let mut lateness = Lateness::default();
        assert!(wait(&mut lateness, 0, 200));
        assert!((1..100).all(|round| !wait(&mut lateness, round * 500, 100)));
        assert!(lateness.is_excluded(ms(50_000)) && !lateness.is_excluded(ms(52_000)));
    }

    #[test]
    fn reads_must_reach_the_ratio_and_half_of_it_keeps_a_lease() {
        let mut rate = WriteRate::default();
        let mut ask = |sample, reads, is_holder| {
            rate.is_outweighed(sample, reads, client_reads_min, is_holder)
        };
        assert_eq!(ask((500, ms(0)), 1000, false), None);
        let sample = (600, ms(100));
        assert_eq!(ask(sample, 1999, false), Some(false));
        assert_eq!(ask(sample, 2001, false), Some(true));
        assert_eq!(ask(sample, 1001, true), Some(true));
        assert_eq!(ask(sample, 999, true), Some(false));
        let stale = ask((600, ms(60_000)), 1, false);
        assert_eq!(stale, None, "the average says nothing about the present");
    }

    #[test]
    fn writes_on_the_leader_cannot_keep_a_follower_from_its_lease() {
        let mut rate = WriteRate::default();
        let mut ask =
            |sample, reads, rule: fn(f64) -> f64| rate.is_outweighed(sample, reads, rule, false);
        ask((0, ms(0)), 0, follower_reads_min);
        // With a round trip of 1 ms, one caller on each side; the follower's also writes a little.
        let (sample, reads) = ((100, ms(100)), 850);
        assert_eq!(ask(sample, reads, follower_reads_min), Some(true));
        assert_eq!(ask(sample, reads, client_reads_min), Some(false));
        assert_eq!(ask(sample, 300, follower_reads_min), Some(false));
    }

    #[test]
    fn batched_writes_count_less_against_a_follower() {
        // With three members and as many reads as writes, a follower reads once per four changes.
        let is_earned =
            |writes: f64, per_read: f64| writes / per_read >= follower_reads_min(writes);
        assert!(is_earned(20_000.0, 4.0));
        assert!(!is_earned(2_000.0, 4.0));
        assert!(!is_earned(200_000.0, 10.0));
    }
}
