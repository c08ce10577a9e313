//! The phases of a run: bootstrap, fault injection under load, healing, and the final checks for
//! progress and convergence.

use std::collections::BTreeMap;

use rand::RngExt;

use crate::calls::Answer;
use crate::clients;
use crate::clock::{MILLISECOND, SECOND, Time};
use crate::native::{client_reads, descriptor, is_native, local_reads, puts, registers};
use crate::network::{LATENCY_MIN, NetworkProfile, NodeIndex};
use crate::simulation::Simulation;

/// The time limit for a new group to accept its first command.
const BOOTSTRAP_MAX: Time = 30 * SECOND;

/// The time limit for recovery after healing. It covers timeouts of earlier calls, a lease, several
/// failed elections and restarted membership changes.
pub const HEALING_MAX: Time = 40 * SECOND;

/// The delay between client retries.
pub const RETRY_INTERVAL: Time = 100 * MILLISECOND;

/// The interval at which hosts repeat their demand for read leases.
const DEMAND_INTERVAL: Time = 25 * LATENCY_MIN;

/// Replicas grouped by applied index and state hash.
type States = BTreeMap<Option<(u64, u64)>, Vec<NodeIndex>>;

impl Simulation {
    /// Runs all phases. An error describes the first violation.
    pub fn run_phases(&mut self) -> Result<(), String> {
        self.note(format_args!("{:?}", self.conditions));
        self.bootstrap()?;
        let network_profile = self.conditions.network_profile;
        self.common.network.lock().set_profile(network_profile);
        self.has_load = true;
        for _ in 0..self.plan.steps {
            self.inject_fault()?;
            let time = self.random.random_range(0..self.conditions.step_max);
            self.run_for(time)?;
        }
        self.heal()?;
        self.check_progress()?;
        self.check_convergence()
    }

    /// The initial members of a group.
    pub fn initial_members(&self, group: u32) -> Vec<NodeIndex> {
        let nodes = self.nodes.len();
        let first = if self.conditions.shared {
            group.min(2)
        } else {
            group
        } as usize
            % nodes;
        (0..3).map(|step| (first + step) % nodes).collect()
    }

    fn bootstrap(&mut self) -> Result<(), String> {
        self.tick()?;
        let volatile = self.conditions.volatile;
        // The first native shard stands for its shared group.
        let created = if self.conditions.shared {
            2
        } else {
            self.conditions.groups
        };
        for group in 1..=created {
            let initial_members = self.initial_members(group);
            for node_index in 0..self.nodes.len() {
                if initial_members[0] == node_index {
                    let initial_members = initial_members.clone();
                    self.within(node_index, move |process| {
                        let node_indexes = initial_members.iter();
                        let members = node_indexes.filter_map(|it| process.member(*it)).collect();
                        let process = process.clone();
                        drop(tokio::spawn(async move {
                            let engine = &process.engine;
                            let group = process.group_of(group);
                            let descriptor = descriptor(group, volatile);
                            process.attach(group);
                            match engine.create_group_with(group, descriptor, members).await {
                                Ok(slot) => process.bound(group, slot),
                                Err(error) => {
                                    process.note(format_args!("bootstrap failed: {error}"));
                                }
                            }
                        }));
                    });
                } else if !initial_members.contains(&node_index) {
                    self.within(node_index, move |process| process.route_to_peers(group));
                }
            }
        }
        for group in 1..=self.conditions.groups {
            self.command_with_retries(group, self.initial_members(group)[0], BOOTSTRAP_MAX)?;
        }
        Ok(())
    }

    /// Submits commands on a node until one is acknowledged.
    fn command_with_retries(
        &mut self,
        group: u32,
        node_index: NodeIndex,
        timeout: Time,
    ) -> Result<(), String> {
        let end = self.now + timeout;
        while self.now < end {
            let op = self.next_op();
            let boot = self.nodes[node_index].boots;
            self.within(node_index, move |process| {
                clients::command(process, op, group, 0, 0);
            });
            // A scheduled disk failure may stop the process, and the client with it.
            while self.nodes[node_index].boots == boot {
                self.run_for(RETRY_INTERVAL)?;
                let running = self.nodes[node_index].running.as_ref();
                match running.and_then(|it| it.process.calls.answer(op)) {
                    Some(Answer::Acknowledged) => return Ok(()),
                    Some(Answer::Refused | Answer::Unknown) => break,
                    None if self.now >= end => break,
                    None => {}
                }
            }
        }
        Err(format!(
            "progress (Raft, section 5.6): group {group} accepted no command on node \
             {node_index} within {} s",
            timeout / SECOND
        ))
    }

    /// Stops the load, heals the network, and restarts or resumes all nodes.
    pub fn heal(&mut self) -> Result<(), String> {
        self.note(format_args!("cluster healed"));
        self.has_load = false;
        self.heal_network();
        let calm = NetworkProfile::default();
        self.common.network.lock().set_profile(calm);
        for node in &mut self.nodes {
            node.starts_at = 0;
            node.paused_until = 0;
        }
        self.tick()
    }

    /// Checks that every group accepts a command from every node.
    pub fn check_progress(&mut self) -> Result<(), String> {
        for group in 1..=self.conditions.groups {
            for node_index in 0..self.nodes.len() {
                self.command_with_retries(group, node_index, HEALING_MAX)?;
            }
        }
        Ok(())
    }

    /// Waits for the replicas to converge, then checks their final state.
    fn check_convergence(&mut self) -> Result<(), String> {
        let end = self.now + HEALING_MAX;
        // All groups must agree at the same instant, because clients may still be retrying.
        while let Some((group, states)) = self.find_difference() {
            if self.now >= end {
                return Err(format!(
                    "replicas equal: members of group {group} stay at {states:?}"
                ));
            }
            self.run_for(RETRY_INTERVAL)?;
        }
        self.check_removed_shards()?;
        (1..=self.conditions.groups).try_for_each(|group| self.check_final_state(group))
    }

    /// Finds a group whose replicas differ in applied index or state.
    fn find_difference(&self) -> Option<(u32, States)> {
        let states = |group: u32| {
            let members = self.active().filter(|(_, running)| {
                let slots = running.process.groups.slots.lock();
                slots.contains_key(&group.min(self.conditions.groups))
            });
            let mut states = States::new();
            for (node_index, running) in members {
                let state = running.process.state(group);
                let state = state.map(|machine| (machine.index, machine.chain));
                states.entry(state).or_default().push(node_index);
            }
            (group, states)
        };
        let mut groups = (1..=self.conditions.groups)
            .chain(self.churn.shards())
            .map(states);
        groups.find(|(_, states)| states.len() > 1)
    }

    /// Allocates an id for a command or read.
    pub fn next_op(&mut self) -> u64 {
        self.ops += 1;
        self.ops
    }

    /// Generates one tick's client load.
    pub fn generate_load(&mut self) {
        let expected = self.conditions.commands_per_second * LATENCY_MIN as f64 / SECOND as f64;
        let (groups, keys) = (self.conditions.groups, self.conditions.keys);
        if self.random.random_bool(expected.min(1.0)) {
            let node_index = self.random.random_range(0..self.nodes.len());
            let (group, key) = self.random_key(groups, keys);
            let padding = self.random.random_range(0..100);
            let op = self.next_op();
            self.within(node_index, move |process| {
                clients::command(process, op, group, key, padding);
            });
        }
        if self.random.random_bool(expected.min(1.0) / 4.0) {
            let node_index = self.random.random_range(0..self.nodes.len());
            let (group, key) = self.random_key(groups, keys);
            let read = self.next_op();
            self.within(node_index, move |process| {
                clients::read_confirmed(process, read, group, key);
            });
        }
        // Try a lease read on every node in every tick, to catch stale leaders.
        for node_index in 0..self.nodes.len() {
            let (group, key) = self.random_key(groups, keys);
            let read = self.next_op();
            self.within(node_index, move |process| {
                clients::read_leased(process, read, group, key);
            });
        }
        if self.conditions.has_puts {
            self.generate_puts(expected);
        }
    }

    /// Writes the registers of the first shard, and has every node try to read those of one writer.
    fn generate_puts(&mut self, expected: f64) {
        const GROUP: u32 = 2;
        if self.random.random_bool(expected.min(1.0)) {
            let node_index = self.random.random_range(0..self.nodes.len());
            let (op, at) = (
                self.next_op(),
                self.random.random_range(0..registers::REGISTERS),
            );
            self.within(node_index, move |process| {
                puts::write(process, op, GROUP, at)
            });
        }
        let writer = self.random.random_range(0..self.nodes.len());
        let boot = self.nodes[writer].boots;
        for node_index in 0..self.nodes.len() {
            self.within(node_index, move |process| {
                for at in 0..registers::REGISTERS {
                    puts::read(process, GROUP, registers::register(writer, boot, at));
                }
            });
        }
    }

    /// Tries a read under a read lease on every node, and keeps up the demand for the leases.
    pub fn generate_local_reads(&mut self) {
        let (groups, keys) = (self.conditions.groups, self.conditions.keys);
        let repeats_demand = self.now.is_multiple_of(DEMAND_INTERVAL);
        for node_index in 0..self.nodes.len() {
            for group in (1..=groups).filter(|group| is_native(*group)) {
                let (read, key) = (self.next_op(), self.random.random_range(0..keys));
                self.within(node_index, move |process| {
                    if repeats_demand {
                        local_reads::repeat_demand(process, group);
                    }
                    local_reads::read(process, read, group, key);
                });
            }
        }
    }

    /// Does the same with each node as a client. A node learns only of leaders that it can reach.
    pub fn generate_client_reads(&mut self) {
        let (groups, keys) = (self.conditions.groups, self.conditions.keys);
        let repeats_demand = self.now.is_multiple_of(DEMAND_INTERVAL);
        for group in (1..=groups).filter(|group| is_native(*group)) {
            let leader = repeats_demand.then(|| self.leader_of(group)).flatten();
            for node_index in 0..self.nodes.len() {
                let (read, key) = (self.next_op(), self.random.random_range(0..keys));
                let leader = leader.filter(|it| {
                    let answers = self.common.network.lock().answers(node_index, *it);
                    answers && *it != node_index && self.misinformed != Some(node_index)
                });
                self.within(node_index, move |process| {
                    if let Some(leader) = leader {
                        client_reads::name_leader(process, group, leader);
                    }
                    if repeats_demand {
                        client_reads::repeat_demand(process, group);
                    }
                    client_reads::read(process, read, group, key);
                });
            }
        }
    }

    fn random_key(&mut self, groups: u32, keys: u32) -> (u32, u32) {
        let group = self.random.random_range(1..=groups);
        (group, self.random.random_range(0..keys))
    }
}
