//! Lists a shard's ids for a backup or a restore.

use raft_kv_routing::HashRange;

use crate::encoding::{put_bytes, put_varint};

use super::{IdRecord, Ids};

/// A point-in-time view of the ids on a shard's keys, which can be read without its lock.
#[derive(Clone, Debug)]
pub struct StoredIds {
    pub(crate) ids: Ids,
    pub(crate) range: HashRange,
}

impl StoredIds {
    /// Encodes the ids on `hashes` with a version above `after`, from the first segment that may
    /// have any and whose number is at least `from`.
    ///
    /// The page starts with the owned range, and the next `from` or 0 after the last page. For each
    /// id follow its version, its key, 8 big-endian bytes and its reply, which is empty if it was
    /// forgotten.
    #[must_use]
    pub fn page(&self, hashes: HashRange, after: u64, from: u32) -> Vec<u8> {
        let segments = self.ids.segments.iter();
        let mut segments = segments.filter(|it| it.number >= from && it.version > after);
        let (segment, next) = (segments.next(), segments.next());
        let mut out = Vec::new();
        put_varint(&mut out, self.range.start().into());
        put_varint(&mut out, self.range.end().into());
        put_varint(&mut out, next.map_or(0, |it| it.number.into()));
        let records = segment.into_iter().flat_map(|it| it.records.all());
        let selected = records.filter(|it| it.version > after && hashes.contains(it.hash));
        for record in selected.filter(|it| self.is_current(it)) {
            put_varint(&mut out, record.version);
            put_bytes(&mut out, record.key);
            out.extend(record.id.to_be_bytes());
            put_bytes(&mut out, record.reply);
        }
        out
    }

    /// Whether a lookup would end at this very record.
    fn is_current(&self, record: &IdRecord<'_>) -> bool {
        let latest = self.ids.latest(record.hash, record.id);
        let is_latest = latest.is_some_and(|it| std::ptr::eq(it.reply, record.reply));
        is_latest && self.range.contains(record.hash)
    }
}
