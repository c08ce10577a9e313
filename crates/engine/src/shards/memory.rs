//! How much memory the shards take whose state this node's engine keeps, and may take.
//!
//! Their *upkeep* is what they take even where all keys rest. It grows with the data, and leaves the keys less room.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::{
    EXHAUSTED_BYTES_MIN, EXHAUSTED_TIMES, FEED_BYTES_MAX, FEED_BYTES_MIN, FEED_BYTES_SCARCE,
    FETCHES_AT_ONCE_MAX, KEYS_ROOM_BYTES_MIN, KEYS_ROOM_PART, PAGES_AT_ONCE_MAX,
};
use crate::shards::disk_reads::DiskReads;
use crate::shards::loans::Loans;
use crate::shards::slowing::{Slowing, pace};

/// See the module.
#[derive(Debug)]
pub(crate) struct Memory {
    limit: u64,
    used: AtomicU64,
    upkeep: AtomicU64,
    shards: AtomicU64,
    slowing: Slowing,
    /// For the latest changes of shards that are followed.
    pub(super) feed_loans: Arc<Loans>,
    /// One shard at a time takes some for keys that rest.
    pub(crate) waking: tokio::sync::Mutex<()>,
    /// So many at a time bring a key from the disk into the system's.
    pub(crate) fetching: tokio::sync::Semaphore,
    /// So many at a time read many keys in their order.
    pub(crate) paging: tokio::sync::Semaphore,
    /// Of what it has no room for.
    pub(crate) reads: DiskReads,
}

/// Room that is kept for a state while it is read.
#[derive(Debug)]
pub(crate) struct Room(Arc<Memory>, u64);

impl Drop for Room {
    fn drop(&mut self) {
        self.0.changed(self.1, 0);
    }
}

impl Memory {
    /// None is taken yet, and so many bytes may be.
    pub(crate) fn new(limit: u64) -> Self {
        Self {
            limit,
            used: AtomicU64::new(0),
            upkeep: AtomicU64::new(0),
            shards: AtomicU64::new(0),
            slowing: Slowing::default(),
            feed_loans: Arc::new(Loans::new(FEED_BYTES_MAX)),
            waking: tokio::sync::Mutex::default(),
            fetching: tokio::sync::Semaphore::new(FETCHES_AT_ONCE_MAX),
            paging: tokio::sync::Semaphore::new(PAGES_AT_ONCE_MAX),
            reads: DiskReads::default(),
        }
    }

    /// About how many bytes the keys of all shards take.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Takes room for a state that takes so many bytes on disk, if there is any, until that state is counted.
    /// What changes next finds some as well: else keys would have to rest again at once.
    pub(crate) fn room_for(self: &Arc<Self>, stored: u64) -> Option<Room> {
        let bytes = stored.saturating_mul(9) / 4;
        let with_it = |used: u64| {
            let all = used.saturating_add(bytes);
            (all < self.keys_room() / 4 * 3).then_some(all)
        };
        let relaxed = Ordering::Relaxed;
        let taken = self.used.fetch_update(relaxed, relaxed, with_it);
        taken.is_ok().then(|| Room(self.clone(), bytes))
    }

    /// Whether keys are to rest on disk. Half of the memory is for what changes until they do.
    pub(crate) fn is_short(&self) -> bool {
        self.used() > self.keys_room()
    }

    fn keys_room(&self) -> u64 {
        self.left_by_upkeep().max(self.keys_room_min())
    }

    fn left_by_upkeep(&self) -> u64 {
        (self.limit / 2).saturating_sub(self.upkeep.load(Ordering::Relaxed))
    }

    fn keys_room_min(&self) -> u64 {
        KEYS_ROOM_BYTES_MIN.clamp(self.limit / KEYS_ROOM_PART, self.limit / 2)
    }

    /// Whether so little is left for that, that entries are to wait.
    pub(crate) fn is_full(&self) -> bool {
        pace(self.used(), self.limit).is_some()
    }

    /// Waits before an entry of so many bytes, the longer the more is used, and as long as that `helps`.
    pub(crate) async fn slow_down(&self, bytes: u64, helps: impl Fn() -> bool) {
        let pace = || pace(self.used(), self.limit).filter(|_| helps());
        self.slowing.wait(bytes, pace).await;
    }

    /// Whether an entry waits for that just now.
    pub(crate) fn is_slowing(&self) -> bool {
        self.slowing.is_waiting()
    }

    /// Whether keys should long have come to rest.
    pub(crate) fn is_overdue(&self) -> bool {
        self.used() / 5 * 4 > self.limit
    }

    /// Whether no entry is to be applied until they have.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.used() >= EXHAUSTED_BYTES_MIN.max(self.limit.saturating_mul(EXHAUSTED_TIMES))
    }

    /// Whether resting begins with a shard that takes so many bytes: no less than the others.
    pub(super) fn asks(&self, bytes: u64) -> bool {
        let shards = self.shards.load(Ordering::Relaxed);
        self.is_short() && bytes.saturating_mul(shards) >= self.used()
    }

    /// How much of it the latest changes of one shard may take. Of all upkeep they alone can give way.
    pub(super) fn feed_share(&self) -> u64 {
        let shards = self.shards.load(Ordering::Relaxed).max(1);
        let least = match self.left_by_upkeep() < self.keys_room_min() {
            true => FEED_BYTES_SCARCE,
            false => FEED_BYTES_MIN,
        };
        (FEED_BYTES_MAX / shards).max(least)
    }

    pub(super) fn opened(&self) {
        self.shards.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn closed(&self, bytes: u64, upkeep: u64) {
        self.shards.fetch_sub(1, Ordering::Relaxed);
        self.changed(bytes, 0);
        self.upkeep_changed(upkeep, 0);
    }

    pub(super) fn upkeep_changed(&self, before: u64, now: u64) {
        self.upkeep
            .fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }

    pub(super) fn changed(&self, before: u64, now: u64) {
        self.used
            .fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
    }
}
