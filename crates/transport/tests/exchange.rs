//! Requests between two nodes: ordering, response matching, batching and limits.

#![allow(missing_docs, clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::support::{TestNode, echo, echoed, number_of, numbered, soon, start, within};
use bytes::Bytes;
use futures::future::{BoxFuture, Shared, join_all, join3};
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use raft_kv_transport::{
    AppendRequest, AppendResponse, CALLS_HANDLED_MAX, CallError, ITEM_BYTES_MAX, LogId, NodeFault,
    Note, REQUEST_BYTES_HANDLED_MAX, REQUESTS_HANDLED_MAX, REQUESTS_IN_FLIGHT_MAX, Request,
    Response, TransferRequest, Vote, VoteRequest, VoteResponse,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Semaphore, mpsc};

/// Order is defined by the first poll of the handler's futures. They then block on a small channel
/// and respond in random order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_requests_arrive_in_order_and_answers_match() {
    let seed = crate::support::seed();
    let (a, b) = (start(1), start(2));
    let (sender, mut arrived) = mpsc::channel::<(u64, tokio::sync::oneshot::Sender<Response>)>(3);
    let order = Arc::new(Mutex::new(Vec::new()));
    let arriving = order.clone();
    *b.handler.on_request.lock() = Arc::new(move |_, group, request| {
        let (sender, arriving) = (sender.clone(), arriving.clone());
        async move {
            arriving.lock().push(number_of(&request));
            let (answer, answered) = tokio::sync::oneshot::channel();
            let number = number_of(&request);
            assert_eq!(u64::from(group), number % 7);
            sender.send((number, answer)).await.unwrap();
            answered.await.unwrap()
        }
        .boxed()
    });
    let core = tokio::spawn(async move {
        let mut random = StdRng::seed_from_u64(seed);
        let mut held = Vec::new();
        for count in 1..=10_000 {
            held.push(arrived.recv().await.unwrap());
            while held.len() > 100 || (count == 10_000 && !held.is_empty()) {
                let (number, answer) = held.swap_remove(random.random_range(0..held.len()));
                answer.send(echoed(number, 0)).unwrap();
            }
        }
    });
    let peer = a.peer(&b);
    let calls = (0..10_000).map(|number| {
        let call = peer.request((number % 7) as u32, numbered(number, 0), soon());
        call.map(move |answer| assert_eq!(answer, Ok(echoed(number, 0))))
    });
    let calls: Vec<_> = calls.collect();
    within(join_all(calls)).await;
    within(core).await.unwrap();
    assert!(order.lock().iter().copied().eq(0..10_000), "out of order");
    let statistics = peer.statistics();
    assert_eq!(statistics.in_flight, 0);
    assert!(statistics.sent_items >= 10_000);
    assert!(
        statistics.sent_frames * 10 < statistics.sent_items,
        "{statistics:?}"
    );
}

/// Dispatching a full frame exhausts tokio's cooperative budget, after which channels return
/// `Pending`. That must not reorder a request's first poll.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_is_preserved_in_frames_with_many_requests() {
    let (a, b) = (start(1), start(2));
    let (sender, mut arrived) = mpsc::channel(20_000);
    *b.handler.on_request.lock() = Arc::new(move |_, _, request| {
        let sender = sender.clone();
        async move {
            sender.send(number_of(&request)).await.unwrap();
            echo(&request)
        }
        .boxed()
    });
    let peer = a.peer(&b);
    let calls: Vec<_> = (0..10_000)
        .map(|number| peer.request(1, numbered(number, 0), soon()))
        .collect();
    let answers = within(join_all(calls)).await;
    assert!(answers.iter().all(Result::is_ok));
    for number in 0..10_000 {
        assert_eq!(arrived.recv().await, Some(number));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_requests_run_in_both_directions_at_once() {
    let (a, b) = (start(1), start(2));
    let load = async |peer: raft_kv_transport::Peer, from: u64| {
        stream::iter(from..from + 4000)
            .map(|number| {
                let length = (number % 2000) as usize;
                let call = peer.request(3, numbered(number, length), soon());
                call.map(move |answer| assert_eq!(answer, Ok(echoed(number, length))))
            })
            .buffer_unordered(1000)
            .count()
            .await
    };
    let both = async { tokio::join!(load(a.peer(&b), 0), load(b.peer(&a), 100_000)) };
    assert_eq!(within(both).await, (4000, 4000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_can_dial_each_other_simultaneously() {
    for round in 0..20 {
        let (a, b) = (start(1), start(2));
        let (to_b, to_a) = (a.peer(&b), b.peer(&a));
        let calls = async {
            tokio::join!(
                to_b.request(1, numbered(round, 5), soon()),
                to_a.request(1, numbered(round + 1, 6), soon())
            )
        };
        let answers = within(calls).await;
        assert_eq!(answers, (Ok(echoed(round, 5)), Ok(echoed(round + 1, 6))));
        within(async { tokio::join!(a.transport.close(), b.transport.close()) }).await;
    }
}

fn log_id(index: u64) -> LogId {
    LogId {
        term: 1 << 52,
        node: (1 << 52) - 1,
        index,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_and_response_type_round_trips() {
    let (a, b) = (start(1), start(2));
    let vote = Vote {
        term: u64::MAX,
        node: (1 << 52) - 1,
        committed: true,
    };
    let vote_request = VoteRequest {
        vote,
        last_log: Some(log_id(0)),
        leadership_transfer: true,
    };
    let vote_response = VoteResponse {
        vote: Vote::default(),
        granted: true,
        last_log: None,
    };
    let append = AppendRequest {
        vote,
        previous: Some(log_id(4)),
        commit: Some(log_id(u64::MAX)),
        entries: vec![Bytes::new(), Bytes::from_static(b"an entry")],
    };
    let transfer = TransferRequest {
        from: vote,
        to: 7,
        last_log: Some(log_id(9)),
    };
    let append = || Request::Append(append.clone());
    let removed = |membership| Response::GroupRemoved { membership };
    let pairs = [
        (
            Request::Vote(vote_request.clone()),
            Response::Vote(vote_response.clone()),
        ),
        (
            Request::PreVote(vote_request),
            Response::PreVote(vote_response),
        ),
        (append(), Response::Append(AppendResponse::Success)),
        (append(), Response::Append(AppendResponse::Partial(None))),
        (append(), Response::Append(AppendResponse::Conflict)),
        (append(), Response::Append(AppendResponse::HigherVote(vote))),
        (append(), Response::UnknownGroup),
        (append(), removed(Some(log_id(3)))),
        (append(), removed(None)),
        (append(), Response::Failed("so and so".to_owned())),
        (Request::TransferLeader(transfer), Response::TransferLeader),
    ];
    let peer = a.peer(&b);
    for (request, response) in pairs {
        let arrived = Arc::new(Mutex::new(None));
        let (into, answer) = (arrived.clone(), response.clone());
        *b.handler.on_request.lock() = Arc::new(move |from, group, request| {
            *into.lock() = Some((from.node, group, request));
            std::future::ready(answer.clone()).boxed()
        });
        let answer = within(peer.request(u32::MAX, request.clone(), soon())).await;
        assert_eq!(answer, Ok(response));
        assert_eq!(*arrived.lock(), Some((1, u32::MAX, request)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_calls_faults_and_notes_are_delivered() {
    let (a, b) = (start(1), start(2));
    let peer = a.peer(&b);
    let answer = within(peer.call(4, Bytes::from_static(b"question"), soon())).await;
    assert_eq!(answer, Ok(Bytes::from_static(b"question")));
    let fault = NodeFault {
        code: 12,
        text: "no".to_owned(),
    };
    let given = fault.clone();
    *b.handler.on_call.lock() = Arc::new(move |from, method, _| {
        assert_eq!((from.node, method), (1, 5));
        std::future::ready(Err(given.clone())).boxed()
    });
    let answer = within(peer.call(5, Bytes::new(), soon())).await;
    assert_eq!(answer, Err(CallError::Failed(fault)));
    for kind in 0..100 {
        let note = Note {
            kind,
            body: Bytes::from_static(b"asleep"),
        };
        peer.note(8, note).unwrap();
    }
    b.handler.until(|seen| seen.notes.len() == 100).await;
    let seen = b.handler.seen.lock();
    let kinds = seen.notes.iter().map(|(_, _, note)| note.kind);
    assert!(kinds.eq(0..100));
    assert!(
        seen.notes
            .iter()
            .all(|(from, group, _)| (*from, *group) == (1, 8))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn items_of_any_length_arrive_in_order_and_too_long_ones_are_refused() {
    let (a, b) = (start(1), start(2));
    let order = Arc::new(Mutex::new(Vec::new()));
    let into = order.clone();
    *b.handler.on_request.lock() = Arc::new(move |_, _, request| {
        into.lock().push(number_of(&request));
        std::future::ready(echo(&request)).boxed()
    });
    let peer = a.peer(&b);
    let lengths = [10, 3_000_000, 0, 512 * 1024, 524_200, 131_072, 4_000_000, 1];
    let calls = lengths.iter().enumerate().map(|(number, length)| {
        let number = number as u64;
        let call = peer.request(1, numbered(number, *length), soon());
        call.map(move |answer| assert_eq!(answer, Ok(echoed(number, *length))))
    });
    let calls: Vec<_> = calls.collect();
    within(join_all(calls)).await;
    assert!(order.lock().iter().copied().eq(0..lengths.len() as u64));
    let answer = within(peer.request(1, numbered(1, ITEM_BYTES_MAX), soon())).await;
    assert!(matches!(answer, Err(CallError::TooLong(_))), "{answer:?}");
    // Large responses are delivered too.
    let body = Bytes::from(vec![7; 20_000_000]);
    let answer = within(peer.call(1, body.clone(), soon())).await;
    assert!(answer == Ok(body));
}

/// Blocks a node's calls until the semaphore has permits, and counts the calls started.
fn block_calls(node: &TestNode) -> (Arc<Semaphore>, Arc<AtomicU64>) {
    let gate = Arc::new(Semaphore::new(0));
    let entered = Arc::new(AtomicU64::new(0));
    let (wait, count) = (gate.clone(), entered.clone());
    *node.handler.on_call.lock() = Arc::new(move |_, _, body| {
        let wait = wait.clone();
        count.fetch_add(1, Ordering::SeqCst);
        async move {
            let _pass = wait.acquire().await;
            Ok(body)
        }
        .boxed()
    });
    (gate, entered)
}

type Call = BoxFuture<'static, Result<Bytes, CallError>>;

/// Issues calls until one is rejected, and returns the accepted ones.
fn call_until_refused(calls: impl Iterator<Item = Call>) -> Vec<Shared<Call>> {
    let mut taken = Vec::new();
    let mut refusal = None;
    for call in calls {
        let call = call.shared();
        refusal = call.clone().now_or_never();
        if refusal.is_some() {
            break;
        }
        taken.push(call);
    }
    assert_eq!(refusal, Some(Err(CallError::Overloaded)));
    taken
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_fail_immediately_when_the_send_queue_is_full() {
    let (a, b) = (start(1), start(2));
    let (gate, _) = block_calls(&b);
    let peer = a.peer(&b);
    let large = (0..1000).map(|_| peer.call(1, vec![0; 100_000].into(), soon()).boxed());
    let calls = call_until_refused(large);
    let statistics = peer.statistics();
    assert!(
        statistics.queue_bytes <= raft_kv_transport::QUEUE_BYTES_MAX,
        "{statistics:?}"
    );
    gate.add_permits(Semaphore::MAX_PERMITS / 2);
    let answers = within(join_all(calls)).await;
    assert!(answers.iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_in_flight_are_bounded_on_both_sides() {
    let (a, b) = (start(1), start(2));
    let (gate, entered) = block_calls(&b);
    let peer = a.peer(&b);
    let small = (0..).map(|_| peer.call(1, Bytes::new(), soon()).boxed());
    let calls = call_until_refused(small);
    assert_eq!(calls.len(), REQUESTS_IN_FLIGHT_MAX);
    // A peer that applies backpressure must not be considered down.
    let pings = peer.statistics().received_frames;
    within(async {
        while peer.statistics().received_frames < pings + 3 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(peer.is_up());
    assert_eq!(entered.load(Ordering::SeqCst), CALLS_HANDLED_MAX as u64);
    gate.add_permits(Semaphore::MAX_PERMITS / 2);
    let answers = within(join_all(calls)).await;
    assert!(answers.iter().all(Result::is_ok));
    assert_eq!(peer.statistics().in_flight, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_requests_are_bounded_and_do_not_block_other_traffic() {
    const MIB: usize = 1024 * 1024;
    let (many, few) = (REQUESTS_HANDLED_MAX, REQUEST_BYTES_HANDLED_MAX / MIB);
    for (bytes, most, bytes_of_other) in [(0, many, 1), (1, many, 0), (MIB, few, 0)] {
        let (a, b) = (start(1), start(2));
        let gate = Arc::new(Semaphore::new(0));
        let wait = gate.clone();
        *b.handler.on_request.lock() = Arc::new(move |_, _, request| {
            let permits = wait.clone().acquire_many_owned(number_of(&request) as u32);
            permits.map(move |_| echo(&request)).boxed()
        });
        let peer = a.peer(&b);
        let ask = |permits, bytes| peer.request(1, numbered(permits, bytes), soon());
        let mut held = Vec::new();
        while held.len() < most {
            held.extend((0..most / 8).map(|_| ask(1, bytes)));
            within(peer.call(1, Bytes::new(), soon())).await.unwrap();
        }
        assert!(matches!(ask(0, bytes).await, Ok(Response::Failed(_))));
        assert_eq!(ask(0, bytes_of_other).await, Ok(echoed(0, bytes_of_other)));
        gate.add_permits(most);
        let answers = within(join_all(held)).await;
        assert!(answers.iter().all(|it| *it == Ok(echoed(1, bytes))));
        assert_eq!(ask(0, bytes).await, Ok(echoed(0, bytes)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_overtake_queued_calls_which_stay_in_order() {
    let (a, b) = (start(1), start(2));
    let (gate, entered) = block_calls(&b);
    let peer = a.peer(&b);
    let mut calls = Vec::new();
    // The last one would fit beside the first three.
    for bytes in [10_000_000, 10_000_000, 10_000_000, 10_000_000, 1] {
        calls.push(peer.call(1, vec![0; bytes].into(), soon()));
        assert_eq!(
            peer.request(1, numbered(1, 1), soon()).await,
            Ok(echoed(1, 1))
        );
    }
    assert_eq!(entered.load(Ordering::SeqCst), 3);
    gate.add_permits(1);
    assert!(within(join_all(calls)).await.iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timed_out_and_dropped_requests_do_not_leak() {
    let (a, b) = (start(1), start(2));
    *b.handler.on_request.lock() = Arc::new(|_, _, _| std::future::pending().boxed());
    let peer = a.peer(&b);
    within(peer.call(1, Bytes::new(), soon())).await.unwrap();
    let calls = (0..100).map(|number| peer.request(1, numbered(number, 0), Instant::now()));
    let answers = within(join_all(calls)).await;
    assert!(
        answers
            .iter()
            .all(|answer| *answer == Err(CallError::TimedOut))
    );
    assert_eq!(peer.statistics().in_flight, 0);
    let abandoned = peer.request(1, numbered(1, 0), soon());
    assert_eq!(peer.statistics().in_flight, 1);
    drop(abandoned);
    assert_eq!(peer.statistics().in_flight, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_handler_does_not_block_later_requests() {
    let (a, b) = (start(1), start(2));
    let later = Arc::new(Semaphore::new(0));
    *b.handler.on_request.lock() = Arc::new(move |_, _, request| {
        let later = later.clone();
        async move {
            if number_of(&request) < 2 {
                later.acquire().await.unwrap().forget();
            } else {
                later.add_permits(2);
            }
            echo(&request)
        }
        .boxed()
    });
    let peer = a.peer(&b);
    let ask = |number| peer.request(1, numbered(number, 0), soon());
    let answers = within(join3(ask(0), ask(1), ask(2))).await;
    assert_eq!(
        answers,
        (Ok(echoed(0, 0)), Ok(echoed(1, 0)), Ok(echoed(2, 0)))
    );
}
