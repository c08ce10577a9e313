//! Encodes shard data for the host. See "Shard buffers" in docs/internals/boundary.md.

use bytes::Bytes;
use napi::bindgen_prelude::Buffer;
use raft_kv_engine::{OwnedRecords, Record};
use raft_kv_state::{
    Answer, CopyBatch, ExpiryBatch, ExpiryLimits, HookEvents, SessionMark, Unreadable,
};

use crate::arguments::{integer, number};
use crate::errors::{Result, invalid};
use crate::limits::{ID_MAX, KEYS_PAGE_BYTES};

const RECORD_HEADER_BYTES: usize = 28;

/// Decodes the tickets and results that accompany a proposal, or returns `None` if they are malformed.
pub fn decode_replies(mut list: &[u8]) -> Option<Vec<(u64, Bytes)>> {
    let mut replies = Vec::new();
    while !list.is_empty() {
        let (ticket, rest) = list.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (results, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        replies.push((u64::from_le_bytes(*ticket), Bytes::copy_from_slice(results)));
        list = rest;
    }
    Some(replies)
}

/// Encodes a record for `findRecord`.
pub fn encode_record(record: &Record) -> Buffer {
    record_to_vec(record).into()
}

/// Encodes a record as a vector, for use in a list.
pub fn record_to_vec(record: &Record) -> Vec<u8> {
    let whole = record.value.whole();
    let count = whole.map_or_else(|| record.value.chunks().count(), |_| 0);
    let mut bytes = Vec::with_capacity(RECORD_HEADER_BYTES + whole.map_or(0, <[u8]>::len));
    bytes.extend(record_header(record, count));
    for (number, chunk) in record.value.chunks().take(count) {
        put_chunk_header(&mut bytes, number, Some(chunk));
    }
    record.value.append_to(&mut bytes);
    bytes
}

/// Encodes a record in place and returns its length, or `None` if it is chunked or does not fit.
pub fn put_record(record: &Record, out: &mut [u8]) -> Option<usize> {
    let whole = record.value.whole()?;
    let length = RECORD_HEADER_BYTES + whole.len();
    let (head, value) = out.get_mut(..length)?.split_at_mut(RECORD_HEADER_BYTES);
    head.copy_from_slice(&record_header(record, 0));
    value.copy_from_slice(whole);
    Some(length)
}

/// Encodes a record with only its changed chunks, for `refreshRecord`.
pub fn encode_changed_chunks(record: &Record, chunks: &[(u64, Option<&[u8]>)]) -> Buffer {
    let mut bytes = record_header(record, chunks.len()).to_vec();
    for &(number, chunk) in chunks {
        put_chunk_header(&mut bytes, number, chunk);
    }
    for (_, chunk) in chunks {
        bytes.extend_from_slice(chunk.unwrap_or_default());
    }
    bytes.into()
}

fn put_chunk_header(out: &mut Vec<u8>, number: u64, chunk: Option<&[u8]>) {
    out.extend((number as f64).to_le_bytes());
    out.extend(chunk.map_or(u32::MAX, |it| it.len() as u32).to_le_bytes());
}

fn record_header(record: &Record, chunks: usize) -> [u8; RECORD_HEADER_BYTES] {
    let numbers = [
        record.version as f64,
        record.size.get(),
        record.expires_ms as f64,
    ];
    let mut head = [0; RECORD_HEADER_BYTES];
    head[..24].copy_from_slice(numbers.map(f64::to_le_bytes).as_flattened());
    head[24..].copy_from_slice(&(chunks as u32).to_le_bytes());
    head
}

/// Encodes the requested chunks for `findChunks`.
pub fn encode_chunks(record: Option<Record>, numbers: &[f64]) -> Result<Buffer> {
    let mut bytes = Vec::new();
    for &given in numbers {
        let number = number("chunk", given)?;
        let chunk = record.as_ref().and_then(|it| it.value.chunk(number));
        put_item(&mut bytes, chunk);
    }
    Ok(bytes.into())
}

/// Appends a length-prefixed record or chunk. A missing item has length 0.
pub fn put_item(out: &mut Vec<u8>, item: Option<&[u8]>) {
    let item = item.unwrap_or_default();
    out.extend((item.len() as u32).to_le_bytes());
    out.extend_from_slice(item);
}

/// Encodes an answer for `precheckCommand`.
pub fn encode_answer(answer: &Answer) -> Buffer {
    let mut bytes = Vec::new();
    answer.put(&mut bytes);
    bytes.into()
}

/// Reads an idempotency key from the start of the hash that is passed to `findId`.
pub fn id_name(name: &[u8]) -> Result<u64> {
    let id = name.first_chunk().copied().map(u64::from_be_bytes);
    id.ok_or_else(|| invalid("name must have at least 8 bytes"))
}

/// Encodes the result of `excessIdSessions`.
pub fn encode_sessions(sessions: &[SessionMark]) -> Buffer {
    let numbers = sessions
        .iter()
        .flat_map(|it| [it.node as f64, it.incarnation.into()]);
    let bytes: Vec<u8> = numbers.flat_map(f64::to_le_bytes).collect();
    bytes.into()
}

/// Encodes the result of `copyShard`.
pub fn encode_copy_batch(copied: &CopyBatch) -> Buffer {
    let mut bytes = Vec::with_capacity(16 + copied.keys.len());
    bytes.extend((copied.count as u32).to_le_bytes());
    bytes.extend(copied.next.unwrap_or(0).to_le_bytes());
    bytes.extend((copied.changes as f64).to_le_bytes());
    bytes.extend_from_slice(&copied.keys);
    bytes.into()
}

/// Validates the limits passed to `collectDue`.
pub fn expiry_limits(keys: f64, bytes: f64) -> Result<ExpiryLimits> {
    Ok(ExpiryLimits {
        keys: integer("keys", keys, ID_MAX)? as u32,
        bytes: integer("bytes", bytes, ID_MAX)? as u32,
    })
}

/// Encodes the result of `collectDue`.
pub fn encode_expiry_batch(batch: &ExpiryBatch) -> Buffer {
    let mut bytes = Vec::with_capacity(16 + batch.sections.len() + batch.alarms.len());
    bytes.extend((batch.keys as u32).to_le_bytes());
    bytes.extend((batch.next_ms.unwrap_or(0) as f64).to_le_bytes());
    bytes.extend((batch.sections.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&batch.sections);
    bytes.extend_from_slice(&batch.alarms);
    bytes.into()
}

/// Encodes the result of `pendingHookEvents`.
pub fn encode_hook_events(events: &HookEvents) -> Buffer {
    let head = [
        events.count as f64,
        events.bytes as f64,
        events.hashes.into(),
        events.first as f64,
    ];
    [head.map(f64::to_le_bytes).as_flattened(), &events.commands]
        .concat()
        .into()
}

/// Reads and encodes a page for `shardKeys`.
pub fn keys_page(mut records: OwnedRecords, limit: u32) -> std::result::Result<Buffer, Unreadable> {
    let mut bytes = vec![0; 8];
    let mut count = 0_u32;
    let next = records.page(0, |Record { hash, key, .. }| {
        count += 1;
        bytes.extend(hash.hash.to_le_bytes());
        bytes.extend(hash.fingerprint.to_le_bytes());
        bytes.extend_from_slice(&key);
        count >= limit || bytes.len() >= KEYS_PAGE_BYTES
    })?;
    bytes[..4].copy_from_slice(&next.unwrap_or(records.end).to_le_bytes());
    bytes[4..8].copy_from_slice(&count.to_le_bytes());
    Ok(bytes.into())
}
