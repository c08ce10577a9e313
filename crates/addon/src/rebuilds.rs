//! `NativeEngine`: damage at a replica, and the leader's state on its way to one that is rebuilt.

use napi::Env;
use napi::bindgen_prelude::{Buffer, Object};
use napi_derive::napi;
use raft_kv_engine::{Damaged, Snapshot};

use crate::{
    arguments::{id, number},
    engine::NativeEngine,
    errors::Result,
    promise::promise,
    shards::found,
};

#[napi]
impl NativeEngine {
    /// What has turned out damaged at this node's replica of a group, and is not mended yet. Null once the engine is closed.
    #[napi(catch_unwind, ts_return_type = "'snapshot' | 'state' | null")]
    pub fn damaged(&self, group: f64) -> Result<Option<&'static str>> {
        let group = id("group", group)?;
        let damaged = self.delivery.engine().ok().and_then(|it| it.damaged(group));
        Ok(damaged.map(|what| match what {
            Damaged::Snapshot => "snapshot",
            Damaged::State => "state",
        }))
    }

    /// Reads the snapshot of that replica to its end. False: something is damaged.
    #[napi(catch_unwind, ts_return_type = "Promise<boolean>")]
    pub fn scrub<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let asked = engine.clone();
        promise(env, &engine, async move { asked.scrub(group).await })
    }

    /// The state of a shard, as it is now, or null.
    #[napi(catch_unwind, ts_return_type = "NativeShardState | null")]
    pub fn shard_state(&self, group: f64) -> Result<Option<NativeShardState>> {
        let group = id("group", group)?;
        let state = self
            .delivery
            .with_engine(|engine| Ok(engine.shard_state(group)))?;
        Ok(state.map(Into::into))
    }

    /// This node's replica of a shard is not its leader's. The leader's state can be put in its place from
    /// the returned index on; null: there is no such shard.
    #[napi(catch_unwind, ts_return_type = "number | null")]
    pub fn begin_rebuild(&self, group: f64) -> Result<Option<f64>> {
        let group = id("group", group)?;
        self.delivery
            .with_engine(|engine| Ok(engine.begin_rebuild(group).map(|index| index as f64)))
    }

    /// Keeps a piece of a leader's state. The first one takes the place of all before.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn add_to_rebuild<'env>(
        &self,
        env: &'env Env,
        group: f64,
        piece: &[u8],
        is_first: bool,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, piece) = (id("group", group)?, piece.to_vec());
        let rebuilt = engine.clone();
        promise(env, &engine, async move {
            rebuilt.add_to_rebuild(group, piece, is_first).await
        })
    }

    /// Puts the state of these pieces in the place of this node's; false when it came too late.
    #[napi(catch_unwind, ts_return_type = "Promise<boolean>")]
    pub fn rebuild_shard<'env>(
        &self,
        env: &'env Env,
        group: f64,
        index: f64,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, index) = (id("group", group)?, number("index", index)?);
        let rebuilt = engine.clone();
        promise(env, &engine, async move {
            rebuilt.rebuild_shard(group, index).await
        })
    }

    /// The leader's state is not waited for any more. Harmless once the engine is closed.
    #[napi(catch_unwind)]
    pub fn end_rebuild(&self, group: f64) -> Result<()> {
        let group = id("group", group)?;
        if let Ok(engine) = self.delivery.engine() {
            engine.end_rebuild(group);
        }
        Ok(())
    }
}

/// The state of a shard at one moment, while it goes on.
#[napi]
pub struct NativeShardState {
    /// Index of the last entry in it.
    #[napi(readonly)]
    pub index: f64,
    snapshot: Snapshot,
}

impl From<(u64, Snapshot)> for NativeShardState {
    fn from((index, snapshot): (u64, Snapshot)) -> Self {
        let index = index as f64;
        Self { index, snapshot }
    }
}

#[napi]
impl NativeShardState {
    /// The next piece, or null after the last one.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn next(&mut self) -> Result<Option<Buffer>> {
        Ok(found(self.snapshot.next_piece())?.map(Into::into))
    }
}
