//! The batching rule for puts: decides when a shard proposes its next round.
//!
//! The rule weighs the *cost* of an entry, which is the engine thread's time for it, against the
//! commit latency. While commits are bound by a disk or the network, rounds overlap, a few costs
//! apart. While they are bound by CPU time, a round waits for the previous one, and then *gathers*:
//! it waits for the callers who were just answered. They would otherwise form two groups that take
//! turns, at twice the cost. Gathering stops for a while if callers do not return promptly, or if
//! puts arrive just as fast without replies.

use std::time::Duration;

use tokio::time::Instant;

/// The longest that a round waits for the one before it.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// A round gives up on the one before it after this many commit latencies.
const WAIT_LATENCIES_MAX: u32 = 4;
/// A commit is worth waiting for if it takes at most this many costs.
const QUICK_COMMIT_COSTS: u32 = 8;
/// The spacing of overlapping rounds, in costs.
const SPACING_COSTS: u32 = 2;
/// Timers cannot wait for less than this.
const TIMER_MIN: Duration = Duration::from_micros(500);

/// Beyond the upper bound, the engine's time went into something else, such as reads.
const COST_MIN: Duration = Duration::from_micros(100);
const COST_MAX: Duration = Duration::from_millis(1);
/// The cost is averaged over at least this many entries.
const COST_SAMPLE_ENTRIES: u64 = 32;
/// The commit latency rises by at most this much per round, to ignore outliers.
const LATENCY_STEP_MAX: Duration = Duration::from_millis(1);

/// The longest that a round gathers.
const GATHER_MAX: Duration = Duration::from_millis(2);
/// Gathering is judged after this many rounds. If it has not paid, the next rounds skip it.
const TRIAL_ROUNDS: u32 = 16;
const SKIPPED_ROUNDS: u32 = 512;

/// A wait for returning callers.
#[derive(Clone, Copy, Debug)]
struct Gathering {
    since: Instant,
    /// The puts that were queued at its start, and the number that ends it.
    queued: usize,
    target: usize,
}

/// The puts that arrived in some time.
#[derive(Clone, Copy, Debug, Default)]
struct Arrivals {
    puts: usize,
    time: Duration,
}

/// Observations of the recent rounds that gathered.
#[derive(Debug, Default)]
struct Trial {
    rounds: u32,
    missed_targets: u32,
    while_gathering: Arrivals,
    while_committing: Arrivals,
}

impl Trial {
    /// Whether callers returned in time, and replies at least doubled the arrival rate.
    fn has_paid(&self) -> bool {
        let (gathering, committing) = (self.while_gathering, self.while_committing);
        let weigh = |a: Arrivals, b: Arrivals| a.puts as f64 * b.time.as_secs_f64();
        2 * self.missed_targets <= self.rounds
            && weigh(gathering, committing) > 2.0 * weigh(committing, gathering)
    }
}

/// The batching state of one shard.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    cost: Duration,
    /// The engine's busy time and proposed entries when the cost was last measured.
    sample: (Duration, u64),
    latency: Duration,
    proposed_at: Option<Instant>,
    gathering: Option<Gathering>,
    has_gathered: bool,
    trial: Trial,
    skipped_rounds: u32,
}

impl Pacer {
    /// The time until which `queued` puts wait, or `None` to propose them now.
    pub(crate) fn holds(&self, now: Instant, queued: usize, in_flight: usize) -> Option<Instant> {
        let until = if in_flight == 0 {
            let gathering = self.gathering.filter(|it| queued < it.target)?;
            gathering.since + self.latency.min(GATHER_MAX)
        } else if self.is_cpu_bound() {
            self.proposed_at? + (self.latency * WAIT_LATENCIES_MAX).min(WAIT_MAX)
        } else {
            let spaced = self.proposed_at? + self.cost * SPACING_COSTS;
            Some(spaced).filter(|it| *it >= now + TIMER_MIN)?
        };
        (until > now).then_some(until)
    }

    fn is_cpu_bound(&self) -> bool {
        self.latency <= self.cost.max(COST_MIN) * QUICK_COMMIT_COSTS
    }

    /// Records the engine's total busy time and the number of entries that it has proposed.
    pub(crate) fn measure(&mut self, busy: Duration, entries: u64) {
        let count = entries.saturating_sub(self.sample.1);
        if count >= COST_SAMPLE_ENTRIES {
            let cost = busy.saturating_sub(self.sample.0).div_f64(count as f64);
            self.cost = cost.min(COST_MAX);
            self.sample = (busy, entries);
        }
    }

    /// Records that a round of `puts` was proposed.
    pub(crate) fn proposed(&mut self, now: Instant, puts: usize) {
        self.proposed_at = Some(now);
        let gathering = self.gathering.take();
        self.has_gathered = gathering.is_some();
        if let Some(gathering) = gathering {
            let trial = &mut self.trial;
            trial.rounds += 1;
            trial.missed_targets += u32::from(puts < gathering.target);
            trial.while_gathering.puts += puts.saturating_sub(gathering.queued);
            trial.while_gathering.time += now - gathering.since;
        }
    }

    /// Records that a round's `answered` puts were applied after `latency`.
    pub(crate) fn committed(&mut self, now: Instant, latency: Duration, counts: RoundCounts) {
        let RoundCounts {
            answered,
            queued,
            in_flight,
        } = counts;
        self.latency = latency.min(self.latency + LATENCY_STEP_MAX);
        if std::mem::take(&mut self.has_gathered) {
            self.trial.while_committing.puts += queued;
            self.trial.while_committing.time += latency;
        }
        if self.trial.rounds >= TRIAL_ROUNDS && !std::mem::take(&mut self.trial).has_paid() {
            self.skipped_rounds = SKIPPED_ROUNDS;
        }
        let target = (3 * (answered + queued)).div_ceil(4);
        let gathers = self.skipped_rounds == 0 && in_flight == 0 && self.is_cpu_bound();
        self.skipped_rounds = self.skipped_rounds.saturating_sub(1);
        self.gathering = (gathers && queued < target).then_some(Gathering {
            since: now,
            queued,
            target,
        });
    }
}

/// A shard's work when a round has been applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundCounts {
    /// The puts of that round, and those that wait for the next.
    pub(crate) answered: usize,
    pub(crate) queued: usize,
    /// The other rounds in flight.
    pub(crate) in_flight: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_micros(50);

    /// Runs a shard for two seconds in which entries cost 0.25 ms. `arrivals` gets the step and
    /// the puts answered ten steps earlier. Returns the mean puts per round and their mean wait.
    fn run(commit_steps: usize, arrivals: impl Fn(usize, usize) -> usize) -> (f64, Duration) {
        let (mut pacer, start) = (Pacer::default(), Instant::now());
        pacer.measure(Duration::from_millis(25), 100);
        let mut proposed = vec![0; 40_000];
        let (mut queued, mut in_flight, mut waited) = (0, 0, 0);
        for step in 0..proposed.len() {
            let now = start + STEP * step as u32;
            let before = |steps| step.checked_sub(steps).map_or(0, |at: usize| proposed[at]);
            let answered = before(commit_steps);
            if answered > 0 {
                in_flight -= 1;
                let counts = RoundCounts {
                    answered,
                    queued,
                    in_flight,
                };
                pacer.committed(now, STEP * commit_steps as u32, counts);
            }
            queued += arrivals(step, before(commit_steps + 10));
            if queued > 0 && pacer.holds(now, queued, in_flight).is_none() {
                pacer.proposed(now, queued);
                proposed[step] = std::mem::take(&mut queued);
                in_flight += 1;
            }
            waited += queued;
        }
        let puts = proposed.iter().sum::<usize>() as f64;
        let rounds = proposed.iter().filter(|it| **it > 0).count() as f64;
        (puts / rounds, STEP.mul_f64(waited as f64 / puts))
    }

    #[test]
    fn callers_who_wait_for_replies_end_up_in_one_round() {
        let two_groups = |step, answered| answered + 48 * usize::from([0, 15].contains(&step));
        let (per_round, _) = run(20, two_groups);
        assert!(per_round > 95.0, "{per_round}");
    }

    #[test]
    fn arrivals_at_a_fixed_rate_wait_only_for_the_round_in_flight() {
        let (_, wait) = run(20, |step, _| usize::from(step.is_multiple_of(2)));
        assert!(wait < 11 * STEP, "{wait:?}");
    }

    #[test]
    fn a_single_caller_never_waits() {
        let (_, wait) = run(20, |step, answered| answered + usize::from(step == 0));
        assert_eq!(wait, Duration::ZERO);
    }

    #[test]
    fn rounds_overlap_while_commits_are_slow() {
        let (_, wait) = run(400, |step, _| usize::from(step.is_multiple_of(20)));
        assert!(wait < 2 * STEP, "{wait:?}");
    }
}
