//! Space accounting for garbage collection.

use std::collections::VecDeque;

use crate::format::{RecordPointer, Retired, chunk_count};

#[derive(Clone, Copy, Debug, Default)]
struct BatchUsage {
    bytes: u32,
    live_bytes: u32,
    live_records: u32,
}

/// Tracks the live records of each batch and decides which batches can be deleted.
///
/// Batches are retired strictly oldest first, so a record never disappears while an older record
/// that it overrides still exists.
#[derive(Debug)]
pub(crate) struct SpaceTracker {
    first: u64,
    batches: VecDeque<BatchUsage>,
    bytes: u64,
    live_bytes: u64,
    retired: VecDeque<Retired>,
}

impl SpaceTracker {
    /// `first` is the oldest batch still needed.
    pub(crate) fn new(first: u64) -> SpaceTracker {
        SpaceTracker {
            first,
            batches: VecDeque::new(),
            bytes: 0,
            live_bytes: 0,
            retired: VecDeque::new(),
        }
    }

    fn at(&mut self, batch: u64) -> &mut BatchUsage {
        let position = (batch - self.first) as usize;
        while self.batches.len() <= position {
            self.batches.push_back(BatchUsage::default());
        }
        &mut self.batches[position]
    }

    /// Marks a record as live.
    pub(crate) fn add(&mut self, pointer: RecordPointer) {
        let bytes = pointer.record_bytes();
        let batch = self.at(pointer.batch);
        batch.live_bytes += bytes as u32;
        batch.live_records += 1;
        self.live_bytes += bytes;
    }

    /// Marks a record as dead.
    pub(crate) fn release(&mut self, pointer: RecordPointer) {
        let bytes = pointer.record_bytes();
        let batch = self.at(pointer.batch);
        batch.live_bytes -= bytes as u32;
        batch.live_records -= 1;
        self.live_bytes -= bytes;
    }

    /// Records the final size of a batch.
    pub(crate) fn seal(&mut self, batch: u64, bytes: usize) {
        self.at(batch).bytes = bytes as u32;
        self.bytes += bytes as u64;
    }

    /// Retires the leading batches below `limit` that have no live records. Returns the oldest
    /// remaining batch.
    pub(crate) fn retire(&mut self, limit: u64) -> u64 {
        while let Some(oldest) = self.batches.front() {
            if self.first >= limit || oldest.live_records > 0 {
                break;
            }
            self.bytes -= u64::from(oldest.bytes);
            let chunks = chunk_count(u64::from(oldest.bytes));
            self.retired.push_back(Retired {
                batch: self.first,
                chunks,
            });
            self.batches.pop_front();
            self.first += 1;
        }
        self.first
    }

    /// Queues the removal of an already retired batch found during recovery.
    pub(crate) fn add_retired(&mut self, retired: Retired) {
        self.retired.push_back(retired);
    }

    /// Dequeues the oldest retired batch if it is below `limit`.
    pub(crate) fn take_retired(&mut self, limit: u64) -> Option<Retired> {
        if self.retired.front()?.batch >= limit {
            return None;
        }
        self.retired.pop_front()
    }

    /// Whether a retired batch below `limit` awaits removal.
    pub(crate) fn has_retired(&self, limit: u64) -> bool {
        self.retired
            .front()
            .is_some_and(|retired| retired.batch < limit)
    }

    /// The oldest batch that is not retired.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Total size of the dead records in batches that are not yet retired.
    pub(crate) fn dead_bytes(&self) -> u64 {
        // The open batch's live records are counted before its size is known.
        self.bytes.saturating_sub(self.live_bytes)
    }

    /// Total size of the batches that could be retired. Counting stops at `enough`.
    pub(crate) fn retirable_bytes(&self, limit: u64, enough: u64) -> u64 {
        let mut bytes = 0;
        let numbered = (self.first..limit).zip(&self.batches);
        for (_, batch) in numbered.take_while(|(_, batch)| batch.live_records == 0) {
            bytes += u64::from(batch.bytes);
            if bytes >= enough {
                break;
            }
        }
        bytes
    }

    /// The number and size of each batch up to `limit` that has live records, oldest first.
    pub(crate) fn oldest_live(&self, limit: u64) -> impl Iterator<Item = (u64, u64)> + '_ {
        (self.first..=limit)
            .zip(&self.batches)
            .filter(|(_, batch)| batch.live_records > 0)
            .map(|(number, batch)| (number, u64::from(batch.bytes)))
    }
}
