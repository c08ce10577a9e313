//! Idempotency keys in entries and certificates.

use crate::encoding::{Malformed, Reader, TRUNCATED, put_varint};
use crate::limits::NUMBER_MAX;

/// Advances the shard's ID clock, and stores the idempotency keys of the preceding mutation. They
/// are accepted or refused together with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewIds<'a> {
    /// The leader's reading of the ID clock.
    pub clock_ms: u64,
    /// For each id, 8 big-endian bytes and its length-prefixed reply. May be empty.
    pub ids: &'a [u8],
}

/// A segment of ids as of a handoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandedOffSegment {
    /// Its number at the sender.
    pub number: u32,
    /// The version that the receiver must have.
    pub version: u64,
    /// The time for which the receiver must keep it.
    pub remaining_ms: u64,
}

impl<'a> NewIds<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.clock_ms);
        out.extend_from_slice(self.ids);
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            clock_ms: reader.varint()?,
            ids: reader.rest(),
        })
    }

    pub(super) fn check(&self) -> Result<(), Malformed> {
        if !(1..=NUMBER_MAX).contains(&self.clock_ms) {
            return Err(Malformed("the ID clock is out of range"));
        }
        let mut reader = Reader::new(self.ids);
        while !reader.is_empty() {
            read_id(&mut reader)?;
        }
        Ok(())
    }

    /// Each id with its reply.
    pub(crate) fn each(self) -> impl Iterator<Item = (u64, &'a [u8])> {
        let mut reader = Reader::new(self.ids);
        std::iter::from_fn(move || read_id(&mut reader).ok())
    }
}

/// Reads an id and its reply.
pub(crate) fn read_id<'a>(reader: &mut Reader<'a>) -> Result<(u64, &'a [u8]), Malformed> {
    let (id, rest) = reader.rest().split_first_chunk().ok_or(TRUNCATED)?;
    *reader = Reader::new(rest);
    Ok((u64::from_be_bytes(*id), reader.bytes()?))
}

impl HandedOffSegment {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.number.into());
        put_varint(out, self.version);
        put_varint(out, self.remaining_ms);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            number: reader.varint_u32()?,
            version: reader.varint()?,
            remaining_ms: reader.varint()?,
        })
    }
}
