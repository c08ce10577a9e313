//! Evicts a native shard's keys to its snapshot, and loads them back.
//!
//! After eviction, only keys modified since the snapshot use memory. In both directions, a second
//! state is read from the snapshot, brought up to date from the log, and swapped in.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use raft_kv_journal::OpenSnapshot;
use raft_kv_state::Shard;

use crate::entries::ShardEntry;
use crate::error::io_error;
use crate::limits::LOG_READ_BYTES_MAX;
use crate::raft::replica::Replica;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::snapshot::chain::last_index;
use crate::raft::snapshot::shard_files::{KeyPlacement, is_damage, read_state};
use crate::raft::storage::codec::decode_entry;
use crate::raft::types::Payload;

use crate::world;

/// Target number of entries left to replay under the shard's lock when its state is swapped.
const LOCKED_REPLAY_ENTRIES_MAX: u64 = 4;

/// Delay before a lazily opened shard loads its keys, so that other groups can open first.
const LOAD_DELAY: Duration = Duration::from_secs(5);

/// Evicts keys to the snapshot just written, if memory is low or some are already evicted.
pub(in crate::raft) async fn evict(replica: &Arc<Replica>, shard: &Arc<ShardReplica>) {
    let memory = &shard.native.memory;
    if !memory.is_low() && !shard.native.has_evicted_keys() {
        return;
    }
    let is_evicting = &replica.snapshots.is_evicting;
    is_evicting.store(true, Ordering::Relaxed);
    let reloaded = reload(replica, shard, KeyPlacement::OnDisk).await;
    is_evicting.store(false, Ordering::Relaxed);
    match reloaded {
        Ok(true) if memory.is_low() => replica.notify(|listener| listener.memory_low()),
        Ok(_) => {}
        Err(error) => tracing::warn!(group = shard.id, %error, "could not evict keys to disk"),
    }
}

/// Loads a lazily opened shard's keys into memory if they fit, one shard at a time.
pub(in crate::raft) async fn load_evicted(replica: Weak<Replica>, shard: Weak<ShardReplica>) {
    tokio::time::sleep(LOAD_DELAY).await;
    let (Some(replica), Some(shard)) = (replica.upgrade(), shard.upgrade()) else {
        return;
    };
    let memory = &shard.native.memory;
    let _turn = memory.loading.lock().await;
    if !replica.stop.load(Ordering::SeqCst)
        && memory.try_reserve(shard.chain.bytes()).is_some()
        && let Err(error) = reload(&replica, &shard, KeyPlacement::InMemory).await
    {
        tracing::warn!(group = shard.id, %error, "could not load evicted keys");
    }
}

/// Reloads the state from the snapshot. Returns whether it was swapped in.
async fn reload(
    replica: &Arc<Replica>,
    shard: &Arc<ShardReplica>,
    keys: KeyPlacement,
) -> io::Result<bool> {
    let (replica, shard) = (replica.clone(), shard.clone());
    world::blocking(move || {
        let Some(stored) = shard.chain.log.read_snapshot().map_err(io_error)? else {
            return Ok(false);
        };
        let info = stored.info.clone();
        match reload_blocking(&replica, &shard, stored, keys) {
            Err(error) if is_damage(&error) => {
                shard.chain.found_damaged(&info, &error);
                Err(error)
            }
            // A newer snapshot has compacted the log.
            Err(_) if !shard.native.is_saved_in(info.number) => Ok(false),
            read => read,
        }
    })
    .await?
}

fn reload_blocking(
    replica: &Replica,
    shard: &ShardReplica,
    stored: OpenSnapshot,
    keys: KeyPlacement,
) -> io::Result<bool> {
    let (number, index) = (stored.info.number, last_index(&stored.info)?);
    let (mut state, _reservation) = read_state(replica, shard, stored, keys)?;
    let replay_remainder = catch_up(replica, shard, &mut state, index)?;
    shard.native.replace(number, state, replay_remainder)
}

/// Replays the log after `index` until `state` nearly matches the live shard or stops gaining.
/// Returns a closure that replays the remainder up to a given index.
pub(in crate::raft) fn catch_up<'a>(
    replica: &'a Replica,
    shard: &'a ShardReplica,
    state: &mut Shard,
    index: u64,
) -> io::Result<impl FnOnce(&mut Shard, u64) -> io::Result<()> + use<'a>> {
    let (mut next, mut lacked) = (shard.replay_start(index), u64::MAX);
    loop {
        let end = shard.native.applied() + 1;
        let lacks = end.saturating_sub(next);
        if lacks <= LOCKED_REPLAY_ENTRIES_MAX || lacks >= lacked {
            return Ok(move |state: &mut Shard, last| {
                replay(replica, shard.id, state, next..last + 1)
            });
        }
        replay(replica, shard.id, state, next..end)?;
        (next, lacked) = (end, lacks);
    }
}

/// Applies one shard's parts of the log's entries to a state.
fn replay(replica: &Replica, shard: u32, state: &mut Shard, indices: Range<u64>) -> io::Result<()> {
    let mut next = indices.start;
    while next < indices.end {
        let stored = replica
            .log
            .entries(next..indices.end, LOG_READ_BYTES_MAX as usize);
        let before = next;
        for stored in stored.map_err(io_error)? {
            let entry = decode_entry(stored)?;
            let index = entry.log_id.index;
            if index == next
                && let (Payload::Normal(commands), Some(shards)) = (entry.payload, &replica.shards)
                && let Some(ShardEntry::Parts(parts)) = shards.layout.decode(commands.entry())
                && let Some((_, part)) = parts.iter().find(|(id, _)| *id == shard)
            {
                state.apply(index, part).map_err(io::Error::other)?;
            }
            next += u64::from(index == next);
        }
        if next == before {
            return Err(io::Error::other("the entries are no longer in the log"));
        }
    }
    Ok(())
}
