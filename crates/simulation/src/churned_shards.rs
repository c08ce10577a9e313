//! The record of the shards that `shard_churn` has added and removed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

pub const FIRST_SHARD: u32 = 200;

/// The shards that come and go.
#[derive(Default)]
pub struct Churn {
    pub count: u32,
    /// Those whose removal was acknowledged.
    pub removed: Arc<Mutex<BTreeSet<u32>>>,
}

impl Churn {
    /// All that were ever asked for.
    pub fn shards(&self) -> Range<u32> {
        FIRST_SHARD..FIRST_SHARD + self.count
    }
}
