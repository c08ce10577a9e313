//! Preserves the per-key order of a node's commands across refusals and leader changes.
//!
//! The host retries refused commands in order. Commands it submitted before seeing the refusal must
//! not overtake them:
//! - Each entry names its predecessor from the same sender. If the predecessor is not that sender's
//!   last entry in the log, the leader strips the commands ([`LastEntries`]).
//! - When an entry is refused, so are all queued commands. New ones wait until nothing is in flight
//!   ([`Pipeline`]).
//! - Until the host acknowledges a refusal, commands on the same keys are refused too
//!   ([`PendingRefusals`]). Blocking all keys would livelock under steady load.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use crate::entries::entry_layout::{STORED_HEADER_BYTES, first_batch};
use crate::entries::frames::{ENTRY_HEADER_BYTES, RECORD_HASH_OFFSET, Record, Route, word};

/// Location of the predecessor's batch number (0 for none) in a proposal's reserved header space.
const FOLLOWS: Range<usize> = 8..16;

/// The batch number of the entry's predecessor from the same sender, or 0.
pub(crate) fn follows(stored: &[u8]) -> u64 {
    let mut follows = [0; 8];
    follows.copy_from_slice(&stored[FOLLOWS]);
    u64::from_le_bytes(follows)
}

/// Maximum number of senders tracked per log. The table is cleared when full.
const SENDERS_MAX: usize = 1024;

/// Tags a group id used in place of a missing key hash. Hashes have 27 bits.
const WITHOUT_HASH: u32 = 1 << 31;

/// The request numbers and keys needed to refuse a set of local commands.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    pub(crate) requests: Vec<u64>,
    /// Ordering keys, from [`key_of`].
    pub(crate) keys: Vec<u32>,
}

impl Calls {
    /// Adds a command.
    pub(crate) fn push(&mut self, record: &Record<'_>, hash: Option<u32>) {
        self.requests.push(record.request);
        self.keys.push(key_of(record, hash));
    }
}

/// A command's ordering key: its key hash, or its tagged group id if it has none.
pub(crate) fn key_of(record: &Record<'_>, hash: Option<u32>) -> u32 {
    let written = || word(record.bytes, RECORD_HASH_OFFSET);
    match (hash.unwrap_or_else(written), record.route) {
        (0, Route::Group(group)) => group | WITHOUT_HASH,
        (hash, _) => hash,
    }
}

/// Counts a group's in-flight entries.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    entries: AtomicUsize,
    /// Notified when an entry completes.
    pub(crate) settled: Notify,
}

impl InFlight {
    pub(crate) fn count(&self) -> usize {
        self.entries.load(Ordering::SeqCst)
    }

    pub(crate) fn add(&self) {
        self.entries.fetch_add(1, Ordering::SeqCst);
    }

    /// The caller must notify waiters.
    pub(crate) fn remove(&self) {
        self.entries.fetch_sub(1, Ordering::SeqCst);
    }
}

/// In-flight counts of closed groups. Forwarded entries outlive the group, and entries sent after a
/// reopen must not overtake them.
#[derive(Debug, Default)]
pub(crate) struct ClosedInFlight(Mutex<FxHashMap<u32, Arc<InFlight>>>);

impl ClosedInFlight {
    /// Saves the count when a group closes.
    pub(crate) fn keep(&self, group: u32, flight: &Arc<InFlight>) {
        let mut flights = self.0.lock();
        flights.retain(|_, flight| flight.count() > 0);
        if flight.count() > 0 {
            flights.insert(group, flight.clone());
        }
    }

    /// Restores the count when a group opens.
    pub(crate) fn take(&self, group: u32) -> Arc<InFlight> {
        self.0.lock().remove(&group).unwrap_or_default()
    }
}

/// Determines how a pipeline treats new commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// No entry was refused; commands are sent immediately.
    Open,
    /// Commands wait until the pipeline drains.
    Broken,
    /// Like `Broken`, with the id of the running timeout.
    Timed(u64),
    /// Draining timed out, or the entries predate a reopen; commands are refused.
    #[default]
    Stuck,
}

/// The chain of entries this node has sent to a group since it last had none in flight.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// The first batch number of the latest entry, or 0.
    last: u64,
    state: State,
    waits: u64,
}

impl Pipeline {
    /// Called when an entry is refused or its outcome is unknown.
    pub(crate) fn mark_broken(&mut self) {
        if self.state == State::Open {
            self.state = State::Broken;
        }
    }

    /// Whether new entries must wait.
    pub(crate) fn holds(&self, in_flight: usize) -> bool {
        self.state != State::Open && in_flight > 0
    }

    /// Returns a new timeout id if the pipeline is draining and has no timeout yet.
    pub(crate) fn time(&mut self, in_flight: usize) -> Option<u64> {
        if self.state != State::Broken || in_flight == 0 {
            return None;
        }
        self.waits += 1;
        self.state = State::Timed(self.waits);
        Some(self.waits)
    }

    /// Handles a timeout. Returns whether that drain is still unfinished.
    pub(crate) fn give_up(&mut self, wait: u64, in_flight: usize) -> bool {
        let lasts = self.state == State::Timed(wait) && in_flight > 0;
        if lasts {
            self.state = State::Stuck;
        }
        lasts
    }

    /// Whether commands are refused instead of queued.
    pub(crate) fn refuses(&self, in_flight: usize) -> bool {
        self.state == State::Stuck && in_flight > 0
    }

    /// Appends an entry to the chain and writes its predecessor into it.
    pub(crate) fn add(&mut self, stored: &mut [u8], in_flight: usize) {
        if in_flight == 0 {
            (self.last, self.state) = (0, State::Open);
        }
        stored[FOLLOWS].copy_from_slice(&self.last.to_le_bytes());
        let batch = first_batch(&stored[STORED_HEADER_BYTES..]);
        self.last = batch.map_or(0, |batch| batch.number);
    }
}

/// The incarnation and first batch number of each sender's last entry in the log. An untracked
/// entry is treated as missing.
#[derive(Debug, Default)]
pub(crate) struct LastEntries(FxHashMap<u64, (u32, u64)>);

impl LastEntries {
    /// Records an append, or strips the entry's commands if its predecessor does not match.
    pub(crate) fn append(&mut self, stored: &mut Bytes) {
        let Some(batch) = first_batch(&stored[STORED_HEADER_BYTES..]) else {
            return;
        };
        // An entry with a storage header was already checked by a leader.
        let is_proposed = stored[0] == 0;
        let follows = follows(stored);
        let last = self.0.get(&batch.node);
        if is_proposed && follows != 0 && last != Some(&(batch.incarnation, follows)) {
            *stored = without_batches(stored);
            return;
        }
        if last.is_none() && self.0.len() >= SENDERS_MAX {
            self.0.clear();
        }
        let last = (batch.incarnation, batch.number);
        self.0.insert(batch.node, last);
    }

    /// Called when the log is truncated or replaced by a snapshot.
    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }
}

fn without_batches(stored: &[u8]) -> Bytes {
    let mut bytes = BytesMut::from(&stored[..STORED_HEADER_BYTES + ENTRY_HEADER_BYTES]);
    bytes[STORED_HEADER_BYTES + 4..][..4].fill(0);
    bytes.freeze()
}

/// Refusals that the host has not acknowledged.
#[derive(Debug, Default)]
pub(crate) struct PendingRefusals {
    /// The keys of each refusal, in event order.
    refusals: VecDeque<Vec<u32>>,
    keys: FxHashMap<u32, usize>,
}

impl PendingRefusals {
    pub(crate) fn add(&mut self, keys: Vec<u32>) {
        for key in &keys {
            *self.keys.entry(*key).or_default() += 1;
        }
        self.refusals.push_back(keys);
    }

    /// Acknowledges the oldest refusal.
    pub(crate) fn heard(&mut self) {
        for key in self.refusals.pop_front().unwrap_or_default() {
            if let Some(count) = self.keys.get_mut(&key) {
                *count -= 1;
                if *count == 0 {
                    self.keys.remove(&key);
                }
            }
        }
    }

    /// Whether a command on this key would overtake a refused one.
    pub(crate) fn has(&self, key: u32) -> bool {
        !self.keys.is_empty() && self.keys.contains_key(&key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entries::frames::{BATCH_HEADER_BYTES, ENTRY_VERSION};

    fn entry(number: u64, incarnation: u32) -> BytesMut {
        let batch = STORED_HEADER_BYTES + ENTRY_HEADER_BYTES;
        let mut bytes = BytesMut::zeroed(batch + BATCH_HEADER_BYTES);
        let mut put =
            |at: usize, value: u32| bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
        put(STORED_HEADER_BYTES, ENTRY_VERSION);
        put(STORED_HEADER_BYTES + 4, 1);
        put(batch, BATCH_HEADER_BYTES as u32);
        put(batch + 4, 7);
        put(batch + 12, incarnation);
        put(batch + 16, number as u32);
        bytes
    }

    fn appends(log: &mut LastEntries, entry: &BytesMut) -> bool {
        let mut stored = entry.clone().freeze();
        log.append(&mut stored);
        stored.len() > STORED_HEADER_BYTES + ENTRY_HEADER_BYTES
    }

    #[test]
    fn strips_entries_whose_predecessor_is_missing() {
        let mut pipeline = Pipeline::default();
        let mut entries: Vec<BytesMut> = (1..=4).map(|number| entry(number, 1)).collect();
        for (in_flight, entry) in entries.iter_mut().enumerate() {
            pipeline.add(entry, in_flight);
        }
        let mut log = LastEntries::default();
        assert!(appends(&mut log, &entries[0]));
        assert!(!appends(&mut log, &entries[2]));
        assert!(appends(&mut log, &entries[1]));
        assert!(
            appends(&mut log, &entries[2]),
            "once the one before is there"
        );
        log.forget();
        assert!(
            !appends(&mut log, &entries[3]),
            "what it follows may be gone"
        );

        let mut fresh = entry(5, 1);
        pipeline.add(&mut fresh, 0);
        assert!(appends(&mut log, &fresh));
        let mut restarted = entry(6, 2);
        pipeline.add(&mut restarted, 1);
        assert!(
            !appends(&mut log, &restarted),
            "that was another incarnation's"
        );
    }

    #[test]
    fn replicated_entries_are_appended_unchanged() {
        let mut pipeline = Pipeline::default();
        let (mut first, mut second) = (entry(1, 1), entry(2, 1));
        pipeline.add(&mut first, 0);
        pipeline.add(&mut second, 1);
        let mut log = LastEntries::default();
        second[0] = 1;
        assert!(appends(&mut log, &second));
        let mut third = entry(3, 1);
        pipeline.add(&mut third, 2);
        assert!(appends(&mut log, &third), "this replica leads now");
    }

    #[test]
    fn broken_pipeline_blocks_until_drained_or_timed_out() {
        let mut pipeline = Pipeline::default();
        assert!(pipeline.refuses(1), "of a former opening");
        pipeline.add(&mut entry(1, 1), 0);
        assert!(!pipeline.holds(3) && pipeline.time(3).is_none());
        pipeline.mark_broken();
        assert!(pipeline.holds(1) && !pipeline.holds(0) && !pipeline.refuses(1));
        let wait = pipeline.time(1).unwrap();
        assert!(pipeline.time(1).is_none(), "once");
        pipeline.mark_broken();
        assert!(
            pipeline.give_up(wait, 1)
                && pipeline.holds(1)
                && pipeline.refuses(1)
                && !pipeline.refuses(0)
        );

        pipeline.add(&mut entry(1, 1), 0);
        assert!(!pipeline.holds(1) && !pipeline.refuses(1));
        pipeline.mark_broken();
        let later = pipeline.time(1).unwrap();
        assert!(!pipeline.give_up(wait, 1), "that was the row before");
        assert!(!pipeline.give_up(later, 0) && pipeline.give_up(later, 1));
    }

    #[test]
    fn key_is_blocked_until_all_refusals_are_acknowledged() {
        let mut pending_refusals = PendingRefusals::default();
        pending_refusals.add(vec![5, 6, 5]);
        pending_refusals.add(vec![5]);
        pending_refusals.heard();
        assert!(pending_refusals.has(5) && !pending_refusals.has(6));
        pending_refusals.heard();
        pending_refusals.heard();
        assert!(!pending_refusals.has(5));
    }
}
