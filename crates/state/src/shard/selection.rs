//! Selects the keys of a shard that are counted, cleared or watched by prefix.

use std::ops::Range;

use raft_kv_routing::{HashRange, KeyHash};

use crate::limits::PREFETCH_KEYS;
use crate::small_bytes::SmallBytes;
use crate::table::{Direction, OrderedIndex, Record, Unreadable, ordered_key};

use super::Shard;
use super::listing::LIST_SKIPPED_KEYS_MAX;

/// A page ends once the records that it has read reach this size.
const SELECTED_BYTES_MAX: usize = 1024 * 1024;

/// Sorting keys by hash visits all of them for every page, so it suits only this many.
const SORTED_KEYS_MAX: usize = if cfg!(test) { 100 } else { 32 * 1024 };

/// A range of [ordered keys](crate::ordered_key).
#[derive(Clone, Debug)]
pub struct KeyBounds {
    /// The inclusive lower bound.
    pub lower: Vec<u8>,
    /// The exclusive upper bound.
    pub upper: Vec<u8>,
}

impl KeyBounds {
    /// Whether an encoded key lies within one of the ranges.
    #[must_use]
    pub fn any_contains(ranges: &[Self], key: &[u8]) -> bool {
        ordered_key(key)
            .is_some_and(|key| ranges.iter().any(|it| it.lower <= key && key < it.upper))
    }
}

/// Selects a page of keys.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The number of the declared index that `bounds` refer to, or 0 for key order.
    pub index: u32,
    /// The shard must own the first of these hashes.
    pub hashes: HashRange,
    /// With bounds, pages follow the key order. Without, they follow the hashes and need no index.
    pub bounds: Option<KeyBounds>,
    /// Approximate maximum keys. With 0, the page only says where the first key is.
    pub limit: usize,
    /// Counts the keys that exist at this time, instead of returning their records. Only those with
    /// a due alarm are returned, because it may hide an expiry.
    pub count_at_ms: Option<u64>,
}

/// A page of a [`Selection`].
#[derive(Clone, Debug, Default)]
pub struct SelectedKeys {
    /// The exclusive end of the selected hashes that the shard owns.
    pub end: u32,
    /// The keys that were counted instead of returned.
    pub counted: u64,
    /// Includes expired keys, unless the selection counts.
    pub records: Vec<Record>,
    /// Set if more keys may follow.
    pub rest: Option<RemainingKeys>,
    /// The size of the records that were read.
    bytes: usize,
}

/// Where the next page of a [`Selection`] starts.
#[derive(Clone, Debug)]
pub struct RemainingKeys {
    /// The hash of its first key, if known. Without bounds, the first hash that is left.
    pub hash: Option<u32>,
    /// Its lower bound. Empty without bounds.
    pub lower: Vec<u8>,
}

impl SelectedKeys {
    fn add(&mut self, record: Record, count_at_ms: Option<u64>) {
        match count_at_ms {
            Some(now_ms) if !record.is_due(now_ms) => self.counted += 1,
            Some(now_ms) if record.is_expired(now_ms) => {}
            _ => self.records.push(record),
        }
    }
}

/// A key that a scan of the index has found.
struct IndexedKey {
    ordered: SmallBytes,
    hash: KeyHash,
    key: SmallBytes,
}

impl Shard {
    /// Reads a page. Returns `None` if the shard does not own the first hash, or if there are bounds
    /// and it has no complete index.
    pub fn select(&self, selection: &Selection) -> Result<Option<SelectedKeys>, Unreadable> {
        let (start, end) = (selection.hashes.start(), selection.hashes.end());
        let own = self.range.filter(|own| own.contains(start));
        let hashes = own.and_then(|own| HashRange::new(start, end.min(own.end())).ok());
        let page = hashes.and_then(|hashes| match &selection.bounds {
            Some(bounds) => self.select_in_key_order(selection, hashes, bounds),
            None => Some(self.select_in_hash_order(selection, hashes)),
        });
        self.damage.check(page)
    }

    /// Reads about `bytes_max` of the records within bounds in hash order, expired ones included,
    /// and the hash to resume from. Returns `None` if the shard does not own `from`, or if its index
    /// cannot find them quickly.
    pub fn records_within(
        &self,
        from: u32,
        bounds: &KeyBounds,
        bytes_max: usize,
    ) -> Result<Option<(Vec<Record>, u32)>, Unreadable> {
        let own = self.range.filter(|own| own.contains(from));
        let found = own.and_then(|own| {
            let limits = (SORTED_KEYS_MAX, SORTED_KEYS_MAX);
            let mut keys = Vec::new();
            let add = |_: &SmallBytes, hash, key: &[u8]| {
                keys.push((hash, SmallBytes::from(key)));
                true
            };
            let rest = visit_keys(
                self.complete_index(0)?,
                from..own.end(),
                bounds,
                limits,
                add,
            );
            rest.is_none().then_some((keys, own.end()))
        });
        let page = found.map(|(mut keys, end): (Vec<(KeyHash, SmallBytes)>, u32)| {
            keys.sort_unstable_by_key(|(hash, _)| hash.hash);
            let (mut records, mut bytes) = (Vec::new(), 0);
            for same_hash in keys.chunk_by(|a, b| a.0.hash == b.0.hash) {
                if bytes >= bytes_max.max(1) {
                    return (records, same_hash[0].0.hash);
                }
                for (hash, key) in same_hash {
                    let record = self.table.read(*hash, key);
                    bytes += record.as_ref().map_or(0, bytes_of);
                    records.extend(record);
                }
            }
            (records, end)
        });
        self.damage.check(page)
    }

    fn select_in_hash_order(&self, selection: &Selection, hashes: HashRange) -> SelectedKeys {
        let mut page = SelectedKeys {
            end: hashes.end(),
            ..SelectedKeys::default()
        };
        let count_at_ms = selection.count_at_ms;
        let is_none_due = count_at_ms.is_some_and(|now_ms| !self.table.may_have_due(now_ms));
        if selection.limit > 0 && is_none_due {
            page.counted = self.table.tally(Some(hashes)).keys;
            return page;
        }
        let (mut taken, mut last, mut next) = (0, None, None);
        let mut scan = self.table.scan(Some(hashes));
        let unvisited = scan.page(SELECTED_BYTES_MAX, |record| {
            let hash = Some(record.hash.hash);
            let is_full = taken >= selection.limit || page.bytes >= SELECTED_BYTES_MAX;
            if is_full && hash != last {
                next = next.or(hash);
                return true;
            }
            (taken, last) = (taken + 1, hash);
            // A count only looks at the values' times, and the scan bounds its own disk reads.
            page.bytes += count_at_ms.map_or(bytes_of(&record), |_| 0);
            page.add(record, count_at_ms);
            false
        });
        page.rest = next.or(unvisited).map(|hash| RemainingKeys {
            hash: Some(hash),
            lower: Vec::new(),
        });
        page
    }

    fn select_in_key_order(
        &self,
        selection: &Selection,
        hashes: HashRange,
        bounds: &KeyBounds,
    ) -> Option<SelectedKeys> {
        let index = self.complete_index(selection.index)?;
        let within = hashes.start()..hashes.end();
        let limits = (selection.limit, LIST_SKIPPED_KEYS_MAX);
        let mut page = SelectedKeys {
            end: hashes.end(),
            ..SelectedKeys::default()
        };
        let Some(now_ms) = selection.count_at_ms else {
            let mut keys = Vec::new();
            page.rest = visit_keys(index, within, bounds, limits, |ordered, hash, key| {
                let (ordered, key) = (ordered.clone(), key.into());
                keys.push(IndexedKey { ordered, hash, key });
                true
            });
            self.read_keys(&keys, &mut page);
            return Some(page);
        };
        // The index has every key that exists, so only those that may be due need their records.
        let rest = visit_keys(index, within, bounds, limits, |_, hash, key| {
            if !self.table.may_be_due(hash.hash, now_ms) {
                page.counted += 1;
            } else if let Some(record) = self.table.read(hash, key) {
                page.bytes += bytes_of(&record);
                page.add(record, Some(now_ms));
            }
            page.bytes < SELECTED_BYTES_MAX
        });
        Some(SelectedKeys { rest, ..page })
    }

    /// Adds the keys' records to a page, as far as they fit.
    fn read_keys(&self, keys: &[IndexedKey], page: &mut SelectedKeys) {
        for batch in keys.chunks(PREFETCH_KEYS) {
            let hashes: Vec<KeyHash> = batch.iter().map(|it| it.hash).collect();
            self.table.prefetch(&hashes);
            for IndexedKey { ordered, hash, key } in batch {
                if page.bytes >= SELECTED_BYTES_MAX {
                    let (hash, lower) = (Some(hash.hash), ordered.to_vec());
                    page.rest = Some(RemainingKeys { hash, lower });
                    return;
                }
                let record = self.table.read(*hash, key);
                page.bytes += record.as_ref().map_or(0, bytes_of);
                page.records.extend(record);
            }
        }
    }
}

/// Passes the keys within the bounds and hashes to `take` in key order, until it returns `false`.
/// Also ends before exceeding `taken_max` such keys, or `skipped_max` deleted and foreign ones.
fn visit_keys(
    index: &OrderedIndex,
    hashes: Range<u32>,
    bounds: &KeyBounds,
    (taken_max, skipped_max): (usize, usize),
    mut take: impl FnMut(&SmallBytes, KeyHash, &[u8]) -> bool,
) -> Option<RemainingKeys> {
    let (mut taken, mut skipped, mut has_room, mut rest) = (0, 0, true, None);
    let bounds = (&bounds.lower[..], &bounds.upper[..]);
    index.scan(bounds, Direction::Ascending, |visit| {
        match visit.present.filter(|it| hashes.contains(&it.0.hash)) {
            Some((hash, key)) if has_room && taken < taken_max => {
                taken += 1;
                has_room = take(visit.ordered, hash, key);
            }
            None if skipped < skipped_max => skipped += 1,
            wanted => {
                let (hash, lower) = (wanted.map(|it| it.0.hash), visit.ordered.to_vec());
                rest = Some(RemainingKeys { hash, lower });
            }
        }
        rest.is_none()
    });
    rest
}

fn bytes_of(record: &Record) -> usize {
    record.key.len() + record.value.length()
}
