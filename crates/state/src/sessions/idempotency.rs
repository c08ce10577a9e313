//! Idempotency keys as 0.4.0 stores them. Leaders write them this way until feature level 4 is
//! enabled; after that, they are only read until they expire.
//!
//! An id is stored as a request of a *synthetic session*, one that belongs to no real node. The
//! leader derives the request number from the key and the id, so the result is retained and
//! transferred like any other. A synthetic session accepts ids until it is full, and then the next
//! one starts. Eviction acknowledges the least recently used session as a whole.
//!
//! Each session is specific to one shard and the period between two of its transfers. Another shard
//! that evicts its copy of the session therefore cannot affect ids recorded later.

use std::sync::Arc;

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

/// Bytes of results per synthetic session, the unit of eviction.
pub(crate) const ID_SESSION_BYTES: u64 = IDS_BYTES_MAX / 8;

/// A request number is the upper part of an id.
const REQUEST_SHIFT: u32 = 12;

/// A result in a session starts with a checksum of 16 bytes, and a reply with the first 8 of them.
const CHECKSUM_BYTES: usize = 16;
const REPLY_CHECKSUM_BYTES: usize = 8;

/// The first synthetic node id. Members' ids have 52 bits.
const FIRST_NODE: u64 = 1 << 52;
/// A synthetic node id holds the group, the low bits of the transfer number, and a session slot.
const GROUP_SHIFT: u32 = 21;
const TRANSFER_SHIFT: u32 = 4;
const TRANSFERS: u64 = 1 << (GROUP_SHIFT - TRANSFER_SHIFT);
const SESSION_SLOTS: u64 = 1 << TRANSFER_SHIFT;

pub(super) fn is_synthetic(node: u64) -> bool {
    node >= FIRST_NODE && !is_client(node)
}

impl SessionMark {
    /// Whether this is a synthetic session.
    pub(crate) fn holds_ids(&self) -> bool {
        is_synthetic(self.node)
    }
}

/// The information that a leader needs before it executes a command with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyLookup {
    /// The outcome of the first execution, if the shard still has it.
    pub known: Option<Outcome<Arc<[u8]>>>,
    /// The session under which to record a new outcome.
    pub session: SessionMark,
    /// Watermarks to include in the entry, which evict old sessions to stay within the size limit.
    pub to_evict: Vec<SessionMark>,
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

    /// Looks up the id whose request number is `request`. `hash` is the key's hash, and `transfer`
    /// is the number of the shard's latest transfer.
    pub(crate) fn lookup_id(
        &self,
        group: u32,
        transfer: u64,
        hash: u32,
        request: u64,
    ) -> IdempotencyLookup {
        let known = self.find_request(request);
        let first =
            FIRST_NODE | u64::from(group) << GROUP_SHIFT | (transfer % TRANSFERS) << TRANSFER_SHIFT;
        let session = (first..first + SESSION_SLOTS)
            .find_map(|node| self.available_session(node, hash, request))
            .unwrap_or_else(|| self.recycle_oldest(first));
        IdempotencyLookup {
            known: known.map(|outcome| outcome.map(Arc::from)),
            session,
            to_evict: self.select_evictions(session.node),
        }
    }

    /// Returns the synthetic session `node` if it can accept the request.
    fn available_session(&self, node: u64, hash: u32, request: u64) -> Option<SessionMark> {
        let Some(session) = self.by_node.get(&node) else {
            return Some(mark(node, 1));
        };
        if session.acknowledged > 0 {
            return Some(mark(node, session.incarnation + 1));
        }
        // A lower request whose retry never arrived would block this one.
        let mut before = session.awaiting_retry.range((hash, 0)..(hash, request));
        let is_free = session.results.bytes() < ID_SESSION_BYTES && before.next().is_none();
        is_free.then(|| mark(node, session.incarnation))
    }

    /// Starts a new incarnation of the least recently used session in the slots from `first`.
    fn recycle_oldest(&self, first: u64) -> SessionMark {
        let slots = self.by_node.range(first..first + SESSION_SLOTS);
        let oldest = slots.min_by_key(|&(&node, session)| (session.last_seen_ms, node));
        oldest.map_or(mark(first, 1), |(&node, session)| {
            mark(node, session.incarnation + 1)
        })
    }

    /// Selects sessions to evict, other than `except`. Only their total size is limited, not their
    /// number, because merges bring many small sessions together.
    fn select_evictions(&self, except: u64) -> Vec<SessionMark> {
        let synthetic = self.by_node.range(FIRST_NODE..);
        let live = synthetic.filter(|(_, it)| it.acknowledged == 0 && it.results.bytes() > 0);
        let mut bytes: u64 = live.clone().map(|(_, it)| it.results.bytes()).sum();
        let mut to_evict = Vec::new();
        if bytes <= IDS_BYTES_MAX {
            return to_evict;
        }
        let mut others: Vec<_> = live.filter(|&(&node, _)| node != except).collect();
        others.sort_unstable_by_key(|&(&node, session)| (session.last_seen_ms, node));
        for (&node, session) in others.into_iter().take(EVICTED_SESSIONS_MAX) {
            to_evict.push(SessionMark {
                acknowledged: NUMBER_MAX,
                ..mark(node, session.incarnation)
            });
            bytes -= session.results.bytes();
            if bytes <= IDS_BYTES_MAX {
                break;
            }
        }
        to_evict
    }
}

fn mark(node: u64, incarnation: u32) -> SessionMark {
    SessionMark {
        node,
        incarnation,
        acknowledged: 0,
    }
}
