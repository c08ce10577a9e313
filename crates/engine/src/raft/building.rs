//! What openraft gets when it asks for a snapshot. It asks behind all entries that wait to be applied: where memory
//! has no room for these, one was begun before.

use std::io;

use openraft::RaftSnapshotBuilder;
use tokio::task::JoinHandle;

use crate::raft::snapshot::{SnapshotBuilder, StoredSnapshot};
use crate::raft::types::TypeConfig;
use crate::world;

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, StoredSnapshot>;

/// See the module.
pub(crate) enum Building {
    /// It is written once openraft says so.
    Asked(Box<SnapshotBuilder>),
    /// It is being written, or was.
    Early(JoinHandle<io::Result<Snapshot>>),
}

impl Building {
    /// Has a snapshot written from now on.
    pub(super) fn early(mut builder: SnapshotBuilder) -> Self {
        Self::Early(world::spawn(async move { builder.build().await }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Building {
    type SnapshotData = StoredSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        match self {
            Self::Asked(builder) => builder.build().await,
            Self::Early(task) => task.await.map_err(io::Error::other)?,
        }
    }
}
