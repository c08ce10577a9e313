//! `NativeEngine` methods for paged shard scans.
//!
//! A page that needs disk I/O is read on a thread and returned as a promise, unless the caller
//! passes `blocking`. Other pages are returned directly, because each promise costs a full
//! event-loop turn, which is long in a busy application.

use std::sync::Arc;

use napi::Env;
use napi::bindgen_prelude::{Buffer, Either, Object};
use napi_derive::napi;
use parking_lot::Mutex;
use raft_kv_engine::{Engine, EngineError, OwnedRecords, Record};
use raft_kv_state::{ChangeQuery, Extent, NonBlockingScan};

use crate::{
    arguments::{id, integer, number},
    engine::NativeEngine,
    errors::Result,
    limits::{HASH_MAX, ID_MAX},
    listing::{encode_list_page, encode_selected_keys, key_bounds, list_query, selection},
    promise::promise,
    shard_bytes::{encode_copy_batch, encode_hook_events, keys_page},
    shards::{hook_event_query, js_result},
};

pub(crate) type Page<'env> = Either<Option<Buffer>, Object<'env>>;
type Read = std::result::Result<Option<Buffer>, EngineError>;

#[napi]
impl NativeEngine {
    /// Reads about `maxBytes` of the records unexpired at `now`, from hash `from` onward, as change
    /// feed items at a single log index. Returns null if the shard does not own `from`.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    pub fn current_records<'env>(
        &self,
        env: &'env Env,
        group: f64,
        from: f64,
        now: f64,
        max_bytes: f64,
        blocking: bool,
    ) -> Result<Page<'env>> {
        let (group, from) = (id("group", group)?, integer("from", from, HASH_MAX)? as u32);
        let now = number("now", now)?;
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        self.page(env, group, blocking, move |engine| {
            let present = engine.current_records(group, from, now, bytes_max);
            Ok(present.map(Into::into))
        })
    }

    /// Reads about `maxBytes` of an outgoing range for the "install" step: the keys changed after
    /// version `after`, from hash `from` onward. Returns null if the transfer sends nothing from
    /// here.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    #[allow(
        clippy::too_many_arguments,
        reason = "numbers cross faster than an object"
    )]
    pub fn copy_shard<'env>(
        &self,
        env: &'env Env,
        group: f64,
        transfer: f64,
        after: f64,
        from: f64,
        max_bytes: f64,
        blocking: bool,
    ) -> Result<Page<'env>> {
        let (group, transfer) = (id("group", group)?, number("transfer", transfer)?);
        let (after, from) = (number("after", after)?, id("from", from)?);
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        self.page(env, group, blocking, move |engine| {
            let copied = engine.copy_shard(group, transfer, after, from, bytes_max)?;
            Ok(copied.as_ref().map(encode_copy_batch))
        })
    }

    /// Lists about `limit` keys in hash order, starting at `from` and skipping those expired at
    /// `now`. Keys with the same hash stay on one page. A page that needs many reads may be short
    /// or empty. Returns null if the shard does not own `from`.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    pub fn shard_keys<'env>(
        &self,
        env: &'env Env,
        group: f64,
        from: f64,
        limit: f64,
        now: f64,
        blocking: bool,
    ) -> Result<Page<'env>> {
        let (group, from) = (id("group", group)?, integer("from", from, HASH_MAX)? as u32);
        let limit = integer("limit", limit, ID_MAX)? as u32;
        let now = number("now", now)?;
        self.page(env, group, blocking, move |engine| {
            let Some(records) = engine.records(group, from, now) else {
                return Ok(None);
            };
            Ok(Some(keys_page(records, limit)?))
        })
    }

    /// Reads up to `limit` records in key order: those unexpired at `now`, with a hash in
    /// `start..end` and an ordered key in `lower..upper`. Returns null if the shard does not own
    /// `start` or has no complete index. With `index`, the order and bounds are those of that
    /// declared index.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    #[allow(
        clippy::too_many_arguments,
        reason = "numbers cross faster than an object"
    )]
    pub fn list_shard<'env>(
        &self,
        env: &'env Env,
        group: f64,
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
        let group = id("group", group)?;
        let query = list_query(index, (start, end), (lower, upper), reverse, limit, now)?;
        self.page(env, group, blocking, move |engine| {
            Ok(engine.list_shard(group, &query)?.map(encode_list_page))
        })
    }

    /// Selects about `limit` keys with a hash in `start..end` and an ordered key in `lower..upper`.
    /// Counts those that exist at `countAt`, or returns their versions if that is negative. Returns
    /// null if the shard does not own `start`, or lacks the index that narrower bounds than
    /// `""..0xff` need. `index` is as for `listShard`.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    #[allow(
        clippy::too_many_arguments,
        reason = "numbers cross faster than an object"
    )]
    pub fn select_keys<'env>(
        &self,
        env: &'env Env,
        group: f64,
        start: f64,
        end: f64,
        lower: &[u8],
        upper: &[u8],
        limit: f64,
        count_at: f64,
        blocking: bool,
        index: Option<f64>,
    ) -> Result<Page<'env>> {
        let group = id("group", group)?;
        let selection = selection(index, (start, end), (lower, upper), limit, count_at)?;
        self.page(env, group, blocking, move |engine| {
            let page = engine.select_keys(group, &selection)?;
            Ok(page.map(encode_selected_keys))
        })
    }

    /// Like `currentRecords`, for the ordered keys in `lower..upper`, expired or not.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    #[allow(
        clippy::too_many_arguments,
        reason = "numbers cross faster than an object"
    )]
    pub fn current_records_within<'env>(
        &self,
        env: &'env Env,
        group: f64,
        from: f64,
        lower: &[u8],
        upper: &[u8],
        max_bytes: f64,
        blocking: bool,
    ) -> Result<Page<'env>> {
        let (group, from) = (id("group", group)?, integer("from", from, HASH_MAX)? as u32);
        let bounds = key_bounds(lower, upper);
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        self.page(env, group, blocking, move |engine| {
            let present = engine.current_records_within(group, from, &bounds, bytes_max);
            Ok(present.map(Into::into))
        })
    }

    /// Opens a cursor over the records from hash `from` onward that are unexpired at `now`. Returns
    /// null if the shard does not own `from`.
    #[napi(catch_unwind, ts_return_type = "NativeShardCursor | null")]
    pub fn read_shard(&self, group: f64, from: f64, now: f64) -> Result<Option<NativeShardCursor>> {
        let (group, from) = (id("group", group)?, integer("from", from, HASH_MAX)? as u32);
        let now = number("now", now)?;
        let records = self
            .delivery
            .with_engine(|engine| Ok(engine.records(group, from, now)))?;
        Ok(records.map(Into::into))
    }

    /// Marks this moment, and opens a cursor over what has changed since an earlier mark, or over
    /// all records if this replica does not know that mark. Expired keys are included. Returns null
    /// if the shard does not own the start.
    #[napi(catch_unwind, ts_return_type = "NativeShardCursor | null")]
    pub fn read_changes(
        &self,
        group: f64,
        query: NativeChangeQuery,
    ) -> Result<Option<NativeShardCursor>> {
        let (group, query) = (id("group", group)?, query.parse()?);
        let scan = self
            .delivery
            .with_engine(|engine| Ok(engine.mark_and_scan(group, &query)))?;
        Ok(scan.map(Into::into))
    }

    /// Like the cursor's `next`, but does not block on the disk.
    #[napi(
        catch_unwind,
        ts_return_type = "Buffer | null | Promise<Buffer | null>"
    )]
    pub fn next_page<'env>(
        &self,
        env: &'env Env,
        group: f64,
        cursor: &NativeShardCursor,
        max_bytes: f64,
    ) -> Result<Page<'env>> {
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        let records = cursor.records.clone();
        // A read in flight must return its page even if the cursor is closed meanwhile.
        let start = records.lock().clone();
        self.page(env, id("group", group)?, false, move |_| {
            let Some(mut advanced) = start.clone() else {
                return Ok(None);
            };
            let page = next_records(&mut advanced, bytes_max);
            if !NonBlockingScan::is_aborted()
                && let Some(open) = records.lock().as_mut()
            {
                *open = advanced;
            }
            page
        })
    }

    pub(crate) fn page<'env>(
        &self,
        env: &'env Env,
        group: u32,
        blocking: bool,
        read: impl Fn(&Engine) -> Read + Send + 'static,
    ) -> Result<Page<'env>> {
        self.delivery.with_engine(|engine| {
            let immediate = match blocking {
                true => Some(read(engine)),
                false => engine.try_read_page(group, || read(engine)),
            };
            if let Some(page) = immediate {
                return js_result(page).map(Either::A);
            }
            let handle = engine.clone();
            promise(env, engine, async move { handle.read_page(read).await }).map(Either::B)
        })
    }
}

/// Asks for the changes to a hash range.
#[napi(object)]
pub struct NativeChangeQuery {
    /// The first hash.
    pub start: f64,
    /// The exclusive end, which is clipped to the shard's range.
    pub end: f64,
    /// A unique name for this moment.
    pub mark: f64,
    /// The mark after which changes are wanted, or 0 for all records.
    pub since: f64,
    /// The marks that later queries may name.
    pub kept: Vec<f64>,
}

impl NativeChangeQuery {
    pub(crate) fn parse(self) -> Result<ChangeQuery> {
        let kept = self.kept.into_iter().map(|mark| number("kept", mark));
        Ok(ChangeQuery {
            start: id("start", self.start)?,
            end: id("end", self.end)?,
            mark: number("mark", self.mark)?,
            since: Some(number("since", self.since)?).filter(|&since| since != 0),
            kept: kept.collect::<Result<_>>()?,
        })
    }
}

/// A cursor over a point-in-time view of a shard, which keeps accepting writes.
#[napi]
pub struct NativeShardCursor {
    /// The exclusive end of the shard's hash range.
    #[napi(readonly)]
    pub end: u32,
    /// The shard's total key count.
    #[napi(readonly)]
    pub keys: f64,
    /// The shard's change counter.
    #[napi(readonly)]
    pub changes: f64,
    /// Whether it yields only changes. A deleted key then has an empty value.
    #[napi(readonly)]
    pub is_delta: bool,
    /// Whether it yields only changes, and there are none.
    #[napi(readonly)]
    pub is_unchanged: bool,
    /// `None` once closed.
    records: Arc<Mutex<Option<OwnedRecords>>>,
}

impl From<OwnedRecords> for NativeShardCursor {
    fn from(records: OwnedRecords) -> Self {
        (records, Extent::All).into()
    }
}

impl From<(OwnedRecords, Extent)> for NativeShardCursor {
    fn from((records, extent): (OwnedRecords, Extent)) -> Self {
        Self {
            end: records.end,
            keys: records.keys as f64,
            changes: records.changes as f64,
            is_delta: extent != Extent::All,
            is_unchanged: extent == Extent::Nothing,
            records: Arc::new(Mutex::new(Some(records))),
        }
    }
}

#[napi]
impl NativeShardCursor {
    /// Returns about `maxBytes` of records, or null at the end. A page may be empty if it spans
    /// many expired keys.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn next(&self, max_bytes: f64) -> Result<Option<Buffer>> {
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        match self.records.lock().as_mut() {
            Some(records) => js_result(next_records(records, bytes_max)),
            None => Ok(None),
        }
    }

    /// Like the engine's `pendingHookEvents`, as of the cursor's view. Returns null once closed.
    #[napi(catch_unwind)]
    pub fn hook_events(&self, after: f64, from: f64, max_bytes: f64) -> Result<Option<Buffer>> {
        let query = hook_event_query(after, from, max_bytes, false)?;
        let records = self.records.lock();
        let events = records.as_ref().map(|it| it.pending_hook_events(query));
        Ok(events.as_ref().map(encode_hook_events))
    }

    /// Ends the cursor. Frees the view's memory and snapshot files without waiting for garbage
    /// collection.
    #[napi(catch_unwind)]
    pub fn close(&self) {
        self.records.lock().take();
    }
}

fn next_records(records: &mut OwnedRecords, bytes_max: usize) -> Read {
    let mut bytes = Vec::new();
    let next = records.page(bytes_max, |record| {
        let Record {
            hash,
            key,
            value,
            size,
            expires_ms,
            ..
        } = record;
        let lengths = [key.len() as u32, value.length() as u32];
        for part in [[hash.hash, hash.fingerprint], lengths].as_flattened() {
            bytes.extend(part.to_le_bytes());
        }
        bytes.extend(size.get().to_le_bytes());
        bytes.extend((expires_ms as f64).to_le_bytes());
        bytes.extend_from_slice(&key);
        value.append_to(&mut bytes);
        bytes.len() >= bytes_max
    })?;
    let has_page = next.is_some() || !bytes.is_empty();
    Ok(has_page.then(|| bytes.into()))
}
