//! Values whose life ends: beside each key that commands write there is another one, of which nobody asks, with
//! a life of its own. Replicas have to agree on it throughout, whatever becomes of leaders, clocks and disks.
//!
//! The life of what commands write ends as well, long after the run. Now and then a leader says too early that
//! it has: nobody may believe it.

use std::sync::Arc;

use raft_kv_state::{Amount, Change, Commands, Entry, LINE_BEFORE, Line as Written, Section};

use crate::kept::led::Line;
use crate::process::Process;

/// How long the values live that commands write, in milliseconds: a hundred years.
pub const LONG_MS: u64 = 3_155_760_000_000;
/// How long the others live.
const SHORT_MS: u64 = 300;

/// One in so many entries takes a life for ended that is not.
const EARLY_EVERY: u64 = 7;

/// What tells a mortal key from the one that commands write.
const MARK: u32 = 1 << 31;

/// Whether nobody asks for the key.
pub fn is_mortal(key: u32) -> bool {
    key & MARK != 0
}

/// See the module.
pub struct Lives {
    /// Each with the version that it has.
    keys: Vec<([u8; 4], u64)>,
    /// The last key that commands of the entry write.
    last: Option<[u8; 4]>,
    ends_ms: u64,
}

impl Lives {
    /// Those beside the keys of some lines.
    pub fn behind(process: &Process, group: u32, lines: &[Line], now_ms: u64) -> Lives {
        let keys = lines.iter().map(|line| {
            let key = (u32::from_le_bytes(line.key) | MARK).to_le_bytes();
            let record = process.engine.find_record(group, &key).ok().flatten();
            (key, record.map_or(0, |record| record.version))
        });
        Lives {
            keys: keys.collect(),
            last: lines.last().map(|line| line.key),
            ends_ms: now_ms + SHORT_MS,
        }
    }

    /// What the entry with this number has behind its lines.
    pub fn sections(&self, entry: u64) -> Vec<Section<'_>> {
        let line = |key, base, change| {
            Section::Line(Written {
                key,
                base,
                load: Amount::ZERO,
                change,
                commands: Commands::default(),
            })
        };
        let early = self
            .last
            .as_ref()
            .filter(|_| entry.is_multiple_of(EARLY_EVERY));
        let early = early.map(|key| line(&key[..], LINE_BEFORE, Change::Expire));
        let lives = self.keys.iter().map(|(key, version)| {
            let change = Change::Set {
                value: &key[..],
                size: Amount::ZERO,
                ends_ms: self.ends_ms,
            };
            line(&key[..], *version, change)
        });
        early.into_iter().chain(lives).collect()
    }
}

/// Has keys go whose life has ended.
pub fn end(process: &Arc<Process>, group: u32) {
    let process = process.clone();
    drop(tokio::spawn(async move {
        let engine = &process.engine;
        let now_ms = engine.group_time_ms(group).unwrap_or(0.0) as u64;
        let head = Entry {
            leader: process.node,
            now_ms,
            sessions: Vec::new(),
            sections: Vec::new(),
        };
        let ended = engine.ended(group, now_ms, false, Default::default());
        if let (Ok(ended), Ok(head)) = (ended.await, head.encode())
            && ended.keys > 0
        {
            // Nobody waits for what becomes of it: no entry of commands has the number.
            engine.propose(group, 0, &[&head[..], &ended.sections].concat());
        }
    }));
}
