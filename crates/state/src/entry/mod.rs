//! The format of a shard's log entries. `docs/internals/formats.md` has the byte layout.

mod chunk_patch;
mod commands;
mod ids;
mod indexes;
mod mutation;
mod outcome;
mod put;
mod stamps;
mod step;
mod transaction;

pub use chunk_patch::{ChunkPatch, put_chunk};
pub use commands::Commands;
pub(crate) use ids::read_id;
pub use ids::{HandedOffSegment, NewIds, RestoredIds};
pub use indexes::{IndexDefinition, IndexSet};
pub use mutation::{CHAINED_BASE, Change, Command, Mutation};
pub(crate) use mutation::{check_key, check_request};
pub use outcome::Outcome;
pub use put::Put;
pub use stamps::{EvictionMarks, Fence, SessionFence, StampRange};
pub use step::{Call, Certificate, RetainedRequest, Step, Transfer};
pub(crate) use step::{put_range, read_range};
pub(crate) use transaction::Write;
pub use transaction::{Action, Decision, TransactionStep, Writes};

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::limits::SESSIONS_MAX;
#[cfg(test)]
pub(crate) use mutation::KEY_BYTES_MAX;

/// The first byte of every entry. Format 1 is used for commands that have not been executed.
pub const ENTRY_FORMAT: u8 = 2;

/// The reason why an entry cannot be encoded, decoded or applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The entry has an unsupported format.
    #[error("the entry has format {found}; this release reads format {ENTRY_FORMAT}")]
    Format {
        /// The entry's format byte.
        found: u8,
    },
    /// The entry has a mandatory section from a later release.
    #[error(
        "the entry has a mandatory section of kind {kind} that this release does not know; \
         a later release of raft-kv can apply it"
    )]
    Unknown {
        /// The kind of the section.
        kind: u64,
    },
    /// Evicted keys could not be read, so the state is unusable.
    #[error("evicted keys cannot be read from the shard's last snapshot")]
    Unreadable,
    /// The entry violates its format.
    #[error("the entry is malformed: {0}")]
    Malformed(#[from] Malformed),
}

/// A log entry: a header, followed by sections that hold the results of commands the leader ran.
///
/// Unknown sections of an even kind are skipped. Odd kinds are mandatory: a replica that does not
/// know one must stop, or its state would diverge. An entry is fully decoded before any part of it
/// is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Node id of the leader that wrote the entry.
    pub leader: u64,
    /// The leader's clock, in Unix milliseconds.
    pub now_ms: u64,
    /// The sessions of the entry's commands, and any others that the leader has heard from. Sorted
    /// by node and incarnation, without duplicates.
    pub sessions: Vec<SessionMark>,
    /// The sections, in apply order.
    pub sections: Vec<Section<'a>>,
}

/// Identifies a request across retries, leaders and shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// Node id of the sender.
    pub node: u64,
    /// Increases each time the sender opens its data directory.
    pub incarnation: u32,
    /// The request number, which increases within a session.
    pub request: u64,
}

/// A session's acknowledgement watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionMark {
    /// Node id of the sender.
    pub node: u64,
    /// Increases each time the sender opens its data directory.
    pub incarnation: u32,
    /// The sender has received or abandoned the results of all requests below this number.
    pub acknowledged: u64,
}

/// One operation within an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Section<'a> {
    /// The effect of a batch of commands on one key.
    Mutation(Mutation<'a>),
    /// A write that the replicas evaluate themselves.
    Put(Put<'a>),
    /// A command that has not been executed.
    Call(Call<'a>),
    /// A step of a range transfer.
    Step(Step<'a>),
    /// A step of a transaction.
    Transaction(TransactionStep<'a>),
    /// Asks every replica for the checksum of its state after this entry.
    Check,
    /// Creates the ordered index if necessary, and adds the next batch of existing keys to it.
    IndexKeys,
    /// Sets the declared indexes, unless the shard has a later version of them, and adds the next
    /// batch of existing keys to the incomplete ones.
    Indexes(IndexSet),
    /// Queues a hook event for the preceding mutation, which has at most one command.
    Hook {
        /// The command's encoded argument.
        argument: &'a [u8],
    },
    /// A reading of the ID clock, and the idempotency keys of the preceding mutation.
    Ids(NewIds<'a>),
    /// A reading of the ID clock, and the idempotency keys that a restore adds or forgets.
    RestoredIds(RestoredIds<'a>),
    /// Makes all stored idempotency keys expire by age, even the latest ones.
    RetireIds {
        /// The leader's reading of the ID clock.
        clock_ms: u64,
    },
    /// Records that hook events were delivered.
    HookDelivered {
        /// The last log index whose events were delivered.
        index: u64,
    },
    /// The stamps of each of the entry's sessions. It counts only as the entry's first section, and
    /// enables the shard's eviction fence.
    Stamps(Vec<StampRange>),
    /// A slice of an entry that is too large to replicate whole. It is its entry's only section.
    Fragment {
        /// Position of the slice in the large entry.
        offset: u64,
        /// Length of the large entry.
        total: u64,
        /// The slice.
        bytes: &'a [u8],
    },
}

/// Size of a typical small section, used to preallocate the section list.
const SECTION_BYTES: usize = 24;
const PREALLOCATED_SECTIONS_MAX: usize = 512;

/// Even, and therefore skippable, because `Section::Check` changes no state.
const CHECK: u64 = 2;
const HOOK: u64 = 31;
const HOOK_DELIVERED: u64 = 33;
const FRAGMENT: u64 = 37;
const STAMPS: u64 = 39;
const INDEX_KEYS: u64 = 61;
const IDS: u64 = 63;
const INDEXES: u64 = 71;
const RESTORED_IDS: u64 = 73;
const RETIRE_IDS: u64 = 75;

impl<'a> Entry<'a> {
    /// Encodes the entry. Validates it as `decode` does, so that invalid entries never reach a log.
    pub fn encode(&self) -> Result<Vec<u8>, EntryError> {
        let mut validator = Validator::new(&self.sessions)?;
        self.sections
            .iter()
            .try_for_each(|it| validator.section(it))?;
        let mut out = vec![ENTRY_FORMAT];
        put_varint(&mut out, self.leader);
        put_varint(&mut out, self.now_ms);
        put_varint(&mut out, self.sessions.len() as u64);
        for mark in &self.sessions {
            mark.put(&mut out);
        }
        let mut content = Vec::new();
        for section in &self.sections {
            section.append_to(&mut out, &mut content);
        }
        Ok(out)
    }

    /// Decodes an entry, borrowing keys, values and results from `bytes`.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, EntryError> {
        let (mut entry, reader) = Self::read_header(bytes)?;
        let expected = reader.remaining().div_ceil(SECTION_BYTES);
        let mut sections = Vec::with_capacity(expected.min(PREALLOCATED_SECTIONS_MAX));
        let validator = Validator::new(&entry.sessions)?;
        Self::read_sections(validator, reader, |section| sections.push(section))?;
        entry.sections = sections;
        Ok(entry)
    }

    /// Validates an encoded entry without collecting its sections.
    pub fn verify(bytes: &'a [u8]) -> Result<(), EntryError> {
        let (entry, reader) = Self::read_header(bytes)?;
        Self::read_sections(Validator::new(&entry.sessions)?, reader, drop)
    }

    /// Whether an encoded entry has a [`Section::IndexKeys`] or a [`Section::Indexes`].
    #[must_use]
    pub fn indexes_keys(bytes: &'a [u8]) -> bool {
        Self::raw_sections(bytes).any(|(kind, _)| kind == INDEX_KEYS || kind == INDEXES)
    }

    /// Whether an encoded entry has a [`Section::Put`].
    #[must_use]
    pub fn has_puts(bytes: &'a [u8]) -> bool {
        Self::raw_sections(bytes).any(|(kind, _)| kind == put::PUT)
    }

    /// The kind and content of each section, as far as the entry can be read.
    fn raw_sections(bytes: &'a [u8]) -> impl Iterator<Item = (u64, &'a [u8])> {
        let mut reader = Self::read_header(bytes).map_or(Reader::new(&[]), |(_, reader)| reader);
        std::iter::from_fn(move || Some((reader.varint().ok()?, reader.bytes().ok()?)))
    }

    /// Passes each key that an encoded entry may change or lock to `take`. Returns `false` if the entry may
    /// also change other keys or the owned range, or cannot be read.
    pub fn changed_keys(bytes: &'a [u8], mut take: impl FnMut(&'a [u8])) -> bool {
        let Ok((_, mut reader)) = Self::read_header(bytes) else {
            return false;
        };
        while !reader.is_empty() {
            let (Ok(kind), Ok(content)) = (reader.varint(), reader.bytes()) else {
                return false;
            };
            match kind {
                mutation::SET
                | mutation::DELETE
                | mutation::EXPIRE
                | mutation::PATCH
                | put::PUT => {
                    let Ok(key) = Reader::new(content).bytes() else {
                        return false;
                    };
                    take(key);
                }
                transaction::PREPARE | transaction::DECIDE | transaction::JOINT => {
                    let step = TransactionStep::read(kind, &mut Reader::new(content));
                    let Ok(writes) = step.and_then(|step| step.writes().decode()) else {
                        return false;
                    };
                    let changes = writes.iter().filter(|(it, _)| it.change != Change::Keep);
                    changes.for_each(|(mutation, _)| take(mutation.key));
                }
                // A resolve changes only locked keys, which no replica serves.
                transaction::RESOLVE | transaction::RECOVER | transaction::FORGET => {}
                mutation::KEEP | step::CALL | CHECK | HOOK | HOOK_DELIVERED | STAMPS => {}
                INDEX_KEYS | INDEXES | IDS | RESTORED_IDS | RETIRE_IDS => {}
                _ => return false,
            }
        }
        true
    }

    /// Returns the entry without its sections, and a reader positioned at the first section.
    fn read_header(bytes: &'a [u8]) -> Result<(Self, Reader<'a>), EntryError> {
        let (&format, rest) = bytes.split_first().ok_or(Malformed("it is empty"))?;
        if format != ENTRY_FORMAT {
            return Err(EntryError::Format { found: format });
        }
        let mut reader = Reader::new(rest);
        let leader = reader.varint()?;
        let now_ms = reader.varint()?;
        let mut sessions = Vec::new();
        for _ in 0..reader.varint()? {
            sessions.push(SessionMark::read(&mut reader)?);
        }
        let entry = Self {
            leader,
            now_ms,
            sessions,
            sections: Vec::new(),
        };
        Ok((entry, reader))
    }

    /// Validates each known section and passes it to `take`.
    fn read_sections(
        mut validator: Validator<'a>,
        mut reader: Reader<'a>,
        mut take: impl FnMut(Section<'a>),
    ) -> Result<(), EntryError> {
        while !reader.is_empty() {
            let kind = reader.varint()?;
            let mut content = Reader::new(reader.bytes()?);
            if let mutation::KEEP
            | mutation::SET
            | mutation::DELETE
            | mutation::EXPIRE
            | mutation::PATCH = kind
            {
                let mutation = Mutation::read(kind, &mut content)?;
                validator.mutation(&mutation)?;
                take(Section::Mutation(mutation));
            } else if validator.is_nested && kind != HOOK {
                return Err(Malformed("a transaction has a section that is no write").into());
            } else if let Some(section) = Section::read(kind, content)? {
                validator.section(&section)?;
                take(section);
            }
        }
        Ok(())
    }
}

impl SessionMark {
    pub(crate) fn origin(&self, request: u64) -> Origin {
        Origin {
            node: self.node,
            incarnation: self.incarnation,
            request,
        }
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_varint(out, self.node);
        put_varint(out, self.incarnation.into());
        put_varint(out, self.acknowledged);
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            node: reader.varint()?,
            incarnation: reader.varint_u32()?,
            acknowledged: reader.varint()?,
        })
    }
}

impl<'a> Section<'a> {
    /// Appends the section's kind, length and content. `content` is a scratch buffer.
    pub(crate) fn append_to(&self, out: &mut Vec<u8>, content: &mut Vec<u8>) {
        content.clear();
        let kind = self.put(content);
        put_varint(out, kind);
        put_bytes(out, content);
    }

    /// Appends the content and returns the section kind.
    fn put(&self, out: &mut Vec<u8>) -> u64 {
        match self {
            Self::Mutation(mutation) => {
                mutation.put(out);
                mutation.kind()
            }
            Self::Put(put) => {
                put.put(out);
                put::PUT
            }
            Self::Call(call) => {
                call.put(out);
                step::CALL
            }
            Self::Step(step) => step.put(out),
            Self::Transaction(step) => step.put(out),
            Self::Check => CHECK,
            Self::IndexKeys => INDEX_KEYS,
            Self::Indexes(set) => {
                set.put(out);
                INDEXES
            }
            Self::Ids(new) => {
                new.put(out);
                IDS
            }
            Self::RestoredIds(restored) => {
                restored.put(out);
                RESTORED_IDS
            }
            Self::RetireIds { clock_ms } => {
                put_varint(out, *clock_ms);
                RETIRE_IDS
            }
            Self::Stamps(ranges) => {
                ranges.iter().for_each(|range| range.put(out));
                STAMPS
            }
            Self::Hook { argument } => {
                out.extend_from_slice(argument);
                HOOK
            }
            Self::HookDelivered { index } => {
                put_varint(out, *index);
                HOOK_DELIVERED
            }
            Self::Fragment {
                offset,
                total,
                bytes,
            } => {
                put_varint(out, *offset);
                put_varint(out, *total);
                out.extend_from_slice(bytes);
                FRAGMENT
            }
        }
    }

    /// Decodes any section except a mutation. Returns `None` for a skippable unknown kind.
    fn read(kind: u64, mut content: Reader<'a>) -> Result<Option<Self>, EntryError> {
        let section = match kind {
            put::PUT => Self::Put(Put::read(&mut content)?),
            step::CALL => Self::Call(Call::read(&mut content)?),
            transaction::PREPARE
            | transaction::DECIDE
            | transaction::JOINT
            | transaction::RECOVER
            | transaction::RESOLVE
            | transaction::FORGET => Self::Transaction(TransactionStep::read(kind, &mut content)?),
            CHECK => Self::Check,
            INDEX_KEYS => Self::IndexKeys,
            INDEXES => Self::Indexes(IndexSet::read(&mut content)?),
            RESTORED_IDS => Self::RestoredIds(RestoredIds::read(&mut content)?),
            RETIRE_IDS => Self::RetireIds {
                clock_ms: content.varint()?,
            },
            IDS => Self::Ids(NewIds::read(&mut content)?),
            STAMPS => Self::Stamps(StampRange::read_all(&mut content)?),
            HOOK => Self::Hook {
                argument: content.rest(),
            },
            HOOK_DELIVERED => Self::HookDelivered {
                index: content.varint()?,
            },
            FRAGMENT => Self::Fragment {
                offset: content.varint()?,
                total: content.varint()?,
                bytes: content.rest(),
            },
            _ => match Step::read(kind, &mut content)? {
                Some(step) => Self::Step(step),
                None if kind.is_multiple_of(2) => return Ok(None),
                None => return Err(EntryError::Unknown { kind }),
            },
        };
        match content.is_empty() {
            true => Ok(Some(section)),
            false => Err(Malformed("a section has trailing bytes").into()),
        }
    }
}

/// Validates the sections of an entry in order.
struct Validator<'a> {
    sessions: usize,
    /// The key of the previous mutation.
    key: Option<&'a [u8]>,
    /// Whether a hook section may follow that mutation.
    may_hook: bool,
    /// Whether only hook sections have followed that mutation.
    may_store_ids: bool,
    /// Whether the sections are the writes of a transaction, which cannot nest further.
    is_nested: bool,
}

impl<'a> Validator<'a> {
    fn new(sessions: &[SessionMark]) -> Result<Self, Malformed> {
        if sessions.len() > SESSIONS_MAX {
            return Err(Malformed("it lists too many sessions"));
        }
        let names = sessions.iter().map(|mark| (mark.node, mark.incarnation));
        if !names.is_sorted_by(|before, after| before < after) {
            return Err(Malformed("its sessions are not in ascending order"));
        }
        Ok(Self {
            sessions: sessions.len(),
            key: None,
            may_hook: false,
            may_store_ids: false,
            is_nested: false,
        })
    }

    /// Validates a transaction's writes, whose commands all name session 0.
    fn nested() -> Self {
        Self {
            sessions: 1,
            key: None,
            may_hook: false,
            may_store_ids: false,
            is_nested: true,
        }
    }

    #[inline(always)]
    fn mutation(&mut self, mutation: &Mutation<'a>) -> Result<(), Malformed> {
        let old = self.key.replace(mutation.key);
        self.may_hook = mutation.commands.len() < 2;
        self.may_store_ids = true;
        if mutation.base == CHAINED_BASE && old != Some(mutation.key) {
            return Err(Malformed(
                "a chained mutation has no predecessor on its key",
            ));
        }
        mutation.check(self.sessions)
    }

    fn section(&mut self, section: &Section<'a>) -> Result<(), Malformed> {
        let may_store_ids = self.may_store_ids;
        self.may_store_ids &= matches!(section, Section::Hook { .. });
        match section {
            Section::Mutation(mutation) => self.mutation(mutation),
            Section::Ids(new) if may_store_ids || new.ids.is_empty() => new.check(),
            Section::Ids(_) => Err(Malformed("idempotency keys must follow their mutation")),
            Section::Hook { .. } => match std::mem::take(&mut self.may_hook) {
                true => Ok(()),
                false => Err(Malformed(
                    "a hook section must follow a mutation with at most one command",
                )),
            },
            Section::Put(put) => {
                (self.key, self.may_hook) = (None, false);
                put.check(self.sessions)
            }
            Section::Call(call) => {
                check_key(call.key)?;
                check_request(call.request)?;
                mutation::check_session(call.session, self.sessions)
            }
            Section::Step(step) => step.check(),
            Section::Transaction(step) => step.check(),
            Section::Stamps(ranges) => match ranges.len() == self.sessions {
                true => Ok(()),
                false => Err(Malformed("its stamps do not match its sessions")),
            },
            Section::IndexKeys => Ok(()),
            Section::Indexes(set) => set.check(),
            Section::RestoredIds(restored) => restored.check(),
            Section::RetireIds { clock_ms } => ids::check_clock(*clock_ms),
            Section::Check | Section::HookDelivered { .. } | Section::Fragment { .. } => Ok(()),
        }
    }
}
