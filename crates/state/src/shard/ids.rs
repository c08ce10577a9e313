//! Stores, finds and expires idempotency keys.

use crate::entry::NewIds;
use crate::ids::IdUsage;

use super::{Shard, Status};

impl Shard {
    /// The reply stored for an idempotency key. `id` is the leader's hash of the key and the id.
    #[must_use]
    pub fn find_id(&self, key: &[u8], id: u64) -> Option<Vec<u8>> {
        let reply = self.ids.find(self.hasher.hash(key).hash, id);
        reply.map(Vec::from).or_else(|| self.sessions.find_id(id))
    }

    /// The number and size of the idempotency keys, without those that 0.4.0 stored in sessions.
    #[must_use]
    pub fn id_usage(&self) -> IdUsage {
        self.ids.usage()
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

    /// Applies a section of ids. `accepted` is the key hash of its mutation, unless that was refused.
    pub(super) fn store_ids(&mut self, new: NewIds<'_>, accepted: Option<u32>) {
        // A certificate can list segments only after a fence.
        self.sessions.enable_fence();
        let handed_off = match &self.status {
            Status::HandedOff { certificate, .. } => &certificate.ids[..],
            _ => &[],
        };
        self.ids.advance(new.clock_ms, handed_off);
        if self.ids.have_sessions_expired() && self.ids.has_displaced_sessions() {
            self.sessions.drop_ids();
        }
        if let Some(hash) = accepted {
            for (id, reply) in new.each() {
                self.ids.insert(hash, id, reply, self.changes + 1);
            }
        }
    }

    /// Completes an entry. New ids count as a change only now, and only if no key changed after
    /// them, because the leader derives the versions of keys by counting their changes.
    pub(super) fn settle_ids(&mut self) {
        self.changes = self.changes.max(self.ids.latest_version());
        self.ids.trim();
    }
}
