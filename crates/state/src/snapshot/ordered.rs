//! The blocks of ordered keys in a snapshot layer.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::limits::BLOCK_BYTES;
use crate::small_bytes::SmallBytes;
use crate::table::{Direction, Item, SnapshotItems};

/// Keys at which a block is full. A page decodes one block of every layer.
const BLOCK_KEYS: usize = if cfg!(test) { 5 } else { 64 };

/// Appends the next block, in which each key omits the prefix that it shares with the previous one.
/// Returns its first and last key, or `None` at the end.
pub(super) fn put_block(
    out: &mut Vec<u8>,
    items: &mut SnapshotItems,
) -> Option<(SmallBytes, SmallBytes)> {
    let (first, is_removed) = items.next()?;
    put_item(out, &[], &first, is_removed);
    let full = out.len() + BLOCK_BYTES as usize;
    let mut last = first.clone();
    for (key, is_removed) in items.take(BLOCK_KEYS - 1) {
        put_item(out, &last, &key, is_removed);
        last = key;
        if out.len() >= full {
            break;
        }
    }
    Some((first, last))
}

fn put_item(out: &mut Vec<u8>, previous: &[u8], key: &[u8], is_removed: bool) {
    let shared = shared_length(previous, key);
    put_varint(out, 2 * shared as u64 + u64::from(is_removed));
    put_bytes(out, &key[shared..]);
}

fn shared_length(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

/// Decodes a block, whose keys must ascend and be above `previous`.
pub(super) fn read_block(reader: &mut Reader<'_>, previous: &[u8]) -> Result<Vec<Item>, Malformed> {
    let mut items: Vec<Item> = Vec::with_capacity(BLOCK_KEYS);
    let mut key = Vec::with_capacity(64);
    while items.is_empty() || !reader.is_empty() {
        let (head, suffix) = (reader.varint_u32()? as usize, reader.bytes()?);
        let replaced = key.get(head / 2..);
        let replaced = replaced.map(|it| if items.is_empty() { previous } else { it });
        if replaced.is_none_or(|replaced| suffix <= replaced) {
            return Err(Malformed("an ordered key is out of order"));
        }
        key.truncate(head / 2);
        key.extend_from_slice(suffix);
        items.push(Item::stored(&key, head % 2 == 1));
    }
    Ok(items)
}

/// Locates the blocks of a layer's ordered keys.
#[derive(Clone, Debug, Default)]
pub(super) struct OrderedBlocks {
    /// Stream offset of the first block. Blocks are contiguous.
    start: u64,
    blocks: Vec<Block>,
    /// The blocks' lower boundaries, concatenated.
    boundaries: Vec<u8>,
    /// The last key added.
    last: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Block {
    end: u64,
    checksum: u64,
    /// Position of the shortest boundary between this block's keys and the previous block's.
    boundary: (usize, usize),
}

impl OrderedBlocks {
    pub(super) fn last_key(&self) -> &[u8] {
        &self.last
    }

    /// Adds the next block, whose encoded `frame` begins at stream offset `start`.
    pub(super) fn add(&mut self, start: u64, frame: &[u8], first: &[u8], last: &[u8]) {
        if self.blocks.is_empty() {
            self.start = start;
        }
        let boundary = &first[..=shared_length(&self.last, first)];
        self.push(start + frame.len() as u64, xxh3_64(frame), boundary);
        last.clone_into(&mut self.last);
    }

    fn push(&mut self, end: u64, checksum: u64, boundary: &[u8]) {
        let from = self.boundaries.len();
        self.boundaries.extend_from_slice(boundary);
        self.blocks.push(Block {
            end,
            checksum,
            boundary: (from, self.boundaries.len()),
        });
    }

    /// Memory use.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.blocks[..]) + self.boundaries.len()
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.start);
        for (at, block) in self.blocks.iter().enumerate() {
            put_varint(out, block.end - self.start_of(at));
            put_varint(out, block.checksum);
            put_bytes(out, self.boundary_of(block));
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut read = Self {
            start: reader.varint()?,
            ..Self::default()
        };
        let mut end = read.start;
        while !reader.is_empty() {
            end = end.saturating_add(reader.varint_u32()?.into());
            read.push(end, reader.varint()?, reader.bytes()?);
        }
        Ok(read)
    }

    /// The blocks that a scan visits from a boundary on: each one's byte range in the stream, and
    /// its checksum.
    pub(super) fn beyond(
        &self,
        boundary: &[u8],
        direction: Direction,
    ) -> impl Iterator<Item = (Range<u64>, u64)> {
        let is_reached = |block: &Block| self.boundary_of(block) <= boundary;
        let first = self.blocks.partition_point(is_reached).saturating_sub(1);
        direction.positions(first, self.blocks.len()).map(|at| {
            let Block { end, checksum, .. } = self.blocks[at];
            (self.start_of(at)..end, checksum)
        })
    }

    fn start_of(&self, at: usize) -> u64 {
        self.blocks[..at].last().map_or(self.start, |it| it.end)
    }

    fn boundary_of(&self, block: &Block) -> &[u8] {
        &self.boundaries[block.boundary.0..block.boundary.1]
    }
}
