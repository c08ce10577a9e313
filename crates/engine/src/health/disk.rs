//! Detects a slow or stalled disk.

use std::time::Duration;

use raft_kv_journal::{Backlog, UNWRITTEN_BYTES_MAX};
use tokio::time::Instant;

use crate::node::{DiskState, Shared};
use crate::raft::Replica;

/// The disk is stalled if one read, or draining a full write buffer, takes this long.
const DISK_STALL_MAX: Duration = Duration::from_secs(2);

/// Read latency that counts as slow; about twice that of a spinning disk.
const DISK_READ_SLOW: Duration = Duration::from_millis(20);

/// The disk is slow once slow samples outnumber normal ones by this many.
const DISK_SLOW_SAMPLES: u32 = 4;

/// How long a disk stays marked slow or stalled. Any disk looks healthy without load.
const DISK_COOLDOWN: Duration = Duration::from_secs(30);

/// Classifies disk health, so that leadership can move off a slow disk.
///
/// Two followers can commit without the leader's disk, but the leader buffers unwritten entries and
/// stops proposing when the buffer is full. Its groups would then run at the speed of the slowest
/// disk. A leader also needs its disk to read evicted keys and to evict more.
#[derive(Debug, Default)]
pub(super) struct DiskMonitor {
    /// When the current large backlog was first seen, and the written-bytes total that clears it.
    awaited: Option<(Instant, u64)>,
    /// Incremented by each sample in which shards are delayed, otherwise decremented.
    score: u32,
    was_slow: Option<Instant>,
    was_stalled: Option<Instant>,
    was_exhausted: bool,
}

/// One poll's measurements.
#[derive(Clone, Copy)]
struct Sample {
    log: Backlog,
    longest_read: Duration,
    /// A write stall is active or imminent.
    has_write_stall: bool,
    /// Whether the node leads a replicated shard. A node that is only catching up is expected to be
    /// busy.
    leads: bool,
}

impl DiskMonitor {
    /// Takes a sample and publishes the resulting state.
    pub(super) fn poll(&mut self, shared: &Shared) -> DiskState {
        let (groups, memory) = (shared.all(), &shared.memory);
        let shards = || {
            groups
                .iter()
                .map(|it| &*it.replica)
                .filter(|it| it.shards.is_some())
        };
        let is_exhausted = memory.is_exhausted();
        if !std::mem::replace(&mut self.was_exhausted, is_exhausted) && is_exhausted {
            tracing::warn!(
                bytes = memory.used(),
                "write stall: keys far exceed `memory`, so commands wait until a snapshot is stored"
            );
        }
        let fails = || shards().any(|it| it.snapshots.backoff.is_failing());
        let sample = Sample {
            log: shared.journal.backlog(),
            longest_read: memory.reads.longest(),
            has_write_stall: memory.is_overdue()
                && (memory.is_throttling() || is_exhausted || fails()),
            leads: shards().any(Replica::leads_others),
        };
        let state = self.classify(sample, Instant::now());
        let before = std::mem::replace(&mut *shared.disk.lock(), state);
        if before < DiskState::Slow && state >= DiskState::Slow {
            tracing::warn!("the disk does not keep up: transferring leadership where possible");
        }
        state
    }

    /// Returns the worse of the current and the recent state.
    fn classify(&mut self, sample: Sample, now: Instant) -> DiskState {
        // Require two samples, because one may reflect a stall of the whole process.
        let is_stuck = self.score > 0 && sample.longest_read >= DISK_STALL_MAX;
        if self.is_late(sample.log, now) || is_stuck {
            self.was_stalled = Some(now);
        }
        self.score = match sample.has_write_stall || sample.longest_read >= DISK_READ_SLOW {
            true => DISK_SLOW_SAMPLES.min(self.score + 1),
            false => self.score.saturating_sub(1),
        };
        if self.score == DISK_SLOW_SAMPLES && sample.leads {
            self.was_slow = Some(now);
        }
        let lately = |was: Option<Instant>| was.is_some_and(|it| now - it < DISK_COOLDOWN);
        match self.score {
            _ if lately(self.was_stalled) => DiskState::Stalled,
            _ if lately(self.was_slow) => DiskState::Slow,
            0 => DiskState::Healthy,
            _ => DiskState::Busy,
        }
    }

    /// Whether a large write backlog has lasted too long.
    fn is_late(&mut self, backlog: Backlog, now: Instant) -> bool {
        // Groups resume just below the limit, so use a lower threshold here.
        if backlog.unwritten_bytes < UNWRITTEN_BYTES_MAX / 2 {
            self.awaited = None;
            return false;
        }
        self.awaited
            .take_if(|(_, end)| backlog.written_bytes >= *end);
        let end = backlog.written_bytes + UNWRITTEN_BYTES_MAX;
        let (since, _) = self.awaited.get_or_insert((now, end));
        now - *since >= DISK_STALL_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Busy, Healthy, Slow, Stalled};
    use super::*;

    const HEALTHY: Sample = Sample {
        log: Backlog {
            written_bytes: 0,
            unwritten_bytes: 0,
        },
        longest_read: Duration::ZERO,
        has_write_stall: false,
        leads: true,
    };

    /// The states reported for these read latencies in milliseconds.
    fn reads<const N: usize>(ages: [u64; N]) -> [DiskState; N] {
        let (mut watch, now) = (DiskMonitor::default(), Instant::now());
        let ages = ages.map(Duration::from_millis);
        ages.map(|longest_read| {
            watch.classify(
                Sample {
                    longest_read,
                    ..HEALTHY
                },
                now,
            )
        })
    }

    #[test]
    fn disk_is_slow_when_most_reads_are_slow() {
        assert_eq!(reads([10; 9]), [Healthy; 9]);
        assert_eq!(reads([50, 0, 50, 0, 50, 0, 50, 0])[6..], [Busy, Healthy]);
        assert_eq!(reads([50, 50, 0, 50, 50, 50, 0])[4..], [Busy, Slow, Slow]);
    }

    #[test]
    fn disk_is_not_slow_when_it_delays_only_followers() {
        let (mut watch, now) = (DiskMonitor::default(), Instant::now());
        let mut sample = |leads| {
            watch.classify(
                Sample {
                    has_write_stall: true,
                    leads,
                    ..HEALTHY
                },
                now,
            )
        };
        assert_eq!([false; 9].map(&mut sample), [Busy; 9]);
        assert_eq!(sample(true), Slow);
    }

    #[test]
    fn disk_is_stalled_when_a_read_hangs() {
        assert_eq!(reads([1_500, 2_000, 0]), [Busy, Stalled, Stalled]);
        assert_eq!(reads([9_000, 0]), [Busy, Healthy]);
    }

    /// Whether each poll reports a stall, given the bytes written per poll and the backlog.
    fn stalls(written: u64, unwritten_bytes: u64) -> Vec<bool> {
        let (mut watch, begun) = (DiskMonitor::default(), Instant::now());
        let sample = |at: u32| {
            let log = Backlog {
                written_bytes: written * u64::from(at),
                unwritten_bytes,
            };
            watch.classify(Sample { log, ..HEALTHY }, begun + DISK_STALL_MAX / 2 * at) == Stalled
        };
        (0..4).map(sample).collect()
    }

    #[test]
    fn disk_is_stalled_when_a_large_backlog_drains_slowly() {
        const MUCH: u64 = UNWRITTEN_BYTES_MAX;
        assert_eq!(stalls(0, MUCH), [false, false, true, true]);
        assert_eq!(stalls(MUCH / 10, MUCH), [false, false, true, true]);
        assert_eq!(stalls(MUCH / 2, MUCH), [false; 4]);
        assert_eq!(stalls(0, MUCH / 10), [false; 4]);
    }

    #[test]
    fn recovered_disk_has_a_cooldown() {
        let (mut watch, begun) = (DiskMonitor::default(), Instant::now());
        let mut sample = |unwritten_bytes, after| {
            let log = Backlog {
                written_bytes: 0,
                unwritten_bytes,
            };
            watch.classify(Sample { log, ..HEALTHY }, begun + after) == Stalled
        };
        assert!(!sample(UNWRITTEN_BYTES_MAX, DISK_STALL_MAX));
        assert!(sample(UNWRITTEN_BYTES_MAX, 2 * DISK_STALL_MAX));
        assert!(sample(0, 3 * DISK_STALL_MAX));
        assert!(!sample(0, 2 * DISK_STALL_MAX + DISK_COOLDOWN));
    }
}
