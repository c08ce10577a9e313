//! Puts: writes that every replica evaluates itself, without application code.

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::limits::NUMBER_MAX;

use super::mutation::{check_key, check_request, check_session};

/// The section kind.
pub(super) const PUT: u64 = 65;

/// Replaces or deletes a key's value, whatever its version. Its result is `false` if it is
/// [`if_absent`](Self::if_absent) and the key exists, or if it deletes a missing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Put<'a> {
    /// Index into the entry's sessions.
    pub session: u32,
    /// The request number, which increases within a session.
    pub request: u64,
    /// The encoded key.
    pub key: &'a [u8],
    /// Whether an existing key is left unchanged.
    pub if_absent: bool,
    /// Milliseconds from the shard's time until the value expires, or 0 for never.
    pub ttl_ms: u64,
    /// The encoded value. Empty to delete the key.
    pub value: &'a [u8],
}

impl<'a> Put<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.key);
        put_varint(out, self.session.into());
        put_varint(out, self.request);
        put_varint(out, self.if_absent.into());
        put_varint(out, self.ttl_ms);
        out.extend_from_slice(self.value);
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            key: reader.bytes()?,
            session: reader.varint_u32()?,
            request: reader.varint()?,
            if_absent: match reader.varint()? {
                0 => false,
                1 => true,
                _ => return Err(Malformed("a put has an unknown condition")),
            },
            ttl_ms: reader.varint()?,
            value: reader.rest(),
        })
    }

    /// Validates the put for an entry that lists `sessions` sessions.
    pub fn check(&self, sessions: usize) -> Result<(), Malformed> {
        check_key(self.key)?;
        check_request(self.request)?;
        if self.ttl_ms > NUMBER_MAX {
            return Err(Malformed("a put's TTL is too long"));
        }
        check_session(self.session, sessions)
    }
}
