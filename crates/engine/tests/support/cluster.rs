//! An in-process cluster connected by a `Router`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_kv_engine::network::Member;
use raft_kv_engine::{Engine, EngineOptions, Location};
use raft_kv_journal::{Journal, JournalOptions};
use tempfile::TempDir;

use super::Node;
use super::router::{Link, Router};

/// Nodes with separate data directories, indexed from 0.
pub struct Cluster {
    pub router: Arc<Router>,
    pub nodes: Vec<Option<Node>>,
    pub ids: Vec<u64>,
    pub directories: Vec<TempDir>,
    tune: fn(&mut EngineOptions),
}

pub const GROUP: u32 = 5;

/// A busy machine can stall a leader for a second.
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(1500);

impl Cluster {
    pub fn start(count: usize, seed: u64, tune: fn(&mut EngineOptions)) -> Cluster {
        let directories = (0..count).map(|_| TempDir::new().unwrap()).collect();
        let mut cluster = Cluster {
            router: Router::new(seed),
            nodes: (0..count).map(|_| None).collect(),
            ids: vec![0; count],
            directories,
            tune,
        };
        (0..count).for_each(|node_index| cluster.start_node(node_index));
        cluster
    }

    pub fn start_node(&mut self, node_index: usize) {
        let directory = self.directories[node_index].path().join("data");
        let mut options = EngineOptions::new(Location::Directory(directory), "test");
        options.heartbeat_interval_ms = 100;
        options.election_timeout_ms = ELECTION_TIMEOUT.as_millis() as u64;
        (self.tune)(&mut options);
        let node = Node::open(options);
        let id = node.engine.identity().node;
        let link = Link {
            router: self.router.clone(),
            node: id,
        };
        node.engine.connect(Arc::new(link)).unwrap();
        self.router.engines.lock().insert(id, node.engine.clone());
        self.ids[node_index] = id;
        self.nodes[node_index] = Some(node);
    }

    /// Disconnects and closes a node.
    pub async fn stop_node(&mut self, node_index: usize) {
        let node = self.nodes[node_index].take().unwrap();
        self.router.engines.lock().remove(&self.ids[node_index]);
        node.engine.close().await.unwrap();
    }

    /// Simulates, on a stopped node, a crash between storing a group's descriptor and its initial
    /// membership.
    pub fn store_descriptor(&self, node_index: usize) {
        let directory = self.directories[node_index].path().join("data");
        let journal = Journal::open(JournalOptions::new(Location::Directory(directory))).unwrap();
        let descriptor = Bytes::from_static(b"machine");
        let log = journal.group(GROUP);
        log.save_descriptor(descriptor, Box::new(|saved| saved.unwrap()));
        drop(log);
        journal.close().unwrap();
    }

    pub fn node(&self, node_index: usize) -> &Node {
        self.nodes[node_index].as_ref().unwrap()
    }

    pub fn index_of(&self, id: u64) -> usize {
        self.ids.iter().position(|known| *known == id).unwrap()
    }

    pub fn member(&self, node_index: usize) -> Member {
        Member {
            node: self.ids[node_index],
            address: format!("node-{node_index}"),
        }
    }

    /// Creates the group on the first of these nodes and binds it on all of them.
    pub async fn create(&self, node_indexes: &[usize]) {
        self.create_from(Bytes::from_static(b"machine"), node_indexes)
            .await;
    }

    /// Like `create`, with this descriptor.
    pub async fn create_from(&self, descriptor: Bytes, node_indexes: &[usize]) {
        let members = node_indexes
            .iter()
            .map(|node_index| self.member(*node_index))
            .collect();
        let creator = &self.node(node_indexes[0]).engine;
        creator
            .create_group_with(GROUP, descriptor, members)
            .await
            .unwrap();
        for node_index in &node_indexes[1..] {
            self.bind_wanted(*node_index).await;
        }
        self.leader(node_indexes).await;
    }

    /// Waits until a leader has created a member here, and binds it.
    pub async fn bind_wanted(&self, node_index: usize) {
        let node = self.node(node_index);
        until("wanted", || async {
            node.host.view().wanted.contains(&GROUP)
        })
        .await;
        node.engine.bind_group(GROUP).await.unwrap();
    }

    /// Waits until one of the nodes holds a lease, and returns its index.
    pub async fn leader(&self, node_indexes: &[usize]) -> usize {
        let end = Instant::now() + WAIT_TIMEOUT;
        loop {
            for node_index in node_indexes {
                if self.nodes[*node_index].is_some() && self.has_lease(*node_index).await {
                    return *node_index;
                }
            }
            assert!(Instant::now() < end, "nobody leads");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub async fn slot(&self, node_index: usize) -> u32 {
        self.node(node_index)
            .engine
            .bind_group(GROUP)
            .await
            .unwrap()
    }

    /// Whether this node currently holds a valid leader lease.
    pub async fn has_lease(&self, node_index: usize) -> bool {
        let node = self.node(node_index);
        lease_is_valid(&node.engine, self.slot(node_index).await)
    }
}

/// Checks a lease slot against the lease clock, as a host does.
pub fn lease_is_valid(engine: &Engine, slot: u32) -> bool {
    let until = engine.lease_slots()[slot as usize].load(Ordering::SeqCst);
    until > 0 && engine.lease_clock() < Duration::from_millis(32) * until as u32
}

pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Polls until a condition holds, and panics on timeout.
pub async fn until<F: Future<Output = bool>>(what: &str, mut reached: impl FnMut() -> F) {
    let end = Instant::now() + WAIT_TIMEOUT;
    while !reached().await {
        assert!(Instant::now() < end, "never reached: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
