//! A replica's snapshot state, and the policy for when to write one.

use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use raft_kv_journal::{SnapshotFileWriter, SnapshotInfo};
use raft_kv_state::IndexBuilder;

use crate::limits::SNAPSHOT_LOG_DIVISOR;
use crate::raft::snapshot::backoff::SnapshotBackoff;
use crate::raft::snapshot::bundle::Bundle;
use crate::raft::snapshot::progress::ProgressList;
use crate::raft::snapshot::scheduler::LogTail;
use crate::raft::snapshot::upload::SnapshotUpload;

use crate::shards::NativeShard;

/// A snapshot is due once the log has grown by this multiple of the last snapshot's size.
const SNAPSHOT_LOG_MULTIPLE: u64 = 2;

/// Snapshots smaller than the minimum log growth divided by this get no index or incremental
/// layers, since reading and writing them whole is as fast.
const SNAPSHOT_LARGE_DIVISOR: u64 = 8;

/// Maximum layers per snapshot. Each is a file that a lookup of an absent key must check.
const SNAPSHOT_LAYERS_MAX: u64 = 16;

/// A partially received snapshot, kept across disconnects so that the sender can resume.
pub(crate) struct PartialSnapshot {
    pub(crate) from: u64,
    pub(crate) number: u64,
    pub(crate) meta: Bytes,
    /// Fences older attempts that may still be running.
    pub(crate) attempt: u64,
    /// Wire bytes written so far.
    pub(crate) offset: u64,
    pub(crate) writer: SnapshotFileWriter,
    /// Present if the snapshot is that of one native shard.
    pub(crate) indexing: Option<Box<IndexBuilder>>,
}

/// Tracks a replica's log growth and its in-progress and failed snapshots.
pub(crate) struct SnapshotTracker {
    pub(crate) upload: SnapshotUpload,
    pub(crate) backoff: SnapshotBackoff,
    pub(crate) progress: ProgressList,
    pub(crate) receiving: tokio::sync::Mutex<Option<PartialSnapshot>>,
    /// The bundle of the last transfer that failed, while it can resume.
    pub(in crate::raft) interrupted: parking_lot::Mutex<Weak<Bundle>>,
    /// A shard's state is being replaced by one with evicted keys.
    pub(in crate::raft) is_evicting: AtomicBool,
    /// An erasure drops the entries up to this index, so the log retains them for no follower.
    pub(in crate::raft) erased_up_to: AtomicU64,
    tail: parking_lot::Mutex<LogTail>,
    log_bytes_min: u64,
}

impl SnapshotTracker {
    /// `log_bytes_min` is the minimum log growth between snapshots.
    pub(in crate::raft) fn new(log_bytes_min: u64) -> Self {
        Self {
            upload: SnapshotUpload::default(),
            backoff: SnapshotBackoff::default(),
            progress: ProgressList::default(),
            receiving: tokio::sync::Mutex::default(),
            interrupted: parking_lot::Mutex::default(),
            is_evicting: AtomicBool::new(false),
            erased_up_to: AtomicU64::new(0),
            tail: parking_lot::Mutex::default(),
            log_bytes_min,
        }
    }

    /// Counts an entry that was applied at the scheduler's `clock`.
    pub(in crate::raft) fn applied(&self, bytes: u64, clock: u64) {
        self.tail.lock().extend(bytes, clock);
    }

    /// Resets the log tail and returns its size.
    pub(in crate::raft) fn begun(&self) -> u64 {
        std::mem::take(&mut *self.tail.lock()).bytes
    }

    pub(crate) fn tail(&self) -> LogTail {
        *self.tail.lock()
    }

    /// Whether log growth calls for a snapshot, given the size of the stored ones.
    pub(in crate::raft) fn is_outgrown(&self, stored_bytes: impl FnOnce() -> u64) -> bool {
        let grown = self.tail().bytes;
        grown > self.log_bytes_min && grown > stored_bytes().saturating_mul(SNAPSHOT_LOG_MULTIPLE)
    }

    /// Whether a snapshot for the sake of the replay budget is possible and worth its cost.
    pub(crate) fn allows_early(&self, stored_bytes: u64, shards: &[&NativeShard]) -> bool {
        let grown = self.tail().bytes;
        // A short transfer is over before it needs a snapshot, which its end would invalidate.
        let defers = |shard: &&NativeShard| {
            shard.is_loading_keys() || (grown <= self.log_bytes_min && shard.is_receiving_keys())
        };
        let is_layered = self.is_large(stored_bytes) && !shards.is_empty();
        let layers = if is_layered { SNAPSHOT_LAYERS_MAX } else { 1 };
        grown > stored_bytes / SNAPSHOT_LOG_DIVISOR / layers
            && self.backoff.active_until().is_none()
            && !shards.iter().any(defers)
    }

    /// Whether a snapshot of this size benefits from an index and incremental layers.
    pub(in crate::raft) fn is_large(&self, bytes: u64) -> bool {
        bytes >= self.log_bytes_min / SNAPSHOT_LARGE_DIVISOR
    }

    /// Whether the next snapshot may be incremental. The layers must be smaller in total than their
    /// base, except during a range transfer, which ends with a full snapshot anyway.
    pub(in crate::raft) fn allows_incremental(
        &self,
        stored: &SnapshotInfo,
        shard: &NativeShard,
    ) -> bool {
        let lowest = stored.layers().next().map_or(0, |(_, bytes)| bytes);
        let has_room = (stored.layers().count() as u64) < SNAPSHOT_LAYERS_MAX;

        let is_compact = stored.total_bytes() < 2 * lowest || shard.info().transfer.is_some();
        self.is_large(lowest) && has_room && is_compact
    }

    /// Cancels uploads and retries when the group closes.
    pub(in crate::raft) fn close(&self) {
        self.upload.close();
        self.backoff.close();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raft_kv_routing::{HASH_SPACE, HashRange};
    use raft_kv_state::{Entry, Section, Step, Transfer};

    use super::*;
    use crate::limits::SNAPSHOT_LOG_BYTES_MIN;
    use crate::shards::Memory;
    use crate::shards::descriptor::MARK;

    /// A shard that owns the lower half of the hashes, and may be receiving the other.
    fn shard(is_receiving: bool) -> NativeShard {
        let half = HASH_SPACE / 2;
        let descriptor = [&[MARK, 0, 0, 0, 0][..], &half.to_le_bytes(), b"\x02\0kv"].concat();
        let shard = NativeShard::of(&descriptor, true, &Arc::new(Memory::new(u64::MAX))).unwrap();
        let expect = Step::Expect(Transfer {
            number: 1,
            range: HashRange::new(half, HASH_SPACE).unwrap(),
            peer: 9,
        });
        let entry = Entry {
            leader: 7,
            now_ms: 0,
            sessions: Vec::new(),
            sections: vec![Section::Step(expect)],
        };
        if is_receiving {
            shard.apply(1, &entry.encode().unwrap()).unwrap();
        }
        shard
    }

    #[test]
    fn only_a_short_transfer_is_exempt_from_the_replay_budget() {
        let tracker = SnapshotTracker::new(SNAPSHOT_LOG_BYTES_MIN);
        let allows =
            |is_receiving| tracker.allows_early(SNAPSHOT_LOG_BYTES_MIN, &[&shard(is_receiving)]);
        assert!(!allows(false));
        tracker.applied(SNAPSHOT_LOG_BYTES_MIN, 0);
        assert!(allows(false) && !allows(true));
        tracker.applied(1, 0);
        assert!(allows(true));
    }

    #[test]
    fn a_transfer_postpones_compaction_until_the_chain_is_full() {
        let tracker = SnapshotTracker::new(SNAPSHOT_LOG_BYTES_MIN);
        let allows = |layers: u64, is_receiving| {
            let stored = SnapshotInfo {
                number: layers,
                meta: Bytes::new(),
                bytes: SNAPSHOT_LOG_BYTES_MIN,
                below: (1..layers).map(|it| (it, SNAPSHOT_LOG_BYTES_MIN)).collect(),
            };
            tracker.allows_incremental(&stored, &shard(is_receiving))
        };
        assert!(allows(1, false) && !allows(2, false));
        assert!(allows(SNAPSHOT_LAYERS_MAX - 1, true) && !allows(SNAPSHOT_LAYERS_MAX, true));
    }
}
