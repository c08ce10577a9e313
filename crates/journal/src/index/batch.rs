//! Group commit: collects records into batches for the writer.

use std::collections::VecDeque;

use super::committed::CommittedMarks;
use super::space::SpaceTracker;
use super::sync_policy::SyncPolicy;
use crate::error::Completion;
use crate::format::{
    RECORD_HEADER_BYTES, RecordKind, RecordPointer, SnapshotInfo, SnapshotName, encode_record,
};
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, SPARE_BUFFER_BYTES_MAX};

/// A larger batch, and the one after it, is not written inline: under heavy load the caller has
/// other work to do while the disk is busy.
const INLINE_BATCH_BYTES_MAX: usize = 4096;

/// Batch buffers kept for reuse.
const SPARE_BUFFERS_MAX: usize = 2;

/// An entry rewritten by garbage collection. Readers use the old copy, which keeps its batch alive,
/// until the new copy is in the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moved {
    pub group: u32,
    pub index: u64,
    pub from: RecordPointer,
    pub to: RecordPointer,
}

/// The records of one group commit, their completions, and the snapshot files that become obsolete
/// once it is durable.
#[derive(Default)]
pub(crate) struct Batch {
    pub number: u64,
    pub oldest_needed_batch: u64,
    pub bytes: Vec<u8>,
    pub records: u32,
    /// Whether the batch must be synced before its completions run.
    pub requires_sync: bool,
    pub completions: Vec<Completion>,
    pub obsolete: Vec<SnapshotName>,
    pub moved: Vec<Moved>,
}

impl Batch {
    fn push(
        &mut self,
        kind: RecordKind,
        group: u32,
        number: u64,
        parts: &[&[u8]],
    ) -> RecordPointer {
        let length = parts.iter().map(|part| part.len()).sum::<usize>();
        let pointer = RecordPointer {
            batch: self.number,
            offset: self.bytes.len() as u32,
            bytes: length as u32,
        };
        encode_record(&mut self.bytes, kind, group, number, parts);
        self.records += 1;
        self.requires_sync |= kind.requires_sync();
        pointer
    }

    fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.completions.is_empty() && self.obsolete.is_empty()
    }
}

/// The open batch and the sealed batches awaiting the writer.
///
/// Records are encoded on submission, under the index lock. Their pointers are therefore known
/// immediately, and no lookup is needed after the write.
pub(crate) struct BatchQueue {
    open: Batch,
    sealed: VecDeque<Batch>,
    spare: Vec<Vec<u8>>,
    pub space: SpaceTracker,
    pub committed: CommittedMarks,
    pub sync_policy: SyncPolicy,
    moving: usize,
    /// The last acknowledged batch.
    pub written: u64,
    written_bytes: usize,
    /// Batches below this one may be deleted, because a durable batch declares them unneeded.
    pub removable_below: u64,
    /// Garbage collection retires the batches below this one, however little of them is dead.
    pub erased_below: u64,
}

impl BatchQueue {
    /// `written` is the last batch in the store.
    pub(crate) fn new(
        written: u64,
        oldest_needed_batch: u64,
        space: SpaceTracker,
        committed: CommittedMarks,
    ) -> BatchQueue {
        BatchQueue {
            open: Batch {
                number: written + 1,
                ..Batch::default()
            },
            sealed: VecDeque::new(),
            spare: Vec::new(),
            space,
            committed,
            sync_policy: SyncPolicy::default(),
            moving: 0,
            written,
            written_bytes: 0,
            removable_below: oldest_needed_batch,
            erased_below: 0,
        }
    }

    /// Appends a record that stays live until it is released.
    pub(crate) fn push(
        &mut self,
        kind: RecordKind,
        group: u32,
        number: u64,
        parts: &[&[u8]],
    ) -> RecordPointer {
        let pointer = self.push_dead(kind, group, number, parts);
        self.space.add(pointer);
        pointer
    }

    /// Ensures that the next `records` records share a batch, making them atomic across a crash.
    /// Only the last of them may have content.
    pub(crate) fn reserve_records(&mut self, records: u32) {
        let bytes = self.open.bytes.len() + (records as usize - 1) * RECORD_HEADER_BYTES;
        if bytes >= BATCH_BYTES_MAX || self.open.records + records > BATCH_RECORDS_MAX {
            self.seal();
        }
    }

    /// Appends a tombstone: a record that matters only while older batches exist.
    pub(crate) fn push_dead(
        &mut self,
        kind: RecordKind,
        group: u32,
        number: u64,
        parts: &[&[u8]],
    ) -> RecordPointer {
        self.reserve_records(1);
        self.open.requires_sync |= self.sync_policy.requires_sync(group);
        self.open.push(kind, group, number, parts)
    }

    /// Forces a sync of the batch that holds the last record.
    pub(crate) fn require_sync(&mut self) {
        self.open.requires_sync = true;
    }

    /// Calls `done` once all records pushed so far are durable.
    pub(crate) fn complete_with(&mut self, done: Completion) {
        self.open.completions.push(done);
    }

    /// Deletes the snapshot's files once all records pushed so far are durable.
    pub(crate) fn delete_with(&mut self, group: u32, snapshot: &SnapshotInfo) {
        let names = snapshot.files(group).map(|(name, _)| name);
        self.open.obsolete.extend(names);
    }

    /// Rewrites an entry. The move takes effect when the batch is written.
    pub(crate) fn push_moved(
        &mut self,
        group: u32,
        index: u64,
        content: &[u8],
        from: RecordPointer,
    ) {
        let to = self.push(RecordKind::Entry, group, index, &[content]);
        self.open.moved.push(Moved {
            group,
            index,
            from,
            to,
        });
        self.moving += 1;
    }

    /// The number of entry moves in flight.
    pub(crate) fn moving(&self) -> usize {
        self.moving
    }

    /// Records that moves have completed or become unnecessary.
    pub(crate) fn mark_moved(&mut self, entries: usize) {
        self.moving -= entries;
    }

    /// Whether anything other than committed marks needs writing.
    pub(crate) fn has_work(&self) -> bool {
        !self.sealed.is_empty() || !self.open.is_empty()
    }

    /// Total size of the sealed batches.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        let bytes = self.sealed.iter().map(|batch| batch.bytes.len() as u64);
        bytes.sum()
    }

    /// Whether both the pending and the previous batch are small enough for an inline write.
    pub(crate) fn are_small(&self) -> bool {
        let bytes = self.open.bytes.len().max(self.written_bytes);
        self.sealed.is_empty() && bytes <= INLINE_BATCH_BYTES_MAX
    }

    /// Whether the pending batch must be synced.
    pub(crate) fn needs_sync(&self) -> bool {
        self.open.requires_sync || self.sync_policy.syncs_all()
    }

    pub(crate) fn open_number(&self) -> u64 {
        self.open.number
    }

    /// Seals the open batch, even if it is empty, and opens the next.
    pub(crate) fn seal(&mut self) {
        let open = &mut self.open;
        self.committed.write_dirty(&mut self.space, |group, value| {
            open.push(RecordKind::Committed, group, 0, &[value])
        });
        self.open.requires_sync |= self.sync_policy.syncs_all();
        let number = self.open.number;
        self.space.seal(number, self.open.bytes.len());
        // Computed now rather than at write time: a crash may keep this batch but lose the later
        // changes that kill more records.
        self.open.oldest_needed_batch = self.space.retire(number);
        let bytes = self.spare.pop().unwrap_or_default();
        let next = Batch {
            number: number + 1,
            bytes,
            ..Batch::default()
        };
        self.sealed
            .push_back(std::mem::replace(&mut self.open, next));
    }

    /// Dequeues the next batch to write, sealing the open one if necessary.
    pub(crate) fn take(&mut self) -> Option<Batch> {
        if self.sealed.is_empty() && !self.open.is_empty() {
            self.seal();
        }
        self.sealed.pop_front()
    }

    /// Records that a batch was written and recycles its buffer.
    pub(crate) fn mark_written(&mut self, number: u64, mut buffer: Vec<u8>) {
        self.written = number;
        self.written_bytes = buffer.len();
        if self.spare.len() < SPARE_BUFFERS_MAX && buffer.capacity() <= SPARE_BUFFER_BYTES_MAX {
            buffer.clear();
            self.spare.push(buffer);
        }
    }

    /// Discards all unwritten batches and returns their completions.
    pub(crate) fn abandon(&mut self) -> Vec<Completion> {
        let mut completions = Vec::new();
        for mut batch in std::mem::take(&mut self.sealed) {
            completions.append(&mut batch.completions);
        }
        completions.append(&mut self.open.completions);
        self.open.bytes.clear();
        self.open.obsolete.clear();
        completions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_does_not_retire_records_released_by_later_batches() {
        let mut batches = BatchQueue::new(0, 1, SpaceTracker::new(1), CommittedMarks::default());
        let pointer = batches.push(RecordKind::Entry, 1, 0, &[b"entry"]);
        batches.seal();
        batches.push(RecordKind::Vote, 1, 0, &[b"vote"]);
        batches.seal();
        batches.push(RecordKind::Purge, 1, 0, &[b"log id"]);
        batches.space.release(pointer);
        let oldest = std::iter::from_fn(|| batches.take())
            .map(|batch| (batch.number, batch.oldest_needed_batch));
        assert_eq!(oldest.collect::<Vec<_>>(), [(1, 1), (2, 1), (3, 2)]);
    }
}
