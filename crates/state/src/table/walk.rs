//! The records of a table in the order of their hash, as they were when the walk began.

use std::iter::Peekable;

use raft_kv_routing::HashRange;

use super::Record;
use super::ends::tick_of;
use super::node::{Branch, Node};
use super::span::{FANOUT, Span};

/// Gives records in order, see the head of this file. It may be left alone between two records for
/// as long as one likes; the table goes on changing meanwhile.
#[derive(Clone, Debug)]
pub struct Walk {
    /// From the root down to where the walk is.
    levels: Vec<Level>,
    range: Option<HashRange>,
    only: Only,
}

/// Which records are given.
#[derive(Clone, Copy, Debug)]
pub(super) enum Only {
    /// Those with a higher version.
    Changed { after: u64 },
    /// Those whose life has ended, or of which an alarm is due.
    Due { now_ms: u64 },
    /// Those whose life has not.
    Living { now_ms: u64 },
}

impl Only {
    fn has(self, record: &Record) -> bool {
        match self {
            Self::Changed { after } => record.version > after,
            Self::Due { now_ms } => record.is_due(now_ms),
            Self::Living { now_ms } => !record.has_ended(now_ms),
        }
    }

    /// Whether a child of a branch may have any.
    fn may_be_in(self, branch: &Branch, slot: usize) -> bool {
        match self {
            Self::Changed { after } => !branch.children[slot].is_older(after),
            Self::Due { now_ms } => branch.ends.below(slot) <= tick_of(now_ms),
            Self::Living { .. } => true,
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

/// Gives the records of two walks in one order, and of each whether it is of the second.
#[derive(Clone, Debug)]
pub(crate) struct Walks(Peekable<Walk>, Peekable<Walk>);

impl Iterator for Walks {
    type Item = (Record, bool);

    fn next(&mut self) -> Option<(Record, bool)> {
        let is_second = match (self.0.peek(), self.1.peek()) {
            (Some(first), Some(second)) => second.place() < first.place(),
            (first, _) => first.is_none(),
        };
        let walk = if is_second { &mut self.1 } else { &mut self.0 };
        walk.next().map(|record| (record, is_second))
    }
}

impl Walk {
    /// This walk and a second one together.
    pub(crate) fn beside(self, second: Self) -> Walks {
        Walks(self.peekable(), second.peekable())
    }

    pub(super) fn new(root: &Node, range: Option<HashRange>, only: Only) -> Self {
        let root = Level {
            node: root.clone(),
            span: Span::ALL,
            next: 0,
        };
        Self {
            levels: vec![root],
            range,
            only,
        }
    }
}

impl Iterator for Walk {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        let range = self.range?;
        while let Some(level) = self.levels.last_mut() {
            if let Node::Resting(resting) = &level.node {
                level.node = Node::few(match self.only {
                    Only::Changed { after } => resting.changed(after),
                    _ => resting.records(),
                });
            }
            let at = level.next;
            level.next += 1;
            match &level.node {
                Node::Leaf(records) if at < records.len() => {
                    if range.contains(records[at].hash.hash) && self.only.has(&records[at]) {
                        return Some(records[at].clone());
                    }
                }
                Node::Branch(branch) if at < FANOUT => {
                    let span = level.span.child(at);
                    let is_within = span.base < range.end() && range.start() < span.end();
                    if is_within && self.only.may_be_in(branch, at) {
                        let node = branch.children[at].clone();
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
        None
    }
}
