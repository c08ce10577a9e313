//! The nodes of the table's trie.

use std::cmp::Ordering;
use std::mem;
use std::sync::Arc;

use raft_kv_routing::{HashRange, KeyHash};

use crate::freeing::discard_if_large;
use crate::limits::{BRANCH_RECORDS_MIN, LEAF_RECORDS_MAX, RUN_BYTES_MAX};
use crate::tally::Tally;

use super::Record;
use super::evicted_leaf::{EvictedLeaf, Overlap, ReadMode, insert};
use super::expiry_index::{DueTicks, NEVER};
use super::span::{FANOUT, Span};
use super::total::Total;

/// A node of a trie that consumes three hash bits per level and ends in short sorted leaves. Cloned
/// tables share nodes, and copy them on write.
#[derive(Clone, Debug, Default)]
pub(super) enum Node {
    /// No records.
    #[default]
    Empty,
    /// Sorted records: at most `LEAF_RECORDS_MAX`, except at the deepest level.
    Leaf(Arc<Vec<Record>>),
    Branch(Arc<Branch>),
    /// A leaf whose records are on disk.
    Evicted(Arc<EvictedLeaf>),
}

/// An inner node, with aggregates over all records under it.
#[derive(Clone, Debug, Default)]
pub(super) struct Branch {
    pub(super) children: [Node; FANOUT],
    total: Total,
    /// Upper bound on the versions under each child, so that a scan for changes reads no unchanged
    /// leaf.
    pub(super) max_versions: [u64; FANOUT],
    pub(super) due_ticks: DueTicks<FANOUT>,
}

impl Drop for Branch {
    fn drop(&mut self) {
        discard_if_large(&mut self.children, self.total.weight);
    }
}

impl Node {
    /// Descends to the non-branch node that covers `hash`, and returns it with its span.
    pub(super) fn leaf(&self, hash: u32) -> (&Self, Span) {
        let (mut node, mut span) = (self, Span::ALL);
        while let Self::Branch(branch) = node {
            let slot = span.slot_of(hash);
            (node, span) = (&branch.children[slot], span.child(slot));
        }
        (node, span)
    }

    /// Looks up a key in a non-branch node. The outer `None` means that a non-blocking read failed.
    pub(super) fn find(
        &self,
        span: Span,
        hash: KeyHash,
        key: &[u8],
        mode: ReadMode,
    ) -> Option<Option<Record>> {
        match self {
            Self::Empty | Self::Branch(_) => Some(None),
            Self::Leaf(records) => {
                let at = search(records, span, hash, key).ok();
                Some(at.map(|at| records[at].clone()))
            }
            Self::Evicted(evicted) => evicted.find(hash, key, mode),
        }
    }

    /// Loads an evicted leaf into memory. Other nodes are cloned.
    fn load(&self) -> Self {
        match self {
            Self::Evicted(evicted) => Self::new_leaf(evicted.records()),
            _ => self.clone(),
        }
    }

    /// Stores a record. If the key existed, swaps its old record into `record` and returns `true`.
    /// Sets `difference` to the change in the total. `preloaded` is the old record, if already
    /// read.
    pub(super) fn exchange(
        &mut self,
        span: Span,
        record: &mut Record,
        difference: &mut Total,
        preloaded: &mut Option<Record>,
    ) -> bool {
        match self {
            Self::Evicted(evicted) => {
                *difference = Total::default();
                *difference -= evicted.total;
                let evicted = Arc::make_mut(evicted);
                let old = evicted.put(record.clone(), preloaded.take());
                if evicted.should_load() {
                    *self = Self::from_records(evicted.records(), span);
                }
                *difference += self.total();
                old.map(|old| *record = old).is_some()
            }
            Self::Empty => {
                *difference = record.total();
                *self = Self::Leaf(Arc::new(vec![record.clone()]));
                false
            }
            Self::Leaf(records) => {
                let records = Arc::make_mut(records);
                *difference = record.total();
                match search(records, span, record.hash, &record.key) {
                    Ok(at) => {
                        *difference -= records[at].total();
                        mem::swap(&mut records[at], record);
                        true
                    }
                    Err(at) => {
                        insert(records, at, record.clone());
                        if records.len() > LEAF_RECORDS_MAX && !span.is_single_hash() {
                            *self = Self::branch(mem::take(records), span);
                        }
                        false
                    }
                }
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                let slot = span.slot_of(record.hash.hash);
                branch.max_versions[slot] = branch.max_versions[slot].max(record.version);
                let tick = record.due_tick();
                let child = &mut branch.children[slot];
                let existed = child.exchange(span.child(slot), record, difference, preloaded);
                branch.total += *difference;
                let old = if existed { record.due_tick() } else { NEVER };
                branch
                    .due_ticks
                    .changed(slot, old, tick, || child.first_due_tick());
                existed
            }
        }
    }

    /// Removes a key. `preloaded` is its record, if already read.
    pub(super) fn remove(
        &mut self,
        span: Span,
        hash: KeyHash,
        key: &[u8],
        preloaded: Option<Record>,
    ) -> Option<Record> {
        match self {
            Self::Empty => None,
            Self::Evicted(evicted) => {
                let evicted = Arc::make_mut(evicted);
                let removed = evicted.remove(hash, key, preloaded);
                if evicted.total.tally.keys == 0 {
                    *self = Self::Empty;
                } else if evicted.should_load() {
                    *self = Self::from_records(evicted.records(), span);
                }
                removed
            }
            Self::Leaf(records) => {
                let at = search(records, span, hash, key).ok()?;
                let records = Arc::make_mut(records);
                let removed = records.remove(at);
                if records.is_empty() {
                    *self = Self::Empty;
                }
                Some(removed)
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                let slot = span.slot_of(hash.hash);
                let child = &mut branch.children[slot];
                // A leaf does not store its total, and summing it would touch every record.
                let before = (!matches!(child, Self::Leaf(_))).then(|| child.total());
                let removed = child.remove(span.child(slot), hash, key, preloaded);
                if let Some(before) = before {
                    branch.total += child.total();
                    branch.total -= before;
                } else if let Some(removed) = &removed {
                    branch.total -= removed.total();
                }
                if let Some(removed) = &removed {
                    branch
                        .due_ticks
                        .changed(slot, removed.due_tick(), NEVER, || child.first_due_tick());
                    self.shrink();
                }
                removed
            }
        }
    }

    /// Moves the records in the range into a new node.
    pub(super) fn cut(&mut self, span: Span, range: HashRange) -> Self {
        if span.end() <= range.start() || range.end() <= span.base {
            return Self::Empty;
        }
        if range.start() <= span.base && span.end() <= range.end() {
            return mem::take(self);
        }
        if let Self::Evicted(evicted) = self {
            match evicted.overlap(range) {
                Overlap::None => return Self::Empty,
                Overlap::Whole => return mem::take(self),
                Overlap::Part => *self = self.load(),
            }
        }
        match self {
            Self::Empty | Self::Evicted(_) => Self::Empty,
            Self::Leaf(records) => {
                let (cut, kept): (Vec<Record>, Vec<Record>) = records
                    .iter()
                    .cloned()
                    .partition(|record| range.contains(record.hash.hash));
                *self = Self::new_leaf(kept);
                Self::new_leaf(cut)
            }
            Self::Branch(branch) => {
                let branch = Arc::make_mut(branch);
                let mut cut = Branch::default();
                cut.max_versions = branch.max_versions;
                for (slot, child) in branch.children.iter_mut().enumerate() {
                    cut.children[slot] = child.cut(span.child(slot), range);
                }
                cut.total = cut.children.iter().map(Self::total).sum();
                branch.total = branch.children.iter().map(Self::total).sum();
                cut.due_ticks = cut.children.each_ref().map(Self::first_due_tick).into();
                branch.due_ticks = branch.children.each_ref().map(Self::first_due_tick).into();
                self.shrink();
                let mut cut = Self::Branch(Arc::new(cut));
                cut.shrink();
                cut
            }
        }
    }

    /// Visits all records in order, reading evicted ones from disk.
    pub(super) fn visit(&self, visitor: &mut dyn FnMut(&Record)) {
        match self {
            Self::Empty => {}
            Self::Leaf(records) => records.iter().for_each(visitor),
            Self::Branch(branch) => branch
                .children
                .iter()
                .for_each(|child| child.visit(visitor)),
            Self::Evicted(evicted) => evicted.records().iter().for_each(visitor),
        }
    }

    pub(super) fn total(&self) -> Total {
        match self {
            Self::Empty => Total::default(),
            Self::Leaf(records) => records.iter().map(Record::total).sum(),
            Self::Branch(branch) => branch.total,
            Self::Evicted(evicted) => evicted.total,
        }
    }

    /// The weight of the record that following the heaviest children leads to. An evicted leaf
    /// counts as one record, because a large one holds a single hash.
    pub(super) fn dominant_weight(&self) -> u64 {
        match self {
            Self::Empty | Self::Evicted(_) => self.total().weight,
            Self::Leaf(records) => {
                let weights = records.iter().map(|record| record.total().weight);
                weights.max().unwrap_or(0)
            }
            Self::Branch(branch) => {
                let heaviest = branch.children.iter().max_by_key(|it| it.total().weight);
                heaviest.map_or(0, Self::dominant_weight)
            }
        }
    }

    pub(super) fn tally_within(&self, span: Span, range: HashRange) -> Tally {
        if span.end() <= range.start() || range.end() <= span.base {
            return Tally::default();
        }
        if range.start() <= span.base && span.end() <= range.end() {
            return self.total().tally;
        }
        match self {
            Self::Empty => Tally::default(),
            Self::Evicted(evicted) => match evicted.overlap(range) {
                Overlap::None => Tally::default(),
                Overlap::Whole => evicted.total.tally,
                Overlap::Part => self.load().tally_within(span, range),
            },
            Self::Leaf(records) => {
                let within = records
                    .iter()
                    .filter(|record| range.contains(record.hash.hash));
                within.map(Record::tally).sum()
            }
            Self::Branch(branch) => {
                let children = branch.children.iter().enumerate();
                children
                    .map(|(slot, child)| child.tally_within(span.child(slot), range))
                    .sum()
            }
        }
    }

    /// The earliest tick in which a record expires or has an alarm.
    pub(super) fn first_due_tick(&self) -> u64 {
        match self {
            Self::Empty => NEVER,
            Self::Leaf(records) => records.iter().map(Record::due_tick).min().unwrap_or(NEVER),
            Self::Branch(branch) => branch.due_ticks.first(),
            Self::Evicted(evicted) => evicted.first_due_tick,
        }
    }

    /// The earliest due tick among the records in the range.
    pub(super) fn first_due_tick_within(&self, span: Span, range: HashRange) -> u64 {
        if span.end() <= range.start() || range.end() <= span.base {
            return NEVER;
        }
        if range.start() <= span.base && span.end() <= range.end() {
            return self.first_due_tick();
        }
        match self {
            Self::Branch(branch) => {
                let children = branch.children.iter().enumerate();
                let due_ticks = children
                    .map(|(slot, child)| child.first_due_tick_within(span.child(slot), range));
                due_ticks.min().unwrap_or(NEVER)
            }
            _ => {
                let mut first = NEVER;
                self.visit(&mut |record| {
                    if range.contains(record.hash.hash) {
                        first = first.min(record.due_tick());
                    }
                });
                first
            }
        }
    }

    /// Distributes the records of an overfull leaf over a new branch.
    fn branch(records: Vec<Record>, span: Span) -> Self {
        let mut branch = Branch::default();
        for mut record in records {
            let slot = span.slot_of(record.hash.hash);
            let mut difference = Total::default();
            branch.max_versions[slot] = branch.max_versions[slot].max(record.version);
            let child = &mut branch.children[slot];
            child.exchange(span.child(slot), &mut record, &mut difference, &mut None);
            branch.total += difference;
        }
        branch.due_ticks = branch.children.each_ref().map(Self::first_due_tick).into();
        Self::Branch(Arc::new(branch))
    }

    /// Builds a leaf or a branch, depending on the number of records.
    fn from_records(records: Vec<Record>, span: Span) -> Self {
        if records.len() > LEAF_RECORDS_MAX && !span.is_single_hash() {
            Self::branch(records, span)
        } else {
            Self::new_leaf(records)
        }
    }

    /// Builds a leaf, or `Empty` if there are no records.
    pub(super) fn new_leaf(records: Vec<Record>) -> Self {
        if records.is_empty() {
            Self::Empty
        } else {
            Self::Leaf(Arc::new(records))
        }
    }

    /// Collapses a small branch into a leaf, unless that would load too much evicted data.
    fn shrink(&mut self) {
        let total = self.total();
        let evicted = total.weight.saturating_sub(total.bytes);
        if total.tally.keys <= BRANCH_RECORDS_MIN && evicted <= RUN_BYTES_MAX {
            let mut records = Vec::new();
            self.collect_into(&mut records);
            *self = Self::new_leaf(records);
        }
    }

    fn collect_into(&self, records: &mut Vec<Record>) {
        match self {
            Self::Empty => {}
            Self::Leaf(leaf) => records.extend_from_slice(leaf),
            Self::Branch(branch) => branch
                .children
                .iter()
                .for_each(|child| child.collect_into(records)),
            Self::Evicted(evicted) => records.extend(evicted.records()),
        }
    }

    pub(super) fn from_children(children: [Self; FANOUT]) -> Self {
        Self::Branch(Arc::new(Branch {
            total: children.iter().map(Self::total).sum(),
            max_versions: children.each_ref().map(Self::max_version),
            due_ticks: children.each_ref().map(Self::first_due_tick).into(),
            children,
        }))
    }

    /// Upper bound on the records' versions.
    pub(super) fn max_version(&self) -> u64 {
        match self {
            Self::Empty => 0,
            Self::Leaf(records) => records
                .iter()
                .map(|record| record.version)
                .max()
                .unwrap_or(0),
            Self::Branch(branch) => branch.max_versions.into_iter().max().unwrap_or(0),
            Self::Evicted(evicted) => evicted.max_version,
        }
    }
}

/// Searches a leaf. The result is as for `slice::binary_search`.
pub(super) fn search(
    records: &[Record],
    span: Span,
    hash: KeyHash,
    key: &[u8],
) -> Result<usize, usize> {
    let sort_key = (hash.hash, hash.fingerprint, key);
    if records.len() > LEAF_RECORDS_MAX {
        return records.binary_search_by(|record| record.sort_key().cmp(&sort_key));
    }
    // Hashes are uniform, so a linear search from the interpolated position touches few cache
    // lines.
    let target = pack(hash);
    let mut at = span.expected_position(records.len(), hash.hash);
    while at > 0 && pack(records[at - 1].hash) >= target {
        at -= 1;
    }
    while at < records.len() && pack(records[at].hash) < target {
        at += 1;
    }
    while let Some(record) = records.get(at)
        && record.hash == hash
    {
        match record.key[..].cmp(key) {
            Ordering::Less => at += 1,
            Ordering::Equal => return Ok(at),
            Ordering::Greater => break,
        }
    }
    Err(at)
}

/// Packs hash and fingerprint into one integer with the same ordering.
fn pack(hash: KeyHash) -> u64 {
    u64::from(hash.hash) << 32 | u64::from(hash.fingerprint)
}
