//! Pauses after snapshots that could not be stored: each is longer than the one before, until one
//! is stored.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::limits::{SNAPSHOT_PAUSE_MAX, SNAPSHOT_PAUSE_MIN};

/// See the module.
#[derive(Default)]
pub(crate) struct SnapshotPauses {
    failing: Mutex<Failing>,
    closed: Notify,
}

#[derive(Default)]
struct Failing {
    /// The present pause; `None`: the last snapshot was stored.
    pause: Option<Duration>,
    over_at: Option<Instant>,
    /// Whether a task tries again.
    tried: bool,
}

impl SnapshotPauses {
    /// Until when no further snapshot is to be tried.
    pub(crate) fn pausing_until(&self) -> Option<Instant> {
        let over_at = self.failing.lock().over_at;
        over_at.filter(|over_at| *over_at > Instant::now())
    }

    /// Whether the last one could not be stored.
    pub(crate) fn is_failing(&self) -> bool {
        self.failing.lock().pause.is_some()
    }

    /// Ends all pauses: the group closes.
    pub(crate) fn close(&self) {
        self.closed.notify_waiters();
    }

    /// Begins the next pause; whether somebody has to be found who tries again after it.
    pub(super) fn failed(&self) -> (Duration, bool) {
        let failing = &mut *self.failing.lock();
        let twice = failing.pause.map(|pause| 2 * pause);
        let pause = twice.unwrap_or(SNAPSHOT_PAUSE_MIN).min(SNAPSHOT_PAUSE_MAX);
        failing.pause = Some(pause);
        failing.over_at = Some(Instant::now() + pause);
        (pause, !std::mem::replace(&mut failing.tried, true))
    }

    /// When to try again; `None`: there is no need to.
    pub(crate) fn next_try(&self) -> Option<Instant> {
        let failing = &mut *self.failing.lock();
        failing.tried = failing.pause.is_some();
        // Where the last try has not come to its end, or was put off, a whole pause goes by.
        let pause = failing.pause?;
        let over_at = failing.over_at.filter(|at| *at > Instant::now());
        Some(over_at.unwrap_or_else(|| Instant::now() + pause))
    }

    /// A snapshot was stored; whether none could be before.
    pub(super) fn stored(&self) -> bool {
        let failing = &mut *self.failing.lock();
        failing.over_at = None;
        failing.pause.take().is_some()
    }

    /// Waits until then, unless the group closes before; whether it did not.
    pub(super) async fn wait_until(&self, then: Instant, closes: &AtomicBool) -> bool {
        let closed = self.closed.notified();
        tokio::pin!(closed);
        // Whoever closes the group between the look below and the wait is heard.
        closed.as_mut().enable();
        !closes.load(Ordering::SeqCst) && timeout_at(then, closed).await.is_err()
    }
}
