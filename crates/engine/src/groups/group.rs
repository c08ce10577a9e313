//! One open group that has a member on this node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::entries::Flight;
use crate::groups::queue::CommandQueue;
use crate::raft::{Raft, Replica};

/// An entry that the host wrote.
pub(crate) struct Written {
    /// What the host knows it by.
    pub(crate) number: u64,
    /// Room for the stored header, then the entry.
    pub(crate) stored: BytesMut,
}

/// See the module.
pub(crate) struct Group {
    /// Its number.
    pub(crate) id: u32,
    /// The member here.
    pub(crate) replica: Arc<Replica>,
    /// Commands on their way to openraft.
    pub(crate) queue: CommandQueue,
    /// Entries that other nodes sent on are proposed one after the other, in their order.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// One change of the members at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Entries that the host wrote, on their way to openraft.
    pub(crate) written: Mutex<Vec<Written>>,
    /// Whether openraft is to be asked for a snapshot.
    pub(crate) snapshot_wanted: AtomicBool,
    raft: OnceLock<Raft>,
}

impl Group {
    /// A group that takes commands, but has no openraft yet to give them to.
    pub(crate) fn new(replica: Arc<Replica>, flight: Arc<Flight>) -> Self {
        Self {
            id: replica.id,
            queue: CommandQueue::new(replica.id, replica.stamper.clone(), flight),
            replica,
            turn: tokio::sync::Mutex::new(()),
            changing: tokio::sync::Mutex::new(()),
            written: Mutex::default(),
            snapshot_wanted: AtomicBool::new(false),
            raft: OnceLock::new(),
        }
    }

    /// The group's openraft, once it runs.
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.raft.get()
    }

    /// Gives the group its openraft.
    pub(crate) fn set_raft(&self, raft: Raft) {
        // A group is opened once, under the lock of its number.
        drop(self.raft.set(raft));
        self.replica.hearing.end_silence(Instant::now());
        self.replica.runs.store(true, Ordering::SeqCst);
    }

    /// Whether commands go to the other members, as the one here is still being opened: a shard may take seconds
    /// to be read, and its results come from the leader anyway.
    pub(crate) fn is_passed_by(&self) -> bool {
        let replica = &self.replica;
        self.raft().is_none()
            && replica.shard.is_some()
            && !replica.other_members_stored().is_empty()
    }

    /// Whether the member here may lack something that it acknowledged.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.replica.promised_log_end().is_some()
    }

    /// Whether this leader has nothing under way.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.replica.is_bound()
            && self.replica.beats()
            && self.queue.is_empty()
            && self.replica.members.lock().voter_sets().len() == 1
            && self.changing.try_lock().is_ok()
    }
}
