//! Builds a shard's indexes, and reads pages of records in their order.

use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::entry::IndexSet;
use crate::small_bytes::SmallBytes;
use crate::table::{Direction, OrderedIndex, Record, Unreadable};

use super::{ApplyResult, Effect, Shard};

/// A page ends once its keys and values reach this size.
const LIST_BYTES_MAX: usize = 1024 * 1024;

/// A page ends after this many deleted, expired and foreign keys. Bounds the time on the event loop.
pub(crate) const LIST_SKIPPED_KEYS_MAX: usize = if cfg!(test) { 50 } else { 4096 };

/// Selects a page of records.
#[derive(Clone, Debug)]
pub struct ListQuery {
    /// The number of a declared index, or 0 for key order.
    pub index: u32,
    /// The shard must own the first of these hashes.
    pub hashes: HashRange,
    /// The inclusive lower bound on the [ordered keys](crate::ordered_key), or an index's entries.
    pub lower: Vec<u8>,
    /// Their exclusive upper bound.
    pub upper: Vec<u8>,
    /// The order of the records.
    pub direction: Direction,
    /// Maximum records.
    pub limit: usize,
    /// Keys that have expired at this time are skipped.
    pub now_ms: u64,
}

/// Records in key order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPage {
    /// The exclusive end of the hashes that the page covers.
    pub end: u32,
    /// Each record with its ordered key.
    pub records: Vec<(SmallBytes, Record)>,
    /// If the page is incomplete, the bound that replaces the one at which it began. The page may
    /// be short or empty even then.
    pub resume: Option<Vec<u8>>,
}

impl Shard {
    /// Applies a step of building the declared indexes, or with `None` the index in key order.
    pub(super) fn index_step(
        &mut self,
        declared: Option<&IndexSet>,
        applied: &mut ApplyResult,
    ) -> Effect {
        applied.needs_snapshot |= match declared {
            Some(set) => self.table.index_next_values(set, self.hasher),
            None => self.table.index_next_keys(self.hasher),
        };
        Effect::Accepted
    }

    /// The hash below which all keys are in the ordered index, or `None` if there is no index. The
    /// index is complete at [`HASH_SPACE`].
    #[must_use]
    pub fn indexed_below(&self) -> Option<u32> {
        Some(self.table.ordered.as_ref()?.indexed_below)
    }

    /// The version of the definitions of the declared indexes, or 0 if there never were any.
    #[must_use]
    pub fn index_version(&self) -> u32 {
        let declared = self.table.declared.as_ref();
        declared.map_or(0, |it| it.definitions().version)
    }

    /// The number of each declared index, with the hash below which it is complete.
    pub fn declared_indexes(&self) -> impl Iterator<Item = (u32, u32)> {
        let declared = self.table.indexes().filter(|it| it.number > 0);
        declared.map(|it| (it.number, it.indexed_below))
    }

    pub(super) fn complete_index(&self, number: u32) -> Option<&OrderedIndex> {
        let mut indexes = self.table.indexes();
        indexes.find(|it| it.number == number && it.indexed_below == HASH_SPACE)
    }

    /// Reads a page. Returns `None` if the shard does not own the first hash, or has no complete
    /// index.
    pub fn list(&self, query: &ListQuery) -> Result<Option<ListPage>, Unreadable> {
        let own = self.range.filter(|own| own.contains(query.hashes.start()));
        let Some((own, index)) = own.zip(self.complete_index(query.index)) else {
            return Ok(None);
        };
        let hashes = query.hashes.start()..query.hashes.end().min(own.end());
        let mut page = ListPage {
            end: hashes.end,
            records: Vec::new(),
            resume: None,
        };
        let bounds = match query.direction {
            Direction::Ascending => (&query.lower[..], &query.upper[..]),
            Direction::Descending => (&query.upper[..], &query.lower[..]),
        };
        let (mut bytes, mut skipped) = (0, 0);
        index.scan(bounds, query.direction, |visit| {
            let wanted = visit.present.filter(|it| hashes.contains(&it.0.hash));
            let is_full = wanted.is_some() && page.records.len() >= query.limit;
            if is_full || bytes >= LIST_BYTES_MAX || skipped >= LIST_SKIPPED_KEYS_MAX {
                page.resume = Some(query.direction.before(visit.ordered));
                return false;
            }
            let record = wanted.and_then(|(hash, key)| self.table.read(hash, key));
            bytes += record
                .as_ref()
                .map_or(0, |it| it.key.len() + it.value.length());
            match record.filter(|record| !record.is_expired(query.now_ms)) {
                Some(record) => page.records.push((visit.ordered.clone(), record)),
                None => skipped += 1,
            }
            true
        });
        self.damage.check(Some(page))
    }
}
