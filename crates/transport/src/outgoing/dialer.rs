//! Opens and maintains outbound streams.
//!
//! One task per peer connects, exchanges hellos, dispatches responses and sends pings. After a
//! failure it reconnects with jittered exponential backoff.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::RngExt;
use tokio::task::AbortHandle;
use tokio::time::{sleep, sleep_until};
use tonic::{Status, Streaming};

use crate::error::{CallError, Refusal, RefusalReason, undecodable, with_causes};
use crate::limits::{HELLO_TIMEOUT, KEEPALIVE_INTERVAL, MEMBER_KEEPALIVE_INTERVAL, REFUSAL_LINGER};
use crate::messages::link::LinkClient;
use crate::messages::{
    Outbox, PeerIdentity, Reassembler, Window, convert, refusal_from_wire, refusal_to_wire, wire,
};
use crate::nodes::{Core, PeerChannel};

/// Initial reconnect backoff, doubled after each failure.
const RECONNECT_BACKOFF_MIN: Duration = Duration::from_millis(50);

/// A stream that has completed its handshake.
pub(crate) struct Opened {
    pub inbound: Streaming<wire::Frame>,
    pub remote: PeerIdentity,
    /// Keeps the connection open.
    _client: LinkClient,
}

pub(crate) fn status_to_error(status: &Status) -> CallError {
    CallError::unreachable(with_causes(status))
}

/// Opens a stream to node `expected` (0 for any node) at `address`.
pub(crate) async fn open(
    core: &Arc<Core>,
    address: &str,
    expected: u64,
    outbox: &Arc<Outbox>,
) -> Result<Opened, CallError> {
    let opened = open_stream(core, address, expected, outbox).await;
    opened.map_err(|problem| match core.connector.auth.refusal_for(&problem) {
        Some(refusal) => tls_failure(core, address, expected, refusal, problem),
        None => problem,
    })
}

/// Reports a failed TLS handshake. A member treats the peer as unreachable until it is
/// reconfigured. A client passes the refusal to its caller.
fn tls_failure(
    core: &Core,
    address: &str,
    node: u64,
    refusal: Refusal,
    problem: CallError,
) -> CallError {
    core.events.report(node, address, &refusal);
    if core.is_client() {
        CallError::Refused(Arc::new(refusal))
    } else {
        problem
    }
}

async fn open_stream(
    core: &Arc<Core>,
    address: &str,
    expected: u64,
    outbox: &Arc<Outbox>,
) -> Result<Opened, CallError> {
    core.partitions.check_to(expected)?;
    let keepalive = if expected == 0 || core.is_client() {
        KEEPALIVE_INTERVAL
    } else {
        MEMBER_KEEPALIVE_INTERVAL
    };
    let mut client = core.connector.connect(address, keepalive).await?;
    outbox.send_hello(core.hello(expected));
    let handshake = async {
        let mut inbound = client.exchange(outbox.frames()).await?;
        let first = inbound.message().await?;
        Ok::<_, Status>((inbound, first.unwrap_or_default()))
    };
    let greeting = tokio::time::timeout(HELLO_TIMEOUT, handshake)
        .await
        .map_err(|_| CallError::unreachable("the handshake timed out"))?;
    let (mut inbound, first) = match greeting {
        Ok(greeting) => greeting,
        Err(status) => {
            let problem = status_to_error(&status);
            if core.connector.peer_requires_tls(address).await {
                let refusal = core.connector.auth.tls_mismatch();
                return Err(tls_failure(core, address, expected, refusal, problem));
            }
            return Err(problem);
        }
    };
    match validate_hello(core, address, expected, first.hello, first.refusal).await {
        Ok(remote) => {
            core.partitions.check_to(remote.node)?;
            Ok(Opened {
                inbound,
                remote,
                _client: client,
            })
        }
        Err(refusal) => {
            if refusal.by_this_node {
                refuse(&mut inbound, outbox, &refusal).await;
            }
            Err(CallError::Refused(Arc::new(refusal)))
        }
    }
}

/// Validates the server's hello and reports a refusal by either side.
pub(crate) async fn validate_hello(
    core: &Arc<Core>,
    address: &str,
    expected: u64,
    hello: Option<wire::Hello>,
    refusal: Option<wire::Refusal>,
) -> Result<PeerIdentity, Refusal> {
    let node = hello.as_ref().map_or(expected, |hello| hello.node);
    let validated = match (refusal, hello) {
        (Some(refusal), _) => Err(refusal_from_wire(refusal)),
        (None, Some(hello)) => core.admit(&hello, expected).await,
        (None, None) => {
            let text = format!("the server at {address} did not send a hello");
            Err(Refusal::ours(RefusalReason::Malformed, text))
        }
    };
    validated.inspect_err(|refusal| core.events.report(node, address, refusal))
}

/// Sends a refusal and gives the peer time to read it.
async fn refuse(inbound: &mut Streaming<wire::Frame>, outbox: &Outbox, refusal: &Refusal) {
    outbox.refuse(refusal_to_wire(refusal));
    let ended = async { while let Ok(Some(_)) = inbound.message().await {} };
    // The stream ends even if the peer never reads the refusal.
    let _ = tokio::time::timeout(REFUSAL_LINGER, ended).await;
}

/// Spawns a channel's dialer task.
pub(crate) fn dial(core: Arc<Core>, channel: Arc<PeerChannel>, generation: u64) -> AbortHandle {
    let task = maintain_stream(core.clone(), channel, generation);
    core.spawn(task).abort_handle()
}

/// The reconnect loop. Returns once a newer generation has replaced this task.
async fn maintain_stream(core: Arc<Core>, channel: Arc<PeerChannel>, generation: u64) {
    let mut backoff = RECONNECT_BACKOFF_MIN;
    while let Some((address, outbox)) = channel.begin(generation) {
        let mut up = Duration::ZERO;
        let announced = core.cluster();
        let mut opening = pin!(open(&core, &address, channel.node(), &outbox));
        let opened =
            match tokio::time::timeout(core.timing.first_stream_timeout, &mut opening).await {
                Ok(opened) => opened,
                Err(_) => {
                    channel.fail_queued(&core, generation);
                    opening.await
                }
            };
        let problem = match opened {
            Ok(opened) => {
                if !channel.opened(&core, generation, opened.remote.clone()) {
                    return;
                }
                if announced != core.cluster() {
                    core.announce_on(&outbox, channel.node());
                }
                let since = Instant::now();
                let problem = drive_stream(&core, &channel, generation, opened, &outbox).await;
                up = since.elapsed();
                problem
            }
            Err(problem) => problem,
        };
        tracing::debug!(node = channel.node(), %address, %problem, "outbound stream failed");
        channel.ended(&core, generation, problem);
        if up >= core.timing.reconnect_backoff_max {
            backoff = RECONNECT_BACKOFF_MIN;
        }
        let jittered = backoff.mul_f64(rand::rng().random_range(0.5..1.0));
        backoff = (backoff * 2).min(core.timing.reconnect_backoff_max);
        tokio::select! {
            () = sleep(jittered) => {}
            () = channel.backoff_skipped() => {}
        }
    }
}

/// Dispatches responses and sends pings until the stream ends, then returns the cause.
///
/// A member's stream is *idle* while the peer has acknowledged all data and owes no response. It is
/// then pinged rarely. The next frame ends that, so a failure delays a request no longer than on a
/// busy stream.
async fn drive_stream(
    core: &Arc<Core>,
    channel: &Arc<PeerChannel>,
    generation: u64,
    mut opened: Opened,
    outbox: &Arc<Outbox>,
) -> CallError {
    let interval = core.timing.ping_interval;
    // Replaced rather than reset: tokio would still wake up at a postponed timer's old deadline.
    let mut next_ping = pin!(sleep(Duration::ZERO));
    let mut is_idle = false;
    let becomes_idle = || !core.is_client() && outbox.enter_idle();
    let own_incarnation = core.local_identity.read().identity.incarnation;
    outbox.set_window(Window::new(Instant::now(), own_incarnation, interval));
    let mut unanswered = 0;
    let mut reassembler = Reassembler::default();
    loop {
        tokio::select! {
            frame = opened.inbound.message() => match frame {
                Ok(Some(frame)) => {
                    unanswered = 0;
                    let has_pong = frame.pong.is_some();
                    let result = handle_frame(core, channel, generation, &mut opened, outbox, frame,
                        &mut reassembler).await;
                    if let Err(problem) = result {
                        return problem;
                    }
                    if has_pong && becomes_idle() {
                        is_idle = true;
                        next_ping.set(sleep(core.idle_ping_interval()));
                    }
                }
                Ok(None) => return CallError::unreachable("the node ended the stream"),
                Err(status) => {
                    if let Some(refusal) = undecodable(&status) {
                        core.events.report(channel.node(), &channel.address(), &refusal);
                    }
                    return status_to_error(&status);
                }
            },
            (pinged_at, is_answered) = outbox.idle_ended(), if is_idle => {
                is_idle = false;
                unanswered = u32::from(!is_answered);
                next_ping.set(sleep_until((pinged_at + interval).into()));
            }
            () = &mut next_ping => {
                // A peer that has been silent since the last ping may have failed.
                is_idle = !is_idle && unanswered == 0 && becomes_idle();
                if is_idle {
                    next_ping.set(sleep(core.idle_ping_interval()));
                    continue;
                }
                next_ping.set(sleep(interval));
                if unanswered >= core.timing.pings_unanswered_max {
                    return CallError::unreachable("the node does not respond to pings");
                }
                // Pings from thousands of idle clients would keep a member busy. HTTP/2 keepalive
                // covers those connections.
                let (_, _, in_flight) = outbox.load();
                if in_flight == 0 && core.is_client() {
                    continue;
                }
                unanswered += 1;
                outbox.ping();
            }
        }
    }
}

async fn handle_frame(
    core: &Arc<Core>,
    channel: &Arc<PeerChannel>,
    generation: u64,
    opened: &mut Opened,
    outbox: &Arc<Outbox>,
    mut frame: wire::Frame,
    reassembler: &mut Reassembler,
) -> Result<(), CallError> {
    outbox.counters().received_frame();
    let hello = frame.hello.take();
    let refusal = frame.refusal.take();
    if hello.is_some() || refusal.is_some() {
        let validated =
            validate_hello(core, &channel.address(), channel.node(), hello, refusal).await;
        match validated {
            Ok(remote) => {
                opened.remote = remote.clone();
                channel.identified(generation, remote);
            }
            Err(refusal) => {
                if refusal.by_this_node {
                    refuse(&mut opened.inbound, outbox, &refusal).await;
                }
                return Err(CallError::Refused(Arc::new(refusal)));
            }
        }
    }
    if let Some(pong) = frame.pong.take() {
        if pong.incarnation != opened.remote.incarnation {
            return Err(CallError::unreachable("the node restarted"));
        }
        // Unsolicited pongs have no timestamp.
        if pong.stamp != 0 {
            outbox.ping_answered(pong.stamp);
        }
    }
    let mut items = reassembler.items(frame).map_err(|text| {
        let refusal = Refusal::ours(RefusalReason::Malformed, text.to_owned());
        core.events
            .report(channel.node(), &channel.address(), &refusal);
        CallError::unreachable(text)
    })?;
    if core.is_client() {
        items.retain(|item| !handle_pushed_call(core, &opened.remote, outbox, item));
    }
    dispatch_responses(items, outbox);
    Ok(())
}

/// Starts handling the item if it is a member's call to this client. Returns whether it is.
fn handle_pushed_call(
    core: &Core,
    from: &PeerIdentity,
    outbox: &Arc<Outbox>,
    item: &wire::Item,
) -> bool {
    let Some(wire::item::Kind::Call(call)) = &item.kind else {
        return false;
    };
    let result = core.handler.node_call(from, call.method, call.body.clone());
    let (id, outbox) = (item.id, outbox.clone());
    core.spawn(async move {
        tokio::select! {
            biased;
            result = result => outbox.answer(id, 0, convert::call_result_to_wire(result)),
            () = outbox.closed() => {}
        }
    });
    true
}

/// Completes the pending requests that these items respond to.
pub(super) fn dispatch_responses(items: Vec<wire::Item>, outbox: &Outbox) {
    for item in items {
        outbox
            .counters()
            .received_item(prost::Message::encoded_len(&item));
        // A response of an unknown type fails its request.
        let kind = item.kind.unwrap_or_else(convert::unsupported);
        outbox.settle(item.id, kind);
    }
}
