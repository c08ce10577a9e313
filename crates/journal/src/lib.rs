//! The write-ahead log shared by all Raft groups of a node.
//!
//! It stores each group's entries, vote, committed mark (last committed log id), descriptor and
//! snapshot metadata, and the node's identity. Changes from all groups are collected into a
//! *batch*, which one sync makes durable before its completions run (group commit). Snapshots are
//! separate files. The crate's README describes the storage layout.
//!
//! Guarantees:
//! - With [`Durability::Fsync`], acknowledged changes survive a process or machine crash, in
//!   submission order.
//! - Log reads and sequential snapshot reads verify checksums. Damaged or missing data is reported
//!   as [`JournalError::Corrupted`], never skipped.
//! - The first storage error is final. All pending and later completions receive it, and a failed
//!   sync is never retried.
//!
//! The crate contains no Raft logic: entries, votes and marks are opaque bytes.
//!
//! Modules, from the top down; each depends only on those below it:
//! - `journal`: the entry point: open, close, identity, groups and statistics
//! - `group_log`: the per-group log and snapshot writer
//! - `running`: thread startup and shutdown
//! - `inline`: inline writes on the caller's thread
//! - `options`: configuration
//! - `simulated`: a fault-injecting disk and a threadless writer, for tests
//! - `writing`: the writer, background draining, garbage collection and erasure
//! - `recovery`: verifies the log and rebuilds the index
//! - `store`: storage for batches and snapshots, on disk or in memory
//! - `index`: the in-memory index and pending batches
//! - `format`: encodings of records, chunks and snapshot files

mod clock;
mod error;
mod format;
mod group_log;
mod index;
mod inline;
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

pub use error::{Completion, JournalError};
pub use format::SnapshotInfo;
pub use group_log::{GroupLog, SnapshotFileWriter};
pub use index::GroupState;
pub use inline::InlineWriter;
pub use journal::Journal;
pub use limits::{SNAPSHOT_PIECE_BYTES_MAX, UNWRITTEN_BYTES_MAX};
pub use options::{Durability, JournalOptions, Location};
#[cfg(any(test, feature = "testing"))]
pub use simulated::{SimulatedDisk, WriterStep};
pub use statistics::{Backlog, JournalStatistics};
pub use store::{OpenSnapshot, SnapshotFileReader, SnapshotPieces};

#[cfg(test)]
mod tests;
