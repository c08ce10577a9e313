//! The leader of a group whose state the engine keeps: runs commands on committed values, and writes
//! what came of them, as `ts/leader/` does.
//!
//! A command adds itself to its key's list; its result is its place there. While a line of a key is
//! on its way through the log, further commands on the key wait; then they run together. Who does not
//! lead any more gives back all tickets.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use raft_kv_engine::Ran;
use raft_kv_state::{
    Amount, Change, Command as Outcoming, Entry, EntryError, Line as Written, Outcome, Pieces,
    Section, SessionMark, put_piece,
};

use crate::facts::Fact;
use crate::kept::callers;
use crate::kept::led::{Call, Leader, Line, Run, Sender, Standing, Ticket};
use crate::kept::lives::{self, Lives};
use crate::kept::told::{Answer, Told};
use crate::machine::{Command, WITHDRAWN, commands_of, number, word};
use crate::process::Process;

/// One in so many entries asks for checksums, and one in so many writes values as a whole.
const CHECK_EVERY: u64 = 8;
const WHOLE_EVERY: u64 = 5;

/// What stands for "send it again" among the results that go to another node.
const AGAIN: u64 = u64::MAX;

/// Takes an event about commands, or about who leads.
pub fn take(process: &Arc<Process>, group: u32, event: &[u8]) {
    let mut leaders = process.groups.leaders.lock();
    let Some(leader) = leaders.get_mut(&group) else {
        if word(event, 4) == 23 {
            process.engine.ran(number(event, 12), Ran::NotRun);
        }
        return;
    };
    match word(event, 4) {
        2 => leader.follow(process, number(event, 12) == process.node),
        3 => leader.lead(process),
        23 => leader.take_run(
            process,
            Run {
                ticket: number(event, 12),
                follows: number(event, 20),
                is_foreign: word(event, 28) == 1,
                entry: event[36..36 + word(event, 32) as usize].to_vec(),
            },
        ),
        24 => {
            let told = &event[40..40 + word(event, 36) as usize];
            leader.taken(process, number(event, 12), told);
        }
        // What else is on its way may be in vain as well.
        _ => leader.give_up(process),
    }
}

/// Hands over what came of the commands since this was last called.
pub fn flush(process: &Arc<Process>) {
    for leader in process.groups.leaders.lock().values_mut() {
        leader.flush(process);
    }
}

/// What another node's leader gave for commands of this one.
pub fn take_results(process: &Arc<Process>, results: &[u8]) {
    for result in results.chunks_exact(16) {
        let place = Some(number(result, 8)).filter(|place| *place != AGAIN);
        callers::answered(process, number(result, 0), place);
    }
}

impl Leader {
    fn follow(&mut self, process: &Arc<Process>, is_elected: bool) {
        if is_elected {
            self.standing = Standing::Elected;
            return;
        }
        self.standing = Standing::Follows;
        self.give_up(process);
        for run in std::mem::take(&mut self.early) {
            process.engine.ran(run.ticket, Ran::NotRun);
        }
    }

    fn lead(&mut self, process: &Arc<Process>) {
        self.standing = Standing::Leads;
        for run in std::mem::take(&mut self.early) {
            self.take_run(process, run);
        }
    }

    fn take_run(&mut self, process: &Arc<Process>, run: Run) {
        if self.standing == Standing::Elected {
            return self.early.push(run);
        }
        if self.standing == Standing::Follows || !self.is_next(&run) {
            process.engine.ran(run.ticket, Ran::NotRun);
            return;
        }
        let commands = commands_of(&run.entry);
        let ticket = Ticket {
            left: commands.len(),
            is_written: false,
            results: run.is_foreign.then(Vec::new),
        };
        self.tickets.insert(run.ticket, ticket);
        for command in commands {
            self.wait(
                process,
                Call {
                    ticket: run.ticket,
                    command,
                },
            );
        }
    }

    fn wait(&mut self, process: &Arc<Process>, call: Call) {
        let command = &call.command;
        let sender = self.senders.get(&command.node);
        let settled = sender.map_or(0, |sender| sender.settled);
        let key = self.keys.entry(command.key).or_default();
        if key.is_early(command, settled) {
            self.settled(process, &call, None);
        } else {
            key.waiting.push_back(call);
        }
    }

    /// Whether the commands follow what was taken here last: else those come again first.
    fn is_next(&mut self, run: &Run) -> bool {
        // The head of the entry's first batch.
        let batch = &run.entry[24..];
        let (node, incarnation) = (number(batch, 4), word(batch, 12));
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

    /// Writes one entry with a line for each key on which something waits and nothing is on its way.
    fn flush(&mut self, process: &Arc<Process>) {
        let is_whole = self.entries.is_multiple_of(WHOLE_EVERY);
        let ready = self.keys.iter_mut();
        let ready = ready.filter(|(_, key)| !key.is_on_its_way && !key.waiting.is_empty());
        let lines = ready.map(|(key, it)| {
            it.is_on_its_way = true;
            Line::run(process, self.group, *key, it.next(), is_whole)
        });
        let lines: Vec<Line> = lines.collect();
        if lines.is_empty() {
            return;
        }
        self.entries += 1;
        let calls = lines.iter().flat_map(|line| &line.calls);
        for call in calls {
            if let Some(ticket) = self.tickets.get_mut(&call.ticket) {
                ticket.is_written = true;
            }
        }
        match self.entry(process, &lines) {
            Ok(entry) => process.engine.propose(self.group, self.entries, &entry),
            Err(error) => {
                let what = format!("group {}: an entry cannot be written: {error}", self.group);
                process.tell(Fact::Wrong { what });
            }
        }
        self.written.insert(self.entries, lines);
        lives::end(process, self.group);
    }

    fn entry(&self, process: &Process, lines: &[Line]) -> Result<Vec<u8>, EntryError> {
        let commands = || lines.iter().flat_map(|line| &line.calls);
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
                settled: sender.map_or(0, |sender| sender.settled),
            }
        });
        let now_ms = process.engine.group_time_ms(self.group).unwrap_or(0.0) as u64;
        let lives = Lives::behind(process, self.group, lines, now_ms);
        let written = lines.iter().map(|line| line.written(&names, now_ms));
        let mut sections = written.collect::<Result<Vec<_>, _>>()?;
        sections.extend(lives.sections(self.entries));
        if self.entries.is_multiple_of(CHECK_EVERY) {
            sections.push(Section::Check);
        }
        let entry = Entry {
            leader: process.node,
            now_ms,
            sessions: sessions.collect(),
            sections,
        };
        entry.encode()
    }

    /// An entry was applied. Lines of which nothing is told were taken.
    fn taken(&mut self, process: &Arc<Process>, entry: u64, told: &[u8]) {
        let Some(mut told) = Told::read(told) else {
            let what = format!(
                "group {}: what is told of an entry is not whole",
                self.group
            );
            return process.tell(Fact::Wrong { what });
        };
        if let Some(index) = told.checked {
            compare(process, self.group, index);
        }
        let lines = self.written.remove(&entry).unwrap_or_default();
        for (at, line) in lines.into_iter().enumerate() {
            let key = self.keys.entry(u32::from_le_bytes(line.key)).or_default();
            key.is_on_its_way = false;
            match told.refused.remove(&(at as u64)) {
                Some(answers) => self.refused(process, line, &answers),
                None => {
                    for (call, place) in line.calls.iter().zip(&line.places) {
                        self.settled(process, call, place.map(u64::from_le_bytes));
                    }
                }
            }
        }
    }

    fn refused(&mut self, process: &Arc<Process>, line: Line, answers: &[Answer]) {
        let mut again = VecDeque::new();
        let mut turned: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
        for (call, answer) in line.calls.into_iter().zip(answers) {
            let Command { node, request, .. } = call.command;
            match answer {
                Answer::Known(place) => self.settled(process, &call, Some(*place)),
                Answer::Withdrawn => self.settled(process, &call, None),
                Answer::RunAgain if !turned.contains_key(&node) => again.push_back(call),
                // The shard would not have what was called behind it either.
                Answer::RunAgain | Answer::SendAgain => {
                    turned.entry(node).or_default().insert(request);
                    self.settled(process, &call, None);
                }
            }
        }
        let key = self.keys.entry(u32::from_le_bytes(line.key)).or_default();
        key.runs_one = !again.is_empty();
        for (node, mut requests) in turned {
            key.awaited.entry(node).or_default().append(&mut requests);
        }
        let waiting = std::mem::replace(&mut key.waiting, again);
        for call in waiting {
            self.wait(process, call);
        }
    }

    /// A command has its place, or is to be sent again.
    fn settled(&mut self, process: &Arc<Process>, call: &Call, place: Option<u64>) {
        let Some(ticket) = self.tickets.get_mut(&call.ticket) else {
            return;
        };
        let request = call.command.request;
        match &mut ticket.results {
            Some(results) => {
                results.extend(request.to_le_bytes());
                results.extend(place.unwrap_or(AGAIN).to_le_bytes());
            }
            None => callers::answered(process, request, place),
        }
        ticket.left -= 1;
        if ticket.left == 0 {
            let results = ticket.results.take().unwrap_or_default();
            self.tickets.remove(&call.ticket);
            process.engine.ran(call.ticket, Ran::Done(results.into()));
        }
    }

    /// Gives back all that has no outcome.
    fn give_up(&mut self, process: &Arc<Process>) {
        self.senders.clear();
        self.keys.clear();
        self.written.clear();
        for (number, ticket) in std::mem::take(&mut self.tickets) {
            let ran = if ticket.is_written {
                Ran::Unknown
            } else {
                Ran::NotRun
            };
            process.engine.ran(number, ran);
        }
    }
}

impl Line {
    fn run(process: &Process, group: u32, key: u32, calls: Vec<Call>, is_whole: bool) -> Line {
        let key = key.to_le_bytes();
        let record = process.engine.find_record(group, &key).ok().flatten();
        let mut value = Vec::new();
        if let Some(record) = &record {
            record.value.append_to(&mut value);
        }
        let mut place = value.len() as u64 / 8;
        if !is_whole {
            value.clear();
        }
        let mut places = Vec::new();
        for call in &calls {
            let op = call.command.op;
            if op == WITHDRAWN {
                places.push(None);
                continue;
            }
            if is_whole {
                value.extend(op.to_le_bytes());
            } else {
                put_piece(&mut value, place, Some(&op.to_le_bytes()));
            }
            places.push(Some(place.to_le_bytes()));
            place += 1;
        }
        Line {
            key,
            base: record.map_or(0, |record| record.version),
            places,
            value,
            is_whole,
            calls,
        }
    }

    /// The line as an entry has it that names these sessions.
    fn written(&self, names: &[(u64, u32)], now_ms: u64) -> Result<Section<'_>, EntryError> {
        let size = Amount::ZERO;
        let ends_ms = now_ms + lives::LONG_MS;
        let value = &self.value;
        let change = if self.places.iter().all(Option::is_none) {
            Change::Keep
        } else if self.is_whole {
            Change::Set {
                value,
                size,
                ends_ms,
            }
        } else {
            Change::Part {
                pieces: Pieces::new(false, value)?,
                size,
                ends_ms,
            }
        };
        let commands = self.calls.iter().zip(&self.places).map(|(call, place)| {
            let Command {
                node,
                incarnation,
                request,
                ..
            } = call.command;
            Outcoming {
                session: names.partition_point(|name| *name < (node, incarnation)) as u32,
                request,
                outcome: match place {
                    Some(place) => Outcome::Value(&place[..]),
                    None => Outcome::Rejected(&[]),
                },
            }
        });
        Ok(Section::Line(Written {
            key: &self.key,
            base: self.base,
            load: Amount::ZERO,
            change,
            commands: commands.collect(),
        }))
    }
}

/// Has every member tell the checksum of its state behind an entry that asked for it.
fn compare(process: &Arc<Process>, group: u32, index: u64) {
    let places = process.everyone().into_iter();
    for place in places.filter_map(|member| member.address.parse().ok()) {
        if place == process.way.place {
            tell_checksum(process, group, index);
        } else {
            let work = move |process: &Arc<Process>| tell_checksum(process, group, index);
            process.way.send(place, Box::new(work));
        }
    }
}

fn tell_checksum(process: &Arc<Process>, group: u32, index: u64) {
    let process = process.clone();
    drop(tokio::spawn(async move {
        if let Ok(Some(chain)) = process.engine.shard_checksum(group, index).await {
            let place = process.way.place;
            process.tell(Fact::State {
                place,
                group,
                index,
                chain,
            });
        }
    }));
}
