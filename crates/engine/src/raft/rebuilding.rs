//! A member whose shard has another state than its leader's, or none, takes the leader's over. That is written into a
//! file as it comes, where its keys rest unless memory has room for them, and takes in what the log has got since.

use std::io;

use raft_kv_journal::JournalError;

use crate::error::io_error;
use crate::raft::replica::Replica;
use crate::raft::resting::catch_up;
use crate::raft::shard_snapshot::read_whole;
use crate::raft::snapshot_failures::journal_error;

impl Replica {
    /// Keeps a piece of the leader's state; may wait for the disk. The first one takes the place of all before.
    pub(crate) fn add_to_rebuild(&self, piece: &[u8], is_first: bool) -> Result<(), JournalError> {
        let before = self.snapshots.copy.lock().take().filter(|_| !is_first);
        let writer = match before {
            Some(writer) => Ok(writer),
            None if is_first && self.snapshots.pauses.pausing_until().is_none() => {
                self.log.begin_snapshot()
            }
            None => {
                let what = "the leader's state is not taken just now".into();
                return Err(JournalError::Failed { what });
            }
        };
        let writer = writer.and_then(|mut writer| writer.write(piece).map(|()| writer));
        let writer = writer.inspect_err(|error| {
            self.snapshot_failed(&io_error(error.clone()));
        })?;
        let mut copy = self.snapshots.copy.lock();
        if self.shard.as_ref().is_some_and(|it| it.awaits_rebuild()) {
            *copy = Some(writer);
        }
        Ok(())
    }

    /// Puts the state of these pieces, which was the leader's behind the entry at `index`, in place of this
    /// member's; may wait for the disk. `false`: another one is to be asked for.
    pub(crate) fn rebuild(&self, index: u64) -> io::Result<bool> {
        let (Some(shard), Some(writer)) = (&self.shard, self.snapshots.copy.lock().take()) else {
            return Ok(false);
        };
        let bytes = writer.bytes();
        let file = writer.read_back().map_err(io_error);
        let (mut state, _room) = match file.and_then(|file| read_whole(shard, file, bytes)) {
            Err(error) if journal_error(&error).is_some() => {
                self.snapshot_failed(&error);
                return Ok(false);
            }
            read => read?,
        };
        let rebuilt = catch_up(&self.log, shard, &mut state, index + 1)
            .and_then(|follow_rest| shard.rebuild(index, state, follow_rest));
        // Mostly the log has given way to a snapshot from the leader.
        Ok(rebuilt.unwrap_or_else(|error| {
            tracing::info!(group = self.id, %error, "the leader's state is asked for again");
            false
        }))
    }

    /// No state of the leader's is waited for any more.
    pub(crate) fn end_rebuild(&self) {
        if let Some(shard) = &self.shard {
            shard.end_rebuild();
        }
        self.snapshots.copy.lock().take();
    }
}
