//! The stored snapshot of a group or of a shard.

use std::io;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use openraft::impls::leader_id_adv::LeaderId;
use parking_lot::Mutex;
use raft_kv_journal::{GroupLog, JournalError, OpenSnapshot, SnapshotFileWriter, SnapshotInfo};

use crate::error::io_error;

use crate::raft::storage::codec::{decode_snapshot_meta, encode_snapshot_meta};
use crate::raft::types::{LogId, SnapshotMeta};
use crate::world;

/// A full snapshot and the incremental ones on top of it.
pub(crate) struct SnapshotChain {
    /// Its place in the journal. For a shard of a shared group, this log has no entries.
    pub(crate) log: GroupLog,
    /// The base layer number of the last snapshot found damaged.
    damaged: Mutex<Option<u64>>,
    /// An erasure waits for a shard's full snapshot.
    pub(in crate::raft) awaits_rewrite: AtomicBool,
    /// Serializes replacement of the current snapshot.
    finishing: tokio::sync::Mutex<()>,
}

/// The underlying journal error, if any.
pub(crate) fn journal_error(error: &io::Error) -> Option<&JournalError> {
    error.get_ref()?.downcast_ref()
}

/// The metadata of a group's current snapshot.
pub(crate) fn stored_meta(log: &GroupLog) -> io::Result<Option<SnapshotMeta>> {
    log.state()
        .snapshot
        .map(|info| decode_snapshot_meta(info.meta))
        .transpose()
}

fn lowest_number(stored: &SnapshotInfo) -> Option<u64> {
    stored.layers().next().map(|(number, _)| number)
}

/// The metadata of a shard's snapshot in a shared group: only the index of its last entry.
pub(super) fn shard_meta(index: u64) -> Bytes {
    let last_log_id = Some(LogId {
        leader_id: LeaderId {
            term: 0,
            node_id: 0,
        },
        index,
    });
    encode_snapshot_meta(&SnapshotMeta {
        last_log_id,
        ..SnapshotMeta::default()
    })
}

/// The index at which a stored snapshot ends.
pub(super) fn last_index(stored: &SnapshotInfo) -> io::Result<u64> {
    Ok(decode_snapshot_meta(stored.meta.clone())?
        .last_log_id
        .map_or(0, |it| it.index))
}

/// Runs journal I/O on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, JournalError> + Send + 'static,
) -> io::Result<T> {
    world::blocking(work).await?.map_err(io_error)
}

/// Durably replaces the current snapshot.
pub(super) async fn make_current(writer: SnapshotFileWriter, meta: Bytes) -> io::Result<()> {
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

/// Describes the damage, without the journal's advice to discard the directory.
pub(super) fn describe_damage(error: &io::Error) -> String {
    match journal_error(error) {
        Some(JournalError::Corrupted { what, place, .. }) => format!("{what} ({place})"),
        _ => error.to_string(),
    }
}

impl SnapshotChain {
    pub(in crate::raft) fn new(log: GroupLog) -> Self {
        Self {
            log,
            damaged: Mutex::default(),
            awaits_rewrite: AtomicBool::new(false),
            finishing: tokio::sync::Mutex::default(),
        }
    }

    pub(in crate::raft) fn stored(&self) -> Option<SnapshotInfo> {
        self.log.state().snapshot
    }

    /// The size of all layers.
    pub(in crate::raft) fn bytes(&self) -> u64 {
        self.stored().map_or(0, |info| info.total_bytes())
    }

    /// Opens the current snapshot.
    pub(super) fn open(&self) -> io::Result<OpenSnapshot> {
        let stored = self.log.read_snapshot().map_err(io_error)?;
        stored.ok_or_else(|| io::Error::other("the snapshot is gone"))
    }

    pub(super) async fn begin(&self) -> io::Result<SnapshotFileWriter> {
        let log = self.log.clone();
        blocking(move || log.begin_snapshot()).await
    }

    /// Makes a written snapshot current, unless the leader has sent a newer one in the meantime. The
    /// log would no longer connect to the older one. Returns whether it did.
    pub(in crate::raft) async fn finish(
        &self,
        writer: SnapshotFileWriter,
        meta: Bytes,
    ) -> io::Result<bool> {
        let _one_at_a_time = self.finishing.lock().await;
        let last = decode_snapshot_meta(meta.clone())?.last_log_id;
        if stored_meta(&self.log)?.is_some_and(|stored| stored.last_log_id > last) {
            return Ok(false);
        }
        make_current(writer, meta).await.map(|()| true)
    }

    /// Logs a message with the current snapshot's size.
    pub(super) fn report(&self, what: &'static str) {
        let (bytes, layers) =
            (self.stored()).map_or((0, 0), |it| (it.total_bytes(), it.layers().count()));
        tracing::info!(group = self.log.number(), bytes, layers, "{what}");
    }

    /// Marks all snapshots with this base layer as damaged. Returns `false` if already marked.
    pub(super) fn mark_damaged(&self, stored: &SnapshotInfo) -> bool {
        let number = lowest_number(stored);
        std::mem::replace(&mut *self.damaged.lock(), number) != number
    }

    /// Forces the next snapshot to be a full one, since an incremental one would keep the damage.
    pub(super) fn found_damaged(&self, stored: &SnapshotInfo, error: &io::Error) {
        if self.mark_damaged(stored) {
            let (group, error) = (self.log.number(), describe_damage(error));
            tracing::error!(group, error, "a snapshot is damaged and will be rewritten");
            // If the rewrite fails, the next open must read the file and detect the damage.
            self.log.delete_index();
        }
    }

    /// Whether the current snapshot is marked as damaged.
    pub(in crate::raft) fn is_damaged(&self) -> bool {
        let damaged = *self.damaged.lock();
        damaged.is_some() && damaged == self.stored().as_ref().and_then(lowest_number)
    }
}
