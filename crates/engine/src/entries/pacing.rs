//! The batching rule: decides when the shards that a node leads propose their writes.
//!
//! An entry costs as much CPU time as dozens of writes, so the shards propose together, in *rounds*
//! whose entries share their messages and disk syncs. The rule weighs the *cost* of an entry, which
//! is the engine thread's time for it, against the commit latency. While commits are bound by a disk
//! or the network, rounds overlap. While they are bound by CPU time, a round waits for the previous
//! one, and then *gathers*: it waits for the callers who were just answered. They would otherwise
//! form two groups that take turns, at twice the cost. Gathering stops for a while if callers do
//! not return promptly, or if writes arrive just as fast without replies.
//!
//! Waiting only saves CPU time, so it also depends on the *load*, which is the share of the time in
//! which the engine's thread is busy. Nothing waits on an idle engine.
//!
//! An entry counts only during its round, so a shard without a quorum delays the others once.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The longest that a round waits for the one before it.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// A shard gives up on the round in flight after this many of its own commit latencies.
const WAIT_LATENCIES_MAX: u32 = 4;
/// A commit is worth waiting for if it takes at most this many times the cost of its round.
const QUICK_COMMIT_COSTS: u32 = 8;
/// Below this load, the engine is idle. Waiting for commits lowers the load, but not this far.
const IDLE_LOAD: f64 = 0.1;
/// The spacing of overlapping rounds, in costs per entry. It applies only above the load that it
/// would result in.
const SPACING_COSTS: u32 = 2;
/// Timers cannot wait for less than this.
const TIMER_MIN: Duration = Duration::from_micros(500);
/// The host's commands overlap with a commit once they have run for this fraction of its latency.
const OVERLAP_LATENCY_DIVISOR: u32 = 8;

/// Beyond the upper bound, the engine's time went into something else, such as reads.
const COST_MIN: Duration = Duration::from_micros(100);
const COST_MAX: Duration = Duration::from_millis(1);
/// The cost and the load are averaged over this many entries, or fewer if they take this long.
const SAMPLE_ENTRIES: u32 = 32;
const SAMPLE_TIME: Duration = Duration::from_millis(100);
/// A shard's commit latency rises by at most this much per entry, to ignore outliers.
const LATENCY_STEP_MAX: Duration = Duration::from_millis(1);

/// The longest that a round gathers, and the same in commit latencies. Callers who read between
/// their writes need more than one.
const GATHER_MAX: Duration = Duration::from_millis(3);
const GATHER_LATENCIES_MAX: u32 = 2;
/// Gathering is judged after this many rounds.
const TRIAL_ROUNDS: u32 = 16;
/// After a failed trial, this many rounds skip gathering. Each further failure in a row multiplies
/// the number by four, so that a chance failure costs little and a lasting one causes few waits.
const SKIPPED_ROUNDS_MIN: u32 = 16;
const SKIPPED_ROUNDS_MAX: u32 = 1024;
/// The factor by which replies must raise the arrival rate.
const ARRIVAL_GAIN_MIN: f64 = 1.5;

/// A wait for returning callers.
#[derive(Clone, Copy, Debug)]
struct Gathering {
    since: Instant,
    /// The writes that were queued at its start, and the number that ends it.
    queued: usize,
    target: usize,
}

/// The writes that arrived in some time.
#[derive(Clone, Copy, Debug, Default)]
struct Arrivals {
    writes: usize,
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
    /// Whether callers returned in time, and replies raised the arrival rate.
    fn has_paid(&self) -> bool {
        let (gathering, committing) = (self.while_gathering, self.while_committing);
        let weigh = |a: Arrivals, b: Arrivals| a.writes as f64 * b.time.as_secs_f64();
        2 * self.missed_targets <= self.rounds
            && weigh(gathering, committing) > ARRIVAL_GAIN_MIN * weigh(committing, gathering)
    }
}

/// What the rule remembers of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    /// Its recent commit latency.
    latency: Duration,
    /// The network's share of that.
    round_trip: Duration,
    /// The round of its last entry.
    round: Option<u64>,
}

/// A proposed entry, for [`Pacer::ended`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct PacedEntry {
    round: u64,
    writes: usize,
    since: Instant,
}

/// The entries of the latest round.
#[derive(Debug, Default)]
struct LatestRound {
    number: u64,
    entries: u32,
    writes: usize,
    entries_in_flight: u32,
    writes_in_flight: usize,
    proposed_at: Option<Instant>,
    /// When the next round may overlap with it.
    overlaps_at: Option<Instant>,
    has_gathered: bool,
}

/// The batching state of a node. A `Source` is a queue of writes on one shard.
#[derive(Debug)]
pub(crate) struct Pacer<Source> {
    cost: Duration,
    load: f64,
    /// When those two were last measured, with the engine's busy time then, and the entries since.
    sample: (Option<(Instant, Duration)>, u32),
    round: LatestRound,
    /// The sources that wait for the next round, each with its number of writes, and their sum.
    waiting: BTreeMap<Source, usize>,
    queued: usize,
    /// When the next round begins at the latest. Set while sources wait.
    deadline: Option<Instant>,
    gathering: Option<Gathering>,
    trial: Trial,
    /// The rounds left to skip gathering, and their number after the next failed trial.
    skipped_rounds: u32,
    backoff_rounds: u32,
}

impl<Source: Ord> Pacer<Source> {
    pub(crate) fn new() -> Self {
        Self {
            cost: COST_MIN,
            load: 0.0,
            sample: (None, 0),
            round: LatestRound::default(),
            waiting: BTreeMap::new(),
            queued: 0,
            deadline: None,
            gathering: None,
            trial: Trial::default(),
            skipped_rounds: 0,
            backoff_rounds: SKIPPED_ROUNDS_MIN,
        }
    }

    /// When [`Self::take_due`] must be called next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Reports that a source has `writes` queued in all. Returns whether it may propose them now.
    /// If not, [`Self::take_due`] returns it later, together with the others that wait.
    pub(crate) fn admits(
        &mut self,
        now: Instant,
        source: Source,
        pace: Pace,
        writes: usize,
    ) -> bool {
        // One caller's concurrent calls to several shards must not commit one after another.
        let is_fresh = (self.round.proposed_at).is_some_and(|at| now < at + self.cost);
        let may_join = self.round.entries_in_flight > 0 && pace.round != Some(self.round.number);
        if is_fresh && may_join && self.waiting.is_empty() {
            return true;
        }
        // A pause in which nothing waited says nothing about gathering.
        (self.gathering).take_if(|it| self.waiting.is_empty() && now >= it.since + GATHER_MAX);
        self.queued += writes;
        self.queued -= self.waiting.insert(source, writes).unwrap_or(0);
        let until = self.wait_for(now, pace).unwrap_or(now);
        self.deadline = Some(self.deadline.map_or(until, |at| at.min(until)));
        self.waiting.len() == 1 && self.take_due(now).count() == 1
    }

    /// The time until which a shard would wait.
    fn wait_for(&self, now: Instant, pace: Pace) -> Option<Instant> {
        let latency = pace.latency;
        if self.round.entries_in_flight == 0 {
            let gathering = self.gathering.filter(|it| self.queued < it.target)?;
            return Some(gathering.since + (latency * GATHER_LATENCIES_MAX).min(GATHER_MAX));
        }
        let given_up = self.round.proposed_at? + (latency * WAIT_LATENCIES_MAX).min(WAIT_MAX);
        if self.is_cpu_bound(pace) {
            return Some(given_up);
        }
        if self.load * f64::from(SPACING_COSTS) < 1.0 {
            return None;
        }
        Some(given_up.min(self.round.overlaps_at?)).filter(|it| *it >= now + TIMER_MIN)
    }

    /// The latency alone cannot tell a busy machine from a short network delay.
    fn is_cpu_bound(&self, pace: Pace) -> bool {
        let round_cost = self.cost.saturating_mul(self.round.entries);
        self.load >= IDLE_LOAD
            && pace.round_trip <= round_cost
            && pace.latency <= round_cost.saturating_mul(QUICK_COMMIT_COSTS).min(WAIT_MAX)
    }

    /// Begins the next round if it is due, and returns the sources that must propose now.
    pub(crate) fn take_due(&mut self, now: Instant) -> impl Iterator<Item = Source> + use<Source> {
        if self.deadline.take_if(|at| *at <= now).is_none() {
            return BTreeMap::new().into_keys();
        }
        let (gathering, queued) = (self.gathering.take(), std::mem::take(&mut self.queued));
        self.begin_round(gathering.is_some());
        if let Some(gathering) = gathering {
            let trial = &mut self.trial;
            trial.rounds += 1;
            trial.missed_targets += u32::from(queued < gathering.target);
            trial.while_gathering.writes += queued.saturating_sub(gathering.queued);
            trial.while_gathering.time += now - gathering.since;
        }
        std::mem::take(&mut self.waiting).into_keys()
    }

    fn begin_round(&mut self, has_gathered: bool) {
        self.round = LatestRound {
            number: self.round.number + 1,
            has_gathered,
            ..LatestRound::default()
        };
    }

    /// Whether the host should propose `writes` that took `execution` to run, although further
    /// commands are ready to run. The engine then works on the entry in the meantime.
    pub(crate) fn is_worth_overlapping(
        &self,
        pace: Pace,
        writes: usize,
        execution: Duration,
    ) -> bool {
        writes >= self.round.writes_in_flight
            && execution >= self.cost.max(pace.latency / OVERLAP_LATENCY_DIVISOR)
    }

    /// Adds an entry to the latest round, whether or not its source has waited. `busy_time` returns
    /// the engine thread's total.
    pub(crate) fn proposed(
        &mut self,
        now: Instant,
        (source, pace): (&Source, &mut Pace),
        writes: usize,
        busy_time: impl FnOnce() -> Duration,
    ) -> PacedEntry {
        self.queued -= self.waiting.remove(source).unwrap_or(0);
        self.deadline.take_if(|_| self.waiting.is_empty());
        if self.round.entries > 0 && self.round.entries_in_flight == 0 {
            self.gathering = None;
            self.begin_round(false);
        }
        self.measure(now, busy_time);
        let round = &mut self.round;
        round.entries = round.entries.saturating_add(1);
        round.writes += writes;
        round.entries_in_flight += 1;
        round.writes_in_flight += writes;
        round.proposed_at = Some(now);
        let spaced = round.overlaps_at.map_or(now, |at| at.max(now)) + self.cost * SPACING_COSTS;
        round.overlaps_at = Some(spaced.min(now + WAIT_MAX));
        pace.round = Some(round.number);
        PacedEntry {
            round: round.number,
            writes,
            since: now,
        }
    }

    fn measure(&mut self, now: Instant, busy_time: impl FnOnce() -> Duration) {
        let (before, entries) = &mut self.sample;
        *entries += 1;
        if before.is_some_and(|(at, _)| *entries < SAMPLE_ENTRIES && now < at + SAMPLE_TIME) {
            return;
        }
        let total = busy_time();
        if let Some((at, total_before)) = *before {
            let busy = total.saturating_sub(total_before);
            self.cost = (busy / *entries).clamp(COST_MIN, COST_MAX);
            self.load = busy.div_duration_f64((now - at).max(COST_MIN));
        }
        self.sample = (Some((now, total)), 0);
    }

    /// Records that an entry was applied or has failed. `round_trip` is the network's.
    pub(crate) fn ended(
        &mut self,
        now: Instant,
        pace: &mut Pace,
        entry: PacedEntry,
        round_trip: Duration,
    ) {
        let latency = now - entry.since;
        pace.latency = latency.min(pace.latency + LATENCY_STEP_MAX);
        // A sole voter's commits do not wait for its learners.
        pace.round_trip = round_trip * u32::from(round_trip <= latency);
        if entry.round != self.round.number {
            return;
        }
        self.round.entries_in_flight -= 1;
        self.round.writes_in_flight -= entry.writes;
        if self.round.entries_in_flight > 0 {
            return;
        }
        let queued = self.queued;
        if self.round.has_gathered {
            self.trial.while_committing.writes += queued;
            self.trial.while_committing.time += now - entry.since;
        }
        if self.trial.rounds >= TRIAL_ROUNDS {
            self.end_trial();
        }
        let target = (3 * (self.round.writes + queued)).div_ceil(4);
        let gathers = self.skipped_rounds == 0 && self.is_cpu_bound(*pace);
        self.skipped_rounds = self.skipped_rounds.saturating_sub(1);
        self.gathering = (gathers && queued < target).then_some(Gathering {
            since: now,
            queued,
            target,
        });
        let until = self.wait_for(now, *pace).unwrap_or(now);
        self.deadline = self.deadline.map(|_| until);
    }

    fn end_trial(&mut self) {
        if std::mem::take(&mut self.trial).has_paid() {
            self.backoff_rounds = SKIPPED_ROUNDS_MIN;
        } else {
            self.skipped_rounds = self.backoff_rounds;
            self.backoff_rounds = (4 * self.backoff_rounds).min(SKIPPED_ROUNDS_MAX);
        }
    }
}

#[cfg(test)]
#[path = "pacing_tests.rs"]
mod tests;
