//! Remembers the key ranges in which all stored keys are deleted.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::tree::Direction;

/// The cache is cleared when it exceeds this size.
const GAPS_BYTES_MAX: usize = 256 * 1024;

/// A gap's size without its boundaries.
const GAP_BYTES: usize = 64;

/// A cache of what scans have learned, so that a run of tombstones is crossed only once. A queue
/// that deletes at the head of a range would otherwise rescan all of them for every page.
///
/// A gap stays valid as long as its layers, because a recreated key is held in memory. Clones of a
/// state share the cache, so a scan may also skip keys that were deleted after it began.
#[derive(Clone, Debug, Default)]
pub(super) struct Gaps(Arc<Mutex<Ranges>>);

#[derive(Debug, Default)]
struct Ranges {
    /// Upper boundaries by lower boundary. The ranges neither overlap nor touch.
    ends: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

impl Gaps {
    /// The far boundary of the gap that a scan is in at `boundary`.
    pub(super) fn far_end(&self, boundary: &[u8], direction: Direction) -> Option<Vec<u8>> {
        let ranges = self.lock();
        let last = match direction {
            Direction::Ascending => Included(boundary),
            Direction::Descending => Excluded(boundary),
        };
        let (start, end) = ranges
            .ends
            .range::<[u8], _>((Unbounded, last))
            .next_back()?;
        match direction {
            Direction::Ascending => (boundary < &end[..]).then(|| end.clone()),
            Direction::Descending => (boundary <= &end[..]).then(|| start.clone()),
        }
    }

    /// Adds the gap between two boundaries, given in any order.
    pub(super) fn add(&self, one: &[u8], other: &[u8]) {
        let (mut start, mut end) = (one.min(other).to_vec(), one.max(other).to_vec());
        let mut ranges = self.lock();
        while let Some((low, high)) = ranges.ends.range(..=end.clone()).next_back()
            && *high >= start
        {
            let (low, high) = (low.clone(), high.clone());
            ranges.ends.remove(&low);
            ranges.bytes -= GAP_BYTES + low.len() + high.len();
            (start, end) = (start.min(low), end.max(high));
        }
        if ranges.bytes > GAPS_BYTES_MAX {
            *ranges = Ranges::default();
        }
        ranges.bytes += GAP_BYTES + start.len() + end.len();
        ranges.ends.insert(start, end);
    }

    fn lock(&self) -> MutexGuard<'_, Ranges> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
