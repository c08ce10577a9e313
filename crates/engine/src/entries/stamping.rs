//! Assigns each entry its timestamp and random seed.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

use crate::world::{ReadLeaseGuard, SteadyClock, World};

/// Rate of group time while it is ahead of the leader's clock. An hour of skew is absorbed in ten
/// hours, with little distortion of durations.
const SLEW_RATE: f64 = 0.9;

/// Added to a horizon, so that rounding and drift do not make the time wait there.
const HORIZON_MARGIN: Duration = Duration::from_millis(5);

/// Group time paired with a steady clock reading.
#[derive(Clone, Copy, Debug)]
struct Reading {
    time_ms: f64,
    at: Duration,
}

/// The reading before the leader knows the group time.
const UNKNOWN: Reading = Reading {
    time_ms: f64::NEG_INFINITY,
    at: Duration::ZERO,
};

impl Reading {
    /// Extrapolates group time at the reduced rate.
    fn extrapolated(self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at);
        self.time_ms + passed.as_secs_f64() * 1000.0 * SLEW_RATE
    }

    /// Advances to `time_ms`, unless the extrapolated time is later.
    fn raise(&mut self, time_ms: f64, at: Duration) {
        if time_ms > self.extrapolated(at) {
            *self = Reading { time_ms, at };
        }
    }
}

/// Stamps a group's entries with a timestamp and a random seed.
///
/// Group time is the maximum timestamp applied, so it is monotonic. With plain wall-clock stamps,
/// one fast clock would freeze it until the others caught up. Instead, the leader slews: it
/// continues from the group time at a reduced rate until its own clock catches up. Followers record
/// when they applied the latest timestamp, so that a new leader can account for idle time.
#[derive(Debug)]
pub(crate) struct Stamper {
    world: World,
    steady: SteadyClock,
    latest: Mutex<Reading>,
    /// Derived from locally applied entries, whichever node proposed them.
    applied: Mutex<Reading>,
    /// The horizons of the read leases granted here, in ascending order, each with its lease's end.
    horizons: Mutex<VecDeque<Reading>>,
}

impl Stamper {
    pub(crate) fn new(world: World) -> Self {
        Self {
            steady: world.steady_clock(),
            world,
            latest: Mutex::new(UNKNOWN),
            applied: Mutex::new(UNKNOWN),
            horizons: Mutex::default(),
        }
    }

    /// Resets on election: timestamps proposed in an earlier term may never have committed.
    pub(crate) fn lead(&self) {
        *self.latest.lock() = UNKNOWN;
    }

    /// Resumes from the given current group time (Unix ms).
    pub(crate) fn resume_time_from(&self, time_ms: f64) {
        self.latest.lock().raise(time_ms, self.steady.now());
    }

    /// Records the group time after an entry is applied.
    pub(crate) fn applied(&self, time_ms: f64) {
        self.applied.lock().raise(time_ms, self.steady.now());
    }

    /// Resumes from the group time after all entries of earlier terms are applied.
    pub(crate) fn resume_time_from_log(&self, time_ms: f64) {
        let extrapolated = self.applied.lock().extrapolated(self.steady.now());
        self.resume_time_from(time_ms.max(extrapolated));
    }

    /// Writes the timestamp and seed into an entry's header.
    pub(crate) fn stamp(&self, entry: &mut [u8]) {
        entry[8..16].copy_from_slice(&self.time_ms().to_le_bytes());
        entry[16..24].copy_from_slice(&self.world.random().to_le_bytes());
    }

    /// The timestamp (Unix ms) for an entry proposed now. If the clock jumps ahead, it waits at the
    /// lowest horizon until that lease is over.
    pub(crate) fn time_ms(&self) -> f64 {
        let mut horizons = self.horizons.lock();
        let time_ms = self.unlimited_ms(&mut horizons);
        horizons
            .front()
            .map_or(time_ms, |it| time_ms.min(it.time_ms))
    }

    /// Like [`Self::time_ms`], under a test clock that is `offset_ms` ahead of the system's.
    pub(crate) fn time_with_offset_ms(&self, offset_ms: u64) -> f64 {
        match offset_ms {
            0 => self.time_ms(),
            _ => (self.time_ms()).max(self.world.time_of_day_ms() + offset_ms as f64),
        }
    }

    /// Returns a time (Unix ms) that the group will not pass before `until` on the steady clock.
    pub(crate) fn promise_horizon(&self, until: Duration) -> f64 {
        let mut horizons = self.horizons.lock();
        let left = until.saturating_sub(self.steady.now());
        let time_ms = self.unlimited_ms(&mut horizons) + (left + HORIZON_MARGIN).as_millis() as f64;
        let time_ms = horizons
            .back()
            .map_or(time_ms, |it| time_ms.max(it.time_ms));
        if self.world.injected_bugs().has(ReadLeaseGuard::Horizon) {
            horizons.push_back(Reading { time_ms, at: until });
        }
        time_ms
    }

    /// The group time without regard to horizons. Also drops those that have ended.
    fn unlimited_ms(&self, horizons: &mut VecDeque<Reading>) -> f64 {
        let mut latest = self.latest.lock();
        let at = self.steady.now();
        while horizons.front().is_some_and(|it| it.at <= at) {
            horizons.pop_front();
        }
        let time_ms = self.world.time_of_day_ms();
        let extrapolated = latest.extrapolated(at);
        if time_ms < extrapolated {
            return extrapolated.floor();
        }
        *latest = Reading { time_ms, at };
        time_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::InjectedBugs;
    use proptest::prelude::*;
    use tokio::runtime::{Builder, Handle};
    use tokio::time::advance;

    const HOUR_MS: u64 = 3_600_000;
    /// Some time in 2026.
    const EPOCH_MS: u64 = 1_790_000_000_000;

    /// The potential leaders of one group, and the group's time.
    struct Nodes {
        clocks: Vec<(World, Stamper)>,
        group_ms: f64,
    }

    impl Nodes {
        fn new(count: usize) -> Self {
            let node = |_| {
                let world = World::simulated(Handle::current(), 1, InjectedBugs::default());
                (world.clone(), Stamper::new(world))
            };
            Self {
                clocks: (0..count).map(node).collect(),
                group_ms: 0.0,
            }
        }

        fn elect(&self, node: usize) {
            let (_, stamper) = &self.clocks[node];
            stamper.lead();
            stamper.resume_time_from_log(self.group_ms);
        }

        /// Proposes on a node whose wall clock reads `clock_ms`, and returns the group time.
        fn propose(&mut self, node: usize, clock_ms: u64) -> f64 {
            let (world, stamper) = &self.clocks[node];
            world.set_time_of_day(clock_ms);
            let mut entry = [0; 24];
            stamper.stamp(&mut entry);
            let time = entry[8..16].try_into().unwrap();
            self.group_ms = self.group_ms.max(f64::from_le_bytes(time));
            self.group_ms
        }
    }

    #[tokio::test(start_paused = true)]
    async fn group_time_slews_back_to_the_wall_clock() {
        let mut nodes = Nodes::new(2);
        nodes.elect(0);
        let ahead = nodes.propose(0, EPOCH_MS + HOUR_MS);
        assert_eq!(ahead, (EPOCH_MS + HOUR_MS) as f64, "what its clock shows");
        for (minute, leader) in [(1, 0), (2, 1), (3, 1), (4, 0)] {
            nodes.elect(leader);
            advance(Duration::from_secs(60)).await;
            let time = nodes.propose(leader, EPOCH_MS + minute * 60_000);
            assert_eq!(time, ahead + minute as f64 * 54_000.0);
        }
        advance(Duration::from_secs(10 * 3600)).await;
        let now = EPOCH_MS + 10 * HOUR_MS + 240_000;
        assert_eq!(nodes.propose(0, now), now as f64);
    }

    #[tokio::test(start_paused = true)]
    async fn leader_with_a_slow_clock_counts_idle_time() {
        let mut nodes = Nodes::new(2);
        nodes.elect(0);
        let last = nodes.propose(0, EPOCH_MS);
        nodes.clocks[1].1.applied(last);
        advance(Duration::from_secs(100)).await;
        nodes.elect(1);
        assert_eq!(nodes.propose(1, EPOCH_MS - HOUR_MS), last + 90_000.0);
    }

    #[tokio::test(start_paused = true)]
    async fn ignores_uncommitted_timestamps_of_earlier_terms() {
        let mut nodes = Nodes::new(1);
        nodes.elect(0);
        nodes.propose(0, EPOCH_MS + HOUR_MS);
        // No majority had that entry.
        nodes.group_ms = EPOCH_MS as f64;
        nodes.elect(0);
        assert_eq!(nodes.propose(0, EPOCH_MS + 1), (EPOCH_MS + 1) as f64);
    }

    proptest! {
        /// Across clock jumps and elections, group time advances at nearly real speed, and jumps
        /// only to a clock that is ahead.
        #[test]
        fn group_time_never_stalls(
            steps in proptest::collection::vec(
                (0..3_usize, prop::option::of(-200_000..200_000_i64), any::<bool>(), 1..60_000_u64),
                1..60,
            )
        ) {
            let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
            runtime.unwrap().block_on(async {
                let mut nodes = Nodes::new(3);
                let (mut errors, mut leader, mut now) = ([0_i64; 3], 0, EPOCH_MS);
                nodes.elect(leader);
                nodes.propose(leader, now);
                for (node, jump, elects, passed) in steps {
                    errors[node] = jump.unwrap_or(errors[node]);
                    if elects {
                        leader = node;
                        nodes.elect(leader);
                    }
                    advance(Duration::from_millis(passed)).await;
                    now += passed;
                    let shown = now.saturating_add_signed(errors[leader]);
                    let before = nodes.group_ms;
                    let time = nodes.propose(leader, shown);
                    let least = before + (passed as f64 * SLEW_RATE).floor();
                    prop_assert!(time >= least, "{time}, at least {least}");
                    prop_assert!(time <= before + passed as f64 + 1.0 || time == shown as f64);
                }
                Ok(())
            })?;
        }
    }
}
