//! What callers and the writing thread share.

use std::cell::RefCell;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::thread::ThreadId;

use parking_lot::{Condvar, Mutex, ReentrantMutex, RwLock};

use crate::book::{Book, Parked};
use crate::error::{Completion, JournalError};
use crate::limits::HELPED_ROUND_MAX;
use crate::statistics::Counters;
use crate::store::{DirectoryLock, Notes, RoundStore, SnapshotHome};

/// Asked, on the thread of a change, whether it comes to `Helper::help` before long. May not call
/// the journal.
pub(crate) type Offer = Box<dyn Fn() -> bool + Send + Sync>;

/// Told of the first failure.
pub(crate) type FailureListener = Box<dyn Fn(JournalError) + Send + Sync>;

/// What the options say of writing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub cached_bytes_max: u64,
    pub clean_dead_bytes_min: u64,
}

/// Called when a writer that rests has something to do, and has no thread that could be woken.
#[cfg(any(test, feature = "testing"))]
pub(crate) type Waker = std::sync::Arc<dyn Fn() + Send + Sync>;

/// See the module.
pub(crate) struct Shared {
    pub settings: Settings,
    pub book: Mutex<Book>,
    pub wake: Condvar,
    #[cfg(any(test, feature = "testing"))]
    pub waker: Option<Waker>,
    /// Gone once the journal is closed.
    pub store: RwLock<Option<Box<dyn RoundStore>>>,
    pub lock: Mutex<Option<DirectoryLock>>,
    pub notes: Notes,
    pub snapshots: SnapshotHome,
    pub counters: Counters,
    /// Locked while they are told, by a thread that may come back here from one of them.
    pub listeners: ReentrantMutex<RefCell<Vec<FailureListener>>>,
    pub help: OnceLock<Offer>,
    /// The thread that writes a round in place of the writing thread.
    pub helping: Mutex<Option<ThreadId>>,
}

impl Shared {
    /// Gives the directory, if there is one, a format that earlier programs refuse.
    pub(crate) fn raise_format(&self, format: u32) -> Result<(), JournalError> {
        let lock = self.lock.lock();
        lock.as_ref().map_or(Ok(()), |it| it.raise_format(format))
    }

    /// Makes a change and has `done` called once it is durable. Returns whether it was accepted.
    pub(crate) fn submit(
        &self,
        done: Completion,
        change: impl FnOnce(&mut Book) -> Result<(), JournalError>,
    ) -> bool {
        let mut book = self.book.lock();
        if let Err(error) = book.check_open().and_then(|()| change(&mut book)) {
            drop(book);
            done(Err(error));
            return false;
        }
        book.rounds.complete_with(done);
        if book.parked == Parked::No || self.is_helped(&book) {
            return true;
        }
        book.parked = Parked::No;
        drop(book);
        self.wake_writer();
        true
    }

    /// Whether somebody is going to write what waits in place of the writing thread.
    fn is_helped(&self, book: &Book) -> bool {
        let took = self.counters.last_flush_nanoseconds.load(Ordering::Relaxed);
        self.help.get().is_some_and(|offered| {
            took <= HELPED_ROUND_MAX.as_nanos() as u64 && book.rounds.are_small() && offered()
        })
    }

    /// Wakes the writer, which rests.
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
        work: impl FnOnce(&dyn RoundStore) -> Result<T, JournalError>,
    ) -> Result<T, JournalError> {
        match self.store.read().as_deref() {
            Some(store) => work(store),
            None => Err(JournalError::Closed),
        }
    }

    /// Does something with the files beside the store, unless the journal is closed: from then on
    /// they belong to whoever opens it next.
    pub(crate) fn while_open<T>(&self, work: impl FnOnce() -> T) -> Result<T, JournalError> {
        self.with_store(|_| Ok(work()))
    }

    /// Ends all writing for good: the first error is given to all that wait and all that come.
    pub(crate) fn fail(&self, error: &JournalError) {
        let (waiting, failure) = {
            let mut book = self.book.lock();
            let failure = book.failure.get_or_insert_with(|| error.clone()).clone();
            (book.rounds.abandon(), failure)
        };
        tracing::error!(error = %failure, "the storage has stopped; nothing is written any more");
        self.tell_listeners();
        run_completions(waiting, &Err(failure));
    }

    /// Ends all writing for good, without a failure: what waits is given up.
    pub(crate) fn abandon(&self) {
        self.listeners.lock().take();
        let waiting = {
            let mut book = self.book.lock();
            book.failure.get_or_insert(JournalError::Closed);
            book.rounds.abandon()
        };
        run_completions(waiting, &Err(JournalError::Closed));
    }

    /// Tells the listeners of the failure, if there is one, and each of them once. Returns when all
    /// were told, whoever does it.
    pub(crate) fn tell_listeners(&self) {
        let Some(failure) = self.book.lock().failure.clone() else {
            return;
        };
        let listeners = self.listeners.lock();
        for listener in listeners.take() {
            listener(failure.clone());
        }
    }
}

/// Calls each completion; one that panics does not take the others, or the thread, with it.
pub(crate) fn run_completions(completions: Vec<Completion>, result: &Result<(), JournalError>) {
    for completion in completions {
        let result = result.clone();
        let call = std::panic::AssertUnwindSafe(|| completion(result));
        if std::panic::catch_unwind(call).is_err() {
            tracing::error!("a completion panicked");
        }
    }
}
