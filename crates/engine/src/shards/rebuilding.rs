//! A state that is lost, or is not the leader's, gives way to that of the leader.

use std::io;
use std::sync::atomic::Ordering;

use raft_kv_state::Shard;

use super::{KeptShard, Saved};

impl KeptShard {
    /// The snapshot that has everything up to `index` is damaged: there is no state until the leader's has come.
    pub(crate) fn lose(&self, index: u64) {
        let mut state = self.state.lock();
        state.applied = index;
        state.saved = Saved::Nowhere;
        state.logged_since = index;
        self.is_here.store(false, Ordering::Relaxed);
    }

    /// This member's state is not its leader's: the log is to keep what comes, so that the leader's state
    /// behind the entry with the returned index, or a later one, can take its place.
    pub(crate) fn begin_rebuild(&self) -> u64 {
        let mut state = self.state.lock();
        state.logged_since = state.applied;
        self.awaits_rebuild.store(true, Ordering::Relaxed);
        state.applied
    }

    /// Whether the leader's state is waited for.
    pub(crate) fn awaits_rebuild(&self) -> bool {
        self.awaits_rebuild.load(Ordering::Relaxed)
    }

    /// It is not any more.
    pub(crate) fn end_rebuild(&self) {
        self.awaits_rebuild.store(false, Ordering::Relaxed);
    }

    /// Puts a state that was the leader's behind the entry at `index` in place of this member's; `false` when that
    /// comes too late. `follow` has it take in what it lacks up to an index.
    pub(crate) fn rebuild(
        &self,
        index: u64,
        mut leaders: Shard,
        follow: impl FnOnce(&mut Shard, u64) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut state = self.state.lock();
        if !self.awaits_rebuild() || index < state.logged_since {
            return Ok(false);
        }
        follow(&mut leaders, state.applied)?;
        let former = std::mem::replace(&mut state.shard, leaders);
        state.applied = state.applied.max(index);
        self.feed.reset(state.applied, state.shard.range());
        state.saved = Saved::Nowhere;
        self.note(&mut state);
        self.is_here.store(true, Ordering::Relaxed);
        self.is_unsaved.store(true, Ordering::Relaxed);
        self.end_rebuild();
        drop(state);
        drop(former);
        Ok(true)
    }
}
