//! What a set of records comes to, on all replicas and on this one.

use std::iter::Sum;
use std::ops::{AddAssign, SubAssign};

use crate::tally::Tally;

/// See the module. All sums wrap, so that a difference is a total too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Total {
    /// The same on all replicas.
    pub(super) tally: Tally,
    /// About how many bytes of this node's memory they take.
    pub(super) bytes: u64,
    /// The same if none of them rested.
    pub(super) weight: u64,
}

impl Total {
    /// The same for records that are not in memory.
    pub(super) fn at_rest(self) -> Self {
        Self { bytes: 0, ..self }
    }
}

impl AddAssign for Total {
    fn add_assign(&mut self, other: Self) {
        self.tally += other.tally;
        self.bytes = self.bytes.wrapping_add(other.bytes);
        self.weight = self.weight.wrapping_add(other.weight);
    }
}

impl SubAssign for Total {
    fn sub_assign(&mut self, other: Self) {
        self.tally -= other.tally;
        self.bytes = self.bytes.wrapping_sub(other.bytes);
        self.weight = self.weight.wrapping_sub(other.weight);
    }
}

impl Sum for Total {
    fn sum<I: Iterator<Item = Self>>(totals: I) -> Self {
        totals.fold(Self::default(), |mut sum, total| {
            sum += total;
            sum
        })
    }
}
