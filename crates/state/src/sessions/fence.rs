//! The eviction fence, which keeps a request from running again after its session was evicted.
//!
//! A session records the highest stamp of its commands. Evicting it raises its table's eviction
//! mark above that stamp. A new session takes the mark as its floor, and refuses lower stamps.
//! Safety does not depend on clocks: a wrong stamp can only cause a refusal.
//!
//! The fence is off until an entry has a stamps section, because logs from before 0.3.0 may
//! have none, and must replay to the same state.

use std::sync::Arc;

use crate::entry::{EvictionMarks, Fence, SessionFence, SessionMark, StampRange};
use crate::guards::{Guard, is_enabled};
use crate::limits::SESSIONS_MAX;

use super::clients::is_client;
use super::idempotency::is_synthetic;
use super::{Session, Sessions};

/// How far a stamp may be ahead of the shard. After its session's eviction, a stamp in the future
/// would get the first attempts of all new senders refused.
const STAMP_LEAD_SECONDS_MAX: u32 = 60;

impl EvictionMarks {
    /// The floor of a new session of `node`.
    pub(super) fn floor_of(self, node: u64) -> u32 {
        match node {
            _ if is_client(node) => self.clients,
            _ if is_synthetic(node) => 0,
            _ => self.members,
        }
    }
}

impl Sessions {
    pub(crate) fn is_fenced(&self) -> bool {
        self.evicted.is_some()
    }

    /// Whether the leader should enable the fence, well before members' sessions are evicted.
    pub(crate) fn needs_fence(&self) -> bool {
        !self.is_fenced() && self.by_node.len() >= SESSIONS_MAX / 2
    }

    pub(crate) fn enable_fence(&mut self) {
        self.evicted
            .get_or_insert(unfenced_marks(self.by_node.len()));
    }

    /// Checks and records the stamps of an entry whose marks were applied. Missing ranges are 0.
    /// Returns, for each session with unacceptable stamps, its position and an acceptable stamp.
    pub(crate) fn admit_stamps(
        &mut self,
        marks: &[SessionMark],
        stamps: &[StampRange],
        now_ms: u64,
    ) -> Vec<(u32, u32)> {
        let mut refused = Vec::new();
        if !self.is_fenced() {
            return refused;
        }

        for (at, mark) in marks.iter().enumerate() {
            let Some(Session { fence, .. }) = self.session_mut(mark.origin(0)) else {
                continue;
            };
            let range = stamps.get(at).copied().unwrap_or_default();
            match correction(fence.floor, range, now_ms) {
                Some(current) => refused.push((at as u32, current)),
                None => fence.highest = fence.highest.max(range.highest),
            }
        }
        refused
    }

    /// Whether the node's session, or a new one, would accept `stamp` with the fence on.
    pub(crate) fn admits_stamp(&self, node: u64, stamp: u32, now_ms: u64) -> bool {
        let evicted = self.evicted.unwrap_or(unfenced_marks(self.by_node.len()));
        let session = self.table(node).get(&node);
        let floor = session.map_or(evicted.floor_of(node), |it| it.fence.floor);
        let range = StampRange {
            lowest: stamp,
            highest: stamp,
        };
        correction(floor, range, now_ms).is_none()
    }

    /// Makes the eviction of a node's session fence off `stamp`. Returns whether the session still
    /// admits it.
    pub(crate) fn cover_stamp(&mut self, node: u64, stamp: u32) -> bool {
        let Some(Session { fence, .. }) = self.table_mut(node).get_mut(&node) else {
            return false;
        };
        if is_enabled(Guard::RecoveryStamp) {
            fence.highest = fence.highest.max(stamp);
        }
        stamp >= fence.floor || !is_enabled(Guard::RecoveryFloor)
    }

    /// Removes a session and raises its table's eviction mark.
    pub(super) fn evict(&mut self, node: u64) {
        self.unindex_client(node);
        let removed = self.table_mut(node).remove(&node);
        let (Some(Session { fence, .. }), Some(evicted)) = (removed, &mut self.evicted) else {
            return;
        };
        let above = fence.highest.saturating_add(1);
        if is_client(node) {
            evicted.clients = evicted.clients.max(above);
        } else if !is_synthetic(node) {
            evicted.members = evicted.members.max(above);
        }
    }

    /// The fence state, or `None` while the fence is off.
    pub(crate) fn fence(&self) -> Option<Fence> {
        Some(Fence {
            evicted: self.evicted?,
            sessions: self.all().map(|(_, session)| session.fence).collect(),
        })
    }

    /// Merges the fence of another shard, whose sessions `nodes` are sorted and already open here.
    /// A side that lacks a session may have evicted it, and so contributes its eviction mark.
    pub(super) fn merge_fence(&mut self, nodes: &[u64], other: Option<&Fence>) {
        let Some(evicted) = &mut self.evicted else {
            return;
        };
        let marks = other.map_or(unfenced_marks(nodes.len()), |fence| fence.evicted);
        evicted.members = evicted.members.max(marks.members);
        evicted.clients = evicted.clients.max(marks.clients);
        let clients = &mut Arc::make_mut(&mut self.clients).by_node;
        for (&node, Session { fence, .. }) in self.by_node.iter_mut().chain(clients) {
            let theirs = match nodes.binary_search(&node) {
                Ok(at) => other
                    .and_then(|other| other.sessions.get(at).copied())
                    .unwrap_or_default(),
                Err(_) => SessionFence {
                    floor: marks.floor_of(node),
                    highest: 0,
                },
            };
            fence.floor = fence.floor.max(theirs.floor);
            fence.highest = fence.highest.max(theirs.highest);
        }
    }
}

/// An acceptable stamp, if a session with this floor refuses those in the range.
fn correction(floor: u32, StampRange { lowest, highest }: StampRange, now_ms: u64) -> Option<u32> {
    let current = u32::try_from(now_ms / 1000).unwrap_or(u32::MAX).max(floor);
    (lowest < floor || highest >= current.saturating_add(STAMP_LEAD_SECONDS_MAX)).then_some(current)
}

/// The marks of a table without a fence. If it is full, it may have evicted sessions with stamp 0.
fn unfenced_marks(sessions: usize) -> EvictionMarks {
    EvictionMarks {
        members: (sessions >= SESSIONS_MAX).into(),
        clients: 0,
    }
}
