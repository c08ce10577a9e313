//! The directory format that a native shard's data needs.

use raft_kv_journal::{GroupLog, JournalError};
use raft_kv_state::FormatLevel;

/// Raises the directory format so that it may hold a shard's data of this level. Blocks on the disk.
pub(in crate::raft) fn allow_format(
    log: &GroupLog,
    level: FormatLevel,
) -> Result<(), JournalError> {
    match level {
        FormatLevel::Base => Ok(()),
        FormatLevel::Extended => log.allow_extended_shards(),
        FormatLevel::Transactional => log.allow_transactions(),
    }
}
