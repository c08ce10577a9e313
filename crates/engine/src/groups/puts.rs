//! A shard leader's state for puts.

use tokio::time::Instant;

use crate::entries::{Pacer, Sequencer};
use crate::world::InjectedBugs;

/// The senders and rounds of one group. Lock order: before the replica's locks and the event queue.
#[derive(Debug)]
pub(crate) struct Puts {
    pub(crate) sequencer: Sequencer,
    pub(crate) pacer: Pacer,
    /// The log index of the last round that was reported to the host.
    pub(crate) reported: u64,
    /// When a timer will schedule the group.
    pub(crate) timer: Option<Instant>,
}

impl Puts {
    pub(crate) fn new(injected_bugs: InjectedBugs) -> Self {
        Self {
            sequencer: Sequencer::new(injected_bugs),
            pacer: Pacer::default(),
            reported: 0,
            timer: None,
        }
    }
}
