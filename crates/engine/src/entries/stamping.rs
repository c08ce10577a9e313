//! Time and chance of an entry: what the leader of a group gives its commands besides what their
//! callers sent.
//!
//! Replicas take the latest time that an entry had, so that it never goes back. By the leader's
//! clock alone it would stand still once a clock was ahead: until the right ones have caught up,
//! which can take as long as that clock was wrong by. So a leader goes on from the time that its
//! group has, a little slower than time itself, until its own clock is there. Replicas need not
//! know of it; they note when they applied the latest time, for a group may have been idle for long
//! when one of them comes to lead.

use std::time::Duration;

use parking_lot::Mutex;

use crate::world::{SteadyClock, World};

/// How fast a group's time goes while it is ahead of its leader's clock: an hour is made up for in
/// ten, and who measures time by it hardly notices.
const SPEED_AHEAD: f64 = 0.9;

/// What the group's time was at a moment of the steady clock.
#[derive(Clone, Copy, Debug)]
struct Reading {
    time_ms: f64,
    at: Duration,
}

/// Before a leader knows anything of its group's time.
const UNKNOWN: Reading = Reading {
    time_ms: f64::NEG_INFINITY,
    at: Duration::ZERO,
};

impl Reading {
    /// What the group's time is by now if nobody's clock is ahead of it.
    fn gone_on(self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at);
        self.time_ms + passed.as_secs_f64() * 1000.0 * SPEED_AHEAD
    }

    /// The group's time is this now, unless it has gone on further.
    fn raise(&mut self, time_ms: f64, at: Duration) {
        if time_ms > self.gone_on(at) {
            *self = Reading { time_ms, at };
        }
    }
}

/// Puts time and chance into the entries of one group.
#[derive(Debug)]
pub(crate) struct Stamper {
    world: World,
    steady: SteadyClock,
    latest: Mutex<Reading>,
    /// By the entries that were applied here, whoever led.
    applied: Mutex<Reading>,
}

impl Stamper {
    /// For a group that this node does not lead yet.
    pub(crate) fn new(world: World) -> Self {
        Self {
            steady: world.steady_clock(),
            world,
            latest: Mutex::new(UNKNOWN),
            applied: Mutex::new(UNKNOWN),
        }
    }

    /// This node was elected. What it proposed in an earlier term may be in no log, and the time of
    /// that with it.
    pub(crate) fn lead(&self) {
        *self.latest.lock() = UNKNOWN;
    }

    /// The group's time was this just now, in milliseconds since 1970.
    pub(crate) fn go_on_from(&self, time_ms: f64) {
        self.latest.lock().raise(time_ms, self.steady.now());
    }

    /// An entry was applied just now that leaves the group with this time.
    pub(crate) fn applied(&self, time_ms: f64) {
        self.applied.lock().raise(time_ms, self.steady.now());
    }

    /// All entries of earlier terms were applied, and leave the group with this time.
    pub(crate) fn go_on_from_log(&self, time_ms: f64) {
        let gone_on = self.applied.lock().gone_on(self.steady.now());
        self.go_on_from(time_ms.max(gone_on));
    }

    /// Writes time and chance into the header of an entry that is proposed now.
    pub(crate) fn stamp(&self, entry: &mut [u8]) {
        entry[8..16].copy_from_slice(&self.time_ms().to_le_bytes());
        entry[16..24].copy_from_slice(&self.world.random().to_le_bytes());
    }

    /// The time of what is proposed now, in milliseconds since 1970.
    pub(crate) fn time_ms(&self) -> f64 {
        let mut latest = self.latest.lock();
        let at = self.steady.now();
        let time_ms = self.world.time_of_day_ms();
        let gone_on = latest.gone_on(at);
        if time_ms < gone_on {
            return gone_on.floor();
        }
        *latest = Reading { time_ms, at };
        time_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::Traps;
    use proptest::prelude::*;
    use tokio::runtime::{Builder, Handle};
    use tokio::time::advance;

    const HOUR_MS: u64 = 3_600_000;
    /// Some time in 2026.
    const EPOCH_MS: u64 = 1_790_000_000_000;

    /// Leaders of one group, whose replicas take the latest time that an entry had.
    struct Nodes {
        clocks: Vec<(World, Stamper)>,
        group_ms: f64,
    }

    impl Nodes {
        fn new(count: usize) -> Self {
            let node = |_| {
                let world = World::simulated(Handle::current(), 1, Traps::default());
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
            stamper.go_on_from_log(self.group_ms);
        }

        /// The time that commands see that a node proposes whose clock shows `clock_ms`.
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
    async fn a_groups_time_goes_on_while_it_is_ahead_and_comes_back_to_the_clocks() {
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
    async fn a_leader_whose_clock_is_behind_counts_the_time_in_which_its_group_was_idle() {
        let mut nodes = Nodes::new(2);
        nodes.elect(0);
        let last = nodes.propose(0, EPOCH_MS);
        nodes.clocks[1].1.applied(last);
        advance(Duration::from_secs(100)).await;
        nodes.elect(1);
        assert_eq!(nodes.propose(1, EPOCH_MS - HOUR_MS), last + 90_000.0);
    }

    #[tokio::test(start_paused = true)]
    async fn what_an_earlier_term_proposed_in_vain_does_not_count() {
        let mut nodes = Nodes::new(1);
        nodes.elect(0);
        nodes.propose(0, EPOCH_MS + HOUR_MS);
        // No majority had that entry.
        nodes.group_ms = EPOCH_MS as f64;
        nodes.elect(0);
        assert_eq!(nodes.propose(0, EPOCH_MS + 1), (EPOCH_MS + 1) as f64);
    }

    proptest! {
        /// Clocks jump, leaders change: the group's time goes on at the speed of time or nearly so,
        /// but for clocks that are ahead of it.
        #[test]
        fn a_groups_time_never_stands_still(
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
                    let least = before + (passed as f64 * SPEED_AHEAD).floor();
                    prop_assert!(time >= least, "{time}, at least {least}");
                    prop_assert!(time <= before + passed as f64 + 1.0 || time == shown as f64);
                }
                Ok(())
            })?;
        }
    }
}
