//! A finished snapshot as the place where the keys of its state rest. Of a key counts what the highest layer
//! says that has it.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use raft_kv_routing::{KeyHash, KeyspaceHasher};

use crate::coding::{Malformed, Reader};
use crate::limits::{PIECE_BYTES, RESTING_BYTES_MAX};
use crate::table::{Damage, Disk, Record, Shelf, overlaid};

use super::blocks::{Blocks, summed};
use super::{CHECKSUM_BYTES, unit};

/// The pieces of a layer of a finished snapshot, read anywhere.
pub trait SnapshotFile: Debug + Send + Sync {
    /// Fills `into` with the bytes of a piece from a position on. Where that needs a disk that is not waited for,
    /// it fails with [`io::ErrorKind::WouldBlock`].
    fn read(&self, piece: u64, from: usize, into: &mut [u8], disk: Disk) -> io::Result<()>;
}

/// One file of a snapshot.
#[derive(Clone, Debug)]
pub(super) struct Layer {
    pub(super) file: Arc<dyn SnapshotFile>,
    pub(super) blocks: Arc<Blocks>,
}

/// See the module.
#[derive(Debug)]
pub(super) struct SnapshotShelf {
    /// From the lowest one up.
    pub(super) layers: Vec<Layer>,
    pub(super) hasher: KeyspaceHasher,
    pub(super) damage: Damage,
}

impl Shelf for SnapshotShelf {
    fn find(&self, hash: KeyHash, key: &[u8], disk: Disk) -> Option<Option<Record>> {
        match self.read_one(hash, key, disk) {
            Err(_) if disk == Disk::NotWaitedFor => None,
            read => Some(self.or_damage(read)),
        }
    }

    fn within(&self, hashes: (u32, u32), after: u64) -> Vec<Record> {
        self.or_damage(self.read_all(hashes, after))
    }

    fn has_much(&self, hashes: (u32, u32)) -> bool {
        let places = self.layers.iter().map(|Layer { blocks, .. }| {
            let place = blocks.place(&blocks.within(hashes));
            place.end - place.start
        });
        places.sum::<u64>() > RESTING_BYTES_MAX
    }
}

impl SnapshotShelf {
    fn or_damage<T: Default>(&self, read: io::Result<T>) -> T {
        read.inspect_err(|_| self.damage.happened())
            .unwrap_or_default()
    }

    fn read_one(&self, hash: KeyHash, key: &[u8], disk: Disk) -> io::Result<Option<Record>> {
        for layer in self.layers.iter().rev() {
            let Some(block) = layer.blocks.of_key(hash) else {
                continue;
            };
            let mut found = layer.read(block, disk, self.hasher, |other| other == key)?;
            if let Some((record, is_gone)) = found.pop() {
                return Ok((!is_gone).then_some(record));
            }
        }
        Ok(None)
    }

    fn read_all(&self, hashes: (u32, u32), after: u64) -> io::Result<Vec<Record>> {
        let is_within = |key: &[u8]| (hashes.0..=hashes.1).contains(&self.hasher.hash(key).hash);
        let mut records = Vec::new();
        for layer in self
            .layers
            .iter()
            .skip_while(|it| it.blocks.newest <= after)
        {
            let blocks = layer.blocks.within(hashes);
            let changes = layer.read(blocks, Disk::WaitedFor, self.hasher, is_within)?;
            records = overlaid(records, changes.into_iter());
        }
        Ok(records)
    }
}

impl Layer {
    /// The records of the keys in some blocks that are wanted, and of each whether it is gone.
    fn read(
        &self,
        blocks: Range<usize>,
        disk: Disk,
        hasher: KeyspaceHasher,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> io::Result<Vec<(Record, bool)>> {
        let bytes = self.bytes(self.blocks.place(&blocks), disk)?;
        let (records, checksum) =
            records_in(&bytes, hasher, is_wanted).map_err(io::Error::other)?;
        match checksum == self.blocks.checksum(blocks) {
            true => Ok(records),
            false => Err(io::Error::other("their checksum does not fit")),
        }
    }

    fn bytes(&self, place: Range<u64>, disk: Disk) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (place.end - place.start) as usize];
        let mut position = place.start;
        let mut rest = &mut bytes[..];
        while !rest.is_empty() {
            let from = position as usize % PIECE_BYTES;
            let length = rest.len().min(PIECE_BYTES - from);
            let (part, behind) = rest.split_at_mut(length);
            let piece = position / PIECE_BYTES as u64;
            self.file.read(piece, CHECKSUM_BYTES + from, part, disk)?;
            position += length as u64;
            rest = behind;
        }
        Ok(bytes)
    }
}

fn records_in(
    mut bytes: &[u8],
    hasher: KeyspaceHasher,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<(Vec<(Record, bool)>, u64), Malformed> {
    let (mut records, mut checksum) = (Vec::new(), 0);
    while !bytes.is_empty() {
        let mut reader = Reader::new(bytes);
        let (kind, content) = (reader.number()?, reader.bytes()?);
        let (unit, behind) = bytes.split_at(bytes.len() - reader.left());
        checksum = summed(checksum, unit);
        if is_wanted(Reader::new(content).bytes()?) {
            let record = Record::read(&mut Reader::new(content), hasher)?;
            records.push((record, kind == unit::GONE));
        }
        bytes = behind;
    }
    Ok((records, checksum))
}
