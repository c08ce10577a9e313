//! The reads that wait for the disk just now. One that never returns can tell nobody how long it took.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// See the module: when each began. A thread has one at a time.
#[derive(Debug, Default)]
pub(crate) struct DiskReads(Mutex<Vec<Instant>>);

impl DiskReads {
    /// Counts a read among them while it lasts.
    pub(crate) fn during<T>(&self, read: impl FnOnce() -> T) -> T {
        let begun = Instant::now();
        self.0.lock().push(begun);
        let outcome = read();
        let mut all = self.0.lock();
        if let Some(at) = all.iter().position(|it| *it == begun) {
            all.swap_remove(at);
        }
        outcome
    }

    /// How long the oldest one has waited.
    pub(crate) fn longest(&self) -> Duration {
        let oldest = self.0.lock().iter().min().copied();
        oldest.map_or(Duration::ZERO, |begun| begun.elapsed())
    }
}
