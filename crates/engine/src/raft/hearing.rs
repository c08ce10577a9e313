//! When a member last heard of its leader, and until when it keeps to what it promised one before
//! it was opened.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{ELECTION_FLUSHES, ELECTION_SPREAD_DIVISOR};

/// See the module.
pub(crate) struct Hearing {
    opened: Instant,
    /// Until when the member gives no votes and does not stand: it may have acknowledged a lease
    /// when it was open before.
    pub(crate) guarded_until: Instant,
    /// How long a leader that was heard is honoured.
    pub(crate) election_timeout: Duration,
    /// Microseconds of silence after which another leader is elected, no fewer than that.
    patience: AtomicU64,
    /// Microseconds from `opened`, plus 1; 0 = never.
    last: AtomicU64,
    /// Microseconds from `opened` until which an election may wait for disks.
    voting: AtomicU64,
    /// Microseconds from `opened` at which a silence began. Unlike `last`, elections do not move it.
    silent_from: AtomicU64,
}

impl Hearing {
    /// Nothing was heard yet.
    pub(crate) fn new(guarded_until: Instant, election_timeout: Duration) -> Self {
        Self {
            opened: Instant::now(),
            guarded_until,
            election_timeout,
            patience: AtomicU64::new(election_timeout.as_micros() as u64),
            last: AtomicU64::new(0),
            voting: AtomicU64::new(0),
            silent_from: AtomicU64::new(0),
        }
    }

    /// How long a leader may be silent until another one is elected.
    pub(crate) fn patience(&self) -> Duration {
        Duration::from_micros(self.patience.load(Ordering::Relaxed))
    }

    /// Sets it; `None`: as long as a leader is honoured, and it is never less.
    pub(crate) fn set_patience(&self, patience: Option<Duration>) {
        let patience = patience.unwrap_or_default().max(self.election_timeout);
        let micros = patience.as_micros() as u64;
        self.patience.store(micros, Ordering::Relaxed);
    }

    /// A leader may have been heard at this time.
    pub(crate) fn at_least(&self, at: Instant) {
        let since = at.saturating_duration_since(self.opened).as_micros() as u64;
        self.last.fetch_max(since + 1, Ordering::Relaxed);
    }

    /// A leader has sent something, or can from now on.
    pub(crate) fn end_silence(&self, now: Instant) {
        let since = now.saturating_duration_since(self.opened).as_micros() as u64;
        self.silent_from.fetch_max(since, Ordering::Relaxed);
    }

    /// How long ago that was.
    pub(crate) fn silence(&self) -> Duration {
        let from = Duration::from_micros(self.silent_from.load(Ordering::Relaxed));
        self.opened.elapsed().saturating_sub(from)
    }

    /// Another node stands or was elected: it gets some time before this one stands against it.
    pub(crate) fn give_way(&self) {
        let grace = self.election_timeout / ELECTION_SPREAD_DIVISOR;
        if let Some(heard) = (Instant::now() + grace).checked_sub(self.patience()) {
            self.at_least(heard);
        }
    }

    /// Awaits the write of a vote. Other disks are taken to be as slow: to stand before they are done would depose the winner.
    pub(crate) async fn vote<T>(&self, saving: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        self.voting.store(u64::MAX, Ordering::Relaxed);
        let saved = saving.await;
        let flush = begun.elapsed().min(self.election_timeout);
        let until = self.opened.elapsed() + flush * ELECTION_FLUSHES;
        self.voting
            .store(until.as_micros() as u64, Ordering::Relaxed);
        saved
    }

    /// Whether an election may still wait for disks.
    pub(crate) fn is_voting(&self) -> bool {
        (self.opened.elapsed().as_micros() as u64) < self.voting.load(Ordering::Relaxed)
    }

    /// When a leader was last heard.
    pub(crate) fn last(&self) -> Option<Instant> {
        let since = self.last.load(Ordering::Relaxed).checked_sub(1);
        since.map(|since| self.opened + Duration::from_micros(since))
    }
}
