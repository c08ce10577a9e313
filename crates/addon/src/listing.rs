//! Ordered keys, and the queries and pages of listings and selections.

use napi::bindgen_prelude::Buffer;
use napi_derive::napi;
use raft_kv_routing::{HASH_SPACE, HashRange};
use raft_kv_state::{Direction, KeyBounds, ListPage, ListQuery, SelectedKeys, Selection};

use crate::arguments::{integer, number};
use crate::errors::{Result, invalid};
use crate::limits::ID_MAX;
use crate::shard_bytes::{put_item, record_to_vec};

/// Converts an encoded key to bytes that sort in key order. Returns null if it is not a key.
#[napi(catch_unwind, ts_return_type = "Buffer | null")]
pub fn ordered_key(key: &[u8]) -> Option<Buffer> {
    raft_kv_state::ordered_key(key).map(Into::into)
}

pub(crate) fn hash_range(start: f64, end: f64) -> Result<HashRange> {
    let start = integer("start", start, HASH_SPACE.into())? as u32;
    let end = integer("end", end, HASH_SPACE.into())? as u32;
    HashRange::new(start, end).map_err(|_| invalid("the hash range is empty"))
}

fn index_number(index: Option<f64>) -> Result<u32> {
    Ok(integer("index", index.unwrap_or(0.0), u32::MAX.into())? as u32)
}

/// Copies a range of ordered keys.
pub fn key_bounds(lower: &[u8], upper: &[u8]) -> KeyBounds {
    let (lower, upper) = (lower.to_vec(), upper.to_vec());
    KeyBounds { lower, upper }
}

/// Validates the arguments of `listShard`.
pub fn list_query(
    index: Option<f64>,
    (start, end): (f64, f64),
    (lower, upper): (&[u8], &[u8]),
    reverse: bool,
    limit: f64,
    now: f64,
) -> Result<ListQuery> {
    Ok(ListQuery {
        index: index_number(index)?,
        hashes: hash_range(start, end)?,
        lower: lower.to_vec(),
        upper: upper.to_vec(),
        direction: match reverse {
            true => Direction::Descending,
            false => Direction::Ascending,
        },
        limit: integer("limit", limit, ID_MAX)? as usize,
        now_ms: number("now", now)?,
    })
}

/// Encodes the result of `listShard`. Chunked values are left out.
pub fn encode_list_page(page: ListPage) -> Buffer {
    let mut bytes = page.end.to_le_bytes().to_vec();
    put_item(&mut bytes, page.resume.as_deref());
    for (ordered, record) in &page.records {
        bytes.extend(record.hash.hash.to_le_bytes());
        bytes.extend(record.hash.fingerprint.to_le_bytes());
        put_item(&mut bytes, Some(ordered));
        put_item(&mut bytes, Some(&record.key));
        let whole = record.value.whole().map(|_| record_to_vec(record));
        put_item(&mut bytes, whole.as_deref());
    }
    bytes.into()
}

/// Validates the arguments of `selectKeys`.
pub fn selection(
    index: Option<f64>,
    (start, end): (f64, f64),
    (lower, upper): (&[u8], &[u8]),
    limit: f64,
    count_at: f64,
) -> Result<Selection> {
    let count_at = (count_at >= 0.0).then(|| number("countAt", count_at));
    let index = index_number(index)?;
    let is_everything = index == 0 && lower.is_empty() && upper == [0xff];
    Ok(Selection {
        index,
        hashes: hash_range(start, end)?,
        bounds: (!is_everything).then(|| key_bounds(lower, upper)),
        limit: integer("limit", limit, ID_MAX)? as usize,
        count_at_ms: count_at.transpose()?,
    })
}

/// Encodes the result of `selectKeys`.
pub fn encode_selected_keys(page: SelectedKeys) -> Buffer {
    let rest = page.rest.as_ref();
    let mut bytes = page.end.to_le_bytes().to_vec();
    bytes.extend((page.counted as f64).to_le_bytes());
    bytes.extend(u32::from(rest.is_some()).to_le_bytes());
    let next = rest.and_then(|it| it.hash).unwrap_or(HASH_SPACE);
    bytes.extend(next.to_le_bytes());
    put_item(&mut bytes, rest.map(|it| &it.lower[..]));
    for record in &page.records {
        bytes.extend(record.hash.hash.to_le_bytes());
        bytes.extend(record.hash.fingerprint.to_le_bytes());
        bytes.extend((record.version as f64).to_le_bytes());
        bytes.extend((record.expires_ms as f64).to_le_bytes());
        put_item(&mut bytes, Some(&record.key));
    }
    bytes.into()
}
