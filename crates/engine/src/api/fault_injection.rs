//! Fault injection for tests: simulated process crashes, openraft panics and clock jumps.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use raft_kv_journal::Journal;

use crate::api::engine::Engine;
use crate::error::EngineError;

use crate::lifecycle;
use crate::node::{Shared, Work};
use crate::world::blocking;

impl Engine {
    /// For tests: simulates a process crash. Connections drop at once, leadership is not
    /// transferred and pending writes are discarded. Acknowledged writes are already on disk.
    /// Releases the directory lock.
    pub fn kill(&self) -> Work<()> {
        self.0.run(kill(self.0.clone()))
    }

    /// For tests: reports that the host's clock is this far ahead, so that the engine does not
    /// return values that the host considers expired.
    pub fn set_clock_offset(&self, milliseconds: u64) {
        (self.0.proposer.test_clock_offset_ms).store(milliseconds, Ordering::Relaxed);
    }

    /// For tests: makes a group's openraft core panic.
    pub fn break_group(&self, group: u32) -> Work<()> {
        self.0.run(break_group(self.0.clone(), group))
    }
}

async fn break_group(shared: Arc<Shared>, id: u32) -> Result<(), EngineError> {
    let group = shared.find(id).ok_or(EngineError::NoSuchGroup(id))?;
    if let Some(raft) = group.raft() {
        #[allow(clippy::panic, reason = "injects a panic for tests")]
        let broken = raft.with_raft_state(|_| panic!("a test breaks the group"));
        // The panic drops the reply channel.
        drop::<Result<(), _>>(broken.await);
    }
    Ok(())
}

async fn kill(shared: Arc<Shared>) -> Result<(), EngineError> {
    let mut closed = shared.closed.lock().await;
    if let Some(result) = closed.as_ref() {
        return result.clone();
    }
    shared.closing.store(true, Ordering::SeqCst);
    let groups = shared.all();
    shared.halt(|_| true);
    // Disconnect first, so that peers see none of the teardown.
    if let Some(nodes) = shared.nodes.get() {
        nodes.transport().close().await;
    }
    let journals = shared.journals();
    let abandoned = blocking(move || journals.iter().for_each(Journal::abandon)).await;
    join_all(
        groups
            .iter()
            .map(|group| lifecycle::kill(&shared, group.id)),
    )
    .await;
    shared.proposer.stop();
    shared.timer.stop();
    let result = abandoned
        .map_err(|error| EngineError::StorageFailed(format!("abandoning the journal: {error}")));
    *closed = Some(result.clone());
    result
}
