//! Installs snapshots: loads native shards, or streams the pieces to the host.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raft_kv_state::SnapshotError;

use crate::error::io_error;
use crate::host::Event;
use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::shard_set::ShardSet;
use crate::raft::snapshot::builder::StoredSnapshot;
use crate::raft::snapshot::chain::{describe_damage, journal_error, last_index, stored_meta};
use crate::raft::snapshot::eviction::load_evicted;
use crate::raft::snapshot::manifest::{ListedShard, Manifest};
use crate::raft::snapshot::merged::MergedSnapshot;
use crate::raft::snapshot::scrubbing::await_readable;
use crate::raft::snapshot::shard_files::{KeyPlacement, is_damage, read_state};
use crate::raft::snapshot::unpacking::unpack;
use crate::raft::storage::codec::encode_snapshot_meta;
use crate::raft::types::SnapshotMeta;
use crate::world;

/// A shard loads lazily through its index if the snapshot is at least this many times larger than
/// the log after it.
const LAZY_LOAD_LOG_DIVISOR: u64 = 4;

/// Installs a snapshot, retrying until the group closes. An error would stop the group, and the
/// leader already counts the snapshot as stored here.
pub(crate) async fn install(
    replica: &Arc<Replica>,
    meta: &SnapshotMeta,
    snapshot: StoredSnapshot,
) -> io::Result<()> {
    while let Err(error) = try_install(replica, meta, &snapshot).await {
        match replica.snapshot_failed(&error) {
            Some(then) if replica.pause_until(then).await => {}
            _ => return Err(error),
        }
    }
    replica.snapshot_stored();
    Ok(())
}

/// Copies the snapshot into this group's journal if necessary, then loads it into the shards or
/// streams it to the host.
async fn try_install(
    replica: &Arc<Replica>,
    meta: &SnapshotMeta,
    snapshot: &StoredSnapshot,
) -> io::Result<()> {
    if let Some(shards) = replica.shared_shards() {
        return load_shards(replica, shards).await;
    }
    if stored_meta(&replica.log)?.as_ref() != Some(meta) {
        let (owner, source) = (replica.clone(), snapshot.chain.clone());
        let writer = world::blocking(move || {
            let mut writer = owner.log.begin_snapshot().map_err(io_error)?;
            let mut whole = MergedSnapshot::of(&owner, source.open()?)?;
            while let Some(piece) = whole.read()? {
                writer.write(&piece).map_err(io_error)?;
            }
            io::Result::Ok(writer)
        })
        .await??;
        replica
            .chain
            .finish(writer, encode_snapshot_meta(meta))
            .await?;
    }
    match replica.single_shard() {
        Some(shard) => load_shard(replica, &shard, meta.last_log_id.map_or(0, |it| it.index)).await,
        None => stream_to_host(replica).await,
    }
}

async fn stream_to_host(replica: &Arc<Replica>) -> io::Result<()> {
    let (group, owner) = (replica.id, replica.clone());
    let push = async |event| {
        let pushed = replica
            .events
            .push_bounded(event, true, &replica.stop)
            .await;
        pushed.map_err(|_| io::Error::other("the group is closing"))
    };
    push(Event::InstallSnapshot { group }).await?;
    let mut whole =
        world::blocking(move || MergedSnapshot::of(&owner, owner.chain.open()?)).await??;
    while let Some((chunk, rest)) = whole.next().await? {
        whole = rest;
        push(Event::SnapshotChunk { group, chunk }).await?;
    }
    replica.chain.report("installed a snapshot");
    replica.events.push(Event::SnapshotInstalled { group });
    Ok(())
}

/// Brings a shared group's shards up to its stored manifest. Shards that have not changed keep their
/// state, and with it their change feeds.
async fn load_shards(replica: &Arc<Replica>, shards: &ShardSet) -> io::Result<()> {
    let stored = replica
        .chain
        .stored()
        .ok_or_else(|| io::Error::other("the snapshot is gone"))?;
    let manifest = Manifest::of(stored.meta.clone())?;
    let [added, removed] = shards.adopt(&manifest)?;
    removed.iter().for_each(|it| replica.shard_removed(it));
    added
        .iter()
        .for_each(|it| replica.notify(|listener| listener.shard_added(it)));
    unpack(replica, shards).await?;
    for listed in &manifest.shards {
        if let Some(shard) = shards.get(listed.id) {
            load_if_behind(replica, &shard, listed.index).await?;
        }
    }
    shards.manifest_stored(&manifest, last_index(&stored)?);
    shards.measure_files();
    Ok(())
}

async fn load_if_behind(
    replica: &Arc<Replica>,
    shard: &Arc<ShardReplica>,
    index: u64,
) -> io::Result<()> {
    if shard.native.is_loaded() && shard.native.info().applied >= index {
        return Ok(());
    }
    load_shard(replica, shard, index).await
}

impl Replica {
    /// Applies an entry that adds a shard. After a restart, the shard may have a snapshot already.
    pub(in crate::raft) async fn add_shard(
        self: &Arc<Self>,
        shards: &ShardSet,
        listed: &ListedShard,
    ) -> io::Result<()> {
        let Some(shard) = shards.add(listed)? else {
            return Ok(());
        };
        self.notify(|listener| listener.shard_added(&shard));
        load_if_behind(self, &shard, 0).await
    }

    /// Lets go of a shard that the group no longer has.
    pub(in crate::raft) fn shard_removed(&self, shard: &ShardReplica) {
        shard.close();
        self.read_grants.forget_shard(shard.id);
        self.notify(|listener| listener.shard_removed(shard.id));
    }
}

/// Loads a shard's current snapshot, which must reach `needed`. If it does not or is corrupt, the
/// shard runs without state until the host rebuilds it.
async fn load_shard(
    replica: &Arc<Replica>,
    shard: &Arc<ShardReplica>,
    needed: u64,
) -> io::Result<()> {
    let stored = shard.chain.stored();
    let index = stored.as_ref().map(last_index).transpose()?;
    let (owner, target) = (replica.clone(), shard.clone());
    let read = match index >= Some(needed) {
        true => world::blocking(move || restore(&owner, &target)).await?,
        false => Err(io::Error::other(SnapshotError::Damaged)),
    };
    match read {
        Err(error) if is_damage(&error) => {
            let (group, target, index) = (shard.id, shard.clone(), needed.max(index.unwrap_or(0)));
            tracing::error!(
                group,
                error = describe_damage(&error),
                "the local state is lost"
            );
            world::blocking(move || target.native.lose(index)).await?;
            shard.saved_up_to(index);
            if let Some(stored) = stored {
                shard.chain.mark_damaged(&stored);
            }
            shard.was_lost.store(true, Ordering::SeqCst);
            replica.events.push(Event::StateLost { group });
            if journal_error(&error).is_some() {
                world::spawn(await_readable(
                    Arc::downgrade(replica),
                    Arc::downgrade(shard),
                ));
            }
            return Ok(());
        }
        read => read?,
    }
    shard.chain.report("installed a snapshot");
    if shard.native.has_evicted_keys() {
        world::spawn(load_evicted(Arc::downgrade(replica), Arc::downgrade(shard)));
    }
    Ok(())
}

/// Replaces a shard's state by that of its current snapshot. May block on disk.
fn restore(replica: &Replica, shard: &ShardReplica) -> io::Result<()> {
    let stored = shard.chain.open()?;
    let (number, bytes, index) = (
        stored.info.number,
        stored.info.total_bytes(),
        last_index(&stored.info)?,
    );
    // Lazy loading opens at once, but replaying a long log is slower with evicted keys.
    let keys = match replica.log.bytes_after(index) > bytes / LAZY_LOAD_LOG_DIVISOR {
        true => KeyPlacement::InMemory,
        false => KeyPlacement::Lazy,
    };
    let (state, _reservation) = read_state(replica, shard, stored, keys)?;
    shard.native.restore(index, number, state);
    shard.saved_up_to(index);
    Ok(())
}
