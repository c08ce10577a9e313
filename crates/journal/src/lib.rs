//! The durable home of every Raft group of a node: log entries, votes, committed marks, group
//! descriptors and snapshot marks, and of the node's own identity.
//!
//! All groups share one log of *rounds*. A round holds what waited in all groups when the one
//! writing thread was free; it is made durable by one flush, and only then are its completions
//! called (group commit). Snapshots are files beside the rounds.
//!
//! Promises:
//! - What a completion acknowledged with `Ok` is there after a crash of process or machine
//!   ([`Durability::Fsync`]), in the order in which it was given.
//! - Every byte read back was checked. What is damaged or missing is [`JournalError::Corrupted`],
//!   never skipped in silence.
//! - The first error of the storage is final: it is given to every waiting and every later
//!   completion, and a failed flush is never retried.
//!
//! May not: know anything of Raft beyond these names. Entries, votes and marks are opaque bytes.
//!
//! Its rooms, from the top down; each uses only those below it:
//! - `journal`: the journal as a whole: opening, identity, groups, statistics, closing
//! - `group_log`: the log of one group, and its snapshots while they are written
//! - `running`: an open journal: its threads, and how they end with the last handle
//! - `help`: rounds that a caller writes itself, with the writing thread left asleep
//! - `options`: how a journal is opened
//! - `simulated`: for tests: a disk that fails on demand, and writers without a thread
//! - `writing`: the writer and its threads, and what they share with callers
//! - `recovery`: makes the book anew of what is stored, and checks all of it
//! - `store`: where rounds and snapshots are kept: on disk or in memory
//! - `book`: what the journal holds in memory, and every change to it
//! - `format`: how everything is written: records, the chunks of rounds, the files of snapshots

mod book;
mod clock;
mod error;
mod format;
mod group_log;
mod help;
mod journal;
mod limits;
mod options;
mod recovery;
mod running;
#[cfg(any(test, feature = "testing"))]
mod simulated;
mod statistics;
mod store;
mod writing;

pub use book::GroupState;
pub use error::{Completion, JournalError};
pub use format::SnapshotInfo;
pub use group_log::{GroupLog, SnapshotFileWriter};
pub use help::Helper;
pub use journal::Journal;
pub use limits::{SNAPSHOT_PIECE_BYTES_MAX, UNWRITTEN_BYTES_MAX};
pub use options::{Durability, JournalOptions, Location};
#[cfg(any(test, feature = "testing"))]
pub use simulated::{SimulatedDisk, WriterStep};
pub use statistics::{Backlog, JournalStatistics};
pub use store::{OpenSnapshot, SnapshotFileReader, SnapshotPieces};

#[cfg(test)]
mod tests;
