//! An open group with a local replica, and the endpoints through which commands reach it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::entries::{InFlight, Pace, PacedEntry, Stamper};
use crate::groups::puts::Puts;
use crate::groups::queue::CommandQueue;
use crate::raft::{Raft, Replica, ShardReplica};
use crate::world::InjectedBugs;

/// Ties a local replica to its openraft handle and its endpoints.
pub(crate) struct Group {
    pub(crate) id: u32,
    pub(crate) replica: Arc<Replica>,
    /// Keeps forwarded entries in arrival order.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// Serializes membership changes and leadership transfers.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Serializes the addition of shards.
    pub(crate) adding: tokio::sync::Mutex<()>,
    /// Whether the proposer should trigger a snapshot.
    pub(crate) snapshot_wanted: AtomicBool,
    /// The node's table owns them.
    pub(crate) endpoints: Mutex<BTreeMap<u32, Weak<Endpoint>>>,
    /// The host's entries that wait to be proposed, in order. Those of one item share a log entry.
    pub(crate) written: Mutex<Vec<Vec<HostEntry>>>,
    raft: OnceLock<Raft>,
}

impl Group {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self {
            id: replica.id,
            replica,
            turn: tokio::sync::Mutex::new(()),
            changing: tokio::sync::Mutex::new(()),
            adding: tokio::sync::Mutex::new(()),
            snapshot_wanted: AtomicBool::new(false),
            endpoints: Mutex::default(),
            written: Mutex::default(),
            raft: OnceLock::new(),
        }
    }

    /// One endpoint per shard, or one for the group if its host applies the log.
    pub(crate) fn endpoints(&self) -> Vec<Arc<Endpoint>> {
        self.endpoints
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// The openraft handle, once started.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft.get()
    }

    pub(crate) fn set_raft(&self, raft: Raft) {
        // Set only once, under the group's lock.
        drop(self.raft.set(raft));
        self.replica.timing.end_silence(Instant::now());
        self.replica.runs.store(true, Ordering::SeqCst);
    }

    /// Whether the replica may have lost entries that it acknowledged.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.replica.promised_log_end().is_some()
    }

    /// Whether this node is the leader and has no commands or membership change in progress.
    pub(crate) fn can_quiesce(&self) -> bool {
        self.replica.is_bound()
            && self.replica.leads_others()
            && self.endpoints().iter().all(|it| it.is_idle())
            && self.replica.members.lock().voter_sets().len() == 1
            && self.changing.try_lock().is_ok()
    }
}

/// An entry encoded by the host.
pub(crate) struct HostEntry {
    pub(crate) shard: u32,
    pub(crate) endpoint: Weak<Endpoint>,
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
    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.puts.lock().sequencer.queued() == 0
    }
}
