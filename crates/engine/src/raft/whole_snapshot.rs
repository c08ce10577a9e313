//! The snapshot that counts, piece by piece, as hosts and other nodes get it: they know nothing of its layers.

use std::io;

use bytes::Bytes;
use raft_kv_journal::{GroupLog, OpenSnapshot, SnapshotFileReader};
use raft_kv_state::{Snapshot, SnapshotError, Unreadable};

use crate::error::io_error;
use crate::raft::replica::Replica;
use crate::raft::shard_snapshot::{Keys, read_state};
use crate::world;

/// Opens the snapshot that counts.
pub(super) fn open(log: &GroupLog) -> io::Result<OpenSnapshot> {
    let stored = log.read_snapshot().map_err(io_error)?;
    stored.ok_or_else(|| io::Error::other("the snapshot is gone"))
}

/// See the module. The same snapshot always gives the same pieces.
pub(super) enum WholeSnapshot {
    /// It has one layer.
    File(SnapshotFileReader),
    /// They are put together.
    Layers(Box<Snapshot>),
}

impl WholeSnapshot {
    /// Begins with a snapshot of this member's group; may wait for the disk.
    pub(super) fn of(replica: &Replica, mut stored: OpenSnapshot) -> io::Result<Self> {
        match &replica.shard {
            Some(shard) if stored.layers.len() > 1 => {
                let (state, _) = read_state(replica, shard, stored, Keys::Resting)?;
                Ok(Self::Layers(Box::new(Snapshot::of(&state))))
            }
            _ => Ok(Self::File(stored.layers.remove(0))),
        }
    }

    /// The next piece, or `None` after the last one; may wait for the disk.
    pub(super) fn read(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::File(reader) => reader.next().map_err(io_error),
            Self::Layers(snapshot) => match snapshot.next_piece() {
                Ok(piece) => Ok(piece.map(Bytes::from)),
                Err(Unreadable) => Err(io::Error::other(SnapshotError::Damaged)),
            },
        }
    }

    /// The same while others go on, and what is left behind it.
    pub(super) async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        world::blocking(move || Ok(self.read()?.map(|piece| (piece, self)))).await?
    }
}
