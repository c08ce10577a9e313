//! Builds a shard's ordered index, and reads pages of records in key order.

use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::small_bytes::SmallBytes;
use crate::table::{Direction, Record, Unreadable};

use super::Shard;

/// A page ends once its keys and values reach this size.
const LIST_BYTES_MAX: usize = 1024 * 1024;

/// A page ends after this many deleted, expired and foreign keys. Bounds the time on the event loop.
pub(crate) const LIST_SKIPPED_KEYS_MAX: usize = if cfg!(test) { 50 } else { 4096 };

/// Selects a page of records.
#[derive(Clone, Debug)]
pub struct ListQuery {
    /// The shard must own the first of these hashes.
    pub hashes: HashRange,
    /// The inclusive lower bound on the [ordered keys](crate::ordered_key).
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
    /// The hash below which all keys are in the ordered index, or `None` if there is no index. The
    /// index is complete at [`HASH_SPACE`].
    #[must_use]
    pub fn indexed_below(&self) -> Option<u32> {
        Some(self.table.ordered.as_ref()?.indexed_below)
    }

    /// Reads a page. Returns `None` if the shard does not own the first hash, or has no complete
    /// index.
    pub fn list(&self, query: &ListQuery) -> Result<Option<ListPage>, Unreadable> {
        let own = self.range.filter(|own| own.contains(query.hashes.start()));
        let index = self.table.ordered.as_ref();
        let Some((own, index)) = own.zip(index.filter(|it| it.indexed_below == HASH_SPACE)) else {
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
