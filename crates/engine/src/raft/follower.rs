//! What a leader's ways know of another member.

use std::time::Duration;

use futures::stream::AbortHandle;

/// See the module.
#[derive(Default)]
pub(super) struct Follower {
    /// It did not answer the last append. Heartbeats and entries take different ways.
    pub(super) is_silent: bool,
    /// When the latest append was sent with which it had all that was committed, by the clock of leases.
    pub(super) complete: Option<Duration>,
    /// What ends the latest stream of entries to it.
    pub(super) stream: Option<AbortHandle>,
}
