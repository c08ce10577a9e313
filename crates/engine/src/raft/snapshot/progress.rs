//! Reports how far a replica has written, sent or loaded a large snapshot.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Work is listed from this many bytes on, so that small snapshots cause no noise.
const LISTED_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// Bytes between two log messages.
const LOG_INTERVAL_BYTES: u64 = 128 * 1024 * 1024;

/// What is being done with a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotTask {
    /// Writing it to disk.
    Write,
    /// Sending it to this node.
    Send(u64),
    /// Reading a state from it.
    Load,
}

/// Unfinished work on a snapshot.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SnapshotProgress {
    /// The snapshot's group.
    pub group: u32,
    /// The kind of work.
    pub task: SnapshotTask,
    /// The bytes processed so far.
    pub bytes: u64,
    /// The estimated share that is done, from 0 to 1.
    pub done: f64,
}

/// A replica's unfinished work.
#[derive(Default)]
pub(crate) struct ProgressList(Mutex<Vec<Weak<Mutex<SnapshotProgress>>>>);

impl ProgressList {
    /// Tracks work until the returned meter is dropped.
    pub(in crate::raft) fn start(&self, group: u32, task: SnapshotTask) -> ProgressMeter {
        let progress = Arc::new(Mutex::new(SnapshotProgress {
            group,
            task,
            bytes: 0,
            done: 0.0,
        }));
        let mut all = self.0.lock();
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&progress));
        ProgressMeter(progress)
    }

    pub(crate) fn read(&self) -> Vec<SnapshotProgress> {
        let all = self.0.lock();
        let running = all.iter().filter_map(Weak::upgrade).map(|it| *it.lock());
        running.filter(|it| it.bytes >= LISTED_BYTES_MIN).collect()
    }
}

/// Updates one entry of a [`ProgressList`].
pub(in crate::raft) struct ProgressMeter(Arc<Mutex<SnapshotProgress>>);

impl ProgressMeter {
    /// Counts a piece. `done` gets the bytes so far, and estimates their share of the whole.
    pub(in crate::raft) fn add(&self, piece: &[u8], done: impl FnOnce(f64) -> f64) {
        let mut progress = self.0.lock();
        let intervals = progress.bytes / LOG_INTERVAL_BYTES;
        progress.bytes += piece.len() as u64;
        progress.done = done(progress.bytes as f64).min(1.0);
        if progress.bytes / LOG_INTERVAL_BYTES == intervals {
            return;
        }
        let (group, bytes) = (progress.group, progress.bytes);
        let percent = (100.0 * progress.done) as u64;
        match progress.task {
            SnapshotTask::Write => tracing::info!(group, bytes, percent, "writing a snapshot"),
            SnapshotTask::Send(to) => {
                tracing::info!(group, to, bytes, percent, "sending a snapshot");
            }
            SnapshotTask::Load => tracing::info!(group, bytes, percent, "loading a snapshot"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_large_work_until_it_ends() {
        let (list, piece) = (ProgressList::default(), vec![0; 3 << 20]);
        let meter = list.start(7, SnapshotTask::Send(2));
        let add = || meter.add(&piece, |bytes| bytes / f64::from(8 << 20));
        add();
        assert_eq!(list.read(), []);
        add();
        let expected = SnapshotProgress {
            group: 7,
            task: SnapshotTask::Send(2),
            bytes: 6 << 20,
            done: 0.75,
        };
        assert_eq!(list.read(), [expected]);
        drop(meter);
        assert_eq!(list.read(), []);
    }
}
