//! Engine methods for read leases, with which followers and clients serve linearizable reads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_kv_routing::KeyspaceHasher;
use tokio::time::timeout;

use crate::api::engine::Engine;
use crate::error::EngineError;
use crate::groups::ClientHolder;
use crate::incoming::stamp_records;
use crate::network::{Member, method};
use crate::node::Work;
use crate::shards::{ClientLease, LeaseObstacle, ReadLeaseMemory};

/// Shards on which a process without replicas asks for leases. Each has a filter and an open call.
const CLIENT_LEASES_MAX: usize = 256;

fn hash_version(version: &str) -> u64 {
    let key = KeyspaceHasher::new("").hash(version.as_bytes());
    u64::from(key.hash) << 32 | u64::from(key.fingerprint)
}

impl Engine {
    /// Sets the version of the host's module for an open shard. A leader grants read leases only to
    /// holders with its own version. `None`, the initial value, turns them off on this replica.
    pub fn allow_read_leases(&self, group: u32, version: Option<&str>) {
        let Some((group, shard)) = self.0.find_shard(group) else {
            return;
        };
        let version = version.map(hash_version);
        shard.native.read_lease.set_version(version);
        group.replica.read_grants.set_version(shard.id, version);
    }

    /// Requests and renews a shard's read lease for the next two seconds. A rate of 0 releases it.
    pub fn request_read_lease(&self, group: u32, reads_per_second: u32) {
        let renewer = &self.0.renewer;
        let endpoint = self.0.find_endpoint(group);
        let Some((endpoint, shard)) = endpoint
            .as_ref()
            .and_then(|it| Some((it, it.shard.as_ref()?)))
        else {
            return;
        };
        if reads_per_second == 0 {
            renewer.withdraw(shard.id);
            shard.native.read_lease.release(LeaseObstacle::Pending);
        } else if renewer.demand(shard.id, Arc::downgrade(endpoint), reads_per_second) {
            self.0.spawn(renewer.clone().run());
        }
    }

    /// The memory in which an open shard publishes its read lease.
    #[must_use]
    pub fn read_lease(&self, group: u32) -> Option<Arc<ReadLeaseMemory>> {
        Some(self.0.find_shard(group)?.1.native.read_lease.memory())
    }

    /// Requests and renews a read lease from `leader` for the next two seconds, without a replica.
    /// Returns its memory if the lease is new. It closes when the requests stop, and the next one
    /// gets new memory.
    pub fn request_client_lease(
        &self,
        group: u32,
        leader: u64,
        version: &str,
        reads_per_second: u32,
    ) -> Option<Arc<ReadLeaseMemory>> {
        let (renewer, version) = (&self.0.client_renewer, hash_version(version));
        let known = renewer.holder(group).map(|it| it.lease);
        if known.is_none() && renewer.count(|_| true) >= CLIENT_LEASES_MAX {
            return None;
        }
        if let Some(outdated) = known.as_ref().filter(|it| it.version != version) {
            outdated.release(LeaseObstacle::Closed);
        }
        let known = known.filter(|it| !it.is_closed());
        let is_new = known.is_none();
        let injected_bugs = self.0.options.world.injected_bugs();
        let lease = known.unwrap_or_else(|| Arc::new(ClientLease::new(version, injected_bugs)));
        let memory = is_new.then(|| lease.memory.clone());
        let holder = ClientHolder {
            group,
            leader,
            lease,
        };
        if renewer.demand(group, holder, reads_per_second.max(1)) {
            self.0.spawn(renewer.clone().run());
        }
        memory
    }

    /// Closes a lease from [`Engine::request_client_lease`] at once, and then tells its leader.
    pub fn close_client_lease(&self, group: u32) {
        let renewer = &self.0.client_renewer;
        if let Some(holder) = renewer.holder(group) {
            holder.lease.release(LeaseObstacle::Closed);
            renewer.withdraw(group);
        }
    }

    /// Ends the leases that clients hold on a shard that this node leads, and grants them none for
    /// `length`. Takes at most the length of a lease.
    pub fn suspend_client_leases(&self, group: u32, length: Duration) -> Work<()> {
        let found = self.0.find_shard(group);
        self.0.run(async move {
            if let Some((group, shard)) = found {
                group
                    .replica
                    .read_grants
                    .suspend_client_leases(shard.id, length)
                    .await;
            }
            Ok(())
        })
    }

    /// Reads records from a leader's engine, each with its stamp in the memory of its shard's lease.
    /// `incoming/value_reads.rs` has the formats. The future must run on the engine's runtime.
    pub fn read_records(
        &self,
        node: u64,
        keys: Bytes,
        wait: Duration,
    ) -> impl Future<Output = Result<Bytes, EngineError>> + use<> {
        let (links, renewer) = (self.0.links.clone(), self.0.client_renewer.clone());
        async move {
            let address = String::new();
            let answer = links.call(&Member { node, address }, method::RECORDS, keys);
            let response = (timeout(wait, answer).await)
                .map_err(|_| EngineError::TimedOut("the leader did not answer".into()))?
                .map_err(|error| EngineError::TimedOut(error.to_string()))?;
            let stamp = |group, tenure, index| renewer.holder(group)?.lease.stamp(tenure, index);
            stamp_records(response, stamp)
                .ok_or_else(|| EngineError::MalformedFrame(format!("records of node {node}")))
        }
    }

    pub(super) fn client_leases_held(&self) -> u64 {
        let renewer = &self.0.client_renewer;
        renewer.count(|it| it.lease.is_held(renewer.tick())) as u64
    }
}
