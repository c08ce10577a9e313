//! The format of the staging file.
//!
//! The first two blocks alternately hold the *header*; the newer valid one applies. A header starts
//! an *epoch*, which invalidates all earlier contents. The other blocks hold block-aligned
//! *records* of one batch each. All integers are little-endian.
//!
//! - Header: format version (4 bytes), CRC-32 of the rest (4), epoch (8), salt (8), drained (8),
//!   half size (8).
//! - Record: format version (4), CRC-32 of the rest including the payload (4), epoch (8), salt (8),
//!   file offset (8), batch (8), drained (8), synced (8), payload length (4), chunk count (4).
//! - Payload: each chunk, prefixed with its length (4).
//!
//! The salt is random per epoch, so that user data cannot be mistaken for a record.

use crate::error::JournalError;

const STAGING_FORMAT_VERSION: u32 = 1;

/// The write unit of disks and file systems. Aligning records to it ensures that a write never
/// touches a block with acknowledged, undrained data.
pub(crate) const BLOCK_BYTES: usize = 4096;

/// Bytes of the file before the first half.
pub(super) const HEADER_BYTES: usize = 2 * BLOCK_BYTES;

/// The epoch of a new file.
pub(super) const FIRST_EPOCH: u64 = 1;

const HEADER_USED: usize = 40;
const RECORD_HEADER_BYTES: usize = 64;

/// Begins an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub epoch: u64,
    pub salt: u64,
    /// The last batch that was durable in the log store when the epoch began.
    pub drained: u64,
    pub half_bytes: u64,
}

/// The log's progress when a record was written, which lets recovery detect lost batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Watermarks {
    /// The last batch durable in the log store.
    pub drained: u64,
    /// The last batch durable anywhere, and therefore possibly acknowledged.
    pub synced: u64,
}

/// A batch encoded as a staging record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BatchRecord {
    pub batch: u64,
    pub chunks: u32,
    bytes: Vec<u8>,
}

/// The result of parsing a record at a block boundary.
#[derive(Debug)]
pub(super) enum Found {
    /// No record of this epoch.
    Nothing,
    /// A torn or damaged record of this batch.
    Torn(u64),
    /// A record of a later epoch than the header's.
    Later,
    /// An intact record.
    Intact(BatchRecord, Watermarks),
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn read_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from(read_u32(bytes, at)) | u64::from(read_u32(bytes, at + 4)) << 32
}

fn write_u64(bytes: &mut [u8], at: usize, value: u64) {
    bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

impl Header {
    pub(super) fn encode(&self) -> [u8; BLOCK_BYTES] {
        let mut block = [0; BLOCK_BYTES];
        block[..4].copy_from_slice(&STAGING_FORMAT_VERSION.to_le_bytes());
        write_u64(&mut block, 8, self.epoch);
        write_u64(&mut block, 16, self.salt);
        write_u64(&mut block, 24, self.drained);
        write_u64(&mut block, 32, self.half_bytes);
        let checksum = crc32fast::hash(&block[8..HEADER_USED]);
        block[4..8].copy_from_slice(&checksum.to_le_bytes());
        block
    }

    /// Whether this is the header written at creation.
    pub(super) fn is_first(&self) -> bool {
        self.epoch == FIRST_EPOCH
    }

    /// The file offset. Consecutive headers use different blocks.
    pub(super) fn offset(&self) -> u64 {
        self.epoch % 2 * BLOCK_BYTES as u64
    }

    /// The newer valid header at the beginning of `file`.
    pub(super) fn find(file: &[u8]) -> Option<Header> {
        let (blocks, _) = file.get(..HEADER_BYTES)?.as_chunks::<BLOCK_BYTES>();
        let headers = blocks.iter().filter_map(|block| {
            let valid = read_u32(block, 0) == STAGING_FORMAT_VERSION
                && read_u32(block, 4) == crc32fast::hash(&block[8..HEADER_USED]);
            valid.then(|| Header {
                epoch: read_u64(block, 8),
                salt: read_u64(block, 16),
                drained: read_u64(block, 24),
                half_bytes: read_u64(block, 32),
            })
        });
        headers.max_by_key(|header| header.epoch)
    }
}

impl BatchRecord {
    pub(super) fn new(batch: u64) -> BatchRecord {
        BatchRecord {
            batch,
            chunks: 0,
            bytes: vec![0; RECORD_HEADER_BYTES],
        }
    }

    /// Appends the batch's next chunk.
    pub(super) fn push(
        &mut self,
        batch: u64,
        chunk: u32,
        value: &[u8],
    ) -> Result<(), JournalError> {
        if (batch, chunk) != (self.batch, self.chunks) {
            return Err(JournalError::failed(format!(
                "chunk {chunk} of batch {batch} does not follow chunk {} of batch {}",
                self.chunks, self.batch
            )));
        }
        self.chunks += 1;
        self.bytes.reserve(4 + value.len());
        self.bytes
            .extend_from_slice(&(value.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(value);
        Ok(())
    }

    /// The record's size, padded to whole blocks.
    pub(super) fn file_bytes(&self) -> usize {
        self.bytes.len().next_multiple_of(BLOCK_BYTES)
    }

    /// Fills in the header and padding, and returns the bytes to write at `offset`.
    pub(super) fn seal(&mut self, header: &Header, offset: u64, watermarks: Watermarks) -> &[u8] {
        let payload = (self.bytes.len() - RECORD_HEADER_BYTES) as u32;
        let bytes = &mut self.bytes;
        bytes[..4].copy_from_slice(&STAGING_FORMAT_VERSION.to_le_bytes());
        write_u64(bytes, 8, header.epoch);
        write_u64(bytes, 16, header.salt);
        write_u64(bytes, 24, offset);
        write_u64(bytes, 32, self.batch);
        write_u64(bytes, 40, watermarks.drained);
        write_u64(bytes, 48, watermarks.synced);
        bytes[56..60].copy_from_slice(&payload.to_le_bytes());
        bytes[60..64].copy_from_slice(&self.chunks.to_le_bytes());
        let checksum = crc32fast::hash(&bytes[8..]);
        bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        bytes
    }

    /// Parses the record at `offset` against the epoch in `header`.
    pub(super) fn find(header: &Header, file: &[u8], offset: usize) -> Found {
        let Some(bytes) = file.get(offset..).filter(|it| it.len() >= BLOCK_BYTES) else {
            return Found::Nothing;
        };
        let epoch = read_u64(bytes, 8);
        if read_u32(bytes, 0) != STAGING_FORMAT_VERSION
            || read_u64(bytes, 24) != offset as u64
            || epoch < header.epoch
        {
            return Found::Nothing;
        }
        let end = RECORD_HEADER_BYTES + read_u32(bytes, 56) as usize;
        let whole = bytes
            .get(..end)
            .filter(|record| crc32fast::hash(&record[8..]) == read_u32(bytes, 4));
        if epoch > header.epoch {
            return whole.map_or(Found::Nothing, |_| Found::Later);
        }
        if read_u64(bytes, 16) != header.salt {
            return Found::Nothing;
        }
        let batch = read_u64(bytes, 32);
        let Some(record) = whole else {
            return Found::Torn(batch);
        };
        let record = BatchRecord {
            batch,
            chunks: read_u32(bytes, 60),
            bytes: record.to_vec(),
        };
        let watermarks = Watermarks {
            drained: read_u64(bytes, 40),
            synced: read_u64(bytes, 48),
        };
        Found::Intact(record, watermarks)
    }

    /// Iterates over the chunks.
    pub(super) fn values(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[RECORD_HEADER_BYTES..];
        (0..self.chunks).map_while(move |_| {
            let (length, after) = rest.split_first_chunk::<4>()?;
            let (value, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            Some(value)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header {
        epoch: 5,
        salt: 77,
        drained: 3,
        half_bytes: 4 * BLOCK_BYTES as u64,
    };
    const WATERMARKS: Watermarks = Watermarks {
        drained: 3,
        synced: 6,
    };

    fn file_with(offset: usize) -> (BatchRecord, Vec<u8>) {
        let mut record = BatchRecord::new(7);
        record.push(7, 0, &[1; 5000]).unwrap();
        record.push(7, 1, b"").unwrap();
        record.push(7, 2, b"last").unwrap();
        assert!(record.push(7, 4, b"").is_err());
        assert!(record.push(8, 3, b"").is_err());
        let mut file = vec![0; HEADER_BYTES + 4 * BLOCK_BYTES];
        let written = record.seal(&HEADER, offset as u64, WATERMARKS).to_vec();
        file[offset..offset + written.len()].copy_from_slice(&written);
        (record, file)
    }

    #[test]
    fn a_record_is_valid_only_at_its_offset_and_in_its_epoch() {
        let offset = HEADER_BYTES + BLOCK_BYTES;
        let (record, file) = file_with(offset);
        let values: Vec<&[u8]> = vec![&[1; 5000], b"", b"last"];
        assert_eq!(record.values().collect::<Vec<_>>(), values);
        let Found::Intact(found, watermarks) = BatchRecord::find(&HEADER, &file, offset) else {
            panic!("not found");
        };
        assert_eq!((found.batch, found.chunks, watermarks), (7, 3, WATERMARKS));
        assert_eq!(found.values().collect::<Vec<_>>(), values);
        let nothing =
            |header: Header| matches!(BatchRecord::find(&header, &file, offset), Found::Nothing);
        assert!(nothing(Header { epoch: 6, ..HEADER }));
        assert!(nothing(Header { salt: 78, ..HEADER }));
        let earlier = Header { epoch: 4, ..HEADER };
        assert!(matches!(
            BatchRecord::find(&earlier, &file, offset),
            Found::Later
        ));
        let mut moved = file.clone();
        moved.copy_within(offset..offset + 2 * BLOCK_BYTES, HEADER_BYTES);
        assert!(matches!(
            BatchRecord::find(&HEADER, &moved, HEADER_BYTES),
            Found::Nothing
        ));
    }

    #[test]
    fn detects_bit_flips_in_records_and_headers() {
        let offset = HEADER_BYTES;
        let (_, file) = file_with(offset);
        for bit in (0..80 * 8).chain(5000 * 8..5100 * 8) {
            let mut damaged = file.clone();
            damaged[offset + bit / 8] ^= 1 << (bit % 8);
            let found = BatchRecord::find(&HEADER, &damaged, offset);
            let is_whole = matches!(found, Found::Intact(..) | Found::Later);
            let is_padding = bit / 8 >= RECORD_HEADER_BYTES + 5000 + 3 * 4 + 4;
            assert_eq!(is_whole, is_padding, "bit {bit}");
        }
        let block = HEADER.encode();
        let mut file = [block, [0; BLOCK_BYTES]].concat();
        assert_eq!(Header::find(&file), Some(HEADER));
        for bit in 0..HEADER_USED * 8 {
            file[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Header::find(&file), None, "bit {bit}");
            file[bit / 8] ^= 1 << (bit % 8);
        }
        let next = Header { epoch: 6, ..HEADER };
        assert_ne!(next.offset(), HEADER.offset());
        file[..BLOCK_BYTES].copy_from_slice(&next.encode());
        file[BLOCK_BYTES..].copy_from_slice(&HEADER.encode());
        assert_eq!(Header::find(&file), Some(next));
    }
}
