//! Who a group's members are, as its log says now: a membership counts from when it is appended,
//! and no longer when its entry is cut off again.

use crate::network::Member;
use crate::raft::types::{LogId, Membership, StoredMembership};

/// Memberships that may yet be cut off are kept at least; openraft proposes one at a time.
const KEPT: usize = 4;

/// The memberships of a log's end.
#[derive(Debug, Default)]
pub(crate) struct MemberLog {
    /// Oldest first; the last one counts.
    memberships: Vec<StoredMembership>,
    committed: Option<StoredMembership>,
}

impl MemberLog {
    /// What a log that was opened says.
    pub(crate) fn restore(&mut self, committed: StoredMembership, effective: StoredMembership) {
        self.memberships = vec![committed.clone()];
        if effective.log_id() != committed.log_id() {
            self.memberships.push(effective);
        }
        self.committed = Some(committed);
    }

    /// A membership was appended.
    pub(crate) fn append(&mut self, log_id: LogId, membership: Membership) {
        let stored = StoredMembership::new(Some(log_id), membership);
        self.memberships.push(stored);
        if self.memberships.len() > KEPT {
            self.memberships.remove(0);
        }
    }

    /// The log ends after `last_index`; whether that changes who counts.
    pub(crate) fn truncate_after(&mut self, last_index: Option<u64>) -> bool {
        let before = self.memberships.len();
        let end = last_index.map_or(0, |index| index + 1);
        let kept =
            |stored: &StoredMembership| stored.log_id().as_ref().is_none_or(|id| id.index < end);
        self.memberships.retain(kept);
        self.memberships.len() != before
    }

    /// A snapshot was installed that has everything up to `last_index`: what the log had there counts no
    /// more, for its entries may have been others.
    pub(crate) fn install(&mut self, membership: StoredMembership, last_index: u64) {
        let behind = |stored: &StoredMembership| {
            let log_id = stored.log_id().as_ref();
            log_id.is_some_and(|id| id.index > last_index)
        };
        self.memberships.retain(behind);
        self.memberships.insert(0, membership.clone());
        self.committed = Some(membership);
    }

    /// A membership is known to be committed.
    pub(crate) fn commit(&mut self, membership: StoredMembership) {
        self.committed = Some(membership);
    }

    /// The membership that counts.
    pub(crate) fn effective(&self) -> Option<&StoredMembership> {
        self.memberships.last()
    }

    /// The sets of voters of which each must agree.
    pub(crate) fn voter_sets(&self) -> Vec<Vec<u64>> {
        let sets = self.effective().map(|stored| {
            let sets = stored.membership().get_joint_config().iter();
            sets.map(|voters| voters.iter().copied().collect())
                .collect()
        });
        sets.unwrap_or_default()
    }

    /// All members and their addresses.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.effective().map(members_of).unwrap_or_default()
    }

    /// The last committed membership, if neither it nor a later one has a node.
    pub(crate) fn without(&self, node: u64) -> Option<LogId> {
        let committed = self.committed.as_ref()?;
        let later = |stored: &&StoredMembership| stored.log_id() > committed.log_id();
        let mut known = self.memberships.iter().filter(later).chain([committed]);
        let is_in = known.any(|stored| stored.membership().get_node(&node).is_some());
        committed.log_id().filter(|_| !is_in)
    }
}

/// All members of a membership and their addresses.
pub(super) fn members_of(stored: &StoredMembership) -> Vec<Member> {
    let member = |(node, place): (&u64, &openraft::BasicNode)| Member {
        node: *node,
        address: place.addr.clone(),
    };
    stored.membership().nodes().map(member).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::BasicNode;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    fn stored(term: u64, index: u64, node: u64) -> StoredMembership {
        let nodes = BTreeMap::from([(node, BasicNode::new(""))]);
        let membership = Membership::new(vec![BTreeSet::from([node])], nodes).unwrap();
        let leader_id = LeaderId { term, node_id: 1 };
        StoredMembership::new(Some(LogId { leader_id, index }), membership)
    }

    #[test]
    fn a_snapshot_ends_what_a_newer_term_had_in_its_place() {
        let mut members = MemberLog::default();
        members.restore(stored(1, 1, 1), stored(3, 5, 2));
        members.install(stored(2, 4, 3), 8);
        assert_eq!(members.voter_sets(), [[3]]);
        members.restore(stored(1, 1, 1), stored(3, 9, 2));
        members.install(stored(2, 4, 3), 8);
        assert_eq!(members.voter_sets(), [[2]]);
    }
}
