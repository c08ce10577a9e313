//! Failure detection, reconnects, address changes, restarts and shutdown.

#![allow(missing_docs, clippy::unwrap_used, clippy::panic, reason = "a test")]

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::clients::client;
use crate::support::{
    TEST_TIMEOUT, TestHandler, assert_responds, numbered, options, soon, start, start_with, within,
};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::join_all;
use raft_kv_transport::{
    CallError, Note, Peer, PeerState, Transport, TransportError, TransportOptions,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional};
use tokio::sync::{RwLock, Semaphore, watch};

/// Mirrors the transport's private hello timeout.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

fn restarted(node: u64, incarnation: u64, listen: &str) -> TransportOptions {
    let mut options = options(node);
    options.identity.incarnation = incarnation;
    options.listen = listen.to_owned();
    options
}

/// Reserves an address that refuses connections, by binding a socket without listening.
fn refusing_address() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_a_dead_peer_fail_immediately_without_queueing() {
    let a = start(1);
    let (_socket, address) = refusing_address();
    let peer = a.transport.peer(2, &address);
    assert!(!peer.is_up());
    // The first request waits for the first connection attempt.
    let first = within(peer.request(1, numbered(1, 100), soon())).await;
    assert!(matches!(first, Err(CallError::Unreachable(_))), "{first:?}");
    assert!(!first.unwrap_err().outcome_unknown());
    a.handler.until_down(2).await;
    let body = Bytes::from(vec![1; 1_000_000]);
    for _ in 0..10_000 {
        let call = peer.call(1, body.clone(), soon()).now_or_never().unwrap();
        assert!(matches!(call, Err(CallError::Unreachable(_))), "{call:?}");
        let request = peer.request(1, numbered(1, 10), soon()).now_or_never();
        assert!(matches!(request, Some(Err(CallError::Unreachable(_)))));
        assert!(peer.note(1, Note::default()).is_err());
    }
    let statistics = peer.statistics();
    assert_eq!((statistics.queue_bytes, statistics.queue_items), (0, 0));
    assert_eq!(statistics.in_flight, 0);
    assert!(statistics.problem.is_some());
    // `Down` is reported once, regardless of retries.
    assert_eq!(a.handler.states(2).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn window_waiters_resume_on_acknowledgement_and_on_close() {
    let (a, b) = (start(1), start(2));
    let peer = a.peer(&b);
    assert_responds(&peer).await;
    assert!(peer.window_ready().is_none());
    let fill = || loop {
        drop(peer.request(1, numbered(1, 8_000_000), soon()));
        if let Some(waiters) = peer.window_ready().zip(peer.window_ready()) {
            return join_all(<[_; 2]>::from(waiters));
        }
    };
    within(fill()).await;
    assert!(matches!(a.handler.states(2)[..], [PeerState::Up]));
    let waiters = fill();
    a.transport.close().await;
    within(waiters).await;
}

/// The kernel accepts connections for a frozen process, which never responds on them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_frozen_from_the_start_does_not_block_callers() {
    const REJECTED_GROUP: u32 = 99;
    let mut own = options(1);
    own.first_stream_timeout = Duration::from_millis(100);
    let (a, b) = (start_with(own), start(2));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = (a.transport).peer(2, &listener.local_addr().unwrap().to_string());
    let began = Instant::now();
    let first = within(peer.request(REJECTED_GROUP, numbered(1, 1), soon())).await;
    assert!(matches!(first, Err(CallError::Unreachable(_))), "{first:?}");
    assert!(began.elapsed() < HELLO_TIMEOUT / 2, "{:?}", began.elapsed());
    a.handler.until_down(2).await;
    let second = peer.request(1, numbered(2, 1), soon()).now_or_never();
    assert!(matches!(second, Some(Err(CallError::Unreachable(_)))));

    // The peer resumes and responds on the existing connection.
    let late = Arc::new(AtomicBool::new(false));
    let (seen, echo) = (late.clone(), b.handler.on_request.lock().clone());
    *b.handler.on_request.lock() = Arc::new(move |from, group, request| {
        seen.fetch_or(group == REJECTED_GROUP, Ordering::SeqCst);
        echo(from, group, request)
    });
    let _relay = Relay::of(listener, &b.address());
    a.handler.until_up(2).await;
    assert_responds(&peer).await;
    assert!(!late.load(Ordering::SeqCst), "sent after it was rejected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnects_to_a_restarted_peer_at_the_same_or_a_new_address() {
    let a = start(1);
    let b = start(2);
    let peer = a.peer(&b);
    assert_responds(&peer).await;
    a.handler.until_up(2).await;
    assert_eq!(a.handler.states(2), [PeerState::Up]);
    let address = b.address();
    within(b.transport.close()).await;
    a.handler.until_down(2).await;
    let call = peer.request(1, numbered(1, 1), soon()).now_or_never();
    assert!(
        matches!(call, Some(Err(CallError::Unreachable(_)))),
        "{call:?}"
    );

    let b = start_with(restarted(2, 2, &address));
    a.handler.until_up(2).await;
    assert_responds(&peer).await;
    assert_eq!(peer.identity().unwrap().incarnation, 2);
    within(b.transport.close()).await;
    a.handler.until_down(2).await;

    let b = start_with(restarted(2, 3, "127.0.0.1:0"));
    let again = a.peer(&b);
    assert_responds(&again).await;
    assert_responds(&peer).await;
    assert_eq!(*peer.address(), *b.address());
    a.handler.until_up(2).await;
    let kinds = a.handler.states(2).into_iter().map(|state| match state {
        PeerState::Up => 'u',
        PeerState::Down { .. } => 'd',
        PeerState::Restarted { .. } => 'r',
    });
    assert_eq!(kinds.collect::<String>(), "udrudru");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_address_replaces_one_that_still_responds() {
    let a = start(1);
    let b = start(2);
    let peer = a.peer(&b);
    assert_responds(&peer).await;
    *b.handler.on_request.lock() = Arc::new(|_, _, _| std::future::pending().boxed());
    let hanging = peer.request(1, numbered(1, 1), soon());
    let relay = Relay::start(&b.address());
    let moved = a.transport.peer(2, &relay.address);
    let answer = within(hanging).await;
    assert!(
        matches!(answer, Err(CallError::Lost(_) | CallError::Unreachable(_))),
        "{answer:?}"
    );
    b.handler
        .on_request
        .lock()
        .clone_from(&*TestHandler::default().on_request.lock());
    assert_responds(&moved).await;
    assert_eq!(*peer.address(), *relay.address);
}

/// A TCP proxy that can black-hole or close its connections.
struct Relay {
    address: String,
    /// 0: forwarding; 1: black-holing; 2: closed.
    state: watch::Sender<u8>,
    /// Read-locked by each connection while it forwards.
    passing: Arc<RwLock<()>>,
}

impl Relay {
    fn start(to: &str) -> Self {
        Self::of(TcpListener::bind("127.0.0.1:0").unwrap(), to)
    }

    /// Proxies the listener's connections, including those already in its backlog.
    fn of(listener: TcpListener, to: &str) -> Self {
        let address = listener.local_addr().unwrap().to_string();
        listener.set_nonblocking(true).unwrap();
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        let state = watch::Sender::new(0);
        let passing = Arc::new(RwLock::new(()));
        let (to, watched, shared) = (to.to_owned(), state.subscribe(), passing.clone());
        tokio::spawn(async move {
            while let Ok((mut inner, _)) = listener.accept().await {
                let (to, mut state) = (to.clone(), watched.clone());
                let passes = shared.clone().read_owned().await;
                tokio::spawn(async move {
                    let mut outer = tokio::net::TcpStream::connect(to).await?;
                    tokio::select! {
                        biased;
                        _ = state.wait_for(|state| *state > 0) => {}
                        _ = copy_bidirectional(&mut inner, &mut outer) => {}
                    }
                    drop(passes);
                    // Black hole: keep both connections open without reading.
                    let _ = state.wait_for(|state| *state > 1).await;
                    std::io::Result::Ok(())
                });
            }
        });
        Self {
            address,
            state,
            passing,
        }
    }

    /// Stops forwarding and waits for copies in progress on other threads.
    async fn black_hole(&self) {
        self.state.send_replace(1);
        drop(self.passing.write().await);
    }
}

/// The connection stays open, so only pings can detect the failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pings_detect_a_silent_peer_and_requests_in_flight_fail() {
    let mut own = options(1);
    own.ping_interval = Duration::from_millis(20);
    own.pings_unanswered_max = 10;
    let a = start_with(own);
    let b = start(2);
    let relay = Relay::start(&b.address());
    let peer = a.transport.peer(2, &relay.address);
    assert_responds(&peer).await;
    relay.black_hole().await;
    let calls = (0..10).map(|number| peer.request(1, numbered(number, 1), soon()));
    let answers = within(join_all(calls)).await;
    for answer in answers {
        // The error depends on whether the request had been sent.
        let error = answer.unwrap_err();
        assert!(
            matches!(error, CallError::Lost(_) | CallError::Unreachable(_)),
            "{error:?}"
        );
    }
    a.handler.until_down(2).await;
    relay.state.send_replace(2);
}

/// Waits until a stream has sent nothing for many ping intervals. They are slept one by one, so a
/// stall of the process does not count as silence.
async fn until_idle(peer: &Peer, ping_interval: Duration) {
    within(async {
        loop {
            let sent = peer.statistics().sent_frames;
            for _ in 0..20 {
                tokio::time::sleep(ping_interval).await;
            }
            if peer.statistics().sent_frames == sent {
                return;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn an_idle_stream_pings_again_once_it_has_sent_something() {
    let interval = Duration::from_millis(20);
    let a = start_with(TransportOptions {
        ping_interval: interval,
        idle_ping_spacing: Duration::MAX,
        ..options(1)
    });
    let b = start(2);
    let relay = Relay::start(&b.address());
    let peer = a.transport.peer(2, &relay.address);
    assert_responds(&peer).await;
    until_idle(&peer, interval).await;
    let (sent, begun) = (peer.statistics().sent_frames, Instant::now());
    assert_responds(&peer).await;
    until_idle(&peer, interval).await;
    let statistics = peer.statistics();
    // Another ping is due for each interval that the pong takes.
    let due = (statistics.last_heard.unwrap() - begun).as_nanos() / interval.as_nanos();
    assert!(
        u128::from(statistics.sent_frames - sent) <= 1 + due,
        "the first ping shares the request's frame"
    );
    relay.black_hole().await;
    let body = Bytes::new();
    peer.note(1, Note { kind: 1, body }).unwrap();
    a.handler.until_down(2).await;
}

/// Proxies one connection, and delays everything that the peer sends.
async fn delayed_link_to(to: String, delay: Duration) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut from_dialer, mut to_dialer) = listener.accept().await?.0.into_split();
        let (mut from_peer, mut to_peer) = tokio::net::TcpStream::connect(to).await?.into_split();
        let (sender, mut delayed) = tokio::sync::mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
        tokio::spawn(async move { copy(&mut from_dialer, &mut to_peer).await });
        tokio::spawn(async move {
            while let Some((due, part)) = delayed.recv().await {
                tokio::time::sleep_until(due.into()).await;
                to_dialer.write_all(&part).await?;
            }
            std::io::Result::Ok(())
        });
        let mut part = vec![0; 20_000];
        while let length @ 1.. = from_peer.read(&mut part).await? {
            let _ = sender.send((Instant::now() + delay, part[..length].to_vec()));
        }
        std::io::Result::Ok(())
    });
    address
}

#[tokio::test]
async fn a_stream_becomes_idle_although_a_ping_is_always_in_flight() {
    let interval = Duration::from_millis(20);
    let a = start_with(TransportOptions {
        ping_interval: interval,
        idle_ping_spacing: Duration::MAX,
        ..options(1)
    });
    let b = start(2);
    let link = delayed_link_to(b.address(), 5 * interval).await;
    let peer = a.transport.peer(2, &link);
    assert_responds(&peer).await;
    until_idle(&peer, interval).await;
    assert_eq!(a.handler.states(2), [PeerState::Up]);
}

#[tokio::test]
async fn idle_pings_detect_a_silent_peer() {
    let interval = Duration::from_millis(10);
    let a = start_with(TransportOptions {
        ping_interval: interval,
        ..options(1)
    });
    let b = start(2);
    let relay = Relay::start(&b.address());
    let peer = a.transport.peer(2, &relay.address);
    assert_responds(&peer).await;
    until_idle(&peer, interval).await;
    relay.black_hole().await;
    a.handler.until_down(2).await;
}

#[tokio::test]
async fn a_silent_client_is_dropped_but_idle_clients_and_members_are_kept() {
    let server = start(1);
    let member = start_with(TransportOptions {
        idle_ping_spacing: Duration::MAX,
        ..options(2)
    });
    let (idle, silent) = (client(0), client(1));
    let relay = Relay::start(&server.address());
    let call = async |peer: Peer| peer.call(1, Bytes::new(), soon()).await.unwrap();
    call(member.peer(&server)).await;
    call(idle.peer(&server)).await;
    // The others have then been idle for longer when the silent client times out.
    tokio::time::sleep(Duration::from_secs(1)).await;
    call(silent.transport.peer(1, &relay.address)).await;
    relay.black_hole().await;
    server.handler.until_down(silent.id).await;
    assert_eq!(member.handler.states(1), [PeerState::Up]);
    assert_eq!(idle.handler.states(1), [PeerState::Up]);
}

/// Proxies one connection with an unbounded buffer, forwarding at most 2 MB/s.
async fn slow_link_to(to: String) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut from_dialler, mut to_dialler) = listener.accept().await?.0.into_split();
        let (mut from_peer, mut to_peer) = tokio::net::TcpStream::connect(to).await?.into_split();
        let (mut taken, mut waiting) = tokio::io::duplex(usize::MAX);
        tokio::spawn(async move { copy(&mut from_peer, &mut to_dialler).await });
        tokio::spawn(async move { copy(&mut from_dialler, &mut taken).await });
        let mut part = vec![0; 20_000];
        while let length @ 1.. = waiting.read(&mut part).await? {
            to_peer.write_all(&part[..length]).await?;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        std::io::Result::Ok(())
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_stays_up_while_pings_queue_behind_bulk_data() {
    let mut own = options(1);
    own.pings_unanswered_max = 10;
    let (a, b) = (start_with(own), start(2));
    let peer = a.transport.peer(2, &slow_link_to(b.address()).await);
    assert_responds(&peer).await;
    let answer = within(peer.request(1, numbered(1, 7_000_000), soon())).await;
    assert!(answer.is_ok(), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pings_measure_the_round_trip_time() {
    let (a, b) = (start(1), start(2));
    let peer = a.peer(&b);
    assert_responds(&peer).await;
    within(async {
        while peer.statistics().round_trip.is_none() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let statistics = peer.statistics();
    assert!(statistics.round_trip.unwrap() < TEST_TIMEOUT);
    assert!(statistics.last_heard.is_some() && statistics.up);
    assert_eq!(statistics.incarnation, Some(1));
    assert_eq!(a.transport.statistics().len(), 1);
}

/// The new process connects while the old streams still look healthy. The old process appears
/// frozen: its advertised address accepts connections but never responds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_is_reported_and_fails_requests_to_the_old_process() {
    let a = start(1);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut former = options(2);
    former.advertise = Some(silent.local_addr().unwrap().to_string());
    let b = start_with(former);
    let peer = a.transport.peer(2, &b.transport.address().to_string());
    assert_responds(&peer).await;
    let entered = Arc::new(Semaphore::new(0));
    let enter = entered.clone();
    *b.handler.on_request.lock() = Arc::new(move |_, _, _| {
        enter.add_permits(1);
        std::future::pending().boxed()
    });
    let hanging: Vec<_> = (0..50)
        .map(|number| peer.request(1, numbered(number, 1), soon()))
        .collect();
    within(entered.acquire_many(50)).await.unwrap().forget();

    let next = start_with(restarted(2, 2, "127.0.0.1:0"));
    assert_responds(&next.peer(&a)).await;
    for answer in within(join_all(hanging)).await {
        let error = answer.unwrap_err();
        assert!(matches!(error, CallError::Lost(_)), "{error:?}");
        assert!(error.outcome_unknown());
    }
    let seen = |states: &[PeerState]| {
        matches!(
            states,
            [
                PeerState::Up,
                PeerState::Down { .. },
                PeerState::Restarted { incarnation: 2 },
                ..
            ]
        )
    };
    a.handler
        .until(|all| {
            let states: Vec<_> = all.states.iter().map(|(_, state)| *state).collect();
            seen(&states)
        })
        .await;
    // The old process now receives a refusal.
    b.peer(&a).connect();
    b.handler
        .until(|all| {
            all.refused
                .iter()
                .any(|one| one.refusal.reason == raft_kv_transport::RefusalReason::OtherProcess)
        })
        .await;
    assert_responds(&a.peer(&next)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_fails_pending_and_later_calls() {
    let (a, b) = (start(1), start(2));
    let peer = a.peer(&b);
    assert_responds(&peer).await;
    let entered = Arc::new(Semaphore::new(0));
    let enter = entered.clone();
    *b.handler.on_request.lock() = Arc::new(move |_, _, _| {
        enter.add_permits(1);
        std::future::pending().boxed()
    });
    let calls: Vec<_> = (0..500)
        .map(|number| peer.request(1, numbered(number, 1), soon()))
        .collect();
    within(entered.acquire_many(500)).await.unwrap().forget();
    let address = a.address();
    within(a.transport.close()).await;
    for answer in within(join_all(calls)).await {
        assert!(matches!(answer, Err(CallError::Lost(_))), "{answer:?}");
    }
    let late = peer.request(1, numbered(0, 0), soon()).now_or_never();
    assert_eq!(late, Some(Err(CallError::Closed)));
    let late = a
        .transport
        .peer(9, "127.0.0.1:1")
        .call(1, Bytes::new(), soon());
    assert_eq!(within(late).await, Err(CallError::Closed));
    let late = a
        .transport
        .call_address(&b.address(), 1, Bytes::new(), TEST_TIMEOUT);
    assert_eq!(within(late).await.unwrap_err(), CallError::Closed);
    // The port is released, and the peer can close with requests still in progress.
    TcpListener::bind(address).unwrap();
    within(b.transport.close()).await;
    within(b.transport.close()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_aborts_silent_connections() {
    let a = start(1);
    let silent = TcpStream::connect(a.address()).unwrap();
    let b = start(2);
    assert_responds(&b.peer(&a)).await;
    within(a.transport.close()).await;
    b.handler.until_down(1).await;
    drop(silent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_node_can_reconnect() {
    let (a, b) = (start(1), start(2));
    let (to_b, to_a) = (a.peer(&b), b.peer(&a));
    assert_responds(&to_b).await;
    assert_responds(&to_a).await;
    a.transport.forget(2);
    let answer = to_b.request(1, numbered(1, 1), soon()).now_or_never();
    assert_eq!(answer, Some(Err(CallError::Closed)));
    assert!(a.transport.statistics().is_empty());
    // Both sides can dial again.
    b.handler
        .until(|seen| {
            let of_a = seen.states.iter().filter(|(node, _)| *node == 1);
            of_a.filter(|(_, state)| *state == PeerState::Up).count() == 2
        })
        .await;
    assert_responds(&to_a).await;
    assert_responds(&a.peer(&b)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unavailable_and_invalid_addresses_are_errors() {
    let a = start(1);
    let bind = |options: TransportOptions| {
        let handler = Arc::new(TestHandler::default());
        Transport::bind(options, handler, tokio::runtime::Handle::current()).unwrap_err()
    };
    let error = bind(restarted(2, 1, &a.address()));
    assert!(matches!(error, TransportError::AddressInUse(_)), "{error}");
    assert_eq!(error.code(), "ADDRESS_IN_USE");
    let error = bind(restarted(2, 1, "no such address"));
    assert_eq!(error.code(), "CANNOT_LISTEN");
    let error = bind(restarted(0, 1, "127.0.0.1:0"));
    assert_eq!(error.code(), "INVALID_ARGUMENT");
    let mut advertised = options(2);
    advertised.advertise = Some("not an address".to_owned());
    assert_eq!(bind(advertised).code(), "INVALID_ARGUMENT");
    let peer = a.transport.peer(3, "not an address");
    let answer = within(peer.request(1, numbered(1, 1), soon())).await;
    assert!(
        matches!(answer, Err(CallError::Unreachable(_))),
        "{answer:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_panic_ends_only_its_stream() {
    let (a, b) = (start(1), start(2));
    let peer = a.peer(&b);
    assert_responds(&peer).await;
    *b.handler.on_call.lock() = Arc::new(|_, _, _| async { panic!("on purpose") }.boxed());
    let answer = within(peer.call(1, Bytes::new(), soon())).await;
    assert!(answer.is_err(), "{answer:?}");
    a.handler
        .until(|seen| {
            let ups = seen
                .states
                .iter()
                .filter(|(_, state)| *state == PeerState::Up);
            ups.count() == 2
        })
        .await;
    assert_responds(&peer).await;
}
