//! Mixes puts with commands on registers.
//! The leader reads them through a cache, as `ts/shard/leader/` does.

use std::sync::Arc;

use crate::clients::may_answer;
use crate::facts::Fact;
use crate::machine::{Op, number, read_u32};
use crate::native::callers;
use crate::native::leader_state::Role;
use crate::native::registers::register;
use crate::process::Process;

/// The answer to a put whose result is `true`.
const ACCEPTED: u8 = 0x7f;

/// Writes one of this process's registers, without waiting for its earlier writes.
pub fn write(process: &Arc<Process>, op: Op, group: u32, at: u32) {
    let key = register(process.socket.node_index, process.socket.boot, at);
    process.note(format_args!(
        "write {op} to register {key:x} of group {group}"
    ));
    let request = process.calls.begin_command(op, group, key);
    callers::command(process, request, op, (group, key), 0);
}

/// Delivers the answers of a leader's engine.
pub fn take_answers(process: &Arc<Process>, mut answers: &[u8]) {
    while let Some((request, rest)) = answers.split_first_chunk() {
        // A known outcome has a tag, a kind and a length. A bad stamp does not occur.
        let (is_done, length) = match rest[0] {
            ACCEPTED => (true, 1),
            0 => (true, 3 + usize::from(rest[2])),
            _ => (false, 1),
        };
        let request = f64::from_le_bytes(*request) as u64;
        callers::answered(process, request, is_done.then_some(0));
        answers = &rest[length..];
    }
}

/// Drops the cached registers that a "puts applied" event lists.
pub fn invalidate(process: &Process, group: u32, event: &[u8]) {
    let keys = &event[32..32 + read_u32(event, 28) as usize];
    if let Some(leader) = process.groups.leaders.lock().get_mut(&group) {
        for item in keys.as_chunks::<20>().0 {
            leader.registers.remove(&read_u32(item, 16));
        }
    }
}

/// Reads a register if this process leads under a lease.
pub fn read(process: &Process, group: u32, key: u32) {
    if !may_answer(process, group) {
        return;
    }
    let mut leaders = process.groups.leaders.lock();
    let Some(leader) = leaders.get_mut(&group).filter(|it| it.role == Role::Leader) else {
        return;
    };
    let load = || {
        let record = process.engine.find_record(group, &key.to_le_bytes()).ok()?;
        process.engine.shard_info(group)?;
        Some(
            record
                .and_then(|it| Some(number(it.value.whole()?, 0)))
                .unwrap_or(0),
        )
    };
    if let Some(op) = leader.registers.get(&key).copied().or_else(load) {
        leader.registers.insert(key, op);
        process.record(Fact::RegisterRead { group, key, op });
    }
}
