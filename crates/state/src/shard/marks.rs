//! Change tracking for incremental restore points.

use raft_kv_routing::HashRange;

use crate::table::{Record, Table};

use super::{OwnedRecords, Shard};

/// Deletions that are tracked however few keys the shard has.
pub(crate) const DELETIONS_MIN: u64 = if cfg!(test) { 20 } else { 1024 };
/// Beyond one deletion per this many keys, a full copy costs little more than the changes.
const KEYS_PER_DELETION: u64 = 4;
/// Maximum memory for tracked deletions.
const DELETIONS_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Named moments in the history of one replica, and the keys deleted since the oldest.
///
/// Versions alone cannot tell what has changed: a shard that is recovered from an older state uses
/// them again. Marks are neither replicated nor stored, so a state that knows one has reached the
/// present from there by applying entries. Forgetting them is always safe.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    /// Oldest first.
    marks: Vec<Mark>,
    /// Tombstones. Those of keys that were created again stay, which keeps writes fast.
    deleted: Table,
}

#[derive(Clone, Debug)]
struct Mark {
    name: u64,
    /// The range that was read.
    range: HashRange,
    /// The change counter.
    changes: u64,
}

/// Asks for the changes to a range.
#[derive(Clone, Debug)]
pub struct ChangeQuery {
    /// The first hash, which the shard must own.
    pub start: u32,
    /// The exclusive end, which is clipped to the owned range.
    pub end: u32,
    /// A unique name for this moment.
    pub mark: u64,
    /// The mark after which changes are wanted.
    pub since: Option<u64>,
    /// The marks that later queries may name. All others are forgotten.
    pub kept: Vec<u64>,
}

/// What the answer to a [`ChangeQuery`] contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Every record.
    All,
    /// The records that were written, and a tombstone with an empty value for each deleted key.
    Changes,
    /// Nothing, because no key has changed.
    Nothing,
}

impl Marks {
    /// Approximate memory use.
    pub(super) fn bytes(&self) -> u64 {
        self.deleted.bytes()
    }

    /// Forgets all other marks, and the deletions that only they needed.
    fn retain(&mut self, kept: &[u64]) {
        let oldest = |marks: &[Mark]| marks.first().map(|mark| mark.changes);
        let before = oldest(&self.marks);
        self.marks.retain(|mark| kept.contains(&mark.name));
        let after = oldest(&self.marks);
        if after == before {
            return;
        }
        let former = std::mem::take(&mut self.deleted);
        if let Some(after) = after {
            for tombstone in former.changed(Some(HashRange::FULL), after) {
                self.deleted.put(tombstone);
            }
        }
    }
}

impl Shard {
    /// Marks this moment, and scans what has changed in a range since an earlier mark, or the whole
    /// range if that mark is unknown. Expired keys are included until they are deleted. Returns
    /// `None` if the shard does not own the start.
    pub fn mark_and_scan(&mut self, query: &ChangeQuery) -> Option<(OwnedRecords, Extent)> {
        let own = self.range.filter(|own| own.contains(query.start))?;
        let range = HashRange::new(query.start, query.end.min(own.end())).ok()?;
        let covers = |it: HashRange| it.start() <= range.start() && range.end() <= it.end();
        let marks = self.marks.get_or_insert_default();
        let is_base = |mark: &&Mark| Some(mark.name) == query.since && covers(mark.range);
        let since = marks.marks.iter().find(is_base).map(|mark| mark.changes);
        let records = OwnedRecords {
            end: range.end(),
            keys: self.table.tally(Some(range)).keys,
            changes: self.changes,
            scan: self.table.changed(Some(range), since.unwrap_or(0)),
            deleted: since.map(|since| marks.deleted.changed(Some(range), since)),
            damage: self.damage.clone(),
            hooks: self.hooks.clone(),
        };
        marks.retain(&[&query.kept[..], &[query.mark]].concat());
        marks.marks.push(Mark {
            name: query.mark,
            range,
            changes: self.changes,
        });
        let extent = match since {
            None => Extent::All,
            Some(since) if since == self.changes => Extent::Nothing,
            Some(_) => Extent::Changes,
        };
        Some((records, extent))
    }

    /// Takes over the marks of the same replica's state, after it was reloaded from its own
    /// snapshot and has applied the same entries.
    pub fn inherit_marks(&mut self, former: &mut Self) {
        self.marks = former.marks.take();
    }

    /// Approximate memory used for [`Self::mark_and_scan`].
    #[must_use]
    pub fn mark_bytes(&self) -> u64 {
        self.marks.as_deref().map_or(0, Marks::bytes)
    }

    /// Tracks a deletion, or forgets all marks if there have been too many.
    pub(super) fn track_marked(&mut self, record: &Record) {
        let Some(marks) = &mut self.marks else {
            return;
        };
        marks.deleted.put(record.tombstone(self.changes));
        let deletions_max = DELETIONS_MIN.max(self.table.keys() / KEYS_PER_DELETION);
        if marks.deleted.keys() > deletions_max || marks.bytes() > DELETIONS_BYTES_MAX {
            self.marks = None;
        }
    }
}
