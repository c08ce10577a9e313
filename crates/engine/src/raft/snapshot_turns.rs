//! The snapshots that a node writes of its groups: numbered, only so many at once, and sooner where the logs of
//! all groups together would take long to apply again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{LOGS_BYTES_MAX, SNAPSHOTS_AT_ONCE_MAX};

/// See the module.
pub(crate) struct SnapshotTurns {
    numbers: AtomicU64,
    permits: Arc<Semaphore>,
    /// How many groups apply entries here, and bytes of those that their snapshots lack.
    groups: AtomicU64,
    log_bytes: AtomicU64,
}

impl Default for SnapshotTurns {
    fn default() -> Self {
        Self {
            numbers: AtomicU64::new(0),
            permits: Arc::new(Semaphore::new(SNAPSHOTS_AT_ONCE_MAX)),
            groups: AtomicU64::new(0),
            log_bytes: AtomicU64::new(0),
        }
    }
}

impl SnapshotTurns {
    /// The number of the next snapshot.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A group begins to apply entries.
    pub(super) fn opened(&self) {
        self.groups.fetch_add(1, Ordering::Relaxed);
    }

    /// It ends, and had applied so many bytes since its last snapshot.
    pub(super) fn closed(&self, log_bytes: u64) {
        self.groups.fetch_sub(1, Ordering::Relaxed);
        self.begun(log_bytes);
    }

    /// A group has applied so many bytes.
    pub(super) fn applied(&self, bytes: u64) {
        self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// A snapshot is begun that has so many of them.
    pub(super) fn begun(&self, log_bytes: u64) {
        self.log_bytes.fetch_sub(log_bytes, Ordering::Relaxed);
    }

    /// Whether a group that has applied so many bytes since its last snapshot is to write one for the sake of
    /// the next start: they are no fewer than those of others.
    pub(super) fn asks(&self, log_bytes: u64) -> bool {
        let groups = self.groups.load(Ordering::Relaxed);
        let all = self.log_bytes.load(Ordering::Relaxed);
        all > LOGS_BYTES_MAX && log_bytes.saturating_mul(groups) >= all
    }

    /// Whether none is being written.
    pub(super) fn is_idle(&self) -> bool {
        self.permits.available_permits() == SNAPSHOTS_AT_ONCE_MAX
    }

    /// Leave to write a snapshot, unless enough are being written.
    pub(crate) fn permit(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }
}
