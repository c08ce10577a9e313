//! Events sent to the host, and their encoding.

use bytes::Bytes;
use raft_kv_journal::JournalError;

use crate::entries::{EventWriter, PutSummary, event_type};
use crate::host::calls::Caller;
use crate::host::log_level::LogLevel;
use crate::shards::EntryResult;

/// The consumer of the engine's events.
pub trait StateMachineHost: Send + Sync + 'static {
    /// Asks the host to drain events. Called from any thread when the queue becomes non-empty. Must
    /// not block.
    fn wake(&self);
}

/// In a `Call` event, 1 stands for a member, and this for a client with the first role.
const FIRST_ROLE: u32 = 2;

/// Why commands were refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// This node does not lead the group.
    NotLeader = 1,
    /// There is no such group or keyspace here.
    NoSuchGroup = 2,
    /// The storage failed.
    StorageFailed = 3,
    /// The group or the engine is closed.
    Closed = 5,
    /// The client's role may not write the keyspace.
    Denied = 6,
}

/// How the storage failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// No space.
    Full = 1,
    /// Any other I/O error.
    Failed = 2,
    /// Damaged data.
    Corrupted = 3,
    /// Another process runs with this node's identity.
    Superseded = 4,
}

impl FailureKind {
    pub(crate) fn of(error: &JournalError) -> Self {
        match error {
            JournalError::Full { .. } => Self::Full,
            JournalError::Corrupted { .. } => Self::Corrupted,
            JournalError::Superseded { .. } => Self::Superseded,
            _ => Self::Failed,
        }
    }
}

/// A change in a peer's connectivity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerChange {
    Up = 1,
    Down = 2,
    Restarted = 3,
}

/// Why a connection was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamRefusal {
    OtherName = 1,
    OtherCluster = 2,
    /// An older process of a node, or a copy of one.
    OtherProcess = 3,
    Protocol = 4,
    Tls = 5,
    Other = 6,
    /// One of the two nodes was declared lost.
    Lost = 7,
}

/// An event for the host. Node-wide events are encoded with group 0. In an event about one shard,
/// `group` is the shard's id, which is its group's unless that is shared.
#[derive(Debug)]
pub(crate) enum Event {
    Entry {
        group: u32,
        index: u64,
        term: u64,
        entry: Bytes,
    },
    /// An entry without commands was applied, or all parts of a shared group's entry were reported.
    EntrySkipped {
        group: u32,
        index: u64,
    },
    LeaderChanged {
        group: u32,
        leader: u64,
        term: u64,
    },
    LeaderReady {
        group: u32,
        term: u64,
    },
    BeginSnapshot {
        group: u32,
        number: u64,
    },
    InstallSnapshot {
        group: u32,
    },
    SnapshotChunk {
        group: u32,
        chunk: Bytes,
    },
    SnapshotInstalled {
        group: u32,
    },
    CommandsRefused {
        group: u32,
        reason: Reason,
        leader: u64,
        requests: Vec<u64>,
        unknown: bool,
    },
    StorageFailed {
        kind: FailureKind,
        text: String,
    },
    /// A log message, as JSON.
    LogLine {
        level: LogLevel,
        text: String,
    },
    SnapshotMayContinue {
        group: u32,
        number: u64,
    },
    /// Storing a snapshot failed and will be retried. `None` signals recovery.
    SnapshotsFail {
        group: u32,
        failure: Option<(FailureKind, String)>,
    },
    /// A ReadIndex request completed, so the read may be served.
    ReadReady {
        group: u32,
        number: u64,
    },
    /// An unbound replica was created on this node, usually at a leader's request.
    MemberWanted {
        group: u32,
        descriptor: Bytes,
    },
    /// A node without a replica waits for the results of this entry, which was applied.
    ResultsWanted {
        group: u32,
        ticket: u64,
        entry: Bytes,
    },
    /// The leader's results for commands that this node forwarded.
    Results {
        group: u32,
        results: Bytes,
    },
    /// Commands for a native shard. The host executes them and replies with the ticket.
    Run {
        group: u32,
        ticket: u64,
        /// Another node waits for the results.
        results: bool,
        /// The preceding batch from the same sender, or 0.
        follows: u64,
        entry: Bytes,
    },
    /// An entry that the host wrote was applied.
    EntryApplied {
        group: u32,
        number: u64,
        result: EntryResult,
    },
    /// An entry of puts that this node proposed was applied.
    PutsApplied {
        group: u32,
        index: u64,
        summary: PutSummary,
    },
    /// The answers to puts that this node submitted.
    PutAnswers {
        group: u32,
        answers: Bytes,
    },
    /// An entry that the host wrote was not appended, or its outcome is unknown.
    EntryFailed {
        group: u32,
        number: u64,
        unknown: bool,
    },
    /// The host must propose the batches that the batching rule has held back.
    RoundDue {
        group: u32,
    },
    /// This node was removed from the group, and its replica was deleted.
    MemberRemoved {
        group: u32,
    },
    /// A shared group has this shard, since it opened or since an entry added it.
    ShardAdded {
        group: u32,
        shard: u32,
        descriptor: Bytes,
    },
    /// A shared group no longer has this shard.
    ShardRemoved {
        group: u32,
        shard: u32,
    },
    /// The group's later events are for the newly bound code. Earlier ones may predate a reopen.
    Bound {
        group: u32,
    },
    /// The local state is corrupt and must be rebuilt from the leader.
    StateLost {
        group: u32,
    },
    /// The group stopped after an error. The host must close and reopen it.
    GroupStopped {
        group: u32,
    },
    /// An RPC from another node's host.
    Call {
        ticket: u64,
        caller: Caller,
        body: Bytes,
    },
    /// A peer connected, disconnected or restarted.
    PeerChanged {
        node: u64,
        state: PeerChange,
        incarnation: u32,
    },
    /// A connection to or from a peer was rejected.
    StreamRefused {
        node: u64,
        reason: StreamRefusal,
        text: String,
    },
}

impl Event {
    /// Approximate encoded size in bytes.
    pub(crate) fn cost(&self) -> usize {
        match self {
            Event::Entry { entry, .. } => 28 + entry.len(),
            Event::SnapshotChunk { chunk, .. } => 16 + chunk.len(),
            Event::CommandsRefused { requests, .. } => 28 + 12 * requests.len(),
            Event::StorageFailed { text, .. } | Event::LogLine { text, .. } => 20 + text.len(),
            Event::SnapshotsFail { failure, .. } => {
                20 + failure.as_ref().map_or(0, |(_, text)| text.len())
            }
            Event::MemberWanted { descriptor, .. } => 16 + descriptor.len(),
            Event::ShardAdded { descriptor, .. } => 24 + descriptor.len(),
            Event::ResultsWanted { entry, .. } => 28 + entry.len(),
            Event::Results { results, .. } => 16 + results.len(),
            Event::PutsApplied { summary, .. } => 32 + summary.keys.len(),
            Event::PutAnswers { answers, .. } => 16 + answers.len(),
            Event::Run { entry, .. } => 36 + entry.len(),
            Event::EntryApplied { result, .. } => 40 + result.encoded.len(),
            Event::Call { body, .. } => 44 + body.len(),
            Event::StreamRefused { text, .. } => 32 + text.len(),
            _ => 28,
        }
    }

    pub(crate) fn is_log(&self) -> bool {
        matches!(self, Event::LogLine { .. })
    }

    /// The group whose state the event concerns. Refusals have none: they must survive a reopen.
    pub(crate) fn state_of(&self) -> Option<u32> {
        match self {
            Event::Entry { group, .. }
            | Event::EntrySkipped { group, .. }
            | Event::LeaderChanged { group, .. }
            | Event::LeaderReady { group, .. }
            | Event::BeginSnapshot { group, .. }
            | Event::InstallSnapshot { group }
            | Event::SnapshotChunk { group, .. }
            | Event::SnapshotInstalled { group }
            | Event::StateLost { group }
            | Event::Bound { group }
            | Event::ShardAdded { group, .. }
            | Event::ShardRemoved { group, .. }
            | Event::ReadReady { group, .. }
            | Event::ResultsWanted { group, .. }
            | Event::SnapshotsFail { group, .. }
            | Event::Run { group, .. }
            | Event::EntryApplied { group, .. }
            | Event::EntryFailed { group, .. }
            | Event::PutsApplied { group, .. }
            | Event::RoundDue { group }
            | Event::SnapshotMayContinue { group, .. } => Some(*group),
            Event::CommandsRefused { .. }
            | Event::StorageFailed { .. }
            | Event::LogLine { .. }
            | Event::MemberWanted { .. }
            | Event::Results { .. }
            | Event::PutAnswers { .. }
            | Event::Call { .. }
            | Event::PeerChanged { .. }
            | Event::StreamRefused { .. }
            | Event::MemberRemoved { .. }
            | Event::GroupStopped { .. } => None,
        }
    }

    fn event_type(&self) -> u32 {
        match self {
            Event::Entry { .. } => event_type::ENTRY,
            Event::EntrySkipped { .. } => event_type::ENTRY_SKIPPED,
            Event::LeaderChanged { .. } => event_type::LEADER_CHANGED,
            Event::LeaderReady { .. } => event_type::LEADER_READY,
            Event::BeginSnapshot { .. } => event_type::BEGIN_SNAPSHOT,
            Event::InstallSnapshot { .. } => event_type::INSTALL_SNAPSHOT,
            Event::SnapshotChunk { .. } => event_type::SNAPSHOT_CHUNK,
            Event::SnapshotInstalled { .. } => event_type::SNAPSHOT_INSTALLED,
            Event::CommandsRefused { .. } => event_type::COMMANDS_REFUSED,
            Event::StorageFailed { .. } => event_type::STORAGE_FAILED,
            Event::LogLine { .. } => event_type::LOG_LINE,
            Event::SnapshotMayContinue { .. } => event_type::SNAPSHOT_MAY_CONTINUE,
            Event::SnapshotsFail { .. } => event_type::SNAPSHOTS_FAIL,
            Event::ReadReady { .. } => event_type::READ_READY,
            Event::MemberWanted { .. } => event_type::MEMBER_WANTED,
            Event::ResultsWanted { .. } => event_type::RESULTS_WANTED,
            Event::Results { .. } => event_type::RESULTS,
            Event::Run { .. } => event_type::RUN,
            Event::PutsApplied { .. } => event_type::PUTS_APPLIED,
            Event::RoundDue { .. } => event_type::ROUND_DUE,
            Event::PutAnswers { .. } => event_type::PUT_ANSWERS,
            Event::EntryApplied { .. } => event_type::ENTRY_APPLIED,
            Event::EntryFailed { .. } => event_type::ENTRY_FAILED,
            Event::MemberRemoved { .. } => event_type::MEMBER_REMOVED,
            Event::GroupStopped { .. } => event_type::GROUP_STOPPED,
            Event::StateLost { .. } => event_type::STATE_LOST,
            Event::Bound { .. } => event_type::BOUND,
            Event::ShardAdded { .. } => event_type::SHARD_ADDED,
            Event::ShardRemoved { .. } => event_type::SHARD_REMOVED,
            Event::Call { .. } => event_type::CALL,
            Event::PeerChanged { .. } => event_type::PEER_CHANGED,
            Event::StreamRefused { .. } => event_type::STREAM_REFUSED,
        }
    }

    fn group(&self) -> u32 {
        match self {
            Event::CommandsRefused { group, .. }
            | Event::MemberWanted { group, .. }
            | Event::Results { group, .. }
            | Event::PutAnswers { group, .. }
            | Event::MemberRemoved { group }
            | Event::GroupStopped { group } => *group,
            other => other.state_of().unwrap_or(0),
        }
    }

    /// Appends the encoded event.
    pub(crate) fn write(&self, into: &mut Vec<u8>) {
        let mut writer = EventWriter::begin(into, self.event_type(), self.group());
        match self {
            Event::Entry {
                index, term, entry, ..
            } => {
                writer.number(*index);
                writer.number(*term);
                writer.bytes(entry);
            }
            Event::LeaderChanged { leader, term, .. } => {
                writer.number(*leader);
                writer.number(*term);
            }
            Event::LeaderReady { term: number, .. }
            | Event::EntrySkipped { index: number, .. }
            | Event::BeginSnapshot { number, .. }
            | Event::ReadReady { number, .. }
            | Event::SnapshotMayContinue { number, .. } => writer.number(*number),
            Event::InstallSnapshot { .. }
            | Event::SnapshotInstalled { .. }
            | Event::MemberRemoved { .. }
            | Event::StateLost { .. }
            | Event::Bound { .. }
            | Event::RoundDue { .. }
            | Event::GroupStopped { .. } => {}
            Event::ResultsWanted { ticket, entry, .. } => {
                writer.number(*ticket);
                writer.word(entry.len() as u32);
                writer.word(0);
                writer.bytes(entry);
            }
            Event::Results { results: bytes, .. }
            | Event::PutAnswers { answers: bytes, .. }
            | Event::SnapshotChunk { chunk: bytes, .. }
            | Event::MemberWanted {
                descriptor: bytes, ..
            } => write_sized(&mut writer, bytes),
            Event::CommandsRefused {
                reason,
                leader,
                requests,
                unknown,
                ..
            } => {
                writer.word(*reason as u32);
                writer.word(requests.len() as u32);
                writer.number(*leader);
                requests.iter().for_each(|request| writer.number(*request));
                (0..requests.len()).for_each(|_| writer.word(u32::from(*unknown)));
            }
            Event::Run { .. }
            | Event::EntryApplied { .. }
            | Event::EntryFailed { .. }
            | Event::PutsApplied { .. }
            | Event::ShardAdded { .. }
            | Event::ShardRemoved { .. } => write_shard_event(self, &mut writer),
            Event::Call { .. } | Event::PeerChanged { .. } | Event::StreamRefused { .. } => {
                write_peer_event(self, &mut writer);
            }
            Event::StorageFailed { kind, text } => write_text(&mut writer, *kind as u32, text),
            Event::SnapshotsFail { failure, .. } => {
                let (kind, text) = failure
                    .as_ref()
                    .map_or((0, ""), |(kind, text)| (*kind as u32, text));
                write_text(&mut writer, kind, text);
            }
            Event::LogLine { level, text } => write_text(&mut writer, *level as u32, text),
        }
        writer.end();
    }
}

fn write_text(writer: &mut EventWriter<'_>, kind: u32, text: &str) {
    writer.word(kind);
    write_sized(writer, text.as_bytes());
}

fn write_sized(writer: &mut EventWriter<'_>, bytes: &[u8]) {
    writer.word(bytes.len() as u32);
    writer.bytes(bytes);
}

fn write_shard_event(event: &Event, writer: &mut EventWriter<'_>) {
    match event {
        Event::Run {
            ticket,
            results,
            follows,
            entry,
            ..
        } => {
            writer.number(*ticket);
            writer.number(*follows);
            writer.word(u32::from(*results));
            writer.word(entry.len() as u32);
            writer.bytes(entry);
        }
        Event::PutsApplied { index, summary, .. } => {
            writer.number(*index);
            writer.word(summary.bytes);
            writer.word(summary.local);
            write_sized(writer, &summary.keys);
        }
        Event::EntryApplied { number, result, .. } => {
            writer.number(*number);
            writer.number(result.index);
            writer.number(result.since);
            writer.word(result.encoded.len() as u32);
            writer.bytes(&result.encoded);
        }
        Event::ShardAdded {
            shard, descriptor, ..
        } => {
            writer.word(*shard);
            write_sized(writer, descriptor);
        }
        Event::ShardRemoved { shard, .. } => writer.word(*shard),
        Event::EntryFailed {
            number, unknown, ..
        } => {
            writer.number(*number);
            writer.word(u32::from(*unknown));
        }
        _ => {}
    }
}

fn write_peer_event(event: &Event, writer: &mut EventWriter<'_>) {
    match event {
        Event::Call {
            ticket,
            caller,
            body,
        } => {
            writer.number(*ticket);
            writer.number(caller.node);
            writer.word(caller.incarnation as u32);
            let role = caller.role.map(|index| FIRST_ROLE + index as u32);
            writer.word(role.unwrap_or(caller.member.into()));
            writer.word(body.len() as u32);
            writer.bytes(body);
        }
        Event::PeerChanged {
            node,
            state,
            incarnation,
        } => {
            writer.number(*node);
            writer.word(*state as u32);
            writer.word(*incarnation);
        }
        Event::StreamRefused { node, reason, text } => {
            writer.number(*node);
            writer.word(*reason as u32);
            writer.word(text.len() as u32);
            writer.bytes(text.as_bytes());
        }
        _ => {}
    }
}
