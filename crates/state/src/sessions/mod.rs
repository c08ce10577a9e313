//! Client sessions, which provide exactly-once execution and keep retries in order.

mod clients;
mod codec;
mod fence;
mod handoff;
mod idempotency;
mod results;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::entry::{EvictionMarks, Origin, Outcome, SessionFence, SessionMark};
use crate::guards::{Guard, is_enabled};
use crate::limits::SESSIONS_MAX;
use crate::small_bytes::SmallBytes;

use clients::{ClientTable, is_client};
use idempotency::is_synthetic;
use results::Results;

pub use handoff::{HandoffSize, UnacknowledgedResults};
pub(crate) use results::RetainedResult;
#[cfg(test)]
pub(crate) use {
    clients::{CLIENT_IDLE_MS, CLIENT_SESSIONS_MAX, FIRST_CLIENT_NODE},
    idempotency::{FIRST_NODE as FIRST_SYNTHETIC_NODE, IDS_BYTES_MAX},
    results::RESULT_OVERHEAD_BYTES,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestStatus<'a> {
    /// It has had no effect yet.
    Open,
    /// It already has an outcome.
    Known(&'a Outcome<SmallBytes>),
    /// It was acknowledged, or its sender has restarted.
    Stale,
}

/// For each sender, the unacknowledged results and the requests that are awaiting retry.
///
/// Requests are tracked individually. Results are dropped when the log acknowledges them or a newer
/// incarnation of the node appears. A full table evicts its least recently seen session, and the
/// fence then refuses that session's retries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    /// The sessions of members and of idempotency keys.
    by_node: BTreeMap<u64, Session>,
    /// Copy-on-write, because it can be large.
    clients: Arc<ClientTable>,
    /// `None` while the fence is off.
    evicted: Option<EvictionMarks>,
}

#[derive(Clone, Debug, Default)]
struct Session {
    incarnation: u32,
    /// All requests below this number are acknowledged.
    acknowledged: u64,
    /// The shard's time when an entry last listed the session.
    last_seen_ms: u64,
    /// Covers all incarnations of the node.
    fence: SessionFence,
    results: Results,
    /// Key hash and number of each refused request that the sender is expected to retry.
    awaiting_retry: BTreeSet<(u32, u64)>,
}

impl Sessions {
    /// Applies an entry's watermarks, which must be unique and sorted by node.
    pub(crate) fn apply_marks(&mut self, marks: &[SessionMark], now_ms: u64) {
        for mark in marks {
            if let Some(session) = self.open(mark) {
                session.last_seen_ms = now_ms;
                session.acknowledge(mark.acknowledged);
            }
        }
        self.evict_excess(marks);
    }

    pub(crate) fn request_status(&self, origin: Origin) -> RequestStatus<'_> {
        let Some(session) = self.table(origin.node).get(&origin.node) else {
            return RequestStatus::Open;
        };
        if session.incarnation < origin.incarnation {
            return RequestStatus::Open;
        }
        let is_stale =
            session.incarnation > origin.incarnation || origin.request < session.acknowledged;
        if is_stale && is_enabled(Guard::Acknowledged) {
            return RequestStatus::Stale;
        }
        match session.results.find(origin.request) {
            Some(outcome) if is_enabled(Guard::Known) => RequestStatus::Known(outcome),
            _ => RequestStatus::Open,
        }
    }

    /// Whether an earlier request on the same hash is awaiting retry. Ignores requests up to
    /// `after`, which were covered when that request was checked.
    pub(crate) fn is_blocked(&self, origin: Origin, hash: u32, after: Option<u64>) -> bool {
        let Some(session) = self.session(origin) else {
            return false;
        };
        let first = after.map_or(session.acknowledged, |after| after + 1);
        // `range` panics on inverted bounds.
        first < origin.request
            && !session.awaiting_retry.is_empty()
            && is_enabled(Guard::Overtaking)
            && session
                .awaiting_retry
                .range((hash, first)..(hash, origin.request))
                .next()
                .is_some()
    }

    /// Whether the request itself is awaiting retry.
    pub(crate) fn is_awaiting_retry(&self, origin: Origin, hash: u32) -> bool {
        self.session(origin)
            .is_some_and(|session| session.awaiting_retry.contains(&(hash, origin.request)))
    }

    /// Retains the outcomes of accepted requests. All must belong to the session of `first`.
    #[inline]
    pub(crate) fn record_results<'a>(
        &mut self,
        first: Origin,
        hash: u32,
        outcomes: impl IntoIterator<Item = (u64, Outcome<&'a [u8]>)>,
    ) {
        let Some(session) = self.session_mut(first) else {
            return;
        };
        let results = outcomes.into_iter().map(|(request, outcome)| {
            session.awaiting_retry.remove(&(hash, request));
            let outcome = outcome.map(SmallBytes::from);
            RetainedResult {
                request,
                hash,
                outcome,
            }
        });
        session.results.record_results(results);
    }

    /// Whether the request can still take effect.
    pub(crate) fn is_open(&self, origin: Origin) -> bool {
        self.request_status(origin) == RequestStatus::Open
    }

    pub(crate) fn clear_retry(&mut self, origin: Origin, hash: u32) {
        if let Some(session) = self.session_mut(origin) {
            session.awaiting_retry.remove(&(hash, origin.request));
        }
    }

    /// Marks a request as awaiting retry, unless it has an outcome or is stale.
    pub(crate) fn expect_retry(&mut self, origin: Origin, hash: u32) {
        if !self.is_open(origin) {
            return;
        }
        if let Some(session) = self.session_mut(origin) {
            session.awaiting_retry.insert((hash, origin.request));
        }
    }

    /// All sessions, sorted by node.
    fn all(&self) -> impl Iterator<Item = (&u64, &Session)> {
        self.by_node.iter().chain(&self.clients.by_node)
    }

    /// The table for the session of `node`.
    fn table(&self, node: u64) -> &BTreeMap<u64, Session> {
        match is_client(node) {
            true => &self.clients.by_node,
            false => &self.by_node,
        }
    }

    fn table_mut(&mut self, node: u64) -> &mut BTreeMap<u64, Session> {
        match is_client(node) {
            true => &mut Arc::make_mut(&mut self.clients).by_node,
            false => &mut self.by_node,
        }
    }

    fn session(&self, origin: Origin) -> Option<&Session> {
        let session = self.table(origin.node).get(&origin.node)?;
        (session.incarnation == origin.incarnation).then_some(session)
    }

    fn session_mut(&mut self, origin: Origin) -> Option<&mut Session> {
        let session = self.table_mut(origin.node).get_mut(&origin.node)?;
        (session.incarnation == origin.incarnation).then_some(session)
    }

    /// Gets or creates the session. Returns `None` if a newer incarnation is known. A client's
    /// session must be indexed again afterwards.
    fn open(&mut self, mark: &SessionMark) -> Option<&mut Session> {
        self.unindex_client(mark.node);
        let floor = self.evicted.unwrap_or_default().floor_of(mark.node);
        let slot = self.table_mut(mark.node).entry(mark.node);
        let session = slot.or_insert_with(|| Session {
            fence: SessionFence { floor, highest: 0 },
            ..Session::default()
        });
        if session.incarnation < mark.incarnation {
            *session = Session {
                incarnation: mark.incarnation,
                fence: session.fence,
                ..Session::default()
            };
        }
        (session.incarnation == mark.incarnation).then_some(session)
    }

    /// Evicts the least recently seen sessions above the members' limit, except those in `marks`.
    fn evict_excess(&mut self, marks: &[SessionMark]) {
        let is_named = |node| marks.binary_search_by_key(&node, |mark| mark.node).is_ok();
        while self.by_node.len() > SESSIONS_MAX {
            let others = self.by_node.iter().filter(|&(&node, _)| !is_named(node));
            // The processes of a shared node come and go, and must not displace idempotency keys,
            // which the fence does not cover. Those may keep half of the table.
            let ids = self.by_node.keys().filter(|&&node| is_synthetic(node));
            let spares_ids = self.is_fenced() && ids.count() <= SESSIONS_MAX / 2;
            let oldest = others.min_by_key(|&(&node, session)| {
                (spares_ids && is_synthetic(node), session.last_seen_ms, node)
            });
            let Some(node) = oldest.map(|(&node, _)| node) else {
                return;
            };
            self.evict(node);
        }
    }
}

impl Session {
    fn acknowledge(&mut self, acknowledged: u64) {
        if acknowledged <= self.acknowledged {
            return;
        }
        self.acknowledged = acknowledged;
        self.results.acknowledge(acknowledged);
        self.awaiting_retry
            .retain(|&(_, request)| request >= acknowledged);
    }
}
