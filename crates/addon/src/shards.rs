//! `NativeEngine` methods for native shards. Keys are passed encoded.

use bytes::Bytes;
use napi::Env;
use napi::bindgen_prelude::{Buffer, Object, Uint8Array};
use napi_derive::napi;
use raft_kv_engine::{EngineError, NativeShardInfo, Origin, RunOutcome};
use raft_kv_state::HookEventQuery;

use crate::{
    arguments::{id, integer, member_or_client, number},
    engine::NativeEngine,
    errors::{Result, from_engine, invalid},
    limits::ID_MAX,
    listing::hash_range,
    promise::promise,
    shard_bytes::{
        decode_replies, encode_answer, encode_chunks, encode_expiry_batch, encode_hook_events,
        encode_record, encode_sessions, expiry_limits, id_name, put_item, record_to_vec,
    },
};

#[napi]
impl NativeEngine {
    /// Raises the data directory's format so that releases below a feature level refuse to open it.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn require_feature_level<'env>(&self, env: &'env Env, level: f64) -> Result<Object<'env>> {
        let (engine, level) = (self.delivery.engine()?, id("level", level)?);
        let handle = engine.clone();
        promise(env, &engine, async move {
            handle.require_feature_level(level).await
        })
    }

    /// Replies to a "run" event. `outcome` is 0 if all commands completed, 1 if none ran, or 2 if
    /// some may have taken effect. Returns whether the sender is still waiting.
    #[napi(catch_unwind)]
    pub fn complete_run(&self, ticket: f64, outcome: f64, results: &[u8]) -> Result<bool> {
        let ticket = number("ticket", ticket)?;
        let outcome = match integer("outcome", outcome, 2)? {
            0 => RunOutcome::Done(Bytes::copy_from_slice(results)),
            1 => RunOutcome::NotRun,
            _ => RunOutcome::Unknown,
        };
        self.delivery
            .with_engine(|engine| Ok(engine.complete_run(ticket, outcome)))
    }

    /// Copies the first `byteLength` bytes and proposes them as an entry. An "entry applied" or
    /// "entry failed" event with this `number` reports the result. The engine sends the `replies`
    /// to "run" events if the shard accepts the whole entry.
    #[napi(catch_unwind)]
    pub fn propose(
        &self,
        group: f64,
        number: f64,
        entry: &[u8],
        byte_length: f64,
        replies: Option<&[u8]>,
    ) -> Result<()> {
        let (group, number) = (id("group", group)?, self::number("number", number)?);
        let length = integer("byteLength", byte_length, entry.len() as u64)? as usize;
        if length == 0 {
            return Err(invalid("entry must not be empty"));
        }
        let replies = decode_replies(replies.unwrap_or_default())
            .ok_or_else(|| invalid("the list of replies is malformed"))?;
        self.delivery.with_engine(|engine| {
            engine.propose_with_replies(group, number, &entry[..length], replies);
            Ok(())
        })
    }

    /// Like `propose` for several shards of one Raft group, whose entries become one log entry.
    #[napi(catch_unwind)]
    pub fn propose_joint(
        &self,
        groups: Vec<f64>,
        numbers: Vec<f64>,
        entries: Vec<Uint8Array>,
    ) -> Result<()> {
        if groups.len() != numbers.len() || groups.len() != entries.len() {
            return Err(invalid(
                "groups, numbers and entries must have the same length",
            ));
        }
        let parts = groups
            .iter()
            .zip(numbers)
            .zip(&entries)
            .map(|((&group, it), entry)| {
                Ok((id("group", group)?, number("number", it)?, &entry[..]))
            });
        let parts = parts.collect::<Result<Vec<_>>>()?;
        self.delivery.with_engine(|engine| {
            engine.propose_joint(&parts);
            Ok(())
        })
    }

    /// Sets whether the engine takes a shard's puts. Returns the index of the last "puts applied"
    /// event, or infinity while puts are unfinished. Those precede the next proposed entry.
    #[napi(catch_unwind)]
    pub fn allow_puts(&self, group: f64, is_allowed: bool) -> Result<f64> {
        let group = id("group", group)?;
        self.delivery.with_engine(|engine| {
            let reported = engine.allow_puts(group, is_allowed);
            Ok(reported.map_or(f64::INFINITY, |index| index as f64))
        })
    }

    /// Returns a key's committed record on this node, or null. May block on the disk.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn find_record(&self, group: f64, key: &[u8]) -> Result<Option<Buffer>> {
        let group = id("group", group)?;
        let record = self
            .delivery
            .with_engine(|engine| js_result(engine.find_record(group, key)))?;
        Ok(record.map(|record| encode_record(&record)))
    }

    /// Reads the records of several length-prefixed keys. Large results may omit the last ones.
    #[napi(catch_unwind, ts_return_type = "Promise<Buffer>")]
    pub fn find_records<'env>(
        &self,
        env: &'env Env,
        group: f64,
        keys: &[u8],
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, keys) = (id("group", group)?, keys.to_vec());
        let handle = engine.clone();
        promise(env, &engine, async move {
            let mut bytes = Vec::new();
            for record in handle.find_records(group, keys).await? {
                put_item(&mut bytes, record.as_ref().map(record_to_vec).as_deref());
            }
            Ok(Buffer::from(bytes))
        })
    }

    /// Resolves once `findRecord` is unlikely to block on the disk.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn fetch_record<'env>(
        &self,
        env: &'env Env,
        group: f64,
        key: &[u8],
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, key) = (id("group", group)?, key.to_vec());
        let handle = engine.clone();
        promise(env, &engine, async move {
            handle.fetch_record(group, key).await
        })
    }

    /// Returns the time that a command run now by the group's leader would see, in Unix ms, or 0.
    #[napi(catch_unwind)]
    pub fn group_time(&self, group: f64) -> Result<f64> {
        let group = id("group", group)?;
        self.delivery
            .with_engine(|engine| Ok(engine.group_time_ms(group).unwrap_or(0.0)))
    }

    /// Returns the requested chunks of a key's chunked value.
    #[napi(catch_unwind)]
    pub fn find_chunks(&self, group: f64, key: &[u8], numbers: Vec<f64>) -> Result<Buffer> {
        let group = id("group", group)?;
        let record = self
            .delivery
            .with_engine(|engine| js_result(engine.find_record(group, key)))?;
        encode_chunks(record, &numbers)
    }

    /// Returns the status of a native shard, or null if this node does not have it.
    #[napi(catch_unwind, ts_return_type = "NativeShardStatus | null")]
    pub fn shard_info(&self, group: f64) -> Result<Option<NativeShardStatus>> {
        let group = id("group", group)?;
        self.delivery
            .with_engine(|engine| Ok(engine.shard_info(group).map(Into::into)))
    }

    /// Returns the bytes of the key that has most of a shard's bytes, or of another if none has.
    #[napi(catch_unwind)]
    pub fn dominant_key_bytes(&self, group: f64) -> Result<f64> {
        let group = id("group", group)?;
        self.delivery
            .with_engine(|engine| Ok(engine.dominant_weight(group) as f64))
    }

    /// Returns the answer that the shard would give instead of accepting a command, encoded as in
    /// the "entry applied" event, or null. Without a key, only key-independent checks run.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn precheck_command(
        &self,
        group: f64,
        node: f64,
        incarnation: f64,
        request: f64,
        key: Option<&[u8]>,
    ) -> Result<Option<Buffer>> {
        let (group, origin) = (id("group", group)?, origin(node, incarnation, request)?);
        let answer = self
            .delivery
            .with_engine(|engine| Ok(engine.precheck_command(group, origin, key)))?;
        Ok(answer.as_ref().map(encode_answer))
    }

    /// Whether a transaction's attempt with this stamp can still commit on its home shard at `now`.
    #[napi(catch_unwind)]
    pub fn is_attempt_open(
        &self,
        group: f64,
        node: f64,
        incarnation: f64,
        request: f64,
        stamp: f64,
        now: f64,
    ) -> Result<bool> {
        let (group, attempt) = (id("group", group)?, origin(node, incarnation, request)?);
        let (stamp, now) = (crate::arguments::stamp(stamp)?, number("now", now)?);
        self.delivery
            .with_engine(|engine| Ok(engine.is_attempt_open(group, attempt, stamp, now)))
    }

    /// Returns the reply stored for an idempotency key, or null. `name` is the hash of the key and
    /// the command's id.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn find_id(&self, group: f64, key: &[u8], name: &[u8]) -> Result<Option<Buffer>> {
        let (group, name) = (id("group", group)?, id_name(name)?);
        self.delivery
            .with_engine(|engine| Ok(engine.find_id(group, key, name).map(Buffer::from)))
    }

    /// Returns a page of the idempotency keys on the hashes `start..end` with a version above
    /// `after`, from segment number `from` on. Returns null if the shard owns no key.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn list_ids(
        &self,
        group: f64,
        start: f64,
        end: f64,
        after: f64,
        from: f64,
    ) -> Result<Option<Buffer>> {
        let (group, from) = (id("group", group)?, id("from", from)?);
        let (hashes, after) = (hash_range(start, end)?, number("after", after)?);
        let ids = self
            .delivery
            .with_engine(|engine| Ok(engine.stored_ids(group)))?;
        Ok(ids.map(|ids| ids.page(hashes, after, from).into()))
    }

    /// The sessions with idempotency keys of 0.4.0 that must be evicted before a handoff. Returns
    /// null if there is no such shard.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn excess_id_sessions(&self, group: f64) -> Result<Option<Buffer>> {
        let group = id("group", group)?;
        let sessions = self
            .delivery
            .with_engine(|engine| Ok(engine.excess_id_sessions(group)))?;
        Ok(sessions.as_deref().map(encode_sessions))
    }

    /// Whether a transaction may be changing a key, so that its record must not be served.
    #[napi(catch_unwind)]
    pub fn may_be_locked(&self, group: f64, key: &[u8]) -> Result<bool> {
        let group = id("group", group)?;
        self.delivery
            .with_engine(|engine| Ok(engine.may_be_locked(group, key)))
    }

    /// Returns the shard's intents and commit records, or null if it has none.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn describe_transactions(&self, group: f64) -> Result<Option<Buffer>> {
        let group = id("group", group)?;
        self.delivery
            .with_engine(|engine| Ok(engine.describe_transactions(group).map(Into::into)))
    }

    /// Collects a bounded batch of the expiries and alarms due at `now`. With `notifyHook`, the
    /// expiries produce hook events. The limits apply only if they exceed the defaults.
    #[napi(catch_unwind, ts_return_type = "Promise<Buffer>")]
    pub fn collect_due<'env>(
        &self,
        env: &'env Env,
        group: f64,
        now: f64,
        notify_hook: bool,
        keys: f64,
        bytes: f64,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, now) = (id("group", group)?, number("now", now)?);
        let (handle, expiry_limits) = (engine.clone(), expiry_limits(keys, bytes)?);
        promise(env, &engine, async move {
            let batch = handle
                .collect_due(group, now, notify_hook, expiry_limits)
                .await?;
            Ok(encode_expiry_batch(&batch))
        })
    }

    /// Reads about `maxBytes` of the pending hook events of entries after index `after`, starting
    /// at position `from`. Returns null if there is no such shard. See docs/internals/state.md for
    /// the layout.
    #[napi(catch_unwind, ts_return_type = "Buffer | null")]
    pub fn pending_hook_events(
        &self,
        group: f64,
        after: f64,
        from: f64,
        max_bytes: f64,
        has_views: bool,
    ) -> Result<Option<Buffer>> {
        let group = id("group", group)?;
        let query = hook_event_query(after, from, max_bytes, has_views)?;
        self.delivery.with_engine(|engine| {
            Ok(engine
                .pending_hook_events(group, query)
                .as_ref()
                .map(encode_hook_events))
        })
    }

    /// Resolves to the state checksum requested by the entry at `index`, once that is applied here.
    /// Resolves to null if it is not reached or a later request superseded it. May fail with
    /// `DATA_CORRUPTED`.
    #[napi(catch_unwind, ts_return_type = "Promise<string | null>")]
    pub fn shard_checksum<'env>(
        &self,
        env: &'env Env,
        group: f64,
        index: f64,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, index) = (id("group", group)?, number("index", index)?);
        let handle = engine.clone();
        promise(env, &engine, async move {
            let checksum = handle.shard_checksum(group, index).await?;
            Ok(checksum.map(|checksum| format!("{checksum:016x}")))
        })
    }
}

/// Converts a result's error for JavaScript.
pub(crate) fn js_result<T>(result: std::result::Result<T, impl Into<EngineError>>) -> Result<T> {
    result.map_err(|error| from_engine(&error.into()))
}

/// Validates the arguments of `pendingHookEvents`.
pub fn hook_event_query(
    after: f64,
    from: f64,
    max_bytes: f64,
    has_views: bool,
) -> Result<HookEventQuery> {
    Ok(HookEventQuery {
        after: number("after", after)?,
        from: integer("from", from, ID_MAX)? as usize,
        bytes: integer("maxBytes", max_bytes, ID_MAX)? as usize,
        has_views,
    })
}

/// Validates the session and request number that identify a command.
pub fn origin(node: f64, incarnation: f64, request: f64) -> Result<Origin> {
    Ok(Origin {
        node: member_or_client("node", node)?,
        incarnation: integer("incarnation", incarnation, u32::MAX.into())? as u32,
        request: number("request", request)?,
    })
}

/// The status of a native shard.
#[napi(object, object_from_js = false)]
pub struct NativeShardStatus {
    /// The first owned hash.
    pub start: u32,
    /// The exclusive end of the owned range. Equals `start` if nothing is owned.
    pub end: u32,
    /// The shard's lifecycle state.
    #[napi(
        ts_type = "'uninitialised' | 'serving' | 'copying' | 'handed over' | 'drained' | 'awaiting' | 'extending'"
    )]
    pub status: String,
    /// The active transfer's number, or 0.
    pub transfer: f64,
    /// The first hash of the range being transferred.
    pub moving_start: u32,
    /// The exclusive end of the range being transferred.
    pub moving_end: u32,
    /// The other shard's group, or 0. Remains set after the whole range has moved there.
    pub peer: u32,
    /// For an outgoing transfer, the value of `changes` when it began.
    pub since: f64,
    /// The total number of key changes.
    pub changes: f64,
    /// Index of the last applied entry.
    pub applied: f64,
    /// The latest entry timestamp, in Unix ms.
    pub time: f64,
    /// The number of keys in the owned range.
    pub keys: f64,
    /// The total size of those keys, in the application's unit.
    pub size: f64,
    /// The approximate bytes of all stored keys, evicted or not, including a range in transfer.
    pub bytes: f64,
    /// The hash below which all keys are in the ordered index; 0 without an index.
    pub indexed_below: u32,
    /// The version of the definitions of the declared indexes; 0 if there never were any.
    pub index_version: u32,
    /// For each declared index, its number and the hash below which it is complete.
    #[napi(ts_type = "[number, number][]")]
    pub declared_indexes: Vec<(u32, u32)>,
    /// The number of idempotency keys, without those in the format of 0.4.0.
    pub ids: f64,
    /// Their approximate memory use.
    pub id_bytes: f64,
    /// The part of that which came from other shards.
    pub received_id_bytes: f64,
    /// The reading of the ID clock, in milliseconds; 0 until it is first used.
    pub id_clock: f64,
    /// Whether any ids are waiting for the ID clock to advance.
    pub needs_id_clock: bool,
}

impl From<NativeShardInfo> for NativeShardStatus {
    fn from(info: NativeShardInfo) -> Self {
        let moving = info.transfer.map(|transfer| transfer.range);
        Self {
            start: info.start,
            end: info.end,
            status: info.status.into(),
            transfer: info.transfer.map_or(0.0, |transfer| transfer.number as f64),
            moving_start: moving.map_or(0, |range| range.start()),
            moving_end: moving.map_or(0, |range| range.end()),
            peer: info.peer.unwrap_or(0),
            since: info.since as f64,
            changes: info.changes as f64,
            applied: info.applied as f64,
            time: info.now_ms as f64,
            keys: info.keys as f64,
            size: info.size,
            bytes: info.weight as f64,
            indexed_below: info.indexed_below.unwrap_or(0),
            index_version: info.index_version,
            declared_indexes: info.declared_indexes,
            ids: info.ids.count as f64,
            id_bytes: info.ids.bytes as f64,
            received_id_bytes: info.ids.received_bytes as f64,
            id_clock: info.id_clock_ms as f64,
            needs_id_clock: info.needs_id_clock,
        }
    }
}
