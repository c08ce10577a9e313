//! The queue of events from the engine to the host.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::host::events::{Event, StateMachineHost};
use crate::host::waker::HostWaker;
use crate::limits::QUEUED_LOGS_MAX;

/// A push was abandoned because its stop flag was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stopped;

#[derive(Default)]
struct Waiting {
    events: VecDeque<Event>,
    bytes: usize,
    /// Number of queued log messages.
    lines: usize,
    /// Time of the last drain, or of the first push since. Meaningless while empty.
    since: Option<Instant>,
}

/// One queue for all groups, in commit order per group.
///
/// Entries and snapshot chunks wait when the byte limit is reached, which applies backpressure to
/// openraft. Other events are rare or bounded by admission, and never wait. The host is woken once
/// each time the queue becomes non-empty.
pub(crate) struct EventQueue {
    waker: Arc<HostWaker>,
    bytes_max: usize,
    waiting: Mutex<Waiting>,
    capacity: Notify,
}

impl EventQueue {
    pub(crate) fn new(host: Arc<dyn StateMachineHost>, bytes_max: usize) -> Self {
        Self {
            waker: HostWaker::new(host),
            bytes_max,
            waiting: Mutex::default(),
            capacity: Notify::new(),
        }
    }

    /// Adds an event regardless of the limit.
    pub(crate) fn push(&self, event: Event) {
        self.add(event);
        self.waker.wake_host();
    }

    fn add(&self, event: Event) {
        let mut waiting = self.waiting.lock();
        if waiting.events.is_empty() {
            waiting.since = Some(Instant::now());
        }
        waiting.bytes += event.cost();
        waiting.lines += usize::from(event.is_log());
        waiting.events.push_back(event);
    }

    /// Adds a log message, or drops it if too many are queued.
    pub(crate) fn push_log(&self, line: Event) {
        if self.waiting.lock().lines < QUEUED_LOGS_MAX {
            self.push(line);
        }
    }

    /// Adds an event once there is capacity, unless `stop` is set first. The wake-up may be delayed
    /// unless the event is `awaited`.
    pub(crate) async fn push_bounded(
        &self,
        event: Event,
        awaited: bool,
        stop: &AtomicBool,
    ) -> Result<(), Stopped> {
        loop {
            let capacity = self.capacity.notified();
            tokio::pin!(capacity);
            // Register first, so that a drain after the check is not missed.
            capacity.as_mut().enable();
            if stop.load(Ordering::SeqCst) {
                return Err(Stopped);
            }
            if self.waiting.lock().bytes < self.bytes_max {
                break;
            }
            capacity.await;
        }
        self.add(event);
        if awaited {
            self.waker.wake_host();
        } else {
            self.waker.wake_host_later();
        }
        Ok(())
    }

    /// Wakes blocked producers to recheck capacity and their stop flag.
    pub(crate) fn wake_waiters(&self) {
        self.capacity.notify_waiters();
    }

    /// Appends whole events up to `bytes_max`, but at least one if any is queued. Returns whether
    /// more remain.
    pub(crate) fn drain(&self, into: &mut Vec<u8>, bytes_max: usize) -> bool {
        let start = into.len();
        let mut waiting = self.waiting.lock();
        let was_full = waiting.bytes >= self.bytes_max;
        while let Some(event) = waiting.events.front() {
            let cost = event.cost();
            if into.len() > start && into.len() - start + cost > bytes_max {
                break;
            }
            event.write(into);
            let line = event.is_log();
            waiting.bytes -= cost;
            waiting.lines -= usize::from(line);
            waiting.events.pop_front();
        }
        let more = !waiting.events.is_empty();
        if more {
            waiting.since = Some(Instant::now());
        } else {
            self.waker.emptied();
        }
        let has_room = waiting.bytes < self.bytes_max;
        drop(waiting);
        if was_full && has_room {
            self.wake_waiters();
        }
        more
    }

    /// Drops a group's stale state events when it is reopened.
    pub(crate) fn forget(&self, group: u32) {
        let mut waiting = self.waiting.lock();
        waiting
            .events
            .retain(|event| event.state_of() != Some(group));
        waiting.bytes = waiting.events.iter().map(Event::cost).sum();
        drop(waiting);
        self.wake_waiters();
    }

    /// How long events have been queued without a drain.
    pub(crate) fn undrained_for(&self) -> Duration {
        let waiting = self.waiting.lock();
        let since = waiting.since.filter(|_| !waiting.events.is_empty());
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Whether the byte limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= self.bytes_max
    }

    pub(crate) fn bytes(&self) -> usize {
        self.waiting.lock().bytes
    }
}

#[cfg(test)]
#[path = "event_queue_tests.rs"]
mod tests;
