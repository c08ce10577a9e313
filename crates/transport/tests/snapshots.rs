//! Snapshot transfer: chunking, resumption, backpressure and cancellation.

#![allow(missing_docs, clippy::unwrap_used, reason = "a test")]

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::support::{TestNode, echoed, numbered, soon, start, within};
use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use raft_kv_transport::{
    CallError, Peer, SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOTS_PER_PEER_MAX, SnapshotError,
};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::sync::Semaphore;

/// Signals that a handler's future has ended.
struct Guard(Arc<Semaphore>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.add_permits(1);
    }
}

async fn connected(a: &TestNode, b: &TestNode) -> Peer {
    let peer = a.peer(b);
    within(peer.call(1, Bytes::new(), soon())).await.unwrap();
    peer
}

fn content(seed: u64, length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes.into()
}

/// Streams `content` from an offset in randomly sized chunks.
fn chunks(
    content: &Bytes,
    from: u64,
    seed: u64,
) -> impl futures::Stream<Item = io::Result<Bytes>> + Send + use<> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut rest = content.slice(from as usize..);
    stream::iter(std::iter::from_fn(move || {
        let most = rest.len().min(3 * SNAPSHOT_CHUNK_BYTES_MAX);
        (most > 0).then(|| Ok(rest.split_to(random.random_range(0..=most))))
    }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_arrives_intact_in_bounded_chunks() {
    let seed: u64 = rand::random();
    eprintln!("seed {seed}");
    let (a, b) = (start(1), start(2));
    let peer = connected(&a, &b).await;
    for length in [0, 1, SNAPSHOT_CHUNK_BYTES_MAX, 5_000_001] {
        let sent = content(seed, length);
        let expected = sent.clone();
        *b.handler.on_snapshot.lock() = Arc::new(move |from, header, mut stream| {
            let expected = expected.clone();
            async move {
                assert_eq!((from.node, &header[..]), (1, &b"the header"[..]));
                let mut all = Vec::new();
                while let Some(chunk) = stream.next().await {
                    let chunk = chunk.map_err(|error| error.to_string())?;
                    assert!(chunk.len() <= SNAPSHOT_CHUNK_BYTES_MAX && !chunk.is_empty());
                    all.extend_from_slice(&chunk);
                    assert_eq!(stream.position(), all.len() as u64);
                }
                assert!(stream.next().await.is_none());
                assert!(all == expected);
                Ok(Bytes::from_static(b"installed"))
            }
            .boxed()
        });
        let header = Bytes::from_static(b"the header");
        let sending = peer.send_snapshot(header, |from| chunks(&sent, from, seed));
        assert_eq!(&within(sending).await.unwrap()[..], b"installed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_transfer_resumes() {
    let seed: u64 = rand::random();
    eprintln!("seed {seed}");
    let (a, b) = (start(1), start(2));
    let peer = connected(&a, &b).await;
    let sent = content(seed, 3_000_000);
    let kept = Arc::new(Mutex::new(Vec::new()));
    let attempts = Arc::new(AtomicU64::new(0));
    let ended = Arc::new(Semaphore::new(0));
    let (into, count, leave) = (kept.clone(), attempts.clone(), ended.clone());
    *b.handler.on_snapshot.lock() = Arc::new(move |_, _, mut stream| {
        let into = into.clone();
        let guard = Guard(leave.clone());
        let attempt = count.fetch_add(1, Ordering::SeqCst);
        async move {
            let _guard = guard;
            stream.start_at(into.lock().len() as u64);
            while let Some(chunk) = stream.next().await {
                into.lock()
                    .extend_from_slice(&chunk.map_err(|error| error.to_string())?);
                // The sender fails the first attempt, and the receiver fails the second.
                if attempt == 1 && into.lock().len() > 2_000_000 {
                    return Err("no place left".to_owned());
                }
            }
            Ok(Bytes::new())
        }
        .boxed()
    });
    let cut = peer.send_snapshot(Bytes::new(), |from| {
        assert_eq!(from, 0);
        let broken = stream::once(async { Err(io::Error::other("disk gone")) });
        chunks(&sent.slice(..1_000_000), from, seed).chain(broken)
    });
    let error = within(cut).await.unwrap_err();
    assert!(matches!(error, SnapshotError::Source(_)), "{error}");
    // An unpredictable prefix was sent, and the receiver may still be reading it.
    within(ended.acquire()).await.unwrap().forget();
    let first = Arc::new(AtomicU64::new(0));
    let noted = first.clone();
    let cut = peer.send_snapshot(Bytes::new(), |from| {
        noted.store(from, Ordering::SeqCst);
        chunks(&sent, from, seed)
    });
    let error = within(cut).await.unwrap_err();
    let is_receiver = matches!(&error, SnapshotError::Receiver(text) if text == "no place left");
    assert!(is_receiver, "{error}");
    assert!(first.load(Ordering::SeqCst) <= 1_000_000);
    let resumed = kept.lock().len() as u64;
    assert!(resumed > 2_000_000);
    let sending = peer.send_snapshot(Bytes::new(), |from| {
        assert_eq!(from, resumed);
        chunks(&sent, from, seed)
    });
    within(sending).await.unwrap();
    assert!(*kept.lock() == sent);
}

/// The receiver does not read, so the snapshot's flow-control windows fill up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_snapshot_delays_neither_pings_nor_requests() {
    let (a, b) = (start(1), start(2));
    let peer = connected(&a, &b).await;
    let gate = Arc::new(Semaphore::new(0));
    let wait = gate.clone();
    *b.handler.on_snapshot.lock() = Arc::new(move |_, _, mut stream| {
        let wait = wait.clone();
        async move {
            stream.start_at(0);
            let _pass = wait.acquire().await;
            let mut length = 0;
            while let Some(chunk) = stream.next().await {
                length += chunk.map_err(|error| error.to_string())?.len();
            }
            Ok(Bytes::from(length.to_string()))
        }
        .boxed()
    });
    let given = Arc::new(AtomicU64::new(0));
    let count = given.clone();
    let total = 100_u64;
    let sending = tokio::spawn(peer.send_snapshot(Bytes::new(), move |_| {
        stream::iter(0..total).map(move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            Ok(Bytes::from(vec![1; 1_000_000]))
        })
    }));
    // Wait until backpressure stops reads from the source. Requests must keep succeeding.
    let mut before = u64::MAX;
    within(async {
        loop {
            for number in 0..100 {
                let answer = peer.request(1, numbered(number, 1000), soon()).await;
                assert_eq!(answer, Ok(echoed(number, 1000)));
            }
            let now = given.load(Ordering::SeqCst);
            if now > 0 && now == before {
                break;
            }
            before = now;
        }
    })
    .await;
    assert!(before < total, "the receiver did not hold the sender back");
    let frames = peer.statistics().received_frames;
    within(async {
        while peer.statistics().received_frames < frames + 3 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    gate.add_permits(1);
    let answer = within(sending).await.unwrap().unwrap();
    assert_eq!(&answer[..], b"100000000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_transfers_are_bounded_and_end_when_the_peer_closes() {
    let (a, b) = (start(1), start(2));
    let peer = connected(&a, &b).await;
    let entered = Arc::new(Semaphore::new(0));
    let dropped = Arc::new(Semaphore::new(0));
    let (enter, leave) = (entered.clone(), dropped.clone());
    *b.handler.on_snapshot.lock() = Arc::new(move |_, _, mut stream| {
        let guard = Guard(leave.clone());
        let enter = enter.clone();
        async move {
            let _guard = guard;
            stream.start_at(0);
            enter.add_permits(1);
            std::future::pending::<()>().await;
            Ok(Bytes::new())
        }
        .boxed()
    });
    let permits = SNAPSHOTS_PER_PEER_MAX as u32;
    let send = || tokio::spawn(peer.send_snapshot(Bytes::new(), |_| stream::pending()));
    let mut sending: Vec<_> = (0..permits).map(|_| send()).collect();
    within(entered.acquire_many(permits))
        .await
        .unwrap()
        .forget();
    let error = within(send()).await.unwrap().unwrap_err();
    assert!(
        matches!(error, SnapshotError::Call(CallError::Overloaded)),
        "{error}"
    );
    // Cancelling the sender also cancels the receiver and releases the permit.
    let cancelled = sending.remove(0);
    cancelled.abort();
    assert!(within(cancelled).await.unwrap_err().is_cancelled());
    within(dropped.acquire()).await.unwrap().forget();
    let next = send();
    within(entered.acquire()).await.unwrap().forget();
    within(b.transport.close()).await;
    within(dropped.acquire_many(permits))
        .await
        .unwrap()
        .forget();
    let ended = within(join_all(sending.into_iter().chain([next]))).await;
    for result in ended {
        let error = result.unwrap().unwrap_err();
        assert!(
            matches!(error, SnapshotError::Call(CallError::Lost(_))),
            "{error}"
        );
    }
    let error = within(send()).await.unwrap().unwrap_err();
    assert!(matches!(error, SnapshotError::Call(_)), "{error}");
}
