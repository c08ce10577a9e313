//! Idempotency keys (*ids*), which deduplicate commands across restarts and nodes.
//!
//! Ids are appended to *segments*, and a segment expires as a whole. Only the last one changes, so
//! incremental snapshots and the catch-up passes of a transfer skip the others.
//!
//! Age is measured on the shard's *ID clock*, which leaders advance by the time that passes on their
//! monotonic clocks. A wall clock that jumps ahead therefore expires nothing. The latest
//! segments stay until the leader retires them, so that a quiet shard remembers ids for longer.

mod codec;
mod listing;
mod records;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;

use raft_kv_routing::HASH_SPACE;

use crate::entry::HandedOffSegment;

pub use listing::StoredIds;
pub(crate) use records::{IdRecord, Records};
pub(crate) use transfer::{COPY_TAG, CopiedSegment};

/// Ten minutes, and a margin for the time between a command's execution and its reply.
pub(crate) const ID_RETENTION_MS: u64 = 10 * 60_000 + 20_000;

/// The size of the latest segments that do not expire.
pub(crate) const RECENT_BYTES: u64 = if cfg!(test) { 4096 } else { 4 * 1024 * 1024 };

/// A segment takes ids for this long, so its oldest ones outlive the retention by as much.
const SEGMENT_OPEN_MS: u64 = 20_000;

/// A smaller segment takes ids for longer, or a quiet shard would have one for each id.
const SMALL_SEGMENT_BYTES: usize = RECENT_BYTES as usize / 16;

/// Transfers leave smaller segments still. Counting each as this size limits their number.
const SEGMENT_WEIGHT_MIN: u64 = RECENT_BYTES / 1024;

/// A segment takes ids up to this size. Smaller ones would slow lookups, and larger ones lengthen
/// the pause of a handoff, which copies the last segment.
pub(crate) const SEGMENT_BYTES: usize = if cfg!(test) { 1024 } else { 512 * 1024 };

/// The ids of a shard. Only age or a restore removes one; the leader refuses new ids if there are too
/// many. Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct Ids {
    /// The ID clock. It is 0 until the shard first uses it.
    clock_ms: u64,
    /// In ascending order of their numbers.
    segments: Arc<Vec<Segment>>,
    /// The number of the next segment.
    next_number: u32,
    /// The last segment takes ids until this time, or for longer while it is small. 0 if it is
    /// sealed.
    open_until_ms: u64,
    /// When the ids that 0.4.0 stored in sessions expire, or 0 if they have yet to be timed.
    sessions_expire_ms: u64,
    /// The segments of an incoming transfer, by their number at the sender.
    incoming: Arc<BTreeMap<u32, CopiedSegment>>,
    /// Derived from the segments, and not replicated.
    usage: IdUsage,
    /// The sum of the segments' weights.
    weight: u64,
    /// Whether a segment may still hold ids that have moved away. Not replicated.
    needs_trim: bool,
}

#[derive(Clone, Debug)]
struct Segment {
    number: u32,
    /// The shard's change counter after the last addition.
    version: u64,
    expires_ms: u64,
    /// Its size after that addition. Replicas trim at different times, but must expire alike.
    weight: u64,
    /// Whether it came from another shard.
    is_received: bool,
    /// Records from this key hash on have moved away, and only wait for [`Ids::trim`].
    hash_end: u32,
    records: Arc<Records>,
}

/// The number and size of a shard's idempotency keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdUsage {
    /// The number of ids.
    pub count: u64,
    /// Their approximate memory use.
    pub bytes: u64,
    /// The part of `bytes` that came from other shards.
    pub received_bytes: u64,
}

impl Ids {
    pub(crate) fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    pub(crate) fn usage(&self) -> IdUsage {
        self.usage
    }

    /// The reply stored for an id on a key with this hash.
    pub(crate) fn find(&self, hash: u32, id: u64) -> Option<&[u8]> {
        let reply = self.latest(hash, id)?.reply;
        (!reply.is_empty()).then_some(reply)
    }

    fn latest(&self, hash: u32, id: u64) -> Option<IdRecord<'_>> {
        let mut newest_first = self.segments.iter().rev().filter(|it| hash < it.hash_end);
        newest_first.find_map(|it| it.records.find(hash, id))
    }

    /// Stores a record, whose version must be above the change counter.
    pub(crate) fn insert(&mut self, record: IdRecord<'_>) {
        let version = record.version;
        let bytes_max = match self.open_until_ms {
            0 => 0,
            until_ms if self.clock_ms < until_ms => SEGMENT_BYTES,
            _ => SMALL_SEGMENT_BYTES,
        };
        let last = self.segments.last();
        if last.is_none_or(|last| last.records.length() >= bytes_max) {
            self.seal();
            self.push(version, 0, false, Arc::default());
            self.open_until_ms = self.clock_ms + SEGMENT_OPEN_MS;
            self.measure();
        }
        let segments = Arc::make_mut(&mut self.segments);
        let last = segments.last_mut().expect("a segment is open");
        let before = last.records.bytes();
        Arc::make_mut(&mut last.records).push(record);
        (last.version, last.expires_ms) = (version, self.clock_ms + ID_RETENTION_MS);
        let weight = weight_of(&last.records);
        self.weight += weight - std::mem::replace(&mut last.weight, weight);
        self.usage.count += 1;
        self.usage.bytes += last.records.bytes() - before;
    }

    /// The version of the latest addition.
    pub(crate) fn latest_version(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.version)
    }

    /// Advances the clock and drops expired segments. Those that were `handed_off` stay, because
    /// the receiver cannot open without them.
    pub(crate) fn advance(&mut self, clock_ms: u64, handed_off: &[HandedOffSegment]) {
        if clock_ms <= self.clock_ms {
            return;
        }
        self.clock_ms = clock_ms;
        if self.sessions_expire_ms == 0 {
            self.sessions_expire_ms = clock_ms + ID_RETENTION_MS;
        }
        let spared = handed_off.last().map(|it| it.number);
        let recent = self.first_recent();
        let is_kept = |it: &Segment| {
            it.expires_ms > clock_ms || it.number >= recent || Some(it.number) <= spared
        };
        if !self.segments.iter().all(is_kept) {
            Arc::make_mut(&mut self.segments).retain(is_kept);
            self.measure();
        }
    }

    /// Displaces all segments from the latest ones, by an empty one that weighs as much as those.
    /// `version` must be above the change counter.
    pub(crate) fn retire(&mut self, version: u64) {
        let is_spacer = |it: &Segment| it.weight == RECENT_BYTES && it.records.count() == 0;
        if self.segments.last().is_some_and(is_spacer) {
            return;
        }
        self.seal();
        self.push(version, 0, false, Arc::default());
        if let Some(spacer) = Arc::make_mut(&mut self.segments).last_mut() {
            spacer.weight = RECENT_BYTES;
        }
        self.measure();
    }

    /// The number from which segments stay at any age.
    fn first_recent(&self) -> u32 {
        let mut weight = 0;
        let first = self.segments.iter().rev().find(|it| {
            weight += it.weight;
            weight >= RECENT_BYTES
        });
        first.map_or(0, |it| it.number)
    }

    /// Whether any segment is waiting to expire.
    pub(crate) fn has_excess(&self) -> bool {
        let oldest = self.segments.first();
        oldest.is_some_and(|oldest| self.weight - oldest.weight >= RECENT_BYTES)
    }

    /// Whether enough ids have followed those that 0.4.0 stored in sessions.
    pub(crate) fn has_displaced_sessions(&self) -> bool {
        self.weight >= RECENT_BYTES
    }

    /// Whether the ids that 0.4.0 stored in sessions are old enough to be dropped.
    pub(crate) fn have_sessions_expired(&self) -> bool {
        (1..=self.clock_ms).contains(&self.sessions_expire_ms)
    }

    /// Records that ids may have been added to sessions. They are timed from the next reading.
    pub(crate) fn renew_sessions(&mut self) {
        self.sessions_expire_ms = 0;
    }

    /// Makes further ids go into a new segment.
    pub(crate) fn seal(&mut self) {
        if std::mem::take(&mut self.open_until_ms) != 0
            && let Some(last) = Arc::make_mut(&mut self.segments).last_mut()
        {
            Arc::make_mut(&mut last.records).shrink();
            self.measure();
        }
    }

    fn push(&mut self, version: u64, expires_ms: u64, is_received: bool, records: Arc<Records>) {
        Arc::make_mut(&mut self.segments).push(Segment {
            number: self.next_number,
            version,
            expires_ms,
            weight: weight_of(&records),
            is_received,
            hash_end: HASH_SPACE,
            records,
        });
        self.next_number += 1;
    }

    fn measure(&mut self) {
        self.usage = IdUsage::default();
        self.weight = self.segments.iter().map(|it| it.weight).sum();
        for segment in self.segments.iter() {
            self.usage.add(&segment.records, segment.is_received);
        }
        for copied in self.incoming.values() {
            self.usage.add(&copied.records, true);
        }
    }
}

fn weight_of(records: &Records) -> u64 {
    SEGMENT_WEIGHT_MIN.max(records.length() as u64)
}

impl IdUsage {
    fn add(&mut self, records: &Records, is_received: bool) {
        self.count += records.count();
        self.bytes += records.bytes();
        self.received_bytes += u64::from(is_received) * records.bytes();
    }
}
