//! A process as its own tasks and the messages of others find it: its engine, what its host and its
//! clients keep, and its way to the others.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;
use raft_kv_engine::network::Member;
use raft_kv_engine::{Engine, Traps};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::calls::Calls;
use crate::clock::{NodeClock, Time};
use crate::facts::{Fact, SharedFacts};
use crate::groups::Groups;
use crate::held::Holdings;
use crate::kept::lanes::Lanes;
use crate::kept::{self, is_kept};
use crate::machine::Machine;
use crate::network::{Network, Place, Sent};
use crate::trace::{Trace, hash_of};

/// What a message does where it arrives.
pub type Work = Box<dyn FnOnce(&Arc<Process>) + Send>;

/// The network as processes share it.
pub type SharedNetwork = Arc<Mutex<Network<Work>>>;

/// A process's way to the others.
#[derive(Clone)]
pub struct Way {
    pub network: SharedNetwork,
    pub clock: NodeClock,
    pub place: Place,
    pub boot: u32,
    pub holdings: Holdings,
    pub trace: Arc<Mutex<Trace>>,
}

impl Way {
    /// Sends something to a place.
    pub fn send(&self, to: Place, work: Work) -> Sent {
        let now = self.clock.time();
        let from = (self.place, self.boot);
        let sent = self.network.lock().send(now, from, to, work);
        let place = self.place;
        let mut trace = self.trace.lock();
        trace.add(now, format_args!("{place} sends to {to}: {sent:?}"));
        sent
    }
}

/// What nodes know of each other's ids.
pub type Directory = Arc<Mutex<BTreeMap<Place, u64>>>;

/// What all processes share.
#[derive(Clone)]
pub struct Common {
    pub network: SharedNetwork,
    pub facts: SharedFacts,
    pub trace: Arc<Mutex<Trace>>,
    pub directory: Directory,
    pub traps: Traps,
    /// How long a host that comes back waits before it opens its groups.
    pub opens_after: Duration,
}

/// How a process lives.
#[derive(Clone, Copy, Debug)]
pub struct Habits {
    pub seed: u64,
    /// The groups that there are, from 1.
    pub groups: u32,
    /// Millionths of the world's time.
    pub speed: u64,
    /// Longest time that the disk takes for a round.
    pub write_max: Time,
    /// Longest time that the host takes before it looks at events.
    pub busy_max: Time,
    pub heartbeat_interval_ms: u64,
    pub election_timeout_ms: u64,
    pub sleep_after_ms: u64,
    pub snapshot_log_bytes_min: u64,
    pub memory_bytes: u64,
    /// What the engine keeps ends with the process.
    pub passes: bool,
}

/// See the module.
pub struct Process {
    pub engine: Engine,
    pub node: u64,
    pub incarnation: u32,
    pub way: Way,
    pub groups: Groups,
    pub calls: Calls,
    pub lanes: Lanes,
    /// Its storage failed: it is of no use any more.
    pub failed: AtomicBool,
    /// Changes of members that it has under way.
    pub changes: AtomicUsize,
    common: Common,
    busy_max: Time,
    random: Mutex<StdRng>,
}

impl Process {
    /// A process whose engine is open.
    pub fn new(engine: Engine, way: Way, common: &Common, habits: &Habits) -> Process {
        let identity = engine.identity();
        Process {
            engine,
            node: identity.node,
            incarnation: identity.incarnation,
            way,
            groups: Groups::default(),
            calls: Calls::default(),
            lanes: Lanes::default(),
            failed: AtomicBool::new(false),
            changes: AtomicUsize::new(0),
            common: common.clone(),
            busy_max: habits.busy_max,
            random: Mutex::new(StdRng::seed_from_u64(hash_of((habits.seed, "host")))),
        }
    }

    /// Tells what was seen.
    pub fn tell(&self, fact: Fact) {
        self.common.facts.lock().push((self.way.clock.time(), fact));
    }

    /// Notes what happened.
    pub fn note(&self, what: fmt::Arguments<'_>) {
        let place = self.way.place;
        let time = self.way.clock.time();
        self.common
            .trace
            .lock()
            .add(time, format_args!("{place}: {what}"));
    }

    /// The state of a group that has a member here, whoever keeps it.
    pub fn state(&self, group: u32) -> Option<Machine> {
        if is_kept(group) {
            return kept::state(&self.engine, group);
        }
        self.groups.machines.lock().get(&group).cloned()
    }

    /// How long the host has something else to do.
    pub fn busy(&self) -> Duration {
        if self.busy_max == 0 {
            return Duration::ZERO;
        }
        let share = self.random.lock().random::<f64>().powi(4);
        Duration::from_micros((self.busy_max as f64 * share) as u64)
    }

    /// The place of a node; the number of places if it is none's.
    pub fn place_of(&self, node: u64) -> Place {
        let directory = self.common.directory.lock();
        let found = directory.iter().find(|(_, known)| **known == node);
        found.map_or(directory.len(), |(place, _)| *place)
    }

    /// A node as groups know it.
    pub fn member(&self, place: Place) -> Option<Member> {
        let node = *self.common.directory.lock().get(&place)?;
        let address = place.to_string();
        Some(Member { node, address })
    }

    /// All nodes.
    pub fn everyone(&self) -> Vec<Member> {
        let places: Vec<Place> = self.common.directory.lock().keys().copied().collect();
        let members = places.into_iter().filter_map(|place| self.member(place));
        members.collect()
    }
}
