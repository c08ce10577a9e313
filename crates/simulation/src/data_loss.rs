//! Data loss faults: corrupted or replaced disks, and restarts of volatile replicas.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use rand::RngExt;

use crate::clock::{MILLISECOND, SECOND};
use crate::network::NodeIndex;
use crate::node::ProcessHandle;
use crate::phases::{HEALING_MAX, RETRY_INTERVAL};
use crate::simulation::{Node, Simulation};

impl Simulation {
    /// Corrupts or replaces a disk. A node that has lost data restarts empty with a new id and
    /// replaces its former self.
    ///
    /// A group only survives the loss of a minority of its voters, so the cluster is first healed
    /// and every node is made a voter.
    pub fn lose_disk(&mut self) -> Result<(), String> {
        let had_load = std::mem::take(&mut self.has_load);
        self.heal()?;
        self.make_all_voters()?;
        // Let the WAL record which commit batches were acknowledged, so that it detects any loss.
        self.run_for(SECOND)?;
        let node_index = self.random_node();
        self.kill(node_index, 0);
        self.damage(node_index);
        self.make_all_voters()?;
        self.has_load = had_load;
        let network_profile = self.conditions.network_profile;
        self.common.network.lock().set_profile(network_profile);
        Ok(())
    }

    /// Kills a process, whose volatile replicas lose everything but their votes. Skipped while
    /// another replica is still recovering from such a loss.
    pub fn restart_volatile(&mut self) -> Result<(), String> {
        if self.random.random_bool(0.2) {
            self.heal_network();
            let had_load = std::mem::take(&mut self.has_load);
            let asleep = (self.conditions.quiesce_after_ms + 2_000) * MILLISECOND;
            self.run_for(asleep)?;
            self.has_load = had_load;
        }
        if !(1..=self.conditions.groups).all(|group| self.is_recovered(group)) {
            return Ok(());
        }
        let group = self.random.random_range(2..=self.conditions.groups);
        if let Some(leader) = self
            .leader_of(group)
            .filter(|_| self.random.random_bool(0.3))
        {
            return self.lose_latest_commands(group, leader);
        }
        let (node_index, down) = (self.random_node(), self.down_time());
        self.kill(node_index, down);
        Ok(())
    }

    /// One follower misses the latest commands, the other loses them in a restart, and the leader
    /// is isolated. Neither follower may be elected without those commands.
    fn lose_latest_commands(&mut self, group: u32, leader: NodeIndex) -> Result<(), String> {
        let others = self.initial_members(group).into_iter();
        let others: Vec<NodeIndex> = others.filter(|node_index| *node_index != leader).collect();
        self.heal_network();
        self.isolate_node(others[0]);
        let timeout = self.conditions.election_timeout_ms * MILLISECOND;
        self.run_for(timeout)?;
        self.kill(others[1], 0);
        self.reconnect(others[0]);
        self.isolate_node(leader);
        self.run_for(4 * timeout)?;
        self.heal_network();
        Ok(())
    }

    fn is_recovered(&self, group: u32) -> bool {
        self.initial_members(group).into_iter().all(|node_index| {
            let running = self.nodes[node_index].running.as_ref();
            let seen = running.and_then(|it| it.within(|process| process.inspect(group, u64::MAX)));
            seen.is_some_and(|seen| !seen.in_doubt)
        })
    }

    fn damage(&mut self, node_index: NodeIndex) {
        let draw = self.random.random::<u64>() as usize;
        let disk = &self.nodes[node_index].disk;
        let rounds = disk.batches();
        match draw % 4 {
            0 => {
                self.nodes[node_index].disk = Node::new().disk;
                self.note(format_args!("{node_index} has lost its disk"));
            }
            1 if !rounds.is_empty() => {
                let round = rounds[draw / 4 % rounds.len()];
                disk.lose_chunk(round, 0);
                self.note(format_args!(
                    "{node_index} has lost a chunk of commit batch {round}"
                ));
            }
            2 if !rounds.is_empty() => {
                let round = rounds[draw / 4 % rounds.len()];
                let flipped = disk.flip_byte(round, 0, draw / 1024 % 64);
                self.note(format_args!(
                    "{node_index}: batch {round} is corrupted: {flipped}"
                ));
            }
            _ => {
                let front = disk.staging();
                let used: Vec<usize> = (0..front.len()).filter(|at| front[*at] != 0).collect();
                let at = used[draw / 4 % used.len()];
                disk.flip_staging_byte(at);
                self.note(format_args!(
                    "{node_index}: the staging log is corrupted at {at}"
                ));
            }
        }
    }

    /// Makes all current nodes voters of every group.
    pub fn make_all_voters(&mut self) -> Result<(), String> {
        let end = self.now + HEALING_MAX;
        for (_, running) in self.active() {
            running.process.groups.voters.lock().clear();
        }
        while !self.all_vote() {
            if self.now >= end {
                return Err(format!(
                    "progress (Raft, section 4): not all nodes became voters within {} s",
                    HEALING_MAX / SECOND
                ));
            }
            if self.is_membership_stable() {
                for group in 1..=self.conditions.groups {
                    self.give_members(group, (0..self.nodes.len()).collect());
                }
            }
            self.run_for(RETRY_INTERVAL)?;
        }
        Ok(())
    }

    /// Whether all nodes are running with no membership change in flight. An earlier change could
    /// otherwise still replace the voters.
    fn is_membership_stable(&self) -> bool {
        let changing = |(_, running): (_, &ProcessHandle)| {
            let changes = &running.process.changes;
            changes.load(Ordering::SeqCst) > 0
        };
        self.active().count() == self.nodes.len() && !self.active().any(changing)
    }

    fn all_vote(&self) -> bool {
        let nodes = self.active().map(|(_, running)| running.process.node);
        let nodes: BTreeSet<u64> = nodes.collect();
        let voted = |group: u32| {
            self.active().any(|(_, running)| {
                let voters = running.process.groups.voters.lock();
                voters.get(&group) == Some(&nodes)
            })
        };
        self.is_membership_stable() && (1..=self.conditions.groups).all(voted)
    }
}
