//! Streams a snapshot to a follower, resuming interrupted transfers.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use raft_kv_state::PIECE_LENGTH;
use tokio::time::Instant;

use crate::network::{self, Links, Member};
use crate::raft::ids::vote_out;
use crate::raft::replica::Replica;
use crate::raft::snapshot::builder::StoredSnapshot;
use crate::raft::snapshot::bundle::Bundle;
use crate::raft::snapshot::merged::MergedSnapshot;
use crate::raft::snapshot::progress::{ProgressMeter, SnapshotTask};
use crate::raft::snapshot::shard_files::is_damage;
use crate::raft::snapshot::wire::{Header, Outcome, PIECE_HEADER_BYTES, put_piece};
use crate::raft::types::{TypeConfig, Vote};
use crate::world;

/// Target size of a snapshot message: three shard pieces, which the transport does not split.
const SNAPSHOT_MESSAGE_BYTES: usize = 192 * 1024;

/// How long an interrupted transfer of a bundle can resume. Meanwhile, the bundle keeps values in
/// memory that have since been replaced.
const BUNDLE_RETENTION: Duration = Duration::from_secs(10);

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, StoredSnapshot>;

/// Padding before the pieces. On AMD processors, a copy is 25 times slower if the target's page
/// offset is less than 32 bytes past the source's, as the piece and message headers would make it.
const LEAD_BYTES: usize = 128;

/// Reads a snapshot that is being sent, and reports the progress.
struct Outgoing {
    snapshot: MergedSnapshot,
    stored_bytes: u64,
    meter: ProgressMeter,
}

impl Outgoing {
    fn read(&mut self) -> io::Result<Option<Bytes>> {
        let piece = self.snapshot.read()?;
        let done = |bytes| match &self.snapshot {
            MergedSnapshot::File(_) => bytes / self.stored_bytes as f64,
            // Merged layers are smaller than their files.
            MergedSnapshot::Layers(merged) => merged.progress(),
            MergedSnapshot::Shards(bundle) => bundle.progress(),
        };
        Ok(piece.inspect(|piece| self.meter.add(piece, done)))
    }
}

/// Sends the current snapshot and returns the receiver's vote.
pub(crate) async fn send(
    links: &Links,
    to: &Member,
    replica: &Arc<Replica>,
    vote: &Vote,
    snapshot: Snapshot,
) -> io::Result<network::Vote> {
    let StoredSnapshot { chain, bundle } = snapshot.snapshot;
    // Use the opened snapshot's metadata, which may be newer than openraft's.
    let (number, meta, snapshot) = match &bundle {
        Some(it) => (
            it.number,
            it.encoded_meta.clone(),
            MergedSnapshot::Shards(Box::new(Bundle::clone(it))),
        ),
        None if replica.shared_shards().is_some() => {
            return Err(io::Error::other("a shard is ahead of the log"));
        }
        None => {
            let owner = replica.clone();
            let opened = world::blocking(move || {
                let stored = chain.open()?;
                Ok((
                    stored.info.number,
                    stored.info.meta.clone(),
                    MergedSnapshot::of(&owner, stored)?,
                ))
            });
            opened
                .await?
                .inspect_err(|error| handle_read_error(replica, error))?
        }
    };
    let whole = Outgoing {
        snapshot,
        stored_bytes: replica.stored_bytes(),
        meter: (replica.snapshots.progress).start(replica.id, SnapshotTask::Send(to.node)),
    };
    let header = Header {
        group: replica.id,
        vote: vote_out(vote),
        number,
        meta,
    };
    let owner = replica.clone();
    let failed = move |error: &io::Error| handle_read_error(&owner, error);
    let has_begun = Arc::new(AtomicBool::new(false));
    let begins = has_begun.clone();
    let from = Box::new(move |offset| {
        begins.store(true, Ordering::Relaxed);
        pieces(whole, offset).inspect_err(failed).boxed()
    });
    let answer = links.snapshot(to, header.encode(), from).await;
    if let (Err(_), Some(bundle)) = (&answer, bundle)
        && has_begun.load(Ordering::Relaxed)
    {
        world::spawn(retain(replica.clone(), bundle));
    }
    match Outcome::decode(answer.map_err(io::Error::other)?)? {
        Outcome::Installed(vote) => Ok(vote),
        Outcome::UnknownGroup => Err(io::Error::other("the node does not know the group yet")),
    }
}

/// Keeps a bundle for the next attempt, if that comes soon.
async fn retain(replica: Arc<Replica>, bundle: Arc<Bundle>) {
    *replica.snapshots.interrupted.lock() = Arc::downgrade(&bundle);
    replica.pause_until(Instant::now() + BUNDLE_RETENTION).await;
}

/// A bundle is read from the shards' states, which notice their own damage.
fn handle_read_error(replica: &Replica, error: &io::Error) {
    let is_damaged = is_damage(error) && replica.shared_shards().is_none();
    if let Some(stored) = replica.chain.stored().filter(|_| is_damaged) {
        replica.chain.found_damaged(&stored, error);
    }
}

/// Streams pieces from `offset`, which must be a piece boundary. Reads several at a time, because a
/// thread switch costs as much as a read.
fn pieces(reader: Outgoing, offset: u64) -> BoxStream<'static, io::Result<Bytes>> {
    stream::try_unfold((reader, offset), |(mut reader, before)| async move {
        let read = move || {
            skip(&mut reader, before)?;
            let mut bytes = Vec::with_capacity(LEAD_BYTES + SNAPSHOT_MESSAGE_BYTES + PIECE_LENGTH);
            bytes.resize(LEAD_BYTES, 0);
            while bytes.len() - LEAD_BYTES < SNAPSHOT_MESSAGE_BYTES
                && let Some(piece) = reader.read()?
            {
                put_piece(&mut bytes, &piece);
            }
            let bytes = Bytes::from(bytes).slice(LEAD_BYTES..);
            Ok((!bytes.is_empty()).then_some((bytes, (reader, 0))))
        };
        world::blocking(read).await?
    })
    .boxed()
}

/// Skips pieces that total `bytes` on the wire.
fn skip(reader: &mut Outgoing, mut bytes: u64) -> io::Result<()> {
    while bytes > 0
        && let Some(piece) = reader.read()?
    {
        let left = bytes.checked_sub((PIECE_HEADER_BYTES + piece.len()) as u64);
        let within = || io::Error::other("the resume offset is not at a piece boundary");
        bytes = left.ok_or_else(within)?;
    }
    Ok(())
}
