//! What the parts of a node that stand above a replica hear of it: the timer, the proposer.
//!
//! Called in place, where it happens, and never through a queue: a lease ends before the vote is
//! given that could let another node lead. No command passes here.

use std::collections::BTreeMap;

use crate::raft::types::LogId;

/// See the module. To be correct, an implementation must not wait, and holds the group weakly.
pub(crate) trait ReplicaListener: Send + Sync {
    /// Whether it leads others, or is to stand for election, may be another now.
    fn role_changed(&self);

    /// Its log has outgrown its snapshot.
    fn snapshot_due(&self);

    /// Memory is short, and others take more of it.
    fn memory_short(&self);

    /// The last entry that each member is known to have. One that does not lead knows of none.
    fn replicated(&self) -> BTreeMap<u64, Option<LogId>>;

    /// No snapshot could be stored, and nobody tries again yet.
    fn snapshot_failed(&self);

    /// A member that did not answer does so again.
    fn member_answers(&self, node: u64);

    /// It ends.
    fn halted(&self);
}
