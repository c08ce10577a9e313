//! Node-wide memory accounting for native shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::limits::{FEED_BYTES_MIN, FETCHES_AT_ONCE_MAX, KEY_BUDGET_BYTES_MIN, PAGES_AT_ONCE_MAX};
use crate::shards::disk_reads::DiskReads;
use crate::shards::loans::Loans;
use crate::shards::write_stall::{WriteStall, stall_rate};

/// Regardless of overhead, keys may use the memory limit divided by this before eviction.
const KEY_BUDGET_DIVISOR: u64 = 8;

/// Apply stops while keys use this multiple of the memory limit.
const EXHAUSTED_MULTIPLE: u64 = 3;

/// Apply never stops below this memory usage.
const EXHAUSTED_BYTES_MIN: u64 = 192 * 1024 * 1024;

/// Node-wide memory for change feeds. Feeds with readers can borrow as much again.
const FEED_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Minimum change feed size per shard under memory pressure.
const FEED_BYTES_SCARCE: u64 = 32 * 1024;

/// Tracks memory usage and decides when to evict keys or stall writes.
///
/// *Overhead* is memory that eviction cannot free. It grows with the data and reduces the budget
/// for keys.
#[derive(Debug)]
pub(crate) struct Memory {
    limit: u64,
    used: AtomicU64,
    overhead: AtomicU64,
    shards: AtomicU64,
    write_stall: WriteStall,
    /// Extra memory for change feeds with readers.
    pub(super) feed_loans: Arc<Loans>,
    /// Lets one shard at a time load its evicted keys.
    pub(crate) loading: tokio::sync::Mutex<()>,
    /// Limits concurrent single-key disk reads.
    pub(crate) fetching: tokio::sync::Semaphore,
    /// Limits concurrent scans.
    pub(crate) paging: tokio::sync::Semaphore,
    /// Reads of evicted keys in progress.
    pub(crate) reads: DiskReads,
    /// The engine is closing, so its shards must not leave files open behind them.
    pub(crate) is_closing: AtomicBool,
}

/// Memory reserved for a state that is being loaded. Released on drop.
#[derive(Debug)]
pub(crate) struct Reservation(Arc<Memory>, u64);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.changed(self.1, 0);
    }
}

impl Memory {
    /// `limit` is in bytes.
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            limit,
            used: AtomicU64::new(0),
            overhead: AtomicU64::new(0),
            shards: AtomicU64::new(0),
            write_stall: WriteStall::default(),
            feed_loans: Arc::new(Loans::new(FEED_BYTES_MAX)),
            loading: tokio::sync::Mutex::default(),
            fetching: tokio::sync::Semaphore::new(FETCHES_AT_ONCE_MAX),
            paging: tokio::sync::Semaphore::new(PAGES_AT_ONCE_MAX),
            reads: DiskReads::default(),
            is_closing: AtomicBool::new(false),
        }
    }

    /// Approximate bytes used by the keys of all shards.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Reserves memory to load a snapshot of `stored` bytes, if it fits with enough headroom to
    /// avoid immediate eviction.
    pub(crate) fn try_reserve(self: &Arc<Self>, stored: u64) -> Option<Reservation> {
        let bytes = stored.saturating_mul(9) / 4;
        let with_it = |used: u64| {
            let all = used.saturating_add(bytes);
            (all < self.key_budget() / 4 * 3).then_some(all)
        };
        let relaxed = Ordering::Relaxed;
        let taken = self.used.try_update(relaxed, relaxed, with_it);
        taken.is_ok().then(|| Reservation(self.clone(), bytes))
    }

    /// Whether keys should be evicted. Half of the limit is left for writes during eviction.
    pub(crate) fn is_low(&self) -> bool {
        self.used() > self.key_budget()
    }

    fn key_budget(&self) -> u64 {
        self.left_after_overhead().max(self.key_budget_min())
    }

    fn left_after_overhead(&self) -> u64 {
        (self.limit / 2).saturating_sub(self.overhead.load(Ordering::Relaxed))
    }

    fn key_budget_min(&self) -> u64 {
        KEY_BUDGET_BYTES_MIN.clamp(self.limit / KEY_BUDGET_DIVISOR, self.limit / 2)
    }

    /// Whether usage has reached the write stall threshold.
    pub(crate) fn is_full(&self) -> bool {
        stall_rate(self.used(), self.limit).is_some()
    }

    /// Throttles an entry of `bytes` according to usage, for as long as `helps` holds.
    pub(crate) async fn throttle(&self, bytes: u64, helps: impl Fn() -> bool) {
        let stall_rate = || stall_rate(self.used(), self.limit).filter(|_| helps());
        self.write_stall.wait(bytes, stall_rate).await;
    }

    /// Whether an entry is being throttled right now.
    pub(crate) fn is_throttling(&self) -> bool {
        self.write_stall.is_waiting()
    }

    /// Whether eviction is overdue: usage exceeds 125% of the limit.
    pub(crate) fn is_overdue(&self) -> bool {
        self.used() / 5 * 4 > self.limit
    }

    /// Whether apply must stop until keys are evicted.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.used() >= EXHAUSTED_BYTES_MIN.max(self.limit.saturating_mul(EXHAUSTED_MULTIPLE))
    }

    /// Whether memory is low and a shard of `bytes` is at least of average size.
    pub(super) fn should_evict(&self, bytes: u64) -> bool {
        let shards = self.shards.load(Ordering::Relaxed);
        self.is_low() && bytes.saturating_mul(shards) >= self.used()
    }

    /// One shard's change feed budget. Feeds are the only overhead that can shrink.
    pub(super) fn feed_share(&self) -> u64 {
        let shards = self.shards.load(Ordering::Relaxed).max(1);
        let least = match self.left_after_overhead() < self.key_budget_min() {
            true => FEED_BYTES_SCARCE,
            false => FEED_BYTES_MIN,
        };
        (FEED_BYTES_MAX / shards).max(least)
    }

    pub(super) fn opened(&self) {
        self.shards.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn closed(&self, bytes: u64, overhead: u64) {
        self.shards.fetch_sub(1, Ordering::Relaxed);
        self.changed(bytes, 0);
        self.overhead_changed(overhead, 0);
    }

    pub(super) fn overhead_changed(&self, before: u64, now: u64) {
        self.overhead
            .fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    pub(super) fn changed(&self, before: u64, now: u64) {
        self.used
            .fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }
}
