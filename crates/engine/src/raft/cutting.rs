//! Where a leader cuts its log behind a snapshot. A member that lacks anything before needs the whole snapshot, so
//! what it lacks stays, unless that is too much.
//!
//! By itself openraft keeps nothing for a member that is being sent a snapshot, which then needs one after the other
//! while the group is busy. And it keeps everything for one that is being sent entries, however slow that is.

use std::collections::BTreeMap;

use crate::limits::{KEPT_LOG_BYTES_MIN, SNAPSHOT_LOG_PART};
use crate::raft::replica::Replica;
use crate::raft::types::LogId;
use crate::shards::KeptShard;

impl Replica {
    /// The last entry that may go, now that a snapshot has all up to `last`. Members that lack too much get no more entries.
    pub(super) fn cut(&self, last: Option<LogId>) -> Option<LogId> {
        if self.shard.as_ref().is_some_and(KeptShard::awaits_rebuild) {
            // The leader's state is to take in what the log has.
            return None;
        }
        let mut replicated = BTreeMap::new();
        self.tell(|listener| replicated = listener.replicated());
        let snapshot = self.log.state().snapshot.map_or(0, |info| info.all_bytes());
        let mut least = last;
        for (node, has) in replicated.into_iter().filter(|(_, has)| *has < last) {
            let kept = if self.follower(node, |it| it.is_silent) {
                snapshot / SNAPSHOT_LOG_PART
            } else {
                // Who gets a snapshot more slowly than as much is written would not catch up by the log either.
                snapshot.max(KEPT_LOG_BYTES_MIN)
            };
            if self.log.bytes_behind(has.map_or(0, |it| it.index)) < kept {
                least = least.min(has);
            } else if let Some(stream) = self.follower(node, |it| it.stream.take()) {
                stream.abort();
            }
        }
        if self.shard.is_some() { least } else { last }
    }
}
