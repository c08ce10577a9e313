//! A shared group's snapshot, which lists its shards. docs/internals/formats.md has the layout.

use std::collections::BTreeSet;
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::raft::storage::codec::{damaged, encode_snapshot_meta, take_snapshot_meta};
use crate::raft::types::SnapshotMeta;

const VERSION: u8 = 1;

/// A group with a manifest of this size takes no further shards. The manifest is sent in a
/// snapshot's header, which the transport limits to 512 KiB, together with the membership.
const MANIFEST_BYTES_MAX: usize = 384 * 1024;

/// A listed shard's id, index and descriptor length.
const SHARD_HEADER_BYTES: usize = 16;

const TOMBSTONE_BYTES: usize = 4;

/// The shards of a shared group at some log index. It follows the snapshot's metadata in the WAL,
/// so no snapshot file holds anything that another shard needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::raft) struct Manifest {
    pub(in crate::raft) shards: Vec<ListedShard>,
    pub(in crate::raft) removed: BTreeSet<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::raft) struct ListedShard {
    pub(in crate::raft) id: u32,
    /// The shard's own snapshot must reach this index. No later entry up to the manifest's has a
    /// part for the shard. With 0, it needs no snapshot.
    pub(in crate::raft) index: u64,
    pub(in crate::raft) descriptor: Bytes,
}

impl Manifest {
    /// Whether shards with descriptors of these lengths, and this many tombstones, can be listed.
    pub(in crate::raft) fn fits(
        descriptors: impl Iterator<Item = usize>,
        tombstones: usize,
    ) -> bool {
        let shards: usize = descriptors.map(|it| SHARD_HEADER_BYTES + it).sum();
        shards + tombstones * TOMBSTONE_BYTES <= MANIFEST_BYTES_MAX
    }

    /// Encodes a snapshot's metadata, followed by this manifest.
    pub(super) fn after(&self, meta: &SnapshotMeta) -> Bytes {
        let mut bytes = BytesMut::from(encode_snapshot_meta(meta));
        bytes.put_u8(VERSION);
        bytes.put_u32_le(self.shards.len() as u32);
        for shard in &self.shards {
            bytes.put_u32_le(shard.id);
            bytes.put_u64_le(shard.index);
            bytes.put_u32_le(shard.descriptor.len() as u32);
            bytes.put_slice(&shard.descriptor);
        }
        bytes.put_u32_le(self.removed.len() as u32);
        self.removed.iter().for_each(|id| bytes.put_u32_le(*id));
        bytes.freeze()
    }

    /// Decodes the manifest that follows a snapshot's metadata.
    pub(in crate::raft) fn of(mut meta: Bytes) -> io::Result<Self> {
        take_snapshot_meta(&mut meta)?;
        Self::decode(meta).ok_or_else(|| damaged("list of shards"))
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        bytes.try_get_u8().ok().filter(|it| *it == VERSION)?;
        let mut manifest = Self::default();
        for _ in 0..bytes.try_get_u32_le().ok()? {
            let (id, index) = (bytes.try_get_u32_le().ok()?, bytes.try_get_u64_le().ok()?);
            let length = bytes.try_get_u32_le().ok()? as usize;
            let descriptor = (length <= bytes.len()).then(|| bytes.split_to(length))?;
            manifest.shards.push(ListedShard {
                id,
                index,
                descriptor,
            });
        }
        for _ in 0..bytes.try_get_u32_le().ok()? {
            manifest.removed.insert(bytes.try_get_u32_le().ok()?);
        }
        Some(manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_keeps_its_layout_and_a_cut_one_is_refused() {
        let shards = vec![ListedShard {
            id: 7,
            index: 9,
            descriptor: "d".into(),
        }];
        let manifest = Manifest {
            shards,
            removed: BTreeSet::from([6]),
        };
        let meta = manifest.after(&SnapshotMeta::default());
        let own = b"\x01\x01\0\0\0\x07\0\0\0\x09\0\0\0\0\0\0\0\x01\0\0\0d\x01\0\0\0\x06\0\0\0";
        assert!(meta.ends_with(own));
        assert_eq!(Manifest::of(meta.clone()).unwrap(), manifest);
        assert!((0..meta.len()).all(|length| Manifest::of(meta.slice(..length)).is_err()));
    }
}
