//! Entry sections for range transfers: the steps, the handoff certificate, and commands whose key
//! is in transit.

use std::sync::Arc;

use raft_kv_routing::HashRange;

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::limits::NUMBER_MAX;
use crate::tally::Tally;

use super::{Fence, HandedOffSegment, Origin, Outcome, SessionMark};

/// A command that the leader could not execute because the shard does not own its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call<'a> {
    /// Index into the entry's sessions.
    pub session: u32,
    /// The request number.
    pub request: u64,
    /// The encoded key.
    pub key: &'a [u8],
    /// The encoded argument.
    pub argument: &'a [u8],
}

/// A move of a hash range between two shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Identifies the transfer. A shard's later transfers have higher numbers.
    pub number: u64,
    /// The range that moves.
    pub range: HashRange,
    /// The group of the other shard.
    pub peer: u32,
}

/// A step of a transfer. Duplicate and late steps are harmless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// Receiver: starts buffering the range.
    Expect(Transfer),
    /// Sender: starts recording tombstones for the range.
    Begin(Transfer),
    /// Like `Begin`, with a limit on tombstones that grows with the shard.
    BeginLarge(Transfer),
    /// Receiver: adds copied keys to the buffer.
    Install {
        /// Number of the transfer.
        transfer: u64,
        /// Encoded records from the sender's `Shard::copy`.
        keys: &'a [u8],
    },
    /// Sender: gives up ownership of the range.
    HandOff {
        /// Number of the transfer.
        transfer: u64,
    },
    /// Receiver: takes ownership of the range.
    Open {
        /// Number of the transfer.
        transfer: u64,
        /// The sender's handoff certificate.
        certificate: Arc<Certificate>,
    },
    /// Like `Open`, for a legacy sender, which computes its tally differently.
    Adopt {
        /// Number of the transfer.
        transfer: u64,
        /// The sender's handoff certificate.
        certificate: Arc<Certificate>,
    },
    /// Sender: drops the keys that it handed off.
    Finish {
        /// Number of the transfer.
        transfer: u64,
    },
    /// Sender first, then receiver: aborts the transfer.
    Abort {
        /// Number of the transfer.
        transfer: u64,
    },
}

/// Describes a range at handoff. The receiver opens the range only if its buffer matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// Count, size and checksum of the range's keys.
    pub tally: Tally,
    /// The sender's change counter, an upper bound on the versions in the range.
    pub changes: u64,
    /// Index of the handoff in the sender's log.
    pub index: u64,
    /// Each session's watermark and last-seen time in Unix milliseconds.
    pub sessions: Vec<(SessionMark, u64)>,
    /// The sender's retained requests on keys in the range.
    pub results: Vec<RetainedRequest>,
    /// The range's pending hook events, encoded.
    pub hooks: Vec<u8>,
    /// The sender's eviction fence, if it is enabled.
    pub fence: Option<Fence>,
    /// The sender's segments of idempotency keys. There are none without a fence.
    pub ids: Vec<HandedOffSegment>,
}

/// Deduplication state of one request, which moves with its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedRequest {
    /// The request.
    pub origin: Origin,
    /// Hash of its key.
    pub hash: u32,
    /// The outcome, or `None` if the request is awaiting retry.
    pub outcome: Option<Outcome<Arc<[u8]>>>,
}

pub(super) const CALL: u64 = 15;
const EXPECT: u64 = 17;
const BEGIN: u64 = 19;
const INSTALL: u64 = 21;
const HAND_OFF: u64 = 23;
const OPEN: u64 = 25;
const FINISH: u64 = 27;
const ABORT: u64 = 29;
const ADOPT: u64 = 35;

/// Follows the transfer in [`Step::BeginLarge`].
const LARGE: u64 = 1;

impl<'a> Call<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.session.into());
        put_varint(out, self.request);
        put_bytes(out, self.key);
        put_bytes(out, self.argument);
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            session: reader.varint_u32()?,
            request: reader.varint()?,
            key: reader.bytes()?,
            argument: reader.bytes()?,
        })
    }
}

impl Transfer {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.number);
        put_range(out, Some(self.range));
        put_varint(out, self.peer.into());
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let number = reader.varint()?;
        let range = read_range(reader)?.ok_or(Malformed("a transfer has an empty range"))?;
        Ok(Self {
            number,
            range,
            peer: reader.varint_u32()?,
        })
    }
}

/// Appends a range. `None` is encoded as `0..0`.
pub(crate) fn put_range(out: &mut Vec<u8>, range: Option<HashRange>) {
    put_varint(out, range.map_or(0, |range| range.start()).into());
    put_varint(out, range.map_or(0, |range| range.end()).into());
}

pub(crate) fn read_range(reader: &mut Reader<'_>) -> Result<Option<HashRange>, Malformed> {
    match (reader.varint_u32()?, reader.varint_u32()?) {
        (0, 0) => Ok(None),
        (start, end) => match HashRange::new(start, end) {
            Ok(range) => Ok(Some(range)),
            Err(_) => Err(Malformed("a hash range is invalid")),
        },
    }
}

impl<'a> Step<'a> {
    /// Appends the content and returns the section kind.
    pub(super) fn put(&self, out: &mut Vec<u8>) -> u64 {
        match self {
            Self::Expect(transfer) => {
                transfer.put(out);
                return EXPECT;
            }
            Self::Begin(transfer) => {
                transfer.put(out);
                return BEGIN;
            }
            Self::BeginLarge(transfer) => {
                transfer.put(out);
                put_varint(out, LARGE);
                return BEGIN;
            }
            _ => put_varint(out, self.transfer()),
        }
        match self {
            Self::Install { keys, .. } => {
                put_bytes(out, keys);
                INSTALL
            }
            Self::Open { certificate, .. } => {
                certificate.put(out);
                OPEN
            }
            Self::Adopt { certificate, .. } => {
                certificate.put(out);
                ADOPT
            }
            Self::HandOff { .. } => HAND_OFF,
            Self::Finish { .. } => FINISH,
            _ => ABORT,
        }
    }

    /// Returns `None` if `kind` is not a transfer step.
    pub(super) fn read(kind: u64, reader: &mut Reader<'a>) -> Result<Option<Self>, Malformed> {
        let is_step = (EXPECT..=ABORT).contains(&kind) || kind == ADOPT;
        if !is_step || kind.is_multiple_of(2) {
            return Ok(None);
        }
        if kind <= BEGIN {
            let transfer = Transfer::read(reader)?;
            return Ok(Some(match kind {
                EXPECT => Self::Expect(transfer),
                _ if reader.is_empty() => Self::Begin(transfer),
                _ if reader.varint()? == LARGE => Self::BeginLarge(transfer),
                _ => return Err(Malformed("a transfer has an unknown mode")),
            }));
        }
        let transfer = reader.varint()?;
        Ok(Some(match kind {
            INSTALL => Self::Install {
                transfer,
                keys: reader.bytes()?,
            },
            HAND_OFF => Self::HandOff { transfer },
            OPEN => {
                let mut certificate = Certificate::read(reader, true)?;
                if !reader.is_empty() {
                    certificate.read_ids(reader)?;
                }
                Self::Open {
                    transfer,
                    certificate: Arc::new(certificate),
                }
            }
            ADOPT => Self::Adopt {
                transfer,
                certificate: Arc::new(Certificate::read(reader, false)?),
            },
            FINISH => Self::Finish { transfer },
            _ => Self::Abort { transfer },
        }))
    }

    /// Number of the step's transfer.
    #[must_use]
    pub fn transfer(&self) -> u64 {
        match *self {
            Self::Expect(it) | Self::Begin(it) | Self::BeginLarge(it) => it.number,
            Self::Install { transfer, .. }
            | Self::HandOff { transfer }
            | Self::Open { transfer, .. }
            | Self::Adopt { transfer, .. }
            | Self::Finish { transfer }
            | Self::Abort { transfer } => transfer,
        }
    }

    pub(super) fn check(&self) -> Result<(), Malformed> {
        match self {
            _ if !(1..=NUMBER_MAX).contains(&self.transfer()) => {
                Err(Malformed("a transfer number is out of range"))
            }
            Self::Open { certificate, .. } | Self::Adopt { certificate, .. } => certificate.check(),
            _ => Ok(()),
        }
    }
}

impl Certificate {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.tally.put(out);
        put_varint(out, self.changes);
        put_varint(out, self.index);
        put_varint(out, self.sessions.len() as u64);
        for (mark, last_seen_ms) in &self.sessions {
            mark.put(out);
            put_varint(out, *last_seen_ms);
        }
        put_varint(out, self.results.len() as u64);
        for RetainedRequest {
            origin,
            hash,
            outcome,
        } in &self.results
        {
            let Origin {
                node,
                incarnation,
                request,
            } = *origin;
            SessionMark {
                node,
                incarnation,
                acknowledged: request,
            }
            .put(out);
            put_varint(out, u64::from(*hash) * 2 + u64::from(outcome.is_some()));
            if let Some(outcome) = outcome {
                outcome.put(out);
            }
        }
        put_bytes(out, &self.hooks);
        if let Some(fence) = &self.fence {
            fence.put(out);
        }
        if !self.ids.is_empty() {
            put_varint(out, self.ids.len() as u64);
            self.ids.iter().for_each(|segment| segment.put(out));
        }
    }

    /// Reads the segments that follow the fence.
    pub(crate) fn read_ids(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        for _ in 0..reader.varint()? {
            self.ids.push(HandedOffSegment::read(reader)?);
        }
        match self.ids.is_empty() {
            true => Err(Malformed("a certificate has an empty list of segments")),
            false => Ok(()),
        }
    }

    /// With `may_have_fence`, any input after the hook events starts with a fence.
    pub(crate) fn read(reader: &mut Reader<'_>, may_have_fence: bool) -> Result<Self, Malformed> {
        let tally = Tally::read(reader)?;
        let changes = reader.varint()?;
        let index = reader.varint()?;
        let mut sessions = Vec::new();
        for _ in 0..reader.varint()? {
            sessions.push((SessionMark::read(reader)?, reader.varint()?));
        }
        let mut results = Vec::new();
        for _ in 0..reader.varint()? {
            let SessionMark {
                node,
                incarnation,
                acknowledged: request,
            } = SessionMark::read(reader)?;
            let number = reader.varint()?;
            let hash = u32::try_from(number / 2).map_err(|_| Malformed("a hash is too high"))?;
            let outcome = match number % 2 {
                0 => None,
                _ => Some(Outcome::read(reader)?.map(Arc::from)),
            };
            results.push(RetainedRequest {
                origin: Origin {
                    node,
                    incarnation,
                    request,
                },
                hash,
                outcome,
            });
        }
        let hooks = reader.bytes()?.to_vec();
        let fence = (may_have_fence && !reader.is_empty())
            .then(|| Fence::read(reader, sessions.len()))
            .transpose()?;
        let certificate = Self {
            tally,
            changes,
            index,
            sessions,
            results,
            hooks,
            fence,
            ids: Vec::new(),
        };
        certificate.check()?;
        Ok(certificate)
    }

    fn check(&self) -> Result<(), Malformed> {
        let is_high = self
            .results
            .iter()
            .any(|result| result.origin.request > NUMBER_MAX);
        if is_high || self.changes > NUMBER_MAX {
            return Err(Malformed("a certificate has a number that is too high"));
        }
        Ok(())
    }
}
