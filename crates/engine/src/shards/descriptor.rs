//! Parses the descriptor prefix that marks a native shard, or a group that shards share.

use bytes::{Buf, Bytes};
use raft_kv_routing::HashRange;

/// First byte of a native shard's descriptor; no other descriptor starts with it. It is followed by
/// the initial range (0 and 0 for none), the length-prefixed keyspace name, and opaque host data.
pub(crate) const MARK: u8 = 1;

/// Like [`MARK`], for an ephemeral shard.
const EPHEMERAL_MARK: u8 = 2;

/// First byte of a shared group's descriptor, before opaque host data. Log entries add its shards.
const SHARED_MARK: u8 = 3;

/// First byte of the journal's descriptor for the snapshots of a shard in a shared group. The
/// group's id follows.
const SHARD_FILES_MARK: u8 = 4;

/// Whether the engine keeps the state that is stored under this descriptor.
pub(crate) fn is_native(descriptor: &[u8]) -> bool {
    matches!(
        descriptor.first(),
        Some(&(MARK | EPHEMERAL_MARK | SHARED_MARK | SHARD_FILES_MARK))
    )
}

pub(crate) fn is_shared(descriptor: &[u8]) -> bool {
    descriptor.first() == Some(&SHARED_MARK)
}

/// Whether a shared group can hold a shard with this descriptor.
pub(crate) fn is_shareable(descriptor: &[u8]) -> bool {
    !is_ephemeral(descriptor) && read(descriptor).is_some()
}

/// The descriptor under which the journal stores the snapshots of one of this group's shards.
pub(crate) fn shard_files_of(group: u32) -> Bytes {
    [&[SHARD_FILES_MARK][..], &group.to_le_bytes()]
        .concat()
        .into()
}

/// Whether the journal stores a group under this descriptor, and not just a shard's snapshots.
pub(crate) fn is_group(descriptor: &[u8]) -> bool {
    descriptor.first() != Some(&SHARD_FILES_MARK)
}

/// Whether a replica's data is lost when its process exits.
pub(crate) fn is_ephemeral(descriptor: &[u8]) -> bool {
    descriptor.first() == Some(&EPHEMERAL_MARK)
}

/// A native shard's keyspace name and initial range.
pub(super) fn read(mut descriptor: &[u8]) -> Option<(&str, Option<HashRange>)> {
    if !matches!(descriptor.first(), Some(&(MARK | EPHEMERAL_MARK))) {
        return None;
    }
    descriptor.advance(1);
    let start = descriptor.try_get_u32_le().ok()?;
    let end = descriptor.try_get_u32_le().ok()?;
    let length = usize::from(descriptor.try_get_u16_le().ok()?);
    let keyspace = str::from_utf8(descriptor.get(..length)?).ok()?;
    Some((keyspace, HashRange::new(start, end).ok()))
}
