//! Native shards, whose state lives in the engine. Each is the only shard of its keyspace.
//! The leader's host executes commands, and all replicas apply the resulting mutations.

mod apply_result;
pub mod callers;
pub mod client_reads;
mod expiry;
pub mod key_queues;
pub mod leader;
pub mod leader_state;
pub mod local_read_state;
pub mod local_reads;
pub mod puts;
pub mod registers;

use bytes::Bytes;
use raft_kv_engine::Engine;
use raft_kv_routing::HashRange;
use raft_kv_state::Value;

use crate::machine::{Machine, Op, read_u32};

/// The keyspace name of every simulated shard.
pub const KEYSPACE: &str = "model";

/// The first descriptor byte of a durable shard and of a volatile one (docs/internals/formats.md).
const DURABLE_TAG: u8 = 1;
const VOLATILE_TAG: u8 = 2;

/// The id and the descriptor of the group that all native shards share in some runs.
pub const SHARED_GROUP: u32 = 100;
const SHARED_TAG: u8 = 3;

/// The bit that distinguishes a shadow key from its client key.
const SHADOW_BIT: u32 = 1 << 31;

/// Whether `key` is a shadow key, which has a short TTL and is invisible to clients.
fn is_shadow_key(key: u32) -> bool {
    key & SHADOW_BIT != 0
}

/// Whether `group` is a native shard. Group 1 uses a command log, like the fleet and the directory.
pub fn is_native(group: u32) -> bool {
    group > 1
}

/// A frame's route word: a keyspace number for a native shard, otherwise a flagged group number.
pub fn route_to(group: u32) -> u32 {
    if is_native(group) {
        group
    } else {
        group | 0x8000_0000
    }
}

/// Builds a group's descriptor. A `volatile` replica loses its data when its process stops.
pub fn descriptor(group: u32, volatile: bool) -> Bytes {
    let name = KEYSPACE.as_bytes();
    if !is_native(group) {
        return Bytes::from_static(name);
    }
    if group == SHARED_GROUP {
        return Bytes::from_static(&[SHARED_TAG]);
    }
    let mut bytes = vec![if volatile { VOLATILE_TAG } else { DURABLE_TAG }];
    bytes.extend(HashRange::FULL.start().to_le_bytes());
    bytes.extend(HashRange::FULL.end().to_le_bytes());
    bytes.extend((name.len() as u16).to_le_bytes());
    bytes.extend(name);
    bytes.into()
}

/// Reads the local replica's state. The index is left at 0, because replicas can have equal states
/// at different indexes.
pub fn state(engine: &Engine, group: u32) -> Option<Machine> {
    let (_, snapshot) = engine.shard_state(group)?;
    let mut owned = engine.records(group, HashRange::FULL.start(), 0)?;
    let mut records = Vec::new();
    let take = |record| {
        records.push(record);
        false
    };
    owned.page(usize::MAX, take).ok()?;
    let client_records = records
        .into_iter()
        .filter(|record| !is_shadow_key(read_u32(&record.key, 0)))
        .filter(|record| !registers::is_register(read_u32(&record.key, 0)));
    let keys = client_records.map(|record| (read_u32(&record.key, 0), list_of(&record.value)));
    Some(Machine {
        index: 0,
        chain: snapshot.state_checksum().ok()?,
        keys: keys.collect(),
    })
}

/// Reads a key's history length and last command from the local replica. Returns `None` if the
/// group has closed, which the host may not know yet, so that the key is not reported as missing.
pub fn read(engine: &Engine, group: u32, key: u32) -> Option<(usize, Option<Op>)> {
    let record = engine.find_record(group, &key.to_le_bytes());
    engine.shard_info(group)?;
    let Ok(Some(record)) = record else {
        return Some((0, None));
    };
    let last = record.value.chunks().last();
    let last = last.and_then(|(_, bytes)| bytes.last_chunk());
    let length = record.value.length() / 8;
    Some((length, last.map(|it| u64::from_le_bytes(*it))))
}

fn list_of(value: &Value) -> Vec<Op> {
    let mut bytes = Vec::new();
    value.append_to(&mut bytes);
    let (numbers, _) = bytes.as_chunks::<8>();
    numbers.iter().map(|it| u64::from_le_bytes(*it)).collect()
}
