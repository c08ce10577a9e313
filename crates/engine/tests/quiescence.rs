//! Quiescence: idle groups stop their heartbeats, rely on node liveness, and wake on demand.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::support::cluster::{Cluster, GROUP, until};
use crate::support::frames::frame;
use bytes::Bytes;
use raft_kv_engine::Role;

/// Long enough to avoid spurious elections on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(2);

async fn start(seed: u64) -> (Cluster, usize) {
    let cluster = Cluster::start(3, seed, |options| {
        options.quiesce_after_ms = 300;
        options.election_timeout_ms = TIMEOUT.as_millis() as u64;
    });
    created(cluster).await
}

async fn created(cluster: Cluster) -> (Cluster, usize) {
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    (cluster, leader)
}

/// Waits until many node liveness messages pass without an append.
async fn wait_for_quiescence(cluster: &Cluster) {
    let appends = || cluster.router.appends.load(Ordering::SeqCst);
    let calls = || cluster.router.calls.load(Ordering::SeqCst);
    let seen = parking_lot::Mutex::new((appends(), calls()));
    until("quiescent", || async {
        let mut seen = seen.lock();
        if appends() != seen.0 {
            *seen = (appends(), calls());
        }
        calls() > seen.1 + 20
    })
    .await;
}

async fn wait_applied(cluster: &Cluster, node_index: usize, count: usize) {
    let host = cluster.node(node_index).host.clone();
    until(&format!("{count} commands at {node_index}"), || async {
        host.view().requests(GROUP).len() == count
    })
    .await;
}

/// Submits three commands, retrying as a host would if a new leader refuses them.
async fn submit(cluster: &Cluster, at: usize) {
    let (node, frame) = (cluster.node(at), frame(GROUP, 0, 3, 50));
    node.engine.submit(&frame, 0).unwrap();
    until(&format!("3 commands at {at}"), || async {
        if !std::mem::take(&mut node.host.view().refusals).is_empty() {
            node.engine.submit(&frame, 0).unwrap();
        }
        node.host.view().requests(GROUP).len() == 3
    })
    .await;
}

async fn leads(cluster: &Cluster, node_index: usize) -> bool {
    let engine = &cluster.node(node_index).engine;
    engine.group_status(GROUP).await.unwrap().role == Role::Leader
}

/// Waits until another node leads, even if the group has quiesced again.
async fn successor(cluster: &Cluster, former: usize) -> usize {
    let [one, other] = [(former + 1) % 3, (former + 2) % 3];
    until("another leads", || async {
        leads(cluster, one).await || leads(cluster, other).await
    })
    .await;
    if leads(cluster, one).await {
        one
    } else {
        other
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_quiescent_group_wakes_for_commands_from_any_node_and_for_reads() {
    let (cluster, leader) = start(31).await;
    wait_for_quiescence(&cluster).await;
    tokio::time::sleep(TIMEOUT).await;
    let reported_leaders = |node_index: usize| {
        cluster.node(node_index).host.view().groups[&GROUP]
            .leaders
            .clone()
    };
    let before = [0, 1, 2].map(|node_index| reported_leaders(node_index).len());
    assert!(!cluster.has_lease(leader).await, "nobody confirms it");
    let engine = cluster.node(leader).engine.clone();
    engine.submit(&frame(GROUP, 0, 3, 50), 0).unwrap();
    for node_index in 0..3 {
        wait_applied(&cluster, node_index, 3).await;
    }
    assert!(cluster.has_lease(leader).await);
    wait_for_quiescence(&cluster).await;
    let follower = cluster.node((leader + 1) % 3).engine.clone();
    for request in 10..110 {
        follower.submit(&frame(GROUP, request, 1, 50), 0).unwrap();
        tokio::task::yield_now().await;
    }
    for node_index in 0..3 {
        wait_applied(&cluster, node_index, 103).await;
    }
    let in_order: Vec<u64> = (0..3).chain(10..110).collect();
    let applied = cluster.node(leader).host.view().requests(GROUP);
    assert_eq!(applied, in_order, "including those sent during quiescence");
    wait_for_quiescence(&cluster).await;
    engine.read_index(GROUP, 5).await.unwrap();
    let host = cluster.node(leader).host.clone();
    until("read", || async { host.view().reads == [(GROUP, 5)] }).await;
    wait_for_quiescence(&cluster).await;
    let new_leader = (leader + 2) % 3;
    let to = cluster.ids[new_leader];
    engine.transfer_leader(GROUP, to).await.unwrap();
    assert_eq!(cluster.leader(&[new_leader]).await, new_leader);
    for node_index in 0..3 {
        assert!(cluster.node(node_index).host.view().refusals.is_empty());
        let leaders = reported_leaders(node_index);
        let since = &leaders[before[node_index]..];
        let changes = since.iter().filter(|it| **it != 0).count();
        assert!(changes <= 1, "only the transferee campaigned: {leaders:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_learner_gets_fewer_liveness_messages_than_a_voter() {
    let cluster = Cluster::start(4, 39, |options| {
        options.quiesce_after_ms = 4_500;
        options.election_timeout_ms = 1_000;
    });
    let (cluster, leader) = created(cluster).await;
    let engine = &cluster.node(leader).engine;
    engine.add_learner(GROUP, cluster.member(3)).await.unwrap();
    cluster.bind_wanted(3).await;
    wait_for_quiescence(&cluster).await;
    let calls = || [(leader + 1) % 3, 3].map(|at| cluster.router.calls_to(cluster.ids[at]));
    let [to_voter, to_learner] = calls();
    until("the learner is notified", || async {
        calls()[1] >= to_learner + 3
    })
    .await;
    assert!(calls()[0] > to_voter + 4, "{:?}", calls());
    submit(&cluster, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_quiescent_group_fails_over_when_the_leaders_node_stops() {
    let (mut cluster, leader) = start(32).await;
    wait_for_quiescence(&cluster).await;
    cluster.stop_node(leader).await;
    let next = successor(&cluster, leader).await;
    cluster.start_node(leader);
    cluster.node(leader).engine.open_group(GROUP).await.unwrap();
    submit(&cluster, next).await;
    for node_index in 0..3 {
        wait_applied(&cluster, node_index, 3).await;
    }
    wait_for_quiescence(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_quiescent_group_fails_over_when_the_leader_closes_its_replica() {
    let (cluster, leader) = start(33).await;
    wait_for_quiescence(&cluster).await;
    // The node stays up and keeps sending liveness messages.
    let engine = cluster.node(leader).engine.clone();
    engine.close_group(GROUP).await.unwrap();
    let next = successor(&cluster, leader).await;
    submit(&cluster, next).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restarted_follower_finds_the_leader_of_a_quiescent_group() {
    let (mut cluster, leader) = start(34).await;
    wait_for_quiescence(&cluster).await;
    let follower = (leader + 1) % 3;
    cluster.stop_node(follower).await;
    cluster.start_node(follower);
    let engine = cluster.node(follower).engine.clone();
    engine.open_group(GROUP).await.unwrap();
    let id = cluster.ids[leader];
    until("it knows the leader", || async {
        engine.group_status(GROUP).await.unwrap().leader == id
    })
    .await;
    wait_for_quiescence(&cluster).await;
    assert!(leads(&cluster, leader).await, "nobody was deposed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_shard_with_no_bound_replica_rarely_polls_for_a_transferee() {
    let mut cluster = Cluster::start(3, 39, |options| options.quiesce_after_ms = 300);
    let members = (0..3)
        .map(|node_index| cluster.member(node_index))
        .collect();
    // A native shard of keyspace "k" with an empty range.
    let descriptor = Bytes::from_static(&[1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, b'k']);
    let creator = &cluster.node(0).engine;
    (creator.create_group_with(GROUP, descriptor, members).await).unwrap();
    until("a leader", || leads(&cluster, 0)).await;
    wait_for_quiescence(&cluster).await;
    cluster.stop_node(0).await;
    until("a leader without the code", || async {
        leads(&cluster, 1).await || leads(&cluster, 2).await
    })
    .await;
    let calls = || u128::from(cluster.router.calls.load(Ordering::SeqCst));
    let (before, begun) = (calls(), tokio::time::Instant::now());
    tokio::time::sleep(TIMEOUT).await;
    let asked = calls() - before;
    assert!(asked < begun.elapsed().as_millis() / 50, "{asked} calls");
    let new_leader = if leads(&cluster, 1).await { 2 } else { 1 };
    cluster.bind_wanted(new_leader).await;
    until("the transferee leads", || leads(&cluster, new_leader)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_offline_member_does_not_prevent_quiescence_and_catches_up_later() {
    let (mut cluster, leader) = start(35).await;
    // Before this, the member may lack an entry, which the leader would keep resending.
    wait_for_quiescence(&cluster).await;
    let away = (leader + 1) % 3;
    cluster.stop_node(away).await;
    wait_for_quiescence(&cluster).await;
    let engine = cluster.node(leader).engine.clone();
    engine.submit(&frame(GROUP, 0, 3, 50), 0).unwrap();
    wait_applied(&cluster, (leader + 2) % 3, 3).await;
    // Missing entries are resent occasionally, but the lease is no longer renewed.
    until("quiescent despite a lagging member", || async {
        !cluster.has_lease(leader).await
    })
    .await;
    cluster.start_node(away);
    cluster.node(away).engine.open_group(GROUP).await.unwrap();
    wait_applied(&cluster, away, 3).await;
    wait_for_quiescence(&cluster).await;
    assert!(leads(&cluster, leader).await, "nobody was deposed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_group_without_a_quorum_does_not_quiesce() {
    let (mut cluster, leader) = start(37).await;
    for node_index in (0..3).filter(|node_index| *node_index != leader) {
        cluster.stop_node(node_index).await;
    }
    // The group may have quiesced while it still had a quorum.
    let engine = cluster.node(leader).engine.clone();
    engine.submit(&frame(GROUP, 0, 1, 50), 0).unwrap();
    let before = cluster.router.appends.load(Ordering::SeqCst);
    until("heartbeats continue", || async {
        cluster.router.appends.load(Ordering::SeqCst) > before + 40
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_idle_group_sends_fewer_heartbeats_and_keeps_its_leader_and_lease() {
    let cluster = Cluster::start(3, 38, |options| {
        options.heartbeat_interval_ms = 50;
        options.election_timeout_ms = 2000;
    });
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let engine = cluster.node(leader).engine.clone();
    engine.submit(&frame(GROUP, 0, 3, 50), 0).unwrap();
    for node_index in 0..3 {
        wait_applied(&cluster, node_index, 3).await;
    }
    // At the full rate, 30 heartbeats to each of two followers would make 60 appends.
    until("idle", || async {
        let before = cluster.router.appends.load(Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(1500)).await;
        cluster.router.appends.load(Ordering::SeqCst) - before <= 8
    })
    .await;
    assert!(cluster.has_lease(leader).await);
    engine.submit(&frame(GROUP, 3, 3, 50), 0).unwrap();
    for node_index in 0..3 {
        wait_applied(&cluster, node_index, 6).await;
    }
    assert!(leads(&cluster, leader).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_partitioned_follower_does_not_depose_a_quiescent_leader() {
    let cluster = Cluster::start(3, 36, |options| {
        options.quiesce_after_ms = 300;
        // Short, because the test waits for many election attempts.
        options.election_timeout_ms = 600;
    });
    let (cluster, leader) = created(cluster).await;
    wait_for_quiescence(&cluster).await;
    let (follower, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let ids = &cluster.ids;
    cluster.router.cut(ids[leader], ids[follower], true);
    cluster.router.vote_requests(ids[follower]);
    let vote_requests = std::sync::atomic::AtomicU64::new(0);
    until("repeated campaigns", || async {
        let more = cluster.router.vote_requests(ids[follower]);
        vote_requests.fetch_add(more, Ordering::SeqCst) > 10
    })
    .await;
    assert!(leads(&cluster, leader).await);
    let engine = &cluster.node(third).engine;
    let status = engine.group_status(GROUP).await.unwrap();
    assert_eq!(status.leader, ids[leader]);
}
