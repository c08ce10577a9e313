//! Builds snapshots. Native shards are serialized directly; other groups get pieces from the host.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::{RaftSnapshotBuilder, Snapshot};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

use crate::host::Event;
use crate::raft::replica::Replica;
use crate::raft::snapshot::bundle::Bundle;
use crate::raft::snapshot::chain::{SnapshotChain, blocking, stored_meta};
use crate::raft::snapshot::saving::{Saving, Stored};
use crate::raft::snapshot::upload::{Part, UploadReceiver};
use crate::raft::storage::codec::encode_snapshot_meta;
use crate::raft::types::{SnapshotMeta, TypeConfig};
use crate::world;

type BuiltSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, StoredSnapshot>;

/// Refers to a group's current snapshot.
#[derive(Clone)]
pub(crate) struct StoredSnapshot {
    pub(crate) chain: Arc<SnapshotChain>,
    /// What a shared group sends in its place.
    pub(in crate::raft) bundle: Option<Arc<Bundle>>,
}

impl StoredSnapshot {
    pub(in crate::raft) fn of(replica: &Replica) -> Self {
        Self {
            chain: replica.chain.clone(),
            bundle: None,
        }
    }
}

/// Writes one snapshot to the journal.
pub(crate) struct SnapshotBuilder {
    replica: Arc<Replica>,
    meta: SnapshotMeta,
    number: u64,
    /// `None` once the snapshot is being written.
    source: Option<Source>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// The source of a snapshot's contents.
enum Source {
    /// Pieces uploaded by the host.
    Host(UploadReceiver),
    Native(Saving),
}

impl SnapshotBuilder {
    /// Captures the currently applied state, or requests it from the host.
    pub(crate) fn begin(
        replica: Arc<Replica>,
        meta: SnapshotMeta,
        number: u64,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Self {
        let source = match &replica.shards {
            Some(shards) => {
                let last = meta.last_log_id.map_or(0, |log_id| log_id.index);
                Source::Native(Saving::begin(&replica, shards, last))
            }
            None => {
                let upload = replica.snapshots.upload.open(number);
                let group = replica.id;
                replica.events.push(Event::BeginSnapshot { group, number });
                Source::Host(upload)
            }
        };
        Self {
            replica,
            meta,
            number,
            source: Some(source),
            _permit: permit,
        }
    }

    /// Whether the snapshot is meant to replace the log up to its last entry.
    pub(in crate::raft) fn is_complete(&self) -> bool {
        !matches!(&self.source, Some(Source::Native(saving)) if !saving.is_complete)
    }

    /// Stores the host's pieces, unless the host aborts.
    async fn store_upload(&self, mut upload: UploadReceiver) -> io::Result<Stored> {
        let Replica {
            id: group,
            chain,
            events,
            ..
        } = &*self.replica;
        let mut writer = chain.begin().await?;
        while let Some(part) = upload.next().await {
            match part {
                Part::Finished => {
                    chain
                        .finish(writer, encode_snapshot_meta(&self.meta))
                        .await?;
                    chain.report("wrote a snapshot");
                    return Ok(Stored::Group);
                }
                Part::Failed(reason) => {
                    tracing::warn!(group, reason, "snapshot failed");
                    break;
                }
                Part::Piece(piece) => {
                    let bytes = piece.len();
                    writer = blocking(move || writer.write(&piece).map(|()| writer)).await?;
                    if upload.written(bytes) {
                        events.push(Event::SnapshotMayContinue {
                            group: *group,
                            number: self.number,
                        });
                    }
                }
            }
        }
        Ok(Stored::Nothing)
    }

    /// Writes the snapshot, and tells openraft how far it may compact the log.
    pub(in crate::raft) async fn build(&mut self) -> io::Result<BuiltSnapshot> {
        let stored = match self.source.take() {
            Some(Source::Host(upload)) => self.store_upload(upload).await,
            Some(Source::Native(saving)) => saving.store(&self.replica, &self.meta).await,
            None => Ok(Stored::Nothing),
        };
        let replica = &self.replica;
        let stored = stored.unwrap_or_else(|error| {
            replica.snapshot_failed(&error);
            Stored::Nothing
        });
        if stored != Stored::Nothing {
            replica.snapshot_stored();
            replica.counters.snapshots.fetch_add(1, Ordering::Relaxed);
        }
        let mut meta = if stored == Stored::Group {
            self.meta.clone()
        } else {
            // An error would stop the group, so report the existing snapshot, unless that was just
            // received and is not yet installed.
            stored_meta(&replica.log)?
                .filter(|stored| stored.last_log_id <= self.meta.last_log_id)
                .unwrap_or_default()
        };
        // openraft compacts up to the reported log id.
        meta.last_log_id = replica.compaction_point(meta.last_log_id);
        Ok(Snapshot {
            meta,
            snapshot: StoredSnapshot::of(replica),
        })
    }
}

/// The snapshot builder given to openraft.
///
/// openraft's request queues behind all unapplied entries. If those do not fit in memory, the
/// snapshot must start early so that keys can be evicted.
pub(crate) enum SnapshotJob {
    /// Starts when openraft calls `build_snapshot`.
    OnRequest(Box<SnapshotBuilder>),
    /// Already running or finished.
    Early(JoinHandle<io::Result<BuiltSnapshot>>),
}

impl SnapshotJob {
    /// Starts writing immediately.
    pub(in crate::raft) fn early(mut builder: SnapshotBuilder) -> Self {
        Self::Early(world::spawn(async move { builder.build().await }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotJob {
    type SnapshotData = StoredSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<BuiltSnapshot> {
        match self {
            Self::OnRequest(builder) => builder.build().await,
            Self::Early(task) => task.await.map_err(io::Error::other)?,
        }
    }
}
