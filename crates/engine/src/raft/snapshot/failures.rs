//! Handles failed snapshot writes. openraft would stop the group, although the only harm is a
//! growing log. Failures are therefore reported to the host instead, and retried with backoff.

use std::io;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use crate::host::{Event, FailureKind};
use crate::raft::replica::Replica;
use crate::raft::snapshot::chain::journal_error;

impl Replica {
    /// Reports a failure and returns the earliest retry time, or `None` if the group is closing or
    /// storage has stopped.
    pub(crate) fn snapshot_failed(&self, error: &io::Error) -> Option<Instant> {
        if self.stop.load(Ordering::SeqCst) || !self.log.is_open() {
            return None;
        }
        let backoff = &self.snapshots.backoff;
        let (pause, needs_task) = backoff.failed();
        let group = self.id;
        tracing::warn!(
            group,
            %error,
            again_after_s = pause.as_secs(),
            "could not store a snapshot: the log will grow until a retry succeeds"
        );
        let kind = journal_error(error).map_or(FailureKind::Failed, FailureKind::of);
        let failure = Some((kind, error.to_string()));
        self.events.push(Event::SnapshotsFail { group, failure });
        if needs_task {
            self.notify(|listener| listener.snapshot_failed());
        }
        backoff.active_until()
    }

    /// Resets the backoff and reports recovery from earlier failures.
    pub(crate) fn snapshot_stored(&self) {
        if self.snapshots.backoff.stored() {
            let group = self.id;
            tracing::info!(group, "a snapshot was stored again");
            let failure = None;
            self.events.push(Event::SnapshotsFail { group, failure });
        }
    }

    /// Sleeps until `then`. Returns `false` if the group closes first.
    pub(crate) async fn pause_until(&self, then: Instant) -> bool {
        self.snapshots.backoff.wait_until(then, &self.stop).await
    }
}
