//! The `NativeEngine` method that reports the progress of snapshots.

use napi_derive::napi;
use raft_kv_engine::{SnapshotProgress, SnapshotTask};

use crate::engine::NativeEngine;

/// Unfinished work on a large snapshot.
#[napi(object, object_from_js = false)]
pub struct NativeSnapshotProgress {
    /// The snapshot's group.
    pub group: u32,
    /// What is being done with it.
    #[napi(ts_type = "'write' | 'send' | 'load'")]
    pub task: &'static str,
    /// The node that it is sent to, or 0.
    pub to: f64,
    /// The estimated share that is done, from 0 to 1.
    pub done: f64,
}

impl From<SnapshotProgress> for NativeSnapshotProgress {
    fn from(progress: SnapshotProgress) -> Self {
        let (task, to) = match progress.task {
            SnapshotTask::Write => ("write", 0),
            SnapshotTask::Send(to) => ("send", to),
            SnapshotTask::Load => ("load", 0),
        };
        Self {
            group: progress.group,
            task,
            to: to as f64,
            done: progress.done,
        }
    }
}

#[napi]
impl NativeEngine {
    /// Lists the large snapshots that this node is writing, sending or loading. Empty once closed.
    #[must_use]
    #[napi(catch_unwind)]
    pub fn snapshot_progress(&self) -> Vec<NativeSnapshotProgress> {
        let all = self.delivery.engine().map(|it| it.snapshot_progress());
        all.into_iter().flatten().map(Into::into).collect()
    }
}
