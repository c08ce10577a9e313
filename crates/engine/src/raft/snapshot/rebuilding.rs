//! Rebuilds a diverged or lost shard from the leader's state. The state is streamed to a file,
//! loaded into memory if it fits, and brought up to date from the log.

use std::io;

use raft_kv_journal::JournalError;

use crate::error::io_error;
use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::snapshot::chain::journal_error;
use crate::raft::snapshot::eviction::catch_up;
use crate::raft::snapshot::shard_files::read_whole;

impl Replica {
    /// Stores a piece of the leader's state. `is_first` discards earlier pieces. May block on disk.
    pub(crate) fn add_to_rebuild(
        &self,
        shard: &ShardReplica,
        piece: &[u8],
        is_first: bool,
    ) -> Result<(), JournalError> {
        let before = shard.copy.lock().take().filter(|_| !is_first);
        let writer = match before {
            Some(writer) => Ok(writer),
            None if is_first && self.snapshots.backoff.active_until().is_none() => {
                shard.chain.log.begin_snapshot()
            }
            None => {
                let what = "the replica cannot accept the leader's state right now".into();
                return Err(JournalError::Failed { what });
            }
        };
        let writer = writer.and_then(|mut writer| writer.write(piece).map(|()| writer));
        let writer = writer.inspect_err(|error| {
            self.snapshot_failed(&io_error(error.clone()));
        })?;
        let mut copy = shard.copy.lock();
        if shard.native.awaits_rebuild() {
            *copy = Some(writer);
        }
        Ok(())
    }

    /// Installs the received state, which the leader had at `index`. On `false`, fetch a newer one.
    /// May block on disk.
    pub(crate) fn rebuild(&self, shard: &ShardReplica, index: u64) -> io::Result<bool> {
        let Some(writer) = shard.copy.lock().take() else {
            return Ok(false);
        };
        let bytes = writer.bytes();
        let file = writer.read_back().map_err(io_error);
        let read = file.and_then(|file| read_whole(self, shard, file, bytes));
        let (mut state, _reservation) = match read {
            Err(error) if journal_error(&error).is_some() => {
                self.snapshot_failed(&error);
                return Ok(false);
            }
            read => read?,
        };
        let rebuilt = catch_up(self, shard, &mut state, index)
            .and_then(|replay_remainder| shard.native.rebuild(index, state, replay_remainder));
        // Usually a snapshot from the leader has replaced the log.
        Ok(rebuilt.unwrap_or_else(|error| {
            tracing::info!(group = shard.id, %error, "retrying the rebuild from the leader");
            false
        }))
    }
}

impl ShardReplica {
    /// Leaves rebuild mode and discards any partial state.
    pub(crate) fn end_rebuild(&self) {
        self.native.end_rebuild();
        self.copy.lock().take();
    }
}
