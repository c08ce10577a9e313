//! The Raft log and hard state, stored in the journal.

pub(crate) mod codec;
pub(super) mod compaction;
pub(super) mod entry_stubs;
pub(super) mod log_store;
pub(super) mod member_record;
