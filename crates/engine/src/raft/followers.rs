//! What a leader's ways know of the other members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::AbortHandle;

/// See the module.
#[derive(Default)]
pub(super) struct Followers {
    /// Those that did not answer the last append. Heartbeats and entries take different ways.
    pub(super) silent: BTreeSet<u64>,
    /// When the latest append was sent with which each had all that was committed, by the clock of leases.
    pub(super) complete: BTreeMap<u64, Duration>,
    /// What ends the latest stream of entries to each.
    pub(super) streams: BTreeMap<u64, AbortHandle>,
}
