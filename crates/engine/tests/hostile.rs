//! Fuzzes peer requests, RPCs and snapshots. Invalid input is rejected, and the engine and its
//! other groups keep working.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

use crate::support::cluster::{Cluster, GROUP, until};
use crate::support::frames::frame;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft_kv_engine::Engine;
use raft_kv_engine::network::{
    AppendRequest, IncomingPieces, LogId, Request, Response, TransferRequest, Vote, VoteRequest,
};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

const OTHER_GROUP: u32 = 6;
const ROUNDS: usize = 1_500;
const METHODS: u32 = 8;
/// The exclusive upper bound of valid terms, indexes and ids.
const NUMBER_END: u64 = 1 << 53;

struct Fuzzer {
    random: StdRng,
    nodes: Vec<u64>,
}

impl Fuzzer {
    fn number(&mut self) -> u64 {
        match self.random.random_range(0..4) {
            0 => self.random.random_range(0..5),
            1 => NUMBER_END - self.random.random_range(0..3),
            2 => u64::MAX - self.random.random_range(0..3),
            _ => self.random.random(),
        }
    }

    fn node(&mut self) -> u64 {
        let at = self.random.random_range(0..=self.nodes.len());
        let known = self.nodes.get(at).copied();
        known.unwrap_or_else(|| self.number())
    }

    /// Picks a sender other than the receiver, which never connects to itself.
    fn sender(&mut self) -> u64 {
        let itself = self.nodes[0];
        std::iter::repeat_with(|| self.node())
            .find(|node| *node != itself)
            .unwrap()
    }

    fn group(&mut self) -> u32 {
        if self.random.random_bool(0.8) {
            return GROUP;
        }
        self.random.random()
    }

    /// Generates a vote, usually for the sender.
    fn vote(&mut self, from: u64) -> Vote {
        let for_sender = self.random.random_bool(0.8);
        Vote {
            term: self.number(),
            node: if for_sender { from } else { self.node() },
            committed: self.random.random(),
        }
    }

    fn log_id(&mut self) -> Option<LogId> {
        self.random.random_bool(0.7).then(|| LogId {
            term: self.number(),
            node: self.node(),
            index: self.number(),
        })
    }

    fn bytes(&mut self, longest: usize) -> Bytes {
        let mut bytes = vec![0; self.random.random_range(0..longest)];
        self.random.fill_bytes(&mut bytes);
        // Small bytes are more likely to parse as valid lengths and counts.
        for byte in &mut bytes {
            if self.random.random_bool(0.7) {
                *byte %= 4;
            }
        }
        bytes.into()
    }

    fn request(&mut self, from: u64) -> Request {
        let vote = VoteRequest {
            vote: self.vote(from),
            last_log: self.log_id(),
            leadership_transfer: self.random.random(),
        };
        match self.random.random_range(0..4) {
            0 => Request::Vote(vote),
            1 => Request::PreVote(vote),
            2 => Request::TransferLeader(TransferRequest {
                from: self.vote(from),
                to: self.node(),
                last_log: self.log_id(),
            }),
            _ => Request::Append(AppendRequest {
                vote: self.vote(from),
                previous: self.log_id(),
                commit: self.log_id(),
                entries: (0..3).map(|_| self.bytes(200)).collect(),
            }),
        }
    }
}

struct Pieces(Vec<Bytes>);

impl IncomingPieces for Pieces {
    fn start_at(&mut self, _: u64) {}

    fn next(&mut self) -> BoxFuture<'_, Option<std::io::Result<Bytes>>> {
        std::future::ready(self.0.pop().map(Ok)).boxed()
    }
}

async fn assert_progress(engine: &Engine, cluster: &Cluster, request: &mut u64) {
    engine
        .submit(&frame(OTHER_GROUP, *request as u32, 1, 10), 0)
        .unwrap();
    *request += 1;
    let host = cluster.node(0).host.clone();
    let wanted = *request as usize;
    until("the other group goes on", || async {
        host.view().requests(OTHER_GROUP).len() == wanted
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_engine_survives_arbitrary_peer_input() {
    let seed = crate::support::seed();
    let cluster = Cluster::start(3, seed, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let engine = cluster.node(0).engine.clone();
    let descriptor = Bytes::from_static(b"other");
    engine.create_group(OTHER_GROUP, descriptor).await.unwrap();
    let mut fuzzer = Fuzzer {
        random: StdRng::seed_from_u64(seed),
        nodes: cluster.ids.clone(),
    };
    let mut requests = 0;
    for round in 0..ROUNDS {
        let (from, group) = (fuzzer.sender(), fuzzer.group());
        match fuzzer.random.random_range(0..3) {
            0 => {
                let request = fuzzer.request(from);
                drop(engine.deliver(from, group, request).await);
            }
            1 => {
                let method = fuzzer.random.random_range(0..METHODS);
                let body = fuzzer.bytes(300);
                // Any response is fine, as long as the call returns.
                drop(engine.handle_call(from, method, body).await);
            }
            _ => {
                let header = fuzzer.bytes(150);
                let pieces = Pieces((0..3).map(|_| fuzzer.bytes(300)).collect());
                drop(engine.deliver_snapshot(from, header, pieces).await);
            }
        }
        if round % 100 == 0 {
            assert_progress(&engine, &cluster, &mut requests).await;
        }
    }
    assert_progress(&engine, &cluster, &mut requests).await;
    engine.group_status(OTHER_GROUP).await.unwrap();
}

/// Accepting such a term would leave no valid term for a successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn requests_with_out_of_range_terms_are_rejected() {
    let cluster = Cluster::start(3, 1, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let from = cluster.ids[1];
    assert_rejected(&cluster, from, NUMBER_END, from).await;
}

/// A node could mistake such a vote for its own and consider itself that term's leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn requests_with_another_nodes_vote_are_rejected() {
    let cluster = Cluster::start(3, 2, |_| {});
    cluster.create(&[0, 1, 2]).await;
    for named in [cluster.ids[0], cluster.ids[2]] {
        assert_rejected(&cluster, cluster.ids[1], 50, named).await;
    }
}

/// Sends node 0 each request type with this vote, and expects all to fail.
async fn assert_rejected(cluster: &Cluster, from: u64, term: u64, node: u64) {
    let engine = &cluster.node(0).engine;
    let vote = Vote {
        term,
        node,
        committed: true,
    };
    let asked = VoteRequest {
        vote,
        leadership_transfer: true,
        ..VoteRequest::default()
    };
    let append = AppendRequest {
        vote,
        ..AppendRequest::default()
    };
    let transfer = TransferRequest {
        from: vote,
        to: cluster.ids[0],
        last_log: None,
    };
    for request in [
        Request::Vote(asked.clone()),
        Request::PreVote(asked),
        Request::Append(append),
        Request::TransferLeader(transfer),
    ] {
        let answer = engine.deliver(from, GROUP, request).await;
        assert!(matches!(answer, Response::Failed(_)), "{answer:?}");
    }
    assert!(engine.group_status(GROUP).await.unwrap().term < 50);
}
