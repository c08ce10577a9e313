//! Ordered scans of a table.

use std::iter::Peekable;

use raft_kv_routing::HashRange;

use super::expiry_index::tick_of;
use super::node::{Branch, Node};
use super::span::{FANOUT, Span};
use super::{NonBlockingScan, Record};

/// Bytes that a page may scan beyond its requested size. Bounds the time on the event loop.
pub(crate) const PAGE_SCAN_BYTES: usize = 2 * 1024 * 1024;

/// Cost of examining one record, charged to the page's scan budget.
pub(crate) const RECORD_SCAN_BYTES: usize = 64;

/// Iterates over a point-in-time view of a table in hash order. It can be paused indefinitely while
/// the table changes.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The path from the root to the current node.
    levels: Vec<Level>,
    range: Option<HashRange>,
    filter: ScanFilter,
    /// Work done for the current page, in bytes.
    cost: usize,
}

/// Selects the records that a scan yields.
#[derive(Clone, Copy, Debug)]
pub(super) enum ScanFilter {
    /// Records with a version above `after`.
    Changed { after: u64 },
    /// Records that have expired or have an alarm due.
    Due { now_ms: u64 },
    /// Records that have not expired.
    Unexpired { now_ms: u64 },
}

impl ScanFilter {
    fn matches(self, record: &Record) -> bool {
        match self {
            Self::Changed { after } => record.version > after,
            Self::Due { now_ms } => record.is_due(now_ms),
            Self::Unexpired { now_ms } => !record.is_expired(now_ms),
        }
    }

    /// Whether a branch's child may contain a match.
    fn may_match_child(self, branch: &Branch, slot: usize) -> bool {
        match self {
            Self::Changed { after } => branch.max_versions[slot] > after,
            Self::Due { now_ms } => branch.due_ticks.below(slot) <= tick_of(now_ms),
            Self::Unexpired { .. } => true,
        }
    }
}

#[derive(Clone, Debug)]
struct Level {
    node: Node,
    span: Span,
    /// The next child or record.
    next: usize,
}

/// Merges two sorted scans, and flags the records that come from the second.
#[derive(Clone, Debug)]
pub(crate) struct MergedScan<First: Iterator<Item = Record>>(Peekable<First>, Peekable<Scan>);

impl<First: Iterator<Item = Record>> MergedScan<First> {
    pub(crate) fn new(first: First, second: Scan) -> Self {
        Self(first.peekable(), second.peekable())
    }
}

impl<First: Iterator<Item = Record>> Iterator for MergedScan<First> {
    type Item = (Record, bool);

    fn next(&mut self) -> Option<(Record, bool)> {
        let is_second = match (self.0.peek(), self.1.peek()) {
            (Some(first), Some(second)) => second.sort_key() < first.sort_key(),
            (first, _) => first.is_none(),
        };
        let record = if is_second {
            self.1.next()
        } else {
            self.0.next()
        };
        record.map(|record| (record, is_second))
    }
}

impl Scan {
    pub(super) fn new(root: &Node, range: Option<HashRange>, filter: ScanFilter) -> Self {
        let root = Level {
            node: root.clone(),
            span: Span::ALL,
            next: 0,
        };
        Self {
            levels: vec![root],
            range,
            filter,
            cost: 0,
        }
    }

    /// Passes records to `take` until it returns `true`, or the work exceeds `bytes` by
    /// `PAGE_SCAN_BYTES`. A page may therefore be empty. Records with the same hash stay in one
    /// page. Returns the hash to resume from, or `None` at the end.
    pub(crate) fn page(&mut self, bytes: usize, take: impl FnMut(Record) -> bool) -> Option<u32> {
        self.page_below(u32::MAX, bytes, take)
    }

    /// Like [`Self::page`], but also stops before the hash `until`.
    pub(crate) fn page_below(
        &mut self,
        until: u32,
        bytes: usize,
        mut take: impl FnMut(Record) -> bool,
    ) -> Option<u32> {
        let range = self.range?;
        let budget = bytes.saturating_add(PAGE_SCAN_BYTES);
        let (mut is_full, mut last) = (false, range.start());
        self.cost = 0;
        while let Some(hash) = self.next_hash(range) {
            if hash >= range.end() {
                break;
            }
            let should_stop = self.cost >= budget || (is_full && self.may_match_next());
            if hash >= until || (should_stop && hash > last) {
                return Some(hash);
            }
            last = last.max(hash);
            is_full |= self.step(range).is_some_and(&mut take);
        }
        None
    }

    /// The record that `next` would return, without the cost of cloning it.
    pub(crate) fn current(&mut self) -> Option<&Record> {
        let range = self.range?;
        while !(range.contains(self.next_hash(range)?) && self.is_at_match()) {
            self.step(range);
        }
        let level = self.levels.last()?;
        match &level.node {
            Node::Leaf(records) => records.get(level.next),
            _ => None,
        }
    }

    /// Moves past the record that [`current`](Self::current) has returned.
    pub(crate) fn pass(&mut self) {
        if let Some(level) = self.levels.last_mut() {
            level.next += 1;
        }
    }

    fn is_at_match(&self) -> bool {
        let is_in_leaf = |level: &Level| matches!(level.node, Node::Leaf(_));
        self.levels.last().is_some_and(is_in_leaf) && self.may_match_next()
    }

    /// Advances to the next record or evicted leaf without I/O. Returns a lower bound on its hash.
    fn next_hash(&mut self, range: HashRange) -> Option<u32> {
        loop {
            let level = self.levels.last_mut()?;
            let at = level.next;
            match &level.node {
                Node::Evicted(evicted) => return Some(evicted.hashes.0),
                Node::Leaf(records) if at < records.len() => return Some(records[at].hash.hash),
                Node::Branch(branch) if at < FANOUT => {
                    level.next += 1;
                    let span = level.span.child(at);
                    let is_within = span.base < range.end() && range.start() < span.end();
                    if is_within && self.filter.may_match_child(branch, at) {
                        let node = branch.children[at].clone();
                        // Expiry scans skip most leaves, so prefetching would be wasted.
                        if let Node::Branch(below) = &node
                            && !matches!(self.filter, ScanFilter::Due { .. })
                        {
                            let is_visited = |slot| self.filter.may_match_child(below, slot);
                            below.prefetch(is_visited, |record| self.filter.matches(record));
                        }
                        self.levels.push(Level {
                            node,
                            span,
                            next: 0,
                        });
                    }
                }
                _ => {
                    self.levels.pop();
                }
            }
        }
    }

    /// Whether the current position may yield a record.
    fn may_match_next(&self) -> bool {
        self.levels.last().is_some_and(|level| match &level.node {
            Node::Leaf(records) => self.filter.matches(&records[level.next]),
            _ => true,
        })
    }

    /// Consumes the current record and returns it if it matches, or loads the current evicted leaf.
    fn step(&mut self, range: HashRange) -> Option<Record> {
        let level = self.levels.last_mut()?;
        match &level.node {
            Node::Evicted(evicted) => {
                let records = match self.filter {
                    ScanFilter::Changed { after } => {
                        evicted.changed(after, NonBlockingScan::mode())
                    }
                    ScanFilter::Due { now_ms } => Some(evicted.due(now_ms)),
                    ScanFilter::Unexpired { .. } => evicted.changed(0, NonBlockingScan::mode()),
                };
                let Some(records) = records else {
                    NonBlockingScan::abort();
                    self.levels.clear();
                    return None;
                };
                let bytes = records.iter().map(|it| it.key.len() + it.value.length());
                self.cost = self.cost.saturating_add(bytes.sum());
                level.node = Node::new_leaf(records);
                None
            }
            Node::Leaf(records) => {
                let record = &records[level.next];
                level.next += 1;
                self.cost = self.cost.saturating_add(RECORD_SCAN_BYTES);
                (range.contains(record.hash.hash) && self.filter.matches(record))
                    .then(|| record.clone())
            }
            _ => None,
        }
    }
}

impl Iterator for Scan {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        let range = self.range?;
        loop {
            self.next_hash(range)?;
            if let Some(record) = self.step(range) {
                return Some(record);
            }
        }
    }
}
