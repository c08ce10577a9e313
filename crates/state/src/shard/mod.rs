//! The shard state machine: applies entries and serves reads.

mod apply_result;
mod dirty_keys;
mod expiry;
mod fragments;
mod hook_event;
mod hook_query;
mod hook_queue;
mod ids;
mod intents;
mod keys;
mod listing;
mod marks;
mod mutations;
mod owned;
mod parking;
mod puts;
mod read_ahead;
mod selection;
mod status;
mod transactions;
mod transfer_receiver;
mod transfer_sender;
mod transfer_steps;

use std::sync::Arc;

use raft_kv_routing::{HashRange, KeyspaceHasher};

use crate::entry::{Entry, EntryError, Origin, Section, SessionMark};
use crate::ids::Ids;
use crate::limits::PREFETCH_KEYS;
use crate::sessions::{RequestStatus, Sessions};
use crate::table::{DamageFlag, Lookup, Table};
use crate::tally::Tally;

pub(crate) use hook_queue::HookQueue;
pub(crate) use intents::Intents;
use marks::Marks;
use mutations::MutationApplier;

pub use apply_result::{Answer, ApplyResult, Effect, KeyChange, Rejection, Reply};
pub(crate) use dirty_keys::DirtyKeys;
pub use expiry::{ExpiryBatch, ExpiryLimits};
pub use hook_query::{HookEventQuery, HookEvents};
pub(crate) use hook_queue::HookCursor;
pub use listing::{ListPage, ListQuery};
pub use marks::{ChangeQuery, Extent};
pub use owned::OwnedRecords;
pub use parking::Parked;
pub(crate) use parking::Parking;
pub use selection::{KeyBounds, RemainingKeys, SelectedKeys, Selection};
pub use status::{Status, TransferOutcome};
pub use transactions::Verdict;
pub use transfer_sender::CopyBatch;
#[cfg(test)]
pub(crate) use {
    expiry::{EXPIRY_BATCH_KEYS, EXPIRY_BATCH_VALUE_BYTES},
    keys::TOMBSTONES_MAX,
    listing::LIST_SKIPPED_KEYS_MAX,
    marks::DELETIONS_MIN,
    parking::{PARKED_BYTES_MAX, PARKED_COMMANDS_MAX, PARKED_TIME_MS_MAX},
    read_ahead::PRELOAD_KEYS_MAX,
};

/// The state of a shard. Replicas that have applied the same entries have the same state, except
/// for the load, which each node counts locally.
///
/// Clones are cheap, copy-on-write views of one point in time.
#[derive(Clone, Debug)]
pub struct Shard {
    pub(crate) hasher: KeyspaceHasher,
    /// The owned range.
    pub(crate) range: Option<HashRange>,
    pub(crate) status: Status,
    /// The latest transfer that has ended here. All lower numbers have ended too.
    pub(crate) last_transfer: Option<(u64, TransferOutcome)>,
    pub(crate) parking: Parking,
    pub(crate) table: Table,
    /// Keys deleted from the range in transfer, with the versions of their deletions.
    pub(crate) tombstones: Table,
    pub(crate) sessions: Sessions,
    pub(crate) ids: Ids,
    pub(crate) hooks: HookQueue,
    pub(crate) intents: Intents,
    /// The fragments received so far of an entry that is not complete yet.
    pub(crate) fragments: Vec<Arc<[u8]>>,
    /// The change counter: the version of the latest key change.
    pub(crate) changes: u64,
    pub(crate) now_ms: u64,
    pub(crate) load: f64,
    pub(crate) damage: DamageFlag,
    /// `None` if the next snapshot must be a full one.
    pub(crate) dirty: Option<DirtyKeys>,
    /// `None` until a restore point reads this replica.
    pub(crate) marks: Option<Box<Marks>>,
    pub(crate) lower_layer_weight: u64,
}

impl Shard {
    /// Creates an empty shard that owns `range`. Pass `None` for the receiver of a split.
    #[must_use]
    pub fn new(keyspace: &str, range: Option<HashRange>) -> Self {
        Self {
            hasher: KeyspaceHasher::new(keyspace),
            range,
            status: if range.is_some() {
                Status::Serving
            } else {
                Status::Uninitialised
            },
            last_transfer: None,
            parking: Parking::default(),
            table: Table::default(),
            tombstones: Table::default(),
            sessions: Sessions::default(),
            ids: Ids::default(),
            hooks: HookQueue::default(),
            intents: Intents::default(),
            fragments: Vec::new(),
            changes: 0,
            now_ms: 0,
            load: 0.0,
            damage: DamageFlag::default(),
            dirty: None,
            marks: None,
            lower_layer_weight: 0,
        }
    }

    /// Applies the next log entry. After an error the replica must stop. An entry that cannot be
    /// decoded changes nothing.
    pub fn apply(&mut self, index: u64, entry: &[u8]) -> Result<ApplyResult, EntryError> {
        self.apply_observed(index, entry, &mut |_| ())
    }

    /// Like [`apply`](Self::apply), and reports each change made by a command, alarm or expiry to
    /// `observe`, in order.
    pub fn apply_observed(
        &mut self,
        index: u64,
        entry: &[u8],
        observe: &mut dyn FnMut(KeyChange<'_>),
    ) -> Result<ApplyResult, EntryError> {
        let entry = Entry::decode(entry)?;
        if let [
            Section::Fragment {
                offset,
                total,
                bytes,
            },
        ] = entry.sections[..]
        {
            return self.apply_fragment(index, offset, total, bytes, observe);
        }
        self.fragments.clear();
        let mut applied = ApplyResult::default();
        self.now_ms = self.now_ms.max(entry.now_ms);
        let bad_stamps = self.open_sessions(&entry);
        applied.current_stamp = bad_stamps.iter().map(|&(_, current)| current).max();
        self.expire_parked(&mut applied);
        applied.effects.reserve(entry.sections.len());
        let mut applier = MutationApplier::new(self, &entry, bad_stamps, observe);
        for (at, section) in entry.sections.iter().enumerate() {
            if at.is_multiple_of(PREFETCH_KEYS) {
                applier.prefetch(at);
            }
            let effect = match section {
                Section::Mutation(mutation) => {
                    let hook = match entry.sections.get(at + 1) {
                        Some(Section::Hook { argument }) => Some((index, *argument)),
                        _ => None,
                    };
                    applier.apply(at, mutation, hook)
                }
                Section::Put(put) => applier.put(at, put),
                Section::Hook { .. } | Section::Fragment { .. } | Section::Stamps(_) => {
                    Effect::Accepted
                }
                Section::HookDelivered { index } => {
                    applier.shard.hooks.mark_delivered(*index);
                    Effect::Accepted
                }
                Section::Ids(new) => {
                    applier.store_ids(at, *new);
                    Effect::Accepted
                }
                Section::RestoredIds(restored) => applier.shard.restore_ids(*restored),
                Section::RetireIds { clock_ms } => applier.shard.retire_ids(*clock_ms),
                Section::Call(call) => {
                    let origin = entry.sessions[call.session as usize].origin(call.request);
                    Effect::Refused(vec![applier.shard.call(origin, call)])
                }
                Section::Step(step) => {
                    Effect::Replied(applier.shard.step(index, step, &mut applied))
                }
                Section::Transaction(step) => {
                    Effect::Replied(Reply::Verdict(applier.transact(index, step)))
                }
                Section::IndexKeys => applier.shard.index_step(None, &mut applied),
                Section::Indexes(set) => applier.shard.index_step(Some(set), &mut applied),
                Section::Check => {
                    applied.needs_checksum = true;
                    Effect::Replied(Reply::Checked { index })
                }
            };
            applied.effects.push(effect);
        }
        self.complete(&entry, applied)
    }

    /// Does the housekeeping that follows an entry's sections.
    fn complete(
        &mut self,
        entry: &Entry<'_>,
        mut applied: ApplyResult,
    ) -> Result<ApplyResult, EntryError> {
        self.settle_ids();
        self.sessions.evict_clients(&entry.sessions, self.now_ms);
        applied.needs_fence = self.sessions.needs_fence();
        if self.damage.is_set() {
            return Err(EntryError::Unreadable);
        }
        Ok(applied)
    }

    /// Applies an entry's session marks and stamps. Returns the sessions that the fence refuses.
    fn open_sessions(&mut self, entry: &Entry<'_>) -> Vec<(u32, u32)> {
        let mut stamps = &[][..];
        if let Some(Section::Stamps(ranges)) = entry.sections.first() {
            self.sessions.enable_fence();
            stamps = ranges;
        }
        if entry.sessions.iter().any(SessionMark::holds_ids) {
            self.ids.renew_sessions();
        }
        self.sessions.apply_marks(&entry.sessions, self.now_ms);
        self.sessions
            .admit_stamps(&entry.sessions, stamps, self.now_ms)
    }

    /// Returns the answer to give instead of executing a command, or `None` if it may run. `before`
    /// is the same session's highest preceding request in the batch. Apply repeats this check.
    #[must_use]
    pub fn precheck(&self, origin: Origin, key: &[u8], before: Option<u64>) -> Option<Answer> {
        self.refusal(origin, self.hasher.hash(key), before)
    }

    /// Like [`precheck`](Self::precheck), for a batch of one command. Without a key, checks only
    /// the session.
    #[must_use]
    pub fn precheck_single(&self, origin: Origin, key: Option<&[u8]>) -> Option<Answer> {
        match key {
            Some(key) => self.precheck(origin, key, None),
            None => self.answer_by_session(origin),
        }
    }

    /// Whether the request is awaiting retry, and so blocks its session's later requests on the
    /// key. If so, even a failure must be logged, or they stay blocked until it is acknowledged.
    #[must_use]
    pub fn is_awaiting_retry(&self, origin: Origin, key: &[u8]) -> bool {
        self.sessions
            .is_awaiting_retry(origin, self.hasher.hash(key).hash)
    }

    /// Answers duplicate and stale requests, which needs no key.
    fn answer_by_session(&self, origin: Origin) -> Option<Answer> {
        match self.sessions.request_status(origin) {
            RequestStatus::Known(outcome) => Some(Answer::Known(outcome.map(Arc::from))),
            RequestStatus::Stale => Some(Answer::Stale),
            RequestStatus::Open => None,
        }
    }

    /// The record of a key that the shard owns.
    #[cfg(test)]
    pub(crate) fn find(&self, key: &[u8]) -> Option<crate::Record> {
        let hash = self.hasher.hash(key);
        self.owns(hash.hash)
            .then(|| self.seek(key).record().unwrap())?
    }

    /// Prepares a lookup of a stored key, even one that was handed off. The leader may serve such a
    /// key until it reports the handoff, because no other shard serves it before then.
    #[must_use]
    pub fn seek<'a>(&self, key: &'a [u8]) -> Lookup<'a> {
        self.table
            .seek(self.hasher.hash(key), key, self.damage.clone())
    }

    /// Like [`Shard::seek`], but only for an owned key that no transaction is changing.
    #[must_use]
    pub fn seek_owned<'a>(&self, key: &'a [u8]) -> Option<Lookup<'a>> {
        let hash = self.hasher.hash(key);
        let is_owned = self.range?.contains(hash.hash);
        (is_owned && !self.is_write_locked(key))
            .then(|| self.table.seek(hash, key, self.damage.clone()))
    }

    /// Whether a read of evicted keys has failed, which makes the state unusable.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.damage.is_set()
    }

    /// Approximate memory used by keys that are not evicted.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.table.bytes() + self.dirty.as_ref().map_or(0, DirtyKeys::bytes)
    }

    /// Approximate memory used by the index of evicted keys.
    #[must_use]
    pub fn index_bytes(&self) -> u64 {
        self.table.index_bytes()
    }

    /// Approximate memory that the keys would use if none were evicted.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.table.weight()
    }

    /// The weight of the key that has more than half of the [`weight`](Self::weight), or of some
    /// other key if none has. Reads one path of the table, and nothing from disk.
    #[must_use]
    pub fn dominant_weight(&self) -> u64 {
        self.table.dominant_weight()
    }

    /// The highest [`weight`](Self::weight) at any lower layer of the snapshot that the state was
    /// loaded from.
    #[must_use]
    pub fn lower_layer_weight(&self) -> u64 {
        self.lower_layer_weight
    }

    /// Whether any keys may be evicted, in which case apply can block on disk reads.
    #[must_use]
    pub fn has_evicted_keys(&self) -> bool {
        self.table.has_evicted_keys()
    }

    /// The owned range, if there is one.
    #[must_use]
    pub fn range(&self) -> Option<HashRange> {
        self.range
    }

    /// The change counter: the version of the latest key change.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The shard's transfer status.
    #[must_use]
    pub fn status(&self) -> &Status {
        &self.status
    }

    /// The shard's time: the latest timestamp of any applied entry, in Unix milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Count, size and checksum of the owned keys.
    #[must_use]
    pub fn tally(&self) -> Tally {
        self.table.tally(self.range)
    }

    /// Returns and resets the load counted on this node.
    pub fn take_load(&mut self) -> f64 {
        std::mem::take(&mut self.load)
    }
}
