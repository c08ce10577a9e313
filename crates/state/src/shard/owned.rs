//! Point-in-time views and paginated scans of a shard's owned records.

use raft_kv_routing::HashRange;

use crate::table::{DamageFlag, OrderedIndex, Record, Scan, Unreadable, overlay};

use super::Shard;
use super::hook_queue::HookQueue;

/// A point-in-time scan of a shard's records in hash order.
#[derive(Clone, Debug)]
pub struct OwnedRecords {
    /// The exclusive end of the owned range.
    pub end: u32,
    /// The total number of owned keys.
    pub keys: u64,
    /// The shard's change counter.
    pub changes: u64,
    pub(super) scan: Scan,
    /// The tombstones to merge in. A record replaces the tombstone of its key.
    pub(super) deleted: Option<Scan>,
    pub(super) damage: DamageFlag,
    pub(super) hooks: HookQueue,
}

impl OwnedRecords {
    /// Passes records to `take` until it returns `true` or the scan budget for a page of `bytes` is
    /// spent. With tombstones, `bytes` alone ends a page. Returns the hash to resume from, or
    /// `None` at the end.
    pub fn page(
        &mut self,
        bytes: usize,
        take: impl FnMut(Record) -> bool,
    ) -> Result<Option<u32>, Unreadable> {
        let next = match &mut self.deleted {
            None => self.scan.page(bytes, take),
            Some(deleted) => merged_page(&mut self.scan, deleted, bytes, take),
        };
        self.damage.check(next)
    }
}

/// Reads records and tombstones up to the hash at which either has filled a page.
fn merged_page(
    scan: &mut Scan,
    deleted: &mut Scan,
    bytes: usize,
    mut take: impl FnMut(Record) -> bool,
) -> Option<u32> {
    let is_full = |sum: &mut usize, record: &Record| {
        *sum += size_of::<Record>() + record.key.len() + record.value.length();
        *sum >= bytes
    };
    let (mut records, mut sums) = (Vec::new(), (0, 0));
    let until = deleted.clone().page(bytes, |it| is_full(&mut sums.0, &it));
    let next = scan.page_below(until.unwrap_or(u32::MAX), bytes, |record| {
        let is_last = is_full(&mut sums.1, &record);
        records.push((record, false));
        is_last
    });
    let next = [next, until].into_iter().flatten().min();
    let mut tombstones = Vec::new();
    let is_within = |it: &&Record| next.is_none_or(|next| it.hash.hash < next);
    while let Some(tombstone) = deleted.current().filter(is_within) {
        tombstones.push(tombstone.clone());
        deleted.pass();
    }
    for record in overlay(tombstones, records.into_iter()) {
        take(record);
    }
    next
}

impl Shard {
    /// A view of the keys and indexes that no later write affects. Unlike a clone, it retains no
    /// sessions or other state, and shares no cache of deleted keys with this shard.
    #[must_use]
    pub fn pin(&self) -> Self {
        let mut table = self.table.clone();
        table.for_each_index(OrderedIndex::detach_gaps);
        Self {
            hasher: self.hasher,
            table,
            damage: self.damage.clone(),
            ..Self::new("", self.range)
        }
    }

    /// Reads a stored key's record as a scan does, expired or not.
    pub fn read(&self, key: &[u8]) -> Result<Option<Record>, Unreadable> {
        self.damage
            .check(self.table.read(self.hasher.hash(key), key))
    }

    /// Approximate memory of the keys that this view does not share with a newer state. Takes time
    /// in proportion to the result.
    #[must_use]
    pub fn bytes_retained(&self, newer: &Self) -> u64 {
        self.table.bytes_retained(&newer.table)
    }

    /// Starts a scan at hash `from`, or returns `None` if the shard does not own it. Skips keys
    /// that have expired at `now_ms`; pass 0 to include them. The shard may change during the scan.
    #[must_use]
    pub fn owned(&self, from: u32, now_ms: u64) -> Option<OwnedRecords> {
        Some(OwnedRecords {
            end: self.range.filter(|own| own.contains(from))?.end(),
            keys: self.tally().keys,
            changes: self.changes,
            scan: self.records(from, now_ms),
            deleted: None,
            hooks: self.hooks.clone(),
            damage: self.damage.clone(),
        })
    }

    pub(crate) fn records(&self, from: u32, now_ms: u64) -> Scan {
        let own = self
            .range
            .and_then(|own| HashRange::new(from.max(own.start()), own.end()).ok());
        self.table.unexpired(own, now_ms)
    }
}
