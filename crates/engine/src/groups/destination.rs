//! A common interface to local and remote groups.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::groups::group::Endpoint;
use crate::groups::queue::CommandQueue;
use crate::groups::remote_group::RemoteGroup;
use crate::network::Member;

/// The shard or group to which local commands are routed.
#[derive(Clone)]
pub(crate) enum Destination {
    /// The group has a replica on this node.
    Local(Arc<Endpoint>),
    /// All its members are on other nodes.
    Remote(Arc<RemoteGroup>),
}

impl Destination {
    pub(crate) fn queue(&self) -> &CommandQueue {
        match self {
            Destination::Local(endpoint) => &endpoint.queue,
            Destination::Remote(group) => &group.queue,
        }
    }

    /// The last known leader, or 0.
    pub(crate) fn leader(&self) -> u64 {
        match self {
            Destination::Local(it) if it.group.raft().is_some() => {
                it.group.replica.leadership.leader()
            }
            _ => self.queue().leader_hint.load(Ordering::Relaxed),
        }
    }

    /// Updates the leader hint after forwarding to `node`.
    pub(crate) fn found(&self, node: u64, leads: bool) {
        let leader_hint = &self.queue().leader_hint;
        if leads {
            leader_hint.store(node, Ordering::Relaxed);
        } else if leader_hint.load(Ordering::Relaxed) == node {
            leader_hint.store(0, Ordering::Relaxed);
        }
    }

    /// The members on other nodes.
    pub(crate) fn other_members(&self) -> Vec<Member> {
        match self {
            Destination::Local(it) if it.group.raft().is_none() => {
                it.group.replica.other_members_stored()
            }
            Destination::Local(it) => {
                let mut members = it.group.replica.other_members();
                let is_new = |leader: &Member| members.iter().all(|it| it.node != leader.node);
                members.extend(it.group.replica.heard_leader().filter(is_new));
                members
            }
            Destination::Remote(group) => group.members(),
        }
    }

    /// Whether the leader must return results, because the local host does not apply the entries.
    pub(crate) fn needs_results(&self) -> bool {
        match self {
            Destination::Local(it) => !it.group.replica.is_bound() || it.shard.is_some(),
            Destination::Remote(_) => true,
        }
    }

    /// Waits until a node outside `former` is the leader, or the group halts.
    pub(crate) async fn wait_for_new_leader(&self, former: &[u64]) {
        match self {
            Destination::Local(it) => it.group.replica.wait_for_new_leader(former).await,
            Destination::Remote(group) => group.wait_until_halted().await,
        }
    }
}
