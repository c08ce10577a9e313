//! The block index of a snapshot layer.

use std::collections::BTreeMap;
use std::ops::Range;

use raft_kv_routing::KeyHash;
use xxhash_rust::xxh3::xxh3_64;

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::hash_search::interpolation_search;
use crate::limits::BLOCK_BYTES;
use crate::table::Record;

use super::ordered::OrderedBlocks;

/// Records at which a block is full.
const BLOCK_RECORDS: usize = 32;

/// Locates any key of a layer with one read, and rules out most absent keys with none. Keys with
/// the same hash are in the same block.
#[derive(Clone, Debug, Default)]
pub(super) struct BlockIndex {
    /// Stream offset of the first block. Blocks are contiguous.
    start: u64,
    /// The last hash of each block, stored separately for cache locality.
    last_hashes: Vec<u32>,
    /// The first and last hash in the layer.
    hashes: (u32, u32),
    blocks: Vec<Block>,
    /// A 16-bit tag from each key's fingerprint.
    tags: Vec<u16>,
    /// Upper bound on the keys' versions.
    pub(super) max_version: u64,
    /// By index number. Each is stored in a frame of its own.
    pub(super) ordered: BTreeMap<u32, OrderedBlocks>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Block {
    end: u64,
    /// The sum of the checksums of the block's frames.
    checksum: u64,
    /// Its first hash.
    first: u32,
    tags_end: u32,
}

pub(super) fn add_checksum(sum: u64, frame: &[u8]) -> u64 {
    sum.wrapping_add(xxh3_64(frame))
}

impl BlockIndex {
    /// Adds the next key, whose encoded `frame` begins at stream offset `start`.
    pub(super) fn add(&mut self, start: u64, frame: &[u8], record: &Record) {
        let (hash, end) = (record.hash.hash, start + frame.len() as u64);
        if self.blocks.is_empty() {
            self.start = start;
        }
        let has_capacity =
            |at| end - self.start_of(at) <= BLOCK_BYTES && self.tags_of(at).len() < BLOCK_RECORDS;
        let last = self.blocks.len().checked_sub(1);
        if !last.is_some_and(|at| self.last_hashes[at] == hash || has_capacity(at)) {
            self.last_hashes.push(hash);
            self.blocks.push(Block {
                first: hash,
                ..Block::default()
            });
        }
        self.tags.push(tag_of(record.hash));
        self.max_version = self.max_version.max(record.version);
        let at = self.blocks.len() - 1;
        self.last_hashes[at] = hash;
        self.hashes = (self.blocks[0].first, hash);
        let block = &mut self.blocks[at];
        block.end = end;
        block.checksum = add_checksum(block.checksum, frame);
        block.tags_end = self.tags.len() as u32;
    }

    /// Releases spare capacity after the last key.
    pub(super) fn finish(&mut self) {
        // With `shrink_to_fit`, the allocator would keep up to twice the memory needed.
        *self = self.clone();
    }

    /// Memory use.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.last_hashes[..])
            + size_of_val(&self.blocks[..])
            + size_of_val(&self.tags[..])
            + self
                .ordered
                .values()
                .map(OrderedBlocks::bytes)
                .sum::<usize>()
    }

    /// The block that may contain the key.
    pub(super) fn block_for(&self, hash: KeyHash) -> Option<Range<usize>> {
        let at = interpolation_search(hash.hash, &self.last_hashes, self.hashes, |it| {
            *it < hash.hash
        });
        let is_within = self.blocks.get(at)?.first <= hash.hash;
        (is_within && self.tags_of(at).contains(&tag_of(hash))).then_some(at..at + 1)
    }

    /// The blocks that overlap an inclusive hash range.
    pub(super) fn within(&self, (lowest, highest): (u32, u32)) -> Range<usize> {
        let from = self.last_hashes.partition_point(|last| *last < lowest);
        from..from + self.blocks[from..].partition_point(|block| block.first <= highest)
    }

    /// Each block's first and last hash, and its keys' tags.
    pub(super) fn tagged(&self) -> impl Iterator<Item = ((u32, u32), &[u16])> + Clone {
        let blocks = self.blocks.iter().enumerate();
        blocks.map(|(at, block)| ((block.first, self.last_hashes[at]), self.tags_of(at)))
    }

    /// The blocks' byte range in the stream.
    pub(super) fn byte_range(&self, blocks: &Range<usize>) -> Range<u64> {
        self.start_of(blocks.start)..self.start_of(blocks.end)
    }

    /// The combined checksum of the blocks.
    pub(super) fn checksum(&self, blocks: Range<usize>) -> u64 {
        let checksums = self.blocks[blocks].iter().map(|block| block.checksum);
        checksums.fold(0, u64::wrapping_add)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.start);
        put_varint(out, self.max_version);
        let tags: Vec<u8> = self.tags.iter().flat_map(|it| it.to_le_bytes()).collect();
        put_bytes(out, &tags);
        for (at, block) in self.blocks.iter().enumerate() {
            put_varint(out, block.end - self.start_of(at));
            put_varint(out, self.tags_of(at).len() as u64);
            put_varint(out, block.checksum);
            put_varint(out, block.first.into());
            put_varint(out, self.last_hashes[at].into());
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (start, max_version) = (reader.varint()?, reader.varint()?);
        let (tags, _) = reader.bytes()?.as_chunks();
        let mut read = Self {
            start,
            max_version,
            tags: tags.iter().map(|tag| u16::from_le_bytes(*tag)).collect(),
            ..Self::default()
        };
        let (mut end, mut tags_end) = (start, 0_u32);
        while !reader.is_empty() {
            end = end.saturating_add(reader.varint()?);
            tags_end = tags_end.saturating_add(reader.varint_u32()?);
            read.blocks.push(Block {
                end,
                tags_end,
                checksum: reader.varint()?,
                first: reader.varint_u32()?,
            });
            read.hashes = (read.blocks[0].first, reader.varint_u32()?);
            read.last_hashes.push(read.hashes.1);
        }
        match tags_end as usize == tags.len() {
            true => Ok(read),
            false => Err(Malformed(
                "the block index has the wrong number of key tags",
            )),
        }
    }

    fn start_of(&self, at: usize) -> u64 {
        self.blocks[..at].last().map_or(self.start, |it| it.end)
    }

    fn tags_of(&self, at: usize) -> &[u16] {
        let start = self.blocks[..at].last().map_or(0, |it| it.tags_end);
        &self.tags[start as usize..self.blocks[at].tags_end as usize]
    }
}

pub(super) fn tag_of(hash: KeyHash) -> u16 {
    hash.fingerprint as u16
}
