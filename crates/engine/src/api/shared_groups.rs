//! Engine methods for groups that several native shards share.
//!
//! A shared group is created like any other, with a descriptor whose first byte is 3. Methods for
//! membership and leadership take its id or that of one of its shards, and all others a shard's.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::api::engine::Engine;
use crate::error::EngineError;
use crate::host::Event;
use crate::lifecycle;
use crate::node::Work;

impl Engine {
    /// Adds an empty shard to a shared group, whose replicas each report `ShardAdded`. Leader only,
    /// and safe to repeat. Fails with `NO_SUCH_GROUP` for a shard that was removed, and with
    /// `OVERLOADED` if the group is full.
    pub fn add_shard(&self, group: u32, shard: u32, descriptor: Bytes) -> Work<()> {
        self.0.run(lifecycle::add_shard(
            self.0.clone(),
            group,
            shard,
            descriptor,
        ))
    }

    /// Removes a shard and its data from a shared group for good. Leader only, and safe to repeat.
    pub fn remove_shard(&self, group: u32, shard: u32) -> Work<()> {
        self.0
            .run(lifecycle::remove_shard(self.0.clone(), group, shard))
    }

    /// Reports that the host has the module of a shard in a shared group, until the group is
    /// reopened. The group keeps running. A `Bound` event precedes the shard's later events.
    pub fn bind_shard(&self, shard: u32) -> Result<(), EngineError> {
        let (_, replica) = self
            .0
            .find_shard(shard)
            .ok_or(EngineError::NoSuchGroup(shard))?;
        self.0.events.push(Event::Bound { group: shard });
        replica.is_bound.store(true, Ordering::SeqCst);
        if replica.was_lost.load(Ordering::SeqCst) && !replica.native.is_loaded() {
            self.0.events.push(Event::StateLost { group: shard });
        }
        Ok(())
    }
}
