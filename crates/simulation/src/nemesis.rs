//! Fault injection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft_kv_engine::EngineError;
use rand::RngExt;
use rand::seq::SliceRandom;

use crate::clock::{MILLISECOND, SECOND, Time};
use crate::facts::Fact;
use crate::native::is_native;
use crate::network::NodeIndex;
use crate::process::Process;
use crate::simulation::Simulation;

/// How long after its isolation a node can no longer have messages in flight.
const ISOLATED_AFTER: Time = SECOND;

/// The maximum wall-clock skew.
const CLOCK_SKEW_MS_MAX: i64 = 100 * 24 * 3_600_000;

type Fault = fn(&mut Simulation) -> Result<(), String>;

impl Simulation {
    /// Injects one fault, chosen at random by the run's weights.
    pub fn inject_fault(&mut self) -> Result<(), String> {
        self.record_isolation();
        let weights = self.conditions.weights;
        let kinds: [(u32, Fault); 20] = [
            (weights.kill, Simulation::kill_random),
            (weights.power_cut, Simulation::cut_power_random),
            (weights.pause, Simulation::pause_random),
            (weights.partition, Simulation::partition),
            (weights.isolate, Simulation::isolate),
            (weights.cut_link, Simulation::cut_link),
            (weights.heal_network, Simulation::heal_network_step),
            (weights.transfer, Simulation::transfer),
            (weights.change_members, Simulation::change_members),
            (weights.fail_disk, Simulation::fail_disk),
            (weights.quiesce, Simulation::quiesce),
            (weights.remove_leader, Simulation::remove_leader),
            (weights.challenge_lease, Simulation::challenge_lease),
            (weights.skew_clock, Simulation::skew_clock),
            (weights.lose_disk, Simulation::lose_disk),
            (weights.fail_minority, Simulation::fail_minority),
            (weights.rebuild, Simulation::rebuild),
            (weights.restart_volatile, Simulation::restart_volatile),
            (
                weights.challenge_read_lease,
                Simulation::challenge_read_lease,
            ),
            (weights.churn_shards, Simulation::churn_shards),
        ];
        let total: u32 = kinds.iter().map(|(weight, _)| weight).sum();
        let mut draw = self.random.random_range(0..total);
        for (weight, kind) in kinds {
            if draw < weight {
                return kind(self);
            }
            draw -= weight;
        }
        Ok(())
    }

    pub fn random_node(&mut self) -> NodeIndex {
        self.random.random_range(0..self.nodes.len())
    }

    fn random_group(&mut self) -> u32 {
        self.random.random_range(1..=self.conditions.groups)
    }

    /// Kills a process and restarts it after `down`. Unsynced writes survive.
    pub fn kill(&mut self, node_index: NodeIndex, down: Time) {
        self.end(node_index, down, usize::MAX, 0);
    }

    /// Cuts a node's power. A random prefix of the unsynced writes survives, and the next write may
    /// be torn.
    pub fn power_cut(&mut self, node_index: NodeIndex, down: Time) {
        let unsynced = self.nodes[node_index]
            .running
            .as_ref()
            .map_or(0, |it| it.unsynced());
        let surviving = self.random.random_range(0..=unsynced);
        let torn = match self.random.random_range(0..3) {
            0 => self.random.random_range(1..200),
            _ => 0,
        };
        self.end(node_index, down, surviving, torn);
    }

    fn end(&mut self, node_index: NodeIndex, down: Time, surviving: usize, torn: usize) {
        let starts_at = self.now + down;
        let node = &mut self.nodes[node_index];
        node.starts_at = starts_at;
        node.paused_until = 0;
        let Some(running) = node.running.take() else {
            return;
        };
        self.common.network.lock().set_running(node_index, None);
        running.end(surviving, torn);
        self.note(format_args!(
            "{node_index} is down for {} ms, {surviving} changes kept, {torn} bytes torn",
            down / MILLISECOND
        ));
    }

    pub fn down_time(&mut self) -> Time {
        match self.random.random_range(0..3) {
            0 => self.random.random_range(0..50 * MILLISECOND),
            1 => self.random.random_range(0..SECOND),
            _ => self.random.random_range(0..4 * SECOND),
        }
    }

    fn kill_random(&mut self) -> Result<(), String> {
        let (node_index, down) = (self.random_node(), self.down_time());
        self.kill(node_index, down);
        Ok(())
    }

    fn cut_power_random(&mut self) -> Result<(), String> {
        // Sometimes all nodes lose power together, as in a rack or site failure.
        let all = self.random.random_bool(0.3);
        let node_indexes = if all {
            (0..self.nodes.len()).collect()
        } else {
            vec![self.random_node()]
        };
        for node_index in node_indexes {
            let down = self.down_time();
            self.power_cut(node_index, down);
        }
        Ok(())
    }

    fn pause_random(&mut self) -> Result<(), String> {
        let node_index = self.random_node();
        let time = self.random.random_range(0..3 * SECOND);
        self.nodes[node_index].paused_until = self.now + time;
        self.note(format_args!(
            "{node_index} is paused for {} ms",
            time / MILLISECOND
        ));
        Ok(())
    }

    /// Cuts or restores a link in one direction.
    pub fn set_cut(&mut self, from: NodeIndex, to: NodeIndex, cut: bool) {
        self.common.network.lock().cut(from, to, cut);
    }

    /// Partitions the nodes into two random sets.
    fn partition(&mut self) -> Result<(), String> {
        self.heal_network();
        let mut node_indexes: Vec<NodeIndex> = (0..self.nodes.len()).collect();
        node_indexes.shuffle(&mut self.random);
        let at = self.random.random_range(1..node_indexes.len());
        let (some, others) = node_indexes.split_at(at);
        for one in some {
            for other in others {
                self.set_cut(*one, *other, true);
                self.set_cut(*other, *one, true);
            }
        }
        self.note(format_args!("{some:?} are partitioned from {others:?}"));
        Ok(())
    }

    pub fn isolate_node(&mut self, node_index: NodeIndex) {
        for other in (0..self.nodes.len()).filter(|other| *other != node_index) {
            self.set_cut(node_index, other, true);
            self.set_cut(other, node_index, true);
        }
        self.nodes[node_index].isolated_since = Some(self.now);
        self.note(format_args!("{node_index} is isolated"));
    }

    /// Restores all links of a node.
    pub fn reconnect(&mut self, node_index: NodeIndex) {
        for other in (0..self.nodes.len()).filter(|other| *other != node_index) {
            self.set_cut(node_index, other, false);
            self.set_cut(other, node_index, false);
        }
        if self.nodes[node_index].isolated_since.take().is_some() {
            let fact = Fact::Reconnected { node_index };
            self.common.facts.lock().push((self.now, fact));
        }
    }

    fn isolate(&mut self) -> Result<(), String> {
        let node_index = self.random_node();
        self.isolate_node(node_index);
        Ok(())
    }

    /// Cuts one link in one direction.
    fn cut_link(&mut self) -> Result<(), String> {
        let (from, to) = (self.random_node(), self.random_node());
        self.set_cut(from, to, true);
        self.note(format_args!("{from} does not reach {to}"));
        Ok(())
    }

    fn heal_network_step(&mut self) -> Result<(), String> {
        self.heal_network();
        Ok(())
    }

    /// Restores all links.
    pub fn heal_network(&mut self) {
        self.common.network.lock().heal_network();
        for (node_index, node) in self.nodes.iter_mut().enumerate() {
            if node.isolated_since.take().is_some() {
                let fact = Fact::Reconnected { node_index };
                self.common.facts.lock().push((self.now, fact));
            }
        }
        self.note(format_args!("network healed"));
    }

    fn record_isolation(&mut self) {
        let since = self.now.saturating_sub(ISOLATED_AFTER);
        for (node_index, node) in self.nodes.iter_mut().enumerate() {
            let active = node.running.is_some() && node.paused_until <= self.now;
            if active && node.isolated_since.is_some_and(|isolated| isolated < since) {
                // Record each isolation only once.
                node.isolated_since = Some(Time::MAX);
                let fact = Fact::Isolated { node_index };
                self.common.facts.lock().push((self.now, fact));
            }
        }
    }

    /// Transfers a group's leadership to a random node.
    fn transfer(&mut self) -> Result<(), String> {
        let (group, to) = (self.random_group(), self.random_node());
        self.note(format_args!(
            "group {group}: transferring leadership to {to}"
        ));
        for node_index in 0..self.nodes.len() {
            self.within(node_index, move |process| {
                transfer_leadership(process, group, to)
            });
        }
        match self.leader_of(group) {
            Some(leader) if self.random.random_bool(0.4) => self.isolate_on_election(group, leader),
            _ => Ok(()),
        }
    }

    /// Isolates a leader as soon as another node starts an election, before it learns the new term.
    fn isolate_on_election(&mut self, group: u32, leader: NodeIndex) -> Result<(), String> {
        let known = self.newest_term(group);
        let end = self.now + SECOND;
        while self.now < end && self.newest_term(group) == known {
            self.tick()?;
        }
        self.isolate_node(leader);
        Ok(())
    }

    fn newest_term(&self, group: u32) -> Option<u64> {
        let terms = self.active().filter_map(|(_, running)| {
            let seen = running.within(|process| process.inspect(group, u64::MAX));
            seen.map(|seen| seen.term)
        });
        terms.max()
    }

    /// A node that considers itself the group's leader. It may be stale.
    pub fn leader_of(&self, group: u32) -> Option<NodeIndex> {
        let leads = |node_index: &NodeIndex| {
            let running = self.nodes[*node_index].running.as_ref();
            running.is_some_and(|it| {
                it.within(|process| process.inspect(group, u64::MAX))
                    .is_some_and(|seen| seen.leads.is_some())
            })
        };
        (0..self.nodes.len()).find(leads)
    }

    /// Gives a group a random set of voters.
    fn change_members(&mut self) -> Result<(), String> {
        let group = self.random_group();
        let mut node_indexes: Vec<NodeIndex> = (0..self.nodes.len()).collect();
        node_indexes.shuffle(&mut self.random);
        node_indexes.truncate(self.random.random_range(2..=self.nodes.len().min(4)));
        self.give_members(group, node_indexes);
        Ok(())
    }

    pub fn give_members(&mut self, group: u32, node_indexes: Vec<NodeIndex>) {
        self.note(format_args!(
            "group {group}: changing members to {node_indexes:?}"
        ));
        for node_index in 0..self.nodes.len() {
            let node_indexes = node_indexes.clone();
            self.within(node_index, move |process| {
                change_to(process, group, node_indexes)
            });
        }
    }

    /// Attacks the leader lease. One follower is cut off from the leader and campaigns; then the
    /// other followers restart and the leader is isolated. The lease that they granted before the
    /// restart must still keep them from voting.
    fn challenge_lease(&mut self) -> Result<(), String> {
        self.heal_network();
        let group = self.random_group();
        let Some(leader) = self.leader_of(group) else {
            return Ok(());
        };
        let others = (0..self.nodes.len()).filter(|node_index| *node_index != leader);
        let mut others: Vec<NodeIndex> = others.collect();
        others.shuffle(&mut self.random);
        self.set_cut(leader, others[0], true);
        self.set_cut(others[0], leader, true);
        self.note(format_args!(
            "{leader} and {} do not reach each other",
            others[0]
        ));
        let timeout = self.conditions.election_timeout_ms * MILLISECOND;
        let silence = timeout + self.random.random_range(0..timeout);
        self.run_for(silence)?;
        for other in &others[1..] {
            self.kill(*other, 0);
        }
        self.isolate_node(leader);
        self.run_for(timeout)
    }

    /// Skews or corrects a node's wall clock.
    fn skew_clock(&mut self) -> Result<(), String> {
        let node_index = self.random_node();
        let error_ms = match self.random.random_range(0..3) {
            0 => 0,
            1 => self.random.random_range(-5_000..5_000),
            _ => self
                .random
                .random_range(-CLOCK_SKEW_MS_MAX..CLOCK_SKEW_MS_MAX),
        };
        self.nodes[node_index].clock_error_ms = error_ms;
        self.note(format_args!(
            "the wall clock of {node_index} is off by {error_ms} ms"
        ));
        Ok(())
    }

    /// Removes a group's leader from the membership and isolates it during the change.
    fn remove_leader(&mut self) -> Result<(), String> {
        let group = self.random_group();
        let Some(leader) = self.leader_of(group) else {
            return Ok(());
        };
        let others = (0..self.nodes.len()).filter(|node_index| *node_index != leader);
        let others: Vec<NodeIndex> = others.collect();
        self.give_members(group, others);
        self.isolate_on_election(group, leader)
    }

    /// Rebuilds a native shard's replica from its leader, as if it had diverged.
    fn rebuild(&mut self) -> Result<(), String> {
        let (group, node_index) = (self.random_group(), self.random_node());
        let leader = self.leader_of(group).filter(|leader| *leader != node_index);
        if let Some(leader) = leader.filter(|_| is_native(group)) {
            self.note(format_args!("group {group}: rebuilding {node_index}"));
            self.within(node_index, move |process| {
                start_rebuild(process, group, leader)
            });
        }
        Ok(())
    }

    /// Schedules an I/O error or a full disk.
    fn fail_disk(&mut self) -> Result<(), String> {
        let node_index = self.random_node();
        let disk = &self.nodes[node_index].disk;
        match self.random.random_range(0..3) {
            0 => disk.fail_one_sync_after(self.random.random_range(0..10)),
            kind => disk.fail_writes_after(self.random.random_range(0..10), kind == 1),
        }
        self.note(format_args!("the disk of {node_index} will fail"));
        Ok(())
    }

    /// Stops the load until groups quiesce, then restarts a leader.
    fn quiesce(&mut self) -> Result<(), String> {
        self.note(format_args!("clients are idle"));
        self.has_load = false;
        self.heal_network();
        let asleep = (self.conditions.quiesce_after_ms + 2_000) * MILLISECOND;
        self.run_for(asleep)?;
        let group = self.random_group();
        if let Some(leader) = self.leader_of(group) {
            let down = self.random.random_range(0..100 * MILLISECOND);
            self.kill(leader, down);
        }
        let time = self.random.random_range(0..4 * SECOND);
        self.run_for(time)?;
        self.has_load = true;
        Ok(())
    }
}

/// Whether this process considers itself the leader of the group.
pub fn leads(process: &Arc<Process>, group: u32) -> bool {
    let seen = process.inspect(group, u64::MAX);
    seen.is_some_and(|seen| seen.leads.is_some())
}

/// Transfers leadership if this process leads the group.
pub fn transfer_leadership(process: &Arc<Process>, group: u32, to: NodeIndex) {
    let Some(member) = process.member(to).filter(|_| leads(process, group)) else {
        return;
    };
    let process = process.clone();
    drop(tokio::spawn(async move {
        let moved = process
            .engine
            .transfer_leader(process.group_of(group), member.node)
            .await;
        process.note(format_args!(
            "group {group}: leadership transfer: {moved:?}"
        ));
    }));
}

fn start_rebuild(process: &Arc<Process>, group: u32, leader: NodeIndex) {
    let node_index = process.socket.node_index;
    if process.engine.begin_rebuild(group).is_none() {
        return;
    }
    let ask = move |leader: &Arc<Process>| {
        let Some((index, mut state)) = leader.engine.shard_state(group) else {
            return;
        };
        let pieces: Vec<_> = std::iter::from_fn(|| state.next_piece().ok()?).collect();
        let answer = move |process: &Arc<Process>| {
            let process = process.clone();
            process.groups.rebuilt_at.lock().insert(group, index);
            drop(tokio::spawn(async move {
                let rebuilt = rebuild(&process, group, index, pieces).await;
                process.note(format_args!(
                    "group {group}: rebuilt at {index}: {rebuilt:?}"
                ));
            }));
        };
        leader.socket.send(node_index, Box::new(answer));
    };
    process.socket.send(leader, Box::new(ask));
}

/// Installs the leader's state. Like the real runtime, it runs one rebuild at a time.
async fn rebuild(
    process: &Process,
    group: u32,
    index: u64,
    pieces: Vec<Vec<u8>>,
) -> Result<bool, EngineError> {
    let (engine, _turn) = (&process.engine, process.groups.rebuilding.lock().await);
    let rebuilt = async {
        for (at, piece) in pieces.into_iter().enumerate() {
            engine.add_to_rebuild(group, piece, at == 0).await?;
        }
        engine.rebuild_shard(group, index).await
    };
    let rebuilt = rebuilt.await;
    engine.end_rebuild(group);
    rebuilt
}

fn change_to(process: &Arc<Process>, group: u32, node_indexes: Vec<NodeIndex>) {
    if !leads(process, group) {
        return;
    }
    let process = process.clone();
    drop(tokio::spawn(async move {
        process.changes.fetch_add(1, Ordering::SeqCst);
        match change(&process, group, node_indexes).await {
            Ok(voters) => {
                process.note(format_args!("group {group}: its members are {voters:?}"));
                process.groups.voters.lock().insert(group, voters);
            }
            Err(error) => process.note(format_args!("group {group}: not changed: {error}")),
        }
        process.changes.fetch_sub(1, Ordering::SeqCst);
    }));
}

async fn change(
    process: &Arc<Process>,
    group: u32,
    node_indexes: Vec<NodeIndex>,
) -> Result<BTreeSet<u64>, EngineError> {
    let (engine, group) = (&process.engine, process.group_of(group));
    let known = engine.group_status(group).await?.members;
    let wanted = node_indexes
        .iter()
        .filter_map(|node_index| process.member(*node_index));
    let wanted: Vec<_> = wanted.collect();
    for member in &wanted {
        if known.iter().all(|it| it.member.node != member.node) {
            engine.add_learner(group, member.clone()).await?;
            engine.wait_for_member(group, member.node).await?;
        }
    }
    let voters: BTreeSet<u64> = wanted.iter().map(|member| member.node).collect();
    let learners = BTreeSet::new();
    engine
        .change_members(group, voters.clone(), learners)
        .await?;
    Ok(voters)
}
