//! Estimates the memory that an old view of a table keeps from being freed.

use std::sync::Arc;

use super::node::Node;
use super::{Record, Table};

impl Table {
    /// See [`Shard::bytes_retained`](crate::Shard::bytes_retained). The indexes are assumed to have
    /// diverged as much as the records.
    pub(crate) fn bytes_retained(&self, newer: &Self) -> u64 {
        let retained = u128::from(retained_by(&self.root, &newer.root));
        let records = u128::from(self.root.total().bytes.max(1));
        (retained * u128::from(self.bytes()) / records) as u64
    }
}

fn retained_by(old: &Node, new: &Node) -> u64 {
    match (old, new) {
        (Node::Branch(old), Node::Branch(new)) if Arc::ptr_eq(old, new) => 0,
        (Node::Leaf(old), Node::Leaf(new)) if Arc::ptr_eq(old, new) => 0,
        (Node::Evicted(old), Node::Evicted(new)) if Arc::ptr_eq(old, new) => 0,
        (Node::Branch(old), Node::Branch(new)) => {
            let children = old.children.iter().zip(&new.children);
            children.map(|(old, new)| retained_by(old, new)).sum()
        }
        // A copied leaf shares the values that have not changed.
        (Node::Leaf(old), Node::Leaf(new)) => {
            let bytes = |record: &Record| match new.iter().any(|it| it.version == record.version) {
                true => size_of::<Record>() as u64,
                false => record.total().bytes,
            };
            old.iter().map(bytes).sum()
        }
        _ => old.total().bytes,
    }
}
