//! Reads ordered keys from a snapshot file.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::encoding::Reader;
use crate::table::{Chunk, DamageFlag, Direction, Item, ReadMode, StoredKeys};

use super::ordered::read_block;
use super::store::Layer;

/// The ordered keys of one index in one layer. A failed blocking read sets `damage`.
#[derive(Debug)]
pub(super) struct OrderedLayer {
    pub(super) layer: Layer,
    pub(super) index: u32,
    pub(super) damage: DamageFlag,
}

impl StoredKeys for OrderedLayer {
    fn seek(&self, boundary: &[u8], direction: Direction, mode: ReadMode) -> Option<Option<Chunk>> {
        let Some(blocks) = self.layer.blocks.ordered.get(&self.index) else {
            return Some(None);
        };
        for (extent, checksum) in blocks.beyond(boundary, direction) {
            let items = match self.read(extent, checksum, mode) {
                Ok(items) => Arc::new(items),
                Err(_) if mode == ReadMode::NonBlocking => return None,
                Err(_) => {
                    self.damage.set();
                    break;
                }
            };
            if let Some(chunk) = Chunk::beyond(&items, boundary, direction) {
                return Some(Some(chunk));
            }
        }
        Some(None)
    }
}

impl OrderedLayer {
    fn read(&self, extent: Range<u64>, checksum: u64, mode: ReadMode) -> io::Result<Vec<Item>> {
        let mut frame = vec![0; (extent.end - extent.start) as usize];
        self.layer.fill(&mut frame, extent.start, mode)?;
        if xxh3_64(&frame) != checksum {
            return Err(io::Error::other("block checksum mismatch"));
        }
        let mut reader = Reader::new(&frame);
        let content = reader.varint().and_then(|_kind| reader.bytes());
        let items = content.and_then(|content| read_block(&mut Reader::new(content), &[]));
        items.map_err(io::Error::other)
    }
}
