//! Answers other nodes' reads of stored values without waking the host.
//!
//! A request lists keys, each as a group u32, a length u32 and the encoded key. The response has one
//! item per key: a length u32 and the encoded value, length 0 for a missing key, or [`DECLINED`].
//! The caller repeats a declined read through the host, which handles every other case.

use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut, Bytes};

use crate::node::Shared;
use crate::raft::Replica;

/// Stands in place of a value's length.
const DECLINED: u32 = u32::MAX;

/// Bounds the time that one request takes on the thread that all groups share.
const KEYS_MAX: usize = 256;

/// Values that would make the response larger are declined. The host's read path has backpressure.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

/// Returns the response, or `None` if the request is malformed.
pub(crate) fn read_values(shared: &Shared, mut request: &[u8]) -> Option<Bytes> {
    let mut response = Vec::with_capacity(256);
    let clock_offset_ms = shared.test_clock_offset_ms.load(Ordering::Relaxed);
    for _ in 0..KEYS_MAX {
        if request.is_empty() {
            break;
        }
        let group = request.try_get_u32_le().ok()?;
        let length = request.try_get_u32_le().ok()?;
        let key = request.split_off(..length as usize)?;
        let group = shared.find(group);
        let answered =
            group.and_then(|group| read_value(&group.replica, key, clock_offset_ms, &mut response));
        if answered.is_none() {
            response.put_u32_le(DECLINED);
        }
    }
    request.is_empty().then(|| response.into())
}

/// Appends a key's value, unless the read has to be declined.
fn read_value(
    replica: &Replica,
    key: &[u8],
    clock_offset_ms: u64,
    response: &mut Vec<u8>,
) -> Option<()> {
    // The host allows read leases only if it need not see each query.
    replica.read_lease().filter(|lease| lease.is_usable())?;
    let applied_before = replica.applied_index.load(Ordering::SeqCst);
    let (index, record) = replica.shard.as_ref()?.try_find_owned(key)?;
    if !replica.lease.confirm_read(index.max(applied_before)) {
        return None;
    }
    let now_ms = || replica.stamper.time_ms() as u64 + clock_offset_ms;
    let value = match &record {
        None => &[][..],
        // An expiry or an alarm takes effect only through an entry of the host.
        Some(record) if record.expires_ms != 0 && record.is_due(now_ms()) => return None,
        Some(record) => record.value.whole()?,
    };
    if response.len() + value.len() > RESPONSE_BYTES_MAX {
        return None;
    }
    replica.quiescence.touch();
    response.put_u32_le(value.len() as u32);
    response.put_slice(value);
    Some(())
}
