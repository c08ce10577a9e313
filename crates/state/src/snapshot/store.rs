//! Reads evicted keys from snapshot files.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use raft_kv_routing::{KeyHash, KeyspaceHasher};

use crate::encoding::{Malformed, Reader};
use crate::limits::{BLOCK_BYTES, PIECE_BYTES, RUN_BYTES_MAX};
use crate::table::{BackingStore, DamageFlag, ReadMode, Record, overlay};

use super::blocks::{BlockIndex, add_checksum};
use super::filter::KeyFilter;
use super::{CHECKSUM_BYTES, frame};

/// Random access to the pieces of one completed snapshot layer.
pub trait SnapshotFile: Debug + Send + Sync {
    /// Fills `into` from offset `from` of a piece. A non-blocking read that would wait for the disk
    /// fails with [`io::ErrorKind::WouldBlock`].
    fn read(&self, piece: u64, from: usize, into: &mut [u8], mode: ReadMode) -> io::Result<()>;
}

/// One file of a snapshot.
#[derive(Clone, Debug)]
pub(super) struct Layer {
    pub(super) file: Arc<dyn SnapshotFile>,
    pub(super) blocks: Arc<BlockIndex>,
}

/// A backing store over the layers of a snapshot. The highest layer that has a key wins.
#[derive(Debug)]
pub(super) struct SnapshotStore {
    /// Lowest layer first.
    layers: Vec<Layer>,
    /// Covers only the incremental layers, since the lowest layer has most keys anyway.
    filter: KeyFilter,
    hasher: KeyspaceHasher,
    damage: DamageFlag,
}

impl BackingStore for SnapshotStore {
    fn find(&self, hash: KeyHash, key: &[u8], mode: ReadMode) -> Option<Option<Record>> {
        self.check_read(self.read_one(hash, key, mode), mode)
    }

    fn within(&self, hashes: (u32, u32), after: u64, mode: ReadMode) -> Option<Vec<Record>> {
        self.check_read(self.read_all(hashes, after, mode), mode)
    }

    fn is_large(&self, hashes: (u32, u32)) -> bool {
        let lengths = self.layers.iter().map(|Layer { blocks, .. }| {
            let extent = blocks.byte_range(&blocks.within(hashes));
            extent.end - extent.start
        });
        lengths.sum::<u64>() > RUN_BYTES_MAX
    }

    fn bytes(&self) -> usize {
        let layers = self.layers.iter().map(|layer| layer.blocks.bytes());
        self.filter.bytes() + layers.sum::<usize>()
    }
}

impl SnapshotStore {
    /// `layers` must not be empty. A failed blocking read sets `damage`.
    pub(super) fn new(layers: Vec<Layer>, hasher: KeyspaceHasher, damage: DamageFlag) -> Self {
        Self {
            filter: KeyFilter::new(layers[1..].iter().map(|layer| &*layer.blocks)),
            layers,
            hasher,
            damage,
        }
    }

    fn check_read<T: Default>(&self, read: io::Result<T>, mode: ReadMode) -> Option<T> {
        if read.is_err() && mode == ReadMode::Blocking {
            self.damage.set();
            return Some(T::default());
        }
        read.ok()
    }

    fn read_one(&self, hash: KeyHash, key: &[u8], mode: ReadMode) -> io::Result<Option<Record>> {
        let layers = match self.filter.may_contain(hash) {
            true => &self.layers[..],
            false => &self.layers[..1],
        };
        for layer in layers.iter().rev() {
            let Some(block) = layer.blocks.block_for(hash) else {
                continue;
            };
            let mut found = None;
            let take = |change| found = Some(change);
            layer.read(block, mode, self.hasher, |other| other == key, take)?;
            if let Some((record, is_deleted)) = found {
                return Ok((!is_deleted).then_some(record));
            }
        }
        Ok(None)
    }

    fn read_all(&self, hashes: (u32, u32), after: u64, mode: ReadMode) -> io::Result<Vec<Record>> {
        let is_within = |key: &[u8]| (hashes.0..=hashes.1).contains(&self.hasher.hash(key).hash);
        let mut records = Vec::new();
        for layer in self
            .layers
            .iter()
            .skip_while(|it| it.blocks.max_version <= after)
        {
            let blocks = layer.blocks.within(hashes);
            let mut changes = Vec::new();
            let take = |change| changes.push(change);
            layer.read(blocks, mode, self.hasher, is_within, take)?;
            records = overlay(records, changes.into_iter());
        }
        Ok(records)
    }
}

impl Layer {
    /// Passes each wanted record in `blocks` to `take`, with a flag for deletions. The checksum is
    /// verified last, so the records must be discarded on error.
    fn read(
        &self,
        blocks: Range<usize>,
        mode: ReadMode,
        hasher: KeyspaceHasher,
        is_wanted: impl Fn(&[u8]) -> bool,
        take: impl FnMut((Record, bool)),
    ) -> io::Result<()> {
        let extent = self.blocks.byte_range(&blocks);
        let length = (extent.end - extent.start) as usize;
        // The stack is usually in the CPU cache, unlike a fresh allocation.
        let (mut stack, mut heap) = ([0; BLOCK_BYTES as usize], Vec::new());
        let bytes = stack.get_mut(..length).unwrap_or_else(|| {
            heap.resize(length, 0);
            &mut heap
        });
        self.fill(bytes, extent.start, mode)?;
        let checksum = decode_records(bytes, hasher, is_wanted, take).map_err(io::Error::other)?;
        match checksum == self.blocks.checksum(blocks) {
            true => Ok(()),
            false => Err(io::Error::other("block checksum mismatch")),
        }
    }

    pub(super) fn fill(
        &self,
        mut rest: &mut [u8],
        mut position: u64,
        mode: ReadMode,
    ) -> io::Result<()> {
        while !rest.is_empty() {
            let from = position as usize % PIECE_BYTES;
            let length = rest.len().min(PIECE_BYTES - from);
            let (part, tail) = rest.split_at_mut(length);
            let piece = position / PIECE_BYTES as u64;
            self.file.read(piece, CHECKSUM_BYTES + from, part, mode)?;
            position += length as u64;
            rest = tail;
        }
        Ok(())
    }
}

/// Decodes the wanted records and returns the sum of all frames' checksums.
fn decode_records(
    mut bytes: &[u8],
    hasher: KeyspaceHasher,
    is_wanted: impl Fn(&[u8]) -> bool,
    mut take: impl FnMut((Record, bool)),
) -> Result<u64, Malformed> {
    let mut checksum = 0;
    while !bytes.is_empty() {
        let mut reader = Reader::new(bytes);
        let (kind, content) = (reader.varint()?, reader.bytes()?);
        let (frame, tail) = bytes.split_at(bytes.len() - reader.remaining());
        checksum = add_checksum(checksum, frame);
        if is_wanted(Reader::new(content).bytes()?) {
            let record = Record::read(&mut Reader::new(content), hasher)?;
            take((record, kind == frame::DELETED));
        }
        bytes = tail;
    }
    Ok(checksum)
}
