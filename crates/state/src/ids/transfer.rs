//! Moves ids with their keys.
//!
//! A segment is copied like a key: it has a version, and the receiver keeps the highest. The
//! certificate only lists the segments, so the handoff does not grow with the number of ids.

use std::sync::Arc;

use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::entry::HandedOffSegment;

use super::{ID_RETENTION_MS, Ids, Records};

/// Precedes a segment in a copy batch, where 0 precedes a record and 1 a tombstone.
pub(crate) const COPY_TAG: u64 = 2;

/// The part of a sender's segment that is in the moving range.
#[derive(Clone, Debug)]
pub(crate) struct CopiedSegment {
    number: u32,
    version: u64,
    pub(super) records: Arc<Records>,
}

impl CopiedSegment {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.number.into());
        put_varint(out, self.version);
        put_bytes(out, &self.records.within(0, HASH_SPACE));
    }

    pub(crate) fn read(reader: &mut Reader<'_>, range: HashRange) -> Result<Self, Malformed> {
        Ok(Self {
            number: reader.varint_u32()?,
            version: reader.varint()?,
            records: Arc::new(Records::decode(reader.bytes()?.to_vec(), range)?),
        })
    }
}

impl Ids {
    /// Appends the segments from number `from` that changed after version `after`, until about
    /// `bytes` were read. Returns their count, and the number to resume from unless none is left.
    pub(crate) fn copy(
        &self,
        range: HashRange,
        (after, from): (u64, u32),
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> (u64, Option<u32>) {
        let (mut count, mut read) = (0, 0);
        let changed = self.segments.iter().filter(|it| it.version > after);
        for segment in changed.filter(|it| it.number >= from) {
            if read >= bytes {
                return (count, Some(segment.number));
            }
            put_varint(out, COPY_TAG);
            put_varint(out, segment.number.into());
            put_varint(out, segment.version);
            let end = range.end().min(segment.hash_end);
            put_bytes(out, &segment.records.within(range.start(), end));
            // Counted before filtering, which takes time even if nothing passes.
            read += segment.records.length();
            count += 1;
        }
        (count, None)
    }

    /// Freezes the current segments and lists them for a certificate.
    pub(crate) fn hand_off(&mut self) -> Vec<HandedOffSegment> {
        self.seal();
        let listed = self.segments.iter().map(|it| HandedOffSegment {
            number: it.number,
            version: it.version,
            remaining_ms: it.expires_ms.saturating_sub(self.clock_ms),
        });
        listed.collect()
    }

    /// Gives up the ids on keys from this hash on.
    pub(crate) fn truncate(&mut self, hash: u32) {
        self.seal();
        for segment in Arc::make_mut(&mut self.segments) {
            segment.hash_end = segment.hash_end.min(hash);
        }
        self.needs_trim = true;
    }

    /// Frees the ids that one segment has given up. All at once would stall the shard.
    pub(crate) fn trim(&mut self) {
        if !self.needs_trim {
            return;
        }
        let mut segments = Arc::make_mut(&mut self.segments).iter_mut();
        match segments.find(|it| it.records.reaches(it.hash_end)) {
            Some(segment) => segment.records = Arc::new(segment.records.below(segment.hash_end)),
            None => self.needs_trim = false,
        }
        self.measure();
    }

    /// Buffers a segment, unless the same or a later version is present.
    pub(crate) fn buffer(&mut self, copied: CopiedSegment) {
        let known = self.incoming.get(&copied.number);
        if known.is_none_or(|known| known.version < copied.version) {
            Arc::make_mut(&mut self.incoming).insert(copied.number, copied);
            self.measure();
        }
    }

    /// Whether the buffer has every listed segment.
    pub(crate) fn has_received(&self, listed: &[HandedOffSegment]) -> bool {
        let version_of = |number| self.incoming.get(&number).map(|it| it.version);
        let mut listed = listed.iter();
        listed.all(|it| version_of(it.number) == Some(it.version))
    }

    /// Takes the listed segments from the buffer, at `version`, and discards the rest.
    pub(crate) fn adopt(&mut self, listed: &[HandedOffSegment], version: u64) {
        let incoming = std::mem::take(&mut self.incoming);
        for segment in listed {
            let copied = incoming.get(&segment.number);
            if let Some(copied) = copied.filter(|it| it.records.count() > 0) {
                self.seal();
                self.clock_ms = self.clock_ms.max(1);
                let expires_ms = self.clock_ms + segment.remaining_ms.min(ID_RETENTION_MS);
                self.push(version, expires_ms, true, copied.records.clone());
            }
        }
        self.measure();
    }

    /// Discards the buffer.
    pub(crate) fn abort_receiving(&mut self) {
        self.incoming = Arc::default();
        self.measure();
    }
}
