//! The leader of a native shard. Like `ts/shard/leader/`, it executes commands against committed values
//! and proposes the resulting mutations.
//!
//! A command appends itself to its key's history and returns its position. While a key has a
//! mutation in flight, further commands on it queue up and then run as one batch. A leader that
//! steps down returns all tickets to the engine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use raft_kv_engine::RunOutcome;
use raft_kv_state::{
    Amount, Change, ChunkPatch, Command as CommandRecord, Entry, EntryError, Mutation, Outcome,
    Section, SessionMark, put_chunk,
};

use crate::facts::Fact;
use crate::machine::{CANCELLED, Command, commands_of, number, read_u32};
use crate::native::apply_result::{Answer, ApplyResult};
use crate::native::callers;
use crate::native::expiry::{self, TtlMutations};
use crate::native::leader_state::{Call, CommandBatch, KeyBatch, Leader, Role, Sender, Ticket};
use crate::native::registers::is_register;
use crate::process::Process;

/// Intervals, in entries, for requesting checksums and for writing whole values instead of chunks.
const CHECK_EVERY: u64 = 8;
const WHOLE_EVERY: u64 = 5;

/// One in this many entries is sent as a fragment, whose keys a lease holder cannot mark.
const FRAGMENT_EVERY: u64 = 11;

/// If leaders abandon proposals, they do so after one in this many entries.
const ABANDON_EVERY: u64 = 3;

/// The result that tells the forwarding node to retry.
const RETRY: u64 = u64::MAX;

/// Handles an engine event about commands or leadership.
pub fn handle_event(process: &Arc<Process>, group: u32, event: &[u8]) {
    let mut leaders = process.groups.leaders.lock();
    let Some(leader) = leaders.get_mut(&group) else {
        if read_u32(event, 4) == 23 {
            process
                .engine
                .complete_run(number(event, 12), RunOutcome::NotRun);
        }
        return;
    };
    match read_u32(event, 4) {
        2 => leader.follow(process, number(event, 12) == process.node),
        3 => leader.lead(process),
        23 => leader.accept_batch(
            process,
            CommandBatch {
                ticket: number(event, 12),
                follows: number(event, 20),
                is_forwarded: read_u32(event, 28) == 1,
                entry: event[36..36 + read_u32(event, 32) as usize].to_vec(),
            },
        ),
        24 => {
            let result = &event[40..40 + read_u32(event, 36) as usize];
            leader.handle_applied(process, number(event, 12), result);
        }
        // A proposal failed, so the other proposals in flight may fail too.
        _ => leader.abort_pending(process),
    }
}

/// Executes the queued commands of every shard and proposes their mutations.
pub fn flush(process: &Arc<Process>) {
    for leader in process.groups.leaders.lock().values_mut() {
        leader.flush(process);
    }
}

/// Delivers a remote leader's results to the local clients.
pub fn take_results(process: &Arc<Process>, results: &[u8]) {
    for result in results.as_chunks::<16>().0 {
        let position = Some(number(result, 8)).filter(|position| *position != RETRY);
        callers::answered(process, number(result, 0), position);
    }
}

impl Leader {
    fn follow(&mut self, process: &Arc<Process>, is_elected: bool) {
        if is_elected {
            self.role = Role::Elected;
            return;
        }
        self.role = Role::Follower;
        self.abort_pending(process);
        for run in std::mem::take(&mut self.early) {
            process.engine.complete_run(run.ticket, RunOutcome::NotRun);
        }
    }

    fn lead(&mut self, process: &Arc<Process>) {
        self.role = Role::Leader;
        self.registers.clear();
        let _ = process.engine.allow_puts(self.group, true);
        for run in std::mem::take(&mut self.early) {
            self.accept_batch(process, run);
        }
    }

    fn accept_batch(&mut self, process: &Arc<Process>, run: CommandBatch) {
        if self.role == Role::Elected {
            return self.early.push(run);
        }
        if self.role == Role::Follower || !self.is_next(&run) {
            process.engine.complete_run(run.ticket, RunOutcome::NotRun);
            return;
        }
        let commands = commands_of(&run.entry);
        let ticket = Ticket {
            left: commands.len(),
            is_written: false,
            results: run.is_forwarded.then(Vec::new),
        };
        self.tickets.insert(run.ticket, ticket);
        for command in commands {
            self.enqueue(
                process,
                Call {
                    ticket: run.ticket,
                    command,
                },
            );
        }
    }

    fn enqueue(&mut self, process: &Arc<Process>, call: Call) {
        let command = &call.command;
        let sender = self.senders.get(&command.node);
        let settled = sender.map_or(0, |sender| sender.settled);
        let key = self.keys.entry(command.key).or_default();
        if key.is_out_of_order(command, settled) {
            self.complete(process, &call, None);
        } else {
            key.waiting.push_back(call);
        }
    }

    /// Whether this batch follows the sender's last accepted batch. If not, the missing batches
    /// must be resent first.
    fn is_next(&mut self, run: &CommandBatch) -> bool {
        // The header of the entry's first batch.
        let batch = &run.entry[24..];
        let (node, incarnation) = (number(batch, 4), read_u32(batch, 12));
        let known = self.senders.get(&node);
        let known = known.filter(|sender| sender.incarnation == incarnation);
        if run.follows != 0 && known.is_none_or(|sender| sender.last_batch != run.follows) {
            return false;
        }
        let settled = known.map_or(0, |sender| sender.settled);
        let sender = Sender {
            incarnation,
            last_batch: number(batch, 16),
            settled: settled.max(number(batch, 24)),
        };
        self.senders.insert(node, sender);
        true
    }

    /// Proposes one entry with a mutation for each key that has queued commands and none in flight.
    fn flush(&mut self, process: &Arc<Process>) {
        let is_whole = self.entries.is_multiple_of(WHOLE_EVERY);
        let ready = self.keys.iter_mut();
        let ready = ready.filter(|(_, key)| !key.is_in_flight && !key.waiting.is_empty());
        let mutations = ready.map(|(key, it)| {
            it.is_in_flight = true;
            KeyBatch::run(process, self.group, *key, it.next(), is_whole)
        });
        let mutations: Vec<KeyBatch> = mutations.collect();
        if mutations.is_empty() {
            return;
        }
        self.entries += 1;
        let calls = mutations.iter().flat_map(|mutation| &mutation.calls);
        for call in calls {
            if let Some(ticket) = self.tickets.get_mut(&call.ticket) {
                ticket.is_written = true;
            }
        }
        match self.entry(process, &mutations) {
            Ok(entry) => process.engine.propose(self.group, self.entries, &entry),
            Err(error) => {
                let message = format!("group {}: cannot encode an entry: {error}", self.group);
                process.record(Fact::Violation { message });
            }
        }
        self.written.insert(self.entries, mutations);
        expiry::propose_expired(process, self.group);
        if process.abandons_proposals && self.entries.is_multiple_of(ABANDON_EVERY) {
            self.abort_pending(process);
        }
    }

    fn entry(&self, process: &Process, mutations: &[KeyBatch]) -> Result<Vec<u8>, EntryError> {
        let commands = || mutations.iter().flat_map(|mutation| &mutation.calls);
        let names = commands().map(|call| (call.command.node, call.command.incarnation));
        let mut names: Vec<(u64, u32)> = names.collect();
        names.sort_unstable();
        names.dedup();
        let sessions = names.iter().map(|(node, incarnation)| {
            let sender = self.senders.get(node);
            let sender = sender.filter(|sender| sender.incarnation == *incarnation);
            SessionMark {
                node: *node,
                incarnation: *incarnation,
                acknowledged: sender.map_or(0, |sender| sender.settled),
            }
        });
        let now_ms = process.engine.group_time_ms(self.group).unwrap_or(0.0) as u64;
        let shadows = TtlMutations::for_mutations(process, self.group, mutations, now_ms);
        let written = mutations
            .iter()
            .map(|mutation| mutation.written(&names, now_ms));
        let mut sections = written.collect::<Result<Vec<_>, _>>()?;
        sections.extend(shadows.sections(self.entries));
        if self.entries.is_multiple_of(CHECK_EVERY) {
            sections.push(Section::Check);
        }
        let entry = Entry {
            leader: process.node,
            now_ms,
            sessions: sessions.collect(),
            sections,
        };
        let encoded = entry.encode()?;
        if !process.has_read_leases || !self.entries.is_multiple_of(FRAGMENT_EVERY) {
            return Ok(encoded);
        }
        let fragment = Section::Fragment {
            offset: 0,
            total: encoded.len() as u64,
            bytes: &encoded,
        };
        let wrapper = Entry {
            sessions: Vec::new(),
            sections: vec![fragment],
            ..entry
        };
        wrapper.encode()
    }

    /// Handles the apply result of an entry. Mutations that it does not mention were accepted.
    fn handle_applied(&mut self, process: &Arc<Process>, entry: u64, result: &[u8]) {
        let Some(mut result) = ApplyResult::read(result) else {
            let message = format!("group {}: malformed apply result", self.group);
            return process.record(Fact::Violation { message });
        };
        self.registers.clear();
        if let Some(index) = result.checked {
            compare(process, self.group, index);
        }
        let mutations = self.written.remove(&entry).unwrap_or_default();
        for (at, mutation) in mutations.into_iter().enumerate() {
            let key = self
                .keys
                .entry(u32::from_le_bytes(mutation.key))
                .or_default();
            key.is_in_flight = false;
            match result.refused.remove(&(at as u64)) {
                Some(answers) => self.refused(process, mutation, &answers),
                None => {
                    for (call, position) in mutation.calls.iter().zip(&mutation.positions) {
                        self.complete(process, call, position.map(u64::from_le_bytes));
                    }
                }
            }
        }
    }

    fn refused(&mut self, process: &Arc<Process>, mutation: KeyBatch, answers: &[Answer]) {
        let mut again = VecDeque::new();
        let mut rejected: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
        for (call, answer) in mutation.calls.into_iter().zip(answers) {
            let Command { node, request, .. } = call.command;
            match answer {
                Answer::Known(position) => self.complete(process, &call, Some(*position)),
                Answer::Cancelled => self.complete(process, &call, None),
                Answer::RunAgain if !rejected.contains_key(&node) => again.push_back(call),
                // The shard would also refuse this sender's later commands.
                Answer::RunAgain | Answer::SendAgain => {
                    rejected.entry(node).or_default().insert(request);
                    self.complete(process, &call, None);
                }
            }
        }
        let key = self
            .keys
            .entry(u32::from_le_bytes(mutation.key))
            .or_default();
        key.runs_one = !again.is_empty();
        for (node, mut requests) in rejected {
            key.awaited.entry(node).or_default().append(&mut requests);
        }
        let waiting = std::mem::replace(&mut key.waiting, again);
        for call in waiting {
            self.enqueue(process, call);
        }
    }

    /// Completes a command with its position, or with `None` if the client must retry.
    fn complete(&mut self, process: &Arc<Process>, call: &Call, position: Option<u64>) {
        let Some(ticket) = self.tickets.get_mut(&call.ticket) else {
            return;
        };
        let request = call.command.request;
        match &mut ticket.results {
            Some(results) => {
                results.extend(request.to_le_bytes());
                results.extend(position.unwrap_or(RETRY).to_le_bytes());
            }
            None => callers::answered(process, request, position),
        }
        ticket.left -= 1;
        if ticket.left == 0 {
            let results = ticket.results.take().unwrap_or_default();
            self.tickets.remove(&call.ticket);
            process
                .engine
                .complete_run(call.ticket, RunOutcome::Done(results.into()));
        }
    }

    /// Returns all unfinished tickets to the engine.
    fn abort_pending(&mut self, process: &Arc<Process>) {
        self.senders.clear();
        self.keys.clear();
        self.written.clear();
        for (number, ticket) in std::mem::take(&mut self.tickets) {
            let ran = if ticket.is_written {
                RunOutcome::Unknown
            } else {
                RunOutcome::NotRun
            };
            process.engine.complete_run(number, ran);
        }
    }
}

impl KeyBatch {
    fn run(process: &Process, group: u32, key: u32, calls: Vec<Call>, is_whole: bool) -> KeyBatch {
        let replaces = is_register(key);
        let is_whole = is_whole || replaces;
        let key = key.to_le_bytes();
        let record = process.engine.find_record(group, &key).ok().flatten();
        let mut value = Vec::new();
        if let Some(record) = &record {
            record.value.append_to(&mut value);
        }
        let length = value.len() / 8;
        let mut position = length as u64;
        if !is_whole {
            value.clear();
        }
        let mut positions = Vec::new();
        for call in &calls {
            let op = call.command.op;
            if op == CANCELLED {
                positions.push(None);
                continue;
            }
            if replaces {
                value.clear();
            }
            if is_whole {
                value.extend(op.to_le_bytes());
            } else {
                put_chunk(&mut value, position, Some(&op.to_le_bytes()));
            }
            positions.push(Some(position.to_le_bytes()));
            position += 1;
        }
        KeyBatch {
            key,
            base: record.map_or(0, |record| record.version),
            length,
            positions,
            value,
            is_whole,
            calls,
        }
    }

    /// Converts the mutation to a section of an entry whose session table is `names`.
    fn written(&self, names: &[(u64, u32)], now_ms: u64) -> Result<Section<'_>, EntryError> {
        let size = Amount::ZERO;
        let expires_ms = now_ms + expiry::CLIENT_TTL_MS;
        let value = &self.value;
        let change = if self.positions.iter().all(Option::is_none) {
            Change::Keep
        } else if self.is_whole {
            Change::Set {
                value,
                size,
                expires_ms,
            }
        } else {
            Change::Patch {
                chunks: ChunkPatch::new(false, value)?,
                size,
                expires_ms,
            }
        };
        let commands = self
            .calls
            .iter()
            .zip(&self.positions)
            .map(|(call, position)| {
                let Command {
                    node,
                    incarnation,
                    request,
                    ..
                } = call.command;
                CommandRecord {
                    session: names.partition_point(|name| *name < (node, incarnation)) as u32,
                    request,
                    outcome: match position {
                        Some(position) => Outcome::Value(&position[..]),
                        None => Outcome::Rejected(&[]),
                    },
                }
            });
        Ok(Section::Mutation(Mutation {
            key: &self.key,
            base: self.base,
            load: Amount::ZERO,
            change,
            commands: commands.collect(),
        }))
    }
}

/// Makes every replica record its checksum at `index`, an entry that requested one.
fn compare(process: &Arc<Process>, group: u32, index: u64) {
    let members = process.everyone().into_iter();
    for node_index in members.filter_map(|member| member.address.parse().ok()) {
        if node_index == process.socket.node_index {
            record_checksum(process, group, index);
        } else {
            let work = move |process: &Arc<Process>| record_checksum(process, group, index);
            process.socket.send(node_index, Box::new(work));
        }
    }
}

fn record_checksum(process: &Arc<Process>, group: u32, index: u64) {
    let process = process.clone();
    drop(tokio::spawn(async move {
        if let Ok(Some(chain)) = process.engine.shard_checksum(group, index).await {
            let node_index = process.socket.node_index;
            process.record(Fact::State {
                node_index,
                group,
                index,
                chain,
            });
        }
    }));
}
