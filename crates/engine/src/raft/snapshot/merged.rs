//! Reads a layered snapshot, or the shards of a shared group, as
//! a single full one, for the host and for other nodes.

use std::io;

use bytes::Bytes;
use raft_kv_journal::{OpenSnapshot, SnapshotFileReader};
use raft_kv_state::{Snapshot, SnapshotError, Unreadable};

use crate::error::io_error;
use crate::raft::replica::Replica;
use crate::raft::snapshot::bundle::Bundle;
use crate::raft::snapshot::shard_files::{KeyPlacement, read_state};
use crate::world;

/// A reader of full snapshot pieces. Its output is deterministic, so transfers can resume.
pub(in crate::raft) enum MergedSnapshot {
    /// A single layer, read directly.
    File(SnapshotFileReader),
    /// Several layers, merged while reading.
    Layers(Box<Snapshot>),
    /// The shards of a shared group.
    Shards(Box<Bundle>),
}

impl MergedSnapshot {
    /// May block on disk.
    pub(in crate::raft) fn of(replica: &Replica, mut stored: OpenSnapshot) -> io::Result<Self> {
        match replica.single_shard() {
            Some(shard) if stored.layers.len() > 1 => {
                let (state, _) = read_state(replica, &shard, stored, KeyPlacement::OnDisk)?;
                Ok(Self::Layers(Box::new(Snapshot::of(&state))))
            }
            _ => Ok(Self::File(stored.layers.remove(0))),
        }
    }

    /// The next piece, or `None` at the end. May block on disk.
    pub(in crate::raft) fn read(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::File(reader) => reader.next().map_err(io_error),
            Self::Shards(bundle) => bundle.read(),
            Self::Layers(snapshot) => match snapshot.next_piece() {
                Ok(piece) => Ok(piece.map(Bytes::from)),
                Err(Unreadable) => Err(io::Error::other(SnapshotError::Damaged)),
            },
        }
    }

    /// Reads on a blocking thread, and returns the piece with the reader.
    pub(in crate::raft) async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        world::blocking(move || Ok(self.read()?.map(|piece| (piece, self)))).await?
    }
}
