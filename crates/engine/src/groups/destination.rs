//! Where commands of this node's callers go: to a group with a member here, or to one without.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::groups::group::Group;
use crate::groups::queue::CommandQueue;
use crate::groups::remote_group::RemoteGroup;
use crate::network::Member;

/// See the module.
#[derive(Clone)]
pub(crate) enum Destination {
    /// Its member here leads, or knows who does.
    Here(Arc<Group>),
    /// All its members are on other nodes.
    Elsewhere(Arc<RemoteGroup>),
}

impl Destination {
    /// The commands for it.
    pub(crate) fn queue(&self) -> &CommandQueue {
        match self {
            Destination::Here(group) => &group.queue,
            Destination::Elsewhere(group) => &group.queue,
        }
    }

    /// The node that leads as far as is known here; 0 = none.
    pub(crate) fn leader(&self) -> u64 {
        match self {
            Destination::Here(group) if group.raft().is_some() => group.replica.leadership.leader(),
            _ => self.queue().taker.load(Ordering::Relaxed),
        }
    }

    /// An entry was sent on to a node, which `leads` or does not seem to.
    pub(crate) fn found(&self, node: u64, leads: bool) {
        let taker = &self.queue().taker;
        if leads {
            taker.store(node, Ordering::Relaxed);
        } else if taker.load(Ordering::Relaxed) == node {
            taker.store(0, Ordering::Relaxed);
        }
    }

    /// The members on other nodes.
    pub(crate) fn other_members(&self) -> Vec<Member> {
        match self {
            Destination::Here(group) if group.raft().is_none() => {
                group.replica.other_members_stored()
            }
            Destination::Here(group) => {
                let mut members = group.replica.other_members();
                let is_new = |leader: &Member| members.iter().all(|it| it.node != leader.node);
                members.extend(group.replica.heard_leader().filter(is_new));
                members
            }
            Destination::Elsewhere(group) => group.members(),
        }
    }

    /// Whether the host hears of results only if it is sent them: no replica here gives it what was
    /// sent on.
    pub(crate) fn needs_results(&self) -> bool {
        match self {
            Destination::Here(group) => !group.replica.is_bound() || group.replica.shard.is_some(),
            Destination::Elsewhere(_) => true,
        }
    }

    /// Ends what waits for it, in the middle of whatever it does.
    pub(crate) fn halt(&self) {
        match self {
            Destination::Here(group) => group.replica.halt(),
            Destination::Elsewhere(group) => group.halt(),
        }
    }

    /// Waits until none of these leads any more, or this node hears of no leaders any more.
    pub(crate) async fn wait_until_over(&self, former: &[u64]) {
        match self {
            Destination::Here(group) => group.replica.wait_until_over(former).await,
            Destination::Elsewhere(group) => group.wait_until_halted().await,
        }
    }
}
