//! The packed records of one segment, with their index.

use std::cmp::Reverse;

use raft_kv_routing::HashRange;

use crate::encoding::{Malformed, Reader, TRUNCATED, put_bytes, put_varint};
use crate::entry::read_id;

/// The filter has at least 16 bits per id, so that few lookups search a segment in vain.
const IDS_PER_FILTER_WORD: usize = 4;

/// One idempotency key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdRecord<'a> {
    /// The hash of the command's key, which decides the owner.
    pub(crate) hash: u32,
    /// A cryptographic hash of the command's key and id.
    pub(crate) id: u64,
    /// What the leader needs to answer a repeat. An empty one is a tombstone: it hides the earlier
    /// records of this id, which expire no later than it does.
    pub(crate) reply: &'a [u8],
    /// Above the shard's change counter before the record's entry, and at most the counter after
    /// it. A transfer raises the receiver's counter, so this orders the record against any backup.
    pub(crate) version: u64,
    /// The command's encoded key, by which a restore selects ids.
    pub(crate) key: &'a [u8],
}

impl<'a> IdRecord<'a> {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend(self.hash.to_be_bytes());
        out.extend(self.id.to_be_bytes());
        put_bytes(out, self.reply);
        put_varint(out, self.version);
        put_bytes(out, self.key);
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (hash, rest) = reader.rest().split_first_chunk().ok_or(TRUNCATED)?;
        *reader = Reader::new(rest);
        let (id, reply) = read_id(reader)?;
        let hash = u32::from_be_bytes(*hash);
        let (version, key) = (reader.varint()?, reader.bytes()?);
        Ok(Self {
            hash,
            id,
            reply,
            version,
            key,
        })
    }
}

/// Records in the order of their arrival, in the layout that snapshots and transfers use too.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    packed: Vec<u8>,
    /// The offset of each record, sorted by id and then newest first.
    order: Vec<u32>,
    /// A blocked Bloom filter. A lookup visits every segment, and reads only one word of most.
    filter: Vec<u64>,
    /// All key hashes are below this.
    hash_end: u32,
}

impl Records {
    /// Indexes packed records, whose keys must be in `range`.
    pub(crate) fn decode(packed: Vec<u8>, range: HashRange) -> Result<Self, Malformed> {
        let (mut reader, mut ids, mut hash_end) = (Reader::new(&packed), Vec::new(), 0);
        while !reader.is_empty() {
            let offset = u32::try_from(packed.len() - reader.remaining());
            let offset = offset.map_err(|_| Malformed("a segment of ids is too large"))?;
            let IdRecord { hash, id, .. } = IdRecord::read(&mut reader)?;
            if !range.contains(hash) {
                return Err(Malformed("an id is outside the range"));
            }
            hash_end = hash_end.max(hash + 1);
            ids.push((id, offset));
        }
        ids.sort_unstable_by_key(|&(id, offset)| (id, Reverse(offset)));
        let mut records = Self {
            packed,
            order: ids.iter().map(|&(_, offset)| offset).collect(),
            filter: Vec::new(),
            hash_end,
        };
        records.shrink();
        Ok(records)
    }

    pub(super) fn find(&self, hash: u32, id: u64) -> Option<IdRecord<'_>> {
        let (word, bits) = filter_bits(id, self.filter.len());
        if self.filter.get(word)? & bits != bits {
            return None;
        }
        let from_id = self.order[self.position(id)..].iter();
        let mut matches = from_id.map(|&at| self.at(at)).take_while(|it| it.id == id);
        matches.find(|it| it.hash == hash)
    }

    pub(super) fn push(&mut self, record: IdRecord<'_>) {
        let position = self.position(record.id);
        self.order.insert(position, self.packed.len() as u32);
        record.put(&mut self.packed);
        self.hash_end = self.hash_end.max(record.hash + 1);
        if self.order.len() > self.filter.len() * IDS_PER_FILTER_WORD {
            self.build_filter(2 * self.order.len());
        } else {
            let (word, bits) = filter_bits(record.id, self.filter.len());
            self.filter[word] |= bits;
        }
    }

    /// Frees the room for further records.
    pub(super) fn shrink(&mut self) {
        self.packed.shrink_to_fit();
        self.order.shrink_to_fit();
        self.build_filter(self.order.len());
    }

    /// The packed records on keys with a hash from `start` up to, but excluding, `end`.
    pub(super) fn within(&self, start: u32, end: u32) -> Vec<u8> {
        if start == 0 && !self.reaches(end) {
            return self.packed.clone();
        }
        let mut packed = Vec::new();
        let records = self.all().filter(|it| (start..end).contains(&it.hash));
        records.for_each(|it| it.put(&mut packed));
        packed
    }

    /// Whether any key has a hash of at least `hash`.
    pub(super) fn reaches(&self, hash: u32) -> bool {
        self.hash_end > hash
    }

    /// The size of all packed records.
    pub(super) fn length(&self) -> usize {
        self.packed.len()
    }

    pub(super) fn count(&self) -> u64 {
        self.order.len() as u64
    }

    /// Approximate memory use.
    pub(super) fn bytes(&self) -> u64 {
        let index = size_of_val(&self.order[..]) + size_of_val(&self.filter[..]);
        (size_of::<Self>() + self.packed.len() + index) as u64
    }

    /// The records on keys with a hash below `end`.
    pub(super) fn below(&self, end: u32) -> Self {
        Self::decode(self.within(0, end), HashRange::FULL).expect("the records were valid")
    }

    pub(super) fn all(&self) -> impl Iterator<Item = IdRecord<'_>> {
        let mut reader = Reader::new(&self.packed);
        std::iter::from_fn(move || IdRecord::read(&mut reader).ok())
    }

    fn at(&self, offset: u32) -> IdRecord<'_> {
        let record = IdRecord::read(&mut Reader::new(&self.packed[offset as usize..]));
        record.expect("the order lists valid records")
    }

    /// The position in `order` of the first record whose id is at least `id`.
    fn position(&self, id: u64) -> usize {
        self.order.partition_point(|&at| self.at(at).id < id)
    }

    fn build_filter(&mut self, capacity: usize) {
        let mut filter = vec![0; capacity.div_ceil(IDS_PER_FILTER_WORD)];
        for record in self.all() {
            let (word, bits) = filter_bits(record.id, filter.len());
            filter[word] |= bits;
        }
        self.filter = filter;
    }
}

/// An id's word in a filter, and its bits there. Ids are hashes already.
fn filter_bits(id: u64, words: usize) -> (usize, u64) {
    let word = ((id >> 32) * words as u64) >> 32;
    let bits = (0..5).fold(0, |bits, at| bits | 1 << (id >> (6 * at) & 63));
    (word as usize, bits)
}
