//! A shard leader's state for puts.

use crate::entries::Sequencer;
use crate::world::InjectedBugs;

/// The senders and rounds of one shard. Lock order: before the pacer, the replica's locks and the
/// event queue.
#[derive(Debug)]
pub(crate) struct Puts {
    pub(crate) sequencer: Sequencer,
    /// The log index of the last round that was reported to the host.
    pub(crate) reported: u64,
}

impl Puts {
    pub(crate) fn new(injected_bugs: InjectedBugs) -> Self {
        Self {
            sequencer: Sequencer::new(injected_bugs),
            reported: 0,
        }
    }
}
