//! An in-process network that can partition nodes and delay, hold or drop messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use raft_kv_engine::Engine;
use raft_kv_engine::network::{
    Answer, IncomingPieces, Member, PeerError, Peers, Pieces, Request, Response,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::sync::{Notify, mpsc, oneshot};

enum Work {
    Request(u32, Request, oneshot::Sender<Response>),
    Call(u32, Bytes, oneshot::Sender<Result<Bytes, PeerError>>),
}

struct Faults {
    random: StdRng,
    drop_chance: f64,
    delay: Duration,
    cut: FxHashSet<(u64, u64)>,
    /// Links that drop requests but not responses.
    drops_requests: FxHashSet<(u64, u64)>,
    /// Nodes whose incoming responses are held.
    held: FxHashSet<u64>,
    /// Nodes whose incoming requests are held.
    stalled: FxHashSet<u64>,
    /// Responses to appends with entries are held.
    holds_acknowledgements: bool,
}

type Lane = mpsc::UnboundedSender<(u64, Work)>;

/// Routes messages through one queue per ordered pair of nodes.
pub struct Router {
    pub engines: Mutex<FxHashMap<u64, Engine>>,
    lanes: Mutex<FxHashMap<(u64, u64), Lane>>,
    faults: Mutex<Faults>,
    released: Notify,
    vote_requests: Mutex<FxHashMap<u64, u64>>,
    calls_to: Mutex<FxHashMap<u64, u64>>,
    appends_to: Mutex<FxHashMap<u64, u64>>,
    pub requests: AtomicU64,
    pub appends: AtomicU64,
    pub appends_with_entries: AtomicU64,
    pub calls: AtomicU64,
    /// Calls of this method are refused, as by a release that does not know it.
    pub unknown_method: AtomicU64,
    pub pieces: AtomicU64,
    /// The number of snapshots sent completely.
    pub snapshots_sent: AtomicU64,
    /// Snapshot parts beyond this count are held.
    pieces_max: AtomicU64,
}

impl Router {
    pub fn new(seed: u64) -> Arc<Router> {
        eprintln!("seed {seed}");
        Arc::new(Router {
            engines: Mutex::default(),
            lanes: Mutex::default(),
            faults: Mutex::new(Faults {
                random: StdRng::seed_from_u64(seed),
                drop_chance: 0.0,
                delay: Duration::ZERO,
                cut: FxHashSet::default(),
                drops_requests: FxHashSet::default(),
                held: FxHashSet::default(),
                stalled: FxHashSet::default(),
                holds_acknowledgements: false,
            }),
            released: Notify::new(),
            vote_requests: Mutex::default(),
            calls_to: Mutex::default(),
            appends_to: Mutex::default(),
            appends: AtomicU64::new(0),
            appends_with_entries: AtomicU64::new(0),
            calls: AtomicU64::new(0),
            unknown_method: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            pieces: AtomicU64::new(0),
            snapshots_sent: AtomicU64::new(0),
            pieces_max: AtomicU64::new(u64::MAX),
        })
    }

    /// Returns the number of vote and pre-vote requests that a node has sent since the last call.
    pub fn vote_requests(&self, node: u64) -> u64 {
        self.vote_requests.lock().remove(&node).unwrap_or(0)
    }

    /// Returns the number of RPCs that were sent to a node.
    pub fn calls_to(&self, node: u64) -> u64 {
        self.calls_to.lock().get(&node).copied().unwrap_or(0)
    }

    /// Returns the number of appends with entries that were sent to a node since the last call.
    pub fn appends_to(&self, node: u64) -> u64 {
        self.appends_to.lock().remove(&node).unwrap_or(0)
    }

    /// Cuts or restores both directions between two nodes.
    pub fn cut(&self, one: u64, other: u64, cut: bool) {
        let mut faults = self.faults.lock();
        for pair in [(one, other), (other, one)] {
            if cut {
                faults.cut.insert(pair);
            } else {
                faults.cut.remove(&pair);
            }
        }
    }

    /// Starts or stops dropping requests from one node to another.
    pub fn cut_towards(&self, from: u64, to: u64, cut: bool) {
        let mut faults = self.faults.lock();
        if cut {
            faults.drops_requests.insert((from, to));
        } else {
            faults.drops_requests.remove(&(from, to));
        }
    }

    /// Holds or releases the responses to a node's requests.
    pub fn hold_responses(&self, node: u64, hold: bool) {
        let mut faults = self.faults.lock();
        if hold {
            faults.held.insert(node);
        } else {
            faults.held.remove(&node);
        }
        drop(faults);
        self.released.notify_waiters();
    }

    /// Holds or releases the responses to all appends with entries. Heartbeats pass.
    pub fn hold_acknowledgements(&self, hold: bool) {
        self.faults.lock().holds_acknowledgements = hold;
        self.released.notify_waiters();
    }

    /// Holds or releases requests to a node, as sockets do while its process is stalled.
    pub fn hold_requests(&self, to: u64, hold: bool) {
        let mut faults = self.faults.lock();
        if hold {
            faults.stalled.insert(to);
        } else {
            faults.stalled.remove(&to);
        }
        drop(faults);
        self.released.notify_waiters();
    }

    /// Holds snapshot parts once `count` have been sent in total.
    pub fn hold_pieces_from(&self, count: u64) {
        self.pieces_max.store(count, Ordering::SeqCst);
        self.released.notify_waiters();
    }

    async fn wait_while(&self, held: impl Fn(&Faults) -> bool) {
        loop {
            let released = self.released.notified();
            tokio::pin!(released);
            released.as_mut().enable();
            if !held(&self.faults.lock()) {
                return;
            }
            released.await;
        }
    }

    pub fn set_loss_and_delay(&self, drop_chance: f64, delay: Duration) {
        let mut faults = self.faults.lock();
        (faults.drop_chance, faults.delay) = (drop_chance, delay);
    }

    fn answer_passes(&self, from: u64, to: u64) -> bool {
        let mut faults = self.faults.lock();
        let chance = faults.drop_chance;
        let lost = chance > 0.0 && faults.random.random_bool(chance);
        !lost && !faults.cut.contains(&(from, to))
    }

    /// Returns a message's delay, or `None` if it is dropped.
    fn passes(&self, from: u64, to: u64) -> Option<Duration> {
        let mut faults = self.faults.lock();
        if faults.cut.contains(&(from, to)) || faults.drops_requests.contains(&(from, to)) {
            return None;
        }
        let chance = faults.drop_chance;
        if chance > 0.0 && faults.random.random_bool(chance) {
            return None;
        }
        let delay = faults.delay;
        let share = faults.random.random::<f64>();
        Some(delay.mul_f64(share))
    }

    /// Whether the node is running.
    fn knows(&self, node: u64) -> bool {
        self.engines.lock().contains_key(&node)
    }

    fn send(self: &Arc<Self>, from: u64, to: u64, work: Work) {
        let mut lanes = self.lanes.lock();
        let lane = lanes.entry((from, to)).or_insert_with(|| {
            let (lane, taken) = mpsc::unbounded_channel();
            tokio::spawn(carry(self.clone(), to, taken));
            lane
        });
        drop(lane.send((from, work)));
    }
}

async fn carry(router: Arc<Router>, to: u64, mut taken: mpsc::UnboundedReceiver<(u64, Work)>) {
    while let Some((from, work)) = taken.recv().await {
        router.requests.fetch_add(1, Ordering::Relaxed);
        router
            .wait_while(|faults| faults.stalled.contains(&to))
            .await;
        let Some(delay) = router.passes(from, to) else {
            continue;
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let Some(engine) = router.engines.lock().get(&to).cloned() else {
            continue;
        };
        let back = {
            let router = router.clone();
            move || router.answer_passes(to, from)
        };
        match work {
            Work::Request(group, request, answer) => {
                let has_entries = has_entries(&request);
                let delivered = engine.deliver(from, group, request);
                let delivered = held(&router, (from, has_entries), delivered);
                take(delivered, move |response| {
                    back().then(|| answer.send(response).is_ok());
                });
            }
            Work::Call(method, body, answer) => {
                let is_known = router.unknown_method.load(Ordering::SeqCst) != u64::from(method);
                let method = if is_known { method } else { u32::MAX };
                let delivered = async move {
                    let answered = engine.handle_call(from, method, body).await;
                    answered.map_err(|error| PeerError::Refused(error.to_string()))
                };
                take(delivered, move |response| {
                    back().then(|| answer.send(response).is_ok());
                });
            }
        }
    }
}

fn has_entries(request: &Request) -> bool {
    matches!(request, Request::Append(append) if !append.entries.is_empty())
}

/// Resolves to the response once it is no longer held.
fn held<T: Send + 'static>(
    router: &Arc<Router>,
    (from, has_entries): (u64, bool),
    answer: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> + Send + 'static {
    let router = router.clone();
    async move {
        let answer = answer.await;
        router
            .wait_while(|faults| {
                faults.held.contains(&from) || has_entries && faults.holds_acknowledgements
            })
            .await;
        answer
    }
}

/// Polls the future once, to preserve arrival order, and spawns it if it is still pending.
fn take<T: Send + 'static>(
    answer: impl Future<Output = T> + Send + 'static,
    then: impl FnOnce(T) + Send + 'static,
) {
    let mut answer = Box::pin(answer);
    match answer.as_mut().now_or_never() {
        Some(value) => then(value),
        None => drop(tokio::spawn(async move { then(answer.await) })),
    }
}

/// A snapshot in flight.
struct Incoming {
    start: Option<oneshot::Sender<u64>>,
    received: mpsc::Receiver<std::io::Result<Bytes>>,
}

impl IncomingPieces for Incoming {
    fn start_at(&mut self, offset: u64) {
        self.start.take().unwrap().send(offset).unwrap();
    }

    fn next(&mut self) -> BoxFuture<'_, Option<std::io::Result<Bytes>>> {
        self.received.recv().boxed()
    }
}

/// Deliberately differs from the sending host's piece size.
const PART_BYTES: usize = 700;

/// Streams a snapshot. Returns only if a part is dropped.
async fn feed(
    router: &Router,
    (from, to): (u64, u64),
    started: oneshot::Receiver<u64>,
    pieces: Pieces,
    sender: mpsc::Sender<std::io::Result<Bytes>>,
) {
    if let Ok(offset) = started.await {
        let mut pieces = pieces(offset);
        while let Some(piece) = pieces.next().await {
            let mut rest = piece.unwrap();
            while !rest.is_empty() {
                let part = rest.split_to(rest.len().min(PART_BYTES));
                if router.passes(from, to).is_none() {
                    return;
                }
                let count = |of: &AtomicU64| of.load(Ordering::SeqCst);
                let is_held = |_: &Faults| count(&router.pieces) >= count(&router.pieces_max);
                router.wait_while(is_held).await;
                router.pieces.fetch_add(1, Ordering::SeqCst);
                if sender.send(Ok(part)).await.is_err() {
                    break;
                }
            }
        }
        router.snapshots_sent.fetch_add(1, Ordering::SeqCst);
    }
    drop(sender);
    std::future::pending().await
}

/// One node's connection to the router.
pub struct Link {
    pub router: Arc<Router>,
    pub node: u64,
}

const ANSWER_WAIT: Duration = Duration::from_secs(3);

fn wait<T: Send + 'static>(answer: oneshot::Receiver<T>) -> Answer<T> {
    async move {
        let answer = tokio::time::timeout(ANSWER_WAIT, answer).await;
        let lost = || PeerError::Unreachable("lost".into());
        answer.map_err(|_| lost())?.map_err(|_| lost())
    }
    .boxed()
}

impl Peers for Link {
    fn request(&self, node: &Member, group: u32, request: Request) -> Answer<Response> {
        if matches!(request, Request::Append(_)) {
            self.router.appends.fetch_add(1, Ordering::SeqCst);
        }
        if has_entries(&request) {
            *self.router.appends_to.lock().entry(node.node).or_default() += 1;
            self.router
                .appends_with_entries
                .fetch_add(1, Ordering::SeqCst);
        }
        if matches!(request, Request::Vote(_) | Request::PreVote(_)) {
            *self
                .router
                .vote_requests
                .lock()
                .entry(self.node)
                .or_default() += 1;
        }
        let (sender, receiver) = oneshot::channel();
        let work = Work::Request(group, request, sender);
        self.router.send(self.node, node.node, work);
        wait(receiver)
    }

    fn snapshot(&self, node: &Member, header: Bytes, pieces: Pieces) -> Answer<Bytes> {
        let (router, from, to) = (self.router.clone(), self.node, node.node);
        let lost = || PeerError::Unreachable("lost".into());
        async move {
            let engine = router.engines.lock().get(&to).cloned().ok_or_else(lost)?;
            router.passes(from, to).ok_or_else(lost)?;
            let (start, started) = oneshot::channel();
            let (sender, received) = mpsc::channel(1);
            let incoming = Incoming {
                start: Some(start),
                received,
            };
            let taking = std::pin::pin!(engine.deliver_snapshot(from, header, incoming));
            let feeding = std::pin::pin!(feed(&router, (from, to), started, pieces, sender));
            match select(taking, feeding).await {
                Either::Left((Ok(answer), _)) => Ok(answer),
                Either::Left((Err(text), _)) => Err(PeerError::Refused(text)),
                Either::Right(_) => Err(lost()),
            }
        }
        .boxed()
    }

    fn call(&self, node: &Member, method: u32, body: Bytes) -> Answer<Bytes> {
        self.router.calls.fetch_add(1, Ordering::SeqCst);
        *self.router.calls_to.lock().entry(node.node).or_default() += 1;
        if !self.router.knows(node.node) {
            let error = PeerError::NotSent("no such node".into());
            return std::future::ready(Err(error)).boxed();
        }
        let (sender, receiver) = oneshot::channel();
        let work = Work::Call(method, body, sender);
        self.router.send(self.node, node.node, work);
        let answer = wait(receiver);
        async move { answer.await? }.boxed()
    }
}
