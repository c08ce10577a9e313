//! The observations that invariants check: events in processes, and samples of their logs.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::clock::Time;
use crate::machine::Op;
use crate::network::NodeIndex;

/// A summary of one log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEntry {
    pub index: u64,
    /// Term and node of the proposing leader. In openraft two nodes can lead in the same term, in
    /// increasing order of node id.
    pub leader: (u64, u64),
    /// Hash of the payload.
    pub hash: u64,
    /// Whether the entry has no payload for the state machine.
    pub is_noop: bool,
}

/// A sample of one replica's log.
#[derive(Clone, Debug)]
pub struct Log {
    pub node_index: NodeIndex,
    pub node: u64,
    /// The node's boot count.
    pub boot: u32,
    pub group: u32,
    /// The term of the replica's vote.
    pub term: u64,
    /// The leadership term, if this replica is the leader.
    pub leads: Option<u64>,
    /// Index of the last purged entry, initially 0.
    pub purged: u64,
    /// All entries after `purged`.
    pub entries: Vec<LogEntry>,
}

/// How a read was served.
#[derive(Clone, Copy, Debug)]
pub enum ReadPath {
    /// By the leader, after a quorum round trip.
    Confirmed,
    /// By the leader, under its lease.
    LeaderLease,
    /// By a follower, under a read lease.
    ReadLease,
    /// From the cache of a holder without a replica.
    ClientLease,
}

/// One observation.
#[derive(Clone, Debug)]
pub enum Fact {
    /// A replica became leader.
    BecameLeader {
        node_index: NodeIndex,
        node: u64,
        boot: u32,
        group: u32,
        term: u64,
    },
    /// An entry was applied on a replica whose vote has `known_term`. `ops` is empty for native
    /// shards, whose entries are not delivered to the host.
    Applied {
        group: u32,
        index: u64,
        term: u64,
        known_term: u64,
        hash: u64,
        ops: Vec<(u32, Op)>,
    },
    /// A no-op entry was applied.
    NoopApplied { group: u32, index: u64 },
    /// A replica's state hash after an entry.
    State {
        node_index: NodeIndex,
        group: u32,
        index: u64,
        chain: u64,
    },
    /// A client submitted a command.
    Invoked {
        op: Op,
        process: (NodeIndex, u32),
        group: u32,
        key: u32,
    },
    /// The client learned that the command took effect. On native shards the result includes the
    /// command's position in its key's history.
    Acknowledged { op: Op, position: Option<usize> },
    /// The client timed out with an unknown outcome.
    TimedOut { op: Op },
    /// The client learned that the command will never take effect.
    Refused { op: Op },
    /// A client started a read.
    ReadBegun { read: u64, group: u32, key: u32 },
    /// A read returned a history of `length` commands, ending with `last`.
    Read {
        read: u64,
        node_index: NodeIndex,
        length: usize,
        last: Option<Op>,
        path: ReadPath,
    },
    /// A write to a register was acknowledged.
    RegisterWritten { group: u32, key: u32, op: Op },
    /// The leader read this write from a register, or 0.
    RegisterRead { group: u32, key: u32, op: Op },
    /// A native shard's leader showed its time.
    ShardTime { group: u32, term: u64, time_ms: f64 },
    /// A follower read under a lease with this horizon.
    Horizon { group: u32, term: u64, time_ms: f64 },
    /// A log was sampled.
    Log(Log),
    /// A node is fully isolated and no messages to it are still in flight.
    Isolated { node_index: NodeIndex },
    /// An isolated node was reconnected.
    Reconnected { node_index: NodeIndex },
    /// A process detected a protocol violation.
    Violation { message: String },
}

/// Facts in recording order. Timestamps from different processes may be out of order.
pub type SharedFacts = Arc<Mutex<Vec<(Time, Fact)>>>;
