//! The simulated host, which plays the role of the JS runtime: it drains engine events, runs the
//! state machines and replies. Event layouts are in docs/internals/boundary.md.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use raft_kv_engine::StateMachineHost;
use tokio::sync::Notify;

use crate::clients;
use crate::facts::Fact;
use crate::machine::{Machine, commands_of, number, read_u32};
use crate::native::leader;
use crate::native::leader_state::{Leader, Role};
use crate::native::{SHARED_GROUP, callers, descriptor, is_native, puts};
use crate::process::Process;

use crate::trace::hash_of;

/// Bytes of events drained per call.
const DRAINED_BYTES: usize = 16 * 1024;

/// Size of a snapshot chunk.
const PIECE_BYTES: usize = 1000;

/// Lets the engine wake the host's event loop.
#[derive(Default)]
pub struct HostWaker(pub Arc<Notify>);

impl StateMachineHost for HostWaker {
    fn wake(&self) {
        self.0.notify_one();
    }
}

/// Runs the host's event loop until the process stops.
pub async fn serve(process: Arc<Process>, waker: Arc<Notify>) {
    let mut bytes = Vec::new();
    loop {
        waker.notified().await;
        let busy = process.busy();
        if !busy.is_zero() {
            tokio::time::sleep(busy).await;
        }
        loop {
            bytes.clear();
            let more = process.engine.drain(&mut bytes, DRAINED_BYTES);
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let (event, later) = rest.split_at(read_u32(rest, 0) as usize);
                rest = later;
                handle_event(&process, event);
            }
            leader::flush(&process);
            if !more {
                break;
            }
        }
    }
}

fn handle_event(process: &Arc<Process>, event: &[u8]) {
    let (kind, group) = (read_u32(event, 4), read_u32(event, 8));
    let shards = process.shards_of(group);
    match kind {
        1 => apply(process, group, event),
        2 => shards.for_each(|it| leader_changed(process, it, event)),
        3 => lead(process, group, event),
        4 => write_snapshot(process, group, number(event, 12)),
        5 => {
            process.note(format_args!("group {group}: a snapshot is installed"));
            process.groups.installing.lock().insert(group, Vec::new());
        }
        6 => {
            let bytes = &event[16..16 + read_u32(event, 12) as usize];
            let mut installing = process.groups.installing.lock();
            installing.entry(group).or_default().extend(bytes);
        }
        7 => installed(process, group),
        8 => refused(process, event),
        9 => {
            process.note(format_args!("the storage failed"));
            process.failed.store(true, Ordering::SeqCst);
        }
        12 => clients::read_ready(process, number(event, 12)),
        13 => process.bind(group),
        14 => shards.for_each(|it| removed(process, it)),
        15 => {
            let results = requests_of(&event[28..]);
            process
                .engine
                .give_results(number(event, 12), results.into());
        }
        16 => {
            let results = &event[16..16 + read_u32(event, 12) as usize];
            if is_native(group) {
                return leader::take_results(process, results);
            }
            for request in results.as_chunks::<8>().0 {
                clients::applied(process, number(request, 0));
            }
        }
        20 if is_native(group) => processed(process, group, number(event, 12)),
        20 => apply_noop(process, group, number(event, 12)),
        23 | 25 => leader::handle_event(process, group, event),
        24 => {
            leader::handle_event(process, group, event);
            processed(process, group, number(event, 20));
        }
        28 => {
            puts::invalidate(process, group, event);
            processed(process, group, number(event, 12));
        }
        26 => {
            let message = format!("shard {group} has lost its state");
            process.record(Fact::Violation { message });
        }
        31 => shard_added(process, read_u32(event, 12)),
        29 => puts::take_answers(process, &event[16..16 + read_u32(event, 12) as usize]),
        _ => {}
    }
}

fn removed(process: &Arc<Process>, group: u32) {
    process.note(format_args!("group {group}: removed here"));
    process.groups.machines.lock().remove(&group);
    process.groups.leaders.lock().remove(&group);
    process.groups.slots.lock().remove(&group);
    clients::removed(process, group);
    process.route_to_peers(group);
}

fn shard_added(process: &Process, shard: u32) {
    process.note(format_args!("shard {shard} is added"));
    drop(process.engine.bind_shard(shard));
    if (process.groups.leaders.lock().get(&shard)).is_some_and(|it| it.role == Role::Leader) {
        let _ = process.engine.allow_puts(shard, true);
    }
}

/// The applied index is the group's, so the event of one shard's part does not advance it.
fn processed(process: &Process, group: u32, index: u64) {
    if process.group_of(group) == group {
        process
            .groups
            .processed
            .lock()
            .extend(process.shards_of(group).map(|it| (it, index)));
    }
}

/// Encodes an entry's results. For this host they are just the commands' request numbers.
fn requests_of(entry: &[u8]) -> Vec<u8> {
    let commands = commands_of(entry);
    commands
        .iter()
        .flat_map(|it| it.request.to_le_bytes())
        .collect()
}

fn apply(process: &Arc<Process>, group: u32, event: &[u8]) {
    let (index, term, entry) = (number(event, 12), number(event, 20), &event[28..]);
    let commands = commands_of(entry);
    let known_term = process.inspect(group, u64::MAX).map_or(term, |it| it.term);
    let hash = hash_of(entry);
    let chain = {
        let mut machines = process.groups.machines.lock();
        let machine = machines.entry(group).or_default();
        check_order(process, group, machine.index, index);
        machine.apply(index, entry, &commands);
        machine.chain
    };
    process.note(format_args!(
        "group {group}: entry {index} of term {term}, {} commands, {hash:x}",
        commands.len()
    ));
    process.record(Fact::Applied {
        group,
        index,
        term,
        known_term: known_term.max(term),
        hash,
        ops: commands.iter().map(|it| (it.key, it.op)).collect(),
    });
    process.record(Fact::State {
        node_index: process.socket.node_index,
        group,
        index,
        chain,
    });
    for command in commands {
        let ours = (process.node, process.incarnation) == (command.node, command.incarnation);
        if ours {
            clients::applied(process, command.request);
        }
    }
}

fn check_order(process: &Arc<Process>, group: u32, last: u64, index: u64) {
    if index != last + 1 && (last, index) != (0, 0) {
        let message = format!("group {group}: entry {index} was delivered after {last}");
        process.record(Fact::Violation { message });
    }
}

fn apply_noop(process: &Arc<Process>, group: u32, index: u64) {
    let mut machines = process.groups.machines.lock();
    let machine = machines.entry(group).or_default();
    check_order(process, group, machine.index, index);
    machine.apply_noop(index);
    let chain = machine.chain;
    drop(machines);
    process.record(Fact::NoopApplied { group, index });
    process.record(Fact::State {
        node_index: process.socket.node_index,
        group,
        index,
        chain,
    });
}

fn leader_changed(process: &Arc<Process>, group: u32, event: &[u8]) {
    let (leader, term) = (number(event, 12), number(event, 20));
    process.note(format_args!(
        "group {group}: leader {} in term {term}",
        process.index_of(leader)
    ));
    if is_native(group) {
        leader::handle_event(process, group, event);
        if leader != 0 {
            callers::leader_appeared(process, group);
        }
    }
}

fn lead(process: &Arc<Process>, group: u32, event: &[u8]) {
    let term = number(event, 12);
    process.note(format_args!("group {group}: leads in term {term}"));
    process.record(Fact::BecameLeader {
        node_index: process.socket.node_index,
        node: process.node,
        boot: process.socket.boot,
        group,
        term,
    });
    let shards = process.shards_of(group);
    if is_native(group) && !process.groups.leaders.lock().contains_key(shards.start()) {
        // The group is not bound yet. The engine catches up another node and transfers leadership.
        return;
    }
    process.engine.host_ready(group, term);
    if group == SHARED_GROUP {
        add_loaded_shards(process);
    }
    if is_native(group) {
        shards.for_each(|it| leader::handle_event(process, it, event));
    }
}

/// Has a new leader add the shards with client load, unless an earlier one did.
fn add_loaded_shards(process: &Process) {
    for shard in process.shards_of(SHARED_GROUP) {
        drop(tokio::spawn(process.engine.add_shard(
            SHARED_GROUP,
            shard,
            descriptor(shard, false),
        )));
    }
}

fn write_snapshot(process: &Arc<Process>, group: u32, snapshot: u64) {
    let machine = process.groups.machines.lock().get(&group).cloned();
    let machine = machine.unwrap_or_default();
    process.note(format_args!(
        "group {group}: snapshot {snapshot} up to {}",
        machine.index
    ));
    for piece in machine.encode().chunks(PIECE_BYTES) {
        // An error only means that the snapshot is no longer needed.
        drop(process.engine.snapshot_piece(group, snapshot, piece));
    }
    process.engine.finish_snapshot(group, snapshot);
}

fn installed(process: &Arc<Process>, group: u32) {
    let bytes = process.groups.installing.lock().remove(&group);
    let Some(machine) = Machine::decode(&bytes.unwrap_or_default()) else {
        let message = format!("group {group}: received an incomplete snapshot");
        return process.record(Fact::Violation { message });
    };
    process.record(Fact::State {
        node_index: process.socket.node_index,
        group,
        index: machine.index,
        chain: machine.chain,
    });
    clients::snapshot_installed(process, group, &machine);
    process.groups.machines.lock().insert(group, machine);
}

fn refused(process: &Arc<Process>, event: &[u8]) {
    let count = read_u32(event, 16) as usize;
    for position in 0..count {
        let request = number(event, 28 + 8 * position);
        let unknown = read_u32(event, 28 + 8 * count + 4 * position) == 1;
        clients::refused(process, request, unknown);
    }
    process.engine.acknowledge_refusal();
}

impl Process {
    /// Binds a group to its state machine, in a background task.
    pub fn bind(self: &Arc<Self>, group: u32) {
        self.bind_after(group, Duration::ZERO);
    }

    /// Like `bind`, after a delay.
    pub fn bind_after(self: &Arc<Self>, group: u32, wait: Duration) {
        let process = self.clone();
        let binding = async move {
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            process.attach(group);
            match process.engine.bind_group(group).await {
                Ok(slot) => process.bound(group, slot),
                Err(error) => process.note(format_args!("group {group}: not bound: {error}")),
            }
        };
        drop(tokio::spawn(binding.boxed()));
    }

    /// Records the lease slot of a group that has been bound.
    pub fn bound(&self, group: u32, slot: u32) {
        self.groups
            .slots
            .lock()
            .extend(self.shards_of(group).map(|it| (it, slot)));
    }

    /// Creates the leader state for a group's native shards. Must precede their first event.
    pub fn attach(&self, group: u32) {
        let shards = self.shards_of(group).filter(|it| is_native(*it));
        self.groups
            .leaders
            .lock()
            .extend(shards.map(|it| (it, Leader::of(it))));
    }

    /// Routes commands for a group without a local replica to the other nodes.
    pub fn route_to_peers(self: &Arc<Self>, group: u32) {
        let process = self.clone();
        let update = async move {
            let members = process.everyone();
            drop(process.engine.set_remote_members(group, members).await);
        };
        drop(tokio::spawn(update.boxed()));
    }
}
