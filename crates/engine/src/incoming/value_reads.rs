//! Answers other nodes' reads of stored values without waking the host.
//!
//! A request lists keys, each as a group u32, a length u32 and the encoded key. The response has one
//! item per key: a length u32 and the encoded value, length 0 for a missing key, or [`DECLINED`].
//! The caller repeats a declined read through the host, which handles every other case.
//!
//! A client with a read lease asks for records instead, which it may cache. Their items have the
//! group u32, the tenure u64 and the applied index u64, and then the record unless the key is
//! missing. `docs/internals/boundary.md` has the layout of a record.

use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft_kv_state::Record;

use crate::groups::Endpoint;
use crate::incoming::rights::Rights;
use crate::node::Shared;

/// Stands in place of a value's length.
const DECLINED: u32 = u32::MAX;

/// Bounds the time that one request takes on the thread that all groups share.
const KEYS_MAX: usize = 256;

/// Values that would make the response larger are declined. The host's read path has backpressure.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// Stands in place of the length of a record that is too large to cache.
const TOO_LARGE: u32 = u32::MAX - 1;

/// A client would fetch a larger value after each change, though its queries may need little of it.
const CACHED_VALUE_BYTES_MAX: usize = 64 * 1024;

/// The group, the tenure and the index.
const ITEM_HEADER_BYTES: usize = 20;
const RECORD_HEADER_BYTES: usize = 28;

/// Returns the response, or `None` if the request is malformed.
pub(crate) fn read_values(shared: &Shared, rights: Rights<'_>, request: &[u8]) -> Option<Bytes> {
    read_keys(shared, rights, request, |_, _, record, response| {
        let value = match record {
            None => &[][..],
            Some(record) => record.value.whole()?,
        };
        (response.len() + value.len() <= RESPONSE_BYTES_MAX).then(|| {
            response.put_u32_le(value.len() as u32);
            response.put_slice(value);
        })
    })
}

/// Like [`read_values`], for the cache of the client `from`. Declines shards on which it has no
/// lease.
pub(crate) fn read_records(
    shared: &Shared,
    from: u64,
    rights: Rights<'_>,
    request: &[u8],
) -> Option<Bytes> {
    read_keys(
        shared,
        rights,
        request,
        |endpoint, applied, record, response| {
            let (tenure, index) =
                endpoint
                    .group
                    .replica
                    .read_grants
                    .stamp_for(endpoint.id, from, applied)?;
            let value_bytes = record.map_or(0, |it| it.value.length());
            if value_bytes > CACHED_VALUE_BYTES_MAX {
                response.put_u32_le(TOO_LARGE);
                return Some(());
            }
            if response.len() + value_bytes > RESPONSE_BYTES_MAX {
                return None;
            }
            let record_bytes = record.map_or(0, |_| RECORD_HEADER_BYTES + value_bytes);
            response.put_u32_le((ITEM_HEADER_BYTES + record_bytes) as u32);
            response.put_u32_le(endpoint.id);
            response.put_u64_le(tenure);
            response.put_u64_le(index);
            if let Some(record) = record {
                response.put_f64_le(record.version as f64);
                response.put_f64_le(record.size.get());
                response.put_f64_le(record.expires_ms as f64);
                // Joined chunks are the encoding of the whole value.
                response.put_u32_le(0);
                record.value.append_to(response);
            }
            Some(())
        },
    )
}

/// Replaces each index in a response of [`read_records`] by the f64 that `stamp` returns for its
/// group, tenure and index, or else by negative infinity. Returns `None` if it is malformed.
pub(crate) fn stamp_records(
    response: Bytes,
    stamp: impl Fn(u32, u64, u64) -> Option<f64>,
) -> Option<Bytes> {
    let mut response = BytesMut::from(response);
    let mut rest = &mut response[..];
    while !rest.is_empty() {
        let length = (&*rest.split_off_mut(..4)?).get_u32_le();
        if length != DECLINED && length != TOO_LARGE {
            let item = rest.split_off_mut(..length as usize)?;
            let header = item.get_mut(..ITEM_HEADER_BYTES)?;
            let mut fields = &*header;
            let stamp = stamp(
                fields.get_u32_le(),
                fields.get_u64_le(),
                fields.get_u64_le(),
            );
            (&mut header[ITEM_HEADER_BYTES - 8..]).put_f64_le(stamp.unwrap_or(f64::NEG_INFINITY));
        }
    }
    Some(response.freeze())
}

/// Looks up each key and lets `put` append its item, given the applied index and the record. `put`
/// declines a key by returning `None`.
fn read_keys(
    shared: &Shared,
    rights: Rights<'_>,
    mut request: &[u8],
    put: impl Fn(&Endpoint, u64, Option<&Record>, &mut Vec<u8>) -> Option<()>,
) -> Option<Bytes> {
    let mut response = Vec::with_capacity(256);
    let clock_offset_ms = shared.proposer.test_clock_offset_ms.load(Ordering::Relaxed);
    for _ in 0..KEYS_MAX {
        if request.is_empty() {
            break;
        }
        let group = request.try_get_u32_le().ok()?;
        let length = request.try_get_u32_le().ok()?;
        let key = request.split_off(..length as usize)?;
        let answered = shared.find_endpoint(group).and_then(|endpoint| {
            let (applied, record) = find(&endpoint, rights, key, clock_offset_ms)?;
            put(&endpoint, applied, record.as_ref(), &mut response)?;
            endpoint.group.replica.quiescence.touch();
            Some(())
        });
        if answered.is_none() {
            response.put_u32_le(DECLINED);
        }
    }
    request.is_empty().then(|| response.into())
}

/// A key's latest record and the applied index, unless the read has to be declined.
fn find(
    endpoint: &Endpoint,
    rights: Rights<'_>,
    key: &[u8],
    clock_offset_ms: u64,
) -> Option<(u64, Option<Record>)> {
    let (replica, shard) = (&endpoint.group.replica, &endpoint.shard.as_ref()?.native);
    rights.may_read(shard.keyspace()).then_some(())?;
    // The host allows read leases only if it need not see each query.
    shard.read_lease.is_usable().then_some(())?;
    let applied_before = replica.applied_index.load(Ordering::SeqCst);
    let (index, record) = shard.try_find_owned(key)?;
    // The entry's other parts may not be applied yet, and a later read of those would go back in time.
    if replica.shared_shards().is_some() && index > replica.applied_index.load(Ordering::SeqCst) {
        return None;
    }
    let applied = index.max(applied_before);
    let now_ms = || endpoint.stamper.time_ms() as u64 + clock_offset_ms;
    // An expiry or an alarm takes effect only through an entry of the host.
    let is_due = |it: &Record| it.expires_ms != 0 && it.is_due(now_ms());
    let is_current = replica.lease.confirm_read(applied) && !record.as_ref().is_some_and(is_due);
    is_current.then_some((applied, record))
}
