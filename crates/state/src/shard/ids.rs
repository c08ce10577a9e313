//! Stores, finds and expires idempotency keys.

use crate::entry::{NewIds, RestoredIds, SessionMark};
use crate::ids::{IdRecord, IdUsage, StoredIds};

use super::{Effect, Shard, Status};

impl Shard {
    /// The reply stored for an idempotency key. `id` is the leader's hash of the key and the id.
    #[must_use]
    pub fn find_id(&self, key: &[u8], id: u64) -> Option<Vec<u8>> {
        let reply = self.ids.find(self.hasher.hash(key).hash, id);
        reply.map(Vec::from).or_else(|| self.sessions.find_id(id))
    }

    /// A view of the ids, without those that 0.4.0 stored in sessions. `None` if no key is owned.
    #[must_use]
    pub fn stored_ids(&self) -> Option<StoredIds> {
        let (ids, range) = (self.ids.clone(), self.range?);
        Some(StoredIds { ids, range })
    }

    /// The number and size of the idempotency keys, without those that 0.4.0 stored in sessions.
    #[must_use]
    pub fn id_usage(&self) -> IdUsage {
        self.ids.usage()
    }

    /// The watermarks that evict enough of the ids that 0.4.0 stored in sessions for a handoff.
    #[must_use]
    pub fn excess_id_sessions(&self) -> Vec<SessionMark> {
        self.sessions.excess_id_sessions()
    }

    /// The reading of the ID clock, which is 0 until the shard first uses it.
    #[must_use]
    pub fn id_clock_ms(&self) -> u64 {
        self.ids.clock_ms()
    }

    /// Whether any ids are waiting for the ID clock to advance.
    #[must_use]
    pub fn needs_id_clock(&self) -> bool {
        self.ids.has_excess() || (self.sessions.has_ids() && !self.ids.have_sessions_expired())
    }

    /// Whether any of these ids is already stored. The leader has looked, but an entry that it had
    /// given up on may have been applied since.
    pub(super) fn knows_any(&self, hash: u32, new: NewIds<'_>) -> bool {
        let is_known =
            |id| self.ids.find(hash, id).is_some() || self.sessions.find_id(id).is_some();
        new.each().any(|(id, _)| is_known(id))
    }

    /// Applies a reading of the ID clock.
    pub(super) fn advance_ids(&mut self, clock_ms: u64) {
        // A certificate can list segments only after a fence.
        self.sessions.enable_fence();
        let handed_off = match &self.status {
            Status::HandedOff { certificate, .. } => &certificate.ids[..],
            _ => &[],
        };
        self.ids.advance(clock_ms, handed_off);
        if self.ids.have_sessions_expired() && self.ids.has_displaced_sessions() {
            self.sessions.drop_ids();
        }
    }

    pub(super) fn store_id(&mut self, hash: u32, key: &[u8], (id, reply): (u64, &[u8])) {
        let version = self.changes + 1;
        self.ids.insert(IdRecord {
            hash,
            id,
            reply,
            version,
            key,
        });
    }

    /// Adds the ids that are unknown, and forgets the known ones that come without a reply.
    pub(super) fn restore_ids(&mut self, restored: RestoredIds<'_>) -> Effect {
        self.advance_ids(restored.clock_ms);
        for (key, (id, reply)) in restored.each() {
            let hash = self.hasher.hash(key).hash;
            if self.owns(hash) && self.ids.find(hash, id).is_some() == reply.is_empty() {
                self.store_id(hash, key, (id, reply));
            }
        }
        Effect::Accepted
    }

    /// Lets the stored ids expire, however few follow them.
    pub(super) fn retire_ids(&mut self, clock_ms: u64) -> Effect {
        self.ids.retire(self.changes + 1);
        self.advance_ids(clock_ms);
        Effect::Accepted
    }

    /// Completes an entry. New ids count as a change only now, and only if no key changed after
    /// them, because the leader derives the versions of keys by counting their changes.
    pub(super) fn settle_ids(&mut self) {
        self.changes = self.changes.max(self.ids.latest_version());
        self.ids.trim();
    }
}
