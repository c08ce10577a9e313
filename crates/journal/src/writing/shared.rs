//! Submission of changes and propagation of failures.

use std::cell::RefCell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ThreadId;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, ReentrantMutex, RwLock};

use crate::error::{Completion, JournalError};
use crate::index::{LogIndex, Parked};
use crate::statistics::Counters;
use crate::store::{BatchStore, DirectoryLock, MarkerFiles, SnapshotStore};

/// After a slower write, the next batch is not written inline.
const INLINE_LATENCY_MAX: Duration = Duration::from_millis(1);

/// Runs on the submitting thread and returns whether that thread will soon call `InlineWriter::inline_offer`.
/// Must not call the journal.
pub(crate) type InlineOffer = Box<dyn Fn() -> bool + Send + Sync>;

/// Receives the first storage error.
pub(crate) type FailureListener = Box<dyn Fn(JournalError) + Send + Sync>;

/// The options that concern the writer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub cached_bytes_max: u64,
    pub gc_dead_bytes_min: u64,
}

/// Called when an idle stepped writer has work.
#[cfg(any(test, feature = "testing"))]
pub(crate) type Waker = std::sync::Arc<dyn Fn() + Send + Sync>;

/// The state shared by callers and the writer.
pub(crate) struct Shared {
    pub settings: Settings,
    pub log_index: Mutex<LogIndex>,
    pub wake: Condvar,
    #[cfg(any(test, feature = "testing"))]
    pub waker: Option<Waker>,
    /// `None` once the journal is closed.
    pub store: RwLock<Option<Box<dyn BatchStore>>>,
    pub lock: Mutex<Option<DirectoryLock>>,
    pub markers: MarkerFiles,
    pub snapshots: SnapshotStore,
    pub counters: Counters,
    /// Held while listeners run. Reentrant because a listener may call the journal.
    pub listeners: ReentrantMutex<RefCell<Vec<FailureListener>>>,
    pub inline_offer: OnceLock<InlineOffer>,
    /// Whether an inline write may include a sync.
    pub syncs_inline: AtomicBool,
    /// The thread currently performing an inline write.
    pub inline_thread: Mutex<Option<ThreadId>>,
}

impl Shared {
    /// Applies a change and calls `done` once it is durable. Returns whether it was accepted.
    pub(crate) fn submit(
        &self,
        done: Completion,
        change: impl FnOnce(&mut LogIndex) -> Result<(), JournalError>,
    ) -> bool {
        let mut log_index = self.log_index.lock();
        if let Err(error) = log_index.check_open().and_then(|()| change(&mut log_index)) {
            drop(log_index);
            done(Err(error));
            return false;
        }
        log_index.batches.complete_with(done);
        if log_index.parked == Parked::No || self.will_write_inline(&log_index) {
            return true;
        }
        log_index.parked = Parked::No;
        drop(log_index);
        self.wake_writer();
        true
    }

    /// Whether the submitting thread will write the pending batch itself.
    fn will_write_inline(&self, log_index: &LogIndex) -> bool {
        let took = self.counters.last_flush_nanoseconds.load(Ordering::Relaxed);
        self.inline_offer.get().is_some_and(|offered| {
            took <= INLINE_LATENCY_MAX.as_nanos() as u64
                && log_index.batches.are_small()
                && (self.syncs_inline.load(Ordering::Relaxed) || !log_index.batches.needs_sync())
                && offered()
        })
    }

    pub(crate) fn wake_writer(&self) {
        self.wake.notify_one();
        #[cfg(any(test, feature = "testing"))]
        if let Some(waker) = &self.waker {
            waker();
        }
    }

    /// Uses the store, unless the journal is closed.
    pub(crate) fn with_store<T>(
        &self,
        work: impl FnOnce(&dyn BatchStore) -> Result<T, JournalError>,
    ) -> Result<T, JournalError> {
        match self.store.read().as_deref() {
            Some(store) => work(store),
            None => Err(JournalError::Closed),
        }
    }

    /// Runs a file operation unless the journal is closed. After closing, the files belong to the
    /// next instance.
    pub(crate) fn while_open<T>(&self, work: impl FnOnce() -> T) -> Result<T, JournalError> {
        self.with_store(|_| Ok(work()))
    }

    /// Stops writing permanently. All pending and later changes fail with the first error.
    pub(crate) fn fail(&self, error: &JournalError) {
        let (waiting, failure) = {
            let mut log_index = self.log_index.lock();
            let failure = log_index
                .failure
                .get_or_insert_with(|| error.clone())
                .clone();
            (log_index.batches.abandon(), failure)
        };
        tracing::error!(error = %failure, "the storage has stopped; nothing is written any more");
        self.notify_listeners();
        run_completions(waiting, &Err(failure));
    }

    /// Stops writing permanently and drops pending changes without notifying the listeners.
    pub(crate) fn abandon(&self) {
        self.listeners.lock().take();
        let waiting = {
            let mut log_index = self.log_index.lock();
            log_index.failure.get_or_insert(JournalError::Closed);
            log_index.batches.abandon()
        };
        run_completions(waiting, &Err(JournalError::Closed));
    }

    /// Reports the failure, if any, once to each listener. Returns after all have run, even if
    /// another thread runs them.
    pub(crate) fn notify_listeners(&self) {
        let Some(failure) = self.log_index.lock().failure.clone() else {
            return;
        };
        let listeners = self.listeners.lock();
        for listener in listeners.take() {
            listener(failure.clone());
        }
    }
}

/// Runs each completion, containing panics so that the others and the thread survive.
pub(crate) fn run_completions(completions: Vec<Completion>, result: &Result<(), JournalError>) {
    for completion in completions {
        let result = result.clone();
        let call = std::panic::AssertUnwindSafe(|| completion(result));
        if std::panic::catch_unwind(call).is_err() {
            tracing::error!("a completion panicked");
        }
    }
}
