//! Entry sections for transactions. `docs/internals/transactions.md` describes the protocol.

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};

use super::{
    Change, Entry, EntryError, Mutation, Origin, Section, SessionMark, Validator, check_request,
};

/// One step of a transaction's attempt on one shard. Duplicate and late steps are harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionStep<'a> {
    /// Identifies the attempt. It is a request of its coordinator's session.
    pub attempt: Origin,
    /// The step's operation.
    pub action: Action<'a>,
}

/// The operation of a [`TransactionStep`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<'a> {
    /// Participant: locks keys and stages their changes in an intent.
    Prepare {
        /// Tells a later leader where to recover the intent. Opaque to this crate.
        home: &'a [u8],
        /// The keys to lock.
        writes: Writes<'a>,
    },
    /// Home shard: commits or refuses the attempt.
    Decide(Decision<'a>),
    /// Applies one shard's part of an attempt whose parts are all in one log entry. The leader has
    /// decided it, so no session refuses it. Only the home shard's part has a result.
    Joint(Decision<'a>),
    /// Home shard: reports whether the attempt has committed, and otherwise prevents that.
    Recover {
        /// The hash of the home key.
        hash: u32,
        /// The attempt's stamp.
        stamp: u32,
    },
    /// Participant: removes an intent, and applies its changes if the attempt has committed.
    Resolve {
        /// The hash of one of the intent's keys.
        hash: u32,
        /// The log index of the intent's prepare. An abort may pass 0 for any.
        position: u64,
        /// Whether the attempt has committed.
        is_committed: bool,
    },
    /// Home shard: drops the commit record, after all intents were resolved.
    Forget,
}

/// The content of [`Action::Decide`] and [`Action::Joint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// The hash of the home key, with which the outcome moves.
    pub hash: u32,
    /// The attempt's stamp for the eviction fence.
    pub stamp: u32,
    /// The coordinator's lowest unsettled request.
    pub acknowledged: u64,
    /// The result to retain for duplicates.
    pub result: &'a [u8],
    /// The intents on other shards, for the commit record. Opaque to this crate.
    pub participants: &'a [u8],
    /// The home shard's keys. Empty if the leader refuses the attempt.
    pub writes: Writes<'a>,
}

/// The keys of an attempt on one shard, as encoded mutation and hook sections. A mutation that
/// keeps its key stands for a read. A mutation's command only supplies the result for its hook
/// event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writes<'a>(pub &'a [u8]);

/// A mutation, with its hook event's argument if it has one.
pub(crate) type Write<'a> = (Mutation<'a>, Option<&'a [u8]>);

pub(super) const PREPARE: u64 = 41;
pub(super) const DECIDE: u64 = 43;
pub(super) const RECOVER: u64 = 45;
pub(super) const RESOLVE: u64 = 47;
pub(super) const FORGET: u64 = 49;
pub(super) const JOINT: u64 = 51;

impl<'a> Writes<'a> {
    /// Decodes and validates the mutations.
    pub(crate) fn decode(self) -> Result<Vec<Write<'a>>, Malformed> {
        let mut writes: Vec<Write<'a>> = Vec::new();
        let read =
            Entry::read_sections(Validator::nested(), Reader::new(self.0), |section| {
                match (section, writes.last_mut()) {
                    (Section::Mutation(mutation), _) => writes.push((mutation, None)),
                    (Section::Hook { argument }, Some((_, hook))) => *hook = Some(argument),
                    _ => {}
                }
            });
        match read {
            Ok(()) if writes.iter().all(|(it, _)| it.change != Change::Expire) => Ok(writes),
            Err(EntryError::Malformed(malformed)) => Err(malformed),
            _ => Err(Malformed("a transaction cannot expire a key")),
        }
    }

    /// Decodes mutations that were validated with their entry or snapshot.
    pub(crate) fn validated(self) -> Vec<Write<'a>> {
        self.decode().unwrap_or_default()
    }
}

impl Origin {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_varint(out, self.node);
        put_varint(out, self.incarnation.into());
        put_varint(out, self.request);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mark = SessionMark::read(reader)?;
        Ok(mark.origin(mark.acknowledged))
    }
}

impl<'a> Decision<'a> {
    fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.hash.into());
        put_varint(out, self.stamp.into());
        put_varint(out, self.acknowledged);
        put_bytes(out, self.result);
        put_bytes(out, self.participants);
        out.extend_from_slice(self.writes.0);
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            hash: reader.varint_u32()?,
            stamp: reader.varint_u32()?,
            acknowledged: reader.varint()?,
            result: reader.bytes()?,
            participants: reader.bytes()?,
            writes: Writes(reader.rest()),
        })
    }
}

impl<'a> TransactionStep<'a> {
    /// The keys that the step itself lists.
    pub(crate) fn writes(&self) -> Writes<'a> {
        match self.action {
            Action::Prepare { writes, .. }
            | Action::Decide(Decision { writes, .. })
            | Action::Joint(Decision { writes, .. }) => writes,
            Action::Recover { .. } | Action::Resolve { .. } | Action::Forget => Writes(&[]),
        }
    }

    /// Appends the content and returns the section kind.
    pub(super) fn put(&self, out: &mut Vec<u8>) -> u64 {
        self.attempt.put(out);
        match self.action {
            Action::Prepare { home, writes } => {
                put_bytes(out, home);
                out.extend_from_slice(writes.0);
                PREPARE
            }
            Action::Decide(decision) => {
                decision.put(out);
                DECIDE
            }
            Action::Joint(decision) => {
                decision.put(out);
                JOINT
            }
            Action::Recover { hash, stamp } => {
                put_varint(out, hash.into());
                put_varint(out, stamp.into());
                RECOVER
            }
            Action::Resolve {
                hash,
                position,
                is_committed,
            } => {
                put_varint(out, hash.into());
                put_varint(out, position);
                put_varint(out, is_committed.into());
                RESOLVE
            }
            Action::Forget => FORGET,
        }
    }

    /// Decodes a section whose kind the caller has identified as a transaction step.
    pub(super) fn read(kind: u64, reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let attempt = Origin::read(reader)?;
        let action = match kind {
            PREPARE => Action::Prepare {
                home: reader.bytes()?,
                writes: Writes(reader.rest()),
            },
            DECIDE => Action::Decide(Decision::read(reader)?),
            JOINT => Action::Joint(Decision::read(reader)?),
            RECOVER => Action::Recover {
                hash: reader.varint_u32()?,
                stamp: reader.varint_u32()?,
            },
            RESOLVE => Action::Resolve {
                hash: reader.varint_u32()?,
                position: reader.varint()?,
                is_committed: reader.varint()? != 0,
            },
            _ => Action::Forget,
        };
        Ok(Self { attempt, action })
    }

    pub(super) fn check(&self) -> Result<(), Malformed> {
        check_request(self.attempt.request)?;
        self.writes().decode().map(drop)
    }
}
