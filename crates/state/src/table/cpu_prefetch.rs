//! Prefetches trie nodes into the CPU cache before an apply or a scan touches them.
//!
//! Reaching a record takes five or more dependent loads, most of them cache misses. Descending for
//! a batch of keys in lockstep overlaps those misses. Prefetching saves about a third of cold apply
//! and snapshot time. The index of evicted keys is left out: callers saw no gain from it.

use std::hint::black_box;
use std::sync::Arc;

use raft_kv_routing::KeyHash;

use crate::limits::PREFETCH_KEYS;

use super::node::{Branch, Node};
use super::span::Span;
use super::{Record, Table};

/// Records to prefetch on each side of a key's expected position.
const NEIGHBOURS: usize = 2;

/// One key's position in the descent.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    node: &'a Node,
    span: Span,
    hash: u32,
}

impl Table {
    /// Prefetches the paths to the first `PREFETCH_KEYS` hashes, without any I/O.
    pub(crate) fn prefetch(&self, hashes: &[KeyHash]) {
        let mut cursors = [Cursor {
            node: &self.root,
            span: Span::ALL,
            hash: 0,
        }; PREFETCH_KEYS];
        let cursors = &mut cursors[..hashes.len().min(PREFETCH_KEYS)];
        for (cursor, hash) in cursors.iter_mut().zip(hashes) {
            cursor.hash = hash.hash;
        }
        // Accumulate the loaded values, so that the compiler cannot remove the loads.
        let mut sum = 0;
        while cursors
            .iter()
            .any(|cursor| matches!(cursor.node, Node::Branch(_)))
        {
            cursors
                .iter_mut()
                .for_each(|cursor| sum ^= cursor.descend());
        }
        cursors.iter().for_each(|cursor| sum ^= cursor.leaf());
        cursors.iter().for_each(|cursor| sum ^= cursor.records());
        cursors.iter().for_each(|cursor| sum ^= cursor.value());
        black_box(sum);
    }
}

impl Branch {
    /// Prefetches the records in the leaves that a scan visits, and the values of the wanted ones.
    pub(super) fn prefetch(
        &self,
        is_visited: impl Fn(usize) -> bool,
        is_wanted: impl Fn(&Record) -> bool,
    ) {
        let children = self.children.iter().enumerate();
        let leaves = children.filter_map(|(slot, child)| match child {
            Node::Leaf(records) if is_visited(slot) => Some(&records[..]),
            _ => None,
        });
        let mut sum = leaves.clone().map(<[_]>::len).sum::<usize>() as u64;
        let records = leaves.flatten();
        records.clone().for_each(|record| sum ^= record.version);
        for record in records.filter(|record| is_wanted(record)) {
            sum ^= touch_value(record);
        }
        black_box(sum);
    }
}

fn touch_value(record: &Record) -> u64 {
    let bytes = record.value.whole().unwrap_or_default();
    let edges = bytes.first().zip(bytes.last());
    edges.map_or(0, |(first, last)| u64::from(first ^ last))
}

impl Cursor<'_> {
    /// Must not branch on the data that it loads, or the next key would stall on that load.
    fn descend(&mut self) -> u64 {
        let Node::Branch(branch) = self.node else {
            return 0;
        };
        let slot = self.span.slot_of(self.hash);
        let total = self.node.total();
        (self.node, self.span) = (&branch.children[slot], self.span.child(slot));
        let is_empty = matches!(self.node, Node::Empty);
        Arc::strong_count(branch) as u64
            ^ total.bytes
            ^ branch.max_versions[slot]
            ^ u64::from(is_empty)
    }

    fn leaf(&self) -> u64 {
        match self.node {
            Node::Leaf(records) => records.len() as u64,
            Node::Evicted(evicted) => evicted.total.bytes,
            Node::Empty | Node::Branch(_) => 0,
        }
    }

    /// The records around the key's expected position.
    fn near(&self) -> &[Record] {
        let Node::Leaf(records) = self.node else {
            return &[];
        };
        let expected = self.span.expected_position(records.len(), self.hash);
        let end = records.len().min(expected + NEIGHBOURS + 1);
        &records[expected.saturating_sub(NEIGHBOURS)..end]
    }

    fn records(&self) -> u64 {
        self.near().iter().fold(0, |sum, it| {
            sum ^ u64::from(it.hash.hash) ^ it.value.length() as u64
        })
    }

    /// A write compares the old value and frees it.
    fn value(&self) -> u64 {
        let record = self.near().iter().find(|it| it.hash.hash == self.hash);
        record.map_or(0, touch_value)
    }
}
