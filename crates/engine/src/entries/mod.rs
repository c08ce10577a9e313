//! Encoding, batching and ordering of commands and log entries.

mod batching;
mod entry_layout;
mod frames;
mod order;
mod pacing;
mod puts;
mod sequencer;
mod shard_entries;
mod stamping;

pub(crate) use batching::{Origin, Pending, Proposal, Session};
pub(crate) use entry_layout::{STORED_HEADER_BYTES, batches, has_commands_from, is_valid_entry};
pub(crate) use frames::{
    ENTRY_HEADER_BYTES, EventWriter, Record, Records, Route, event_type, word,
};
pub(crate) use order::{
    Calls, ClosedInFlight, InFlight, LastEntries, PendingRefusals, Pipeline, key_of,
};
pub(crate) use pacing::{Pace, PacedEntry, Pacer};
pub(crate) use puts::{PutSummary, encode_answers, encode_puts};
pub(crate) use sequencer::{Arrival, Outlet, Round, Sequencer};
pub(crate) use shard_entries::{EntryLayout, ShardEntry, encode_addition, encode_removal};
pub(crate) use stamping::Stamper;
