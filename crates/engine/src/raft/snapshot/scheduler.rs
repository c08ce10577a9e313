//! Node-wide snapshot scheduling.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{REPLAY_BYTES_MAX, SNAPSHOTS_AT_ONCE_MAX};

/// Bytes applied between two reviews of the replay budget, each of which visits every group.
const REVIEW_INTERVAL_BYTES: u64 = REPLAY_BYTES_MAX / 128;

/// The entries that a group has applied since its last snapshot began.
#[derive(Clone, Copy, Default)]
pub(crate) struct LogTail {
    pub(in crate::raft) bytes: u64,
    /// The scheduler's clock before the first of them.
    since: u64,
}

impl LogTail {
    /// Adds an entry that was applied at `clock`.
    pub(in crate::raft) fn extend(&mut self, bytes: u64, clock: u64) {
        if self.bytes == 0 {
            self.since = clock;
        }
        self.bytes += bytes;
    }
}

/// Numbers snapshots, limits their concurrency, and triggers them early to bound the total log
/// replay on restart.
pub(crate) struct SnapshotScheduler {
    numbers: AtomicU64,
    permits: Arc<Semaphore>,
    /// The bytes that all groups have ever applied. The age of a log tail is measured with it.
    clock: AtomicU64,
    /// The clock at the last review of the replay budget.
    reviewed_at: AtomicU64,
    /// The total of the running groups' log tails.
    log_bytes: AtomicU64,
}

impl Default for SnapshotScheduler {
    fn default() -> Self {
        Self {
            numbers: AtomicU64::new(0),
            permits: Arc::new(Semaphore::new(SNAPSHOTS_AT_ONCE_MAX)),
            clock: AtomicU64::new(0),
            reviewed_at: AtomicU64::new(0),
            log_bytes: AtomicU64::new(0),
        }
    }
}

impl SnapshotScheduler {
    /// The number of the next snapshot.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Counts an applied entry, and returns the clock before it.
    pub(in crate::raft) fn applied(&self, bytes: u64) -> u64 {
        self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.clock.fetch_add(bytes, Ordering::Relaxed)
    }

    /// Subtracts the log tail of a group that has begun a snapshot or closed.
    pub(in crate::raft) fn release(&self, log_bytes: u64) {
        self.log_bytes.fetch_sub(log_bytes, Ordering::Relaxed);
    }

    /// Whether the replay budget is exceeded, and the caller is the one to have it reviewed.
    pub(in crate::raft) fn claim_review(&self) -> bool {
        let now = self.clock.load(Ordering::Relaxed);
        let claim = |last: u64| (now >= last + REVIEW_INTERVAL_BYTES).then_some(now);
        self.log_bytes.load(Ordering::Relaxed) > REPLAY_BYTES_MAX
            && (self.reviewed_at)
                .try_update(Ordering::Relaxed, Ordering::Relaxed, claim)
                .is_ok()
    }

    /// The groups whose log tails exceed the replay budget: those of the others fit in it.
    ///
    /// Old tails go first, because a snapshot of an idle group frees its share for good. By size
    /// alone, a busy group would cycle through whatever the idle ones leave. By age alone, every
    /// group with a few new bytes would write a snapshot whenever the busy one does.
    pub(crate) fn over_budget<G>(&self, mut tails: Vec<(G, LogTail)>) -> impl Iterator<Item = G> {
        let now = self.clock.load(Ordering::Relaxed);
        tails.sort_by_key(|(_, tail)| {
            let age = u128::from(now.saturating_sub(tail.since));
            Reverse((age * age).saturating_mul(tail.bytes.into()))
        });
        let mut left: u64 = tails.iter().map(|(_, tail)| tail.bytes).sum();
        tails.into_iter().map_while(move |(group, tail)| {
            let is_over = left > REPLAY_BYTES_MAX;
            left -= tail.bytes;
            is_over.then_some(group)
        })
    }

    /// Whether no snapshot is being written.
    pub(in crate::raft) fn is_idle(&self) -> bool {
        self.permits.available_permits() == SNAPSHOTS_AT_ONCE_MAX
    }

    /// A permit to write a snapshot, unless the concurrency limit is reached.
    pub(crate) fn permit(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    /// Applies entries, given as group and size, and returns each group's number of snapshots.
    fn snapshots(groups: usize, entries: impl Iterator<Item = (usize, u64)>) -> Vec<u64> {
        let scheduler = SnapshotScheduler::default();
        let (mut tails, mut counts) = (vec![LogTail::default(); groups], vec![0; groups]);
        for (group, bytes) in entries {
            tails[group].extend(bytes, scheduler.applied(bytes));
            if scheduler.claim_review() {
                for chosen in scheduler.over_budget(tails.iter().copied().enumerate().collect()) {
                    scheduler.release(std::mem::take(&mut tails[chosen]).bytes);
                    counts[chosen] += 1;
                }
            }
            let total: u64 = tails.iter().map(|tail| tail.bytes).sum();
            assert!(total <= REPLAY_BYTES_MAX + REVIEW_INTERVAL_BYTES);
        }
        counts
    }

    #[test]
    fn idle_groups_leave_the_budget_to_a_busy_one() {
        // The busy group pays a few snapshots while the others age, however long it then runs.
        for mib in [640, 64_000] {
            let busy = || std::iter::repeat_n((0, MIB), mib);
            let alone = snapshots(1, busy())[0];
            let beside = snapshots(65, (1..65).map(|group| (group, MIB / 2)).chain(busy()));
            assert!(beside[0] <= alone + 8, "{} and {alone}", beside[0]);
            assert_eq!(beside[1..], [1; 64]);
        }
    }

    #[test]
    fn a_group_with_few_writes_rarely_joins_a_busy_ones_snapshots() {
        let counts = snapshots(2, (0..3200).flat_map(|_| [(0, MIB), (1, 100)]));
        assert!(counts[1] * 10 < counts[0], "{counts:?}");
    }

    #[test]
    fn reviews_are_spaced_while_the_budget_stays_exceeded() {
        let scheduler = SnapshotScheduler::default();
        scheduler.applied(REPLAY_BYTES_MAX);
        assert!(!scheduler.claim_review());
        let reviews = (0..64).filter(|_| {
            scheduler.applied(REVIEW_INTERVAL_BYTES / 16);
            scheduler.claim_review()
        });
        assert_eq!(reviews.count(), 4);
    }
}
