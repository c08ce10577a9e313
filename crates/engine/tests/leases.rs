//! At most one node holds a leader lease at a time. Each test covers one safeguard.

#![allow(clippy::disallowed_methods, reason = "tests look at the real clock")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::support::cluster::{
    Cluster, ELECTION_TIMEOUT, GROUP, WAIT_TIMEOUT, lease_is_valid, until,
};
use crate::support::frames::frame;
use raft_kv_engine::Engine;
use tokio::task::JoinHandle;

/// Polls for overlapping leases on a separate thread.
struct Watcher {
    stop: Arc<AtomicBool>,
    polls: Arc<AtomicU64>,
    thread: Option<std::thread::JoinHandle<Vec<String>>>,
}

impl Watcher {
    fn start(engines: Vec<(Engine, u32)>) -> Watcher {
        let stop = Arc::new(AtomicBool::new(false));
        let polls = Arc::new(AtomicU64::new(0));
        let (stopped, counted) = (stop.clone(), polls.clone());
        let thread = std::thread::spawn(move || {
            let mut overlaps = Vec::new();
            while !stopped.load(Ordering::SeqCst) {
                let holders: Vec<usize> = (0..engines.len())
                    .filter(|node_index| {
                        lease_is_valid(&engines[*node_index].0, engines[*node_index].1)
                    })
                    .collect();
                // Check again: the leases overlap only if the first is still valid after the second
                // was observed.
                if holders.len() > 1 {
                    let again = |node_index: &usize| {
                        lease_is_valid(&engines[*node_index].0, engines[*node_index].1)
                    };
                    if holders.iter().all(again) {
                        overlaps.push(format!("{holders:?}"));
                    }
                }
                counted.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_micros(200));
            }
            overlaps
        });
        Watcher {
            stop,
            polls,
            thread: Some(thread),
        }
    }

    /// Stops polling and asserts that no leases overlapped.
    fn finish(mut self) {
        self.stop.store(true, Ordering::SeqCst);
        let thread = self.thread.take().expect("it was started");
        let overlaps = thread.join().expect("it does not panic");
        assert!(self.polls.load(Ordering::SeqCst) > 0);
        assert!(
            overlaps.is_empty(),
            "{} overlaps: {overlaps:?}",
            overlaps.len()
        );
    }
}

async fn watch(cluster: &Cluster, node_indexes: &[usize]) -> Watcher {
    let mut engines = Vec::new();
    for node_index in node_indexes {
        let engine = cluster.node(*node_index).engine.clone();
        engines.push((engine, cluster.slot(*node_index).await));
    }
    Watcher::start(engines)
}

/// Proposes continuously, so that appends as well as heartbeats renew the lease.
fn load(engine: Engine) -> JoinHandle<()> {
    tokio::spawn(async move {
        for round in 0.. {
            if engine.submit(&frame(GROUP, round, 1, 50), 0).is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
}

async fn wait_lease_duration() {
    let start = Instant::now();
    until("a lease has passed", || async {
        start.elapsed() > ELECTION_TIMEOUT * 5 / 4
    })
    .await;
}

/// The lease depends on the second node alone, which then restarts or reopens the group while the
/// third node campaigns.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restarted_voter_does_not_elect_another_within_the_lease_that_it_acknowledged() {
    for round in 0..6 {
        let mut cluster = Cluster::start(3, round, |_| {});
        cluster.create(&[0, 1, 2]).await;
        let leader = cluster.leader(&[0, 1, 2]).await;
        let [second, third] = [(leader + 1) % 3, (leader + 2) % 3];
        let ids = cluster.ids.clone();
        cluster.router.cut(ids[leader], ids[third], true);
        cluster.router.cut(ids[second], ids[third], true);
        wait_lease_duration().await;
        assert!(cluster.has_lease(leader).await);
        cluster.router.cut(ids[leader], ids[second], true);
        let slot = cluster.slot(leader).await;
        let old = cluster.node(leader).engine.clone();
        assert!(lease_is_valid(&old, slot), "still within the lease");
        if round % 2 == 0 {
            cluster.stop_node(second).await;
            cluster.start_node(second);
        } else {
            let engine = &cluster.node(second).engine;
            engine.close_group(GROUP).await.unwrap();
        }
        cluster.node(second).engine.open_group(GROUP).await.unwrap();
        let watcher = watch(&cluster, &[leader, second, third]).await;
        cluster.router.cut(ids[second], ids[third], false);
        cluster.leader(&[second, third]).await;
        watcher.finish();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_revokes_its_lease_before_transferring_leadership() {
    let cluster = Cluster::start(3, 4, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let watcher = watch(&cluster, &[0, 1, 2]).await;
    let mut leader = cluster.leader(&[0, 1, 2]).await;
    for _ in 0..5 {
        let next = (leader + 1) % 3;
        let loading = load(cluster.node(leader).engine.clone());
        // The old leader receives only responses, so the new leader cannot contact it.
        drop_requests_to(&cluster, leader, true);
        let engine = cluster.node(leader).engine.clone();
        let new_leader = cluster.ids[next];
        let moving = tokio::spawn(async move { engine.transfer_leader(GROUP, new_leader).await });
        cluster.leader(&[next]).await;
        wait_lease_duration().await;
        loading.abort();
        drop_requests_to(&cluster, leader, false);
        moving.await.unwrap().unwrap();
        leader = next;
    }
    watcher.finish();
}

/// Drops requests to a node, but not responses.
fn drop_requests_to(cluster: &Cluster, node_index: usize, deaf: bool) {
    for other in (0..3).filter(|other| *other != node_index) {
        let ids = &cluster.ids;
        cluster
            .router
            .cut_towards(ids[other], ids[node_index], deaf);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn leadership_is_transferred_only_to_a_responsive_voter() {
    let cluster = Cluster::start(3, 5, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let engine = cluster.node(leader).engine.clone();
    let follower = cluster.node((leader + 1) % 3).engine.clone();
    let own = follower.transfer_leader(GROUP, cluster.ids[leader]).await;
    assert_eq!(own.unwrap_err().code(), "NOT_LEADER");
    let stranger = engine.transfer_leader(GROUP, 77).await.unwrap_err();
    assert_eq!(stranger.code(), "INVALID_ARGUMENT");
    let silent = (leader + 2) % 3;
    let ids = &cluster.ids;
    cluster.router.cut(ids[leader], ids[silent], true);
    let refused = engine.transfer_leader(GROUP, ids[silent]).await;
    assert_eq!(refused.unwrap_err().code(), "TIMED_OUT");
    assert!(cluster.has_lease(leader).await, "still the leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_revokes_its_lease_before_leaving_the_group() {
    let cluster = Cluster::start(3, 6, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let watcher = watch(&cluster, &[0, 1, 2]).await;
    let loading = load(cluster.node(leader).engine.clone());
    let rest: Vec<usize> = (0..3).filter(|node_index| *node_index != leader).collect();
    let voters: BTreeSet<u64> = rest
        .iter()
        .map(|node_index| cluster.ids[*node_index])
        .collect();
    drop_requests_to(&cluster, leader, true);
    let engine = cluster.node(leader).engine.clone();
    let without = voters.clone();
    let moving =
        tokio::spawn(async move { engine.change_members(GROUP, without, BTreeSet::new()).await });
    let new_leader = cluster.leader(&rest).await;
    wait_lease_duration().await;
    drop_requests_to(&cluster, leader, false);
    let moved = moving.await.unwrap();
    assert_eq!(moved.unwrap_err().code(), "NOT_LEADER");
    let engine = cluster.node(new_leader).engine.clone();
    engine
        .change_members(GROUP, voters, BTreeSet::new())
        .await
        .unwrap();
    let host = cluster.node(leader).host.clone();
    until("told that it was removed", || async {
        host.view().removed == [GROUP]
    })
    .await;
    loading.abort();
    watcher.finish();
    assert!(cluster.node(leader).engine.stored_groups().is_empty());
    assert_eq!(engine.group_status(GROUP).await.unwrap().members.len(), 2);
}

/// The leader stalls with messages in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn late_responses_do_not_renew_a_lease() {
    let cluster = Cluster::start(3, 7, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let rest: Vec<usize> = (0..3).filter(|node_index| *node_index != leader).collect();
    let watcher = watch(&cluster, &[0, 1, 2]).await;
    let loading = load(cluster.node(leader).engine.clone());
    cluster.router.hold_responses(cluster.ids[leader], true);
    cluster.node(leader).engine.pause_timer(true);
    for node_index in &rest {
        // Drop requests in both directions. Earlier responses remain in flight.
        let (old, other) = (cluster.ids[leader], cluster.ids[*node_index]);
        cluster.router.cut_towards(old, other, true);
        cluster.router.cut_towards(other, old, true);
    }
    cluster.leader(&rest).await;
    loading.abort();
    cluster.router.hold_responses(cluster.ids[leader], false);
    cluster.node(leader).engine.pause_timer(false);
    wait_lease_duration().await;
    watcher.finish();
}

/// Responses to requests sent before a read started must not confirm its read index.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn late_responses_do_not_confirm_a_read() {
    for seed in 0..5 {
        let cluster = Cluster::start(3, 20 + seed, |_| {});
        cluster.create(&[0, 1, 2]).await;
        let leader = cluster.leader(&[0, 1, 2]).await;
        let rest: Vec<usize> = (0..3).filter(|node_index| *node_index != leader).collect();
        let loading = load(cluster.node(leader).engine.clone());
        cluster.router.hold_responses(cluster.ids[leader], true);
        cluster.node(leader).engine.pause_timer(true);
        tokio::time::sleep(Duration::from_millis(50)).await;
        loading.abort();
        for node_index in &rest {
            let (old, other) = (cluster.ids[leader], cluster.ids[*node_index]);
            cluster.router.cut_towards(old, other, true);
            cluster.router.cut_towards(other, old, true);
        }
        cluster.leader(&rest).await;
        let engine = cluster.node(leader).engine.clone();
        let reading = tokio::spawn(async move { engine.read_index(GROUP, 1).await });
        tokio::time::sleep(Duration::from_millis(20)).await;
        cluster.router.hold_responses(cluster.ids[leader], false);
        let read = tokio::time::timeout(Duration::from_secs(2), reading).await;
        assert!(!matches!(read, Ok(Ok(Ok(())))), "seed {seed}: {read:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_follower_waits_for_its_leader_after_a_stall_before_campaigning() {
    // The grace period is two heartbeat intervals; make them long enough for a busy machine.
    let cluster = Cluster::start(3, 10, |options| {
        options.heartbeat_interval_ms = 1000;
        options.election_timeout_ms = 4000;
    });
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let follower = (leader + 1) % 3;
    let (from, to) = (cluster.ids[leader], cluster.ids[follower]);
    let engine = &cluster.node(follower).engine;
    until("the follower heard its leader", || async {
        engine.group_status(GROUP).await.unwrap().leader == from
    })
    .await;
    // Simulate a process stall: requests queue up and the timer stops.
    cluster.router.hold_requests(to, true);
    engine.pause_timer(true);
    // Overshoot the longest randomized election timeout by more than a heartbeat interval.
    tokio::time::sleep(Duration::from_secs(8)).await;
    cluster.router.vote_requests(to);
    engine.pause_timer(false);
    // The timer resumes before the queued requests are handled.
    tokio::time::sleep(Duration::from_millis(100)).await;
    cluster.router.hold_requests(to, false);
    let leading = &cluster.node(leader).engine;
    leading.submit(&frame(GROUP, 0, 1, 50), 0).unwrap();
    let host = cluster.node(follower).host.clone();
    until("heard", || async { host.view().requests(GROUP).len() == 1 }).await;
    assert_eq!(cluster.router.vote_requests(to), 0);
    // The grace period applies only to late timers: a dead leader is still replaced.
    cluster.router.cut_towards(from, to, true);
    until("campaigns", || async {
        cluster.router.vote_requests(to) > 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_paused_leader_has_no_lease_when_another_leads() {
    let cluster = Cluster::start(3, 8, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let rest: Vec<usize> = (0..3).filter(|node_index| *node_index != leader).collect();
    let watcher = watch(&cluster, &[0, 1, 2]).await;
    cluster.node(leader).engine.pause_timer(true);
    let next = cluster.leader(&rest).await;
    cluster.node(leader).engine.pause_timer(false);
    let engine = cluster.node(leader).engine.clone();
    let new_leader = cluster.ids[next];
    until("the old leader knows the new one", || async {
        engine.group_status(GROUP).await.unwrap().leader == new_leader
    })
    .await;
    watcher.finish();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lease_is_renewed_while_idle_and_ends_without_a_quorum() {
    let cluster = Cluster::start(3, 9, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    wait_lease_duration().await;
    assert!(cluster.has_lease(leader).await, "renewed by heartbeats");
    let engine = cluster.node(leader).engine.clone();
    engine.read_index(GROUP, 1).await.unwrap();
    let host = cluster.node(leader).host.clone();
    until("read", || async { host.view().reads == [(GROUP, 1)] }).await;
    let follower = cluster.node((leader + 1) % 3).engine.clone();
    let refused = follower.read_index(GROUP, 2).await.unwrap_err();
    assert_eq!(refused.code(), "NOT_LEADER");
    for other in 0..3 {
        if other != leader {
            cluster
                .router
                .cut(cluster.ids[leader], cluster.ids[other], true);
        }
    }
    until("the lease is over", || async {
        !cluster.has_lease(leader).await
    })
    .await;
    let refused = engine.read_index(GROUP, 3).await.unwrap_err();
    assert!(["NOT_LEADER", "TIMED_OUT"].contains(&refused.code()));
    assert_eq!(host.view().reads, [(GROUP, 1)]);
}

/// A follower can reply to callers as soon as it learns of a commit. The leader's host must not
/// serve reads until it has applied that entry, which it checks against the slot's index.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_lease_slot_shows_a_commit_before_any_follower_applies_it() {
    // A spurious election on a busy machine could drop entries.
    let cluster = Cluster::start(3, 9, |options| options.election_timeout_ms = 2000);
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let slot = cluster.slot(leader).await as usize;
    let engine = &cluster.node(leader).engine;
    let slots = engine.lease_slots();
    let published = || slots[slots.len() / 2 + slot].load(Ordering::SeqCst) as u64;
    for round in 1..=100_usize {
        engine
            .submit(&frame(GROUP, round as u32, 1, 50), 0)
            .unwrap();
        for follower in [(leader + 1) % 3, (leader + 2) % 3] {
            let host = &cluster.node(follower).host;
            let given = || host.view().groups[&GROUP].entries.get(round - 1).copied();
            let begun = Instant::now();
            // Spin, to catch the moment at which the follower gets the entry.
            let (index, _) = loop {
                if let Some(entry) = given() {
                    break entry;
                }
                let refusals = host.view().refusals.len();
                let waited = begun.elapsed();
                assert!(waited < WAIT_TIMEOUT, "{round}: {refusals} refusals");
                tokio::task::yield_now().await;
            };
            assert!(published() >= index, "entry {index}, shown {}", published());
        }
    }
}
