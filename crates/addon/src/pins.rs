//! `NativeEngine` methods for pinned views of shards, which serve snapshot reads.

use std::sync::Arc;
use std::time::Duration;

use napi::Env;
use napi::bindgen_prelude::{Buffer, Object};
use napi_derive::napi;
use parking_lot::Mutex;
use raft_kv_engine::EngineError;
use raft_kv_state::Shard;

use crate::{
    arguments::{id, integer, number},
    engine::NativeEngine,
    errors::{Result, invalid},
    limits::{HASH_MAX, ID_MAX},
    listing::{encode_list_page, encode_selected_keys, list_query, selection},
    pages::Page,
    promise::promise,
    shard_bytes::{encode_chunks, encode_record, keys_page},
    shards::js_result,
};

/// A shard's keys and indexes at one point in time. It outlives the replica.
#[napi]
pub struct NativeShardView {
    /// The approximate memory of its keys, most of which it shares with the replica.
    #[napi(readonly)]
    pub bytes: f64,
    group: u32,
    /// `None` once closed.
    shard: Mutex<Option<Arc<Shard>>>,
}

#[napi]
impl NativeShardView {
    /// Frees the view's memory and snapshot files without waiting for garbage collection.
    #[napi(catch_unwind)]
    pub fn close(&self) {
        self.shard.lock().take();
    }
}

impl NativeShardView {
    fn shard(&self) -> Result<Arc<Shard>> {
        let shard = self.shard.lock().clone();
        shard.ok_or_else(|| invalid("the view is closed"))
    }
}

#[napi]
impl NativeEngine {
    /// Pins the local replicas of distinct groups at one instant. Returns null if any is missing.
    #[napi(catch_unwind, ts_return_type = "NativeShardView[] | null")]
    pub fn pin_shards(&self, groups: Vec<f64>) -> Result<Option<Vec<NativeShardView>>> {
        let groups = groups.into_iter().map(|group| id("group", group));
        let groups = groups.collect::<Result<Vec<_>>>()?;
        let shards = self
            .delivery
            .with_engine(|engine| Ok(engine.pin_shards(&groups)))?;
        let view = |(shard, group): (Shard, u32)| NativeShardView {
            bytes: shard.bytes() as f64,
            group,
            shard: Mutex::new(Some(Arc::new(shard))),
        };
        Ok(shards.map(|shards| shards.into_iter().zip(groups).map(view).collect()))
    }

    /// Keeps the groups' new entries queued for `milliseconds`. Pass 0 to end that early.
    #[napi(catch_unwind)]
    pub fn hold_proposals(&self, groups: Vec<f64>, milliseconds: f64) -> Result<()> {
        let groups = groups.into_iter().map(|group| id("group", group));
        let groups = groups.collect::<Result<Vec<_>>>()?;
        let duration = Duration::from_millis(integer("milliseconds", milliseconds, ID_MAX)?);
        self.delivery.with_engine(|engine| {
            engine.hold_proposals(&groups, duration);
            Ok(())
        })
    }

    /// Estimates the memory that a view does not share with the next `newer` view of its group, or
    /// without one with the replica.
    #[napi(catch_unwind, ts_return_type = "Promise<number>")]
    pub fn bytes_retained<'env>(
        &self,
        env: &'env Env,
        view: &NativeShardView,
        newer: Option<&NativeShardView>,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, shard) = (view.group, Shard::clone(&*view.shard()?));
        let newer = newer.map(NativeShardView::shard).transpose()?;
        let (handle, newer) = (engine.clone(), newer.as_deref().cloned());
        promise(env, &engine, async move {
            Ok(handle.bytes_retained(group, shard, newer).await as f64)
        })
    }

    /// Like `findRecord`, in a view.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    pub fn view_record<'env>(
        &self,
        env: &'env Env,
        view: &NativeShardView,
        key: &[u8],
        blocking: bool,
    ) -> Result<Page<'env>> {
        let (shard, key) = (view.shard()?, key.to_vec());
        self.page(env, view.group, blocking, move |_| {
            Ok(shard.read(&key)?.as_ref().map(encode_record))
        })
    }

    /// Like `findChunks`, in a view.
    #[napi(catch_unwind)]
    pub fn view_chunks(
        &self,
        view: &NativeShardView,
        key: &[u8],
        numbers: Vec<f64>,
    ) -> Result<Buffer> {
        encode_chunks(js_result(view.shard()?.read(key))?, &numbers)
    }

    /// Like `shardKeys`, in a view.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    pub fn view_keys<'env>(
        &self,
        env: &'env Env,
        view: &NativeShardView,
        from: f64,
        limit: f64,
        now: f64,
        blocking: bool,
    ) -> Result<Page<'env>> {
        let (shard, from) = (view.shard()?, integer("from", from, HASH_MAX)? as u32);
        let (limit, now) = (integer("limit", limit, ID_MAX)? as u32, number("now", now)?);
        self.page(env, view.group, blocking, move |_| {
            let page = shard.owned(from, now).map(|it| keys_page(it, limit));
            page.transpose().map_err(EngineError::from)
        })
    }

    /// Like `listShard`, in a view.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    #[allow(
        clippy::too_many_arguments,
        reason = "numbers cross faster than an object"
    )]
    pub fn list_view<'env>(
        &self,
        env: &'env Env,
        view: &NativeShardView,
        start: f64,
        end: f64,
        lower: &[u8],
        upper: &[u8],
        reverse: bool,
        limit: f64,
        now: f64,
        blocking: bool,
        index: Option<f64>,
    ) -> Result<Page<'env>> {
        let shard = view.shard()?;
        let query = list_query(index, (start, end), (lower, upper), reverse, limit, now)?;
        self.page(env, view.group, blocking, move |_| {
            Ok(shard.list(&query)?.map(encode_list_page))
        })
    }

    /// Like `selectKeys`, in a view.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    #[allow(
        clippy::too_many_arguments,
        reason = "numbers cross faster than an object"
    )]
    pub fn select_in_view<'env>(
        &self,
        env: &'env Env,
        view: &NativeShardView,
        start: f64,
        end: f64,
        lower: &[u8],
        upper: &[u8],
        limit: f64,
        count_at: f64,
        blocking: bool,
        index: Option<f64>,
    ) -> Result<Page<'env>> {
        let shard = view.shard()?;
        let selection = selection(index, (start, end), (lower, upper), limit, count_at)?;
        self.page(env, view.group, blocking, move |_| {
            Ok(shard.select(&selection)?.map(encode_selected_keys))
        })
    }
}
