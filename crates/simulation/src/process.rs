//! The state of a simulated process.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;
use raft_kv_engine::network::Member;
use raft_kv_engine::{Engine, InjectedBugs, Inspection};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::calls::Calls;
use crate::clock::{NodeClock, Time};
use crate::endpoints::Endpoints;
use crate::facts::{Fact, SharedFacts};
use crate::groups::Groups;
use crate::machine::Machine;
use crate::native::key_queues::KeyQueues;
use crate::native::{self, SHARED_GROUP, is_native};
use crate::network::{Network, NodeIndex, Sent};
use crate::trace::{Trace, hash_of};

/// The time unit of a lease's expiry.
const LEASE_TICK: Duration = Duration::from_millis(32);

/// A message, modelled as a closure that runs in the receiving process.
pub type Work = Box<dyn FnOnce(&Arc<Process>) + Send>;

/// The network shared by all processes.
pub type SharedNetwork = Arc<Mutex<Network<Work>>>;

/// A process's connection to the simulated network.
#[derive(Clone)]
pub struct Socket {
    pub network: SharedNetwork,
    pub clock: NodeClock,
    pub node_index: NodeIndex,
    pub boot: u32,
    pub endpoints: Endpoints,
    pub trace: Arc<Mutex<Trace>>,
}

impl Socket {
    /// Sends a message and traces the result.
    pub fn send(&self, to: NodeIndex, work: Work) -> Sent {
        let now = self.clock.time();
        let from = (self.node_index, self.boot);
        let sent = self.network.lock().send(now, from, to, work);
        let node_index = self.node_index;
        let mut trace = self.trace.lock();
        trace.add(now, format_args!("{node_index} sends to {to}: {sent:?}"));
        sent
    }
}

/// The current node id at each node index.
pub type Directory = Arc<Mutex<BTreeMap<NodeIndex, u64>>>;

/// State shared by all processes.
#[derive(Clone)]
pub struct Common {
    pub network: SharedNetwork,
    pub facts: SharedFacts,
    pub trace: Arc<Mutex<Trace>>,
    pub directory: Directory,
    pub traps: InjectedBugs,
    /// The delay before a restarted host opens its groups.
    pub opens_after: Duration,
}

/// The settings of one process.
#[derive(Clone, Copy, Debug)]
pub struct ProcessConfig {
    pub seed: u64,
    /// The number of groups. They are numbered from 1.
    pub groups: u32,
    /// Clock rate relative to global time, in parts per million.
    pub speed: u64,
    /// The maximum disk latency of a commit batch.
    pub write_latency_max: Time,
    /// The maximum delay before the host handles events.
    pub host_delay_max: Time,
    pub heartbeat_interval_ms: u64,
    pub election_timeout_ms: u64,
    pub quiesce_after_ms: u64,
    pub prompt_commit_ms: u64,
    pub snapshot_log_bytes_min: u64,
    pub memory_bytes: u64,
    /// Whether native shards lose their data when the process stops.
    pub volatile: bool,
    /// Whether native shards share one group.
    pub shared: bool,
    pub has_read_leases: bool,
    pub has_follower_leases: bool,
    pub abandons_proposals: bool,
}

/// One process's engine, host state and client state, shared by its tasks and message handlers.
pub struct Process {
    pub engine: Engine,
    pub node: u64,
    pub incarnation: u32,
    pub socket: Socket,
    pub groups: Groups,
    pub calls: Calls,
    pub key_queues: KeyQueues,
    /// Set when storage has failed. The simulator then restarts the process.
    pub failed: AtomicBool,
    /// The number of membership changes in flight.
    pub changes: AtomicUsize,
    pub has_read_leases: bool,
    pub has_follower_leases: bool,
    pub abandons_proposals: bool,
    /// The native shards with client load, if they share [`SHARED_GROUP`].
    shared_shards: Option<RangeInclusive<u32>>,
    common: Common,
    host_delay_max: Time,
    random: Mutex<StdRng>,
}

impl Process {
    /// Creates a process around an open engine.
    pub fn new(engine: Engine, socket: Socket, common: &Common, config: &ProcessConfig) -> Process {
        let identity = engine.identity();
        Process {
            engine,
            node: identity.node,
            incarnation: identity.incarnation,
            socket,
            groups: Groups::default(),
            calls: Calls::default(),
            key_queues: KeyQueues::default(),
            failed: AtomicBool::new(false),
            changes: AtomicUsize::new(0),
            has_read_leases: config.has_read_leases,
            has_follower_leases: config.has_follower_leases,
            abandons_proposals: config.abandons_proposals,
            shared_shards: config.shared.then_some(2..=config.groups),
            common: common.clone(),
            host_delay_max: config.host_delay_max,
            random: Mutex::new(StdRng::seed_from_u64(hash_of((config.seed, "host")))),
        }
    }

    /// Records a fact for the invariants.
    pub fn record(&self, fact: Fact) {
        self.common
            .facts
            .lock()
            .push((self.socket.clock.time(), fact));
    }

    /// Adds a message to the trace.
    pub fn note(&self, message: fmt::Arguments<'_>) {
        let node_index = self.socket.node_index;
        let time = self.socket.clock.time();
        self.common
            .trace
            .lock()
            .add(time, format_args!("{node_index}: {message}"));
    }

    /// The Raft group of a shard. Any other id is its own group's.
    pub fn group_of(&self, id: u32) -> u32 {
        if self.shared_shards.is_some() && is_native(id) {
            SHARED_GROUP
        } else {
            id
        }
    }

    /// The shards with client load in a Raft group, or else the group itself.
    pub fn shards_of(&self, group: u32) -> RangeInclusive<u32> {
        (self.shared_shards.clone().filter(|_| group == SHARED_GROUP)).unwrap_or(group..=group)
    }

    /// The Raft state of a group, or of a shard's group.
    pub fn inspect(&self, id: u32, from: u64) -> Option<Inspection> {
        self.engine.inspect(self.group_of(id), from)
    }

    /// The state of the local replica of a group of either kind.
    pub fn state(&self, group: u32) -> Option<Machine> {
        if is_native(group) {
            return native::state(&self.engine, group);
        }
        self.groups.machines.lock().get(&group).cloned()
    }

    /// Whether a lease with this expiry tick still runs.
    pub fn is_before_tick(&self, until: i32) -> bool {
        until > 0 && self.engine.lease_clock() < LEASE_TICK * until as u32
    }

    /// Draws a random event-loop delay for the host.
    pub fn busy(&self) -> Duration {
        if self.host_delay_max == 0 {
            return Duration::ZERO;
        }
        let share = self.random.lock().random::<f64>().powi(4);
        Duration::from_micros((self.host_delay_max as f64 * share) as u64)
    }

    /// The index of a node id, or the node count if the id is unknown.
    pub fn index_of(&self, node: u64) -> NodeIndex {
        let directory = self.common.directory.lock();
        let found = directory.iter().find(|(_, known)| **known == node);
        found.map_or(directory.len(), |(node_index, _)| *node_index)
    }

    /// The id and address of a node.
    pub fn member(&self, node_index: NodeIndex) -> Option<Member> {
        let node = *self.common.directory.lock().get(&node_index)?;
        let address = node_index.to_string();
        Some(Member { node, address })
    }

    /// All nodes.
    pub fn everyone(&self) -> Vec<Member> {
        let node_indexes: Vec<NodeIndex> = self.common.directory.lock().keys().copied().collect();
        let members = node_indexes
            .into_iter()
            .filter_map(|node_index| self.member(node_index));
        members.collect()
    }
}
