//! The availability check: after one or two closely spaced faults on a minority of nodes, every
//! group must accept commands again within a bounded time. Source: docs/guide/guarantees.md.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::calls::Answer;
use crate::clients;
use crate::clock::{MILLISECOND, SECOND, Time};
use crate::machine::Op;
use crate::network::{LATENCY_MIN, NodeIndex};
use crate::simulation::Simulation;

/// The interval between probe commands.
const PROBE_INTERVAL: Time = 100 * MILLISECOND;

/// A downtime that lasts until the cluster is healed explicitly.
const INDEFINITELY: Time = 3_600 * SECOND;

/// A way for a node to become unavailable.
#[derive(Clone, Copy, Debug)]
enum Failure {
    Killed,
    LosesPower,
    Paused,
    Isolated,
    Leaves,
}

const FAILURES: [Failure; 5] = [
    Failure::Killed,
    Failure::LosesPower,
    Failure::Paused,
    Failure::Isolated,
    Failure::Leaves,
];

/// An unavailable node.
#[derive(Clone, Copy, Debug)]
struct FailedNode {
    node_index: NodeIndex,
    /// Whether it was removed from its groups. It then still counts as unavailable after it
    /// returns, because it regains its vote at an unknown time.
    left: bool,
}

/// A command that tests whether a group is available.
struct Probe {
    op: Op,
    group: u32,
    node_index: NodeIndex,
}

impl Simulation {
    /// Injects faults on a minority of a healthy cluster, and checks that the majority recovers in
    /// time.
    pub fn fail_minority(&mut self) -> Result<(), String> {
        self.heal()?;
        self.make_all_voters()?;
        self.has_load = true;
        let network_profile = self.conditions.availability_profile();
        self.common.network.lock().set_profile(network_profile);
        let mut failed = Vec::new();
        if self.random.random_bool(0.5) {
            // An earlier fault lets one node return just as another fails.
            self.fail_or_restore(&mut failed);
            let time = self.random.random_range(0..4 * SECOND);
            self.run_for(time)?;
        }
        self.fail_or_restore(&mut failed);
        if self.random.random_bool(0.8) {
            let gaps = [LATENCY_MIN, 100 * MILLISECOND, SECOND, 4 * SECOND];
            let longest = gaps[self.random.random_range(0..gaps.len())];
            let gap = self.random.random_range(0..longest);
            self.run_for(gap)?;
            self.fail_or_restore(&mut failed);
        }
        let node_indexes = 0..self.nodes.len();
        let others =
            node_indexes.filter(|node_index| failed.iter().all(|it| it.node_index != *node_index));
        self.check_availability(others.collect())?;
        self.heal()?;
        self.has_load = true;
        let network_profile = self.conditions.network_profile;
        self.common.network.lock().set_profile(network_profile);
        Ok(())
    }

    /// Fails another node, restores a failed node, or adds a second fault to a failed node.
    fn fail_or_restore(&mut self, failed: &mut Vec<FailedNode>) {
        let minority = (self.nodes.len() - 1) / 2;
        if failed.len() < minority && (failed.is_empty() || self.random.random_bool(0.5)) {
            let node_index = self.pick_victim(failed);
            failed.push(FailedNode {
                node_index,
                left: false,
            });
            self.fail_node(failed.last_mut());
            return;
        }
        let at = self.random.random_range(0..failed.len());
        if self.random.random_bool(0.3) {
            self.fail_node(failed.get_mut(at));
            return;
        }
        self.restore_node(failed[at]);
        if !failed[at].left {
            failed.remove(at);
        }
    }

    /// Picks a healthy node. Half of the time it prefers a leader, whose failure disrupts the most.
    fn pick_victim(&mut self, failed: &[FailedNode]) -> NodeIndex {
        let group = self.random.random_range(1..=self.conditions.groups);
        let node_indexes = 0..self.nodes.len();
        let mut node_indexes: Vec<NodeIndex> = node_indexes
            .filter(|node_index| failed.iter().all(|it| it.node_index != *node_index))
            .collect();
        node_indexes.shuffle(&mut self.random);
        let leader = self.leader_of(group).filter(|it| node_indexes.contains(it));
        match leader {
            Some(leader) if self.random.random_bool(0.5) => leader,
            _ => node_indexes[0],
        }
    }

    fn fail_node(&mut self, failed: Option<&mut FailedNode>) {
        let failure = FAILURES[self.random.random_range(0..FAILURES.len())];
        let Some(FailedNode { node_index, left }) = failed else {
            return;
        };
        let node_index = *node_index;
        self.note(format_args!("{node_index} fails: {failure:?}"));
        match failure {
            Failure::Killed => self.kill(node_index, INDEFINITELY),
            Failure::LosesPower => self.power_cut(node_index, INDEFINITELY),
            Failure::Paused => self.nodes[node_index].paused_until = self.now + INDEFINITELY,
            Failure::Isolated => self.isolate_node(node_index),
            Failure::Leaves => {
                *left = true;
                let others = (0..self.nodes.len()).filter(|other| *other != node_index);
                let others: Vec<NodeIndex> = others.collect();
                for group in 1..=self.conditions.groups {
                    self.give_members(group, others.clone());
                }
            }
        }
    }

    fn restore_node(&mut self, FailedNode { node_index, left }: FailedNode) {
        self.note(format_args!("{node_index} comes back"));
        self.reconnect(node_index);
        self.nodes[node_index].starts_at = self.now;
        self.nodes[node_index].paused_until = self.now;
        if left {
            for group in 1..=self.conditions.groups {
                self.give_members(group, (0..self.nodes.len()).collect());
            }
        }
    }

    /// Checks that every group accepts a command in time from one of these nodes, which form a
    /// healthy majority.
    fn check_availability(&mut self, node_indexes: Vec<NodeIndex>) -> Result<(), String> {
        let begun = self.now;
        let boots = |it: &Simulation| {
            node_indexes
                .iter()
                .map(|at| it.nodes[*at].boots)
                .sum::<u32>()
        };
        self.tick()?;
        let booted = boots(self);
        let mut probes: Vec<Probe> = Vec::new();
        let mut unavailable: BTreeSet<u32> = (1..=self.conditions.groups).collect();
        let limit = self.conditions.outage_max();
        while !unavailable.is_empty() {
            for group in unavailable.iter().copied() {
                for node_index in node_indexes.iter().copied() {
                    let op = self.next_op();
                    self.within(node_index, move |process| {
                        clients::command(process, op, group, 0, 0);
                    });
                    probes.push(Probe {
                        op,
                        group,
                        node_index,
                    });
                }
            }
            self.run_for(PROBE_INTERVAL)?;
            // A disk failure scheduled earlier has hit the majority, so the bound no longer
            // applies.
            if boots(self) != booted
                || node_indexes
                    .iter()
                    .any(|at| self.nodes[*at].running.is_none())
            {
                return Ok(());
            }
            for Probe {
                op,
                group,
                node_index,
            } in &probes
            {
                let running = self.nodes[*node_index].running.as_ref();
                let answer = running.and_then(|it| it.process.calls.answer(*op));
                if answer == Some(Answer::Acknowledged) {
                    unavailable.remove(group);
                }
            }
            let outage = self.now - begun;
            self.outage_max = self.outage_max.max(outage);
            if outage > limit && !unavailable.is_empty() {
                return Err(format!(
                    "availability (docs/guide/guarantees.md): {node_indexes:?} are alive and \
                     connected, but groups {unavailable:?} accepted no command for {} ms",
                    limit / MILLISECOND
                ));
            }
        }
        Ok(())
    }
}
