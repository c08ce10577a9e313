//! Groups whose state the engine keeps: shards of one keyspace each, which own all hashes. All
//! members apply what came of commands; the host runs these on the node that leads.

pub mod callers;
pub mod lanes;
pub mod leader;
pub mod led;
mod lives;
mod told;

use bytes::Bytes;
use raft_kv_engine::Engine;
use raft_kv_routing::HashRange;
use raft_kv_state::Value;

use crate::machine::{Machine, Op, word};

/// The name of each of their keyspaces.
pub const KEYSPACE: &str = "model";

/// The first byte of their descriptors (docs/internals/state.md), and of such as end with the process.
const MARK: u8 = 1;
const PASSING_MARK: u8 = 2;

/// The first group is the host's, as raft-kv's own are; the engine keeps the others.
pub fn is_kept(group: u32) -> bool {
    group > 1
}

/// The word of a frame that says where a command goes: to a group, or to whoever has the keyspace
/// with the same number.
pub fn route_to(group: u32) -> u32 {
    if is_kept(group) {
        group
    } else {
        group | 0x8000_0000
    }
}

/// What a group is created with. `passes`: what its members have is to end with their processes.
pub fn descriptor(group: u32, passes: bool) -> Bytes {
    let name = KEYSPACE.as_bytes();
    if !is_kept(group) {
        return Bytes::from_static(name);
    }
    let mut mark = vec![if passes { PASSING_MARK } else { MARK }];
    mark.extend(HashRange::FULL.start().to_le_bytes());
    mark.extend(HashRange::FULL.end().to_le_bytes());
    mark.extend((name.len() as u16).to_le_bytes());
    mark.extend(name);
    mark.into()
}

/// The state of a group as this node's engine has it. Members may have equal ones behind different
/// entries, so it has no index.
pub fn state(engine: &Engine, group: u32) -> Option<Machine> {
    let (_, snapshot) = engine.shard_state(group)?;
    let mut owned = engine.records(group, HashRange::FULL.start(), 0)?;
    let mut records = Vec::new();
    let take = |record| {
        records.push(record);
        false
    };
    owned.page(usize::MAX, take).ok()?;
    let lasting = records
        .into_iter()
        .filter(|record| !lives::is_mortal(word(&record.key, 0)));
    let keys = lasting.map(|record| (word(&record.key, 0), list_of(&record.value)));
    Some(Machine {
        index: 0,
        chain: snapshot.compare().ok()?,
        keys: keys.collect(),
    })
}

/// How many commands wrote a key, and the last of them, as this node's engine has it. `None` where the
/// group was closed, which the host may not have heard yet: it does not look as if the key were not there.
pub fn read(engine: &Engine, group: u32, key: u32) -> Option<(usize, Option<Op>)> {
    let record = engine.find_record(group, &key.to_le_bytes());
    engine.shard_standing(group)?;
    let Ok(Some(record)) = record else {
        return Some((0, None));
    };
    let last = record.value.pieces().last();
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
