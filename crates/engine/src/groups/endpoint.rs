//! The queues through which a node's commands and writes reach a local group.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

use crate::entries::{InFlight, Pace, PacedEntry, Stamper};
use crate::groups::group::Group;
use crate::groups::puts::Puts;
use crate::groups::queue::CommandQueue;
use crate::raft::ShardReplica;
use crate::world::InjectedBugs;

/// An entry encoded by the host.
pub(crate) struct HostEntry {
    /// The host's correlation id.
    pub(crate) number: u64,
    /// The only term in which it may be appended. In a later one, another leader may have come between.
    pub(crate) term: u64,
    /// Reserved header space, followed by the entry.
    pub(crate) stored: BytesMut,
    pub(crate) paced: PacedEntry,
    /// The tickets to complete if the whole entry is accepted, each with its results.
    pub(crate) replies: Vec<(u64, Bytes)>,
}

/// What a command is addressed to: a native shard, or a group whose host applies the log. Call order
/// and batching are kept per endpoint.
pub(crate) struct Endpoint {
    /// The shard's id, or else the group's.
    pub(crate) id: u32,
    pub(crate) group: Arc<Group>,
    pub(crate) shard: Option<Arc<ShardReplica>>,
    pub(crate) stamper: Arc<Stamper>,
    pub(crate) queue: CommandQueue,
    /// Host entries waiting to be proposed.
    pub(crate) written: Mutex<Vec<HostEntry>>,
    pub(crate) puts: Mutex<Puts>,
    /// Lock order: after the pacer.
    pub(crate) pace: Mutex<Pace>,
    /// The commands that the host last reported for its next entry.
    pub(crate) host_commands: AtomicUsize,
    /// Whether the batching rule has released the queued puts.
    pub(crate) are_puts_due: AtomicBool,
}

impl Endpoint {
    /// Creates an endpoint that queues commands until the group's openraft instance starts.
    pub(crate) fn new(
        group: Arc<Group>,
        shard: Option<Arc<ShardReplica>>,
        flight: Arc<InFlight>,
        injected_bugs: InjectedBugs,
    ) -> Self {
        let (id, stamper) = match &shard {
            Some(shard) => (shard.id, shard.stamper.clone()),
            None => (group.id, group.replica.stamper.clone()),
        };
        Self {
            id,
            group,
            shard,
            queue: CommandQueue::new(id, stamper.clone(), flight),
            stamper,
            written: Mutex::default(),
            puts: Mutex::new(Puts::new(injected_bugs)),
            pace: Mutex::default(),
            host_commands: AtomicUsize::new(0),
            are_puts_due: AtomicBool::new(false),
        }
    }

    /// Whether commands bypass the local replica because it is still opening. A native shard can take
    /// seconds to load, and its results come from the leader anyway.
    pub(crate) fn is_bypassed(&self) -> bool {
        self.group.raft().is_none()
            && self.shard.is_some()
            && !self.group.replica.other_members_stored().is_empty()
    }

    /// Whether no command or put is queued or in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.puts.lock().sequencer.queued() == 0
    }
}
