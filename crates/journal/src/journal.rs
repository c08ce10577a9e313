//! The crate's entry point.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, ReentrantMutex, RwLock};
use rustc_hash::FxHashSet;

use crate::clock;
use crate::error::{Completion, JournalError};
use crate::group_log::GroupLog;
use crate::index::{LogIndex, SyncPolicy};
use crate::inline::InlineWriter;
use crate::options::{Durability, JournalOptions, Location};
use crate::recovery::recover;
use crate::running::Running;
#[cfg(any(test, feature = "testing"))]
use crate::simulated::SimulatedDisk;
use crate::statistics::{Backlog, Counters, JournalStatistics};
use crate::store::{
    BatchStore, DirectoryLock, MarkerFiles, MemoryStore, SnapshotStore, format_of_level,
    open_directory,
};
use crate::writing::{Shared, erase};

/// A node's write-ahead log. Clones share one instance, which closes on [`Journal::close`] or when
/// the last clone and the last [`GroupLog`] are dropped.
#[derive(Clone)]
pub struct Journal(Arc<Running>);

struct Opened {
    store: Box<dyn BatchStore>,
    snapshots: SnapshotStore,
    lock: Option<DirectoryLock>,
}

fn open_location(options: &JournalOptions) -> Result<Opened, JournalError> {
    match &options.location {
        Location::Memory => Ok(Opened {
            store: Box::new(MemoryStore::default()),
            snapshots: SnapshotStore::in_memory(),
            lock: None,
        }),
        Location::Directory(path) => {
            let (lock, store) =
                open_directory(path, options.staging_size(), options.reserve_bytes)?;
            let snapshots = SnapshotStore::in_directory(path)?;
            Ok(Opened {
                store: Box::new(store),
                snapshots,
                lock: Some(lock),
            })
        }
        #[cfg(any(test, feature = "testing"))]
        Location::Simulated(disk) => Ok(Opened {
            store: Box::new(disk.open(options.staging_size())?),
            snapshots: disk.snapshots(),
            lock: None,
        }),
    }
}

fn log_opened(log_index: &LogIndex, took: Duration) {
    let described = log_index.groups.values();
    let groups = described.filter(|group| group.descriptor.is_some()).count();
    tracing::info!(
        groups,
        rounds = log_index.batches.written,
        bytes = log_index.batches.space.live_bytes(),
        ms = took.as_millis() as u64,
        "opened the log"
    );
}

impl Journal {
    /// Opens or creates the journal, reading and verifying the whole log.
    pub fn open(options: JournalOptions) -> Result<Journal, JournalError> {
        let opened_at = clock::now();
        let directory = match &options.location {
            Location::Directory(path) => Some(path.as_path()),
            _ => None,
        };
        let buffered = options.durability == Durability::Buffered;
        let markers = MarkerFiles::read(directory, buffered)?;
        let Opened {
            store,
            snapshots,
            lock,
        } = open_location(&options)?;
        let mut log_index = recover(store.as_ref(), options.cached_bytes_max)?;
        log_index.batches.sync_policy = SyncPolicy::new(buffered);
        // Recovered data may never have been synced, and callers are about to rely on it.
        store.flush()?;
        store.sync()?;
        store.save_mark(log_index.batches.written)?;
        snapshots.delete_leftovers(log_index.snapshots())?;
        markers.begin()?;
        let written = log_index.batches.written;
        log_opened(&log_index, opened_at.elapsed());
        let shared = Arc::new(Shared {
            settings: options.settings(),
            log_index: Mutex::new(log_index),
            wake: Condvar::new(),
            #[cfg(any(test, feature = "testing"))]
            waker: options.location.disk().and_then(SimulatedDisk::waker),
            store: RwLock::new(Some(store)),
            lock: Mutex::new(lock),
            markers,
            snapshots,
            counters: Counters::default(),
            listeners: ReentrantMutex::default(),
            inline_offer: OnceLock::new(),
            syncs_inline: AtomicBool::new(true),
            inline_thread: Mutex::default(),
        });
        let running = Running::start(shared, written, &options.location)?;
        Ok(Journal(Arc::new(running)))
    }

    /// Enables inline writes. Only the first call has an effect.
    ///
    /// `offer` returns a predicate that runs on the thread submitting a change. If it returns true,
    /// the writer thread is not woken and the submitter must soon call [`InlineWriter::write_inline`].
    pub fn enable_inline_writes<F>(&self, offer: impl FnOnce(InlineWriter) -> F)
    where
        F: Fn() -> bool + Send + Sync + 'static,
    {
        if let Some(writer) = &self.0.writer {
            let offer = Box::new(offer(InlineWriter::new(writer)));
            drop(self.0.shared.inline_offer.set(offer));
        }
    }

    /// Leaves batches that need a sync to the writer thread from now on.
    pub fn disable_inline_syncs(&self) {
        self.0.shared.syncs_inline.store(false, Ordering::Relaxed);
    }

    /// In a simulation, writes all pending batches at time `now`. Otherwise does nothing.
    pub fn write_pending(&self, now: Instant) {
        #[cfg(any(test, feature = "testing"))]
        self.0.write_pending(now);
        #[cfg(not(any(test, feature = "testing")))]
        let _ = now;
    }

    /// The last saved identity of the node.
    #[must_use]
    pub fn identity(&self) -> Option<Bytes> {
        self.0
            .shared
            .log_index
            .lock()
            .identity
            .as_ref()
            .map(|mark| mark.value.clone())
    }

    /// Saves the identity of the node.
    pub fn save_identity(&self, identity: Bytes, done: Completion) {
        self.0
            .shared
            .submit(done, |log_index| log_index.save_identity(identity));
    }

    /// Raises the directory format, so that releases below a feature level refuse to open it.
    /// Blocks on the disk.
    pub fn require_feature_level(&self, level: u32) -> Result<(), JournalError> {
        let unknown = || JournalError::failed(format!("this release has no feature level {level}"));
        let format = format_of_level(level).ok_or_else(unknown)?;
        let lock = self.0.shared.lock.lock();
        lock.as_ref().map_or(Ok(()), |it| it.raise_format(format))
    }

    /// Leaves no byte of the entries dropped so far in any file. Blocks until then, while
    /// writes continue. Returns `false` if it must be tried again, as on a full disk. Calls must not
    /// overlap, and need a writer thread.
    pub fn erase_dead_records(&self) -> Result<bool, JournalError> {
        erase(&self.0.shared)
    }

    /// The last value passed to [`Journal::save_erased_at`] for this directory. Blocks on the disk.
    #[must_use]
    pub fn erased_at(&self) -> Option<u64> {
        self.0.shared.lock.lock().as_ref()?.erased_at()
    }

    /// Stores when the last erasure began, as far as the disk allows. Blocks on the disk.
    pub fn save_erased_at(&self, time_ms: u64) {
        if let Some(lock) = &*self.0.shared.lock.lock() {
            lock.save_erased_at(time_ms);
        }
    }

    /// The groups that have a descriptor and were not removed, in order.
    #[must_use]
    pub fn groups(&self) -> Vec<u32> {
        let log_index = self.0.shared.log_index.lock();
        let described = log_index
            .groups
            .iter()
            .filter(|(_, group)| group.descriptor.is_some());
        let mut groups = described.map(|(number, _)| *number).collect::<Vec<_>>();
        groups.sort_unstable();
        groups
    }

    /// The groups that have a vote but no descriptor, such as removed groups, in order.
    #[must_use]
    pub fn vote_only_groups(&self) -> Vec<u32> {
        let log_index = self.0.shared.log_index.lock();
        let left = log_index
            .groups
            .iter()
            .filter(|(_, group)| group.descriptor.is_none() && group.vote.is_some());
        let mut groups = left.map(|(number, _)| *number).collect::<Vec<_>>();
        groups.sort_unstable();
        groups
    }

    /// Returns a group's log, which is created by its first write. After removal the handle rejects
    /// writes, and a later call returns a new log.
    #[must_use]
    pub fn group(&self, group: u32) -> GroupLog {
        GroupLog::new(Arc::clone(&self.0), group)
    }

    /// Calls `listener` once with the first storage error, immediately if it has already occurred.
    pub fn on_failure(&self, listener: Box<dyn Fn(JournalError) + Send + Sync>) {
        self.0.shared.listeners.lock().borrow_mut().push(listener);
        self.0.shared.notify_listeners();
    }

    /// The first storage error. It is final.
    #[must_use]
    pub fn failure(&self) -> Option<JournalError> {
        self.0.shared.log_index.lock().failure.clone()
    }

    /// Replaces the set of groups that use the opposite of the configured durability. Entries
    /// appended earlier may still be unsynced.
    pub fn override_durability(&self, others: FxHashSet<u32>) -> Result<(), JournalError> {
        let shared = &self.0.shared;
        shared.while_open(|| shared.markers.override_durability(&others))??;
        shared
            .log_index
            .lock()
            .batches
            .sync_policy
            .override_durability(others);
        Ok(())
    }

    /// Whether acknowledged entries may be missing because the machine crashed while they were
    /// buffered. Persists across reopening until [`Journal::clear_possible_loss`].
    #[must_use]
    pub fn may_have_lost_entries(&self) -> bool {
        self.0.shared.markers.lost().is_some()
    }

    /// The groups that may have lost acknowledged entries.
    #[must_use]
    pub fn groups_with_possible_loss(&self) -> Vec<u32> {
        let lost = self.0.shared.markers.lost();
        let mut groups = self.groups();
        groups.retain(|group| lost.as_ref().is_some_and(|lost| lost.covers(*group)));
        groups
    }

    /// Clears the data loss marker. The caller must first have durably handled the possible loss.
    pub fn clear_possible_loss(&self) -> Result<(), JournalError> {
        self.0.shared.markers.clear_possible_loss()
    }

    /// Fails the journal and permanently prevents the directory from opening. Used when another
    /// process has this node's identity, since their votes and acknowledgements could conflict.
    pub fn supersede(&self, why: &str) {
        let what = format!(
            "no node may run with this data directory any more: start it with an empty directory, as a \
             new node ({why})"
        );
        if let Err(error) = self.0.shared.markers.supersede(&what) {
            tracing::error!(%error, "the data directory could not be marked as superseded");
        }
        self.0.shared.fail(&JournalError::Superseded { what });
    }

    /// Returns the write progress without blocking on the disk.
    #[must_use]
    pub fn backlog(&self) -> Backlog {
        let shared = &self.0.shared;
        Backlog {
            written_bytes: shared.counters.appended_bytes.load(Ordering::Relaxed),
            unwritten_bytes: shared.log_index.lock().batches.unwritten_bytes(),
        }
    }

    /// Returns activity counters and current sizes.
    #[must_use]
    pub fn statistics(&self) -> JournalStatistics {
        let shared = &self.0.shared;
        let (live_bytes, cached_bytes) = {
            let log_index = shared.log_index.lock();
            (log_index.batches.space.live_bytes(), log_index.cached_bytes)
        };
        let counters = &shared.counters;
        let snapshots = shared.log_index.lock().snapshots();
        JournalStatistics {
            rounds: counters.rounds.load(Ordering::Relaxed),
            flushes: counters.flushes.load(Ordering::Relaxed),
            appended_bytes: counters.appended_bytes.load(Ordering::Relaxed),
            live_bytes,
            disk_bytes: shared
                .store
                .read()
                .as_deref()
                .map_or(0, BatchStore::disk_bytes),
            snapshot_bytes: snapshots.iter().map(|(_, bytes)| bytes).sum(),
            last_flush_nanoseconds: counters.last_flush_nanoseconds.load(Ordering::Relaxed),
            cached_bytes,
        }
    }

    /// Syncs pending changes, stops the writer thread and unlocks the directory. Later changes fail
    /// with [`JournalError::Closed`]. Idempotent. When called from a completion or listener, it
    /// returns without waiting.
    pub fn close(&self) -> Result<(), JournalError> {
        self.0.close();
        self.failure().map_or(Ok(()), Err)
    }

    /// Simulates a process crash for tests. Pending changes are dropped and nothing more is synced,
    /// although the batch in progress completes. Unlocks the directory; later changes fail with
    /// [`JournalError::Closed`].
    pub fn abandon(&self) {
        self.0.shared.abandon();
        self.0.close();
    }
}
