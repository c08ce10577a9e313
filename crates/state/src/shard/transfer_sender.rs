//! The sender's steps of a range transfer: begin, copy, hand off, finish and abort.
//!
//! A split moves the upper part of the owned range, and a merge moves all of it. The sender serves
//! the range throughout the copy. The handoff only shrinks the owned range, so its cost is
//! independent of the number of keys.

use std::sync::Arc;

use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::encoding::put_varint;
use crate::entry::{Certificate, Transfer};
use crate::guards::{Guard, is_enabled};
use crate::sessions::HandoffSize;
use crate::table::{MergedScan, Unreadable};

use super::keys::TOMBSTONES_MAX;
use super::{Rejection, Reply, Shard, Status, TransferOutcome};

/// Default key limit of a copy batch, which the receiver applies without yielding.
const COPY_BATCH_KEYS: u64 = 512;

/// Large copy batches may hold one key for each this many requested bytes.
const COPIED_KEY_BYTES: u64 = 128;

/// A large sender holds one tombstone for this many keys, since its copy takes longer too.
const KEYS_PER_TOMBSTONE: u64 = 4;

/// A batch of keys for the receiver of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyBatch {
    /// The payload for [`Step::Install`](crate::Step::Install).
    pub keys: Vec<u8>,
    /// The number of keys, including tombstones and segments of ids.
    pub count: u64,
    /// The position to resume from, or `None` at the end of the pass. It is a hash, or the number
    /// of a segment of ids plus [`HASH_SPACE`].
    pub next: Option<u32>,
    /// The shard's change counter. The next pass requests the versions after the counter in this
    /// pass's first batch.
    pub changes: u64,
}

impl Shard {
    /// Copies the keys and tombstones of the transfer's range with a version above `after`, and
    /// then its ids. Starts at [position](CopyBatch::next) `from`. Returns `None` if this shard is
    /// not sending that transfer.
    ///
    /// A batch holds about `bytes`, or less if matches are sparse. Keys with the same hash are
    /// never split across batches.
    pub fn copy(
        &self,
        transfer: u64,
        after: u64,
        from: u32,
        bytes: usize,
    ) -> Result<Option<CopyBatch>, Unreadable> {
        let range = match &self.status {
            Status::Copying {
                transfer: current, ..
            }
            | Status::HandedOff {
                transfer: current, ..
            } if current.number == transfer => current.range,
            _ => return Ok(None),
        };
        let up_to = |end| HashRange::new(from.max(range.start()), end).ok();
        let count_max = COPY_BATCH_KEYS.max(bytes as u64 / COPIED_KEY_BYTES);
        let (mut present, mut taken) = (Vec::new(), 0);
        let mut changed = self.table.changed(up_to(range.end()), after);
        let next = changed.page(bytes, |record| {
            taken += record.key.len() + record.value.length();
            present.push(record);
            taken >= bytes || present.len() as u64 >= count_max
        });
        let removed = self
            .tombstones
            .changed(up_to(next.unwrap_or(range.end())), after);
        let mut copied = CopyBatch {
            keys: Vec::new(),
            count: 0,
            next,
            changes: self.changes,
        };
        let mut latest = None;
        for (record, is_removed) in MergedScan::new(present.into_iter(), removed) {
            let hash = record.hash.hash;
            let is_full = copied.keys.len() >= bytes || copied.count >= count_max;
            if is_full && latest.is_some_and(|latest| latest != hash) {
                copied.next = Some(hash);
                break;
            }
            put_varint(&mut copied.keys, is_removed.into());
            record.put(&mut copied.keys);
            copied.count += 1;
            latest = Some(hash);
        }
        if copied.next.is_none() {
            let position = (after, from.saturating_sub(HASH_SPACE));
            let room = bytes.max(1).saturating_sub(copied.keys.len());
            let (count, next) = self.ids.copy(range, position, room, &mut copied.keys);
            copied.count += count;
            copied.next = next.map(|number| HASH_SPACE + number);
        }
        self.damage.check(Some(copied))
    }

    /// Estimates the size of the range's handoff certificate.
    #[must_use]
    pub fn handoff_size(&self, range: HashRange) -> HandoffSize {
        let mut size = self.sessions.handoff_size(range);
        size.bytes += self.hooks.bytes_within(range, self.hasher);
        size
    }

    pub(super) fn begin(&mut self, transfer: Transfer, is_large: bool) -> Reply {
        match &self.status {
            Status::Copying {
                transfer: current,
                since,
                ..
            }
            | Status::HandedOff {
                transfer: current,
                since,
                ..
            } if current.number == transfer.number => {
                return Reply::Begun { since: *since };
            }
            Status::Serving => {}
            _ => return self.reject_for_status(),
        }
        let Transfer { range, .. } = transfer;
        if !self
            .range
            .is_some_and(|own| own.start() <= range.start() && own.end() == range.end())
        {
            return Reply::Rejected(Rejection::Range);
        }
        // Every catch-up pass copies the last segment, so it should start empty.
        self.ids.seal();
        self.status = Status::Copying {
            transfer,
            since: self.changes,
            is_large,
        };
        Reply::Begun {
            since: self.changes,
        }
    }

    pub(super) fn hand_off(&mut self, number: u64, index: u64) -> Reply {
        let (transfer, since) = match &self.status {
            Status::HandedOff {
                transfer,
                certificate,
                ..
            } if transfer.number == number => {
                return Reply::HandedOff(Arc::clone(certificate));
            }
            Status::Copying {
                transfer, since, ..
            } if transfer.number == number => (*transfer, *since),
            _ => return self.reject_for_status(),
        };
        if self.has_transactions() && is_enabled(Guard::Drained) {
            return Reply::Rejected(Rejection::Transactions);
        }
        let certificate = Arc::new(Certificate {
            tally: self.table.tally(Some(transfer.range)),
            changes: self.changes,
            index,
            sessions: self.sessions.marks(),
            results: self.sessions.within(transfer.range),
            hooks: self.hooks.take(transfer.range, self.hasher),
            fence: self.sessions.fence(),
            ids: self.ids.hand_off(),
        });
        self.range = self
            .range
            .and_then(|own| own.split(transfer.range.start()))
            .map(|(kept, _)| kept);
        self.status = Status::HandedOff {
            transfer,
            since,
            certificate: Arc::clone(&certificate),
        };
        Reply::HandedOff(certificate)
    }

    pub(super) fn finish(&mut self, number: u64) -> Reply {
        let transfer = match &self.status {
            Status::HandedOff { transfer, .. } if transfer.number == number => *transfer,
            _ => return self.reject_for_status(),
        };
        self.drop_range(transfer.range);
        self.ids.truncate(transfer.range.start());
        self.status = match self.range {
            Some(_) => Status::Serving,
            None => Status::Drained { to: transfer.peer },
        };
        self.end(number, TransferOutcome::Completed)
    }

    /// The number of tombstones above which the transfer is aborted.
    pub(super) fn tombstones_max(&self) -> u64 {
        match self.status {
            Status::Copying { is_large: true, .. } => {
                TOMBSTONES_MAX.max(self.table.keys() / KEYS_PER_TOMBSTONE)
            }
            _ => TOMBSTONES_MAX,
        }
    }

    /// Aborts a transfer that has not been handed off.
    pub(super) fn abort_sending(&mut self) {
        if let Status::Copying { transfer, .. } = &self.status {
            let number = transfer.number;
            self.tombstones = Default::default();
            self.status = Status::Serving;
            self.end(number, TransferOutcome::Aborted);
        }
    }

    /// Drops the keys and tombstones of a range that was handed off, or whose transfer was aborted.
    pub(super) fn drop_range(&mut self, range: HashRange) {
        self.dirty = None;
        self.table.cut(range);
        self.tombstones = Default::default();
    }
}
