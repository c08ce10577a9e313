//! The specification: a store on which each transaction runs alone, at the moment it commits.

use std::collections::BTreeSet;

use super::cluster::{Cluster, KEY_COUNT, KEYS};

/// A description of the broken guarantee.
pub(super) type Violation = String;

/// The writers that have appended to a key since it was created, or `None` if it is absent.
pub(super) type Value = Option<Vec<u8>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Read,
    Append(u8),
    Delete,
}

/// An operation as a leader evaluated it.
#[derive(Clone, Debug)]
pub(super) struct Access {
    pub(super) key: usize,
    pub(super) operation: Operation,
    pub(super) seen: Value,
}

impl Access {
    pub(super) fn written(&self) -> Value {
        match self.operation {
            Operation::Read => self.seen.clone(),
            Operation::Append(id) => Some([self.seen.as_deref().unwrap_or(&[]), &[id]].concat()),
            Operation::Delete => None,
        }
    }
}

/// What the runs have exercised.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) cross_shard_commits: u64,
    pub(super) aborts: u64,
    pub(super) writes: u64,
    pub(super) moves: u64,
}

impl Totals {
    pub(super) fn add(&mut self, other: &Self) {
        self.cross_shard_commits += other.cross_shard_commits;
        self.aborts += other.aborts;
        self.writes += other.writes;
        self.moves += other.moves;
    }

    pub(super) fn least(&self) -> u64 {
        (self.cross_shard_commits.min(self.aborts)).min(self.writes.min(self.moves))
    }
}

/// The commit order is a serial order that respects real time, so matching it at every step is
/// strict serializability.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    values: [Value; KEY_COUNT],
    committed: BTreeSet<usize>,
    aborted: BTreeSet<usize>,
}

impl Oracle {
    /// Applies a single-key write or a whole transaction, whose reads must all be current.
    pub(super) fn apply(&mut self, accesses: &[Access]) -> Result<(), Violation> {
        for access in accesses {
            let value = &mut self.values[access.key];
            if access.seen != *value {
                return Err(format!("not serializable: {access:?} ran on {value:?}"));
            }
            *value = access.written();
        }
        Ok(())
    }

    pub(super) fn commit(&mut self, attempt: usize, accesses: &[Access]) -> Result<(), Violation> {
        if self.aborted.contains(&attempt) {
            return Err(format!("attempt {attempt} committed after its abort"));
        }
        if !self.committed.insert(attempt) {
            return Err(format!("attempt {attempt} committed twice"));
        }
        self.apply(accesses)
    }

    pub(super) fn is_committed(&self, attempt: usize) -> bool {
        self.committed.contains(&attempt)
    }

    /// Records that someone has learned an attempt's outcome.
    pub(super) fn learn(&mut self, attempt: usize, is_committed: bool) -> Result<(), Violation> {
        if is_committed != self.is_committed(attempt) {
            return Err(format!(
                "attempt {attempt} was wrongly reported with committed = {is_committed}"
            ));
        }
        if !is_committed {
            self.aborted.insert(attempt);
        }
        Ok(())
    }

    /// Every key that a read may be served from must hold exactly the committed changes.
    pub(super) fn check(&self, cluster: &Cluster) -> Result<(), Violation> {
        for (at, ((_, key), expected)) in KEYS.iter().zip(&self.values).enumerate() {
            let Some(shard) = cluster.owner(at).filter(|it| !it.is_write_locked(key)) else {
                continue;
            };
            let stored = shard
                .find(key)
                .map(|record| record.value.whole().unwrap().to_vec());
            if stored != *expected {
                return Err(format!(
                    "not atomic: key {at} is {stored:?}, not {expected:?}"
                ));
            }
        }
        Ok(())
    }
}
