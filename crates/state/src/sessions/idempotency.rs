//! Idempotency keys as releases up to 0.4.0 stored them, and 0.5.0 below feature level 4. They are
//! only read until they expire.
//!
//! An id is a request of a *synthetic session*, one that belongs to no real node. Its request
//! number derives from the key and the id, so the result is retained and transferred like any
//! other. Eviction acknowledges a session as a whole.

use crate::entry::{Outcome, SessionMark};
use crate::limits::{NUMBER_MAX, SESSIONS_MAX};
use crate::small_bytes::SmallBytes;

use super::Sessions;
use super::clients::is_client;

/// Bytes of results that a shard retains for idempotency keys. They travel in certificates, which
/// must fit in a command argument.
pub(crate) const IDS_BYTES_MAX: u64 = if cfg!(test) {
    8 * 1024
} else {
    4 * 1024 * 1024
};

/// Maximum sessions evicted at once, since the entry must list them all.
const EVICTED_SESSIONS_MAX: usize = SESSIONS_MAX / 4;

/// A request number is the upper part of an id.
const REQUEST_SHIFT: u32 = 12;

/// A result in a session starts with a checksum of 16 bytes, and a reply with the first 8 of them.
const CHECKSUM_BYTES: usize = 16;
const REPLY_CHECKSUM_BYTES: usize = 8;

/// The first synthetic node id. Members' ids have 52 bits.
pub(crate) const FIRST_NODE: u64 = 1 << 52;

pub(super) fn is_synthetic(node: u64) -> bool {
    node >= FIRST_NODE && !is_client(node)
}

impl SessionMark {
    /// Whether this is a synthetic session.
    pub(crate) fn holds_ids(&self) -> bool {
        is_synthetic(self.node)
    }
}

impl Sessions {
    /// The reply for an id that a synthetic session holds.
    pub(crate) fn find_id(&self, id: u64) -> Option<Vec<u8>> {
        let result = self.find_request(id >> REQUEST_SHIFT)?.bytes();
        let (checksum, value) = result.split_at_checked(CHECKSUM_BYTES)?;
        Some([&checksum[..REPLY_CHECKSUM_BYTES], value].concat())
    }

    fn find_request(&self, request: u64) -> Option<&Outcome<SmallBytes>> {
        let synthetic = self.by_node.range(FIRST_NODE..);
        let mut live = synthetic.filter(|(_, session)| session.acknowledged <= request);
        live.find_map(|(_, session)| session.results.find(request))
    }

    /// Whether there is a synthetic session.
    pub(crate) fn has_ids(&self) -> bool {
        let last = self.by_node.last_key_value();
        last.is_some_and(|(&node, _)| is_synthetic(node))
    }

    /// Drops all synthetic sessions.
    pub(crate) fn drop_ids(&mut self) {
        while self.has_ids() {
            self.by_node.pop_last();
        }
    }

    /// The watermarks that evict the oldest sessions above the size limit, which merges can exceed.
    pub(crate) fn excess_id_sessions(&self) -> Vec<SessionMark> {
        let synthetic = self.by_node.range(FIRST_NODE..);
        let live = synthetic.filter(|(_, it)| it.acknowledged == 0 && it.results.bytes() > 0);
        let mut bytes: u64 = live.clone().map(|(_, it)| it.results.bytes()).sum();
        let mut to_evict = Vec::new();
        if bytes <= IDS_BYTES_MAX {
            return to_evict;
        }
        let mut oldest: Vec<_> = live.collect();
        oldest.sort_unstable_by_key(|&(&node, session)| (session.last_seen_ms, node));
        for (&node, session) in oldest.into_iter().take(EVICTED_SESSIONS_MAX) {
            to_evict.push(SessionMark {
                node,
                incarnation: session.incarnation,
                acknowledged: NUMBER_MAX,
            });
            bytes -= session.results.bytes();
            if bytes <= IDS_BYTES_MAX {
                break;
            }
        }
        to_evict
    }
}
