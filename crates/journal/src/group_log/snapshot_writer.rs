//! Writes a group's snapshot and commits it to the log.

use bytes::Bytes;

use super::handle::GroupHandle;
use crate::error::{Completion, JournalError};
use crate::format::{SnapshotInfo, SnapshotName};
use crate::store::{SnapshotFileReader, UnfinishedSnapshot};

/// Writes a snapshot piece by piece. Dropping it unfinished deletes the file, or leaves that to the
/// next open if the journal has closed.
///
/// Errors affect only this snapshot: the log keeps working and the previous snapshot stays current.
pub struct SnapshotFileWriter {
    handle: GroupHandle,
    snapshot: UnfinishedSnapshot,
    below: Vec<(u64, u64)>,
    failure: Option<JournalError>,
    finished: bool,
}

impl SnapshotFileWriter {
    pub(super) fn begin(
        handle: GroupHandle,
        name: SnapshotName,
    ) -> Result<SnapshotFileWriter, JournalError> {
        let shared = handle.shared();
        let snapshot = shared.while_open(|| shared.snapshots.begin(name))??;
        Ok(SnapshotFileWriter {
            handle,
            snapshot,
            below: Vec::new(),
            failure: None,
            finished: false,
        })
    }

    /// The number of this snapshot.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.snapshot.name().number
    }

    /// Appends a piece. Readers see the same piece boundaries.
    pub fn write(&mut self, piece: &[u8]) -> Result<(), JournalError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let result = self.snapshot.add(piece);
        self.failure = result.as_ref().err().cloned();
        result
    }

    /// Writes the snapshot's optional index file. A failure is only logged.
    pub fn write_index(&self, index: &[u8]) {
        self.handle.write_index(self.number(), index);
    }

    /// Makes this an incremental snapshot on top of `below`, whose files are kept. `below` must
    /// still be current when this snapshot is finished.
    pub fn set_base(&mut self, below: &SnapshotInfo) {
        self.below = below.layers().collect();
    }

    /// Bytes of the pieces so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.snapshot.bytes()
    }

    /// Syncs the file, blocking until that completes, and makes the snapshot current. `done` is
    /// called once that change is durable.
    pub fn finish(mut self, meta: Bytes, done: Completion) {
        let stored = match self.failure.take() {
            Some(failure) => Err(failure),
            None => self.store(),
        };
        if let Err(error) = stored {
            done(Err(error));
            return;
        }
        self.finished = true;
        let name = self.snapshot.name();
        let info = SnapshotInfo {
            number: name.number,
            meta,
            bytes: self.snapshot.bytes(),
            below: std::mem::take(&mut self.below),
        };
        let accepted = self
            .handle
            .submit(done, |log_index| log_index.save_snapshot(name.group, info));
        if !accepted {
            let shared = self.handle.shared();
            let _ = shared.while_open(|| shared.snapshots.delete(name));
        }
    }

    /// Opens the written pieces for reading without making the snapshot current. The file
    /// disappears with its last reader.
    pub fn read_back(mut self) -> Result<SnapshotFileReader, JournalError> {
        self.failure.take().map_or(Ok(()), Err)?;
        self.snapshot.read_back()
    }

    fn store(&mut self) -> Result<(), JournalError> {
        self.snapshot.complete()?;
        let shared = self.handle.shared();
        shared.while_open(|| self.snapshot.publish())??;
        self.snapshot.sync_name()
    }
}

impl Drop for SnapshotFileWriter {
    fn drop(&mut self) {
        if !self.finished {
            // If the journal has closed, the next open deletes the file.
            let _ = self.handle.shared().while_open(|| self.snapshot.delete());
        }
    }
}
