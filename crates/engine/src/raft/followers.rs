//! What a leader's ways know of the other members.

use std::collections::{BTreeMap, BTreeSet};

use futures::stream::AbortHandle;

/// See the module.
#[derive(Default)]
pub(super) struct Followers {
    /// Those that did not answer the last append. Heartbeats and entries take different ways.
    pub(super) silent: BTreeSet<u64>,
    /// What ends the latest stream of entries to each.
    pub(super) streams: BTreeMap<u64, AbortHandle>,
}
