//! How the file of a snapshot is written, and what a snapshot is known by.
//!
//! File, little-endian: magic (8 bytes), format version (4), group (4), snapshot number (8), CRC-32
//! of these (4). Then pieces: length (4), CRC-32 of piece number and bytes (4), bytes. At the end
//! length 2^32 - 1, CRC-32 of the rest (4), number of pieces (8), bytes of all pieces (8).

use bytes::{Buf, Bytes};

use super::record::{Record, RecordKind};
use crate::limits::FORMAT_VERSION;

const MAGIC: &[u8; 8] = b"rkv-snap";
/// Bytes before the first piece.
pub(crate) const SNAPSHOT_HEADER_BYTES: usize = 28;
/// Bytes after the last piece.
pub(crate) const SNAPSHOT_END_BYTES: usize = 24;
/// Stands where a piece would have its length.
pub(crate) const SNAPSHOT_END_LENGTH: u32 = u32::MAX;

/// Which snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SnapshotName {
    pub group: u32,
    pub number: u64,
}

impl SnapshotName {
    /// The name of its file.
    pub(crate) fn file(self) -> String {
        format!("{}-{}.snapshot", self.group, self.number)
    }

    /// Whether a file is a snapshot's, finished or not, or that of its index.
    pub(crate) fn is_file_of_any(file: &str) -> bool {
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        let (name, kind) = file.split_once('.').unwrap_or_default();
        let (group, number) = name.split_once('-').unwrap_or_default();
        let is_unfinished = kind.starts_with("snapshot.") && kind.ends_with(".writing");
        is_number(group)
            && is_number(number)
            && (is_unfinished || matches!(kind, "snapshot" | "index"))
    }

    /// How its file begins.
    pub(crate) fn header(self) -> [u8; SNAPSHOT_HEADER_BYTES] {
        let mut header = [0; SNAPSHOT_HEADER_BYTES];
        header[..8].copy_from_slice(MAGIC);
        header[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        header[12..16].copy_from_slice(&self.group.to_le_bytes());
        header[16..24].copy_from_slice(&self.number.to_le_bytes());
        let checksum = crc32fast::hash(&header[..24]);
        header[24..].copy_from_slice(&checksum.to_le_bytes());
        header
    }
}

/// The snapshot of a group that counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// Its number; later snapshots of the group have higher ones.
    pub number: u64,
    /// What was given when it was finished.
    pub meta: Bytes,
    /// Bytes of its pieces.
    pub bytes: u64,
    /// Of a layer: number and bytes of those below it, from the lowest one up.
    pub below: Vec<(u64, u64)>,
}

impl SnapshotInfo {
    /// Number and bytes of all its layers, from the lowest one up.
    pub fn layers(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.below
            .iter()
            .copied()
            .chain([(self.number, self.bytes)])
    }

    /// Bytes of the pieces of all of them.
    #[must_use]
    pub fn all_bytes(&self) -> u64 {
        self.layers().map(|(_, bytes)| bytes).sum()
    }

    /// Their files, and the bytes of each.
    pub(crate) fn files(&self, group: u32) -> impl Iterator<Item = (SnapshotName, u64)> + '_ {
        self.layers()
            .map(move |(number, bytes)| (SnapshotName { group, number }, bytes))
    }

    /// Kind and content of the record that has it count.
    pub(crate) fn encode(&self) -> (RecordKind, Vec<u8>) {
        let (mut kind, mut numbers) = (RecordKind::Snapshot, vec![self.bytes]);
        if !self.below.is_empty() {
            kind = RecordKind::Layer;
            numbers.push(self.below.len() as u64);
            numbers.extend(self.below.iter().flat_map(|it| [it.0, it.1]));
        }
        let numbers = numbers.into_iter().flat_map(u64::to_le_bytes);
        (kind, numbers.chain(self.meta.iter().copied()).collect())
    }

    /// What such a record says; `None`: it is too short.
    pub(crate) fn decode(record: &Record<'_>) -> Option<Self> {
        let mut rest = record.content;
        let mut next = || rest.try_get_u64_le().ok();
        let bytes = next()?;
        let count = match record.kind {
            RecordKind::Layer => next()?,
            _ => 0,
        };
        Some(Self {
            number: record.number,
            bytes,
            below: (0..count)
                .map(|_| next().zip(next()))
                .collect::<Option<_>>()?,
            meta: Bytes::copy_from_slice(rest),
        })
    }
}

/// The checksum of piece `number`.
pub(crate) fn piece_checksum(number: u64, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&number.to_le_bytes());
    hasher.update(bytes);
    hasher.finalize()
}

/// How a file with so many pieces and bytes ends.
pub(crate) fn snapshot_end(pieces: u64, bytes: u64) -> [u8; SNAPSHOT_END_BYTES] {
    let mut end = [0; SNAPSHOT_END_BYTES];
    end[..4].copy_from_slice(&SNAPSHOT_END_LENGTH.to_le_bytes());
    end[8..16].copy_from_slice(&pieces.to_le_bytes());
    end[16..].copy_from_slice(&bytes.to_le_bytes());
    let checksum = crc32fast::hash(&end[8..]);
    end[4..8].copy_from_slice(&checksum.to_le_bytes());
    end
}
