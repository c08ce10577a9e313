//! Copies the shards of a received bundle to their own files.
//!
//! The receiver first stores the bundle as the group's snapshot, which is atomic. After a crash,
//! opening the group unpacks it again.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use raft_kv_journal::{SnapshotFileReader, SnapshotFileWriter};

use crate::error::io_error;
use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::shard_set::ShardSet;
use crate::raft::snapshot::chain::{describe_damage, last_index, shard_meta};
use crate::raft::snapshot::manifest::Manifest;
use crate::raft::snapshot::shard_files::is_damage;
use crate::raft::storage::codec::damaged;
use crate::world;

/// Reads a stored bundle shard by shard.
struct Unpacker {
    file: SnapshotFileReader,
    /// The first piece of the next shard.
    next: Option<(u32, Bytes)>,
}

impl Unpacker {
    fn read(&mut self) -> io::Result<()> {
        self.next = match self.file.next().map_err(io_error)? {
            Some(mut piece) => Some((
                piece.try_get_u32_le().map_err(|_| damaged("bundle"))?,
                piece,
            )),
            None => None,
        };
        Ok(())
    }

    /// Reads the pieces of shard `id`, and writes them to a new snapshot of `target`, if any.
    fn copy(
        &mut self,
        id: u32,
        target: Option<&ShardReplica>,
    ) -> io::Result<Option<SnapshotFileWriter>> {
        let mut writer = target
            .map(|it| it.chain.log.begin_snapshot())
            .transpose()
            .map_err(io_error)?;
        while let Some((_, piece)) = self.next.take_if(|(of, _)| *of == id) {
            if let Some(writer) = &mut writer {
                writer.write(&piece).map_err(io_error)?;
            }
            self.read()?;
        }
        Ok(writer)
    }
}

/// If the group's snapshot is a bundle, moves its shards to their own files. Those in a damaged
/// part keep their former files, and so count as lost.
pub(super) async fn unpack(replica: &Arc<Replica>, shards: &ShardSet) -> io::Result<()> {
    let Some(stored) = replica.chain.stored().filter(|it| it.bytes > 0) else {
        return Ok(());
    };
    match copy_shards(replica, shards).await {
        Err(error) if is_damage(&error) => {
            tracing::error!(
                group = replica.id,
                error = describe_damage(&error),
                "a received snapshot is damaged"
            );
        }
        copied => copied?,
    }
    replica
        .chain
        .finish(replica.chain.begin().await?, stored.meta)
        .await
        .map(drop)
}

async fn copy_shards(replica: &Arc<Replica>, shards: &ShardSet) -> io::Result<()> {
    let chain = replica.chain.clone();
    let (mut unpacker, manifest) = world::blocking(move || {
        let mut stored = chain.open()?;
        let mut unpacker = Unpacker {
            file: stored.layers.remove(0),
            next: None,
        };
        unpacker.read()?;
        io::Result::Ok((unpacker, Manifest::of(stored.info.meta)?))
    })
    .await??;
    for listed in manifest.shards {
        if unpacker
            .next
            .as_ref()
            .is_none_or(|(id, _)| *id != listed.id)
        {
            continue;
        }
        let is_current = |shard: &ShardReplica| {
            let index = shard.chain.stored().and_then(|it| last_index(&it).ok());
            index >= Some(listed.index) && !shard.chain.is_damaged()
        };
        let shard = shards.get(listed.id).filter(|it| !is_current(it));
        let target = shard.clone();
        let copy = move || io::Result::Ok((unpacker.copy(listed.id, target.as_deref())?, unpacker));
        let writer;
        (writer, unpacker) = world::blocking(copy).await??;
        if let (Some(shard), Some(writer)) = (shard, writer) {
            shard.chain.finish(writer, shard_meta(listed.index)).await?;
        }
    }
    Ok(())
}
