//! Idempotency keys in entries and certificates.

use crate::encoding::{Malformed, Reader, TRUNCATED, put_varint};
use crate::limits::NUMBER_MAX;

use super::check_key;

/// Advances the shard's ID clock, and stores the idempotency keys of the preceding mutation. They
/// are accepted or refused together with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewIds<'a> {
    /// The leader's reading of the ID clock.
    pub clock_ms: u64,
    /// For each id, 8 big-endian bytes and its length-prefixed reply. May be empty.
    pub ids: &'a [u8],
}

/// Idempotency keys that a restore adds or forgets. Those on keys of other shards are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredIds<'a> {
    /// The leader's reading of the ID clock.
    pub clock_ms: u64,
    /// For each id, its length-prefixed key, then as in [`NewIds`]. An empty reply forgets the id.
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
        check_clock(self.clock_ms)?;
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

impl<'a> RestoredIds<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.clock_ms);
        out.extend_from_slice(self.ids);
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let NewIds { clock_ms, ids } = NewIds::read(reader)?;
        Ok(Self { clock_ms, ids })
    }

    pub(super) fn check(&self) -> Result<(), Malformed> {
        check_clock(self.clock_ms)?;
        let mut reader = Reader::new(self.ids);
        while !reader.is_empty() {
            check_key(reader.bytes()?)?;
            read_id(&mut reader)?;
        }
        Ok(())
    }

    /// Each key with its id and reply.
    pub(crate) fn each(self) -> impl Iterator<Item = (&'a [u8], (u64, &'a [u8]))> {
        let mut reader = Reader::new(self.ids);
        std::iter::from_fn(move || Some((reader.bytes().ok()?, read_id(&mut reader).ok()?)))
    }
}

pub(super) fn check_clock(clock_ms: u64) -> Result<(), Malformed> {
    match clock_ms {
        1..=NUMBER_MAX => Ok(()),
        _ => Err(Malformed("the ID clock is out of range")),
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
