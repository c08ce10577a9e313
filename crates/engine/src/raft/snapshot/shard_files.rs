//! Writes and reads a native shard's snapshot files.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raft_kv_journal::{
    JournalError, OpenSnapshot, SnapshotFileReader, SnapshotFileWriter, SnapshotInfo,
};
use raft_kv_state::{
    PIECE_LENGTH, ReadMode, Shard, Snapshot, SnapshotError, SnapshotFile, SnapshotLoader,
    Unreadable,
};

use crate::error::io_error;
use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::snapshot::chain::journal_error;
use crate::raft::snapshot::progress::{ProgressMeter, SnapshotTask};
use crate::shards::{Memory, Reservation};

/// Gives the state crate random access to a snapshot layer.
#[derive(Debug)]
struct Pieces {
    file: raft_kv_journal::SnapshotPieces,
    read_failed: Arc<AtomicBool>,
    memory: Arc<Memory>,
}

impl SnapshotFile for Pieces {
    fn read(&self, piece: u64, from: usize, into: &mut [u8], disk: ReadMode) -> io::Result<()> {
        let Self { file, memory, .. } = self;
        let read = match disk {
            ReadMode::Blocking => memory.reads.during(|| file.read(piece, from, into, true)),
            ReadMode::NonBlocking => file.read(piece, from, into, false),
        };
        // Only OS errors count, not truncation or a read that would block.
        if read.as_ref().is_err_and(|it| it.raw_os_error().is_some()) {
            self.read_failed.store(true, Ordering::Relaxed);
        }
        read
    }
}

/// Where the keys of a loaded state are held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::raft) enum KeyPlacement {
    /// In memory, if they fit.
    InMemory,
    /// In the snapshot.
    OnDisk,
    /// On disk if the snapshot has an index, which opens fastest.
    Lazy,
}

/// Writes a full snapshot, or an incremental one on top of `below`.
pub(in crate::raft) fn write_state(
    replica: &Replica,
    shard: &ShardReplica,
    snapshot: Snapshot,
    below: Option<SnapshotInfo>,
) -> Result<SnapshotFileWriter, JournalError> {
    let mut snapshot = snapshot.indexed();
    let mut writer = shard.chain.log.begin_snapshot()?;
    if let Some(below) = below.filter(|_| snapshot.is_incremental()) {
        writer.set_base(&below);
    }
    let failed = |error: Unreadable| JournalError::Failed {
        what: error.to_string(),
    };
    let meter = (replica.snapshots.progress).start(shard.id, SnapshotTask::Write);
    while let Some(piece) = snapshot.next_piece().map_err(failed)? {
        writer.write(&piece)?;
        meter.add(&piece, |_| snapshot.progress());
    }
    if (snapshot.is_incremental() || replica.snapshots.is_large(writer.bytes()))
        && let Some(index) = snapshot.index()
    {
        writer.write_index(&index);
    }
    Ok(writer)
}

/// Loads a state. Hold the returned reservation until the state is installed.
pub(in crate::raft) fn read_state(
    replica: &Replica,
    shard: &ShardReplica,
    OpenSnapshot { info, mut layers }: OpenSnapshot,
    keys: KeyPlacement,
) -> io::Result<(Shard, Option<Reservation>)> {
    let mut reservation = (keys != KeyPlacement::OnDisk)
        .then(|| shard.native.memory.try_reserve(info.total_bytes()))
        .flatten();
    let (mut loader, mut is_indexed) = (shard.native.loader(), false);
    let loading = Loading::of(replica, shard, info.total_bytes());
    for (at, layer) in layers.iter_mut().enumerate() {
        if at > 0 {
            loader = loader.next_layer().map_err(io::Error::other)?;
        }
        // The base layer decides whether keys stay on disk.
        if (reservation.is_none() || (at == 0 && keys == KeyPlacement::Lazy))
            && let Some(read) = by_index(shard, &loader, layer)
        {
            (loader, reservation, is_indexed) = (read, None, true);
            continue;
        }
        loader = read_layer(shard, loader, layer, reservation.is_none(), &loading)?;
        is_indexed = false;
    }
    if is_indexed || !replica.snapshots.is_large(info.total_bytes()) {
        return Ok((loader.finish().map_err(io::Error::other)?, reservation));
    }
    let (state, index) = loader.finish_indexed().map_err(io::Error::other)?;
    shard.chain.log.write_index(&info, &index);
    Ok((state, reservation))
}

/// Loads a state from a standalone full snapshot file of size `bytes`.
pub(in crate::raft) fn read_whole(
    replica: &Replica,
    shard: &ShardReplica,
    mut file: SnapshotFileReader,
    bytes: u64,
) -> io::Result<(Shard, Option<Reservation>)> {
    let reservation = shard.native.memory.try_reserve(bytes);
    let (loader, loading) = (shard.native.loader(), Loading::of(replica, shard, bytes));
    let loader = read_layer(shard, loader, &mut file, reservation.is_none(), &loading)?;
    Ok((loader.finish().map_err(io::Error::other)?, reservation))
}

/// The progress of reading a snapshot of `bytes`.
struct Loading {
    meter: ProgressMeter,
    bytes: u64,
}

impl Loading {
    fn of(replica: &Replica, shard: &ShardReplica, bytes: u64) -> Self {
        let meter = (replica.snapshots.progress).start(shard.id, SnapshotTask::Load);
        Self { meter, bytes }
    }
}

fn read_layer(
    shard: &ShardReplica,
    mut loader: SnapshotLoader,
    layer: &mut SnapshotFileReader,
    has_evicted_keys: bool,
    Loading { meter, bytes }: &Loading,
) -> io::Result<SnapshotLoader> {
    if has_evicted_keys {
        loader = backed_by_file(shard, loader, layer);
    }
    while let Some(piece) = layer.next().map_err(io_error)? {
        loader.read(&piece).map_err(io::Error::other)?;
        meter.add(&piece, |read| read / *bytes as f64);
    }
    Ok(loader)
}

fn backed_by_file(
    shard: &ShardReplica,
    loader: SnapshotLoader,
    layer: &SnapshotFileReader,
) -> SnapshotLoader {
    loader.backed_by(Box::new(Pieces {
        file: layer.pieces(PIECE_LENGTH),
        read_failed: shard.native.read_failed.clone(),
        memory: shard.native.memory.clone(),
    }))
}

/// Loads a layer from its index alone, if it has a valid one.
fn by_index(
    shard: &ShardReplica,
    loader: &SnapshotLoader,
    layer: &SnapshotFileReader,
) -> Option<SnapshotLoader> {
    let index = layer.index()?;
    let mut loader = backed_by_file(shard, loader.clone(), layer);
    if let Err(error) = loader.read(&index) {
        tracing::info!(%error, "ignoring an invalid snapshot index");
        return None;
    }
    Some(loader)
}

/// Whether an error indicates corrupt file contents.
pub(in crate::raft) fn is_damage(error: &io::Error) -> bool {
    let source = error.get_ref();
    let is_malformed = source.is_some_and(|source| {
        matches!(
            source.downcast_ref(),
            Some(SnapshotError::Damaged | SnapshotError::Malformed(_))
        )
    });
    is_malformed || matches!(journal_error(error), Some(JournalError::Corrupted { .. }))
}
