//! Engines connected through the real transport on loopback.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::support::Node;
use crate::support::cluster::{GROUP, lease_is_valid, until};
use crate::support::files::copy_files;
use crate::support::frames::frame;
use bytes::Bytes;
use raft_kv_engine::network::Member;
use raft_kv_engine::{Engine, EngineOptions, ListenOptions, Location};
use raft_kv_journal::SimulatedDisk;
use tempfile::TempDir;

const CLUSTER: u64 = 4711;
const WAIT: Duration = Duration::from_secs(20);

struct Server {
    directory: TempDir,
    node: Option<Node>,
    id: u64,
    address: String,
}

fn options(directory: &TempDir) -> EngineOptions {
    let data = directory.path().join("data");
    let mut options = EngineOptions::new(Location::Directory(data), "test");
    options.heartbeat_interval_ms = 100;
    options.election_timeout_ms = 1500;
    options.snapshot_log_bytes_min = 50_000;
    options
}

fn at(listen: &str) -> ListenOptions {
    ListenOptions {
        listen: listen.into(),
        advertise: None,
        tls: None,
        roles: Vec::new(),
    }
}

impl Server {
    fn at(directory: TempDir) -> Server {
        Server {
            directory,
            node: None,
            id: 0,
            address: String::new(),
        }
    }

    async fn start() -> Server {
        let mut server = Server::at(TempDir::new().unwrap());
        server.open().await;
        server.engine().set_cluster(CLUSTER).await.unwrap();
        server
    }

    async fn open(&mut self) {
        self.open_at(at("127.0.0.1:0")).await;
    }

    async fn open_at(&mut self, listen: ListenOptions) {
        let node = Node::open(options(&self.directory));
        self.id = node.engine.identity().node;
        self.address = node.engine.listen(listen).await.unwrap();
        self.node = Some(node);
    }

    async fn stop(&mut self) {
        self.node.take().unwrap().engine.close().await.unwrap();
    }

    fn node(&self) -> &Node {
        self.node.as_ref().unwrap()
    }

    fn engine(&self) -> &Engine {
        &self.node().engine
    }

    fn member(&self) -> Member {
        Member {
            node: self.id,
            address: self.address.clone(),
        }
    }

    async fn bind_wanted(&self) {
        let host = &self.node().host;
        until("wanted", || async { host.view().wanted.contains(&GROUP) }).await;
        self.engine().bind_group(GROUP).await.unwrap();
    }

    async fn leads(&self) -> bool {
        let slot = self.engine().bind_group(GROUP).await.unwrap();
        lease_is_valid(self.engine(), slot)
    }

    async fn wait_applied(&self, count: usize) {
        let host = &self.node().host;
        until(&format!("{count} commands"), || async {
            host.view().requests(GROUP).len() == count
        })
        .await;
        let mut requests = host.view().requests(GROUP);
        requests.sort_unstable();
        requests.dedup();
        assert_eq!(requests.len(), count, "each once");
    }
}

async fn start(count: usize) -> Vec<Server> {
    let mut servers = Vec::new();
    for _ in 0..count {
        servers.push(Server::start().await);
    }
    servers
}

async fn create(servers: &[Server]) {
    let members = servers.iter().map(Server::member).collect();
    let descriptor = Bytes::from_static(b"machine");
    let creating = servers[0]
        .engine()
        .create_group_with(GROUP, descriptor, members);
    creating.await.unwrap();
    for server in &servers[1..] {
        server.bind_wanted().await;
    }
}

async fn leader(servers: &[Server]) -> usize {
    let found = std::sync::atomic::AtomicUsize::new(usize::MAX);
    until("a leader", || async {
        for (number, server) in servers.iter().enumerate() {
            if server.node.is_some() && server.leads().await {
                found.store(number, Ordering::SeqCst);
                return true;
            }
        }
        false
    })
    .await;
    found.into_inner()
}

/// Otherwise peers would wait for it to store entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_with_failed_storage_appears_down_to_peers() {
    let disk = SimulatedDisk::new();
    let location = Location::Simulated(disk.clone());
    let full = Node::open(EngineOptions::new(location, "test"));
    let address = full.engine.listen(at("127.0.0.1:0")).await.unwrap();
    full.engine.set_cluster(CLUSTER).await.unwrap();
    let other = Server::start().await;
    let id = full.engine.identity().node;
    other.engine().set_node_address(id, &address);
    let peers = || other.node().host.view().peers.clone();
    until("up", || async { peers().last() == Some(&(id, 1)) }).await;
    disk.fail_writes_after(0, true);
    let refused = full.engine.create_group(GROUP, Bytes::new()).await;
    assert_eq!(refused.unwrap_err().code(), "STORAGE_FULL");
    until("down", || async { peers().last() == Some(&(id, 2)) }).await;
    assert!(full.engine.close().await.is_err());
}

/// Both processes could vote, so the one that a peer rejects stops at once. That is the copy if the
/// original still responds, and otherwise the original.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn one_of_two_processes_of_a_node_stops() {
    for original_answers in [true, false] {
        let member = Server::start().await;
        let mut original = Server::start().await;
        original.stop().await;
        let directory = TempDir::new().unwrap();
        copy_files(original.directory.path(), directory.path());
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut listen = at("127.0.0.1:0");
        if !original_answers {
            listen.advertise = Some(silent.local_addr().unwrap().to_string());
        }
        original.open_at(listen).await;
        let connect = async |server: &Server| {
            let engine = server.engine();
            engine.set_node_address(member.id, &member.address);
            let view = || server.node().host.view();
            until("an answer of the member", || async {
                view().peers.contains(&(member.id, 1)) || !view().storage_failed.is_empty()
            })
            .await;
        };
        connect(&original).await;

        // A copy of a running node's directory opens with the next incarnation.
        let mut copy = Server::at(directory);
        copy.open().await;
        copy.stop().await;
        copy.open().await;
        connect(&copy).await;
        let (stopped, other) = if original_answers {
            (&copy, &original)
        } else {
            (&original, &copy)
        };
        let view = || stopped.node().host.view();
        until("the end", || async { !view().storage_failed.is_empty() }).await;
        assert_eq!(view().storage_failed[0].0, 4, "the node runs elsewhere");
        let refused = stopped.engine().create_group(GROUP, Bytes::new()).await;
        assert_eq!(refused.unwrap_err().code(), "NODE_RUNS_ELSEWHERE");
        let created = other.engine().create_group(GROUP, Bytes::new()).await;
        created.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn three_nodes_elect_replicate_and_forward_commands() {
    let servers = start(3).await;
    create(&servers).await;
    leader(&servers).await;
    let submit = |number: usize| {
        let commands = frame(GROUP, 100 * number as u32, 100, 200);
        servers[number].engine().submit(&commands, 0).unwrap();
    };
    (0..3).for_each(submit);
    // Retry, as a host would, while a node does not know the leader yet.
    until("300 commands at all", || async {
        for (number, server) in servers.iter().enumerate() {
            let refusals = std::mem::take(&mut server.node().host.view().refusals);
            if !refusals.is_empty() {
                assert_eq!(refusals.len(), 100, "all or none");
                assert!(refusals.iter().all(|refusal| !refusal.unknown));
                submit(number);
            }
        }
        let has_all = |server: &Server| server.node().host.view().requests(GROUP).len() == 300;
        servers.iter().all(has_all)
    })
    .await;
    for server in &servers {
        server.wait_applied(300).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_late_member_gets_a_snapshot_and_a_dead_leader_is_replaced() {
    let mut servers = start(3).await;
    create(&servers[..1]).await;
    let engine = servers[0].engine().clone();
    for round in 0..40 {
        engine
            .submit(&frame(GROUP, round * 25, 25, 200), 0)
            .unwrap();
        servers[0].wait_applied((round as usize + 1) * 25).await;
    }
    let is_purged = || async { engine.inspect(GROUP, u64::MAX).unwrap().purged.is_some() };
    until("purged", is_purged).await;
    for server in &servers[1..] {
        engine.add_learner(GROUP, server.member()).await.unwrap();
        server.bind_wanted().await;
        engine.wait_for_member(GROUP, server.id).await.unwrap();
        server.wait_applied(1000).await;
        let view = server.node().host.view().groups[&GROUP].clone();
        assert!(view.snapshots_installed > 0);
    }
    let voters = servers.iter().map(|server| server.id).collect();
    let none = std::collections::BTreeSet::new();
    engine.change_members(GROUP, voters, none).await.unwrap();
    drop(engine);
    servers[0].stop().await;
    let next = leader(&servers).await;
    assert_ne!(next, 0);
    let engine = servers[next].engine();
    engine.submit(&frame(GROUP, 1000, 10, 50), 0).unwrap();
    servers[1].wait_applied(1010).await;
    servers[2].wait_applied(1010).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_can_restart_at_a_different_address() {
    let mut servers = start(3).await;
    create(&servers).await;
    let leading = leader(&servers).await;
    let away = (leading + 1) % 3;
    let before = servers[away].address.clone();
    servers[away].stop().await;
    let engine = servers[leading].engine();
    engine.submit(&frame(GROUP, 0, 10, 50), 0).unwrap();
    // Occupy the old port to force a new one.
    let held = std::net::TcpListener::bind(&before).unwrap();
    servers[away].open().await;
    assert_ne!(servers[away].address, before);
    servers[away].engine().open_group(GROUP).await.unwrap();
    for server in &servers {
        server.wait_applied(10).await;
    }
    drop(held);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn hosts_call_each_other_and_themselves() {
    let servers = start(2).await;
    let (caller, callee) = (servers[0].engine(), &servers[1]);
    let unknown = caller.call_node(callee.id, b"hello", WAIT).await;
    assert_eq!(unknown.unwrap_err().code(), "NOT_SENT");
    caller.set_node_address(callee.id, &callee.address);
    let answer = caller.call_node(callee.id, b"hello", WAIT).await.unwrap();
    assert_eq!(answer[..], *b"olleh");
    let answer = caller.call_address(&callee.address, b"abc", WAIT).await;
    let answer = answer.unwrap();
    assert_eq!((answer.node, answer.cluster), (callee.id, CLUSTER));
    assert_eq!((answer.incarnation, &answer.address), (1, &callee.address));
    assert_eq!(answer.body[..], *b"cba");
    let own = caller.call_address(&servers[0].address, b"abc", WAIT).await;
    let own = own.unwrap();
    assert_eq!((own.node, &own.body[..]), (servers[0].id, &b"cba"[..]));
    let answer = caller.call_node(servers[0].id, b"me", WAIT).await.unwrap();
    assert_eq!(answer[..], *b"em");
    let calls = callee.node().host.view().calls.clone();
    assert_eq!(calls.len(), 2);
    assert!(
        calls
            .iter()
            .all(|(node, member)| *node == servers[0].id && *member)
    );
    callee
        .node()
        .host
        .answer_calls
        .store(false, Ordering::SeqCst);
    let short = Duration::from_millis(50);
    let silent = caller.call_node(callee.id, b"hello", short).await;
    assert_eq!(silent.unwrap_err().code(), "TIMED_OUT");
    let peers = servers[0].node().host.view().peers.clone();
    assert!(
        peers.contains(&(callee.id, 1)),
        "told that it is up: {peers:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_cluster_id_is_permanent_and_other_clusters_are_rejected() {
    let mut server = Server {
        directory: TempDir::new().unwrap(),
        node: None,
        id: 0,
        address: String::new(),
    };
    server.open().await;
    assert_eq!(server.engine().identity().cluster, 0);
    let member = Server::start().await;
    // A node without a cluster id can still exchange RPCs.
    let answer = server
        .engine()
        .call_address(&member.address, b"ab", WAIT)
        .await;
    assert_eq!(answer.unwrap().cluster, CLUSTER);
    assert_eq!(member.node().host.view().calls, [(server.id, false)]);
    server.engine().set_cluster(99).await.unwrap();
    server.engine().set_cluster(99).await.unwrap();
    let other = server.engine().set_cluster(100).await.unwrap_err();
    assert_eq!(other.code(), "CLUSTER_MISMATCH");
    let refused = server
        .engine()
        .call_address(&member.address, b"ab", WAIT)
        .await;
    assert_eq!(refused.unwrap_err().code(), "CLUSTER_MISMATCH");
    let host = &member.node().host;
    until("the other hears of it", || async {
        host.view().streams_refused == [(server.id, 2)]
    })
    .await;
    server.stop().await;
    server.open().await;
    assert_eq!(server.engine().identity().cluster, 99, "durable");
    let other = server.engine().set_cluster(CLUSTER).await.unwrap_err();
    assert_eq!(other.code(), "CLUSTER_MISMATCH");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unusable_listen_address_gives_a_typed_error() {
    let server = Server::start().await;
    let directory = TempDir::new().unwrap();
    let other = Node::open(options(&directory));
    let listen = |address: &str| other.engine.listen(at(address));
    let used = listen(&server.address).await.unwrap_err();
    assert_eq!(used.code(), "ADDRESS_IN_USE");
    for address in ["nonsense", "127.0.0.1:99999", "0.0.0.0:0"] {
        let error = listen(address).await.unwrap_err();
        assert_eq!(error.code(), "INVALID_OPTION", "{address}: {error}");
    }
    listen("127.0.0.1:0").await.unwrap();
    assert_eq!(
        listen("127.0.0.1:0").await.unwrap_err().code(),
        "INVALID_ARGUMENT"
    );
    other.engine.close().await.unwrap();
    // A new engine can listen after another has closed.
    let directory = TempDir::new().unwrap();
    let again = Node::open(options(&directory));
    again.engine.listen(at("127.0.0.1:0")).await.unwrap();
}
