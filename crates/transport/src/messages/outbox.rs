//! A stream's send queue and its table of pending requests.

use std::collections::VecDeque;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::Bytes;
use futures::Stream;
use parking_lot::Mutex;
use prost::Message;
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::sync::{Notify, oneshot};

use super::convert;
use super::window::Window;
use super::wire;
use super::wire::item::Kind;
use crate::error::CallError;
use crate::limits::{
    FRAME_BYTES_MAX, ITEM_BYTES_MAX, QUEUE_BYTES_MAX, QUEUE_ITEMS_MAX, REQUESTS_IN_FLIGHT_MAX,
};
use crate::statistics::Counters;

/// Larger items are split into parts of `FRAME_BYTES_MAX`, so that pings can be interleaved.
const ITEM_WHOLE_BYTES_MAX: usize = 512 * 1024;

type Completion = oneshot::Sender<Result<Kind, CallError>>;

struct Queued {
    item: wire::Item,
    bytes: usize,
}

#[derive(Default)]
struct State {
    /// Control messages, which are sent ahead of queued items.
    control: wire::Frame,
    has_control: bool,
    items: VecDeque<Queued>,
    /// The unsent remainder of an item that is split into parts.
    remainder: Bytes,
    /// Bytes of `items` and `remainder`.
    bytes: usize,
    /// The handshake has succeeded, so items may be sent.
    open: bool,
    /// The stream ends once the queue is drained.
    ended: bool,
    /// Set when the stream has failed. Later requests get this error.
    failed: Option<CallError>,
    waker: Option<Waker>,
    waiting: FxHashMap<u64, Completion>,
    last_id: u64,
    /// Present only on the side that sends pings.
    window: Option<Window>,
}

impl State {
    fn has_items(&self) -> bool {
        self.open && !(self.items.is_empty() && self.remainder.is_empty())
    }

    fn has_capacity(&self) -> bool {
        self.bytes < QUEUE_BYTES_MAX && self.items.len() < QUEUE_ITEMS_MAX
    }

    /// The stream offset after the last queued item, if it lies outside the window.
    fn full_up_to(&self) -> Option<u64> {
        let window = self.window.as_ref()?;
        Some(window.offset_after(self.bytes)).filter(|end| !window.contains(*end))
    }

    fn enqueue(&mut self, item: wire::Item, bytes: usize) {
        self.bytes += bytes;
        self.items.push_back(Queued { item, bytes });
    }

    /// Splits the next part off a large item.
    fn next_part(&mut self) -> wire::Part {
        let length = self.remainder.len().min(FRAME_BYTES_MAX);
        let bytes = self.remainder.split_to(length);
        self.bytes -= length;
        wire::Part {
            last: self.remainder.is_empty(),
            bytes,
        }
    }

    /// Builds the next frame. Also returns the count and total size of its items.
    fn next_frame(&mut self) -> (wire::Frame, usize, usize) {
        let mut frame = mem::take(&mut self.control);
        self.has_control = false;
        if !self.has_items() {
            return (frame, 0, 0);
        }
        let long = |queued: &Queued| queued.bytes > ITEM_WHOLE_BYTES_MAX;
        if self.remainder.is_empty()
            && self.items.front().is_some_and(long)
            && let Some(queued) = self.items.pop_front()
        {
            self.bytes -= queued.bytes;
            self.remainder = queued.item.encode_to_vec().into();
            self.bytes += self.remainder.len();
        }
        if !self.remainder.is_empty() {
            let part = self.next_part();
            let (items, bytes) = (usize::from(part.last), part.bytes.len());
            frame.part = Some(part);
            return (frame, items, bytes);
        }
        let mut bytes = 0;
        while let Some(queued) = self.items.front() {
            if bytes > 0 && (bytes + queued.bytes > FRAME_BYTES_MAX || long(queued)) {
                break;
            }
            bytes += queued.bytes;
            frame
                .items
                .extend(self.items.pop_front().map(|queued| queued.item));
        }
        self.bytes -= bytes;
        let items = frame.items.len();
        (frame, items, bytes)
    }
}

/// The sending half of a stream.
///
/// Items are sent in FIFO order, and the queue is bounded in bytes and items. Every request
/// completes exactly once: by its response, by the end of the stream, or by being dropped. When the
/// stream ends, sent and unsent requests get different errors.
pub(crate) struct Outbox {
    state: Mutex<State>,
    counters: Arc<Counters>,
    /// Notified when a frame is sent or acknowledged, and when the stream fails.
    progress: Notify,
    /// Notified when the stream fails.
    closed: Notify,
    /// Held by the first caller waiting for the window, which keeps the waiters in FIFO order.
    window_waiters: tokio::sync::Mutex<()>,
}

impl Outbox {
    pub(crate) fn new(counters: Arc<Counters>) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State::default()),
            counters,
            progress: Notify::new(),
            closed: Notify::new(),
            window_waiters: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        result
    }

    fn control(&self, change: impl FnOnce(&mut wire::Frame)) {
        self.change(|state| {
            change(&mut state.control);
            state.has_control = true;
        });
    }

    pub(crate) fn send_hello(&self, hello: wire::Hello) {
        self.control(|frame| frame.hello = Some(hello));
    }

    /// Sends a refusal and ends the stream.
    pub(crate) fn refuse(&self, refusal: wire::Refusal) {
        self.control(|frame| frame.refusal = Some(refusal));
        self.end();
    }

    pub(crate) fn ping(&self) {
        let ping = (self.state.lock().window.as_mut()).map(|it| it.ping(Instant::now()));
        self.control(|frame| frame.ping = ping);
    }

    pub(crate) fn pong(&self, pong: wire::Pong) {
        self.control(|frame| frame.pong = Some(pong));
    }

    /// Starts tracking the bytes in flight.
    pub(crate) fn set_window(&self, window: Window) {
        self.state.lock().window = Some(window);
    }

    /// Marks the stream as idle if the peer owes no response and has acknowledged all data. Returns
    /// whether it did.
    pub(crate) fn enter_idle(&self) -> bool {
        let mut state = self.state.lock();
        let is_settled = state.waiting.is_empty() && !state.has_items();
        is_settled && state.window.as_mut().is_some_and(Window::enter_idle)
    }

    /// Waits until an idle stream sends a frame. Returns the time of the latest ping, and whether it
    /// has been answered.
    pub(crate) async fn idle_ended(&self) -> (Instant, bool) {
        loop {
            let next = self.progress.notified();
            if let Some(ping) = (self.state.lock().window.as_ref()).and_then(Window::latest_ping) {
                return ping;
            }
            next.await;
        }
    }

    /// Advances the window and records the round-trip time.
    pub(crate) fn ping_answered(&self, stamp: u64) {
        let now = Instant::now();
        let times = (self.state.lock().window.as_mut()).map(|it| it.on_pong(stamp, now));
        if let Some((round_trip, waited)) = times {
            self.counters.answered(round_trip, waited);
        }
        self.progress.notify_waiters();
    }

    /// See [`Peer::window_ready`](crate::Peer::turn).
    pub(crate) fn window_ready(self: Arc<Self>) -> Option<impl Future<Output = ()>> {
        let is_free =
            self.window_waiters.try_lock().is_ok() && self.state.lock().full_up_to().is_none();
        (!is_free).then_some(async move {
            let _first = self.window_waiters.lock().await;
            // Ignore items queued later without waiting: they could starve this caller.
            let end = self.state.lock().full_up_to().unwrap_or(0);
            let in_window = |state: &State| state.window.as_ref().is_none_or(|it| it.contains(end));
            wait(&self.progress, || in_window(&self.state.lock())).await;
        })
    }

    /// Starts sending items. Called after the handshake.
    pub(crate) fn open(&self) {
        self.change(|state| state.open = true);
    }

    /// Ends the stream once the queue is drained.
    pub(crate) fn end(&self) {
        self.change(|state| state.ended = true);
    }

    /// Enqueues a request.
    pub(crate) fn request(
        self: &Arc<Self>,
        group: u32,
        kind: Kind,
    ) -> Result<PendingCall, CallError> {
        let mut item = wire::Item {
            id: 0,
            group,
            kind: Some(kind),
        };
        let (settle, answer) = oneshot::channel();
        let id = self.change(|state| {
            if state.waiting.len() >= REQUESTS_IN_FLIGHT_MAX {
                return Err(CallError::Overloaded);
            }
            item.id = state.last_id + 1;
            let id = item.id;
            Self::admit(state, item)?;
            state.last_id = id;
            state.waiting.insert(id, settle);
            Ok(id)
        })?;
        Ok(PendingCall {
            outbox: self.clone(),
            id,
            answer,
            settled: false,
        })
    }

    /// Enqueues a one-way message.
    pub(crate) fn note(&self, group: u32, kind: Kind) -> Result<(), CallError> {
        let item = wire::Item {
            id: 0,
            group,
            kind: Some(kind),
        };
        self.change(|state| Self::admit(state, item))
    }

    fn admit(state: &mut State, item: wire::Item) -> Result<(), CallError> {
        if let Some(error) = &state.failed {
            return Err(error.clone());
        }
        let bytes = item.encoded_len();
        if bytes > ITEM_BYTES_MAX {
            return Err(CallError::TooLong(bytes));
        }
        let capacity =
            state.items.len() < QUEUE_ITEMS_MAX && state.bytes + bytes <= QUEUE_BYTES_MAX;
        if !capacity && state.bytes > 0 {
            return Err(CallError::Overloaded);
        }
        state.enqueue(item, bytes);
        Ok(())
    }

    /// Enqueues a response even if the queue is full. The caller applies backpressure with
    /// [`Outbox::has_capacity`].
    pub(crate) fn answer(&self, id: u64, group: u32, kind: Kind) {
        let mut item = wire::Item {
            id,
            group,
            kind: Some(kind),
        };
        let mut bytes = item.encoded_len();
        if bytes > ITEM_BYTES_MAX {
            item.kind = Some(convert::response_too_long());
            bytes = item.encoded_len();
        }
        self.change(|state| {
            if state.failed.is_none() {
                state.enqueue(item, bytes);
            }
        });
    }

    /// Whether the queue is below its limits, so that more requests may be read.
    pub(crate) fn has_capacity(&self) -> bool {
        self.state.lock().has_capacity()
    }

    /// Waits until the queue has capacity or the stream fails.
    pub(crate) async fn capacity(&self) {
        let capacity = |state: &State| state.failed.is_some() || state.has_capacity();
        wait(&self.progress, || capacity(&self.state.lock())).await;
    }

    /// Waits until the stream fails.
    pub(crate) async fn closed(&self) {
        wait(&self.closed, || self.state.lock().failed.is_some()).await;
    }

    /// Completes a pending request with its response.
    pub(crate) fn settle(&self, id: u64, kind: Kind) {
        let settle = self.state.lock().waiting.remove(&id);
        if let Some(settle) = settle {
            // The caller may have dropped the request.
            let _ = settle.send(Ok(kind));
        }
    }

    /// Fails the stream. Unsent requests get `error`; sent ones get [`CallError::Lost`].
    pub(crate) fn fail(&self, error: &CallError, lost: &str) {
        let (waiting, unsent) = self.change(|state| {
            if state.failed.is_some() {
                return (FxHashMap::default(), FxHashSet::default());
            }
            state.failed = Some(error.clone());
            state.bytes = 0;
            state.remainder = Bytes::new();
            state.window = None;
            let unsent = mem::take(&mut state.items)
                .into_iter()
                // Calls go both ways on a client's stream, and a response carries the peer's id.
                .filter(|queued| !queued.item.is_call_response())
                .map(|queued| queued.item.id)
                .collect();
            (mem::take(&mut state.waiting), unsent)
        });
        let lost = CallError::Lost(Arc::from(crate::error::truncate_text(lost)));
        for (id, settle) in waiting {
            let error = if unsent.contains(&id) { error } else { &lost };
            let _ = settle.send(Err(error.clone()));
        }
        self.progress.notify_waiters();
        self.closed.notify_waiters();
    }

    /// Fails all requests with the same error and discards queued items, but still sends control
    /// messages. Only valid before the handshake completes or when the stream is ending.
    pub(crate) fn reject_pending(&self, error: &CallError) {
        let waiting = self.change(|state| {
            state.items.clear();
            state.remainder = Bytes::new();
            state.bytes = 0;
            mem::take(&mut state.waiting)
        });
        for settle in waiting.into_values() {
            let _ = settle.send(Err(error.clone()));
        }
    }

    /// Returns the queued bytes, queued items and pending requests.
    pub(crate) fn load(&self) -> (usize, usize, usize) {
        let state = self.state.lock();
        (state.bytes, state.items.len(), state.waiting.len())
    }

    /// The frames to send on an outbound stream. Dropping them has no effect, because the receiving
    /// half reports why the stream ended.
    pub(crate) fn frames(self: &Arc<Self>) -> Frames {
        Frames {
            outbox: self.clone(),
            yielded: false,
            fails_on_drop: false,
        }
    }

    /// The frames to send on an inbound stream. Dropping them fails the stream.
    pub(crate) fn response_frames(self: &Arc<Self>) -> Frames {
        Frames {
            outbox: self.clone(),
            yielded: false,
            fails_on_drop: true,
        }
    }
}

/// Waits until `holds` returns true, checking again after each notification.
async fn wait(notify: &Notify, holds: impl Fn() -> bool) {
    loop {
        let next = notify.notified();
        tokio::pin!(next);
        next.as_mut().enable();
        if holds() {
            return;
        }
        next.await;
    }
}

/// Ends a short-lived outbound stream when dropped. HTTP/2 keeps the connection open for as long as
/// the stream may send, even after its client and its receiving half are gone.
pub(crate) struct EndOnDrop<'a>(pub &'a Outbox);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.fail(&CallError::Closed, "the call ended");
    }
}

/// A request awaiting its response. Dropping it discards the response.
pub(crate) struct PendingCall {
    outbox: Arc<Outbox>,
    id: u64,
    answer: oneshot::Receiver<Result<Kind, CallError>>,
    settled: bool,
}

impl PendingCall {
    /// Waits for the response until `deadline`.
    pub(crate) async fn wait(mut self, deadline: Instant) -> Result<Kind, CallError> {
        match tokio::time::timeout_at(deadline.into(), &mut self.answer).await {
            Ok(result) => {
                self.settled = true;
                result.unwrap_or_else(|_| Err(CallError::Lost("the stream closed".into())))
            }
            Err(_) => Err(CallError::TimedOut),
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if !self.settled {
            self.outbox.state.lock().waiting.remove(&self.id);
        }
    }
}

/// See [`Outbox::frames`].
pub(crate) struct Frames {
    outbox: Arc<Outbox>,
    /// Whether the task has already yielded for the current frame.
    yielded: bool,
    /// Dropping this ends the stream.
    fails_on_drop: bool,
}

impl Stream for Frames {
    type Item = wire::Frame;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<wire::Frame>> {
        let outbox = self.outbox.clone();
        let mut state = outbox.state.lock();
        if state.failed.is_some() {
            return Poll::Ready(None);
        }
        if !state.has_control && !state.has_items() {
            if state.ended {
                return Poll::Ready(None);
            }
            self.yielded = false;
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        if !self.yielded && state.bytes < FRAME_BYTES_MAX {
            // Yield once, so that other ready tasks can add items to this frame.
            self.yielded = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.yielded = false;
        let (mut frame, items, bytes) = state.next_frame();
        if let Some(window) = &mut state.window {
            window.send(bytes, &mut frame.ping, Instant::now);
        }
        drop(state);
        outbox.counters.sent(items, bytes);
        outbox.progress.notify_waiters();
        Poll::Ready(Some(frame))
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        const REASON: &str = "the connection ended";
        if self.fails_on_drop {
            self.outbox.fail(&CallError::unreachable(REASON), REASON);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    #[tokio::test]
    async fn an_unsent_response_does_not_mark_a_sent_request_as_unsent() {
        let outbox = Outbox::new(Arc::default());
        outbox.open();
        let sent = outbox
            .request(0, Kind::Call(wire::NodeCall::default()))
            .unwrap();
        outbox.frames().next().await;
        outbox.answer(sent.id, 0, Kind::CallResponse(Bytes::new()));
        outbox.fail(&CallError::Closed, "lost");
        assert!(
            sent.wait(Instant::now())
                .await
                .unwrap_err()
                .outcome_unknown()
        );
    }
}
