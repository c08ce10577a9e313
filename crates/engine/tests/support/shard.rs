//! A native shard, and entries for it.

use std::ops::Range;

use bytes::Bytes;
use raft_kv_engine::Engine;
use raft_kv_routing::HASH_SPACE;
use raft_kv_state::{Amount, Change, Command, Entry, Mutation, Outcome, Section, SessionMark};

use super::cluster::{GROUP, until};

/// The descriptor of a shard that owns all keys.
pub fn descriptor() -> Bytes {
    let mut descriptor = vec![1, 0, 0, 0, 0];
    descriptor.extend(HASH_SPACE.to_le_bytes());
    descriptor.extend([1, 0, b'k']);
    descriptor.into()
}

/// Creates the keys and waits until the leader has applied them.
pub async fn write(leader: &Engine, keys: Range<u32>) {
    write_to(leader, GROUP, keys).await;
}

/// Like `write`, for this shard.
pub async fn write_to(leader: &Engine, shard: u32, keys: Range<u32>) {
    leader.propose(shard, 1, &entry(keys.clone()));
    until("applied", || async { has(leader, shard, keys.start) }).await;
}

/// Whether the local replica has a key.
pub fn has(engine: &Engine, shard: u32, key: u32) -> bool {
    engine
        .find_record(shard, &key.to_le_bytes())
        .unwrap()
        .is_some()
}

/// An entry that creates the keys.
pub fn entry(keys: Range<u32>) -> Vec<u8> {
    let session = SessionMark {
        node: 1,
        incarnation: 1,
        acknowledged: keys.start.into(),
    };
    let keys: Vec<_> = keys.map(u32::to_le_bytes).collect();
    let sections = keys.iter().map(|key| {
        let command = Command {
            session: 0,
            request: u64::from(u32::from_le_bytes(*key)) + 1,
            outcome: Outcome::Value(&b"done"[..]),
        };
        Section::Mutation(Mutation {
            key,
            base: 0,
            load: Amount::ZERO,
            change: Change::Set {
                value: b"value",
                size: Amount::ZERO,
                expires_ms: 0,
            },
            commands: command.into(),
        })
    });
    let entry = Entry {
        leader: 1,
        now_ms: 0,
        sessions: vec![session],
        sections: sections.collect(),
    };
    entry.encode().unwrap()
}
