//! Replaces a lost or diverged state with the leader's.

use std::io;
use std::sync::atomic::Ordering;

use raft_kv_state::Shard;

use super::{LeaseObstacle, NativeShard, Saved};

impl NativeShard {
    /// Marks the state as lost, because the snapshot at `index` is corrupt.
    pub(crate) fn lose(&self, index: u64) {
        let mut state = self.state.lock();
        state.applied = index;
        state.saved = Saved::Nowhere;
        state.logged_since = index;
        self.read_lease.state_replaced(false);
        self.is_loaded.store(false, Ordering::Relaxed);
    }

    /// Starts retaining the log for a rebuild. Returns the minimum index of an acceptable leader
    /// state.
    pub(crate) fn begin_rebuild(&self) -> u64 {
        let mut state = self.state.lock();
        state.logged_since = state.applied;
        self.awaits_rebuild.store(true, Ordering::Relaxed);
        self.read_lease.release(LeaseObstacle::Pending);
        state.applied
    }

    pub(crate) fn awaits_rebuild(&self) -> bool {
        self.awaits_rebuild.load(Ordering::Relaxed)
    }

    /// Whether a rebuild must replay entries onto the leader's state. Returns `true` instead of
    /// blocking.
    pub(crate) fn rebuild_needs_log(&self) -> bool {
        self.awaits_rebuild()
            && (self.state.try_lock()).is_none_or(|it| it.applied > it.logged_since)
    }

    pub(crate) fn end_rebuild(&self) {
        self.awaits_rebuild.store(false, Ordering::Relaxed);
    }

    /// Installs the leader's state as of `index`, which `replay` brings up to date. Returns `false`
    /// if it is too old or no rebuild is active.
    pub(crate) fn rebuild(
        &self,
        index: u64,
        mut leader_state: Shard,
        replay: impl FnOnce(&mut Shard, u64) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut state = self.state.lock();
        if !self.awaits_rebuild() || index < state.logged_since {
            return Ok(false);
        }
        replay(&mut leader_state, state.applied)?;
        let former = std::mem::replace(&mut state.shard, leader_state);
        state.applied = state.applied.max(index);
        self.feed.reset(state.applied, state.shard.range());
        state.saved = Saved::Nowhere;
        self.publish_state(&mut state);
        self.is_loaded.store(true, Ordering::Relaxed);
        self.read_lease.state_replaced(true);
        self.is_unsaved.store(true, Ordering::Relaxed);
        self.end_rebuild();
        drop(state);
        drop(former);
        Ok(true)
    }
}
