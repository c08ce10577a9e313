//! The log of one group: entries, vote, marks and snapshots.

mod handle;
mod snapshot_writer;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{Completion, JournalError};
use crate::format::{RecordPointer, SnapshotInfo};
use crate::index::{GroupState, Parked};
use crate::limits::UNWRITTEN_BYTES_MAX;
use crate::running::Running;
use crate::store::{OpenSnapshot, RecordReader};

use handle::GroupHandle;
pub use snapshot_writer::SnapshotFileWriter;

/// Attempts to read an entry that garbage collection keeps moving.
const READ_ATTEMPTS_MAX: usize = 8;

/// The log of one group. Cheap to clone.
///
/// A change is readable as soon as the call returns. Its completion runs on the writing thread once
/// the change and all earlier changes, of any group, are durable.
#[derive(Clone)]
pub struct GroupLog {
    handle: GroupHandle,
    /// Set if the vote is stored in a separate, longer-lived journal.
    vote: Option<GroupHandle>,
}

enum Found {
    Cached(Bytes),
    Stored(u64, RecordPointer),
}

impl Found {
    fn cached(self) -> Option<Bytes> {
        match self {
            Self::Cached(entry) => Some(entry),
            Self::Stored(..) => None,
        }
    }
}

impl GroupLog {
    pub(crate) fn new(running: Arc<Running>, group: u32) -> GroupLog {
        let handle = GroupHandle::current(running, group);
        GroupLog { handle, vote: None }
    }

    /// Returns this log with its vote stored in `other`, whose journal outlives this one.
    #[must_use]
    pub fn with_vote_in(self, other: &GroupLog) -> GroupLog {
        GroupLog {
            vote: Some(other.handle.clone()),
            ..self
        }
    }

    fn votes(&self) -> &GroupHandle {
        self.vote.as_ref().unwrap_or(&self.handle)
    }

    /// The group id.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.handle.group
    }

    /// The group's stored state.
    #[must_use]
    pub fn state(&self) -> GroupState {
        let state = self.handle.state();
        match &self.vote {
            Some(votes) => GroupState {
                vote: votes.state().vote,
                ..state
            },
            None => state,
        }
    }

    /// Reads the entries in `range`, up to `max_bytes` in total but at least one if any exists.
    /// Purged entries are skipped.
    pub fn entries(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<Bytes>, JournalError> {
        let found = self.find(range, max_bytes);
        if found.iter().all(|found| matches!(found, Found::Cached(_))) {
            return Ok(found.into_iter().filter_map(Found::cached).collect());
        }
        let read = self.handle.shared().with_store(|store| {
            let mut reader = RecordReader::new(store);
            let mut entries = Vec::with_capacity(found.len());
            for found in found {
                let entry = match found {
                    Found::Cached(entry) => Some(entry),
                    Found::Stored(index, pointer) => self.read(&mut reader, index, pointer)?,
                };
                let Some(entry) = entry else { break };
                entries.push(entry);
            }
            Ok(entries)
        });
        if let Err(error @ JournalError::Corrupted { .. }) = &read {
            self.handle.shared().fail(error);
        }
        read
    }

    /// Like [`GroupLog::entries`], but never reads the disk. `None` unless all entries are cached.
    #[must_use]
    pub fn cached_entries(&self, range: Range<u64>, max_bytes: usize) -> Option<Vec<Bytes>> {
        self.find(range, max_bytes)
            .into_iter()
            .map(Found::cached)
            .collect()
    }

    /// Whether the group should pause appends: the write backlog is over its limit and includes
    /// this group's entries. Other groups cannot prolong the pause once those entries are written.
    #[must_use]
    pub fn is_backlogged(&self) -> bool {
        let log_index = self.handle.shared().log_index.lock();
        let newest = || {
            let entries = &log_index.groups.get(&self.handle.group)?.entries;
            entries.pointer(entries.end().checked_sub(1)?)
        };
        log_index.batches.unwritten_bytes() >= UNWRITTEN_BYTES_MAX
            && newest().is_some_and(|pointer| pointer.batch > log_index.batches.written)
    }

    /// The newest entry.
    pub fn last_entry(&self) -> Result<Option<Bytes>, JournalError> {
        let next_index = self.state().next_index;
        let Some(index) = next_index.checked_sub(1) else {
            return Ok(None);
        };
        Ok(self.entries(index..next_index, 0)?.pop())
    }

    fn find(&self, range: Range<u64>, max_bytes: usize) -> Vec<Found> {
        let log_index = self.handle.shared().log_index.lock();
        let mut found = Vec::new();
        let Some(known) = log_index.groups.get(&self.handle.group) else {
            return found;
        };
        let mut bytes = 0;
        for index in range.start.max(known.entries.first())..range.end.min(known.entries.end()) {
            let Some(pointer) = known.entries.pointer(index) else {
                break;
            };
            bytes += pointer.bytes as usize;
            if bytes > max_bytes && !found.is_empty() {
                break;
            }
            found.push(match known.entries.cached(index) {
                Some(entry) => Found::Cached(entry.clone()),
                None => Found::Stored(index, pointer),
            });
        }
        found
    }

    /// Reads an entry from the store, retrying if garbage collection moved it. `None` if it was
    /// removed concurrently.
    fn read(
        &self,
        reader: &mut RecordReader<'_>,
        index: u64,
        pointer: RecordPointer,
    ) -> Result<Option<Bytes>, JournalError> {
        let mut pointer = pointer;
        for _ in 0..READ_ATTEMPTS_MAX {
            if let Some(entry) = reader.entry(self.handle.group, index, pointer)? {
                return Ok(Some(entry));
            }
            let log_index = self.handle.shared().log_index.lock();
            let Some(known) = log_index.groups.get(&self.handle.group) else {
                return Ok(None);
            };
            if let Some(entry) = known.entries.cached(index) {
                return Ok(Some(entry.clone()));
            }
            let Some(now) = known.entries.pointer(index) else {
                return Ok(None);
            };
            if now == pointer {
                break;
            }
            pointer = now;
        }
        let what = format!("entry {index} of group {} is missing", self.handle.group);
        Err(JournalError::corrupted(
            what,
            format!("batch {}", pointer.batch),
        ))
    }

    /// Appends entries at `first_index`, replacing any from that index on. The log may start at any
    /// index but must have no gaps.
    ///
    /// Returns whether the entries were accepted, which makes them readable. After a storage
    /// failure, the failure listeners have run before this returns.
    pub fn append(&self, first_index: u64, entries: Vec<Bytes>, done: Completion) -> bool {
        self.notify_if_rejected(self.handle.submit(done, |log_index| {
            log_index.append(self.handle.group, first_index, entries)
        }))
    }

    /// Like [`GroupLog::append`], but syncs even with buffered durability.
    pub fn append_synced(&self, first_index: u64, entries: Vec<Bytes>, done: Completion) -> bool {
        self.notify_if_rejected(self.handle.submit(done, |log_index| {
            log_index.append(self.handle.group, first_index, entries)?;
            log_index.batches.require_sync();
            Ok(())
        }))
    }

    /// A rejected append stops the group, and its callers need the cause. The thread that hit the
    /// failure may not have notified the listeners yet.
    fn notify_if_rejected(&self, is_accepted: bool) -> bool {
        if !is_accepted {
            self.handle.shared().notify_listeners();
        }
        is_accepted
    }

    /// Drops the entries after `last_index`, or all.
    pub fn truncate_after(&self, last_index: Option<u64>, done: Completion) {
        let index = last_index.map_or(0, |last| last + 1);
        self.handle.submit(done, |log_index| {
            log_index.truncate_from(self.handle.group, index);
            Ok(())
        });
    }

    /// Drops the entries up to and including `up_to`, which may exceed the last index. The log
    /// continues at `up_to + 1`.
    pub fn purge(&self, up_to: u64, log_id: Bytes, done: Completion) {
        self.handle.submit(done, |log_index| {
            log_index.purge(self.handle.group, up_to, log_id)
        });
    }

    /// Saves the vote.
    pub fn save_vote(&self, vote: Bytes, done: Completion) {
        self.votes().submit(done, |log_index| {
            log_index.save_vote(self.handle.group, vote)
        });
    }

    /// Saves the committed mark lazily: with the next batch, after an idle second, or on close.
    pub fn save_committed(&self, committed: Bytes) {
        let mut log_index = self.handle.shared().log_index.lock();
        if self.handle.check(&log_index).is_err() {
            return;
        }
        log_index.save_committed(self.handle.group, committed);
        if log_index.parked == Parked::UntilWoken {
            log_index.parked = Parked::No;
            drop(log_index);
            self.handle.shared().wake_writer();
        }
    }

    /// Saves the descriptor of the group.
    pub fn save_descriptor(&self, descriptor: Bytes, done: Completion) {
        self.handle.submit(done, |log_index| {
            log_index.save_descriptor(self.handle.group, descriptor)
        });
    }

    /// Atomically removes the group and saves `vote` for its next generation.
    pub fn remove_keeping_vote(&self, vote: Bytes, done: Completion) {
        self.remove_separate_log();
        self.votes().submit(done, |log_index| {
            log_index.remove_keeping_vote(self.handle.group, vote)
        });
    }

    /// Removes all of the group's data. This handle then rejects writes, and later calls to
    /// `Journal::group` return a new log.
    pub fn remove(&self, done: Completion) {
        self.remove_separate_log();
        self.votes().remove(done);
    }

    /// Removes the log's own data if the vote is stored in a separate journal.
    fn remove_separate_log(&self) {
        if self.vote.is_some() {
            self.handle.remove(Box::new(drop));
        }
    }

    /// Allows the entries up to and including `up_to` to be evicted from the cache.
    pub fn release(&self, up_to: u64) {
        let mut log_index = self.handle.shared().log_index.lock();
        if self.handle.is_current(&log_index) {
            log_index.release(self.handle.group, up_to.saturating_add(1));
        }
    }

    /// Total size of the entries in the log.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        let log_index = self.handle.shared().log_index.lock();
        log_index
            .groups
            .get(&self.handle.group)
            .map_or(0, |known| known.entries.bytes())
    }

    /// Total size of the entries after `index`. Linear in their number.
    #[must_use]
    pub fn bytes_after(&self, index: u64) -> u64 {
        let log_index = self.handle.shared().log_index.lock();
        log_index
            .groups
            .get(&self.handle.group)
            .map_or(0, |known| known.entries.bytes_after(index))
    }

    /// Whether the entries in `range` total more than `bytes`. Stops counting at that limit.
    #[must_use]
    pub fn has_more_than(&self, bytes: u64, range: Range<u64>) -> bool {
        let log_index = self.handle.shared().log_index.lock();
        let known = log_index.groups.get(&self.handle.group);
        known.is_some_and(|known| known.entries.has_more_than(bytes, range))
    }

    /// Whether writes are accepted: the journal is open and healthy, and the group was not removed.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let is_writable =
            |handle: &GroupHandle| handle.check(&handle.shared().log_index.lock()).is_ok();
        is_writable(&self.handle) && self.vote.as_ref().is_none_or(is_writable)
    }

    /// Starts a snapshot, which replaces the current one when it is finished.
    pub fn begin_snapshot(&self) -> Result<SnapshotFileWriter, JournalError> {
        let name = {
            let mut log_index = self.handle.shared().log_index.lock();
            self.handle.check(&log_index)?;
            log_index.begin_snapshot(self.handle.group)
        };
        SnapshotFileWriter::begin(self.handle.clone(), name)
    }

    /// Writes the missing index of a snapshot's top layer.
    pub fn write_index(&self, snapshot: &SnapshotInfo, index: &[u8]) {
        self.handle.write_index(snapshot.number, index);
    }

    /// Deletes the current snapshot's indexes, forcing a full read when the group is next opened.
    pub fn delete_index(&self) {
        if let Some(info) = self.state().snapshot {
            for (name, _) in info.files(self.handle.group) {
                self.handle.shared().snapshots.delete_index(name);
            }
        }
    }

    /// Opens the current snapshot.
    pub fn read_snapshot(&self) -> Result<Option<OpenSnapshot>, JournalError> {
        let mut current = self.state().snapshot;
        loop {
            let Some(info) = current else {
                return Ok(None);
            };
            let read = self
                .handle
                .shared()
                .snapshots
                .read(self.handle.group, info.clone());
            let now = self.state().snapshot;
            if now.as_ref().is_some_and(|now| now.number == info.number) {
                return read.map(Some);
            }
            // It was replaced meanwhile, and may have been deleted before this reader was registered.
            current = now;
        }
    }
}
