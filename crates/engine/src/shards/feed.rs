//! The latest changes of a shard's keys, for whoever follows them.
//!
//! Each member keeps them for itself, of what it applies. Their positions are those of the log, so a reader can go
//! on at any other member. The oldest go where they take too much memory; what a snapshot brought was
//! never here.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use raft_kv_routing::HashRange;
use raft_kv_state::{Applied, Changed, EntryError, Record, Shard, Transfer, Walk};
use tokio::sync::watch;
use tokio::time::timeout;

/// What stands before an item.
const CHANGED: u8 = 0;
const GAVE: u8 = 1;
const TOOK: u8 = 2;

/// What stands before all of them.
const WHOLE: u8 = 0;
const GONE: u8 = 1;
const CUT: u8 = 2;

/// What a reader gets with each change beside key and values, and with each value.
const CHANGE_HEAD_BYTES: usize = 27;
const VALUE_HEAD_BYTES: usize = 12;

/// With so many bytes a reader that takes parts of entries gets no further large value. A short entry can change
/// very many of these, in pieces.
const PART_BYTES: usize = 4 * 1024 * 1024;
/// What an item takes beside its keys and values.
const ITEM_BYTES: u64 = 400;
/// What of a value in pieces is taken to be its own: most of them are shared with the next ones.
const PARTED_BYTES: u64 = 4096;
/// So many of the last entries stay whatever pieces they alone have: readers that keep up get a value that is larger
/// than all that may be kept.
const ENTRIES_SPARED: u64 = 16;
/// Values up to this length are kept as readers get them: that takes less memory, and less of the caches, than what
/// they are in the table.
const COPIED_BYTES_MAX: usize = 256;
/// How many times what an entry takes its changes of small values mostly take so, and for how many bytes there is
/// room before they come.
const ENCODED_FACTOR: usize = 2;
const ENCODED_BYTES_AT_FIRST: usize = 32 * 1024;

/// What a reader asks for.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// What came behind this entry; `None`: nothing, but where to go on from.
    pub after: Option<u64>,
    /// It takes parts of entries, and has the changes up to this version from earlier ones.
    pub known: Option<u64>,
    /// About so many bytes.
    pub bytes: usize,
    /// Hashes of keys whose values in pieces it has no use for.
    pub unwanted: BTreeSet<u32>,
}

/// See the module.
pub struct Feed {
    kept: Mutex<Kept>,
    /// Up to which entry it has everything.
    upto: watch::Sender<u64>,
}

struct Kept {
    /// All that entries behind this one brought is here.
    since: u64,
    upto: u64,
    range: Option<HashRange>,
    items: VecDeque<(u64, Item)>,
    bytes: u64,
    /// Beside these: pieces that the table does not have any more.
    pieces_bytes: u64,
    /// Up to this entry the table shares nothing with the items.
    parted_at: u64,
}

enum Item {
    /// Some of an entry's changes, as readers get them.
    Encoded(Vec<u8>),
    /// One with a large value, which is shared with the table.
    Large(Large),
}

#[derive(Clone)]
struct Large {
    version: u64,
    before: Option<Record>,
    after: Option<Record>,
    /// Of pieces that neither the table has nor a later item.
    pieces_bytes: u64,
}

impl Large {
    fn of(changed: &Changed<'_>) -> Self {
        let after = changed.after.map(|it| &it.value);
        let pieces_bytes = changed.before.map_or(0, |it| it.value.pieces_beside(after));
        Self {
            pieces_bytes: pieces_bytes as u64,
            version: changed.version,
            before: changed.before.cloned(),
            after: changed.after.cloned(),
        }
    }

    fn records(&self) -> impl Iterator<Item = &Record> {
        self.before.iter().chain(&self.after)
    }

    /// Of what a reader gets of it.
    fn length(&self) -> usize {
        let key = self.records().next().map_or(0, |it| it.key.len());
        let values = self
            .records()
            .map(|it| VALUE_HEAD_BYTES + it.value.length());
        CHANGE_HEAD_BYTES + key + values.sum::<usize>()
    }

    /// Does a reader get its values? If not, it only keeps its place.
    fn is_for(&self, wanted: &Wanted) -> bool {
        let is_unwanted =
            |it: &Record| it.value.whole().is_none() && wanted.unwanted.contains(&it.hash.hash);
        self.version > wanted.known.unwrap_or(0) && !self.records().any(is_unwanted)
    }

    fn changed(&self) -> Changed<'_> {
        Changed {
            version: self.version,
            before: self.before.as_ref(),
            after: self.after.as_ref(),
        }
    }
}

impl Item {
    fn bytes(&self) -> u64 {
        let large = match self {
            Self::Encoded(bytes) => return bytes.capacity() as u64,
            Self::Large(large) => large,
        };
        let of = |record: &Record| {
            let value = record.value.whole().map(|whole| whole.len() as u64);
            record.key.len() as u64 + value.unwrap_or(PARTED_BYTES)
        };
        ITEM_BYTES + large.records().map(of).sum::<u64>()
    }

    fn pieces_bytes(&self) -> u64 {
        match self {
            Self::Encoded(_) => 0,
            Self::Large(large) => large.pieces_bytes,
        }
    }
}

/// What a reader gets. Large values are copied last, without the lock: no entry waits for that.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// Where in the bytes each belongs, and the index of its entry.
    large: Vec<(usize, u64, Large)>,
    large_bytes: usize,
}

impl Batch {
    fn length(&self) -> usize {
        self.bytes.len() + self.large_bytes
    }

    fn add(&mut self, index: u64, item: &Item, wanted: &Wanted) {
        let out = &mut self.bytes;
        match item {
            Item::Encoded(bytes) => out.extend_from_slice(bytes),
            Item::Large(large) if large.is_for(wanted) => {
                self.large_bytes += large.length();
                self.large.push((out.len(), index, large.clone()));
            }
            Item::Large(large) => {
                put_head(out, CHANGED, index, large.version);
                put_key(out, large.records().next());
                put_record(out, None);
                put_record(out, None);
            }
        }
    }

    fn append_to(&self, out: &mut Vec<u8>) {
        out.reserve(self.length());
        let mut from = 0;
        for (at, index, large) in &self.large {
            out.extend_from_slice(&self.bytes[from..*at]);
            put_changed(out, *index, &large.changed());
            from = *at;
        }
        out.extend_from_slice(&self.bytes[from..]);
    }
}

impl Feed {
    /// A feed of nothing yet, for a shard that owns this range.
    pub fn new(range: Option<HashRange>) -> Self {
        Self {
            kept: Mutex::new(Kept::behind(0, range)),
            upto: watch::Sender::new(0),
        }
    }

    /// Has a shard apply its next entry, and keeps what that changed, in so many bytes in all.
    pub fn apply(
        &self,
        shard: &mut Shard,
        index: u64,
        entry: &[u8],
        bytes_max: u64,
    ) -> Result<Applied, EntryError> {
        let before = (shard.range(), shard.status().transfer());
        let mut changes = Changes::of(entry);
        let applied = shard.apply_seeing(index, entry, &mut |changed| {
            changes.add(index, &changed);
        })?;
        changes.end(index, before, shard);
        let mut kept = self.kept.lock();
        kept.add(index, changes, shard.range());
        kept.trim(bytes_max);
        drop(kept);
        self.upto.send_replace(index);
        Ok(applied)
    }

    /// The state is another, which has everything up to this entry.
    pub fn reset(&self, index: u64, range: Option<HashRange>) {
        *self.kept.lock() = Kept::behind(index, range);
        self.upto.send_replace(index);
    }

    /// The table was read anew: the values that it shared with the items are now theirs alone.
    pub(super) fn part_from_table(&self, bytes_max: u64) {
        let kept = &mut *self.kept.lock();
        let mut seen = BTreeSet::new();
        let items = kept.items.iter_mut().rev();
        for (_, item) in items.take_while(|(index, _)| *index > kept.parted_at) {
            if let Item::Large(large) = item
                && let Some(record) = large.after.as_ref().or(large.before.as_ref())
                && record.value.whole().is_none()
                && seen.insert(record.key.to_vec())
                && let Some(after) = &large.after
            {
                let bytes = after.value.pieces_beside(None) as u64;
                large.pieces_bytes += bytes;
                kept.pieces_bytes += bytes;
            }
        }
        kept.parted_at = kept.upto;
        kept.trim(bytes_max);
    }

    /// What is wanted. Before it stand a byte, which says whether some of that is gone, or the last entry has more; the
    /// entry to go on behind, a double; and first and end of the range that is owned behind it, as far as that is known:
    /// while more is to come, all hashes.
    pub fn read(&self, wanted: &Wanted) -> Vec<u8> {
        let kept = self.kept.lock();
        let after = wanted.after.unwrap_or(kept.upto);
        let is_gone = after < kept.since;
        let mut extent = if is_gone { GONE } else { WHOLE };
        let mut batch = Batch::default();
        let (mut next, mut last) = (kept.upto.max(after), after);
        let (mut range, mut has_new) = (kept.range, false);
        let first = kept.items.partition_point(|(index, _)| *index <= after);
        for (index, item) in kept.items.range(first..).filter(|_| !is_gone) {
            if batch.length() >= wanted.bytes && *index != last {
                (next, range) = (last, Some(HashRange::FULL));
                break;
            }
            let is_new =
                wanted.known.is_some() && matches!(item, Item::Large(it) if it.is_for(wanted));
            if is_new && has_new && *index == last && batch.length() >= PART_BYTES {
                (next, range, extent) = (last - 1, Some(HashRange::FULL), CUT);
                break;
            }
            (last, has_new) = (*index, has_new || is_new);
            batch.add(*index, item, wanted);
        }
        drop(kept);
        let (start, end) = range.map_or((0, 0), |own| (own.start(), own.end()));
        let mut out = vec![extent];
        out.extend((next as f64).to_le_bytes());
        out.extend(start.to_le_bytes());
        out.extend(end.to_le_bytes());
        batch.append_to(&mut out);
        out
    }

    /// Waits until an entry behind this one was applied; `false`: none was for so long.
    pub(super) async fn comes(&self, after: u64, wait: Duration) -> bool {
        let mut upto = self.upto.subscribe();
        let coming = upto.wait_for(|upto| *upto > after);
        timeout(wait, coming).await.is_ok_and(|came| came.is_ok())
    }
}

impl Kept {
    /// Nothing yet of what comes behind an entry.
    fn behind(index: u64, range: Option<HashRange>) -> Self {
        Self {
            since: index,
            upto: index,
            range,
            items: VecDeque::new(),
            bytes: 0,
            pieces_bytes: 0,
            parted_at: index,
        }
    }

    /// An entry was applied, behind which the shard owns this range.
    fn add(&mut self, index: u64, changes: Changes, range: Option<HashRange>) {
        self.bytes += changes.items.iter().map(Item::bytes).sum::<u64>();
        self.pieces_bytes += changes.items.iter().map(Item::pieces_bytes).sum::<u64>();
        self.items
            .extend(changes.items.into_iter().map(|item| (index, item)));
        self.range = range;
        self.upto = index;
    }

    /// The oldest go until the others take no more than this.
    fn trim(&mut self, bytes_max: u64) {
        while let Some((oldest, item)) = self.items.front() {
            let is_spared = oldest + ENTRIES_SPARED > self.upto;
            if self.bytes + if is_spared { 0 } else { self.pieces_bytes } <= bytes_max {
                return;
            }
            self.bytes -= item.bytes();
            self.pieces_bytes -= item.pieces_bytes();
            self.since = *oldest;
            self.items.pop_front();
        }
    }
}

/// What one entry brings.
struct Changes {
    items: Vec<Item>,
    /// The last ones.
    encoded: Vec<u8>,
}

impl Changes {
    /// Nothing yet of this entry.
    fn of(entry: &[u8]) -> Self {
        let usual = ENCODED_FACTOR * entry.len();
        Self {
            items: Vec::new(),
            encoded: Vec::with_capacity(usual.min(ENCODED_BYTES_AT_FIRST)),
        }
    }

    fn add(&mut self, index: u64, changed: &Changed<'_>) {
        if is_small(changed) {
            put_changed(&mut self.encoded, index, changed);
            return;
        }
        self.take_encoded();
        self.items.push(Item::Large(Large::of(changed)));
    }

    /// There is no more. `before` is what the shard owned until then, and in what transfer it was.
    fn end(&mut self, index: u64, before: (Option<HashRange>, Option<Transfer>), shard: &Shard) {
        let range = shard.range();
        if range != before.0
            && let Some(transfer) = shard.status().transfer().or(before.1)
        {
            let is_given = before.0.is_some_and(|former| {
                range
                    .is_none_or(|range| range.end() - range.start() < former.end() - former.start())
            });
            put_moved(&mut self.encoded, index, transfer, is_given);
        }
        self.take_encoded();
    }

    fn take_encoded(&mut self) {
        if !self.encoded.is_empty() {
            let encoded = std::mem::take(&mut self.encoded);
            self.items.push(Item::Encoded(encoded));
        }
    }
}

/// Keys as they are behind an entry, of about so many bytes, and the hash to go on from, in the form of changes
/// that created them. All with the hash of the last one are there.
pub fn feed_page(index: u64, end: u32, mut records: Walk, bytes_max: usize) -> Vec<u8> {
    let mut items = Vec::new();
    let next = records.page(bytes_max, |record| {
        let changed = Changed {
            version: record.version,
            before: None,
            after: Some(&record),
        };
        put_changed(&mut items, index, &changed);
        items.len() >= bytes_max
    });
    let mut out = (index as f64).to_le_bytes().to_vec();
    out.extend(next.unwrap_or(end).to_le_bytes());
    out.append(&mut items);
    out
}

fn is_small(Changed { before, after, .. }: &Changed<'_>) -> bool {
    let is_small = |record: &Record| {
        let value = record.value.whole();
        value.is_some_and(|whole| whole.len() <= COPIED_BYTES_MAX)
    };
    before.iter().chain(after).copied().all(is_small)
}

fn put_changed(out: &mut Vec<u8>, index: u64, changed: &Changed<'_>) {
    let Changed {
        version,
        before,
        after,
    } = changed;
    put_head(out, CHANGED, index, *version);
    put_key(out, before.or(*after));
    put_record(out, *before);
    put_record(out, *after);
}

fn put_key(out: &mut Vec<u8>, record: Option<&Record>) {
    out.extend(record.map_or(0, |record| record.hash.hash).to_le_bytes());
    put_bytes(out, record.map_or(&[], |record| &record.key));
}

/// The shard owns another range, by this transfer.
fn put_moved(out: &mut Vec<u8>, index: u64, transfer: Transfer, is_given: bool) {
    put_head(
        out,
        if is_given { GAVE } else { TOOK },
        index,
        transfer.number,
    );
    out.extend(transfer.peer.to_le_bytes());
}

fn put_head(out: &mut Vec<u8>, kind: u8, index: u64, number: u64) {
    out.push(kind);
    out.extend((index as f64).to_le_bytes());
    out.extend((number as f64).to_le_bytes());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Whether it is there, and then its size, and its value behind the value's length.
fn put_record(out: &mut Vec<u8>, record: Option<&Record>) {
    out.push(u8::from(record.is_some()));
    if let Some(record) = record {
        out.extend(record.size.get().to_le_bytes());
        out.extend((record.value.length() as u32).to_le_bytes());
        record.value.append_to(out);
    }
}
