//! Whether the node's disk keeps up with what its groups commit, and gives what they read.
//!
//! A leader needs no disk of its own to commit: two followers are a majority. What it has not written waits in
//! memory, so its groups take nothing more once that is much (`GroupLog::outruns_disk`). Where that
//! lasts, they would go at the pace of the slowest disk, and others are to lead them.
//!
//! Keys that rest it does need its own disk for: to read them, and to have more come to rest where memory is full.

use std::time::Duration;

use raft_kv_journal::{Backlog, UNWRITTEN_BYTES_MAX};
use tokio::time::Instant;

use crate::limits::{DISK_BEHIND_MAX, DISK_DISTRUSTED_FOR, DISK_READ_SLOW, DISK_SLOW_LOOKS};
use crate::node::{DiskState, Shared};
use crate::raft::Replica;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// Since when much waits, and how many bytes will have been written with it.
    awaited: Option<(Instant, u64)>,
    /// Goes up with each look that finds shards held up, and down with each other one.
    strain: u32,
    was_slow: Option<Instant>,
    was_behind: Option<Instant>,
    was_exhausted: bool,
}

/// What one look finds.
#[derive(Clone, Copy)]
struct Look {
    log: Backlog,
    longest_read: Duration,
    /// Or soon will.
    memory_holds_up: bool,
    /// Whether the node leads a shard that others have too. One that only catches up is busy for a good reason.
    leads: bool,
}

impl DiskWatch {
    /// Sees to what the disk has done since the last look.
    pub(super) fn look(&mut self, shared: &Shared) -> DiskState {
        let (groups, memory) = (shared.all(), &shared.memory);
        let shards = || {
            groups
                .iter()
                .map(|it| &*it.replica)
                .filter(|it| it.shard.is_some())
        };
        let is_exhausted = memory.is_exhausted();
        if !std::mem::replace(&mut self.was_exhausted, is_exhausted) && is_exhausted {
            tracing::warn!(
                bytes = memory.used(),
                "keys take far more than `memory`: commands wait here until a snapshot is stored"
            );
        }
        let fails = || shards().any(|it| it.snapshots.pauses.is_failing());
        let look = Look {
            log: shared.journal.backlog(),
            longest_read: memory.reads.longest(),
            memory_holds_up: memory.is_overdue()
                && (memory.is_slowing() || is_exhausted || fails()),
            leads: shards().any(Replica::beats),
        };
        let state = self.judge(look, Instant::now());
        let before = std::mem::replace(&mut *shared.disk.lock(), state);
        if before < DiskState::Slow && state >= DiskState::Slow {
            tracing::warn!("the disk does not keep up: other nodes lead where they can");
        }
        state
    }

    /// How the disk is, or was a short while ago if that is worse.
    fn judge(&mut self, look: Look, now: Instant) -> DiskState {
        // A single look may follow a time in which the whole process stood still.
        let is_stuck = self.strain > 0 && look.longest_read >= DISK_BEHIND_MAX;
        if self.is_late(look.log, now) || is_stuck {
            self.was_behind = Some(now);
        }
        self.strain = match look.memory_holds_up || look.longest_read >= DISK_READ_SLOW {
            true => DISK_SLOW_LOOKS.min(self.strain + 1),
            false => self.strain.saturating_sub(1),
        };
        if self.strain == DISK_SLOW_LOOKS && look.leads {
            self.was_slow = Some(now);
        }
        let lately = |was: Option<Instant>| was.is_some_and(|it| now - it < DISK_DISTRUSTED_FOR);
        match self.strain {
            _ if lately(self.was_behind) => DiskState::Behind,
            _ if lately(self.was_slow) => DiskState::Slow,
            0 => DiskState::Quick,
            _ => DiskState::Busy,
        }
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

#[cfg(test)]
mod tests {
    use super::DiskState::{Behind, Busy, Quick, Slow};
    use super::*;

    const CALM: Look = Look {
        log: Backlog {
            written_bytes: 0,
            unwritten_bytes: 0,
        },
        longest_read: Duration::ZERO,
        memory_holds_up: false,
        leads: true,
    };

    /// What a watch says that finds reads of so many milliseconds.
    fn reads<const N: usize>(ages: [u64; N]) -> [DiskState; N] {
        let (mut watch, now) = (DiskWatch::default(), Instant::now());
        let ages = ages.map(Duration::from_millis);
        ages.map(|longest_read| {
            watch.judge(
                Look {
                    longest_read,
                    ..CALM
                },
                now,
            )
        })
    }

    #[test]
    fn a_disk_is_slow_whose_reads_mostly_are() {
        assert_eq!(reads([10; 9]), [Quick; 9]);
        assert_eq!(reads([50, 0, 50, 0, 50, 0, 50, 0])[6..], [Busy, Quick]);
        assert_eq!(reads([50, 50, 0, 50, 50, 50, 0])[4..], [Busy, Slow, Slow]);
    }

    #[test]
    fn one_that_holds_only_followers_up_is_not_distrusted() {
        let (mut watch, now) = (DiskWatch::default(), Instant::now());
        let mut look = |leads| {
            watch.judge(
                Look {
                    memory_holds_up: true,
                    leads,
                    ..CALM
                },
                now,
            )
        };
        assert_eq!([false; 9].map(&mut look), [Busy; 9]);
        assert_eq!(look(true), Slow);
    }

    #[test]
    fn a_disk_is_behind_of_which_a_read_is_seen_not_to_return() {
        assert_eq!(reads([1_500, 2_000, 0]), [Busy, Behind, Behind]);
        assert_eq!(reads([9_000, 0]), [Busy, Quick]);
    }

    /// What a watch says of a disk that writes so much between its looks, while so much waits.
    fn looks(written: u64, unwritten_bytes: u64) -> Vec<bool> {
        let (mut watch, begun) = (DiskWatch::default(), Instant::now());
        let look = |at: u32| {
            let log = Backlog {
                written_bytes: written * u64::from(at),
                unwritten_bytes,
            };
            watch.judge(Look { log, ..CALM }, begun + DISK_BEHIND_MAX / 2 * at) == Behind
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
            let log = Backlog {
                written_bytes: 0,
                unwritten_bytes,
            };
            watch.judge(Look { log, ..CALM }, begun + after) == Behind
        };
        assert!(!look(UNWRITTEN_BYTES_MAX, DISK_BEHIND_MAX));
        assert!(look(UNWRITTEN_BYTES_MAX, 2 * DISK_BEHIND_MAX));
        assert!(look(0, 3 * DISK_BEHIND_MAX));
        assert!(!look(0, 2 * DISK_BEHIND_MAX + DISK_DISTRUSTED_FOR));
    }
}
