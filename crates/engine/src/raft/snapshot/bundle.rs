//! Sends all shards of a shared group as one snapshot.
//!
//! The shards' files are at different log indexes, so the leader sends their states from memory, as
//! of one entry. Each piece of this *bundle* begins with its shard's id.

use std::collections::VecDeque;
use std::io;

use bytes::Bytes;
use raft_kv_state::{Snapshot, SnapshotError};

use crate::raft::shard_set::ShardSet;
use crate::raft::types::SnapshotMeta;

/// The states of a shared group's shards after one entry. Reading a clone gives the same pieces, so
/// a transfer can resume.
#[derive(Clone)]
pub(crate) struct Bundle {
    pub(in crate::raft) meta: SnapshotMeta,
    /// The same with the manifest.
    pub(super) encoded_meta: Bytes,
    /// Distinguishes one sender's bundles.
    pub(super) number: u64,
    unread: VecDeque<(u32, Snapshot)>,
    shards: usize,
}

impl Bundle {
    /// Must be called between two entries. Leaves out empty and damaged shards, and returns `None`
    /// while a shard is ahead of the applied log.
    pub(in crate::raft) fn capture(
        shards: &ShardSet,
        meta: SnapshotMeta,
        number: u64,
    ) -> Option<Self> {
        let last = meta.last_log_id?.index;
        let mut manifest = shards.manifest(|_| 0);
        let mut unread = VecDeque::new();
        for listed in &mut manifest.shards {
            let native = &shards.get(listed.id)?.native;
            // Checked on both sides, because a rebuild can finish at any time.
            let was_loaded = native.is_loaded();
            let (index, snapshot) = native.snapshot();
            listed.index = (index <= last).then_some(index)?;
            if index > 0 && was_loaded && native.is_loaded() && !native.is_unreadable() {
                unread.push_back((listed.id, snapshot));
            }
        }
        Some(Self {
            encoded_meta: manifest.after(&meta),
            meta,
            number,
            shards: unread.len(),
            unread,
        })
    }

    /// The next piece, or `None` at the end. May block on disk.
    pub(super) fn read(&mut self) -> io::Result<Option<Bytes>> {
        while let Some((id, snapshot)) = self.unread.front_mut() {
            match snapshot
                .next_piece()
                .map_err(|_| io::Error::other(SnapshotError::Damaged))?
            {
                Some(piece) => return Ok(Some([&id.to_le_bytes()[..], &piece].concat().into())),
                None => drop(self.unread.pop_front()),
            }
        }
        Ok(None)
    }

    /// The estimated share that has been read.
    pub(super) fn progress(&self) -> f64 {
        let current = self.unread.front().map_or(0.0, |(_, it)| it.progress());
        ((self.shards - self.unread.len()) as f64 + current) / self.shards.max(1) as f64
    }
}
