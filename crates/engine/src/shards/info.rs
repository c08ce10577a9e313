//! The status that a native shard reports.

use raft_kv_state::{IdUsage, Shard, Transfer};

/// A summary of a native shard's state.
#[derive(Clone, Debug, PartialEq)]
pub struct NativeShardInfo {
    /// The first owned hash.
    pub start: u32,
    /// The exclusive end of the owned range; equal to `start` if it is empty.
    pub end: u32,
    /// The name of the shard's transfer status.
    pub status: &'static str,
    /// The range transfer in progress.
    pub transfer: Option<Transfer>,
    /// The other group of the transfer, even after it has taken over the whole range.
    pub peer: Option<u32>,
    /// The change counter at the start of an outgoing transfer.
    pub since: u64,
    /// The total number of key changes.
    pub changes: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// The latest entry timestamp (Unix ms).
    pub now_ms: u64,
    /// Keys of the owned range.
    pub keys: u64,
    /// The sum of their sizes, in the user's unit.
    pub size: f64,
    /// See [`Shard::weight`].
    pub weight: u64,
    /// See [`Shard::indexed_below`].
    pub indexed_below: Option<u32>,
    /// See [`Shard::index_version`].
    pub index_version: u32,
    /// See [`Shard::declared_indexes`].
    pub declared_indexes: Vec<(u32, u32)>,
    /// See [`Shard::id_usage`].
    pub ids: IdUsage,
    /// See [`Shard::id_clock_ms`].
    pub id_clock_ms: u64,
    /// See [`Shard::needs_id_clock`].
    pub needs_id_clock: bool,
}

impl NativeShardInfo {
    /// Summarizes a shard at the index `applied`.
    #[must_use]
    pub fn of(shard: &Shard, applied: u64) -> Self {
        let (range, status, tally) = (shard.range(), shard.status(), shard.tally());
        Self {
            start: range.map_or(0, |range| range.start()),
            end: range.map_or(0, |range| range.end()),
            status: status.name(),
            transfer: status.transfer(),
            peer: status.peer(),
            since: status.since(),
            changes: shard.changes(),
            applied,
            now_ms: shard.now_ms(),
            keys: tally.keys,
            size: tally.size().get(),
            weight: shard.weight(),
            indexed_below: shard.indexed_below(),
            index_version: shard.index_version(),
            declared_indexes: shard.declared_indexes().collect(),
            ids: shard.id_usage(),
            id_clock_ms: shard.id_clock_ms(),
            needs_id_clock: shard.needs_id_clock(),
        }
    }
}
