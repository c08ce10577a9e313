//! Clients of native shards. They retry a command under the same request number until it succeeds
//! or times out. Like `ts/calls/`, they preserve call order per key: no command is sent while an
//! earlier one awaits a retry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::calls::Answer;
use crate::facts::Fact;
use crate::machine::{CANCELLED, Op, frame};
use crate::native::key_queues::PendingCommand;
use crate::native::registers::{describe, is_register};
use crate::native::route_to;
use crate::process::Process;

/// The initial retry backoff. It doubles after each refusal, up to `BACKOFF_DOUBLINGS_MAX` times.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_DOUBLINGS_MAX: u32 = 6;

/// One in this many commands has a timeout.
pub const TIMEOUT_EVERY: u64 = 5;

/// Submits a command, or queues it after earlier commands that await a retry.
pub fn command(process: &Arc<Process>, request: u64, op: Op, target: (u32, u32), padding: usize) {
    let mut key_queues = process.key_queues.lock();
    let queue = key_queues.entry(target).or_default();
    let is_waiting = queue.pending.values().any(|it| it.is_waiting);
    let pending = PendingCommand {
        op,
        padding,
        is_waiting,
        unknown: false,
        refusals: 0,
    };
    queue.pending.insert(request, pending);
    drop(key_queues);
    if !is_waiting {
        send(process, target, &[(request, pending)]);
    }
    // A write that has timed out may take effect late, which a register cannot show.
    if op.is_multiple_of(TIMEOUT_EVERY) && !is_register(target.1) {
        let process = process.clone();
        drop(tokio::spawn(async move {
            sleep(Duration::from_millis(op * 37 % 3_000)).await;
            time_out(&process, request);
        }));
    }
}

/// Handles a result: the command's position in its key's history, or `None` to retry.
pub fn answered(process: &Arc<Process>, request: u64, position: Option<u64>) {
    let Some(position) = position else {
        return refused(process, request, false);
    };
    let Some((op, target)) = complete(process, request, Answer::Acknowledged) else {
        return;
    };
    let ((group, key), position) = (target, Some(position as usize));
    process.record(match is_register(key) {
        true => Fact::RegisterWritten { group, key, op },
        false => Fact::Acknowledged { op, position },
    });
    process.note(format_args!("command {op} is acknowledged"));
    send_next(process, target);
}

/// Schedules a retry after an attempt was refused or its outcome is `unknown`.
pub fn refused(process: &Arc<Process>, request: u64, unknown: bool) {
    let Some(target) = process.calls.key_of(request) else {
        return;
    };
    let mut key_queues = process.key_queues.lock();
    let queue = key_queues.get_mut(&target);
    let pending = queue.and_then(|queue| queue.pending.get_mut(&request));
    let Some(pending) = pending else { return };
    pending.unknown |= unknown;
    if std::mem::replace(&mut pending.is_waiting, true) {
        // Two attempts were in flight, and the retry is already pending.
        return;
    }
    let backoff = BACKOFF_MIN * (1 << pending.refusals.min(BACKOFF_DOUBLINGS_MAX));
    pending.refusals += 1;
    process.note(format_args!(
        "command {} is refused, unknown: {unknown}",
        pending.op
    ));
    let process = process.clone();
    drop(tokio::spawn(async move {
        sleep(backoff).await;
        send_next(&process, target);
    }));
}

/// Retries a group's waiting commands immediately, because it has a new leader.
pub fn leader_appeared(process: &Arc<Process>, group: u32) {
    let key_queues = process.key_queues.lock();
    let keys: Vec<(u32, u32)> = key_queues
        .keys()
        .copied()
        .filter(|target| target.0 == group)
        .collect();
    drop(key_queues);
    keys.into_iter()
        .for_each(|target| send_next(process, target));
}

/// Retries all commands after the local replica was removed. Replies to the commands that it
/// forwarded are lost, but the other replicas have the results.
pub fn removed(process: &Arc<Process>, group: u32) {
    let mut key_queues = process.key_queues.lock();
    let of_group = key_queues
        .iter_mut()
        .filter(|(target, _)| target.0 == group);
    for pending in of_group.flat_map(|(_, queue)| queue.pending.values_mut()) {
        pending.unknown |= !pending.is_waiting;
        pending.is_waiting = true;
    }
    drop(key_queues);
    leader_appeared(process, group);
}

/// Sends a key's waiting commands in order, in one frame, unless an earlier one is in flight.
fn send_next(process: &Arc<Process>, target: (u32, u32)) {
    let mut key_queues = process.key_queues.lock();
    let Some(queue) = key_queues.get_mut(&target) else {
        return;
    };
    let due = queue.pending.iter_mut().take_while(|(_, it)| it.is_waiting);
    let due = due.map(|(request, it)| {
        it.is_waiting = false;
        (*request, *it)
    });
    let due: Vec<(u64, PendingCommand)> = due.collect();
    drop(key_queues);
    if !due.is_empty() {
        send(process, target, &due);
    }
}

fn send(process: &Arc<Process>, (group, key): (u32, u32), commands: &[(u64, PendingCommand)]) {
    let settled = process.calls.settled();
    let is_retry = |it: &PendingCommand| it.refusals > 0 || it.unknown;
    let frame = |request: u64, op, is_retry, padding| {
        let number = (request - settled) as u32;
        let record = frame(route_to(group), number, (key, is_retry), op, padding);
        describe(record, key, op)
    };
    let sent = commands
        .iter()
        .map(|(request, it)| (*request, frame(*request, it.op, is_retry(it), it.padding)));
    let mut frames: BTreeMap<u64, Vec<u8>> = sent.collect();
    // The shard may have refused them because it still expects an earlier command that timed out.
    // Send a cancellation in that command's place.
    if commands.iter().any(|(_, it)| is_retry(it)) {
        let mut key_queues = process.key_queues.lock();
        let timed_out = &mut key_queues.entry((group, key)).or_default().timed_out;
        timed_out.retain(|request| *request >= settled);
        let cancelled = timed_out.iter();
        frames.extend(cancelled.map(|request| (*request, frame(*request, CANCELLED, true, 0))));
    }
    let frames: Vec<u8> = frames.into_values().flatten().collect();
    if process.engine.submit(&frames, settled).is_err() {
        for (request, _) in commands {
            refused(process, *request, false);
        }
    }
}

/// Times out a command. It may still take effect if a leader received it.
fn time_out(process: &Arc<Process>, request: u64) {
    let Some(target) = process.calls.key_of(request) else {
        return;
    };
    let mut key_queues = process.key_queues.lock();
    let Some(queue) = key_queues.get_mut(&target) else {
        return;
    };
    let Some(pending) = queue.pending.get(&request).copied() else {
        return;
    };
    queue.timed_out.insert(request);
    drop(key_queues);
    let answer = if pending.unknown || !pending.is_waiting {
        Answer::Unknown
    } else {
        Answer::Refused
    };
    complete(process, request, answer);
    let op = pending.op;
    if answer == Answer::Refused {
        process.record(Fact::Refused { op });
    } else {
        process.record(Fact::TimedOut { op });
    }
    process.note(format_args!("command {op} timed out: {answer:?}"));
    send_next(process, target);
}

/// Completes a request and returns its command, group and key.
fn complete(process: &Process, request: u64, answer: Answer) -> Option<(Op, (u32, u32))> {
    let target = process.calls.key_of(request)?;
    let op = process.calls.end_command(request, answer)?;
    let mut key_queues = process.key_queues.lock();
    key_queues.get_mut(&target)?.pending.remove(&request);
    Some((op, target))
}
