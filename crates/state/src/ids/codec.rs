//! Snapshot encoding of ids, as a sequence of tagged items.

use std::sync::Arc;

use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};

use super::{CopiedSegment, Ids, Records, Segment};

const CLOCK: u64 = 0;
const SEGMENT: u64 = 1;
/// A segment whose records are in a lower layer of the snapshot.
const UNCHANGED: u64 = 2;
const INCOMING: u64 = 3;

impl Ids {
    /// Appends the item at position `at`, and returns whether there was one. Omits the records of
    /// segments that are unchanged `since` a version.
    pub(crate) fn put_item(&self, at: usize, since: Option<u64>, out: &mut Vec<u8>) -> bool {
        let Some(at) = at.checked_sub(usize::from(self.clock_ms > 0)) else {
            put_varint(out, CLOCK);
            put_varint(out, self.clock_ms);
            put_varint(out, self.next_number.into());
            put_varint(out, self.open_until_ms);
            put_varint(out, self.sessions_expire_ms);
            return true;
        };
        if let Some(segment) = self.segments.get(at) {
            let is_unchanged = Some(segment.version) <= since;
            put_varint(out, if is_unchanged { UNCHANGED } else { SEGMENT });
            put_varint(out, segment.number.into());
            put_varint(out, segment.version);
            put_varint(out, segment.expires_ms);
            put_varint(out, segment.weight);
            put_varint(out, segment.is_received.into());
            if !is_unchanged {
                put_bytes(out, &segment.records.within(0, segment.hash_end));
            }
            return true;
        }
        let Some(copied) = self.incoming.values().nth(at - self.segments.len()) else {
            return false;
        };
        put_varint(out, INCOMING);
        copied.put(out);
        true
    }

    /// Loads an item. `base` holds the ids of the snapshot's lower layers.
    pub(crate) fn read_item(
        &mut self,
        reader: &mut Reader<'_>,
        base: &Self,
    ) -> Result<(), Malformed> {
        match reader.varint()? {
            CLOCK => {
                self.clock_ms = reader.varint()?;
                self.next_number = reader.varint_u32()?;
                self.open_until_ms = reader.varint()?;
                self.sessions_expire_ms = reader.varint()?;
            }
            tag @ (SEGMENT | UNCHANGED) => {
                let segment = Segment::read(reader, (tag == UNCHANGED).then_some(base))?;
                let latest = self.segments.last().map(|it| it.number);
                if Some(segment.number) <= latest || segment.number >= self.next_number {
                    return Err(Malformed("a segment of ids is out of order"));
                }
                self.weight += segment.weight;
                self.usage.add(&segment.records, segment.is_received);
                Arc::make_mut(&mut self.segments).push(segment);
            }
            INCOMING => self.buffer(CopiedSegment::read(reader, HashRange::FULL)?),
            _ => return Err(Malformed("an item of the ids has an unknown kind")),
        }
        Ok(())
    }
}

impl Segment {
    /// Takes the records from `base`, if it is given.
    fn read(reader: &mut Reader<'_>, base: Option<&Ids>) -> Result<Self, Malformed> {
        let (number, version) = (reader.varint_u32()?, reader.varint()?);
        let (expires_ms, weight) = (reader.varint()?, reader.varint_u32()?.into());
        let is_received = reader.varint()? != 0;
        let records = match base {
            None => Arc::new(Records::decode(reader.bytes()?.to_vec(), HashRange::FULL)?),
            Some(base) => {
                let mut below = base.segments.iter();
                let same = below.find(|it| (it.number, it.version) == (number, version));
                let same = same.ok_or(Malformed("a segment of ids is missing"))?;
                same.records.clone()
            }
        };
        Ok(Self {
            number,
            version,
            expires_ms,
            weight,
            is_received,
            hash_end: HASH_SPACE,
            records,
        })
    }
}
