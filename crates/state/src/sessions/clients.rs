//! The sessions of clients. They have their own table and limits, so that they cannot displace
//! members' sessions or idempotency keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::entry::SessionMark;

use super::{Session, Sessions};

/// The lowest node id of a client, as enforced by the transport.
pub(crate) const FIRST_CLIENT_NODE: u64 = 3 << 51;

/// Client sessions per shard.
pub(crate) const CLIENT_SESSIONS_MAX: usize = 16 * 1024;

/// Idle time after which a client's session is evicted.
pub(crate) const CLIENT_IDLE_MS: u64 = 10 * 60_000;

/// Bytes of clients' results above which the shorter idle time applies.
const RESULT_BYTES_TARGET: u64 = 16 * 1024 * 1024;
const SHORT_IDLE_MS: u64 = 60_000;

/// Bytes of clients' results above which even active sessions are evicted.
const RESULT_BYTES_MAX: u64 = 128 * 1024 * 1024;

pub(super) fn is_client(node: u64) -> bool {
    node >= FIRST_CLIENT_NODE
}

/// Client sessions, indexed for eviction. A session leaves the index while an entry changes it.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientTable {
    pub(super) by_node: BTreeMap<u64, Session>,
    /// Bytes of results, by last-seen time and node.
    by_age: BTreeMap<(u64, u64), u64>,
    /// The sum of `by_age`.
    bytes: u64,
}

impl ClientTable {
    /// The least recently seen session, if a limit requires its eviction.
    fn next_to_evict(&self, now_ms: u64) -> Option<u64> {
        let (&(last_seen_ms, node), _) = self.by_age.first_key_value()?;
        let idle_ms = now_ms.saturating_sub(last_seen_ms);
        let is_due = self.by_node.len() > CLIENT_SESSIONS_MAX
            || self.bytes > RESULT_BYTES_MAX
            || idle_ms >= CLIENT_IDLE_MS
            || (idle_ms >= SHORT_IDLE_MS && self.bytes > RESULT_BYTES_TARGET);
        is_due.then_some(node)
    }
}

impl Sessions {
    /// Enforces the limits after the sections of an entry with these sessions were applied.
    pub(crate) fn evict_clients(&mut self, marks: &[SessionMark], now_ms: u64) {
        for mark in marks {
            self.index_client(mark.node);
        }
        while let Some(node) = self.clients.next_to_evict(now_ms) {
            self.evict(node);
        }
    }

    /// Adds a client's session to the index, or updates its size. Ignores other nodes.
    pub(crate) fn index_client(&mut self, node: u64) {
        if !is_client(node) {
            return;
        }
        let table = Arc::make_mut(&mut self.clients);
        if let Some(session) = table.by_node.get_mut(&node) {
            // Snapshots omit acknowledged results, and all replicas must count the same size.
            session.results.trim(session.acknowledged);
            let bytes = session.results.bytes();
            let before = table.by_age.insert((session.last_seen_ms, node), bytes);
            table.bytes = table.bytes + bytes - before.unwrap_or(0);
        }
    }

    /// Must precede any change to a session's last-seen time. Ignores nodes other than clients.
    pub(super) fn unindex_client(&mut self, node: u64) {
        if !is_client(node) {
            return;
        }
        let table = Arc::make_mut(&mut self.clients);
        if let Some(session) = table.by_node.get(&node) {
            let bytes = table.by_age.remove(&(session.last_seen_ms, node));
            table.bytes -= bytes.unwrap_or(0);
        }
    }
}
