//! Loads a shard from a snapshot.

use std::sync::Arc;

use raft_kv_routing::{HASH_SPACE, HashRange, KeyHash, KeyspaceHasher};

use crate::encoding::{Malformed, Reader, TRUNCATED};
use crate::entry::{IndexSet, read_range};
use crate::ids::Ids;
use crate::limits::NUMBER_MAX;
use crate::sessions::{RetainedResult, Sessions};
use crate::shard::{Intents, Parked, Shard, Status, TransferOutcome};
use crate::small_bytes::SmallBytes;
use crate::table::{BackingStore, Record, Run, StoredKeys, Table, add_to_runs};
use crate::tally::Tally;

use super::blocks::BlockIndex;
use super::ordered::{OrderedBlocks, read_block};
use super::ordered_layer::OrderedLayer;
use super::store::{Layer, SnapshotFile, SnapshotStore};
use super::{ALL, CHECKSUM_BYTES, FORMAT, INCREMENTAL_FORMAT, checksum, frame, index};

/// Why a snapshot cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// A piece is corrupt or out of order.
    #[error("a piece of the snapshot is damaged or out of order")]
    Damaged,
    /// The snapshot has an unsupported format.
    #[error("the snapshot has format {found}; this release reads up to {INCREMENTAL_FORMAT}")]
    Format {
        /// Its format.
        found: u64,
    },
    /// The snapshot violates its format.
    #[error("the snapshot is malformed: {0}")]
    Malformed(#[from] Malformed),
}

/// Rebuilds a shard from snapshot pieces, starting with the lowest layer. Keys are loaded into
/// memory, unless [`backed_by`](Self::backed_by) leaves them on disk.
#[derive(Clone, Debug, Default)]
pub struct SnapshotLoader {
    keyspace: String,
    /// The state from the lower layers, held until this layer's header is read.
    base: Option<Shard>,
    /// The idempotency keys of the lower layers, from then on.
    base_ids: Ids,
    lower_layer_weight: u64,
    /// For an incremental snapshot, its base's change counter and the expected tally of all keys.
    layer: Option<(u64, Tally)>,
    /// Set once the header is read.
    shard: Option<Shard>,
    /// The previous key, for checking the order. The flag marks a transfer tombstone.
    latest: Option<(bool, KeyHash, SmallBytes)>,
    records: u64,
    is_complete: bool,
    /// This layer's file, if keys stay on disk.
    file: Option<Arc<dyn SnapshotFile>>,
    layers: Vec<Layer>,
    blocks: BlockIndex,
    /// Holds only the indexes. They join the shard's table last, since they would otherwise follow
    /// the loading of the records.
    indexes: Table,
    /// The number of the index whose frames are being read.
    index: Option<u32>,
    /// The encoded runs, if an index was read.
    runs: Option<Vec<u8>>,
    /// Runs computed from the keys of a full snapshot.
    computed_runs: Option<Vec<Run>>,
    /// The start of a frame that continues in the next piece.
    stream: Vec<u8>,
    /// Stream offset of `stream`.
    position: u64,
    checksum: u64,
}

impl SnapshotLoader {
    /// Creates a loader for a shard of `keyspace`.
    #[must_use]
    pub fn new(keyspace: &str) -> Self {
        Self {
            keyspace: keyspace.to_owned(),
            ..Self::default()
        }
    }

    /// Leaves the current layer's keys on disk in `file`. The loader then accepts either the
    /// layer's pieces, or its [index](super::Snapshot::index) as the only piece. Call this for
    /// every layer or for none.
    #[must_use]
    pub fn backed_by(mut self, file: Box<dyn SnapshotFile>) -> Self {
        self.file = Some(file.into());
        self
    }

    /// Completes the current layer and starts the next one.
    pub fn next_layer(mut self) -> Result<Self, SnapshotError> {
        let (base, _) = self.end_layer()?;
        let evicted = self.take_runs()?.into_iter().flatten();
        let weight = evicted.fold(base.weight(), |sum, run| sum.saturating_add(run.weight));
        Ok(Self {
            base: Some(base),
            lower_layer_weight: self.lower_layer_weight.max(weight),
            keyspace: self.keyspace,
            layers: self.layers,
            indexes: self.indexes,
            ..Self::default()
        })
    }

    /// Consumes the next piece. After an error the loader must be discarded.
    pub fn read(&mut self, piece: &[u8]) -> Result<(), SnapshotError> {
        let (expected, content) = piece
            .split_at_checked(CHECKSUM_BYTES)
            .ok_or(SnapshotError::Damaged)?;
        self.checksum = checksum(self.checksum, content);
        if self.checksum.to_le_bytes() != expected {
            return Err(SnapshotError::Damaged);
        }
        let mut stream = std::mem::take(&mut self.stream);
        stream.extend_from_slice(content);
        let mut reader = Reader::new(&stream);
        let mut rest = reader;
        while !reader.is_empty() {
            let start = stream.len() - reader.remaining();
            match read_frame(&mut reader) {
                Ok((kind, content)) => {
                    let frame = &stream[start..stream.len() - reader.remaining()];
                    self.load_frame(kind, content, start, frame)?;
                }
                Err(TRUNCATED) => break,
                Err(malformed) => return Err(malformed.into()),
            }
            rest = reader;
        }
        let consumed = stream.len() - rest.remaining();
        stream.drain(..consumed);
        self.position += consumed as u64;
        self.stream = stream;
        Ok(())
    }

    /// Returns the shard after the last piece.
    pub fn finish(self) -> Result<Shard, SnapshotError> {
        Ok(self.end()?.0)
    }

    /// Like [`finish`](Self::finish), and also returns the index of the top layer.
    pub fn finish_indexed(self) -> Result<(Shard, Vec<u8>), SnapshotError> {
        let since = self.layer.map(|(since, _)| since);
        let (shard, blocks) = self.end()?;
        let index = index(&shard, since, &blocks);
        Ok((shard, index))
    }

    fn end_layer(&mut self) -> Result<(Shard, Arc<BlockIndex>), Malformed> {
        let is_complete = self.is_complete && self.stream.is_empty();
        let shard = self.shard.take().filter(|_| is_complete).ok_or(TRUNCATED)?;
        self.blocks.finish();
        let blocks = Arc::new(std::mem::take(&mut self.blocks));
        if let Some(file) = self.file.take() {
            let blocks = blocks.clone();
            self.layers.push(Layer { file, blocks });
        }
        Ok((shard, blocks))
    }

    fn take_runs(&mut self) -> Result<Option<Vec<Run>>, Malformed> {
        let runs = self.runs.as_deref().map(decode_runs).transpose()?;
        Ok(runs.or(self.computed_runs.take()))
    }

    fn end(mut self) -> Result<(Shard, Arc<BlockIndex>), SnapshotError> {
        let (mut shard, blocks) = self.end_layer()?;
        self.indexes.for_each_index(|index| {
            let number = index.number;
            index.set_layers(self.layers.iter().rev().map(|layer| {
                let (layer, damage) = (layer.clone(), shard.damage.clone());
                Arc::new(OrderedLayer {
                    layer,
                    index: number,
                    damage,
                }) as Arc<dyn StoredKeys>
            }));
        });
        if !self.layers.is_empty() {
            let runs = self.take_runs()?;
            let store = SnapshotStore::new(self.layers, shard.hasher, shard.damage.clone());
            let store: Arc<dyn BackingStore> = Arc::new(store);
            shard.table = Table::evicted(runs, &store);
        }
        shard.table.ordered = self.indexes.ordered;
        shard.table.declared = self.indexes.declared;
        if shard.damage.is_set() {
            return Err(SnapshotError::Damaged);
        }
        if self
            .layer
            .is_some_and(|(_, all)| all != shard.table.tally(ALL))
        {
            return Err(Malformed("its layers do not match the expected tally").into());
        }
        shard.lower_layer_weight = self.lower_layer_weight;
        shard.mark_saved();
        Ok((shard, blocks))
    }

    fn load_header(&mut self, reader: &mut Reader<'_>) -> Result<(), SnapshotError> {
        self.layer = match reader.varint()? {
            FORMAT => None,
            INCREMENTAL_FORMAT => Some((reader.varint()?, Tally::read(reader)?)),
            found => return Err(SnapshotError::Format { found }),
        };
        let table = match (self.layer, self.base.take()) {
            (None, None) => Table::default(),
            (Some((since, _)), Some(base)) if since == base.changes => {
                self.base_ids = base.ids;
                base.table
            }
            _ => return Err(Malformed("a layer does not match its base").into()),
        };
        let shard = read_header(&self.keyspace, reader)?;
        self.shard = Some(Shard { table, ..shard });
        Ok(())
    }

    /// Loads one frame. `start` is its offset in the buffered stream.
    fn load_frame(
        &mut self,
        kind: u64,
        mut reader: Reader<'_>,
        start: usize,
        frame: &[u8],
    ) -> Result<(), SnapshotError> {
        if self.is_complete {
            return Err(Malformed("it has data after its end marker").into());
        }
        let Some(shard) = &mut self.shard else {
            if kind != frame::HEADER {
                return Err(Malformed("it does not begin with a header").into());
            }
            self.load_header(&mut reader)?;
            return expect_end(reader);
        };
        match kind {
            frame::RESULT => {
                let (node, result) = (reader.varint()?, RetainedResult::read(&mut reader)?);
                shard.sessions.restore(node, result)?;
            }
            frame::IDS => shard.ids.read_item(&mut reader, &self.base_ids)?,
            frame::PARKED => shard.parking.add(Parked::read(&mut reader)?),
            frame::FRAGMENT => shard.fragments.push(reader.rest().into()),
            frame::INTENTS => shard.intents = Intents::read(&mut reader)?,
            frame::HOOK => shard.hooks.read(&mut reader, None)?,
            frame::RECORD | frame::DELETED | frame::TOMBSTONE => {
                let is_removed = kind == frame::TOMBSTONE;
                let stays_on_disk = !is_removed && self.file.is_some();
                let record = Record::read(&mut reader, shard.hasher)?;
                let latest = self.latest.as_ref().filter(|latest| latest.0 == is_removed);
                let is_next = latest.is_none_or(|(_, hash, key)| {
                    (hash.hash, hash.fingerprint, &key[..]) < record.sort_key()
                });
                if !is_next || !is_valid_key(shard, record.hash.hash, record.version) {
                    return Err(Malformed("a key is out of order or out of range").into());
                }
                self.latest = Some((is_removed, record.hash, record.key.clone()));
                self.records += 1;
                if !is_removed {
                    self.blocks
                        .add(self.position + start as u64, frame, &record);
                }
                if stays_on_disk && kind == frame::RECORD && self.layer.is_none() {
                    add_to_runs(self.computed_runs.get_or_insert_default(), &record);
                }
                match kind {
                    _ if stays_on_disk => None,
                    frame::TOMBSTONE => shard.tombstones.put(record),
                    frame::DELETED => shard.table.remove(record.hash, &record.key),
                    _ => shard.table.put(record),
                };
            }
            frame::BLOCKS if self.file.is_some() => self.blocks = BlockIndex::read(&mut reader)?,
            frame::RUNS if self.file.is_some() => self.runs = Some(reader.rest().to_vec()),
            frame::ORDERED..=frame::DECLARED => {
                let hasher = shard.hasher;
                self.load_ordered(kind, &mut reader, (start, frame), hasher)?;
            }
            frame::END => {
                shard.hooks.validate()?;
                if reader.varint()? != self.records {
                    return Err(Malformed("keys are missing").into());
                }
                self.is_complete = true;
            }
            _ => return Err(Malformed("a frame has an unknown kind").into()),
        }
        expect_end(reader)
    }

    /// Loads a frame of the ordered indexes.
    fn load_ordered(
        &mut self,
        kind: u64,
        reader: &mut Reader<'_>,
        (start, frame): (usize, &[u8]),
        hasher: KeyspaceHasher,
    ) -> Result<(), Malformed> {
        if kind == frame::DECLARED {
            let set = IndexSet::read(reader)?;
            let declared = self.indexes.declared.get_or_insert_default();
            return set.check().map(|()| declared.define(&set, hasher));
        }
        let mut indexed_below = 0;
        if kind == frame::ORDERED {
            indexed_below = reader.varint_u32()?.min(HASH_SPACE);
            self.index = Some(if reader.is_empty() {
                0
            } else {
                reader.varint_u32()?
            });
        }
        let index = self.index.and_then(|it| self.indexes.index_mut(it, hasher));
        let index = index.ok_or(Malformed("ordered keys belong to no index"))?;
        let blocks = self.blocks.ordered.entry(index.number).or_default();
        match kind {
            frame::ORDERED => index.indexed_below = indexed_below,
            frame::ORDERED_KEYS => {
                let items = read_block(reader, blocks.last_key())?;
                let (first, last) = (&items[0].key, &items[items.len() - 1].key);
                blocks.add(self.position + start as u64, frame, first, last);
                let mut key = Vec::new();
                for item in items.into_iter().filter(|_| self.file.is_none()) {
                    index.load(item, &mut key)?;
                }
            }
            _ if self.file.is_some() => *blocks = OrderedBlocks::read(reader)?,
            _ => return Err(Malformed("a frame has an unknown kind")),
        }
        Ok(())
    }
}

fn read_frame<'a>(reader: &mut Reader<'a>) -> Result<(u64, Reader<'a>), Malformed> {
    Ok((reader.varint()?, Reader::new(reader.bytes()?)))
}

fn decode_runs(bytes: &[u8]) -> Result<Vec<Run>, Malformed> {
    let mut reader = Reader::new(bytes);
    std::iter::from_fn(|| (!reader.is_empty()).then(|| Run::read(&mut reader))).collect()
}

fn read_header(keyspace: &str, reader: &mut Reader<'_>) -> Result<Shard, SnapshotError> {
    let range = read_range(reader)?;
    let status = Status::read(reader)?;
    let last_transfer = match (reader.varint()?, reader.varint()?) {
        (0, 0) => None,
        (transfer, 0) => Some((transfer, TransferOutcome::Completed)),
        (transfer, 1) => Some((transfer, TransferOutcome::Aborted)),
        _ => return Err(Malformed("a transfer has an unknown outcome").into()),
    };
    let mut shard = Shard {
        status,
        last_transfer,
        ..Shard::new(keyspace, range)
    };
    shard.parking.is_closed = reader.varint()? != 0;
    shard.changes = reader.varint()?;
    if shard.changes > NUMBER_MAX {
        return Err(Malformed("its change counter is too high").into());
    }
    shard.now_ms = reader.varint()?;
    shard.sessions = Sessions::read(reader)?;
    Ok(shard)
}

/// Whether the key is in the range in transfer, or is owned and has a plausible version.
fn is_valid_key(shard: &Shard, hash: u32, version: u64) -> bool {
    let is_within = |range: HashRange| range.contains(hash);
    let is_moving = shard
        .status
        .transfer()
        .is_some_and(|transfer| is_within(transfer.range));
    // Buffered keys carry the sender's versions.
    is_moving || (shard.range.is_some_and(is_within) && version <= shard.changes)
}

fn expect_end(reader: Reader<'_>) -> Result<(), SnapshotError> {
    if reader.is_empty() {
        Ok(())
    } else {
        Err(Malformed("a frame has trailing bytes").into())
    }
}
