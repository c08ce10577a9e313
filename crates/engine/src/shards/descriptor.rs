//! What the beginning of a group's descriptor says: that the engine keeps its state, and whether that is
//! to last.

use bytes::Buf;
use raft_kv_routing::HashRange;

/// The first byte of a descriptor that says so; no host's own begins with it. Behind it stand start
/// and end of the first range, 0 and 0 for none, the length of the keyspace's name, the name, and then
/// what the host wants to know of the group.
pub(super) const MARK: u8 = 1;

/// The same of a group whose members have what they have until their processes end.
const PASSING_MARK: u8 = 2;

/// Whether the engine keeps the group's state.
pub(crate) fn is_kept(descriptor: &[u8]) -> bool {
    descriptor.first() == Some(&MARK) || passes(descriptor)
}

/// Whether what a member has ends with its process.
pub(crate) fn passes(descriptor: &[u8]) -> bool {
    descriptor.first() == Some(&PASSING_MARK)
}

/// The keyspace of a state that the engine keeps, and the first range.
pub(super) fn read(mut descriptor: &[u8]) -> Option<(&str, Option<HashRange>)> {
    if !is_kept(descriptor) {
        return None;
    }
    descriptor.advance(1);
    let start = descriptor.try_get_u32_le().ok()?;
    let end = descriptor.try_get_u32_le().ok()?;
    let length = usize::from(descriptor.try_get_u16_le().ok()?);
    let keyspace = str::from_utf8(descriptor.get(..length)?).ok()?;
    Some((keyspace, HashRange::new(start, end).ok()))
}
