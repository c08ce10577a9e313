//! Writes an inbound snapshot as it arrives, and installs it once complete.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use openraft::Snapshot;
use raft_kv_journal::SnapshotFileWriter;
use raft_kv_state::IndexBuilder;

use crate::network::{IncomingPieces, Vote};
use crate::raft::ids::{vote_in, vote_out};
use crate::raft::replica::Replica;
use crate::raft::snapshot::builder::StoredSnapshot;
use crate::raft::snapshot::chain::{blocking, journal_error, stored_meta};
use crate::raft::snapshot::manifest::Manifest;
use crate::raft::snapshot::tracker::PartialSnapshot;
use crate::raft::snapshot::wire::{Header, PIECE_HEADER_BYTES, PieceAssembler};
use crate::raft::state_machine::Raft;
use crate::raft::storage::codec::decode_snapshot_meta;
use crate::world::spawn;

fn gone() -> io::Error {
    io::Error::other("another attempt to send this snapshot has begun")
}

/// Receives a snapshot and returns this replica's vote. After a storage error, the transfer
/// restarts from the beginning.
pub(crate) async fn accept_snapshot(
    replica: &Arc<Replica>,
    raft: Raft,
    from: u64,
    header: Header,
    pieces: impl IncomingPieces,
) -> io::Result<Vote> {
    let taken = store(replica, raft, from, header, pieces).await;
    if let Err(error) = &taken
        && journal_error(error).is_some()
    {
        replica.snapshot_failed(error);
    }
    taken
}

async fn store(
    replica: &Arc<Replica>,
    raft: Raft,
    from: u64,
    header: Header,
    mut pieces: impl IncomingPieces,
) -> io::Result<Vote> {
    let vote = header.vote;
    replica.heard_from(vote);
    let (attempt, offset) = begin(replica, from, header).await?;
    pieces.start_at(offset);
    let mut assembler = PieceAssembler::default();
    while let Some(bytes) = pieces.next().await {
        // Fail early, for example on a reopen to bind code: the whole snapshot must be resent
        // anyway.
        if replica.stop.load(Ordering::SeqCst) {
            return Err(io::Error::other("this member was closed meanwhile"));
        }
        let whole = assembler.add(bytes?)?;
        // Spawned so that a dropped connection cannot cancel the write.
        let writing = spawn(write(replica.clone(), attempt, whole));
        writing.await.map_err(io::Error::other)??;
    }
    if !assembler.is_empty() {
        return Err(io::Error::other("a snapshot ends within a piece"));
    }
    let ending = spawn(end(replica.clone(), raft, attempt, vote));
    ending.await.map_err(io::Error::other)?
}

/// Returns the attempt number and the offset to resume from.
async fn begin(replica: &Arc<Replica>, from: u64, header: Header) -> io::Result<(u64, u64)> {
    let Header { number, meta, .. } = header;
    decode_snapshot_meta(meta.clone())?;
    if replica.shared_shards().is_some() {
        Manifest::of(meta.clone())?;
    }
    let mut receiving = replica.snapshots.receiving.lock().await;
    let same = |known: &&mut PartialSnapshot| {
        known.from == from && known.number == number && known.meta == meta
    };
    if let Some(known) = receiving.as_mut().filter(same) {
        known.attempt += 1;
        return Ok((known.attempt, known.offset));
    }
    if replica.snapshots.backoff.active_until().is_some() {
        return Err(io::Error::other(
            "the last snapshot could not be stored; retry later",
        ));
    }
    // The install would queue behind the backlog, and block eviction to a local snapshot until
    // then.
    if replica.has_long_backlog() {
        return Err(io::Error::other("this member must apply its backlog first"));
    }
    let attempt = receiving.take().map_or(0, |known| known.attempt) + 1;
    let writer = replica.chain.begin().await?;
    let shard = replica.single_shard();
    *receiving = Some(PartialSnapshot {
        from,
        number,
        meta,
        attempt,
        offset: 0,
        writer,
        indexing: shard.map(|it| Box::new(IndexBuilder::new(it.native.loader()))),
    });
    Ok((attempt, 0))
}

async fn write(replica: Arc<Replica>, attempt: u64, pieces: Vec<Bytes>) -> io::Result<()> {
    let mut receiving = replica.snapshots.receiving.lock().await;
    let mut known = receiving
        .take_if(|known| known.attempt == attempt)
        .ok_or_else(gone)?;
    let lengths = pieces.iter().map(|piece| PIECE_HEADER_BYTES + piece.len());
    known.offset += lengths.sum::<usize>() as u64;
    let written = blocking(move || {
        for piece in pieces {
            known.writer.write(&piece)?;
            if let Some(indexing) = &mut known.indexing {
                indexing.read(&piece);
            }
        }
        Ok(known)
    });
    *receiving = Some(written.await?);
    Ok(())
}

/// Adds the index if the keys will stay on disk, which avoids rereading the file.
async fn indexed(replica: &Replica, known: PartialSnapshot) -> io::Result<SnapshotFileWriter> {
    let PartialSnapshot {
        writer, indexing, ..
    } = known;
    let (shard, bytes) = (replica.single_shard(), writer.bytes());
    let has_evicted_keys = shard.is_some_and(|it| it.native.memory.try_reserve(bytes).is_none());
    let Some(indexing) = indexing.filter(|_| has_evicted_keys && replica.snapshots.is_large(bytes))
    else {
        return Ok(writer);
    };
    blocking(move || {
        if let Some(index) = indexing.finish() {
            writer.write_index(&index);
        }
        Ok(writer)
    })
    .await
}

async fn end(replica: Arc<Replica>, raft: Raft, attempt: u64, vote: Vote) -> io::Result<Vote> {
    let mut receiving = replica.snapshots.receiving.lock().await;
    replica.heard_from(vote);
    let known = receiving.take_if(|known| known.attempt == attempt);
    let known = known.ok_or_else(gone)?;
    let sent = decode_snapshot_meta(known.meta.clone())?;
    let applied = raft.with_raft_state(|state| state.local_committed().copied());
    let applied = applied.await.map_err(io::Error::other)?;
    if sent.last_log_id <= applied {
        return Ok(vote);
    }
    // A newer snapshot may be stored, from a leader that was deposed before it was installed.
    let stored = stored_meta(&replica.log)?.filter(|stored| stored.last_log_id >= sent.last_log_id);
    let meta = match stored {
        Some(stored) => stored,
        None => {
            let meta = known.meta.clone();
            replica
                .chain
                .finish(indexed(&replica, known).await?, meta)
                .await?;
            replica.chain.report("received a snapshot");
            replica.snapshot_stored();
            sent
        }
    };
    let snapshot = Snapshot {
        meta,
        snapshot: StoredSnapshot::of(&replica),
    };
    let installed = raft.install_full_snapshot(vote_in(vote), snapshot).await;
    let response = installed.map_err(io::Error::other)?;
    if replica.is_leaving.load(Ordering::SeqCst) {
        return Err(io::Error::other("this member is being deleted"));
    }
    replica.heard_from(vote);
    Ok(vote_out(&response.vote))
}
