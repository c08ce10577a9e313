//! How a shard stands, as whoever asks is told.

use raft_kv_state::{Shard, Transfer};

/// How a shard stands that is kept here.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardStanding {
    /// The first owned hash.
    pub start: u32,
    /// The hash behind the last owned one; that of the start where none is owned.
    pub end: u32,
    /// What it is in.
    pub status: &'static str,
    /// The transfer that runs here.
    pub transfer: Option<Transfer>,
    /// The group of the other shard, also of one that has everything.
    pub peer: Option<u32>,
    /// How often keys had changed when the transfer began, if it moves keys away.
    pub since: u64,
    /// How often keys have changed.
    pub changes: u64,
    /// Index of the last entry that it has.
    pub applied: u64,
    /// The latest time that an entry had, in milliseconds since 1970.
    pub now_ms: u64,
    /// Keys of the owned range.
    pub keys: u64,
    /// The sum of their sizes, in the user's unit.
    pub size: f64,
}

impl ShardStanding {
    /// How a shard stands that has everything up to the entry `applied`.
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
        }
    }
}
