//! Makes this node's own streams to others, keeps them, and makes them anew.
//!
//! One task per lane: it connects, says hello, hands answers to those who wait, pings, and after a
//! failure waits a growing, random while before it tries again.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::Rng;
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;
use tonic::{Status, Streaming};

use crate::error::{CallError, Refusal, RefusalReason, undecodable, with_causes};
use crate::limits::{HELLO_WAIT, RECONNECT_WAIT_MIN, REFUSED_WAIT};
use crate::messages::link::LinkClient;
use crate::messages::{
    Assembly, Outbox, PeerIdentity, Window, convert, refusal_from_wire, refusal_to_wire, wire,
};
use crate::nodes::{Core, Lane};

/// A stream whose sides have agreed to talk.
pub(crate) struct Opened {
    pub inbound: Streaming<wire::Frame>,
    pub remote: PeerIdentity,
    /// Keeps the connection.
    _client: LinkClient,
}

/// Why a stream ended, from what tonic says of it.
pub(crate) fn ended_by(status: &Status) -> CallError {
    CallError::unreachable(with_causes(status))
}

/// Opens a stream to node `expected` (0 = whoever is there) at an address.
pub(crate) async fn open(
    core: &Arc<Core>,
    address: &str,
    expected: u64,
    outbox: &Arc<Outbox>,
) -> Result<Opened, CallError> {
    let opened = open_stream(core, address, expected, outbox).await;
    opened.inspect_err(|problem| {
        if let Some(refusal) = core.dialing.proof.refusal_behind(problem) {
            core.events.report(expected, address, &refusal);
        }
    })
}

async fn open_stream(
    core: &Arc<Core>,
    address: &str,
    expected: u64,
    outbox: &Arc<Outbox>,
) -> Result<Opened, CallError> {
    core.cuts.check_to(expected)?;
    let mut client = core.dialing.connect(address).await?;
    outbox.say(core.hello(expected));
    let handshake = async {
        let mut inbound = client.exchange(outbox.frames()).await?;
        let first = inbound.message().await?;
        Ok::<_, Status>((inbound, first.unwrap_or_default()))
    };
    let greeting = tokio::time::timeout(HELLO_WAIT, handshake)
        .await
        .map_err(|_| CallError::unreachable("nobody says hello there"))?;
    let (mut inbound, first) = match greeting {
        Ok(greeting) => greeting,
        Err(status) => {
            if core.dialing.misses_tls(address).await {
                core.events
                    .report(expected, address, &core.dialing.proof.one_sided());
            }
            return Err(ended_by(&status));
        }
    };
    match judge(core, address, expected, first.hello, first.refusal).await {
        Ok(remote) => {
            core.cuts.check_to(remote.node)?;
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

/// Judges what the other side said first, and reports a refusal by either.
pub(crate) async fn judge(
    core: &Arc<Core>,
    address: &str,
    expected: u64,
    hello: Option<wire::Hello>,
    refusal: Option<wire::Refusal>,
) -> Result<PeerIdentity, Refusal> {
    let node = hello.as_ref().map_or(expected, |hello| hello.node);
    let judged = match (refusal, hello) {
        (Some(refusal), _) => Err(refusal_from_wire(refusal)),
        (None, Some(hello)) => core.admit(&hello, expected).await,
        (None, None) => {
            let text = format!("who answers at {address} does not say hello");
            Err(Refusal::ours(RefusalReason::Malformed, text))
        }
    };
    judged.inspect_err(|refusal| core.events.report(node, address, refusal))
}

/// Tells the other side that it is refused, and gives it time to hear so.
async fn refuse(inbound: &mut Streaming<wire::Frame>, outbox: &Outbox, refusal: &Refusal) {
    outbox.refuse(refusal_to_wire(refusal));
    let ended = async { while let Ok(Some(_)) = inbound.message().await {} };
    // Whether it heard or not, the stream ends.
    let _ = tokio::time::timeout(REFUSED_WAIT, ended).await;
}

/// Starts the task that makes a lane's stream and keeps it.
pub(crate) fn dial(core: Arc<Core>, lane: Arc<Lane>, run: u64) -> AbortHandle {
    let task = keep(core.clone(), lane, run);
    core.spawn(task).abort_handle()
}

/// Keeps a lane's stream; ends when another run of the lane has begun.
async fn keep(core: Arc<Core>, lane: Arc<Lane>, run: u64) {
    let mut wait = RECONNECT_WAIT_MIN;
    while let Some((address, outbox)) = lane.begin(run) {
        let mut up = Duration::ZERO;
        let said = core.cluster();
        let mut opening = pin!(open(&core, &address, lane.node(), &outbox));
        let opened = match tokio::time::timeout(core.rhythm.first_stream_wait, &mut opening).await {
            Ok(opened) => opened,
            Err(_) => {
                lane.release_waiting(&core, run);
                opening.await
            }
        };
        let problem = match opened {
            Ok(opened) => {
                if !lane.opened(&core, run, opened.remote.clone()) {
                    return;
                }
                if said != core.cluster() {
                    core.introduce_on(&outbox, lane.node());
                }
                let since = Instant::now();
                let problem = follow(&core, &lane, run, opened, &outbox).await;
                up = since.elapsed();
                problem
            }
            Err(problem) => problem,
        };
        tracing::debug!(node = lane.node(), %address, %problem, "no stream");
        lane.ended(&core, run, problem);
        if up >= core.rhythm.reconnect_wait_max {
            wait = RECONNECT_WAIT_MIN;
        }
        let jittered = wait.mul_f64(rand::rng().random_range(0.5..1.0));
        wait = (wait * 2).min(core.rhythm.reconnect_wait_max);
        tokio::select! {
            () = tokio::time::sleep(jittered) => {}
            () = lane.hastened() => {}
        }
    }
}

/// Hands answers out and pings until the stream ends; says why it did.
async fn follow(
    core: &Arc<Core>,
    lane: &Arc<Lane>,
    run: u64,
    mut opened: Opened,
    outbox: &Arc<Outbox>,
) -> CallError {
    let mut ticks = tokio::time::interval(core.rhythm.ping_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let own_incarnation = core.introduction.read().identity.incarnation;
    outbox.measure(Window::new(Instant::now(), own_incarnation, ticks.period()));
    let mut unanswered = 0;
    let mut assembly = Assembly::default();
    loop {
        tokio::select! {
            frame = opened.inbound.message() => match frame {
                Ok(Some(frame)) => {
                    unanswered = 0;
                    let result = take_frame(core, lane, run, &mut opened, outbox, frame,
                        &mut assembly).await;
                    if let Err(problem) = result {
                        return problem;
                    }
                }
                Ok(None) => return CallError::unreachable("the node ended the stream"),
                Err(status) => {
                    if let Some(refusal) = undecodable(&status) {
                        core.events.report(lane.node(), &lane.address(), &refusal);
                    }
                    return ended_by(&status);
                }
            },
            _ = ticks.tick() => {
                if unanswered >= core.rhythm.pings_unanswered_max {
                    return CallError::unreachable("the node gives no sign of life");
                }
                unanswered += 1;
                outbox.ping();
            }
        }
    }
}

async fn take_frame(
    core: &Arc<Core>,
    lane: &Arc<Lane>,
    run: u64,
    opened: &mut Opened,
    outbox: &Arc<Outbox>,
    mut frame: wire::Frame,
    assembly: &mut Assembly,
) -> Result<(), CallError> {
    outbox.counters().received_frame();
    let hello = frame.hello.take();
    let refusal = frame.refusal.take();
    if hello.is_some() || refusal.is_some() {
        let judged = judge(core, &lane.address(), lane.node(), hello, refusal).await;
        match judged {
            Ok(remote) => {
                opened.remote = remote.clone();
                lane.identified(run, remote);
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
            return Err(CallError::unreachable("the node was started anew"));
        }
        // An unasked one, of a node that pings do not get through to, has no stamp.
        if pong.stamp != 0 {
            outbox.ping_answered(pong.stamp);
        }
    }
    let items = assembly.items(frame).map_err(|text| {
        let refusal = Refusal::ours(RefusalReason::Malformed, text.to_owned());
        core.events.report(lane.node(), &lane.address(), &refusal);
        CallError::unreachable(text)
    })?;
    hand_out(items, outbox);
    Ok(())
}

/// Gives answers to those who wait for them.
pub(super) fn hand_out(items: Vec<wire::Item>, outbox: &Outbox) {
    for item in items {
        outbox
            .counters()
            .received_item(prost::Message::encoded_len(&item));
        // An answer of a kind that this version does not know is one that does not fit.
        let kind = item.kind.unwrap_or_else(convert::unsupported);
        outbox.settle(item.id, kind);
    }
}
