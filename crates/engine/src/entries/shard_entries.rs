//! The log entries of a group with native shards. docs/internals/formats.md has the layouts.
//!
//! An entry of writes is a list of *parts*, each an entry of the state crate for one shard.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft_kv_state::ENTRY_FORMAT;

use crate::entries::entry_layout::STORED_HEADER_BYTES;

const PARTS: u8 = 3;
const ADDITION: u8 = 4;
const REMOVAL: u8 = 5;

/// A part's shard and length.
const PART_HEADER_BYTES: usize = 8;

/// How a group's entries name their shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryLayout {
    /// The group was created as the shard with this id. An entry is its one part, unwrapped.
    Single(u32),
    /// Entries add and remove shards, and name the shard of each part.
    Shared,
}

/// A decoded entry.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ShardEntry {
    /// Writes, with their shards. The leader puts no shard in twice, because a shard's change feed
    /// and pending hook events take a log index for one step.
    Parts(Vec<(u32, Bytes)>),
    Addition {
        shard: u32,
        descriptor: Bytes,
    },
    Removal {
        shard: u32,
    },
}

impl EntryLayout {
    /// Returns `None` if the entry is malformed. The parts themselves are validated on apply.
    pub(crate) fn decode(self, mut entry: Bytes) -> Option<ShardEntry> {
        if let Self::Single(shard) = self {
            let is_part = entry.first() == Some(&ENTRY_FORMAT);
            return is_part.then(|| ShardEntry::Parts(vec![(shard, entry)]));
        }
        match entry.try_get_u8().ok()? {
            PARTS => decode_parts(entry).map(ShardEntry::Parts),
            ADDITION => Some(ShardEntry::Addition {
                shard: entry.try_get_u32_le().ok()?,
                descriptor: entry,
            }),
            REMOVAL => Some(ShardEntry::Removal {
                shard: entry.try_get_u32_le().ok()?,
            }),
            _ => None,
        }
    }

    /// Whether an entry can have several parts.
    pub(crate) fn is_shared(self) -> bool {
        self == Self::Shared
    }

    /// Encodes the parts of one entry. Each of them, and the result, begins with space for the
    /// storage header.
    pub(crate) fn encode(self, mut parts: Vec<(u32, Bytes)>) -> Bytes {
        if let Self::Single(_) = self {
            return parts.pop().unwrap_or_default().1;
        }
        let bytes = parts
            .iter()
            .map(|(_, part)| PART_HEADER_BYTES + part.len() - STORED_HEADER_BYTES);
        let mut stored = begin(PARTS, bytes.sum());
        for (shard, part) in parts {
            stored.put_u32_le(shard);
            stored.put_u32_le((part.len() - STORED_HEADER_BYTES) as u32);
            stored.put_slice(&part[STORED_HEADER_BYTES..]);
        }
        stored.freeze()
    }
}

fn decode_parts(mut entry: Bytes) -> Option<Vec<(u32, Bytes)>> {
    let mut parts = Vec::new();
    while !entry.is_empty() {
        let (shard, length) = (
            entry.try_get_u32_le().ok()?,
            entry.try_get_u32_le().ok()? as usize,
        );
        if length > entry.len() {
            return None;
        }
        parts.push((shard, entry.split_to(length)));
    }
    Some(parts)
}

fn begin(kind: u8, bytes: usize) -> BytesMut {
    let mut stored = BytesMut::with_capacity(STORED_HEADER_BYTES + 1 + bytes);
    stored.resize(STORED_HEADER_BYTES, 0);
    stored.put_u8(kind);
    stored
}

/// The stored entry that adds an empty shard to a shared group.
pub(crate) fn encode_addition(shard: u32, descriptor: &[u8]) -> Bytes {
    let mut stored = begin(ADDITION, 4 + descriptor.len());
    stored.put_u32_le(shard);
    stored.put_slice(descriptor);
    stored.freeze()
}

/// The stored entry that removes a shard from a shared group.
pub(crate) fn encode_removal(shard: u32) -> Bytes {
    let mut stored = begin(REMOVAL, 4);
    stored.put_u32_le(shard);
    stored.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(part: &[u8]) -> Bytes {
        [&[0; STORED_HEADER_BYTES][..], part].concat().into()
    }

    #[test]
    fn a_single_shards_entry_is_its_part() {
        let (layout, part) = (
            EntryLayout::Single(7),
            Bytes::from_static(&[ENTRY_FORMAT, 9]),
        );
        assert_eq!(layout.encode(vec![(7, stored(&part))]), stored(&part));
        assert_eq!(
            layout.decode(part.clone()),
            Some(ShardEntry::Parts(vec![(7, part.clone())]))
        );
        assert_eq!(EntryLayout::Shared.decode(part), None);
        assert_eq!(
            layout.decode(encode_removal(7).slice(STORED_HEADER_BYTES..)),
            None
        );
    }

    #[test]
    fn shared_entries_keep_their_layout() {
        let parts = vec![(7, stored(b"ab")), (256, stored(b"c"))];
        let entry = EntryLayout::Shared
            .encode(parts)
            .slice(STORED_HEADER_BYTES..);
        assert_eq!(
            &entry[..],
            b"\x03\x07\0\0\0\x02\0\0\0ab\0\x01\0\0\x01\0\0\0c"
        );
        let decoded = ShardEntry::Parts(vec![(7, "ab".into()), (256, "c".into())]);
        assert_eq!(EntryLayout::Shared.decode(entry.clone()), Some(decoded));
        for length in (2..entry.len()).filter(|it| *it != 11) {
            assert_eq!(
                EntryLayout::Shared.decode(entry.slice(..length)),
                None,
                "{length}"
            );
        }
        assert_eq!(encode_addition(7, b"d"), stored(b"\x04\x07\0\0\0d"));
        assert_eq!(encode_removal(7), stored(b"\x05\x07\0\0\0"));
    }
}
