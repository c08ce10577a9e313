//! Batched appends to a follower that commits do not need.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::cell::Cell;

use raft_kv_engine::{Engine, EngineOptions};

use crate::support::cluster::{Cluster, GROUP, until};
use crate::support::shard::{descriptor, write};

const LEADER: usize = 0;
const EAGER: usize = 1;
const DEFERRED: usize = 2;

/// Three nodes with a native shard.
struct Shard {
    cluster: Cluster,
    /// The number of keys written.
    keys: Cell<u32>,
}

fn without_timers(options: &mut EngineOptions) {
    options.prompt_commit_ms = 3_600_000;
}

impl Shard {
    /// Returns once the follower `DEFERRED` is deferred, with the append counts reset.
    async fn start(seed: u64, tune: fn(&mut EngineOptions)) -> Self {
        let cluster = Cluster::start(3, seed, tune);
        cluster.create_from(descriptor(), &[0, 1, 2]).await;
        assert_eq!(cluster.leader(&[0, 1, 2]).await, LEADER);
        let keys = Cell::new(0);
        let shard = Self { cluster, keys };
        let (router, node) = (&shard.cluster.router, shard.cluster.ids[DEFERRED]);
        until("replicated", || async {
            let status = shard.engine(LEADER).group_status(GROUP).await.unwrap();
            let mut members = status.members.iter();
            members.all(|it| it.matching == Some(status.last_index))
        })
        .await;
        router.hold_requests(node, true);
        until("deferred", || async {
            shard.write(1).await;
            shard.appends() == [1, 0]
        })
        .await;
        router.hold_requests(node, false);
        shard
    }

    fn engine(&self, node: usize) -> &Engine {
        &self.cluster.node(node).engine
    }

    /// Commits entries of one key each, one after another.
    async fn write(&self, entries: u32) {
        for _ in 0..entries {
            self.write_entry(1).await;
        }
    }

    async fn write_entry(&self, keys: u32) {
        let first = self.keys.replace(self.keys.get() + keys);
        write(self.engine(LEADER), first..first + keys).await;
    }

    /// The appends to `EAGER` and `DEFERRED` since the last call.
    fn appends(&self) -> [u64; 2] {
        [EAGER, DEFERRED].map(|it| self.cluster.router.appends_to(self.cluster.ids[it]))
    }

    async fn until_applied(&self, node: usize) {
        let has = |key: u32| {
            let record = self.engine(node).find_record(GROUP, &key.to_le_bytes());
            record.unwrap().is_some()
        };
        until("applied", || async { (0..self.keys.get()).all(has) }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_beyond_the_quorum_gets_one_append_per_full_batch() {
    let shard = Shard::start(1, without_timers).await;
    shard.write(20).await;
    assert_eq!(shard.appends(), [20, 0]);
    shard.write_entry(4_000).await;
    assert_eq!(shard.appends(), [1, 1]);
    let last = shard.engine(LEADER).group_status(GROUP).await.unwrap();
    until("stored", || async {
        let status = shard.engine(DEFERRED).group_status(GROUP).await.unwrap();
        status.last_index == last.last_index
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_leaves_when_writes_stop() {
    let shard = Shard::start(2, |options| options.prompt_commit_ms = 150).await;
    shard.until_applied(DEFERRED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_leaves_early_when_a_commit_needs_it() {
    // The batch would otherwise be held for longer than `write` waits.
    let shard = Shard::start(7, |options| options.prompt_commit_ms = 3_500).await;
    let cluster = &shard.cluster;
    cluster.router.hold_requests(cluster.ids[EAGER], true);
    shard.write(1).await;
    assert_eq!(shard.appends()[1], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_swap_roles_when_the_eager_one_stalls() {
    let shard = Shard::start(3, |options| options.prompt_commit_ms = 500).await;
    let cluster = &shard.cluster;
    cluster.router.hold_requests(cluster.ids[EAGER], true);
    shard.write(1).await;
    shard.appends();
    shard.write(50).await;
    let [stalled, other] = shard.appends();
    assert!(stalled < 25 && other == 50, "{stalled}, {other}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfer_sends_the_batch() {
    let shard = Shard::start(4, without_timers).await;
    shard.write(5).await;
    let transferee = shard.cluster.ids[DEFERRED];
    let transfer = shard
        .engine(LEADER)
        .force_transfer_leader(GROUP, transferee);
    transfer.await.unwrap();
    assert_eq!(shard.cluster.leader(&[0, 1, 2]).await, DEFERRED);
    shard.until_applied(DEFERRED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_of_a_read_lease_is_not_deferred() {
    let shard = Shard::start(5, without_timers).await;
    (0..3).for_each(|it| shard.engine(it).allow_read_leases(GROUP, Some("1")));
    let request = || shard.engine(DEFERRED).request_read_lease(GROUP, 1_000_000);
    until("the batch sent by the grant alone", || async {
        request();
        shard.appends()[1] > 0
    })
    .await;
    until("an append per entry", || async {
        request();
        shard.appends();
        shard.write(20).await;
        shard.appends()[1] >= 20
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_with_the_newer_log_campaigns_when_the_deferred_one_does() {
    let shard = Shard::start(6, without_timers).await;
    shard.engine(EAGER).pause_timer(true);
    let cluster = &shard.cluster;
    for node in [EAGER, DEFERRED] {
        cluster
            .router
            .cut(cluster.ids[LEADER], cluster.ids[node], true);
    }
    assert_eq!(cluster.leader(&[EAGER, DEFERRED]).await, EAGER);
    shard.until_applied(DEFERRED).await;
}
