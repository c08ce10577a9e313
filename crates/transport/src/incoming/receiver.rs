//! Dispatches the items of an inbound stream to the handler.
//!
//! Requests are dispatched and first polled in send order, and so are node calls. They then run
//! concurrently on the stream's task, bounded by [`ConcurrencyLimiter`]. Reading pauses while the
//! response queue is full, so that HTTP/2 flow control applies backpressure to the sender.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use prost::Message;
use tokio::time::{Instant, MissedTickBehavior};
use tonic::Streaming;

use crate::error::{CallError, NodeFault, Refusal, RefusalReason, undecodable};
use crate::incoming::concurrency::{ConcurrencyLimiter, Cost};
use crate::limits::STREAM_WINDOW_BYTES;
use crate::messages::wire::item::Kind;
use crate::messages::{
    Note, Outbox, PeerIdentity, Reassembler, Response, convert, refusal_from_wire, refusal_to_wire,
    wire,
};
use crate::nodes::{ClientStream, Core};

enum Work {
    Request(BoxFuture<'static, Response>),
    Call(BoxFuture<'static, Result<Bytes, NodeFault>>),
}

/// A request or call in progress.
struct Running {
    id: u64,
    group: u32,
    cost: Cost,
    work: Work,
}

impl Future for Running {
    type Output = (u64, u32, Cost, Kind);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let kind = match &mut self.work {
            Work::Request(future) => future.poll_unpin(context).map(convert::response_to_wire),
            Work::Call(future) => future.poll_unpin(context).map(convert::call_result_to_wire),
        };
        kind.map(|kind| (self.id, self.group, self.cost, kind))
    }
}

struct Receiver {
    core: Arc<Core>,
    peer: PeerIdentity,
    outbox: Arc<Outbox>,
    reassembler: Reassembler,
    running: FuturesUnordered<Running>,
    limiter: ConcurrencyLimiter,
    /// Frames have arrived since the last pong.
    owes_pong: bool,
    last_pong: Instant,
    /// Set if the peer is a client.
    client: Option<ClientStream>,
}

/// Ends the stream even if its task panics or is cancelled.
struct StreamGuard {
    core: Arc<Core>,
    accepted: u64,
    outbox: Arc<Outbox>,
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.core.release(self.accepted);
        // Queued responses and refusals are still sent.
        self.outbox.end();
    }
}

/// Serves a stream until it ends.
pub(crate) async fn serve(
    core: Arc<Core>,
    accepted: u64,
    peer: PeerIdentity,
    inbound: Streaming<wire::Frame>,
    outbox: Arc<Outbox>,
    client: Option<ClientStream>,
) {
    let _guard = StreamGuard {
        core: core.clone(),
        accepted,
        outbox: outbox.clone(),
    };
    let receiver = Receiver {
        core,
        peer,
        outbox: outbox.clone(),
        reassembler: Reassembler::default(),
        running: FuturesUnordered::new(),
        limiter: ConcurrencyLimiter::default(),
        owes_pong: false,
        last_pong: Instant::now(),
        client,
    };
    tokio::select! {
        biased;
        () = outbox.closed() => {}
        () = receiver.run(inbound) => {}
    }
}

impl Receiver {
    async fn run(mut self, mut inbound: Streaming<wire::Frame>) {
        let mut ticks = tokio::time::interval(self.core.timing.ping_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while let Some((call, cost)) = self.limiter.next_call() {
                self.start(call, cost);
            }
            let capacity = self.outbox.has_capacity();
            let reading = capacity && self.limiter.can_read();
            if let Some(client) = &self.client {
                let (items, bytes) = self.limiter.calls_held();
                // HTTP/2 buffers up to a window while reading is paused.
                let unread = if reading {
                    0
                } else {
                    STREAM_WINDOW_BYTES as usize
                };
                client.charge(items, bytes + unread + self.reassembler.buffered_bytes());
            }
            tokio::select! {
                biased;
                Some((id, group, cost, kind)) = self.running.next() => {
                    self.limiter.release(cost);
                    self.outbox.answer(id, group, kind);
                }
                () = self.outbox.capacity(), if !capacity => {}
                // Pings are not being read, or may be queued behind bulk data on a slow link. An
                // unsolicited pong shows that this node is alive.
                _ = ticks.tick(), if !reading || self.owes_pong => self.pong(0),
                frame = inbound.message(), if reading => {
                    let owed_pong = self.owes_pong;
                    let taken = match frame {
                        Ok(Some(frame)) => self.handle_frame(frame).await.err(),
                        Ok(None) => return,
                        Err(status) => match undecodable(&status) {
                            Some(refusal) => Some(refusal),
                            None => return,
                        },
                    };
                    if let Some(refusal) = taken {
                        self.refuse(&refusal);
                        return;
                    }
                    // An armed timer wakes the thread even if nobody awaits it.
                    if self.owes_pong && !owed_pong {
                        ticks.reset_at(self.last_pong + ticks.period());
                    }
                    tokio::task::coop::consume_budget().await;
                }
            }
        }
    }

    fn pong(&mut self, stamp: u64) {
        self.owes_pong = false;
        self.last_pong = Instant::now();
        let incarnation = self.core.local_identity.read().identity.incarnation;
        self.outbox.pong(wire::Pong { incarnation, stamp });
    }

    fn refuse(&self, refusal: &Refusal) {
        let PeerIdentity { node, address, .. } = &self.peer;
        // Some refusals make a member stop, which a client must not be able to cause.
        if self.client.is_none() {
            self.core.events.report(*node, address, refusal);
        }
        if refusal.by_this_node {
            self.outbox.refuse(refusal_to_wire(refusal));
        } else {
            self.outbox.fail(&CallError::Closed, &refusal.text);
        }
    }

    async fn handle_frame(&mut self, mut frame: wire::Frame) -> Result<(), Refusal> {
        let malformed = |text: &str| Refusal::ours(RefusalReason::Malformed, text.to_owned());
        self.outbox.counters().received_frame();
        self.owes_pong = true;
        if let Some(refusal) = frame.refusal.take() {
            return Err(refusal_from_wire(refusal));
        }
        if let Some(hello) = frame.hello.take() {
            let same = hello.node == self.peer.node && hello.incarnation == self.peer.incarnation;
            if !same {
                return Err(malformed("a stream's node changed"));
            }
            self.peer = PeerIdentity {
                role: self.peer.role,
                ..self.core.admit(&hello, 0).await?
            };
        }
        if let Some(ping) = frame.ping.take() {
            if ping.incarnation != self.peer.incarnation {
                return Err(malformed("a stream's incarnation changed"));
            }
            self.pong(ping.stamp);
        }
        for item in self.reassembler.items(frame).map_err(malformed)? {
            let bytes = item.encoded_len();
            self.outbox.counters().received_item(bytes);
            if self.client.is_some() && item.is_call_response() {
                self.outbox
                    .settle(item.id, item.kind.unwrap_or_else(convert::unsupported));
            } else if let Some((item, cost)) = self.limiter.arrive(item, bytes) {
                self.start(item, cost);
            }
        }
        Ok(())
    }

    fn start(&mut self, item: wire::Item, cost: Cost) {
        let wire::Item { id, group, kind } = item;
        let handler = &self.core.handler;
        let in_cluster = self.client.is_none() && self.peer.shares_cluster(self.core.cluster());
        let work = match kind {
            Some(Kind::Call(call)) => {
                Work::Call(handler.node_call(&self.peer, call.method, call.body))
            }
            _ if !in_cluster => return self.outbox.answer(id, group, convert::no_cluster()),
            Some(Kind::Note(note)) => {
                let wire::Note { kind, body } = note;
                return handler.note(&self.peer, group, Note { kind, body });
            }
            _ if !self.limiter.admits(cost) => {
                let refusal = Response::Failed("too many requests are pending on this node".into());
                return self
                    .outbox
                    .answer(id, group, convert::response_to_wire(refusal));
            }
            Some(kind) => match convert::request_from_wire(kind) {
                Some(request) => Work::Request(handler.request(&self.peer, group, request)),
                None => return self.outbox.answer(id, group, convert::unsupported()),
            },
            None => return self.outbox.answer(id, group, convert::unsupported()),
        };
        let mut running = Running {
            id,
            group,
            cost,
            work,
        };
        // A no-op waker suffices because a pending future is polled again. Bypass tokio's
        // cooperative budget: running out would reorder this poll after a later request's.
        let first = tokio::task::coop::unconstrained(&mut running)
            .poll_unpin(&mut Context::from_waker(Waker::noop()));
        match first {
            Poll::Ready((id, group, _, kind)) => self.outbox.answer(id, group, kind),
            Poll::Pending => {
                self.limiter.acquire(cost);
                self.running.push(running);
            }
        }
    }
}
