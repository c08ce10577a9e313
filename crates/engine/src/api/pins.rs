//! Engine methods that pin native shards for snapshot reads.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_kv_state::Shard;

use crate::api::engine::Engine;
use crate::shards::NativeShard;
use crate::world;

impl Engine {
    /// Pins the local replicas of distinct groups at one instant; see [`Shard::pin`]. Returns `None`
    /// if any is not a loaded native shard.
    #[must_use]
    pub fn pin_shards(&self, groups: &[u32]) -> Option<Vec<Shard>> {
        let mut distinct = groups.to_vec();
        distinct.sort_unstable();
        distinct.dedup();
        if distinct.len() < groups.len() {
            return None;
        }
        let open = groups.iter().map(|&group| self.0.find_shard(group));
        let open: Vec<_> = open.collect::<Option<_>>()?;
        let sets = open
            .iter()
            .filter_map(|(group, _)| Some((group.id, group.replica.shared_shards()?)));
        let sets: BTreeMap<_, _> = sets.collect();
        let _between_entries: Vec<_> = sets.values().map(|it| it.applying.lock()).collect();
        NativeShard::pin_all(&open.iter().map(|(_, it)| &it.native).collect::<Vec<_>>())
    }

    /// Keeps the groups' new entries out of their logs for a while. A zero duration ends that.
    pub fn hold_proposals(&self, groups: &[u32], duration: Duration) {
        self.0.proposer.hold(groups, duration);
    }

    /// The memory that only a pinned view keeps alive, given the next `newer` view of its group or
    /// else the replica.
    pub async fn bytes_retained(&self, group: u32, view: Shard, newer: Option<Shard>) -> u64 {
        let open = self.0.find_shard(group);
        let bytes = world::blocking(move || {
            let newer = newer.or_else(|| Some(open?.1.native.view().1));
            newer.map_or(view.bytes(), |newer| view.bytes_retained(&newer))
        });
        bytes.await.unwrap_or(0)
    }
}
