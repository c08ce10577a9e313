//! Summarises a table as runs, and builds an evicted table from runs.

use std::sync::Arc;

use super::ReadMode;
use super::Table;
use super::evicted_leaf::{BackingStore, EvictedLeaf};
use super::node::Node;
use super::runs::{Run, split_into_runs};
use super::span::Span;

impl Table {
    /// Builds a table whose records are all in `store`. Without `runs`, this reads the whole store.
    pub(crate) fn evicted(runs: Option<Vec<Run>>, store: &Arc<dyn BackingStore>) -> Self {
        let runs = runs.unwrap_or_else(|| {
            let mut runs = Vec::new();
            collect_store_runs(&**store, Span::ALL, &mut runs);
            runs
        });
        let root = build_node(&runs, Span::ALL, store);
        Self {
            index_bytes: Some((store.bytes() + bytes_of(&root)) as u64),
            root,
            ..Self::default()
        }
    }

    /// Summarises all records as short runs, in order, mostly from the nodes' aggregates.
    pub(crate) fn runs(&self) -> Vec<Run> {
        let mut runs = Vec::new();
        collect_node_runs(&self.root, Span::ALL, &mut runs);
        runs
    }
}

/// Memory used by a subtree, excluding its records.
fn bytes_of(node: &Node) -> usize {
    match node {
        Node::Empty | Node::Leaf(_) => 0,
        Node::Evicted(_) => size_of::<EvictedLeaf>(),
        Node::Branch(branch) => {
            size_of_val(&**branch) + branch.children.iter().map(bytes_of).sum::<usize>()
        }
    }
}

fn collect_store_runs(store: &dyn BackingStore, span: Span, runs: &mut Vec<Run>) {
    let hashes = (span.base, span.end() - 1);
    if span.is_single_hash() || !store.is_large(hashes) {
        let records = store.within(hashes, 0, ReadMode::Blocking);
        return split_into_runs(&records.unwrap_or_default(), span, runs);
    }
    for child in span.children() {
        collect_store_runs(store, child, runs);
    }
}

fn collect_node_runs(node: &Node, span: Span, runs: &mut Vec<Run>) {
    let Some(hashes) = lowest(node).zip(highest(node)) else {
        return;
    };
    let total = node.total();
    let run = Run {
        tally: total.tally,
        weight: total.weight,
        max_version: node.max_version(),
        first_due_tick: node.first_due_tick(),
        hashes,
    };
    match node {
        Node::Empty => {}
        _ if run.is_short() => runs.push(run),
        Node::Leaf(records) => split_into_runs(records, span, runs),
        Node::Evicted(evicted) => split_into_runs(&evicted.records(), span, runs),
        Node::Branch(branch) => {
            for (child, span) in branch.children.iter().zip(span.children()) {
                collect_node_runs(child, span, runs);
            }
        }
    }
}

/// Lower bound on the node's hashes, or `None` if it is empty.
fn lowest(node: &Node) -> Option<u32> {
    match node {
        Node::Empty => None,
        Node::Leaf(records) => records.first().map(|record| record.hash.hash),
        Node::Evicted(evicted) => Some(evicted.hashes.0),
        Node::Branch(branch) => branch.children.iter().find_map(lowest),
    }
}

/// Upper bound on the node's hashes, or `None` if it is empty.
fn highest(node: &Node) -> Option<u32> {
    match node {
        Node::Empty => None,
        Node::Leaf(records) => records.last().map(|record| record.hash.hash),
        Node::Evicted(evicted) => Some(evicted.hashes.1),
        Node::Branch(branch) => branch.children.iter().rev().find_map(highest),
    }
}

/// Builds the subtree for a span's runs, merging them into one leaf if the result is short.
fn build_node(runs: &[Run], span: Span, store: &Arc<dyn BackingStore>) -> Node {
    let Some((first, rest)) = runs.split_first() else {
        return Node::Empty;
    };
    let whole = rest.iter().try_fold(*first, |run, next| {
        Some(run.merge(*next)).filter(|run| run.is_short() || span.is_single_hash())
    });
    match whole {
        Some(run) => Node::Evicted(Arc::new(EvictedLeaf::new(store.clone(), run))),
        None => {
            let partitions = span.partition(runs, |run| run.hashes.0);
            Node::from_children(partitions.map(|(child, runs)| build_node(runs, child, store)))
        }
    }
}
