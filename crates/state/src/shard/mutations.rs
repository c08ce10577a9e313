//! Validates mutations and applies them atomically.

use raft_kv_routing::KeyHash;

use crate::amount::Amount;
use crate::entry::{
    CHAINED_BASE, Change, Command, Commands, Entry, Mutation, NewIds, Origin, Outcome, Put,
    Section, Write,
};
use crate::guards::{Guard, is_enabled};
use crate::limits::PREFETCH_KEYS;
use crate::small_bytes::SmallBytes;
use crate::table::{Record, Value};

use super::hook_event::BeforeImage;
use super::puts::Evaluation;
use super::{Answer, Effect, KeyChange, Shard};

/// Each session's highest request number so far in the current chain of mutations.
#[derive(Debug)]
struct RequestOrder {
    /// Indexed like the entry's sessions.
    requests: Vec<Option<u64>>,
}

impl RequestOrder {
    /// Records a command and returns its session's previous highest request number.
    fn advance(&mut self, command: &Command<'_>) -> Option<u64> {
        let order = &mut self.requests[command.session as usize];
        let before = *order;
        *order = before.max(Some(command.request));
        before
    }

    fn reset(&mut self) {
        self.requests.fill(None);
    }
}

/// Applies the mutations of one entry.
pub(super) struct MutationApplier<'a> {
    pub(super) shard: &'a mut Shard,
    entry: &'a Entry<'a>,
    order: RequestOrder,
    /// Key hashes of the sections in the current prefetch window.
    hashes: [KeyHash; PREFETCH_KEYS],
    /// Whether the previous mutation was accepted.
    was_accepted: bool,
    /// The hash of its key.
    previous_hash: u32,
    /// For each session that the fence refuses, its position and an acceptable stamp.
    bad_stamps: Vec<(u32, u32)>,
    /// Whether the fence has refused a command. A bulk command is listed only with its first key, so
    /// the later mutations without commands must be refused too.
    has_fenced: bool,
    /// Called for each key change.
    observe: &'a mut dyn FnMut(KeyChange<'_>),
}

impl<'a> MutationApplier<'a> {
    pub(super) fn new(
        shard: &'a mut Shard,
        entry: &'a Entry<'a>,
        bad_stamps: Vec<(u32, u32)>,
        observe: &'a mut dyn FnMut(KeyChange<'_>),
    ) -> Self {
        let requests = vec![None; entry.sessions.len()];
        Self {
            shard,
            entry,
            order: RequestOrder { requests },
            hashes: [KeyHash::default(); PREFETCH_KEYS],
            was_accepted: false,
            previous_hash: 0,
            bad_stamps,
            has_fenced: false,
            observe,
        }
    }

    /// Hashes and prefetches the keys of `PREFETCH_KEYS` sections. `from` is a multiple of that.
    pub(super) fn prefetch(&mut self, from: usize) {
        let sections = &self.entry.sections[from..];
        for (hash, section) in self.hashes.iter_mut().zip(sections) {
            if let Section::Mutation(Mutation { key, .. }) | Section::Put(Put { key, .. }) = section
            {
                *hash = self.shard.hasher.hash(key);
            }
        }
        if sections.len() > 1 {
            let count = sections.len().min(PREFETCH_KEYS);
            self.shard.table.prefetch(&self.hashes[..count]);
        }
    }

    /// Applies the mutation in section `at` if it and the mutations chained to it are valid. `hook`
    /// holds the log index and the command's argument if a hook event is required.
    pub(super) fn apply(
        &mut self,
        at: usize,
        mutation: &Mutation<'_>,
        hook: Option<(u64, &[u8])>,
    ) -> Effect {
        let is_chained = mutation.base == CHAINED_BASE;
        if !is_chained {
            self.order.reset();
        }
        let hash = self.hashes[at % PREFETCH_KEYS];
        self.previous_hash = hash.hash;
        let now_ms = self.shard.now_ms;
        let present = self.shard.table.get(hash, mutation.key);
        let is_dependency_met = self.was_accepted || !mutation.depends_on_previous();
        let is_fenced = self.has_fenced && !is_chained && mutation.commands.is_empty();
        let is_locked = self.shard.intents.is_locked(mutation.key) && is_enabled(Guard::Locked);
        let can_apply = is_dependency_met
            && !is_fenced
            && !is_locked
            && precondition_holds(mutation, present, now_ms);
        let old = reused_parts(mutation, present.filter(|_| can_apply));
        let before = hook.map(|_| BeforeImage::new(present));
        let is_owned = self.shard.owns(hash.hash);
        self.was_accepted =
            can_apply && is_owned && (is_chained || self.commands_are_valid(at, mutation, hash));
        if self.was_accepted {
            self.record_results(mutation, hash);
            self.change_key(mutation, hash, old);
            if let (Some((index, argument)), Some(before)) = (hook, before) {
                self.shard.hooks.add(index, mutation, argument, before);
            }
            return Effect::Accepted;
        }
        let answers = mutation.commands.iter().map(|command| {
            let before = self.order.advance(command);
            let answer = self.refusal(command, hash, before);
            self.has_fenced |= matches!(answer, Some(Answer::BadStamp { .. }));
            answer.unwrap_or(Answer::RunAgain)
        });
        let answers: Vec<Answer> = answers.collect();
        for command in mutation.commands.iter() {
            self.shard
                .sessions
                .expect_retry(self.origin(command), hash.hash);
        }
        Effect::Refused(answers)
    }

    /// Applies the put in section `at`. It counts as accepted only if its result is `true`. The
    /// answer `RunAgain` means that the host has to execute it.
    pub(super) fn put(&mut self, at: usize, put: &Put<'_>) -> Effect {
        let hash = self.hashes[at % PREFETCH_KEYS];
        let mut command = Command {
            session: put.session,
            request: put.request,
            outcome: Outcome::Value(&[]),
        };
        self.was_accepted = false;
        let refusal = self.refusal(&command, hash, None);
        let is_locked = self.shard.intents.is_locked(put.key) && is_enabled(Guard::Locked);
        let may_apply = refusal.is_none() && !is_locked && !self.shard.put_needs_host(hash, put);
        let stored = self.shard.table.get(hash, put.key);
        let evaluation = Evaluation::of(put, stored, self.shard.now_ms);
        let Some(evaluation) = evaluation.filter(|_| may_apply) else {
            let origin = self.origin(&command);
            self.shard.sessions.expect_retry(origin, hash.hash);
            return Effect::Refused(vec![refusal.unwrap_or(Answer::RunAgain)]);
        };
        command.outcome = Outcome::Value(evaluation.encoded_result());
        let mutation = |change, load, commands| Mutation {
            key: put.key,
            base: 0,
            load,
            change,
            commands,
        };
        let written = mutation(evaluation.change, Amount::ONE, Commands::from(command));
        let old = reused_parts(&written, stored);
        if evaluation.is_expired {
            let expiry = mutation(Change::Expire, Amount::ZERO, Commands::default());
            self.change_key(&expiry, hash, None);
        }
        self.record_results(&written, hash);
        self.change_key(&written, hash, old);
        match evaluation.result {
            true => Effect::Accepted,
            false => Effect::Refused(vec![Answer::Known(command.outcome.map(Into::into))]),
        }
    }

    /// Applies the ids in section `at`, which share the fate of the previous mutation.
    pub(super) fn store_ids(&mut self, at: usize, new: NewIds<'_>) {
        self.shard.advance_ids(new.clock_ms);
        if !self.was_accepted || new.ids.is_empty() {
            return;
        }
        let mut earlier = self.entry.sections[..at].iter().rev();
        let key = earlier.find_map(|section| match section {
            Section::Mutation(mutation) => Some(mutation.key),
            _ => None,
        });
        let key = key.expect("ids follow their mutation");
        for id in new.each() {
            self.shard.store_id(self.previous_hash, key, id);
        }
    }

    /// Applies the writes of a committed transaction, at log index `index`.
    pub(super) fn install(&mut self, index: u64, writes: &[Write<'_>]) {
        for (mutation, hook) in writes {
            let hash = self.shard.hasher.hash(mutation.key);
            let present = self.shard.table.get(hash, mutation.key);
            let event = hook.map(|argument| (argument, BeforeImage::new(present)));
            let old = reused_parts(mutation, present);
            self.change_key(mutation, hash, old);
            if let Some((argument, before)) = event {
                self.shard.hooks.add(index, mutation, argument, before);
            }
        }
    }

    fn origin(&self, command: &Command<'_>) -> Origin {
        self.entry.sessions[command.session as usize].origin(command.request)
    }

    /// Like [`Shard::refusal`], and also applies the eviction fence.
    #[inline]
    fn refusal(&self, command: &Command<'_>, hash: KeyHash, before: Option<u64>) -> Option<Answer> {
        let answer = self.shard.refusal(self.origin(command), hash, before);
        match self.bad_stamps.iter().find(|it| it.0 == command.session) {
            Some(&(_, current)) if matches!(answer, None | Some(Answer::NotYet)) => {
                Some(Answer::BadStamp { current })
            }
            _ => answer,
        }
    }

    /// Whether all commands of the mutation, and of those chained to it, may take effect, and
    /// their ids are new.
    fn commands_are_valid(&mut self, at: usize, mutation: &Mutation<'_>, hash: KeyHash) -> bool {
        let entry = self.entry;
        let following = entry.sections[at + 1..].iter();
        let mut ids = None;
        let chained = following.map_while(|section| match section {
            Section::Mutation(mutation) if mutation.base == CHAINED_BASE => {
                Some(&*mutation.commands)
            }
            Section::Hook { .. } => Some(&[][..]),
            Section::Ids(new) => {
                ids = Some(*new);
                None
            }
            _ => None,
        });
        let mut commands = mutation.commands.iter().chain(chained.flatten());
        let commands_are_valid = commands.all(|command| {
            let before = self.order.advance(command);
            self.refusal(command, hash, before).is_none()
        });
        self.order.reset();
        commands_are_valid && !ids.is_some_and(|new| self.shard.knows_any(hash.hash, new))
    }

    #[inline(always)]
    fn record_results(&mut self, mutation: &Mutation<'_>, hash: KeyHash) {
        for commands in mutation.commands.chunk_by(|a, b| a.session == b.session) {
            let first = self.origin(&commands[0]);
            let outcomes = commands.iter().map(|it| (it.request, it.outcome));
            self.shard
                .sessions
                .record_results(first, hash.hash, outcomes);
        }
    }

    /// Applies the change of a validated mutation.
    #[inline(always)]
    fn change_key(&mut self, mutation: &Mutation<'_>, hash: KeyHash, old: Option<ReusedParts>) {
        let shard = &mut *self.shard;
        shard.load += mutation.load.get();
        let (key, before) = old.unzip();
        let (value, size, expires_ms) = match mutation.change {
            Change::Keep => return,
            Change::Delete | Change::Expire => {
                if let Some(record) = shard.delete(hash, mutation.key) {
                    (self.observe)(KeyChange {
                        version: shard.changes,
                        before: Some(&record),
                        after: None,
                    });
                }
                return;
            }
            Change::Set {
                value,
                size,
                expires_ms,
            } => (Value::from(value), size, expires_ms),
            Change::Patch {
                chunks,
                size,
                expires_ms,
            } => (Value::patched(before.flatten(), chunks), size, expires_ms),
        };
        shard.changes += 1;
        let mut record = Record {
            hash,
            key: key.unwrap_or_else(|| SmallBytes::from(mutation.key)),
            version: shard.changes,
            value,
            size,
            expires_ms,
        };
        let (version, after) = (shard.changes, record.clone());
        let existed = shard.set(&mut record);
        (self.observe)(KeyChange {
            version,
            before: existed.then_some(&record),
            after: Some(&after),
        });
    }
}

/// The stored key of an updated record, and its value if the change is a patch.
type ReusedParts = (SmallBytes, Option<Value>);

#[inline(always)]
fn reused_parts(mutation: &Mutation<'_>, present: Option<&Record>) -> Option<ReusedParts> {
    let record = present?;
    match mutation.change {
        Change::Set { .. } => Some((record.key.clone(), None)),
        Change::Patch { .. } => Some((record.key.clone(), Some(record.value.clone()))),
        Change::Keep | Change::Delete | Change::Expire => None,
    }
}

/// Whether the key still has the base version and, for an expiry, has expired.
fn precondition_holds(mutation: &Mutation<'_>, present: Option<&Record>, now_ms: u64) -> bool {
    let (version, expires_ms) =
        present.map_or((0, 0), |record| (record.version, record.expires_ms));
    let is_current =
        [version, CHAINED_BASE].contains(&mutation.base) || !is_enabled(Guard::Version);
    let is_expired = expires_ms != 0 && expires_ms <= now_ms;
    is_current && (mutation.change != Change::Expire || is_expired || !is_enabled(Guard::Expiry))
}

impl Shard {
    /// Whether a declared index leaves a put to the host.
    fn put_needs_host(&mut self, hash: KeyHash, put: &Put<'_>) -> bool {
        let Some(mut declared) = self.table.declared.take() else {
            return false;
        };
        let stored = self.table.get(hash, put.key);
        let present = stored.filter(|it| !it.is_expired(self.now_ms));
        let needs_host = declared.needs_host(present.map(|it| &it.value), put.value);
        self.table.declared = Some(declared);
        needs_host
    }

    /// Returns the reason, if any, to refuse a command regardless of its key's version. `before` is
    /// the same session's highest preceding request in the mutation.
    pub(super) fn refusal(
        &self,
        origin: Origin,
        hash: KeyHash,
        before: Option<u64>,
    ) -> Option<Answer> {
        if let Some(answer) = self.answer_by_session(origin) {
            return Some(answer);
        }
        if before.is_some_and(|before| origin.request <= before) && is_enabled(Guard::Rising) {
            return Some(Answer::Stale);
        }
        if !self.owns(hash.hash) {
            return Some(self.answer_unowned(hash.hash));
        }
        self.sessions
            .is_blocked(origin, hash.hash, before)
            .then_some(Answer::NotYet)
    }
}
