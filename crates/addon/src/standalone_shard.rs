//! A shard without an engine, for simulating clusters in virtual time.

use napi::bindgen_prelude::{Buffer, Uint32ArraySlice};
use napi_derive::napi;
use raft_kv_engine::{Feed, NativeShardInfo, OwnedRecords, feed_page, feed_page_within};
use raft_kv_routing::{HashRange, KeyspaceHasher};
use raft_kv_state::{ReadMode, Shard, Snapshot, SnapshotLoader};

use crate::{
    arguments::{id, integer, number},
    errors::{Failure, Result, invalid},
    feeds::feed_query,
    handoff::NativeHandoffSize,
    limits::{HASH_MAX, ID_MAX},
    listing::{
        encode_list_page, encode_selected_keys, hash_range, key_bounds, list_query, selection,
    },
    pages::{NativeChangeQuery, NativeShardCursor},
    rebuilds::NativeShardState,
    shard_bytes::{
        encode_answer, encode_chunks, encode_copy_batch, encode_expiry_batch, encode_hook_events,
        encode_record, encode_sessions, expiry_limits, id_name, keys_page,
    },
    shards::{NativeShardStatus, hook_event_query, js_result, origin},
    tracked::{NativeTrackedRecord, RecordUpdate},
};

/// A shard's state with no log or threads. The caller applies entries and transfers snapshots.
/// Buffers have the same layouts as those of the matching `NativeEngine` methods.
#[napi]
pub struct NativeStandaloneShard {
    keyspace: String,
    shard: Shard,
    /// Index of the last applied entry.
    applied: u64,
    /// The index of the latest entry that requested a checksum, and the state after it.
    checked: Option<(u64, Snapshot)>,
    feed: Feed,
}

/// Change feed retention in bytes. Small, so that simulated readers sometimes miss changes.
const FEED_BYTES: u64 = 4 * 1024 * 1024;

#[napi]
impl NativeStandaloneShard {
    /// Creates an empty shard that owns a hash range; 0 and 0 for none.
    #[napi(constructor)]
    pub fn new(keyspace: String, start: u32, end: u32) -> Self {
        let shard = Shard::new(&keyspace, HashRange::new(start, end).ok());
        Self {
            feed: Feed::new(shard.range()),
            shard,
            keyspace,
            applied: 0,
            checked: None,
        }
    }

    /// Writes an encoded key's hash and fingerprint to `result`.
    #[napi(catch_unwind)]
    pub fn hash_key(&self, key: &[u8], mut result: Uint32ArraySlice<'_>) -> Result<()> {
        if result.len() < 2 {
            return Err(invalid("result must hold at least two numbers"));
        }
        let found = KeyspaceHasher::new(&self.keyspace).hash(key);
        // SAFETY: JavaScript waits for this call, and `key`, which may overlap, is not read again.
        let words = unsafe { result.as_mut() };
        (words[0], words[1]) = (found.hash, found.fingerprint);
        Ok(())
    }

    /// Applies an entry and returns the encoded apply result.
    #[napi(catch_unwind)]
    pub fn apply(&mut self, index: f64, entry: &[u8]) -> Result<Buffer> {
        let index = number("index", index)?;
        let applied = self.feed.apply(&mut self.shard, index, entry, FEED_BYTES);
        let applied = applied.map_err(unreadable)?;
        self.applied = index;
        if applied.needs_checksum {
            self.checked = Some((index, Snapshot::of(&self.shard)));
        }
        Ok(applied.encode().into())
    }

    /// Returns the record of an encoded key, or null.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn find_record(&self, key: &[u8]) -> Result<Option<Buffer>> {
        let record = js_result(self.shard.seek(key).record())?;
        Ok(record.as_ref().map(encode_record))
    }

    /// Rereads a tracked key and reports how it changed.
    #[napi(catch_unwind, ts_return_type = "boolean | Buffer | null")]
    pub fn refresh_record(&self, tracked: &mut NativeTrackedRecord) -> Result<RecordUpdate> {
        tracked.update(|key, tracked| {
            js_result(tracked.refresh(&self.shard.seek(key), ReadMode::Blocking))
        })
    }

    /// Returns the requested chunks of a key's chunked value.
    #[napi(catch_unwind)]
    pub fn find_chunks(&self, key: &[u8], numbers: Vec<f64>) -> Result<Buffer> {
        encode_chunks(js_result(self.shard.seek(key).record())?, &numbers)
    }

    /// Returns the answer that the shard would give instead of accepting a command, encoded as in
    /// the "entry applied" event, or null. Without a key, only key-independent checks run.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn precheck_command(
        &self,
        node: f64,
        incarnation: f64,
        request: f64,
        key: Option<&[u8]>,
    ) -> Result<Option<Buffer>> {
        let origin = origin(node, incarnation, request)?;
        let answer = self.shard.precheck_single(origin, key);
        Ok(answer.as_ref().map(encode_answer))
    }

    /// Whether a transaction's attempt with this stamp can still commit at `now`.
    #[napi(catch_unwind)]
    pub fn is_attempt_open(
        &self,
        node: f64,
        incarnation: f64,
        request: f64,
        stamp: f64,
        now: f64,
    ) -> Result<bool> {
        let attempt = origin(node, incarnation, request)?;
        Ok(self.shard.is_attempt_open(
            attempt,
            crate::arguments::stamp(stamp)?,
            number("now", now)?,
        ))
    }

    /// Returns the reply stored for an idempotency key, or null.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn find_id(&self, key: &[u8], name: &[u8]) -> Result<Option<Buffer>> {
        Ok(self.shard.find_id(key, id_name(name)?).map(Buffer::from))
    }

    /// Returns a page of idempotency keys, as the engine's `listIds` does.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn list_ids(&self, start: f64, end: f64, after: f64, from: f64) -> Result<Option<Buffer>> {
        let (hashes, after) = (hash_range(start, end)?, number("after", after)?);
        let (ids, from) = (self.shard.stored_ids(), id("from", from)?);
        Ok(ids.map(|ids| ids.page(hashes, after, from).into()))
    }

    /// The sessions with idempotency keys of 0.4.0 that must be evicted before a handoff.
    #[napi(catch_unwind)]
    pub fn excess_id_sessions(&self) -> Buffer {
        encode_sessions(&self.shard.excess_id_sessions())
    }

    /// Whether a transaction is changing a key.
    #[napi(catch_unwind)]
    pub fn may_be_locked(&self, key: &[u8]) -> bool {
        self.shard.is_write_locked(key)
    }

    /// Returns the intents and commit records, or null if there are none.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn describe_transactions(&self) -> Option<Buffer> {
        let has_any = self.shard.has_transactions();
        has_any.then(|| self.shard.describe_transactions().into())
    }

    /// Measures the unacknowledged results and pending hook events that would move with a range.
    #[napi(catch_unwind)]
    pub fn handoff_size(&self, start: u32, end: u32) -> NativeHandoffSize {
        let size = HashRange::new(start, end).map(|range| self.shard.handoff_size(range));
        size.unwrap_or_default().into()
    }

    /// The latest entry timestamp, in Unix ms.
    #[napi(getter)]
    pub fn time(&self) -> f64 {
        self.shard.now_ms() as f64
    }

    /// Returns the shard's status.
    #[napi(catch_unwind)]
    pub fn info(&self) -> NativeShardStatus {
        NativeShardInfo::of(&self.shard, self.applied).into()
    }

    /// Reads records in key order, as `NativeEngine.listShard` does.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    #[allow(clippy::too_many_arguments, reason = "it mirrors the engine's method")]
    pub fn list(
        &self,
        start: f64,
        end: f64,
        lower: &[u8],
        upper: &[u8],
        reverse: bool,
        limit: f64,
        now: f64,
        index: Option<f64>,
    ) -> Result<Option<Buffer>> {
        let query = list_query(index, (start, end), (lower, upper), reverse, limit, now)?;
        Ok(js_result(self.shard.list(&query))?.map(encode_list_page))
    }

    /// Reads keys of an outgoing range, or returns null if the transfer sends nothing from here.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn copy(
        &self,
        transfer: f64,
        after: f64,
        from: f64,
        max_bytes: f64,
    ) -> Result<Option<Buffer>> {
        let (transfer, after) = (number("transfer", transfer)?, number("after", after)?);
        let from = id("from", from)?;
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        let copied = js_result(self.shard.copy(transfer, after, from, bytes_max))?;
        Ok(copied.as_ref().map(encode_copy_batch))
    }

    /// Lists keys in hash order, or returns null if the shard does not own `from`.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn keys(&self, from: f64, limit: f64, now: f64) -> Result<Option<Buffer>> {
        let limit = integer("limit", limit, ID_MAX)? as u32;
        let records = self.records(from, now)?;
        js_result(records.map(|records| keys_page(records, limit)).transpose())
    }

    /// Opens a cursor, or returns null if the shard does not own `from`.
    #[napi(catch_unwind, ts_return_type = "NativeShardCursor | null")]
    pub fn read(&self, from: f64, now: f64) -> Result<Option<NativeShardCursor>> {
        Ok(self.records(from, now)?.map(Into::into))
    }

    /// Marks this moment, and opens a cursor over the changes since an earlier mark.
    #[napi(catch_unwind, ts_return_type = "NativeShardCursor | null")]
    pub fn read_changes(&mut self, query: NativeChangeQuery) -> Result<Option<NativeShardCursor>> {
        Ok(self.shard.mark_and_scan(&query.parse()?).map(Into::into))
    }

    /// Collects the expiries and alarms due at `now`.
    #[napi(catch_unwind)]
    pub fn collect_due(
        &self,
        now: f64,
        notify_hook: bool,
        keys: f64,
        bytes: f64,
    ) -> Result<Buffer> {
        let (now, expiry_limits) = (number("now", now)?, expiry_limits(keys, bytes)?);
        Ok(encode_expiry_batch(&js_result(self.shard.collect_due(
            now,
            notify_hook,
            expiry_limits,
        ))?))
    }

    /// Reads the pending hook events of entries after index `after`.
    #[napi(catch_unwind)]
    pub fn pending_hook_events(
        &self,
        after: f64,
        from: f64,
        max_bytes: f64,
        has_views: bool,
    ) -> Result<Buffer> {
        let query = hook_event_query(after, from, max_bytes, has_views)?;
        Ok(encode_hook_events(&self.shard.pending_hook_events(query)))
    }

    /// Reads the change feed after index `after`.
    #[napi(catch_unwind)]
    pub fn changes(
        &self,
        after: f64,
        known: f64,
        max_bytes: f64,
        unwanted: Option<&[u32]>,
    ) -> Result<Buffer> {
        let query = feed_query(after, known, max_bytes, unwanted)?;
        Ok(self.feed.read(&query).into())
    }

    /// Reads about `maxBytes` of the records unexpired at `now`, from hash `from` onward, as change
    /// feed items at a single log index. Returns null if the shard does not own `from`.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn current_records(&self, from: f64, now: f64, max_bytes: f64) -> Result<Option<Buffer>> {
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        let records = self.records(from, now)?;
        let page = records.map(|records| feed_page(self.applied, records, bytes_max));
        Ok(js_result(page.transpose())?.map(Into::into))
    }

    /// Like `currentRecords`, for the ordered keys in `lower..upper`, expired or not.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn current_records_within(
        &self,
        from: f64,
        lower: &[u8],
        upper: &[u8],
        max_bytes: f64,
    ) -> Result<Option<Buffer>> {
        let from = integer("from", from, HASH_MAX)? as u32;
        let bytes_max = integer("maxBytes", max_bytes, ID_MAX)? as usize;
        let bounds = key_bounds(lower, upper);
        let page = feed_page_within(self.applied, &self.shard, from, &bounds, bytes_max);
        Ok(js_result(page)?.map(Into::into))
    }

    /// Counts keys or reads their versions, like the engine's `selectKeys`.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    #[allow(clippy::too_many_arguments, reason = "it mirrors the engine's method")]
    pub fn select(
        &self,
        start: f64,
        end: f64,
        lower: &[u8],
        upper: &[u8],
        limit: f64,
        count_at: f64,
        index: Option<f64>,
    ) -> Result<Option<Buffer>> {
        let selection = selection(index, (start, end), (lower, upper), limit, count_at)?;
        Ok(js_result(self.shard.select(&selection))?.map(encode_selected_keys))
    }

    /// Takes a snapshot of the current state.
    #[napi(catch_unwind)]
    pub fn state(&self) -> NativeShardState {
        (self.applied, Snapshot::of(&self.shard)).into()
    }

    /// Replaces the state with a complete snapshot taken at `index`.
    #[napi(catch_unwind)]
    pub fn restore(&mut self, index: f64, pieces: Vec<Buffer>) -> Result<()> {
        let index = number("index", index)?;
        let mut read = SnapshotLoader::new(&self.keyspace);
        for piece in &pieces {
            read.read(piece).map_err(unreadable)?;
        }
        self.shard = read.finish().map_err(unreadable)?;
        self.applied = index;
        self.feed.reset(index, self.shard.range());
        Ok(())
    }

    /// Returns the checksum of the current state.
    #[napi(catch_unwind)]
    pub fn checksum(&self) -> Result<String> {
        checksum_of(Snapshot::of(&self.shard))
    }

    /// Returns the checksum requested by the entry at `index`, or null.
    #[napi(catch_unwind)]
    pub fn checksum_at(&self, index: f64) -> Result<Option<String>> {
        let index = number("index", index)?;
        let checked = self.checked.as_ref().filter(|(at, _)| *at == index);
        checked
            .map(|(_, state)| checksum_of(state.clone()))
            .transpose()
    }

    fn records(&self, from: f64, now: f64) -> Result<Option<OwnedRecords>> {
        let now = number("now", now)?;
        let from = integer("from", from, HASH_MAX)? as u32;
        Ok(self.shard.owned(from, now))
    }
}

fn unreadable(error: impl std::error::Error) -> Failure {
    invalid(error.to_string())
}

fn checksum_of(state: Snapshot) -> Result<String> {
    Ok(format!("{:016x}", js_result(state.state_checksum())?))
}
