//! The simulator: it advances time, runs the processes and feeds their facts to the invariants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use raft_kv_engine::EngineError;
use raft_kv_journal::SimulatedDisk;
use raft_kv_state::without;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::churned_shards::Churn;
use crate::clock::{MILLISECOND, SECOND, Time};
use crate::facts::{Fact, Log, LogEntry, ReadPath};
use crate::invariants::{Invariant, all};
use crate::native::is_native;
use crate::network::{LATENCY_MIN, Network, NodeIndex};
use crate::node::ProcessHandle;
use crate::plan::{CLOCK_DRIFT_PPM_MAX, Conditions, Plan, Trap};
use crate::process::{Common, Process, ProcessConfig};

use crate::trace::{Trace, hash_of};

/// The sampling interval for short logs. A sample reads every entry, so longer logs are sampled
/// less often.
const SAMPLE_INTERVAL: Time = 40 * MILLISECOND;
const ENTRIES_PER_INTERVAL: usize = 500;

/// The delay of `Trap::OpensLate`.
const LATE_OPEN_DELAY: Duration = Duration::from_secs(6);

/// The delay before restarting a node whose disk failed during startup.
const RESTART_AFTER: Time = SECOND;

/// A simulated machine. It outlives its processes.
pub(crate) struct Node {
    pub disk: SimulatedDisk,
    pub running: Option<ProcessHandle>,
    pub boots: u32,
    /// When to restart the process.
    pub starts_at: Time,
    /// When the current pause ends.
    pub paused_until: Time,
    /// When the node was isolated, if it is.
    pub isolated_since: Option<Time>,
    /// The wall-clock skew.
    pub clock_error_ms: i64,
}

impl Node {
    /// Creates a stopped node with an empty disk.
    pub fn new() -> Node {
        Node {
            disk: SimulatedDisk::new(),
            running: None,
            boots: 0,
            starts_at: 0,
            paused_until: 0,
            isolated_since: None,
            clock_error_ms: 0,
        }
    }
}

/// The verdict of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All invariants held.
    Passed,
    /// An invariant was violated, as described.
    Violated(String),
}

/// The result and statistics of a run.
#[derive(Clone, Debug)]
pub struct Report {
    /// The verdict.
    pub outcome: Outcome,
    /// The hash of the whole trace.
    pub trace_hash: u64,
    /// Acknowledged commands, leader lease reads, ReadIndex reads, process starts, follower reads
    /// and cached reads of clients.
    pub counts: [u64; 6],
    /// The simulated duration.
    pub milliseconds: u64,
    /// The longest outage despite a healthy majority.
    pub outage_max_ms: u64,
    /// The tail of the trace, after a violation.
    pub lines: Vec<String>,
}

/// The state of one run: its nodes, global time and invariant checkers.
pub(crate) struct Simulation {
    pub plan: Plan,
    pub conditions: Conditions,
    pub now: Time,
    pub nodes: Vec<Node>,
    pub common: Common,
    pub random: StdRng,
    /// Whether clients are generating load.
    pub has_load: bool,
    /// A node whose host is not told of the leader.
    pub misinformed: Option<NodeIndex>,
    pub ops: u64,
    pub churn: Churn,
    pub counts: [u64; 6],
    /// The longest outage despite a healthy majority.
    pub outage_max: Time,
    invariants: Vec<Box<dyn Invariant>>,
    next_sample_at: Time,
    /// A digest of each log's last sample, so that only changes are recorded.
    logs: BTreeMap<(NodeIndex, u32), u64>,
    /// For native shards: the last index recorded as applied, by node, boot and group.
    applied: BTreeMap<(NodeIndex, u32, u32), u64>,
}

impl Simulation {
    fn new(plan: Plan, keeps_tail: bool) -> Simulation {
        let conditions = Conditions::of(&plan);
        let trace = Trace::new(plan.printed, keeps_tail);
        let missing = plan.missing();
        let common = Common {
            network: Arc::new(Mutex::new(Network::new(hash_of((plan.seed, "network"))))),
            facts: Arc::default(),
            trace: Arc::new(Mutex::new(trace)),
            directory: Arc::default(),
            traps: conditions.injected_bugs(missing),
            opens_after: match missing {
                Some(Trap::OpensLate) => LATE_OPEN_DELAY,
                _ => Duration::ZERO,
            },
        };
        Simulation {
            now: 0,
            nodes: (0..conditions.nodes).map(|_| Node::new()).collect(),
            common,
            random: StdRng::seed_from_u64(hash_of((plan.seed, "world"))),
            has_load: false,
            misinformed: None,
            ops: 0,
            churn: Churn::default(),
            counts: [0; 6],
            outage_max: 0,
            invariants: all(),
            next_sample_at: 0,
            logs: BTreeMap::new(),
            applied: BTreeMap::new(),
            plan,
            conditions,
        }
    }

    /// Adds a message to the trace.
    pub fn note(&self, message: std::fmt::Arguments<'_>) {
        self.common.trace.lock().add(self.now, message);
    }

    /// The processes that are running and not paused.
    pub fn active(&self) -> impl Iterator<Item = (NodeIndex, &ProcessHandle)> {
        let running = self.nodes.iter().enumerate();
        running.filter_map(|(node_index, node)| {
            let running = node.running.as_ref()?;
            (node.paused_until <= self.now).then_some((node_index, running))
        })
    }

    /// Schedules `work` in a process. If the process is paused, it runs on resumption.
    pub fn within(&self, node_index: NodeIndex, work: impl FnOnce(&Arc<Process>) + Send + 'static) {
        if let Some(running) = &self.nodes[node_index].running {
            running.schedule(self.now, Box::new(work));
        }
    }

    /// Starts a node's process.
    pub fn start(&mut self, node_index: NodeIndex) -> Result<(), String> {
        let boot = self.nodes[node_index].boots + 1;
        let speed =
            1_000_000 - CLOCK_DRIFT_PPM_MAX + self.random.random_range(0..=2 * CLOCK_DRIFT_PPM_MAX);
        let conditions = &self.conditions;
        let config = ProcessConfig {
            seed: hash_of((self.plan.seed, "process", node_index, boot)),
            groups: conditions.groups,
            speed,
            write_latency_max: conditions.write_latency_max,
            host_delay_max: conditions.host_delay_max,
            heartbeat_interval_ms: conditions.heartbeat_interval_ms,
            election_timeout_ms: conditions.election_timeout_ms,
            quiesce_after_ms: conditions.quiesce_after_ms,
            prompt_commit_ms: conditions.prompt_commit_ms,
            snapshot_log_bytes_min: conditions.snapshot_log_bytes_min,
            memory_bytes: conditions.memory_bytes,
            volatile: conditions.volatile,
            shared: conditions.shared,
            has_read_leases: conditions.has_read_leases,
            has_follower_leases: conditions.has_follower_leases,
            abandons_proposals: conditions.abandons_proposals,
        };
        self.note(format_args!("{node_index} starts, at speed {speed}"));
        self.counts[3] += 1;
        let node = &mut self.nodes[node_index];
        node.boots = boot;
        match ProcessHandle::start(
            (node_index, boot),
            &node.disk,
            self.now,
            config,
            &self.common,
        ) {
            Ok(running) => node.running = Some(running),
            // Replace the corrupted disk. The node restarts empty, with a new id.
            Err(EngineError::DataCorrupted(message)) => {
                self.note(format_args!("{node_index} has a new disk: {message}"));
                let node = &mut self.nodes[node_index];
                node.disk = SimulatedDisk::new();
                node.starts_at = self.now + RESTART_AFTER;
            }
            // An injected disk failure. The crash clears it for the next start.
            Err(EngineError::StorageFailed(_) | EngineError::StorageFull(_)) => {
                node.disk.crash(0, 0);
                node.starts_at = self.now + RESTART_AFTER;
            }
            Err(error) => return Err(format!("node {node_index} failed to start: {error}")),
        }
        Ok(())
    }

    /// Advances the simulation by one tick.
    pub fn tick(&mut self) -> Result<(), String> {
        let end = self.now + LATENCY_MIN;
        for node_index in 0..self.nodes.len() {
            let node = &self.nodes[node_index];
            if node.running.is_none() && node.starts_at <= self.now {
                self.start(node_index)?;
            }
        }
        if self.has_load {
            self.generate_load();
        }
        if self.conditions.has_read_leases {
            self.generate_local_reads();
        }
        if self.conditions.has_client_leases {
            self.generate_client_reads();
        }
        let is_paused = |node_index: &NodeIndex| self.nodes[*node_index].paused_until > self.now;
        let paused = (0..self.nodes.len()).filter(is_paused).collect();
        let mut network = self.common.network.lock();
        network.set_paused(paused);
        let arrivals = network.arrivals(end);
        drop(network);
        for (time, _, to, work) in arrivals {
            if let Some(running) = &self.nodes[to].running {
                running.schedule(time, work);
            }
        }
        for (node_index, running) in self.active() {
            running.set_time_of_day(end, self.nodes[node_index].clock_error_ms);
            running.run(self.now, end);
        }
        self.now = end;
        self.stop_failed();
        if self.now >= self.next_sample_at {
            self.sample_logs();
        }
        self.check()
    }

    /// Advances the simulation by `time`.
    pub fn run_for(&mut self, time: Time) -> Result<(), String> {
        let end = self.now + time;
        while self.now < end {
            self.tick()?;
        }
        Ok(())
    }

    /// Stops the processes whose storage has failed.
    fn stop_failed(&mut self) {
        for node_index in 0..self.nodes.len() {
            let running = self.nodes[node_index].running.as_ref();
            if running.is_some_and(|it| it.process.failed.load(Ordering::SeqCst)) {
                let down = self.random.random_range(0..3 * SECOND);
                self.power_cut(node_index, down);
            }
        }
    }

    /// Samples all logs and records those that changed.
    fn sample_logs(&mut self) {
        let mut logs = Vec::new();
        for (node_index, running) in self.active() {
            for group in 1..=self.conditions.groups {
                logs.extend(sample_log(node_index, running, group));
            }
        }
        let entries: usize = logs.iter().map(|log| log.entries.len()).sum();
        let intervals = 1 + entries / ENTRIES_PER_INTERVAL;
        self.next_sample_at = self.now + SAMPLE_INTERVAL * intervals as Time;
        for log in logs {
            if is_native(log.group) {
                self.record_applied(&log);
            }
            let leader = log.entries.last().map(|entry| (entry.index, entry.leader));
            let seen = hash_of((log.boot, log.term, log.leads, log.purged, leader));
            if self.logs.insert((log.node_index, log.group), seen) != Some(seen) {
                self.common.facts.lock().push((self.now, Fact::Log(log)));
            }
        }
    }

    /// Records the entries that a native shard has applied. The host never sees them, so they are
    /// derived from the log and the applied index.
    fn record_applied(&mut self, log: &Log) {
        let Log { group, boot, .. } = *log;
        let running = self.nodes[log.node_index].running.as_ref();
        let status = running.and_then(|it| it.process.engine.shard_info(group));
        let applied = status.map_or(0, |status| status.applied);
        let recorded = self
            .applied
            .entry((log.node_index, boot, group))
            .or_insert(0);
        // A rebuilt state may be ahead of the local log, whose tail may still be overwritten.
        let rebuilt_at = running.and_then(|it| {
            let rebuilt_at = it.process.groups.rebuilt_at.lock();
            rebuilt_at.get(&group).copied()
        });
        *recorded = rebuilt_at.unwrap_or(0).max(*recorded);
        let entries = log.entries.iter();
        let new_entries = entries.filter(|entry| (*recorded + 1..=applied).contains(&entry.index));
        let facts = new_entries.map(|entry| {
            let (index, term) = (entry.index, entry.leader.0);
            if entry.is_noop {
                return (self.now, Fact::NoopApplied { group, index });
            }
            let applied = Fact::Applied {
                group,
                index,
                term,
                known_term: log.term.max(term),
                hash: entry.hash,
                ops: Vec::new(),
            };
            (self.now, applied)
        });
        self.common.facts.lock().extend(facts);
        *recorded = applied.max(*recorded);
    }

    fn check(&mut self) -> Result<(), String> {
        let mut facts = std::mem::take(&mut *self.common.facts.lock());
        // The sort is stable, so facts with equal timestamps stay in recording order.
        facts.sort_by_key(|(time, _)| *time);
        for (time, fact) in &facts {
            match fact {
                Fact::Acknowledged { .. } => self.counts[0] += 1,
                Fact::Read { path, .. } => match path {
                    ReadPath::LeaderLease => self.counts[1] += 1,
                    ReadPath::Confirmed => self.counts[2] += 1,
                    ReadPath::ReadLease => self.counts[4] += 1,
                    ReadPath::ClientLease => self.counts[5] += 1,
                },
                _ => {}
            }
            for invariant in &mut self.invariants {
                let observed = invariant.observe(*time, fact);
                observed.map_err(|message| format!("{}: {message}", invariant.name()))?;
            }
        }
        Ok(())
    }

    /// Checks a group's final state against all invariants.
    pub fn check_final_state(&mut self, group: u32) -> Result<(), String> {
        let machines: Vec<_> = self
            .active()
            .filter_map(|(node_index, running)| {
                let process = &running.process;
                process.groups.slots.lock().get(&group)?;
                Some((node_index, process.state(group)?))
            })
            .collect();
        let state = crate::invariants::FinalState {
            group,
            machines: machines
                .iter()
                .map(|(node_index, it)| (*node_index, it))
                .collect(),
        };
        for invariant in &mut self.invariants {
            let held = invariant.end(&state);
            held.map_err(|message| format!("{}: {message}", invariant.name()))?;
        }
        Ok(())
    }
}

fn sample_log(node_index: NodeIndex, running: &ProcessHandle, group: u32) -> Option<Log> {
    let seen = running.within(|process| process.inspect(group, 0))?;
    let entries = seen.entries.iter().map(|entry| LogEntry {
        index: entry.index,
        leader: (entry.term, entry.leader),
        hash: hash_of(&entry.entry[..]),
        is_noop: entry.entry.is_empty(),
    });
    Some(Log {
        node_index,
        node: running.process.node,
        boot: running.process.socket.boot,
        group,
        term: seen.term,
        leads: seen.leads,
        purged: seen.purged.unwrap_or(0),
        entries: entries.collect(),
    })
}

/// Runs a plan.
#[must_use]
pub fn simulate(plan: Plan) -> Report {
    let report = run(plan, false);
    match report.outcome {
        Outcome::Passed => report,
        // The first run skipped storing trace messages for speed. Replay it to collect them.
        Outcome::Violated(_) => run(plan, true),
    }
}

fn run(plan: Plan, keeps_tail: bool) -> Report {
    let mut simulation = Simulation::new(plan, keeps_tail);
    let guard = plan.missing().and_then(Trap::guard);
    let result = without(guard, || simulation.run_phases());
    let outcome = match result {
        Ok(()) => Outcome::Passed,
        Err(message) => {
            simulation.note(format_args!("BROKEN: {message}"));
            Outcome::Violated(message)
        }
    };
    let trace = simulation.common.trace.clone();
    let (counts, milliseconds) = (simulation.counts, simulation.now / MILLISECOND);
    let outage_max_ms = simulation.outage_max / MILLISECOND;
    // Stop the processes before reading the trace's tail: they may add messages as they stop.
    let trace_hash = trace.lock().hash();
    for node_index in 0..simulation.nodes.len() {
        simulation.kill(node_index, 0);
    }
    drop(simulation);
    let lines = match outcome {
        Outcome::Passed => Vec::new(),
        Outcome::Violated(_) => trace.lock().last_lines().map(String::from).collect(),
    };
    Report {
        outcome,
        trace_hash,
        counts,
        milliseconds,
        outage_max_ms,
        lines,
    }
}
