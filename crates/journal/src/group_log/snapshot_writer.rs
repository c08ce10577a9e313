//! A snapshot of a group while it is written: it counts once it is finished.

use bytes::Bytes;

use super::life::Life;
use crate::error::{Completion, JournalError};
use crate::format::{SnapshotInfo, SnapshotName};
use crate::store::{SnapshotFileReader, UnfinishedSnapshot, WITH_LAYERS};

/// Writes a snapshot, piece by piece. Dropped unfinished, it leaves nothing behind; if the journal
/// was closed before, the next opening deletes the file.
///
/// An error here is the snapshot's alone: the log goes on, and the older snapshot counts.
pub struct SnapshotFileWriter {
    life: Life,
    snapshot: UnfinishedSnapshot,
    below: Vec<(u64, u64)>,
    failure: Option<JournalError>,
    finished: bool,
}

impl SnapshotFileWriter {
    pub(super) fn begin(
        life: Life,
        name: SnapshotName,
    ) -> Result<SnapshotFileWriter, JournalError> {
        let shared = life.shared();
        let snapshot = shared.while_open(|| shared.snapshots.begin(name))??;
        Ok(SnapshotFileWriter {
            life,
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

    /// Adds a piece, which a reader will get as one.
    pub fn write(&mut self, piece: &[u8]) -> Result<(), JournalError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let result = self.snapshot.add(piece);
        self.failure = result.as_ref().err().cloned();
        result
    }

    /// Puts an index beside the snapshot, which a reader gets if it is still there. Where that fails the
    /// snapshot has none.
    pub fn write_index(&self, index: &[u8]) {
        self.life.write_index(self.number(), index);
    }

    /// Makes it a layer above a snapshot, whose files then stay. That has to count when this one is finished.
    pub fn lay_above(&mut self, below: &SnapshotInfo) -> Result<(), JournalError> {
        self.life.shared().raise_format(WITH_LAYERS)?;
        self.below = below.layers().collect();
        Ok(())
    }

    /// Bytes of the pieces so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.snapshot.bytes()
    }

    /// Makes the file durable, and has the snapshot count from then on; `done` is called when it
    /// durably does. Blocks until the file is on disk.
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
            .life
            .submit(done, |book| book.save_snapshot(name.group, info));
        if !accepted {
            let shared = self.life.shared();
            let _ = shared.while_open(|| shared.snapshots.delete(name));
        }
    }

    /// Gives the pieces back, and nothing counts by it. The file is gone once nobody reads it.
    pub fn read_back(mut self) -> Result<SnapshotFileReader, JournalError> {
        self.failure.take().map_or(Ok(()), Err)?;
        self.snapshot.read_back()
    }

    fn store(&mut self) -> Result<(), JournalError> {
        self.snapshot.complete()?;
        let shared = self.life.shared();
        shared.while_open(|| self.snapshot.publish())??;
        self.snapshot.sync_name()
    }
}

impl Drop for SnapshotFileWriter {
    fn drop(&mut self) {
        if !self.finished {
            // Of a closed journal the next opening deletes it.
            let _ = self.life.shared().while_open(|| self.snapshot.delete());
        }
    }
}
