//! An open group with a local replica.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::groups::endpoint::Endpoint;
use crate::raft::{Raft, Replica};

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
