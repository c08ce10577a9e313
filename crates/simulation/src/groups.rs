//! What a host keeps of its groups.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::kept::led::Leader;
use crate::machine::Machine;

/// See the module. Groups are known by their numbers.
#[derive(Default)]
pub struct Groups {
    /// Those of the groups whose state the host keeps.
    pub machines: Mutex<BTreeMap<u32, Machine>>,
    /// What has come in of snapshots.
    pub installing: Mutex<BTreeMap<u32, Vec<u8>>>,
    /// What this node does where it leads, of the groups whose state the engine keeps.
    pub leaders: Mutex<BTreeMap<u32, Leader>>,
    /// Lease slots of the groups that are open with their code.
    pub slots: Mutex<BTreeMap<u32, u32>>,
    /// Up to which entry this node has, or may have, the state that another one had.
    pub taken_over: Mutex<BTreeMap<u32, u64>>,
    /// It takes one over at a time.
    pub rebuilding: tokio::sync::Mutex<()>,
    /// The voters that this node, leading, gave its groups last.
    pub voters: Mutex<BTreeMap<u32, BTreeSet<u64>>>,
}
