//! The in-memory index of the log.

mod batch;
mod committed;
mod entry_table;
mod group;
mod space;
mod sync_policy;

use std::time::Instant;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::error::JournalError;
use crate::format::{Record, RecordKind, RecordPointer, SnapshotInfo, SnapshotName};

use batch::Moved;
pub(crate) use batch::{Batch, BatchQueue};
pub(crate) use committed::CommittedMarks;
pub(crate) use entry_table::EntryTable;
pub use group::GroupState;
pub(crate) use group::{Group, Stored};
pub(crate) use space::SpaceTracker;
pub(crate) use sync_policy::SyncPolicy;

/// Maximum size of a record's content.
const RECORD_BYTES_MAX: usize = 256 * 1024 * 1024;

/// State that outlives the removal of a group.
#[derive(Debug, Default)]
pub(crate) struct RemovedGroup {
    pub generation: u64,
    /// The highest snapshot number allocated.
    pub snapshots: u64,
}

/// All in-memory state of the journal, guarded by one lock.
///
/// Each change updates the index and appends its record to the open batch in the same step. The
/// order of records therefore matches the order of changes across all groups.
pub(crate) struct LogIndex {
    pub groups: FxHashMap<u32, Group>,
    /// Groups removed since opening, tracked to reject writes through stale handles.
    pub removed: FxHashMap<u32, RemovedGroup>,
    pub identity: Option<Stored<Bytes>>,
    pub batches: BatchQueue,
    pub cached_bytes: u64,
    /// Groups with released entries that cannot be evicted until they are written.
    pub eviction_pending: Vec<u32>,
    /// Whether entries may have been dropped since the last erasure began.
    pub needs_erasure: bool,
    pub failure: Option<JournalError>,
    pub closing: bool,
    pub parked: Parked,
}

/// Whether the writer thread is asleep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parked {
    /// Running.
    No,
    /// Asleep until this time.
    Until(Instant),
    /// Asleep indefinitely.
    UntilWoken,
}

impl LogIndex {
    /// Builds the index from recovered state.
    pub(crate) fn restored(
        groups: FxHashMap<u32, Group>,
        identity: Option<Stored<Bytes>>,
        batches: BatchQueue,
    ) -> LogIndex {
        let entries = groups.values().map(|group| &group.entries);
        LogIndex {
            cached_bytes: entries.map(EntryTable::cached_bytes).sum(),
            groups,
            removed: FxHashMap::default(),
            identity,
            batches,
            eviction_pending: Vec::new(),
            needs_erasure: true,
            failure: None,
            closing: false,
            parked: Parked::No,
        }
    }

    /// Fails if the journal has failed or is closing.
    pub(crate) fn check_open(&self) -> Result<(), JournalError> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None if self.closing => Err(JournalError::Closed),
            None => Ok(()),
        }
    }

    /// The number of times the group has been removed since the journal was opened.
    pub(crate) fn generation(&self, group: u32) -> u64 {
        self.removed
            .get(&group)
            .map_or(0, |removed| removed.generation)
    }

    /// Like `check_open`, but also fails if this generation of the group was removed.
    pub(crate) fn check_group(&self, group: u32, generation: u64) -> Result<(), JournalError> {
        self.check_open()?;
        if self.generation(group) == generation {
            Ok(())
        } else {
            Err(JournalError::Closed)
        }
    }

    pub(crate) fn state(&self, group: u32) -> GroupState {
        let Some(known) = self.groups.get(&group) else {
            return GroupState::default();
        };
        GroupState {
            vote: known.vote.as_ref().map(|mark| mark.value.clone()),
            committed: self.batches.committed.get(group),
            descriptor: known.descriptor.as_ref().map(|mark| mark.value.clone()),
            purged: known.purged.as_ref().map(|mark| mark.value.clone()),
            first_index: known.first_index(),
            next_index: known.next_index(),
            snapshot: known.snapshot.as_ref().map(|mark| mark.value.clone()),
        }
    }

    pub(crate) fn append(
        &mut self,
        group: u32,
        first_index: u64,
        entries: Vec<Bytes>,
    ) -> Result<(), JournalError> {
        let known = self.groups.entry(group).or_default();
        let begins_anywhere = known.entries.is_empty() && known.purged.is_none();
        let purged = known
            .purged
            .as_ref()
            .is_some_and(|mark| first_index <= mark.value.0);
        let next_index = known.next_index();
        if purged || (first_index > next_index && !begins_anywhere) {
            return Err(JournalError::failed(format!(
                "entries from {first_index} on do not continue the log of group {group}, which \
                 ends before {next_index}"
            )));
        }
        for entry in &entries {
            check_length(entry.len())?;
        }
        if first_index < next_index && !entries.is_empty() {
            self.truncate_from(group, first_index);
        }
        let known = self.groups.entry(group).or_default();
        for (index, entry) in (first_index..).zip(entries) {
            let pointer = self
                .batches
                .push(RecordKind::Entry, group, index, &[&entry]);
            self.cached_bytes += entry.len() as u64;
            known.entries.push(index, pointer, entry);
        }
        Ok(())
    }

    pub(crate) fn truncate_from(&mut self, group: u32, index: u64) {
        let known = self.groups.entry(group).or_default();
        if known.entries.is_empty() || known.entries.end() <= index {
            return;
        }
        self.batches
            .push_dead(RecordKind::Truncate, group, index, &[]);
        self.needs_erasure = true;
        let cached_before = known.entries.cached_bytes();
        while let Some(pointer) = known.entries.pop_back_from(index) {
            self.batches.space.release(pointer);
        }
        self.cached_bytes -= cached_before - known.entries.cached_bytes();
        known.released_end = known.released_end.min(index);
    }

    pub(crate) fn purge(
        &mut self,
        group: u32,
        up_to: u64,
        log_id: Bytes,
    ) -> Result<(), JournalError> {
        check_length(log_id.len())?;
        let known = self.groups.entry(group).or_default();
        if known
            .purged
            .as_ref()
            .is_some_and(|mark| mark.value.0 >= up_to)
        {
            return Ok(());
        }
        let pointer = self
            .batches
            .push(RecordKind::Purge, group, up_to, &[&log_id]);
        self.needs_erasure = true;
        let mark = Stored {
            value: (up_to, log_id),
            pointer,
        };
        if let Some(old) = known.purged.replace(mark) {
            self.batches.space.release(old.pointer);
        }
        let cached_before = known.entries.cached_bytes();
        while let Some(pointer) = known.entries.pop_front_to(up_to) {
            self.batches.space.release(pointer);
        }
        self.cached_bytes -= cached_before - known.entries.cached_bytes();
        Ok(())
    }

    pub(crate) fn save_vote(&mut self, group: u32, vote: Bytes) -> Result<(), JournalError> {
        check_length(vote.len())?;
        let pointer = self.batches.push(RecordKind::Vote, group, 0, &[&vote]);
        let known = self.groups.entry(group).or_default();
        if let Some(old) = known.vote.replace(Stored {
            value: vote,
            pointer,
        }) {
            self.batches.space.release(old.pointer);
        }
        Ok(())
    }

    pub(crate) fn save_descriptor(
        &mut self,
        group: u32,
        descriptor: Bytes,
    ) -> Result<(), JournalError> {
        check_length(descriptor.len())?;
        let pointer = self
            .batches
            .push(RecordKind::Descriptor, group, 0, &[&descriptor]);
        let known = self.groups.entry(group).or_default();
        if let Some(old) = known.descriptor.replace(Stored {
            value: descriptor,
            pointer,
        }) {
            self.batches.space.release(old.pointer);
        }
        Ok(())
    }

    pub(crate) fn save_committed(&mut self, group: u32, committed: Bytes) {
        self.groups.entry(group).or_default();
        self.batches.committed.set(group, committed);
    }

    pub(crate) fn save_identity(&mut self, identity: Bytes) -> Result<(), JournalError> {
        check_length(identity.len())?;
        let pointer = self.batches.push(RecordKind::Identity, 0, 0, &[&identity]);
        if let Some(old) = self.identity.replace(Stored {
            value: identity,
            pointer,
        }) {
            self.batches.space.release(old.pointer);
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, group: u32) {
        self.batches.push_dead(RecordKind::Removed, group, 0, &[]);
        self.needs_erasure = true;
        let removed = self.removed.entry(group).or_default();
        removed.generation += 1;
        self.batches
            .committed
            .forget(group, &mut self.batches.space);
        let Some(known) = self.groups.remove(&group) else {
            return;
        };
        let current = known.snapshot.as_ref().map_or(0, |mark| mark.value.number);
        removed.snapshots = removed.snapshots.max(known.begun_snapshot).max(current);
        for pointer in known.pointers() {
            self.batches.space.release(pointer);
        }
        self.cached_bytes -= known.entries.cached_bytes();
        if let Some(snapshot) = known.snapshot {
            self.batches.delete_with(group, &snapshot.value);
        }
    }

    /// Atomically removes the group and saves `vote` for its next generation.
    pub(crate) fn remove_keeping_vote(
        &mut self,
        group: u32,
        vote: Bytes,
    ) -> Result<(), JournalError> {
        check_length(vote.len())?;
        self.batches.reserve_records(2);
        self.remove(group);
        self.save_vote(group, vote)
    }

    /// The name and size of each file of the current snapshots.
    pub(crate) fn snapshots(&self) -> Vec<(SnapshotName, u64)> {
        let groups = self.groups.iter();
        let files =
            groups.filter_map(|(&group, it)| Some(it.snapshot.as_ref()?.value.files(group)));
        files.flatten().collect()
    }

    /// Allocates a name for a new snapshot.
    pub(crate) fn begin_snapshot(&mut self, group: u32) -> SnapshotName {
        // Do not reuse a removed generation's numbers: its files may still await deletion.
        let removed = self.removed.get(&group).map_or(0, |it| it.snapshots);
        let known = self.groups.entry(group).or_default();
        let current = known.snapshot.as_ref().map_or(0, |mark| mark.value.number);
        known.begun_snapshot = known.begun_snapshot.max(current).max(removed) + 1;
        SnapshotName {
            group,
            number: known.begun_snapshot,
        }
    }

    /// Makes `snapshot` current, regardless of the order in which snapshots were started. An
    /// incremental snapshot must be based on the current one.
    pub(crate) fn save_snapshot(
        &mut self,
        group: u32,
        snapshot: SnapshotInfo,
    ) -> Result<(), JournalError> {
        check_length(snapshot.meta.len())?;
        let number = snapshot.number;
        let known = self.groups.entry(group).or_default();
        let current_layers = || known.snapshot.iter().flat_map(|mark| mark.value.layers());
        let is_layer = !snapshot.below.is_empty();
        if is_layer && !current_layers().eq(snapshot.below.iter().copied()) {
            return Err(JournalError::failed(
                "the base of an incremental snapshot is no longer current",
            ));
        }
        let (kind, content) = snapshot.encode();
        let pointer = self.batches.push(kind, group, number, &[&content]);
        if let Some(old) = known.snapshot.replace(Stored {
            value: snapshot,
            pointer,
        }) {
            self.batches.space.release(old.pointer);
            if !is_layer {
                self.batches.delete_with(group, &old.value);
            }
        }
        Ok(())
    }

    /// Evicts the group's cached entries below `end`, as soon as they are written.
    pub(crate) fn release(&mut self, group: u32, end: u64) {
        let written = self.batches.written;
        let Some(known) = self.groups.get_mut(&group) else {
            return;
        };
        known.released_end = known.released_end.max(end.min(known.entries.end()));
        let cached_before = known.entries.cached_bytes();
        let some_stay = known.entries.evict(known.released_end, written);
        self.cached_bytes -= cached_before - known.entries.cached_bytes();
        if some_stay && !known.eviction_pending {
            known.eviction_pending = true;
            self.eviction_pending.push(group);
        }
    }

    /// Evicts entries that were released before they were written.
    pub(crate) fn release_written(&mut self) {
        for group in std::mem::take(&mut self.eviction_pending) {
            if let Some(known) = self.groups.get_mut(&group) {
                known.eviction_pending = false;
                let end = known.released_end;
                self.release(group, end);
            }
        }
    }

    /// Evicts written entries, even unreleased ones, until the cache is at most half of
    /// `bytes_max`.
    pub(crate) fn shrink_cache(&mut self, bytes_max: u64) {
        let written = self.batches.written;
        for known in self.groups.values_mut() {
            if self.cached_bytes <= bytes_max / 2 {
                return;
            }
            let cached_before = known.entries.cached_bytes();
            known.entries.evict(u64::MAX, written);
            self.cached_bytes -= cached_before - known.entries.cached_bytes();
        }
    }

    /// Copies a record into the open batch if `pointer` is still its live copy.
    pub(crate) fn rewrite(&mut self, record: &Record<'_>, pointer: RecordPointer) {
        let group = record.group;
        if record.kind == RecordKind::Committed {
            if self.batches.committed.pointer(group) == Some(pointer) {
                self.batches.committed.rewrite(group);
            }
            return;
        }
        if self.current_pointer(record) != Some(pointer) {
            return;
        }
        if record.kind == RecordKind::Entry {
            self.batches
                .push_moved(group, record.number, record.content, pointer);
            return;
        }
        let new = self
            .batches
            .push(record.kind, group, record.number, &[record.content]);
        self.batches.space.release(pointer);
        if record.kind == RecordKind::Identity {
            if let Some(mark) = &mut self.identity {
                mark.pointer = new;
            }
            return;
        }
        let Some(known) = self.groups.get_mut(&group) else {
            return;
        };
        match record.kind {
            RecordKind::Vote => relocate(&mut known.vote, new),
            RecordKind::Descriptor => relocate(&mut known.descriptor, new),
            RecordKind::Purge => relocate(&mut known.purged, new),
            RecordKind::Snapshot | RecordKind::Layer => relocate(&mut known.snapshot, new),
            RecordKind::Entry
            | RecordKind::Truncate
            | RecordKind::Removed
            | RecordKind::Committed
            | RecordKind::Identity => {}
        }
    }

    /// Redirects the index to rewritten entries once their batch is in the store.
    pub(crate) fn finish_moves(&mut self, moved: &[Moved]) {
        self.batches.mark_moved(moved.len());
        for moved in moved {
            let entries = self
                .groups
                .get_mut(&moved.group)
                .map(|known| &mut known.entries);
            let stays = entries.filter(|entries| entries.pointer(moved.index) == Some(moved.from));
            if let Some(entries) = stays {
                entries.relocate(moved.index, moved.to);
                self.batches.space.release(moved.from);
            } else {
                self.batches.space.release(moved.to);
            }
        }
    }

    /// The live record for the same entry or value as `record`.
    fn current_pointer(&self, record: &Record<'_>) -> Option<RecordPointer> {
        if record.kind == RecordKind::Identity {
            return self.identity.as_ref().map(|mark| mark.pointer);
        }
        let known = self.groups.get(&record.group)?;
        match record.kind {
            RecordKind::Entry => known.entries.pointer(record.number),
            RecordKind::Vote => known.vote.as_ref().map(|mark| mark.pointer),
            RecordKind::Descriptor => known.descriptor.as_ref().map(|mark| mark.pointer),
            RecordKind::Purge => known.purged.as_ref().map(|mark| mark.pointer),
            RecordKind::Snapshot | RecordKind::Layer => {
                known.snapshot.as_ref().map(|mark| mark.pointer)
            }
            RecordKind::Committed => self.batches.committed.pointer(record.group),
            RecordKind::Truncate | RecordKind::Removed | RecordKind::Identity => None,
        }
    }
}

fn relocate<T>(mark: &mut Option<Stored<T>>, pointer: RecordPointer) {
    if let Some(mark) = mark {
        mark.pointer = pointer;
    }
}

fn check_length(bytes: usize) -> Result<(), JournalError> {
    if bytes > RECORD_BYTES_MAX {
        let what = format!("a record of {bytes} bytes exceeds the limit of {RECORD_BYTES_MAX}");
        return Err(JournalError::failed(what));
    }
    Ok(())
}
