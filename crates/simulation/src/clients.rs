//! Simulated clients: they issue commands and reads, and record the results for the invariants.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft_kv_engine::LEASE_FOREVER;

use crate::calls::{Answer, ReadTarget};
use crate::facts::{Fact, ReadPath};
use crate::machine::{Machine, Op, frame};
use crate::native::{self, callers, is_native, local_reads, route_to};
use crate::process::Process;

/// Submits a command.
pub fn command(process: &Arc<Process>, op: Op, group: u32, key: u32, padding: usize) {
    process.record(Fact::Invoked {
        op,
        process: (process.socket.node_index, process.socket.boot),
        group,
        key,
    });
    process.note(format_args!("command {op} for group {group}"));
    let request = process.calls.begin_command(op, group, key);
    if is_native(group) {
        return callers::command(process, request, op, (group, key), padding);
    }
    let frame = frame(route_to(group), request as u32, (key, false), op, padding);
    if process.engine.submit(&frame, 0).is_err() {
        refused(process, request, false);
    }
}

/// Acknowledges a local command whose entry the host has applied.
pub fn applied(process: &Process, request: u64) {
    let ended = process.calls.end_command(request, Answer::Acknowledged);
    if let Some(op) = ended {
        process.record(Fact::Acknowledged { op, position: None });
        process.note(format_args!("command {op} is acknowledged"));
    }
}

/// Acknowledges pending commands contained in an installed snapshot. The host will never see their
/// entries.
pub fn snapshot_installed(process: &Process, group: u32, machine: &Machine) {
    let ops: BTreeSet<Op> = machine.keys.values().flatten().copied().collect();
    for (request, op) in process.calls.waiting(group) {
        if ops.contains(&op) {
            applied(process, request);
        }
    }
}

/// Handles a refusal: the command was not applied, or its outcome is `unknown`.
pub fn refused(process: &Arc<Process>, request: u64, unknown: bool) {
    if process
        .calls
        .key_of(request)
        .is_some_and(|of| is_native(of.0))
    {
        return callers::refused(process, request, unknown);
    }
    let answer = if unknown {
        Answer::Unknown
    } else {
        Answer::Refused
    };
    let Some(op) = process.calls.end_command(request, answer) else {
        return;
    };
    if !unknown {
        process.record(Fact::Refused { op });
    }
    process.note(format_args!("command {op} is refused, unknown: {unknown}"));
}

/// Handles removal of the local replica, whose entries would have carried the pending results. The
/// real runtime requests those results again.
pub fn removed(process: &Arc<Process>, group: u32) {
    if is_native(group) {
        return callers::removed(process, group);
    }
    for (request, _) in process.calls.waiting(group) {
        refused(process, request, true);
    }
}

/// Reads immediately if the lease is valid. Like the real runtime, it checks the shared lease slots
/// instead of sending the engine a request.
pub fn read_leased(process: &Process, read: u64, group: u32, key: u32) {
    if may_answer(process, group) {
        process.record(Fact::ReadBegun { read, group, key });
        answer_read(
            process,
            read,
            ReadTarget { group, key },
            ReadPath::LeaderLease,
        );
        if is_native(group) && process.has_read_leases {
            local_reads::record_time(process, group);
        }
    }
}

/// Whether the leader's lease is valid and its host has processed all announced commits.
pub fn may_answer(process: &Process, group: u32) -> bool {
    let Some(slot) = process.groups.slots.lock().get(&group).copied() else {
        return false;
    };
    let slots = process.engine.lease_slots();
    let until = slots[slot as usize].load(Ordering::SeqCst);
    let required_index = slots[slots.len() / 2 + slot as usize].load(Ordering::SeqCst);
    let machines = process.groups.machines.lock();
    let applied = machines.get(&group).map(|machine| machine.index);
    let applied = applied.or_else(|| process.groups.processed.lock().get(&group).copied());
    let is_valid = until == LEASE_FOREVER || process.is_before_tick(until);
    is_valid && (applied.unwrap_or(0) as i32).wrapping_sub(required_index) >= 0
}

/// Reads with ReadIndex, after a quorum has confirmed the leader.
pub fn read_confirmed(process: &Arc<Process>, read: u64, group: u32, key: u32) {
    process.record(Fact::ReadBegun { read, group, key });
    process.calls.begin_read(read, ReadTarget { group, key });
    let process = process.clone();
    drop(tokio::spawn(async move {
        if process
            .engine
            .read_index(process.group_of(group), read)
            .await
            .is_err()
        {
            process.calls.end_read(read);
        }
    }));
}

/// Answers a read whose read index has been applied.
pub fn read_ready(process: &Process, read: u64) {
    if let Some(reading) = process.calls.end_read(read) {
        answer_read(process, read, reading, ReadPath::Confirmed);
    }
}

fn answer_read(process: &Process, read: u64, reading: ReadTarget, path: ReadPath) {
    let ReadTarget { group, key } = reading;
    let found = if is_native(group) {
        let leaders = process.groups.leaders.lock();
        let former = leaders.get(&group).and_then(|it| it.former_length(key));
        let found = native::read(&process.engine, group, key);
        found.map(|found| former.map_or(found, |length| (length, None)))
    } else {
        let machines = process.groups.machines.lock();
        let list = machines.get(&group).and_then(|it| it.keys.get(&key));
        Some(list.map_or((0, None), |list| (list.len(), list.last().copied())))
    };
    let Some((length, last)) = found else { return };
    process.record(Fact::Read {
        read,
        node_index: process.socket.node_index,
        length,
        last,
        path,
    });
}
