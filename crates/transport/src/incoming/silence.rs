//! Detects a dead dialer from the absence of its pings.
//!
//! HTTP/2 keepalive on the server has a single interval for all connections. One that suits clients
//! would keep a member with many idle peers busy.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::limits::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};

/// The last part of the timeout. If this process was stalled, the dialer's pings are still unread
/// when the first part ends.
const GRACE: Duration = Duration::from_secs(1);

/// The read timeout of an inbound connection.
#[derive(Debug)]
pub(super) struct SilenceTimeout {
    last_read: Mutex<Instant>,
    /// The dialer's keepalive interval.
    keepalive: Mutex<Duration>,
}

impl SilenceTimeout {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last_read: Mutex::new(now),
            keepalive: Mutex::new(KEEPALIVE_INTERVAL),
        }
    }

    pub(super) fn set_keepalive(&self, interval: Duration) {
        *self.keepalive.lock() = interval;
    }

    pub(super) fn record_read(&self) {
        *self.last_read.lock() = Instant::now();
    }

    /// Resolves once a ping is overdue by [`KEEPALIVE_TIMEOUT`].
    pub(super) async fn elapsed(&self) {
        loop {
            let deadline = self.grace_start();
            sleep_until(deadline).await;
            if self.grace_start() == deadline {
                sleep(GRACE).await;
                if self.grace_start() == deadline {
                    return;
                }
            }
        }
    }

    fn grace_start(&self) -> Instant {
        *self.last_read.lock() + *self.keepalive.lock() + KEEPALIVE_TIMEOUT - GRACE
    }
}
