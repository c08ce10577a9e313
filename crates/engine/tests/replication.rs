//! Replication and failover among several voters, including under network faults.

#![allow(clippy::disallowed_methods, reason = "tests look at the real clock")]

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::support::cluster::{Cluster, GROUP, until};
use crate::support::frames::frame;
use raft_kv_engine::{Durability, Role};

async fn wait_all_applied(cluster: &Cluster, node_indexes: &[usize], count: usize) {
    for node_index in node_indexes {
        let host = cluster.node(*node_index).host.clone();
        until(&format!("{count} commands at {node_index}"), || async {
            host.view().requests(GROUP).len() == count
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn entries_reach_all_members_in_one_order() {
    let cluster = Cluster::start(3, 1, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    assert_eq!(leader, 0, "the node that creates a group leads it first");
    let engine = &cluster.node(leader).engine;
    for round in 0..50 {
        engine
            .submit(&frame(GROUP, round * 10, 10, 100), 0)
            .unwrap();
        tokio::task::yield_now().await;
    }
    wait_all_applied(&cluster, &[0, 1, 2], 500).await;
    let expected: Vec<u64> = (0..500).collect();
    for node_index in 0..3 {
        assert_eq!(
            cluster.node(node_index).host.view().requests(GROUP),
            expected
        );
    }
    let status = engine.group_status(GROUP).await.unwrap();
    assert_eq!(status.role, Role::Leader);
    assert_eq!(status.leader, cluster.ids[leader]);
    assert_eq!(status.members.len(), 3);
    assert!(status.members.iter().all(|it| it.voter));
    assert!(status.bound && status.voter_sets.len() == 1);
    let follower = cluster.node(1).engine.group_status(GROUP).await.unwrap();
    assert_eq!(follower.role, Role::Follower);
    assert_eq!(follower.leader, cluster.ids[leader]);
    assert_eq!(follower.members[0].member.address.len(), "node-0".len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_group_survives_leader_failure_and_a_full_restart() {
    let mut cluster = Cluster::start(3, 2, |_| {});
    cluster.create(&[0, 1, 2]).await;
    let first = cluster.leader(&[0, 1, 2]).await;
    let engine = cluster.node(first).engine.clone();
    engine.submit(&frame(GROUP, 0, 20, 100), 0).unwrap();
    wait_all_applied(&cluster, &[0, 1, 2], 20).await;
    cluster.stop_node(first).await;
    let rest: Vec<usize> = (0..3).filter(|node_index| *node_index != first).collect();
    let second = cluster.leader(&rest).await;
    let engine = cluster.node(second).engine.clone();
    engine.submit(&frame(GROUP, 20, 20, 100), 0).unwrap();
    wait_all_applied(&cluster, &rest, 40).await;
    cluster.start_node(first);
    cluster.node(first).engine.open_group(GROUP).await.unwrap();
    wait_all_applied(&cluster, &[0, 1, 2], 40).await;
    for node_index in 0..3 {
        cluster.stop_node(node_index).await;
    }
    for node_index in 0..3 {
        cluster.start_node(node_index);
        cluster
            .node(node_index)
            .engine
            .open_group(GROUP)
            .await
            .unwrap();
    }
    let third = cluster.leader(&[0, 1, 2]).await;
    let engine = &cluster.node(third).engine;
    engine.submit(&frame(GROUP, 40, 20, 100), 0).unwrap();
    wait_all_applied(&cluster, &[0, 1, 2], 60).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_committed_command_is_lost_or_duplicated_on_a_lossy_network() {
    let cluster = Cluster::start(3, crate::support::seed(), |_| {});
    cluster.create(&[0, 1, 2]).await;
    cluster
        .router
        .set_loss_and_delay(0.02, Duration::from_millis(3));
    let mut sent = 0;
    for _ in 0..40 {
        let leader = cluster.leader(&[0, 1, 2]).await;
        let engine = &cluster.node(leader).engine;
        engine.submit(&frame(GROUP, sent, 25, 300), 0).unwrap();
        sent += 25;
    }
    cluster.router.set_loss_and_delay(0.0, Duration::ZERO);
    let refused = || -> Vec<u64> {
        let hosts = (0..3).map(|node_index| &cluster.node(node_index).host);
        let refusals = hosts.flat_map(|host| host.view().refusals.clone());
        refusals.map(|it| it.request).collect()
    };
    let lost = |applied: &[u64]| {
        let refused = refused();
        (0..u64::from(sent)).find(|it| !applied.contains(it) && !refused.contains(it))
    };
    let ended = || async {
        let unanswered: usize = (0..3)
            .map(|node_index| {
                cluster
                    .node(node_index)
                    .engine
                    .statistics()
                    .pending_commands as usize
            })
            .sum();
        let views: Vec<Vec<u64>> = (0..3)
            .map(|node_index| cluster.node(node_index).host.view().requests(GROUP))
            .collect();
        // The last events reach the hosts slightly after the counters drop.
        unanswered == 0 && views.iter().all(|view| *view == views[0]) && lost(&views[0]).is_none()
    };
    until("all settled and equal", ended).await;
    let mut applied = cluster.node(0).host.view().requests(GROUP);
    applied.sort_unstable();
    let count = applied.len();
    applied.dedup();
    assert_eq!(count, applied.len(), "applied once each");
    assert_eq!(lost(&applied), None, "neither applied nor refused");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unbound_member_stores_entries_but_neither_applies_nor_leads() {
    let mut cluster = Cluster::start(3, 3, |_| {});
    cluster.create(&[0, 1, 2]).await;
    cluster.stop_node(2).await;
    cluster.start_node(2);
    let engine = cluster.node(2).engine.clone();
    engine.open_unbound(GROUP).await.unwrap();
    let leader = cluster.leader(&[0, 1]).await;
    let leading = cluster.node(leader).engine.clone();
    leading.submit(&frame(GROUP, 0, 30, 100), 0).unwrap();
    wait_all_applied(&cluster, &[0, 1], 30).await;
    let last = leading.group_status(GROUP).await.unwrap().last_index;
    until("stored", || async {
        engine.group_status(GROUP).await.unwrap().last_index >= last
    })
    .await;
    assert!(cluster.node(2).host.view().requests(GROUP).is_empty());
    let status = engine.group_status(GROUP).await.unwrap();
    assert!(!status.bound && status.role == Role::Follower);
    // A transfer to the unbound member fails and leaves the leader in place.
    let refused = leading.transfer_leader(GROUP, cluster.ids[2]).await;
    assert_eq!(refused.unwrap_err().code(), "TIMED_OUT");
    assert!(cluster.has_lease(leader).await, "still the leader");
    // Of the two remaining members, the bound one must lead, even if it lags.
    cluster.stop_node(leader).await;
    let other = cluster.leader(&[1 - leader]).await;
    let leading = cluster.node(other).engine.clone();
    leading.submit(&frame(GROUP, 30, 30, 100), 0).unwrap();
    wait_all_applied(&cluster, &[other], 60).await;
    assert!(cluster.node(2).host.view().requests(GROUP).is_empty());
    engine.bind_group(GROUP).await.unwrap();
    wait_all_applied(&cluster, &[2], 60).await;
}

/// The period in which it withholds votes starts at the last leader contact, not at binding.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn binding_a_member_does_not_delay_its_vote() {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let mut cluster = Cluster::start(3, 4, |options| {
        options.election_timeout_ms = TIMEOUT.as_millis() as u64;
    });
    cluster.create(&[0, 1, 2]).await;
    cluster.stop_node(2).await;
    cluster.start_node(2);
    let engine = cluster.node(2).engine.clone();
    engine.open_unbound(GROUP).await.unwrap();
    let leader = cluster.leader(&[0, 1]).await;
    let other = 1 - leader;
    let [old, new_leader, late] = [leader, other, 2].map(|node_index| cluster.ids[node_index]);
    cluster.router.cut(old, new_leader, true);
    cluster.router.cut(old, late, true);
    cluster.router.cut(new_leader, late, true);
    let cut = Instant::now();
    until("every lease is over", || async { cut.elapsed() > TIMEOUT }).await;
    let bound = Instant::now();
    engine.bind_group(GROUP).await.unwrap();
    cluster.router.cut(new_leader, late, false);
    cluster.leader(&[other, 2]).await;
    assert!(bound.elapsed() < TIMEOUT, "{:?}", bound.elapsed());
}

/// openraft backs off from an unresponsive member, here retrying after 0.2, 0.6, 1.4 and 2.4 s. The
/// test counts 5 ms polls instead of time, because load delays polls and members alike.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn replication_resumes_immediately_when_a_member_returns() {
    let cluster = Cluster::start(3, 5, |options| options.durability = Durability::Buffered);
    cluster.create(&[0, 1, 2]).await;
    let leader = cluster.leader(&[0, 1, 2]).await;
    let [back, gone] = [(leader + 1) % 3, (leader + 2) % 3];
    let ids = cluster.ids.clone();
    cluster.router.cut(ids[leader], ids[gone], true);
    cluster.router.cut(ids[back], ids[gone], true);
    let away = cluster.node(back).engine.clone();
    away.close_group(GROUP).await.unwrap();
    let sent = Instant::now();
    let leading = cluster.node(leader).engine.clone();
    leading.submit(&frame(GROUP, 0, 1, 100), 0).unwrap();
    let pause = Duration::from_millis(1_500);
    until("three attempts", || async { sent.elapsed() > pause }).await;
    away.open_group(GROUP).await.unwrap();
    // The group is idle by now. Without a command, its next heartbeat could be 0.7 s away.
    leading.submit(&frame(GROUP, 1, 1, 100), 0).unwrap();
    let host = &cluster.node(leader).host;
    let mut polls = 0;
    until("committed", || {
        polls += 1;
        let has = !host.view().requests(GROUP).is_empty();
        async move { has }
    })
    .await;
    assert!(polls < 100, "{polls}");
}

/// The leader is partitioned for several default election timeouts. The group's longer timeout
/// prevents an election until the override is removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_group_can_override_the_election_timeout() {
    let cluster = Cluster::start(3, 5, |options| options.election_timeout_ms = 600);
    cluster.create(&[0, 1, 2]).await;
    let set = |cluster: &Cluster, timeout| {
        for node in cluster.nodes.iter().flatten() {
            node.engine.set_election_timeout(GROUP, timeout);
        }
    };
    set(&cluster, Some(Duration::from_secs(600)));
    let leader = cluster.leader(&[0, 1, 2]).await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    // An override set before the group opens applies too.
    let again = cluster.node(others[0]).engine.clone();
    again.close_group(GROUP).await.unwrap();
    again.open_group(GROUP).await.unwrap();
    // Receiving the command proves that the follower has heard from its leader.
    let leading = cluster.node(leader).engine.clone();
    leading.submit(&frame(GROUP, 0, 1, 100), 0).unwrap();
    wait_all_applied(&cluster, &[0, 1, 2], 1).await;
    let ids = cluster.ids.clone();
    for node_index in others {
        cluster.router.cut(ids[leader], ids[node_index], true);
    }
    let gone = Instant::now();
    until("five election timeouts", || async {
        for node_index in others {
            assert!(!cluster.has_lease(node_index).await, "elected too early");
        }
        gone.elapsed() > Duration::from_secs(3)
    })
    .await;
    set(&cluster, None);
    cluster.leader(&others).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_without_a_replica_caches_the_leader() {
    const COMMANDS: u64 = 40;
    let cluster = Cluster::start(3, 27, |_| {});
    cluster.create(&[0, 1]).await;
    let leader = cluster.leader(&[0, 1]).await;
    let (caller, host) = (&cluster.node(2).engine, &cluster.node(2).host);
    let members = vec![cluster.member(1 - leader), cluster.member(leader)];
    caller.set_remote_members(GROUP, members).await.unwrap();
    let before = cluster.router.calls.load(Ordering::SeqCst);
    for request in 0..COMMANDS {
        caller
            .submit(&frame(GROUP, request as _, 1, 50), 0)
            .unwrap();
        until("its result", || async {
            host.view().results.len() as u64 > request
        })
        .await;
    }
    let calls = cluster.router.calls.load(Ordering::SeqCst) - before;
    assert!(calls < 2 * COMMANDS, "{calls}");
}
