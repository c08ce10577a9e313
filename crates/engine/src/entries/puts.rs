//! Reads puts from command records, and encodes them for the log, the host and their senders.
//! docs/internals/boundary.md has the layouts.

use bytes::{BufMut, Bytes, BytesMut};
use raft_kv_state::{Effect, Entry, EntryError, Put, Section, SessionMark, StampRange};

use crate::entries::entry_layout::{STORED_HEADER_BYTES, batches};
use crate::entries::frames::{RECORD_HEADER_BYTES, Record, Records, word};

const FLAGS_OFFSET: usize = 20;
const FLAG_STAMP: u32 = 1 << 26;
const FLAG_PUT: u32 = 1 << 27;

/// The host executes the puts of longer keys, so that the module's own limit applies to them.
const PUT_KEY_BYTES_MAX: usize = 1024;

/// The description of a put, which follows the argument and its padding.
const TRAILER_BYTES: usize = 16;
/// The bit of the trailer's first word that makes the put conditional.
const IF_ABSENT: u32 = 1 << 31;

/// Stands in place of an answer if the put's result is `true`.
const ACCEPTED: u8 = 0x7f;

/// A record's put and stamp. Returns `None` for any other command, for a long key, and for a retry,
/// because the engine may have refused the first attempt.
pub(crate) fn put_in<'a>(record: &Record<'a>) -> Option<(Put<'a>, u32)> {
    let flags = word(record.bytes, FLAGS_OFFSET) & 0xff00_0000;
    if flags & !FLAG_STAMP != FLAG_PUT || record.key.len() > PUT_KEY_BYTES_MAX {
        return None;
    }
    let rest = &record.bytes[RECORD_HEADER_BYTES + record.key.len()..];
    let (rest, stamp) = match flags & FLAG_STAMP {
        0 => (rest, 0),
        _ => (rest.split_last_chunk()).map(|(rest, stamp)| (rest, u32::from_le_bytes(*stamp)))?,
    };
    let (argument, trailer) = rest.split_last_chunk::<TRAILER_BYTES>()?;
    let start = (word(trailer, 0) & !IF_ABSENT) as usize;
    let put = Put {
        session: 0,
        request: record.request,
        key: record.key,
        if_absent: word(trailer, 0) & IF_ABSENT != 0,
        ttl_ms: u64::from(word(trailer, 8)) | u64::from(word(trailer, 12)) << 32,
        value: argument.get(start..)?.get(..word(trailer, 4) as usize)?,
    };
    put.check(1).ok().map(|()| (put, stamp))
}

/// The records of a stored command entry.
pub(crate) fn records_in(stored: &[u8]) -> impl Iterator<Item = Record<'_>> {
    batches(&stored[STORED_HEADER_BYTES..])
        .flat_map(|batch| Records::new(batch.records, batch.acknowledged).flatten())
}

/// What the leader's host needs to know about an entry of puts.
#[derive(Debug, Default)]
pub(crate) struct PutSummary {
    /// The entry's size.
    pub(crate) bytes: u32,
    /// The number of puts from the leader's own callers.
    pub(crate) local: u32,
    /// For each put: the key's hash, the key's length, the expiry time as `f64`, and the key.
    pub(crate) keys: Vec<u8>,
}

/// Encodes the puts of command entries, each with its session, as one stored log entry.
pub(crate) fn encode_puts<'a>(
    leader: u64,
    now_ms: u64,
    sources: impl Iterator<Item = (SessionMark, &'a [u8])> + Clone,
) -> Result<(Bytes, PutSummary), EntryError> {
    let name = |mark: &SessionMark| (mark.node, mark.incarnation);
    let mut sessions: Vec<SessionMark> = sources.clone().map(|(mark, _)| mark).collect();
    sessions.sort_unstable_by_key(|mark| (name(mark), u64::MAX - mark.acknowledged));
    sessions.dedup_by_key(|mark| name(mark));
    let unused = StampRange {
        lowest: u32::MAX,
        highest: 0,
    };
    let mut stamps = vec![unused; sessions.len()];
    let mut sections = vec![Section::Stamps(Vec::new())];
    let mut summary = PutSummary::default();
    for (mark, stored) in sources {
        let at = sessions.partition_point(|it| name(it) < name(&mark));
        for record in records_in(stored) {
            let Some((put, stamp)) = put_in(&record) else {
                continue;
            };
            stamps[at].lowest = stamps[at].lowest.min(stamp);
            stamps[at].highest = stamps[at].highest.max(stamp);
            let expires_ms = if put.ttl_ms == 0 {
                0
            } else {
                now_ms + put.ttl_ms
            };
            summary.local += u32::from(mark.node == leader);
            summary.keys.put_u32_le(record.claimed_hash().hash);
            summary.keys.put_u32_le(put.key.len() as u32);
            summary.keys.put_f64_le(expires_ms as f64);
            summary.keys.put_slice(put.key);
            let session = at as u32;
            sections.push(Section::Put(Put { session, ..put }));
        }
    }
    sections[0] = Section::Stamps(stamps);
    let entry = Entry {
        leader,
        now_ms,
        sessions,
        sections,
    };
    let entry = entry.encode()?;
    summary.bytes = entry.len() as u32;
    let mut stored = BytesMut::with_capacity(STORED_HEADER_BYTES + entry.len());
    stored.resize(STORED_HEADER_BYTES, 0);
    stored.extend_from_slice(&entry);
    Ok((stored.freeze(), summary))
}

/// Encodes the reply to a command entry's puts, and consumes one effect for each.
pub(crate) fn encode_answers<'a>(
    stored: &[u8],
    effects: &mut impl Iterator<Item = &'a Effect>,
) -> Bytes {
    let mut reply = Vec::with_capacity(256);
    for (record, effect) in records_in(stored).zip(effects) {
        reply.put_f64_le(record.request as f64);
        match effect {
            Effect::Refused(answers) => answers.iter().for_each(|it| it.put(&mut reply)),
            _ => reply.put_u8(ACCEPTED),
        }
    }
    reply.into()
}
