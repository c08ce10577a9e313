//! Snapshots between the host, which has the state, and the journal, which keeps it.
//!
//! The host is asked by an event, and a blocking task writes what it hands in.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::Snapshot;
use raft_kv_journal::{GroupLog, JournalError, SnapshotFileWriter, SnapshotInfo};
use tokio::sync::OwnedSemaphorePermit;

use crate::error::io_error;
use crate::host::Event;
use crate::limits::FOUND_LOG_PART;
use crate::raft::codec::encode_snapshot_meta;
use crate::raft::replica::Replica;
use crate::raft::resting::{rest, wake};
use crate::raft::scrubbing::{await_readable, finding};
use crate::raft::shard_snapshot::{Keys, is_damage, read_state, write_state};
use crate::raft::snapshot_desk::{Delivery, Part};
use crate::raft::snapshot_failures::journal_error;
use crate::raft::snapshots::stored_meta;
use crate::raft::types::{SnapshotMeta, TypeConfig};
use crate::raft::whole_snapshot::{WholeSnapshot, open};
use crate::shards::KeptShard;
use crate::world;

/// A snapshot that the journal keeps: the one of this log that counts.
#[derive(Clone)]
pub(crate) struct StoredSnapshot(pub(crate) GroupLog);

/// Writes one snapshot from what the host hands in.
pub(crate) struct SnapshotBuilder {
    replica: Arc<Replica>,
    meta: SnapshotMeta,
    number: u64,
    source: Source,
    _permit: Option<OwnedSemaphorePermit>,
}

/// Where the state comes from that a snapshot is of.
enum Source {
    /// The host hands it in.
    Host(Delivery),
    /// A shard that is kept here; `None` while it is ahead of what this log has applied. And what it may be a
    /// layer above.
    Kept(Option<Box<raft_kv_state::Snapshot>>, Option<SnapshotInfo>),
}

impl SnapshotBuilder {
    /// Of the state after all that was applied so far: the host is asked for it, unless it is kept here.
    pub(crate) fn begin(
        replica: Arc<Replica>,
        meta: SnapshotMeta,
        number: u64,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Self {
        let source = match &replica.shard {
            Some(shard) => {
                shard.is_written.store(true, Ordering::Relaxed);
                let last = meta.last_log_id.map_or(0, |log_id| log_id.index);
                let stored = replica.log.state().snapshot;
                let below = stored.filter(|stored| replica.snapshots.bears_layer(stored));
                let snapshot = shard.snapshot_behind(last, below.as_ref().map(|it| it.number));
                Source::Kept(snapshot.map(Box::new), below)
            }
            None => {
                let delivery = replica.snapshots.desk.open(number);
                let group = replica.id;
                replica.events.push(Event::BeginSnapshot { group, number });
                Source::Host(delivery)
            }
        };
        Self {
            replica,
            meta,
            number,
            source,
            _permit: permit,
        }
    }

    /// Stores the state; `false` when the host gave up.
    async fn store(&mut self) -> io::Result<bool> {
        let writer = match &mut self.source {
            Source::Host(_) => self.write().await?,
            Source::Kept(snapshot, below) => {
                let (replica, snapshot, below) =
                    (self.replica.clone(), snapshot.take(), below.take());
                let write = move || {
                    snapshot
                        .map(|it| write_state(&replica, *it, below))
                        .transpose()
                };
                blocking(write).await?
            }
        };
        let Some(writer) = writer else {
            return Ok(false);
        };
        let number = writer.number();
        finish(&self.replica, writer, &self.meta).await?;
        // An entry that waits for the disk may hold the state.
        let replica = self.replica.clone();
        world::blocking(move || replica.shard.iter().for_each(|it| it.saved(number))).await?;
        Ok(true)
    }

    /// Writes pieces until the host is done; `Ok(None)` when it gave up.
    async fn write(&mut self) -> io::Result<Option<SnapshotFileWriter>> {
        let Source::Host(delivery) = &mut self.source else {
            return Ok(None);
        };
        let log = self.replica.log.clone();
        let mut writer = blocking(move || log.begin_snapshot()).await?;
        while let Some(part) = delivery.next().await {
            match part {
                Part::Finished => return Ok(Some(writer)),
                Part::Failed(reason) => {
                    tracing::warn!(group = self.replica.id, reason, "snapshot failed");
                    return Ok(None);
                }
                Part::Piece(piece) => {
                    let bytes = piece.len();
                    writer = blocking(move || writer.write(&piece).map(|()| writer)).await?;
                    if delivery.written(bytes) {
                        self.replica.events.push(Event::SnapshotMayContinue {
                            group: self.replica.id,
                            number: self.number,
                        });
                    }
                }
            }
        }
        Ok(None)
    }

    /// Writes it, and has keys rest in it where they are to.
    pub(super) async fn build(
        &mut self,
    ) -> io::Result<openraft::type_config::alias::SnapshotOf<TypeConfig, StoredSnapshot>> {
        let log = self.replica.log.clone();
        let stored = self.store().await.unwrap_or_else(|error| {
            self.replica.snapshot_failed(&error);
            false
        });
        let meta = if stored {
            rest(&self.replica).await;
            note_snapshot(&self.replica, "wrote a snapshot");
            self.replica.snapshot_stored();
            self.replica
                .counters
                .snapshots
                .fetch_add(1, Ordering::Relaxed);
            // openraft cuts the log where it hears that the snapshot ends.
            SnapshotMeta {
                last_log_id: self.replica.cut(self.meta.last_log_id),
                ..self.meta.clone()
            }
        } else {
            // An error would stop the group for good. The snapshot that is there already is an
            // answer that changes nothing, unless it came just now and is yet to be installed.
            stored_meta(&log)?
                .filter(|stored| stored.last_log_id <= self.meta.last_log_id)
                .unwrap_or_default()
        };
        Ok(Snapshot {
            meta,
            snapshot: StoredSnapshot(log),
        })
    }
}

impl Drop for SnapshotBuilder {
    fn drop(&mut self) {
        if let Some(shard) = &self.replica.shard {
            shard.is_written.store(false, Ordering::Relaxed);
        }
    }
}

/// Says in the log what happened to the snapshot that counts.
pub(super) fn note_snapshot(replica: &Replica, what: &'static str) {
    let stored = replica.log.state().snapshot;
    let (bytes, layers) = stored.map_or((0, 0), |it| (it.all_bytes(), it.layers().count()));
    tracing::info!(group = replica.id, bytes, layers, "{what}");
}

/// Has a written snapshot count from now on, unless a newer one does: while the host wrote it, a
/// leader may have sent one, of which the log has the rest alone.
pub(crate) async fn finish(
    replica: &Replica,
    writer: SnapshotFileWriter,
    meta: &SnapshotMeta,
) -> io::Result<()> {
    let _one_at_a_time = replica.snapshots.finishing.lock().await;
    let stored = stored_meta(&replica.log)?;
    if stored.is_some_and(|stored| stored.last_log_id > meta.last_log_id) {
        return Ok(());
    }
    let meta = encode_snapshot_meta(meta);
    let (sender, receiver) = tokio::sync::oneshot::channel();
    blocking(move || {
        writer.finish(meta, Box::new(move |result| drop(sender.send(result))));
        Ok(())
    })
    .await?;
    receiver
        .await
        .unwrap_or(Err(JournalError::Closed))
        .map_err(io_error)
}

/// Does work that may wait for the disk.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, JournalError> + Send + 'static,
) -> io::Result<T> {
    world::blocking(work).await?.map_err(io_error)
}

/// Has the host take over a snapshot. One that cannot be kept or read is tried again until the
/// group closes: an error would stop it for good, and others count what the snapshot holds as
/// stored here.
pub(crate) async fn install(
    replica: &Arc<Replica>,
    meta: &SnapshotMeta,
    snapshot: StoredSnapshot,
) -> io::Result<()> {
    while let Err(error) = take_over(replica, meta, &snapshot).await {
        match replica.snapshot_failed(&error) {
            Some(then) if replica.pause_until(then).await => {}
            _ => return Err(error),
        }
    }
    replica.snapshot_stored();
    Ok(())
}

/// Gives a snapshot to the host piece by piece, as the queue has room; keeps it in the group's own
/// journal first if it comes from elsewhere.
async fn take_over(
    replica: &Arc<Replica>,
    meta: &SnapshotMeta,
    snapshot: &StoredSnapshot,
) -> io::Result<()> {
    if stored_meta(&replica.log)?.as_ref() != Some(meta) {
        let (keeper, source) = (replica.clone(), snapshot.0.clone());
        let writer = world::blocking(move || {
            let mut writer = keeper.log.begin_snapshot().map_err(io_error)?;
            let mut whole = WholeSnapshot::of(&keeper, open(&source)?)?;
            while let Some(piece) = whole.read()? {
                writer.write(&piece).map_err(io_error)?;
            }
            io::Result::Ok(writer)
        })
        .await??;
        finish(replica, writer, meta).await?;
    }
    if replica.shard.is_some() {
        return read_back(replica, meta).await;
    }
    let stopped = |_| io::Error::other("the group is closing");
    let event = Event::InstallSnapshot { group: replica.id };
    replica
        .events
        .push_bounded(event, true, &replica.stop)
        .await
        .map_err(stopped)?;
    let keeper = replica.clone();
    let mut whole =
        world::blocking(move || WholeSnapshot::of(&keeper, open(&keeper.log)?)).await??;
    while let Some((chunk, rest)) = whole.next().await? {
        whole = rest;
        let event = Event::SnapshotChunk {
            group: replica.id,
            chunk,
        };
        replica
            .events
            .push_bounded(event, true, &replica.stop)
            .await
            .map_err(stopped)?;
    }
    note_snapshot(replica, "took over a snapshot");
    replica
        .events
        .push(Event::SnapshotInstalled { group: replica.id });
    Ok(())
}

/// Reads the snapshot that counts into the shard that is kept here. Where it is damaged the group goes on without
/// a state, and the host has that of another member put in its place.
async fn read_back(replica: &Arc<Replica>, meta: &SnapshotMeta) -> io::Result<()> {
    let (keeper, group) = (replica.clone(), replica.id);
    let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
    let read = world::blocking(move || {
        let Some(shard) = &keeper.shard else {
            return Ok(());
        };
        let read = open(&keeper.log).and_then(|stored| {
            let (number, bytes) = (stored.info.number, stored.info.all_bytes());
            // What has an index is there at once, and may come into memory later. But much that is to be applied
            // to it takes longer where keys rest.
            let is_late = keeper.log.bytes_behind(index) > bytes / FOUND_LOG_PART;
            let keys = if is_late { Keys::Awake } else { Keys::Found };
            let (state, _room) = read_state(&keeper, shard, stored, keys)?;
            shard.restore(index, number, state);
            Ok(())
        });
        if read.as_ref().is_err_and(is_damage) {
            shard.lose(index);
        }
        read
    });
    match read.await? {
        Err(error) if is_damage(&error) => {
            tracing::error!(group, error = finding(&error), "the state is lost here");
            if let Some(stored) = replica.log.state().snapshot {
                replica.snapshots.note_damaged(&stored);
            }
            replica.events.push(Event::StateLost { group });
            if journal_error(&error).is_some() {
                world::spawn(await_readable(Arc::downgrade(replica)));
            }
            return Ok(());
        }
        read => read?,
    }
    note_snapshot(replica, "took over a snapshot");
    if replica.shard.as_ref().is_some_and(KeptShard::rests) {
        world::spawn(wake(Arc::downgrade(replica)));
    }
    Ok(())
}
