//! The batching rule, in virtual time.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const STEP: Duration = Duration::from_micros(50);

fn ms(milliseconds: f64) -> Duration {
    Duration::from_micros((milliseconds * 1_000.0) as u64)
}

/// A node whose shards are numbered from 0.
struct Node {
    pacer: Pacer<usize>,
    now: Instant,
    cost: Duration,
    /// The engine's busy time so far.
    busy_time: Duration,
    round_trip: Duration,
    paces: Vec<Pace>,
}

impl Node {
    /// A busy node that has measured this cost and these commit latencies, with nothing in flight.
    fn new(cost: Duration, latencies: &[Duration]) -> Self {
        let pace = |latency: &Duration| Pace {
            latency: *latency,
            ..Pace::default()
        };
        let mut node = Self {
            pacer: Pacer::new(),
            now: Instant::now(),
            cost,
            busy_time: Duration::ZERO,
            round_trip: Duration::ZERO,
            paces: latencies.iter().map(pace).collect(),
        };
        for _ in 0..=SAMPLE_ENTRIES {
            let entry = node.propose(0, 0);
            (node.pacer).ended(node.now, &mut Pace::default(), entry, Duration::ZERO);
        }
        node.now += WAIT_MAX;
        node
    }

    fn admits(&mut self, shard: usize, writes: usize) -> bool {
        (self.pacer).admits(self.now, shard, self.paces[shard], writes)
    }

    fn propose(&mut self, shard: usize, writes: usize) -> PacedEntry {
        self.busy_time += self.cost;
        let busy_time = || self.busy_time;
        (self.pacer).proposed(
            self.now,
            (&shard, &mut self.paces[shard]),
            writes,
            busy_time,
        )
    }

    fn end(&mut self, shard: usize, entry: PacedEntry) {
        (self.pacer).ended(self.now, &mut self.paces[shard], entry, self.round_trip);
    }

    fn take_due(&mut self) -> Vec<usize> {
        self.pacer.take_due(self.now).collect()
    }
}

/// Runs shards for two seconds in which entries cost 0.25 ms. `arrivals` gets the step and a shard's
/// writes that were answered ten steps earlier. Returns the mean writes per entry and their mean wait.
fn run(
    shards: usize,
    commit_steps: usize,
    arrivals: impl Fn(usize, usize) -> usize,
) -> (f64, Duration) {
    const STEPS: usize = 40_000;
    let mut node = Node::new(ms(0.25), &vec![Duration::ZERO; shards]);
    let mut answered = vec![vec![0; STEPS + 10]; shards];
    let mut in_flight: VecDeque<(usize, usize, PacedEntry)> = VecDeque::new();
    let (mut queued, mut waited, mut entries, mut writes) = (vec![0; shards], 0, 0, 0);
    for step in 0..STEPS {
        node.now += STEP;
        while let Some((_, shard, entry)) = in_flight.front().copied().filter(|it| it.0 == step) {
            in_flight.pop_front();
            answered[shard][step + 10] += entry.writes;
            node.end(shard, entry);
        }
        let mut due = Vec::new();
        for (shard, queued) in queued.iter_mut().enumerate() {
            *queued += arrivals(step, answered[shard][step]);
            if *queued > 0 && node.admits(shard, *queued) {
                due.push(shard);
            }
        }
        due.extend(node.take_due());
        for shard in due {
            let count = std::mem::take(&mut queued[shard]);
            in_flight.push_back((step + commit_steps, shard, node.propose(shard, count)));
            (entries, writes) = (entries + 1, writes + count);
        }
        waited += queued.iter().sum::<usize>();
    }
    let per_write = waited as f64 / writes as f64;
    (writes as f64 / f64::from(entries), STEP.mul_f64(per_write))
}

/// Runs one caller on the leader and one on each of two followers, who call again after up to
/// `pause_max`. An entry costs 0.3 ms, other work takes 2% of the engine's time, and a commit takes
/// a round trip and 0.4 ms. Returns each caller's slowest write in round trips, less the 0.4 ms.
fn slowest_writes(round_trip: Duration, pause_max: Duration) -> [f64; 3] {
    let (work, mut random) = (ms(0.4), StdRng::seed_from_u64(1));
    let mut node = Node::new(ms(0.3), &[Duration::ZERO]);
    node.round_trip = round_trip;
    let hops = [Duration::ZERO, round_trip / 2, round_trip / 2];
    let mut called_at = [node.now; 3];
    let mut is_sent = [false; 3];
    let mut in_flight: VecDeque<(PacedEntry, Vec<usize>)> = VecDeque::new();
    let mut slowest = [0.0; 3];
    // The node begins as a busy one.
    let measured_from = node.now + 3 * SAMPLE_TIME;
    while node.now < measured_from + Duration::from_secs(10) {
        node.now += STEP;
        node.busy_time += STEP / 50;
        let now = node.now;
        while let Some((entry, callers)) =
            in_flight.pop_front_if(|(it, _)| it.since + round_trip + work <= now)
        {
            node.end(0, entry);
            for caller in callers {
                let answered_at = now + hops[caller];
                if called_at[caller] >= measured_from {
                    let took = answered_at - called_at[caller] - work;
                    slowest[caller] = took.div_duration_f64(round_trip).max(slowest[caller]);
                }
                let pause = random.random_range(1..=pause_max.as_micros() / STEP.as_micros());
                (called_at[caller], is_sent[caller]) = (answered_at + STEP * pause as u32, false);
            }
        }
        let has_arrived = |it: &usize| !is_sent[*it] && called_at[*it] + hops[*it] <= now;
        let queued: Vec<_> = (0..3).filter(has_arrived).collect();
        if !queued.is_empty() && (node.admits(0, queued.len()) || node.take_due() == [0]) {
            queued.iter().for_each(|it| is_sent[*it] = true);
            in_flight.push_back((node.propose(0, queued.len()), queued));
        }
    }
    slowest
}

#[test]
fn one_caller_per_member_needs_one_round_trip_on_the_leader_and_two_elsewhere() {
    for round_trip in [1.0, 5.0, 20.0].map(ms) {
        let slowest = slowest_writes(round_trip, 2 * STEP);
        assert_eq!(slowest, [1.0, 2.0, 2.0], "{round_trip:?}");
    }
}

#[test]
fn occasional_writes_never_wait_on_any_network() {
    for round_trip in [0.1, 0.3, 1.0, 5.0, 20.0].map(ms) {
        let slowest = slowest_writes(round_trip, ms(30.0));
        assert_eq!(slowest, [1.0, 2.0, 2.0], "{round_trip:?}");
    }
}

#[test]
fn callers_who_wait_for_replies_end_up_in_one_round() {
    let two_groups = |step, answered| answered + 48 * usize::from([0, 15].contains(&step));
    for shards in [1, 8] {
        let (per_entry, _) = run(shards, 20, two_groups);
        assert!(per_entry > 95.0, "{per_entry}");
    }
}

#[test]
fn arrivals_at_a_fixed_rate_wait_only_for_the_round_in_flight() {
    let (_, wait) = run(1, 20, |step, _| usize::from(step.is_multiple_of(2)));
    assert!(wait < 11 * STEP, "{wait:?}");
}

#[test]
fn callers_who_come_in_bursts_are_gathered_in_each() {
    let bursts = |step: usize, answered| match step % 2_000 {
        0 | 15 => 48,
        ..1_500 => answered,
        _ => 0,
    };
    let (per_entry, _) = run(1, 20, bursts);
    assert!(per_entry > 90.0, "{per_entry}");
}

#[test]
fn a_single_caller_never_waits() {
    let (_, wait) = run(1, 20, |step, answered| answered + usize::from(step == 0));
    assert_eq!(wait, Duration::ZERO);
}

#[test]
fn rounds_overlap_while_commits_are_slow() {
    let (_, wait) = run(1, 400, |step, _| usize::from(step.is_multiple_of(20)));
    assert!(wait < 2 * STEP, "{wait:?}");
}

#[test]
fn a_hundred_shards_with_distant_members_form_one_round_per_wait() {
    let (per_entry, wait) = run(100, 400, |step, _| usize::from(step.is_multiple_of(20)));
    assert!(per_entry > 6.0 && wait < WAIT_MAX, "{per_entry}, {wait:?}");
}

#[test]
fn waiting_shards_propose_together_when_the_round_has_committed() {
    let mut node = Node::new(ms(0.3), &[ms(2.0); 2]);
    assert!(node.admits(0, 1));
    let entry = node.propose(0, 1);
    node.now += ms(1.0);
    assert!(!node.admits(1, 16) && !node.admits(0, 16));
    node.now += ms(1.0);
    assert_eq!(node.take_due(), [0; 0]);
    node.end(0, entry);
    assert_eq!(node.take_due(), [0, 1]);
    assert_eq!(node.pacer.deadline(), None);
}

#[test]
fn concurrent_calls_to_two_shards_commit_concurrently() {
    let mut node = Node::new(ms(0.3), &[ms(1.0); 2]);
    for shard in [0, 1] {
        assert!(node.admits(shard, 1));
        node.propose(shard, 1);
    }
    assert!(!node.admits(1, 1));
}

#[test]
fn the_wait_behind_an_entry_follows_cost_and_latency() {
    for (case, cost, latency, wait) in [
        ("a quick commit", 0.3, 1.0, ms(1.0) * WAIT_LATENCIES_MAX),
        ("expensive entries", 0.9, 5.0, WAIT_MAX),
        ("a slow disk", 0.3, 5.0, ms(0.3) * SPACING_COSTS),
        ("cheap entries", 0.01, 5.0, Duration::ZERO),
        ("distant members", 0.9, 20.0, ms(0.9) * SPACING_COSTS),
        (
            "the engine's other work",
            50.0,
            20.0,
            COST_MAX * SPACING_COSTS,
        ),
    ] {
        let mut node = Node::new(ms(cost), &[ms(latency)]);
        node.propose(0, 32);
        assert_eq!(node.admits(0, 32), wait.is_zero(), "{case}");
        let until = node.pacer.deadline().unwrap_or(node.now);
        assert_eq!(until - node.now, wait, "{case}");
    }
}

#[test]
fn a_sole_voter_waits_for_its_commits_however_distant_its_learners_are() {
    let mut node = Node::new(ms(0.3), &[ms(1.0)]);
    node.round_trip = ms(20.0);
    let entry = node.propose(0, 32);
    node.now += ms(1.0);
    node.end(0, entry);
    assert!(!node.admits(0, 1));
}

#[test]
fn a_shard_without_disk_syncs_does_not_wait_for_one_with_a_slow_disk() {
    let mut node = Node::new(ms(0.9), &[ms(5.0), ms(0.1)]);
    node.propose(0, 32);
    assert!(!node.admits(0, 32));
    node.now += ms(1.0);
    node.admits(1, 32);
    assert_eq!(node.take_due(), [0, 1]);
}

#[test]
fn a_shard_without_a_quorum_delays_the_others_once() {
    let mut node = Node::new(ms(0.3), &[ms(1.0); 2]);
    let stuck = node.propose(0, 32);
    node.now += ms(1.0);
    assert!(!node.admits(1, 32));
    node.now += ms(1.0) * WAIT_LATENCIES_MAX;
    assert_eq!(node.take_due(), [1]);
    let healthy = node.propose(1, 32);
    node.now += ms(1.0);
    node.end(1, healthy);
    assert!(node.admits(1, 32));
    node.propose(1, 32);
    // Its late commit does not end a later round.
    node.end(0, stuck);
    assert!(!node.admits(1, 32));
}

#[test]
fn a_source_that_proposes_by_itself_stops_waiting() {
    let mut node = Node::new(ms(0.3), &[ms(1.0)]);
    node.propose(0, 32);
    assert!(!node.admits(0, 32));
    node.propose(0, 32);
    assert_eq!((node.pacer.deadline(), node.pacer.queued), (None, 0));
}

#[test]
fn execution_overlaps_only_if_it_outweighs_an_entry_the_commit_and_the_round() {
    let cost = ms(0.25);
    let mut node = Node::new(cost, &[ms(0.5), ms(20.0)]);
    let [quick, slow] = node.paces[..] else {
        unreachable!()
    };
    assert!(node.pacer.is_worth_overlapping(quick, 16, cost));
    assert!(!node.pacer.is_worth_overlapping(quick, 16, cost / 2));
    assert!(!node.pacer.is_worth_overlapping(slow, 16, cost));
    node.propose(0, 32);
    assert!(!node.pacer.is_worth_overlapping(quick, 16, cost));
    assert!(node.pacer.is_worth_overlapping(quick, 32, cost));
}
