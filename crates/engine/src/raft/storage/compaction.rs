//! Chooses the log compaction point, retaining a bounded amount for lagging followers.
//!
//! By default, openraft retains nothing for a follower that is receiving a snapshot, so in a busy
//! group it would need one snapshot after another. It also retains everything for a follower that
//! is receiving entries, however slowly.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::limits::SNAPSHOT_LOG_DIVISOR;
use crate::raft::replica::Replica;
use crate::raft::types::LogId;

/// For responsive followers, a leader retains the larger of this and the snapshot's size.
const RETAINED_LOG_BYTES_MIN: u64 = 32 * 1024 * 1024;

impl Replica {
    /// The last entry to purge, given a snapshot up to `last`. Aborts replication to followers that
    /// are too far behind.
    pub(in crate::raft) fn compaction_point(&self, last: Option<LogId>) -> Option<LogId> {
        if self
            .all_shards()
            .iter()
            .any(|it| it.native.rebuild_needs_log())
        {
            // The rebuild must replay the log onto the leader's state.
            return None;
        }
        let mut replicated = BTreeMap::new();
        self.notify(|listener| replicated = listener.replicated());
        let snapshot = self.stored_bytes();
        let erased_up_to = self.snapshots.erased_up_to.load(Ordering::SeqCst);
        let mut least = last;
        for (node, matching) in replicated
            .into_iter()
            .filter(|(_, matching)| *matching < last)
        {
            let retained = if self.follower(node, |it| it.is_silent) {
                snapshot / SNAPSHOT_LOG_DIVISOR
            } else {
                // If the log outgrows the snapshot during its transfer, the follower could not
                // catch up anyway.
                snapshot.max(RETAINED_LOG_BYTES_MIN)
            };
            let index = matching.map_or(0, |it| it.index);
            if index >= erased_up_to && self.log.bytes_after(index) < retained {
                least = least.min(matching);
            } else if let Some(stream) = self.follower(node, |it| it.stream.take()) {
                stream.abort();
            }
        }
        if self.shards.is_some() { least } else { last }
    }
}
