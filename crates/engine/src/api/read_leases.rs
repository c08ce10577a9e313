//! Engine methods for read leases, with which followers of native shards serve linearizable reads.

use std::sync::Arc;

use raft_kv_routing::KeyspaceHasher;

use crate::api::engine::Engine;
use crate::shards::ReadLeaseMemory;

impl Engine {
    /// Sets the version of the host's module for an open shard. A leader grants read leases only to
    /// followers with its own version. `None`, the initial value, turns them off on this replica.
    pub fn allow_read_leases(&self, group: u32, version: Option<&str>) {
        let Some(group) = self.0.find(group) else {
            return;
        };
        let version = version.map(|version| {
            let key = KeyspaceHasher::new("").hash(version.as_bytes());
            u64::from(key.hash) << 32 | u64::from(key.fingerprint)
        });
        if let Some(lease) = group.replica.read_lease() {
            lease.set_version(version);
            group.replica.read_grants.set_version(version);
        }
    }

    /// Requests and renews a shard's read lease for the next two seconds. A rate of 0 releases it.
    pub fn request_read_lease(&self, group: u32, reads_per_second: u32) {
        let renewer = &self.0.renewer;
        let Some(group) = self.0.find(group).filter(|it| it.replica.shard.is_some()) else {
            return;
        };
        if renewer.demand(&group, reads_per_second) {
            self.0.spawn(renewer.clone().run());
        }
    }

    /// The memory in which an open shard publishes its read lease.
    #[must_use]
    pub fn read_lease(&self, group: u32) -> Option<Arc<ReadLeaseMemory>> {
        Some(self.0.find(group)?.replica.read_lease()?.memory())
    }
}
