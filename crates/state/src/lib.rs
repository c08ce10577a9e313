//! The replicated state machine of one shard. Values and results are opaque bytes, and so are
//! keys, except to the ordered index.
//!
//! A shard's leader executes commands and logs their results as mutations. This crate applies those
//! entries on every replica. It runs no application code and has no access to Raft, the network or
//! a clock, so the state depends only on the applied entries.
//!
//! Invariants:
//! - **Mutations are atomic.** A mutation is accepted only if its key still has the base version,
//!   the shard owns the key, and none of its requests has a result yet.
//! - **A request takes effect at most once**, however many leaders execute it. Its result is
//!   retained until the log records the sender's acknowledgement. If its session is evicted first,
//!   the eviction fence refuses its retries.
//! - **An idempotency key is stored with its mutation,** moves with its key, and is dropped only
//!   when it is old.
//! - **A refused mutation changes no key, version, count or result.** It only marks its requests as
//!   awaiting retry.
//! - **Retries keep their order.** A request that is awaiting retry blocks later requests of the
//!   same session on the same hash.
//! - **Versions only increase**, and each change to a shard has its own.
//! - **A key has one owner.** A receiver opens a range only after the sender's handoff, with
//!   exactly the keys, results and watermarks that were handed off. Duplicate and late steps have
//!   no effect.
//! - **A transaction commits on all its shards or on none.** Only its resolve changes a locked key,
//!   and an attempt that was refused or recovered never commits.
//! - **An entry is fully decoded before it is applied.** One with an unknown mandatory section
//!   changes nothing and stops the replica.
//! - **A failed read of evicted keys poisons the state.** Later applies and snapshots fail.
//! - **A chain of incremental snapshots is equivalent to a full snapshot.**
//! - **Snapshots are canonical.** Equal states have equal bytes and checksums, whatever their
//!   history.
//!
//! `guards.rs` names the checks behind these invariants. The tests disable each in turn.
//!
//! Modules, from the top down. Each uses only those below it:
//! - `snapshot`: writes and loads snapshots, and reads evicted keys from them
//! - `shard`: the whole state: applies entries and serves reads
//! - `sessions`: request deduplication and retry ordering
//! - `ids`: idempotency keys
//! - `table`: keys and values in hash order, and the optional indexes in key or field order
//! - `entry`: the log entry format
//! - `freeing`: hands large unreachable trees to another thread
//! - `small_bytes`: compact storage for keys, values and results

mod amount;
mod encoding;
mod entry;
mod freeing;
mod guards;
mod hash_search;
mod ids;
mod legacy_tally;
mod limits;
mod sessions;
mod shard;
mod small_bytes;
mod snapshot;
mod table;
mod tally;
#[cfg(test)]
mod tests;

pub use amount::Amount;
pub use encoding::Malformed;
pub use entry::{
    Action, CHAINED_BASE, Call, Certificate, Change, ChunkPatch, Command, Commands, Decision,
    ENTRY_FORMAT, Entry, EntryError, EvictionMarks, Fence, HandedOffSegment, IndexDefinition,
    IndexSet, Mutation, NewIds, Origin, Outcome, Put, RestoredIds, RetainedRequest, Section,
    SessionFence, SessionMark, StampRange, Step, TransactionStep, Transfer, Writes, put_chunk,
};
pub use freeing::{Garbage, discard_garbage_with, free_here};
#[cfg(feature = "testing")]
pub use guards::{Guard, without};
pub use ids::{IdUsage, StoredIds};
pub use sessions::{HandoffSize, UnacknowledgedResults};
pub use shard::{
    Answer, ApplyResult, ChangeQuery, CopyBatch, Effect, ExpiryBatch, ExpiryLimits, Extent,
    HookEventQuery, HookEvents, KeyBounds, KeyChange, ListPage, ListQuery, OwnedRecords, Parked,
    Rejection, RemainingKeys, Reply, SelectedKeys, Selection, Shard, Status, TransferOutcome,
    Verdict,
};
pub use small_bytes::SmallBytes;
pub use snapshot::{
    IndexBuilder, PIECE_LENGTH, Snapshot, SnapshotError, SnapshotFile, SnapshotLoader,
};
pub use table::{
    ALARM, Direction, Lookup, NonBlockingScan, ReadMode, Record, Scan, TrackedRecord, Unreadable,
    Value, ordered_key,
};
pub use tally::Tally;
