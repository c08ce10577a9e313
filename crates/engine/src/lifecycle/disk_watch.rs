//! Whether the node's disk keeps up with what its groups commit, and gives what they read.
//!
//! A leader needs no disk of its own to commit: two followers are a majority. What it has not written waits in
//! memory, so its groups take nothing more once that is much (`GroupLog::outruns_disk`). Where that
//! lasts, they would go at the pace of the slowest disk, and others are to lead them.

use std::sync::atomic::Ordering;

use raft_kv_journal::{Backlog, UNWRITTEN_BYTES_MAX};
use tokio::time::Instant;

use crate::host::Event;
use crate::limits::{DISK_BEHIND_MAX, DISK_DISTRUSTED_FOR};
use crate::node::Shared;
use crate::shards::KeptShard;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// Since when much waits, and how many bytes will have been written with it.
    awaited: Option<(Instant, u64)>,
    was_late: Option<Instant>,
}

impl DiskWatch {
    /// Sees to what the disk has done since the last look; whether others are to lead.
    pub(super) fn look(&mut self, shared: &Shared) -> bool {
        stop_misread(shared);
        let is_behind = self.is_behind(shared.journal.backlog(), Instant::now());
        if !shared.disk_is_behind.swap(is_behind, Ordering::Relaxed) && is_behind {
            tracing::warn!("the disk does not keep up: other nodes lead where they can");
        }
        is_behind
    }

    /// Whether the disk is late, or was a short while ago.
    fn is_behind(&mut self, backlog: Backlog, now: Instant) -> bool {
        if self.is_late(backlog, now) {
            self.was_late = Some(now);
        }
        self.was_late
            .is_some_and(|then| now - then < DISK_DISTRUSTED_FOR)
    }

    /// Whether much waits, and has for too long.
    fn is_late(&mut self, backlog: Backlog, now: Instant) -> bool {
        // Groups go on as soon as it is a little less than the limit.
        if backlog.unwritten_bytes < UNWRITTEN_BYTES_MAX / 2 {
            self.awaited = None;
            return false;
        }
        self.awaited
            .take_if(|(_, end)| backlog.written_bytes >= *end);
        let end = backlog.written_bytes + UNWRITTEN_BYTES_MAX;
        let (since, _) = self.awaited.get_or_insert((now, end));
        now - *since >= DISK_BEHIND_MAX
    }
}

/// Has shards begin anew of which the disk has refused a read, where no other member could take over: it may
/// give it the next time. Others stop at their next entry.
fn stop_misread(shared: &Shared) {
    for group in shared.all() {
        let replica = &group.replica;
        if replica.shard.as_ref().is_some_and(KeptShard::take_misread) && replica.votes_alone() {
            replica.events.push(Event::GroupStopped { group: group.id });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a watch says of a disk that writes so much between its looks, while so much waits.
    fn looks(written: u64, unwritten_bytes: u64) -> Vec<bool> {
        let (mut watch, begun) = (DiskWatch::default(), Instant::now());
        let look = |at: u32| {
            let backlog = Backlog {
                written_bytes: written * u64::from(at),
                unwritten_bytes,
            };
            watch.is_behind(backlog, begun + DISK_BEHIND_MAX / 2 * at)
        };
        (0..4).map(look).collect()
    }

    #[test]
    fn a_disk_is_behind_that_takes_long_for_much() {
        const MUCH: u64 = UNWRITTEN_BYTES_MAX;
        assert_eq!(looks(0, MUCH), [false, false, true, true]);
        assert_eq!(looks(MUCH / 10, MUCH), [false, false, true, true]);
        assert_eq!(looks(MUCH / 2, MUCH), [false; 4]);
        assert_eq!(looks(0, MUCH / 10), [false; 4]);
    }

    #[test]
    fn one_that_has_caught_up_is_not_trusted_at_once() {
        let (mut watch, begun) = (DiskWatch::default(), Instant::now());
        let mut look = |unwritten_bytes, after| {
            let backlog = Backlog {
                written_bytes: 0,
                unwritten_bytes,
            };
            watch.is_behind(backlog, begun + after)
        };
        assert!(!look(UNWRITTEN_BYTES_MAX, DISK_BEHIND_MAX));
        assert!(look(UNWRITTEN_BYTES_MAX, 2 * DISK_BEHIND_MAX));
        assert!(look(0, 3 * DISK_BEHIND_MAX));
        assert!(!look(0, 2 * DISK_BEHIND_MAX + DISK_DISTRUSTED_FOR));
    }
}
