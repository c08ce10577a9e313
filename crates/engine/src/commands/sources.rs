//! The queues of writes that take part in rounds.

use std::cmp;
use std::sync::Arc;

use crate::groups::Endpoint;

/// Who encodes a shard's entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Writer {
    Puts,
    Host,
}

/// A shard's puts, or its host's batches.
pub(super) struct Source(pub(super) Arc<Endpoint>, pub(super) Writer);

impl Ord for Source {
    fn cmp(&self, other: &Self) -> cmp::Ordering {
        (self.0.id, self.1).cmp(&(other.0.id, other.1))
    }
}

impl PartialOrd for Source {
    fn partial_cmp(&self, other: &Self) -> Option<cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Source {}
