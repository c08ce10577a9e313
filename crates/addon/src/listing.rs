//! Ordered keys, and the query and page of an ordered listing.

use napi::bindgen_prelude::Buffer;
use napi_derive::napi;
use raft_kv_routing::{HASH_SPACE, HashRange};
use raft_kv_state::{Direction, ListPage, ListQuery};

use crate::arguments::{integer, number};
use crate::errors::{Result, invalid};
use crate::limits::ID_MAX;
use crate::shard_bytes::{put_item, record_to_vec};

/// Converts an encoded key to bytes that sort in key order. Returns null if it is not a key.
#[napi(catch_unwind, ts_return_type = "Buffer | null")]
pub fn ordered_key(key: &[u8]) -> Option<Buffer> {
    raft_kv_state::ordered_key(key).map(Into::into)
}

/// Validates the arguments of `listShard`.
pub fn list_query(
    (start, end): (f64, f64),
    (lower, upper): (&[u8], &[u8]),
    reverse: bool,
    limit: f64,
    now: f64,
) -> Result<ListQuery> {
    let start = integer("start", start, HASH_SPACE.into())? as u32;
    let end = integer("end", end, HASH_SPACE.into())? as u32;
    Ok(ListQuery {
        hashes: HashRange::new(start, end).map_err(|_| invalid("the hash range is empty"))?,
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
