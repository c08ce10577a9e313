//! An open group with a local replica.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::entries::{InFlight, Pace, PacedEntry};
use crate::groups::puts::Puts;
use crate::groups::queue::CommandQueue;
use crate::raft::{Raft, Replica};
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

/// Ties a local replica to its openraft handle and proposal queues.
pub(crate) struct Group {
    pub(crate) id: u32,
    pub(crate) replica: Arc<Replica>,
    pub(crate) queue: CommandQueue,
    /// Keeps forwarded entries in arrival order.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// Serializes membership changes and leadership transfers.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Host entries waiting to be proposed.
    pub(crate) written: Mutex<Vec<HostEntry>>,
    pub(crate) puts: Mutex<Puts>,
    /// Lock order: after the pacer.
    pub(crate) pace: Mutex<Pace>,
    /// The commands that the host last reported for its next entry.
    pub(crate) host_commands: AtomicUsize,
    /// Whether the batching rule has released the queued puts.
    pub(crate) are_puts_due: AtomicBool,
    /// Whether the proposer should trigger a snapshot.
    pub(crate) snapshot_wanted: AtomicBool,
    raft: OnceLock<Raft>,
}

impl Group {
    /// Creates a group that queues commands until openraft starts.
    pub(crate) fn new(
        replica: Arc<Replica>,
        flight: Arc<InFlight>,
        injected_bugs: InjectedBugs,
    ) -> Self {
        Self {
            id: replica.id,
            queue: CommandQueue::new(replica.id, replica.stamper.clone(), flight),
            replica,
            turn: tokio::sync::Mutex::new(()),
            changing: tokio::sync::Mutex::new(()),
            written: Mutex::default(),
            puts: Mutex::new(Puts::new(injected_bugs)),
            pace: Mutex::default(),
            host_commands: AtomicUsize::new(0),
            are_puts_due: AtomicBool::new(false),
            snapshot_wanted: AtomicBool::new(false),
            raft: OnceLock::new(),
        }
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

    /// Whether commands bypass this replica because it is still opening. A native shard can take
    /// seconds to load, and its results come from the leader anyway.
    pub(crate) fn is_bypassed(&self) -> bool {
        let replica = &self.replica;
        self.raft().is_none()
            && replica.shard.is_some()
            && !replica.other_members_stored().is_empty()
    }

    /// Whether the replica may have lost entries that it acknowledged.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.replica.promised_log_end().is_some()
    }

    /// Whether this node is the leader and has no commands or membership change in progress.
    pub(crate) fn can_quiesce(&self) -> bool {
        self.replica.is_bound()
            && self.replica.leads_others()
            && self.queue.is_empty()
            && self.puts.lock().sequencer.queued() == 0
            && self.replica.members.lock().voter_sets().len() == 1
            && self.changing.try_lock().is_ok()
    }
}
