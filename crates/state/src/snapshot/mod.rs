//! The snapshot format and its writer. `docs/internals/formats.md` has the byte layout.
//!
//! A snapshot is a stream of *frames*, cut into fixed-size *pieces* regardless of frame boundaries.
//! Each piece starts with a checksum that is seeded with the previous one. This detects missing
//! pieces, and makes the last checksum cover the whole state.
//!
//! An incremental snapshot omits the keys that are unchanged since its base. A full snapshot and
//! the incremental snapshots on top of it are called *layers*.

mod blocks;
mod filter;
mod index_builder;
mod keys;
mod loader;
mod ordered;
mod ordered_layer;
mod store;

use raft_kv_routing::HashRange;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::encoding::{put_bytes, put_varint};
use crate::entry::put_range;
use crate::limits::PIECE_BYTES;
use crate::shard::{HookCursor, Shard};
use crate::table::{OrderedIndex, Record, Scan, SnapshotItems, Unreadable};

use blocks::BlockIndex;
use keys::Keys;
use ordered::OrderedBlocks;

pub use index_builder::IndexBuilder;
pub use loader::{SnapshotError, SnapshotLoader};
pub use store::SnapshotFile;

/// Format number of a full snapshot.
const FORMAT: u64 = 1;

/// Format number of an incremental snapshot.
const INCREMENTAL_FORMAT: u64 = 2;

const ALL: Option<HashRange> = Some(HashRange::FULL);

/// Bytes of the checksum before each piece.
const CHECKSUM_BYTES: usize = 8;

/// Length of every snapshot piece except the last, including its checksum.
pub const PIECE_LENGTH: usize = CHECKSUM_BYTES + PIECE_BYTES;

/// Frame kinds.
mod frame {
    pub(super) const HEADER: u64 = 1;
    pub(super) const RESULT: u64 = 2;
    pub(super) const PARKED: u64 = 3;
    pub(super) const RECORD: u64 = 4;
    pub(super) const TOMBSTONE: u64 = 5;
    pub(super) const END: u64 = 6;
    pub(super) const HOOK: u64 = 7;
    /// Only in an incremental snapshot.
    pub(super) const DELETED: u64 = 9;
    /// Only in an index.
    pub(super) const BLOCKS: u64 = 10;
    pub(super) const RUNS: u64 = 11;
    /// Only while a fragmented entry is incomplete.
    pub(super) const FRAGMENT: u64 = 12;
    /// Only while a transaction is unfinished.
    pub(super) const INTENTS: u64 = 13;
    /// Only once the shard has stored idempotency keys outside its sessions.
    pub(super) const IDS: u64 = 14;
    /// For each ordered index: its progress, a block of its keys, and in a snapshot's index their
    /// places.
    pub(super) const ORDERED: u64 = 20;
    pub(super) const ORDERED_KEYS: u64 = 21;
    pub(super) const ORDERED_BLOCKS: u64 = 22;
    /// Only once the shard has had declared indexes: their definitions.
    pub(super) const DECLARED: u64 = 23;
}

/// The writer's position in the state.
#[derive(Clone, Debug)]
enum Cursor {
    Header,
    /// The next result at or after this node and request number.
    Result(u64, u64),
    /// The item of the idempotency keys at this position.
    Ids(usize),
    /// The parked command at this position.
    Parked(usize),
    /// The buffered fragment at this position.
    Fragment(usize),
    Hook(HookCursor),
    Record(Box<Keys>),
    /// The first ordered index with at least this number.
    Index(u32),
    /// The keys of the index with this number.
    Ordered(u32, Box<SnapshotItems>),
    Tombstone(Scan),
    Done,
}

/// Serialises a point-in-time view of a shard, piece by piece. It can run on another thread while
/// the shard applies entries.
#[derive(Clone, Debug)]
pub struct Snapshot {
    shard: Shard,
    next: Cursor,
    records: u64,
    /// Upper bound on the keys that it writes.
    keys_max: u64,
    /// For an incremental snapshot, the change counter of its base.
    since: Option<u64>,
    /// The keys to write, until `Cursor::Record` takes them.
    keys: Option<Box<Keys>>,
    /// Present if an index is being built.
    blocks: Option<BlockIndex>,
    /// Scratch buffer for a frame's content.
    content: Vec<u8>,
    /// Stream offset of the data in `stream`.
    position: u64,
    /// Buffered output. It starts with padding for a checksum, so that a piece is copied to the
    /// same offset within a memory page. On AMD CPUs, a copy shifted by a few bytes is 25 times
    /// slower.
    stream: Vec<u8>,
    /// Bytes of `stream` already returned in pieces.
    emitted: usize,
    checksum: u64,
    /// Set by [`state_checksum`](Self::state_checksum).
    is_checksum_only: bool,
}

impl Snapshot {
    /// Starts a full snapshot of the current state, without copying its keys.
    #[must_use]
    pub fn of(shard: &Shard) -> Self {
        Self::with(shard, None, Some(Keys::all(shard)))
    }

    /// Starts an incremental snapshot, based on the one that the shard was [last
    /// saved](Shard::mark_saved) to or loaded from. Returns `None` if a full one is required.
    #[must_use]
    pub fn incremental(shard: &Shard) -> Option<Self> {
        let since = shard.dirty.as_ref()?.since;
        Some(Self::with(shard, Some(since), Keys::changed(shard)))
    }

    fn with(shard: &Shard, since: Option<u64>, keys: Option<Keys>) -> Self {
        Self {
            shard: shard.clone(),
            next: Cursor::Header,
            records: 0,
            keys_max: keys.as_ref().map_or(0, |it| it.count_max),
            since,
            keys: keys.map(Box::new),
            blocks: None,
            content: Vec::new(),
            position: 0,
            stream: vec![0; CHECKSUM_BYTES],
            emitted: 0,
            checksum: 0,
            is_checksum_only: false,
        }
    }

    /// Whether this is an incremental snapshot.
    #[must_use]
    pub fn is_incremental(&self) -> bool {
        self.since.is_some()
    }

    /// Estimates the share of the keys that the pieces so far contain, from 0 to 1.
    #[must_use]
    pub fn progress(&self) -> f64 {
        (self.records as f64 / self.keys_max.max(1) as f64).min(1.0)
    }

    /// Builds an index while the pieces are written.
    #[must_use]
    pub fn indexed(self) -> Self {
        Self {
            blocks: Some(BlockIndex::default()),
            ..self
        }
    }

    /// Returns the index. Call it after the last piece. A loader that [leaves keys on
    /// disk](SnapshotLoader::backed_by) can read the index instead of the pieces.
    #[must_use]
    pub fn index(&self) -> Option<Vec<u8>> {
        let index = index(&self.shard, self.since, self.blocks.as_ref()?);
        self.shard.damage.check(index).ok()
    }

    /// The next piece; `None` after the last.
    pub fn next_piece(&mut self) -> Result<Option<Vec<u8>>, Unreadable> {
        if self.stream.len() - self.emitted < PIECE_LENGTH {
            self.stream.drain(..self.emitted);
            self.position += self.emitted as u64;
            self.emitted = 0;
            while self.stream.len() < PIECE_LENGTH && self.write_frame() {}
        }
        let rest = self.shard.damage.check(&self.stream[self.emitted..])?;
        let mut piece = rest[..rest.len().min(PIECE_LENGTH)].to_vec();
        let (head, content) = piece.split_at_mut(CHECKSUM_BYTES);
        if content.is_empty() {
            return Ok(None);
        }
        self.emitted += content.len();
        self.checksum = checksum(self.checksum, content);
        head.copy_from_slice(&self.checksum.to_le_bytes());
        Ok(Some(piece))
    }

    /// Serialises the whole state to compute a checksum for comparing replicas. Omits the gap
    /// images of hook events, which snapshots from before 0.3.0 may lack.
    pub fn state_checksum(mut self) -> Result<u64, Unreadable> {
        self.is_checksum_only = true;
        while self.next_piece()?.is_some() {}
        Ok(self.checksum)
    }

    /// Appends the next frame, or returns `false` at the end.
    fn write_frame(&mut self) -> bool {
        loop {
            if self.append_key() || self.append_ordered_keys() {
                return true;
            }
            match self.write_next() {
                Some(kind) => {
                    self.append(kind);
                    return true;
                }
                None if matches!(self.next, Cursor::Done) => return false,
                None => {}
            }
        }
    }

    /// Appends a key's frame, if one is next. The record is written directly into the stream, and
    /// shifted if its length prefix needs more than one byte.
    fn append_key(&mut self) -> bool {
        let Cursor::Record(keys) = &mut self.next else {
            return false;
        };
        keys.write_next(|record, is_deleted| {
            let kind = match is_deleted {
                true => frame::DELETED,
                false => frame::RECORD,
            };
            let start = self.stream.len();
            put_varint(&mut self.stream, kind);
            let at = self.stream.len();
            self.stream.push(0);
            record.put(&mut self.stream);
            let length = self.stream.len() - at - 1;
            if length < 0x80 {
                self.stream[at] = length as u8;
            } else {
                put_varint(&mut self.content, length as u64);
                self.stream.splice(at..=at, self.content.drain(..));
            }
            self.records += 1;
            if let Some(blocks) = &mut self.blocks {
                let offset = self.position + (start - CHECKSUM_BYTES) as u64;
                blocks.add(offset, &self.stream[start..], record);
            }
        })
    }

    /// Appends a block of ordered keys, if one is next.
    fn append_ordered_keys(&mut self) -> bool {
        let &mut Cursor::Ordered(number, ref mut items) = &mut self.next else {
            return false;
        };
        let Some((first, last)) = ordered::put_block(&mut self.content, items) else {
            return false;
        };
        let start = self.stream.len();
        self.append(frame::ORDERED_KEYS);
        if let Some(BlockIndex { ordered, .. }) = &mut self.blocks {
            let offset = self.position + (start - CHECKSUM_BYTES) as u64;
            let blocks = ordered.entry(number).or_default();
            blocks.add(offset, &self.stream[start..], &first, &last);
        }
        true
    }

    /// Appends `self.content` as a frame.
    fn append(&mut self, kind: u64) {
        put_varint(&mut self.stream, kind);
        put_bytes(&mut self.stream, &self.content);
        self.content.clear();
    }

    /// Writes the next frame's content and returns its kind, or advances to the next phase and
    /// returns `None`. The caller writes the table's keys.
    fn write_next(&mut self) -> Option<u64> {
        let (shard, content) = (&self.shard, &mut self.content);
        match &mut self.next {
            Cursor::Header => {
                self.write_header();
                self.next = Cursor::Result(0, 0);
                return Some(frame::HEADER);
            }
            Cursor::Result(node, request) => {
                if let Some((at, result)) = shard.sessions.result_from(*node, *request) {
                    put_varint(content, at);
                    result.put(content);
                    (*node, *request) = (at, result.request + 1);
                    return Some(frame::RESULT);
                }
                self.next = Cursor::Ids(0);
            }
            Cursor::Ids(at) => {
                if self.shard.ids.put_item(*at, self.since, content) {
                    *at += 1;
                    return Some(frame::IDS);
                }
                self.next = Cursor::Parked(0);
            }
            Cursor::Parked(at) => {
                if let Some(command) = shard.parking.commands().get(*at) {
                    command.put(content);
                    *at += 1;
                    return Some(frame::PARKED);
                }
                self.next = Cursor::Fragment(0);
            }
            Cursor::Fragment(at) => {
                if let Some(fragment) = self.shard.fragments.get(*at) {
                    content.extend_from_slice(fragment);
                    *at += 1;
                    return Some(frame::FRAGMENT);
                }
                self.next = Cursor::Hook(HookCursor::default());
                if self.shard.has_transactions() {
                    self.shard.intents.put(content);
                    return Some(frame::INTENTS);
                }
            }
            Cursor::Hook(cursor) => {
                let has_gaps = !self.is_checksum_only;
                if shard.hooks.put_next_item(cursor, has_gaps, content) {
                    return Some(frame::HOOK);
                }
                self.next = match self.keys.take() {
                    Some(keys) => Cursor::Record(keys),
                    None => Cursor::Tombstone(shard.tombstones.scan(ALL)),
                };
            }
            Cursor::Record(_) => return self.begin_indexes(),
            &mut Cursor::Index(from) => return self.begin_index(from),
            Cursor::Ordered(number, _) => self.next = Cursor::Index(*number + 1),
            Cursor::Tombstone(scan) => {
                let next = scan.next();
                return Some(self.write_tombstone_or_end(next));
            }
            Cursor::Done => {}
        }
        None
    }

    fn write_tombstone_or_end(&mut self, tombstone: Option<Record>) -> u64 {
        let Some(record) = tombstone else {
            put_varint(&mut self.content, self.records);
            self.next = Cursor::Done;
            return frame::END;
        };
        record.put(&mut self.content);
        self.records += 1;
        frame::TOMBSTONE
    }

    fn begin_indexes(&mut self) -> Option<u64> {
        self.next = Cursor::Index(0);
        let declared = self.shard.table.declared.as_ref()?;
        declared.definitions().put(&mut self.content);
        Some(frame::DECLARED)
    }

    fn begin_index(&mut self, from: u32) -> Option<u64> {
        let Some(index) = self.shard.table.indexes().find(|it| it.number >= from) else {
            self.next = Cursor::Tombstone(self.shard.tombstones.scan(ALL));
            return None;
        };
        put_progress(&mut self.content, index);
        let items = index.snapshot_items(self.since.is_some());
        self.next = Cursor::Ordered(index.number, Box::new(items));
        Some(frame::ORDERED)
    }

    fn write_header(&mut self) {
        let Shard {
            range,
            status,
            last_transfer,
            parking,
            sessions,
            changes,
            now_ms,
            ..
        } = &self.shard;
        let out = &mut self.content;
        put_varint(out, self.since.map_or(FORMAT, |_| INCREMENTAL_FORMAT));
        if let Some(since) = self.since {
            put_varint(out, since);
            self.shard.table.tally(ALL).put(out);
        }
        put_range(out, *range);
        status.put(out);
        let (transfer, outcome) =
            last_transfer.map_or((0, 0), |(transfer, outcome)| (transfer, outcome as u64));
        put_varint(out, transfer);
        put_varint(out, outcome);
        put_varint(out, parking.is_closed.into());
        put_varint(out, *changes);
        put_varint(out, *now_ms);
        sessions.put(out);
    }
}

/// Encodes a layer's index as a single piece: the layer without its keys, plus its block index and
/// the runs of the whole table.
fn index(shard: &Shard, since: Option<u64>, blocks: &BlockIndex) -> Vec<u8> {
    let mut index = Snapshot::with(shard, since, None);
    index.write_frame();
    blocks.put(&mut index.content);
    index.append(frame::BLOCKS);
    for run in shard.table.runs() {
        run.put(&mut index.content);
    }
    index.append(frame::RUNS);
    if let Some(declared) = &shard.table.declared {
        declared.definitions().put(&mut index.content);
        index.append(frame::DECLARED);
    }
    let none = OrderedBlocks::default();
    for ordered in shard.table.indexes() {
        put_progress(&mut index.content, ordered);
        index.append(frame::ORDERED);
        let places = blocks.ordered.get(&ordered.number).unwrap_or(&none);
        places.put(&mut index.content);
        index.append(frame::ORDERED_BLOCKS);
    }
    while index.write_frame() {}
    // Sealed in place, because idempotency keys can make it large.
    let (head, content) = index.stream.split_at_mut(CHECKSUM_BYTES);
    head.copy_from_slice(&checksum(0, content).to_le_bytes());
    index.stream
}

fn put_progress(out: &mut Vec<u8>, index: &OrderedIndex) {
    put_varint(out, index.indexed_below.into());
    if index.number > 0 {
        put_varint(out, index.number.into());
    }
}

/// A piece's checksum, seeded with that of the previous piece.
fn checksum(before: u64, content: &[u8]) -> u64 {
    xxh3_64_with_seed(content, before)
}

/// Prefixes a piece's content with its checksum.
#[cfg(test)]
pub(crate) fn seal(before: u64, content: &[u8]) -> Vec<u8> {
    [&checksum(before, content).to_le_bytes(), content].concat()
}
