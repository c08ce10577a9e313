//! The node's open groups, and the destinations of its commands.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::error::EngineError;
use crate::groups::{Destination, Endpoint, Group, RemoteGroup};
use crate::host::Reason;
use crate::node::shared::{GroupTable, Shared};
use crate::raft::ShardReplica;

impl Shared {
    /// An open group.
    pub(crate) fn find(&self, id: u32) -> Option<Arc<Group>> {
        self.table.read().groups.get(&id).cloned()
    }

    /// The endpoint of a shard in an open group, or of an open group whose host applies the log.
    pub(crate) fn find_endpoint(&self, id: u32) -> Option<Arc<Endpoint>> {
        match self.table.read().destinations.get(&id)? {
            Destination::Local(endpoint) => Some(endpoint.clone()),
            Destination::Remote(_) => None,
        }
    }

    /// A native shard and its open group.
    pub(crate) fn find_shard(&self, id: u32) -> Option<(Arc<Group>, Arc<ShardReplica>)> {
        match self.table.read().destinations.get(&id)? {
            Destination::Local(it) => Some((it.group.clone(), it.shard.clone()?)),
            Destination::Remote(_) => None,
        }
    }

    /// Registers a group unless the engine is closing or has failed. Checking under the lock
    /// ensures that shutdown sees every group.
    pub(crate) fn insert_group(&self, group: &Arc<Group>) -> Result<(), EngineError> {
        let mut table = self.table.write();
        self.check_open()?;
        table.groups.insert(group.id, group.clone());
        Ok(())
    }

    /// Routes the commands for a shard, or else for its group, to the local replica.
    pub(crate) fn insert_endpoint(&self, group: &Arc<Group>, shard: Option<Arc<ShardReplica>>) {
        let (mut table, id) = (
            self.table.write(),
            shard.as_ref().map_or(group.id, |it| it.id),
        );
        if group.replica.stop.load(Ordering::SeqCst) {
            return;
        }
        // Under the lock, so that no later command overtakes the refused ones.
        self.remove_destination(&mut table, id, Reason::NotLeader);
        let (flight, bugs) = (
            self.proposer.flights.take(id),
            self.options.world.injected_bugs(),
        );
        let endpoint = Arc::new(Endpoint::new(group.clone(), shard, flight, bugs));
        group.endpoints.lock().insert(id, Arc::downgrade(&endpoint));
        table.destinations.insert(id, Destination::Local(endpoint));
    }

    /// Refuses an endpoint's commands, and ends everything that waits for it.
    pub(crate) fn remove_endpoint(&self, endpoint: &Endpoint, reason: Reason) {
        endpoint.group.endpoints.lock().remove(&endpoint.id);
        self.remove_destination(&mut self.table.write(), endpoint.id, reason);
        self.renewer.withdraw(endpoint.id);
        self.results.end(endpoint.id);
        self.proposer.runs.end(endpoint.id);
    }

    fn remove_destination(&self, table: &mut GroupTable, id: u32, reason: Reason) {
        if let Some(destination) = table.destinations.remove(&id) {
            self.proposer.refuse_pending(destination.queue(), reason);
            self.proposer.flights.keep(id, &destination.queue().flight);
        }
    }

    /// Unregisters a closed group, after its endpoints.
    pub(crate) fn remove_group(&self, id: u32) {
        self.table.write().groups.remove(&id);
    }

    /// Registers a shard or group without a local replica. `update` gets the one that is known, and
    /// returns the one to keep.
    pub(crate) fn update_remote(
        &self,
        id: u32,
        update: impl FnOnce(Option<Arc<RemoteGroup>>) -> Option<Arc<RemoteGroup>>,
    ) -> Result<(), EngineError> {
        let mut table = self.table.write();
        self.check_open()?;
        let known = match table.destinations.get(&id) {
            Some(Destination::Remote(known)) => Some(known.clone()),
            None if !table.groups.contains_key(&id) => None,
            _ => return Err(EngineError::AlreadyAdded(id)),
        };
        match update(known) {
            Some(remote) => drop(table.destinations.insert(id, Destination::Remote(remote))),
            None => self.remove_destination(&mut table, id, Reason::NoSuchGroup),
        }
        Ok(())
    }

    /// All local and remote destinations, ordered by id.
    pub(crate) fn destinations(&self) -> Vec<Destination> {
        let mut all: Vec<_> = self.table.read().destinations.values().cloned().collect();
        all.sort_unstable_by_key(|it| it.queue().group);
        all
    }

    /// The destinations without a local replica, ordered by id.
    pub(crate) fn remote(&self) -> impl Iterator<Item = Arc<RemoteGroup>> + use<> {
        self.destinations()
            .into_iter()
            .filter_map(|destination| match destination {
                Destination::Local(_) => None,
                Destination::Remote(remote) => Some(remote),
            })
    }

    /// The open local groups, ordered by id.
    pub(crate) fn all(&self) -> Vec<Arc<Group>> {
        let mut groups: Vec<_> = self.table.read().groups.values().cloned().collect();
        groups.sort_unstable_by_key(|group| group.id);
        groups
    }

    /// Interrupts all operations that wait on a remote group, or on a local one that matches.
    pub(crate) fn halt(&self, matches: impl Fn(&Group) -> bool) {
        self.remote().for_each(|it| it.halt());
        self.all()
            .iter()
            .filter(|it| matches(it))
            .for_each(|it| it.replica.halt());
    }
}
