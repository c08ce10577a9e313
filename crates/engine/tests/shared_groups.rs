//! Groups that several native shards share. `crates/simulation` tests them under random faults.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft_kv_engine::{Damaged, Engine, EngineError, EngineOptions, ReadLeaseMemory};
use tokio::time::Instant;

use crate::support::cluster::{Cluster, GROUP, until};
use crate::support::shard::{descriptor, entry, has, write_to};

const SHARDS: [u32; 3] = [11, 12, 13];
const BUSY: u32 = SHARDS[0];
const QUIET: u32 = SHARDS[1];
const EMPTY: u32 = SHARDS[2];

fn with_short_logs(options: &mut EngineOptions) {
    options.snapshot_log_bytes_min = 2_000;
}

/// A shared group on all nodes, with [`SHARDS`] bound everywhere, and its leader.
async fn start(nodes: usize, tune: fn(&mut EngineOptions)) -> (Cluster, usize) {
    let (cluster, all) = (Cluster::start(nodes, 1, tune), Vec::from_iter(0..nodes));
    cluster.create_from(Bytes::from_static(&[3]), &all).await;
    let leader = cluster.leader(&all).await;
    for shard in SHARDS {
        cluster
            .node(leader)
            .engine
            .add_shard(GROUP, shard, descriptor())
            .await
            .unwrap();
    }
    // The leader comes first, so that no other member ever serves more than it does.
    for node in (0..nodes).map(|it| cluster.node((leader + it) % nodes)) {
        node.host
            .wait("all shards", |it| it.shards.len() == SHARDS.len());
        SHARDS
            .iter()
            .for_each(|it| node.engine.bind_shard(*it).unwrap());
    }
    (cluster, leader)
}

/// Writes to the busy shard until the log has been compacted past `index`. Returns the next key.
async fn compact_past(engine: &Engine, index: u64, mut key: u32) -> u32 {
    while engine.inspect(GROUP, u64::MAX).unwrap().purged <= Some(index) {
        assert!(key < 100_000, "the log is never compacted");
        write_to(engine, BUSY, key..key + 20).await;
        key += 20;
    }
    key
}

fn applied(engine: &Engine, shard: u32) -> u64 {
    engine.shard_info(shard).unwrap().applied
}

/// The snapshot files of a shard on a node.
fn files_of(cluster: &Cluster, node: usize, shard: u32) -> Vec<PathBuf> {
    let folder = cluster.directories[node].path().join("data/snapshots");
    let paths = std::fs::read_dir(folder)
        .unwrap()
        .map(|it| it.unwrap().path());
    let prefix = format!("{shard}-");
    paths
        .filter(|it| {
            it.file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with(&prefix)
        })
        .collect()
}

async fn restart(cluster: &mut Cluster, node: usize) {
    cluster.start_node(node);
    cluster.node(node).engine.bind_group(GROUP).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_round_of_writes_to_several_shards_is_one_entry() {
    let (cluster, leader) = start(3, |_| {}).await;
    let node = cluster.node(leader);
    // On the engine's thread, the proposer cannot run between the calls.
    let engine = node.engine.clone();
    node.engine.spawn(async move {
        SHARDS
            .iter()
            .for_each(|it| engine.propose(*it, 1, &entry(*it..*it + 1)));
    });
    node.host
        .wait("applied", |it| it.applied.len() == SHARDS.len());
    let index = applied(&node.engine, BUSY);
    assert_eq!(node.host.view().applied, SHARDS.map(|it| (it, index)));
    for engine in (0..3).map(|it| &cluster.node(it).engine) {
        until("replicated", || async { applied(engine, EMPTY) == index }).await;
        for shard in SHARDS {
            assert_eq!(
                SHARDS.map(|key| has(engine, shard, key)),
                SHARDS.map(|key| key == shard)
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_parts_for_one_shard_keep_their_order_in_two_entries() {
    let (cluster, leader) = start(1, |_| {}).await;
    let (node, engine) = (cluster.node(leader), cluster.node(leader).engine.clone());
    node.engine.spawn(async move {
        engine.propose(BUSY, 1, &entry(0..1));
        engine.propose(BUSY, 2, &entry(1..2));
    });
    node.host.wait("applied", |it| it.applied.len() == 2);
    let last = applied(&node.engine, BUSY);
    assert_eq!(node.host.view().applied, [(BUSY, last - 1), (BUSY, last)]);
    assert!(has(&node.engine, BUSY, 0) && has(&node.engine, BUSY, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn joint_parts_share_an_entry_and_wait_together_for_a_held_shard() {
    let (cluster, leader) = start(1, |_| {}).await;
    let (node, engine) = (cluster.node(leader), &cluster.node(leader).engine);
    engine.hold_proposals(&[QUIET], Duration::from_mins(1));
    engine.propose(BUSY, 1, &entry(0..1));
    engine.propose_joint(&[(BUSY, 2, &entry(1..2)), (QUIET, 1, &entry(2..3))]);
    engine.propose(BUSY, 3, &entry(3..4));
    engine.propose(EMPTY, 1, &entry(4..5));
    node.host.wait("unheld", |it| it.applied.len() == 2);
    assert_eq!(
        [0, 1, 3].map(|key| has(engine, BUSY, key)),
        [true, false, false]
    );

    engine.hold_proposals(&[QUIET], Duration::ZERO);
    node.host.wait("applied", |it| it.applied.len() == 5);
    let last = applied(engine, BUSY);
    assert_eq!(
        node.host.view().applied[2..],
        [(BUSY, last - 1), (QUIET, last - 1), (BUSY, last)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_joint_part_is_applied_if_another_cannot_be() {
    let (cluster, leader) = start(1, |_| {}).await;
    let engine = &cluster.node(leader).engine;
    let (valid, malformed) = (entry(0..1), vec![0xff]);
    for (shard, other) in [(QUIET, &malformed), (BUSY, &valid), (99, &valid)] {
        engine.propose_joint(&[(BUSY, 1, &valid), (shard, 1, other)]);
    }
    engine.propose(BUSY, 2, &entry(1..2));
    cluster
        .node(leader)
        .host
        .wait("applied", |it| !it.applied.is_empty());
    assert_eq!([0, 1].map(|key| has(engine, BUSY, key)), [false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_has_all_parts_of_an_entry_or_none() {
    const ENTRIES: u32 = 500;
    let (cluster, leader) = start(1, |_| {}).await;
    let engine = &cluster.node(leader).engine;
    for number in 0..ENTRIES {
        let part = entry(number * 20..number * 20 + 20);
        engine.propose_joint(&[BUSY, QUIET].map(|it| (it, number.into(), &part[..])));
    }
    let deadline = Instant::now() + Duration::from_mins(1);
    loop {
        let pinned = engine.pin_shards(&[BUSY, QUIET]).unwrap();
        assert_eq!(pinned[0].bytes(), pinned[1].bytes());
        if has(engine, QUIET, ENTRIES * 20 - 1) {
            break;
        }
        assert!(Instant::now() < deadline, "the entries are never applied");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_saves_only_the_shards_that_have_changed() {
    let (mut cluster, _) = start(1, with_short_logs).await;
    let engine = cluster.node(0).engine.clone();
    write_to(&engine, QUIET, 0..5).await;
    let key = compact_past(&engine, applied(&engine, QUIET), 0).await;
    let saved = files_of(&cluster, 0, QUIET);
    let key = compact_past(&engine, applied(&engine, BUSY), key).await;
    assert!(!saved.is_empty() && files_of(&cluster, 0, QUIET) == saved);
    assert!(files_of(&cluster, 0, EMPTY).is_empty());

    write_to(&engine, QUIET, 5..6).await;
    drop(engine);
    cluster.stop_node(0).await;
    restart(&mut cluster, 0).await;
    cluster.leader(&[0]).await;
    let engine = &cluster.node(0).engine;
    assert_eq!(
        SHARDS.map(|it| engine.shard_info(it).unwrap().keys),
        [key.into(), 6, 0]
    );
    assert_eq!(
        Vec::from_iter(engine.stored_groups().iter().map(|it| it.group)),
        [GROUP]
    );
    assert!(matches!(
        engine.open_group(QUIET).await,
        Err(EngineError::NoSuchGroup(QUIET))
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_of_one_shard_loses_nothing_of_the_others_on_a_single_node() {
    let (mut cluster, _) = start(1, with_short_logs).await;
    let engine = cluster.node(0).engine.clone();
    write_to(&engine, QUIET, 0..5).await;
    let key = compact_past(&engine, applied(&engine, QUIET), 0).await;
    drop(engine);
    cluster.stop_node(0).await;
    // The group's own file is damaged too, and holds nothing that a shard needs.
    for file in [QUIET, GROUP]
        .iter()
        .flat_map(|it| files_of(&cluster, 0, *it))
    {
        std::fs::write(file, b"damaged").unwrap();
    }
    restart(&mut cluster, 0).await;
    cluster.leader(&[0]).await;
    let node = cluster.node(0);
    node.host.wait("the loss", |it| it.lost == [QUIET]);
    assert_eq!(
        SHARDS.map(|it| node.engine.damaged(it)),
        [None, Some(Damaged::State), None]
    );
    assert_eq!(node.engine.shard_info(BUSY).unwrap().keys, u64::from(key));
    compact_past(&node.engine, applied(&node.engine, BUSY), key).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_replica_gets_all_shards_in_one_snapshot() {
    const NEW: u32 = 14;
    let (mut cluster, leader) = start(3, with_short_logs).await;
    let (engine, lagging) = (cluster.node(leader).engine.clone(), (leader + 1) % 3);
    write_to(&engine, QUIET, 0..5).await;
    cluster.stop_node(lagging).await;
    engine.remove_shard(GROUP, QUIET).await.unwrap();
    engine.add_shard(GROUP, NEW, descriptor()).await.unwrap();
    write_to(&engine, NEW, 0..7).await;
    let key = compact_past(&engine, applied(&engine, NEW), 0).await;

    let expected =
        [(BUSY, key.into()), (EMPTY, 0), (NEW, 7)].map(|(shard, keys)| (shard, Some(keys)));
    for _ in 0..2 {
        restart(&mut cluster, lagging).await;
        let node = cluster.node(lagging);
        let keys =
            || expected.map(|(shard, _)| (shard, node.engine.shard_info(shard).map(|it| it.keys)));
        until("caught up", || async { keys() == expected }).await;
        node.host
            .wait("its shards", |it| it.shards.iter().eq(&[BUSY, EMPTY, NEW]));
        assert!(node.host.view().lost.is_empty());
        cluster.stop_node(lagging).await;
    }
    assert!(files_of(&cluster, lagging, QUIET).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_shards_and_groups_leave_no_files_and_do_not_return() {
    let (cluster, _) = start(1, with_short_logs).await;
    let engine = &cluster.node(0).engine;
    write_to(engine, QUIET, 0..5).await;
    compact_past(engine, applied(engine, QUIET), 0).await;
    engine.remove_shard(GROUP, QUIET).await.unwrap();
    until("deleted", || async {
        files_of(&cluster, 0, QUIET).is_empty()
    })
    .await;
    let added = engine.add_shard(GROUP, QUIET, descriptor()).await;
    assert!(
        matches!(added, Err(EngineError::NoSuchGroup(QUIET))),
        "{added:?}"
    );
    assert!(!files_of(&cluster, 0, BUSY).is_empty());
    engine.remove_group(GROUP).await.unwrap();
    until("deleted", || async {
        files_of(&cluster, 0, BUSY).is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn additions_are_checked_and_bounded() {
    let (cluster, _) = start(1, |_| {}).await;
    let engine = &cluster.node(0).engine;
    let padded = |bytes| Bytes::from([&descriptor()[..], &vec![0; bytes]].concat());
    let code = async |group, shard, descriptor| {
        engine
            .add_shard(group, shard, descriptor)
            .await
            .map_err(|it| it.code())
    };
    engine.create_group(6, descriptor()).await.unwrap();
    assert_eq!(code(GROUP, BUSY, descriptor()).await, Ok(()));
    assert_eq!(code(GROUP, BUSY, padded(1)).await, Err("ALREADY_ADDED"));
    assert_eq!(code(GROUP, 6, descriptor()).await, Err("ALREADY_ADDED"));
    assert_eq!(code(6, 20, descriptor()).await, Err("INVALID_ARGUMENT"));
    assert_eq!(
        code(GROUP, 20, "machine".into()).await,
        Err("INVALID_ARGUMENT")
    );
    assert_eq!(
        code(GROUP, 20, padded(9_000)).await,
        Err("INVALID_ARGUMENT")
    );
    for shard in 100..148 {
        assert_eq!(code(GROUP, shard, padded(8_000)).await, Ok(()));
    }

    assert_eq!(code(GROUP, 148, padded(8_000)).await, Err("OVERLOADED"));
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_to_the_member_that_serves_more_shards() {
    const NEW: u32 = 14;
    let (cluster, leader) = start(3, |_| {}).await;
    let (engine, other) = (&cluster.node(leader).engine, (leader + 1) % 3);
    engine.add_shard(GROUP, NEW, descriptor()).await.unwrap();
    // Nobody has the module of this one, which is no obstacle.
    engine
        .add_shard(GROUP, NEW + 1, descriptor())
        .await
        .unwrap();
    let node = cluster.node(other);
    node.host.wait("added", |it| it.shards.contains(&NEW));
    node.engine.bind_shard(NEW).unwrap();
    until("transferred", || cluster.has_lease(other)).await;
    let back = node
        .engine
        .transfer_leader(GROUP, cluster.ids[leader])
        .await;
    assert!(matches!(back, Err(EngineError::TimedOut(_))), "{back:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_lease_covers_one_shard_and_outlasts_the_release_of_another() {
    let (cluster, leader) = start(3, |_| {}).await;
    let (engine, holder) = (
        &cluster.node(leader).engine,
        &cluster.node((leader + 1) % 3).engine,
    );
    let hold = async |shards: &[u32]| {
        until("the leases", || async {
            shards
                .iter()
                .for_each(|it| holder.request_read_lease(*it, 1_000_000));
            let count = shards.len() as u64;
            holder.statistics().read_leases_held == count
                && engine.statistics().read_leases_granted == count
        })
        .await;
    };
    for shard in [BUSY, QUIET] {
        [engine, holder]
            .iter()
            .for_each(|it| it.allow_read_leases(shard, Some("1")));
    }
    hold(&[BUSY, QUIET]).await;
    holder.request_read_lease(BUSY, 0);
    hold(&[QUIET]).await;
    let memory = holder.read_lease(QUIET).unwrap();
    let marks = || {
        (memory.cells().iter().skip(ReadLeaseMemory::MARKS))
            .filter(|it| it.load(Ordering::SeqCst) != 0)
            .count()
    };
    write_to(engine, BUSY, 0..50).await;
    until("replicated", || async { has(holder, BUSY, 0) }).await;
    assert_eq!(marks(), 0);
    engine.remove_shard(GROUP, QUIET).await.unwrap();
    let is_covered = memory.get(ReadLeaseMemory::FLOOR) <= memory.get(ReadLeaseMemory::APPLIED);
    assert!(!is_covered || holder.statistics().read_leases_held == 0);
}
