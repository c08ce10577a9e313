//! The in-memory state of a native shard's leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::machine::{Command, Op};

/// The commands that the engine delivers under one ticket.
pub struct CommandBatch {
    pub ticket: u64,
    /// The sender's preceding batch, or 0 if there is none.
    pub follows: u64,
    /// Whether another node forwarded the commands and awaits the results.
    pub is_forwarded: bool,
    pub entry: Vec<u8>,
}

/// A sender's last accepted batch and acknowledgement watermark.
pub struct Sender {
    pub incarnation: u32,
    pub last_batch: u64,
    pub settled: u64,
}

pub struct Ticket {
    pub left: usize,
    pub is_written: bool,
    /// The encoded results, if the commands came from another node.
    pub results: Option<Vec<u8>>,
}

#[derive(Clone, Copy)]
pub struct Call {
    pub ticket: u64,
    pub command: Command,
}

#[derive(Default)]
pub struct Key {
    pub waiting: VecDeque<Call>,
    pub is_in_flight: bool,
    /// By node: rejected requests, which must be resent before any later one is accepted.
    pub awaited: BTreeMap<u64, BTreeSet<u64>>,
    /// Whether to run the next command alone. Set after a refused mutation, since a later command
    /// in the batch may have caused the refusal.
    pub runs_one: bool,
}

/// The effect of a batch of commands on one key.
pub struct KeyBatch {
    pub key: [u8; 4],
    /// The version of the key that the commands ran against.
    pub base: u64,
    /// The history length in that version.
    pub length: usize,
    /// Each command's position in the history; `None` for a cancelled command.
    pub positions: Vec<Option<[u8; 8]>>,
    pub value: Vec<u8>,
    pub is_whole: bool,
    pub calls: Vec<Call>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Follower,
    /// Elected, but entries of earlier leaders are not applied yet. Commands are queued.
    Elected,
    Leader,
}

/// The leader-side state of one native shard. It exists on every replica, whatever its role.
#[derive(Default)]
pub struct Leader {
    pub group: u32,
    pub role: Role,
    pub early: Vec<CommandBatch>,
    pub senders: BTreeMap<u64, Sender>,
    pub tickets: BTreeMap<u64, Ticket>,
    pub keys: BTreeMap<u32, Key>,
    /// Mutations in flight, by proposal number.
    pub written: BTreeMap<u64, Vec<KeyBatch>>,
    pub entries: u64,
    /// The cached values of registers.
    pub registers: BTreeMap<u32, Op>,
}

impl Leader {
    /// Creates the state in the follower role.
    pub fn of(group: u32) -> Leader {
        Leader {
            group,
            ..Leader::default()
        }
    }

    /// A key's history length before its mutation in flight. Like the real runtime, the leader
    /// answers with that until it has processed the mutation's result.
    pub fn former_length(&self, key: u32) -> Option<usize> {
        let mut mutations = self.written.values().flatten();
        let mutation = mutations.find(|it| it.key == key.to_le_bytes())?;
        Some(mutation.length)
    }
}

impl Key {
    /// Whether a command overtook a rejected earlier one, and so must be resent after it.
    pub fn is_out_of_order(&mut self, command: &Command, settled: u64) -> bool {
        let Some(awaited) = self.awaited.get_mut(&command.node) else {
            return false;
        };
        awaited.retain(|request| *request >= settled);
        let is_out_of_order = awaited.first().is_some_and(|it| *it < command.request);
        if is_out_of_order {
            awaited.insert(command.request);
        } else {
            awaited.remove(&command.request);
        }
        is_out_of_order
    }

    /// Dequeues the next batch in arrival order. The batch ends where a sender's request numbers
    /// stop increasing.
    pub fn next(&mut self) -> Vec<Call> {
        let mut last = BTreeMap::new();
        let limit = if self.runs_one { 1 } else { usize::MAX };
        self.runs_one = false;
        let is_increasing = |call: &&Call| {
            let Command { node, request, .. } = call.command;
            last.insert(node, request) < Some(request)
        };
        let count = self
            .waiting
            .iter()
            .take(limit)
            .take_while(is_increasing)
            .count();
        self.waiting.drain(..count).collect()
    }
}
