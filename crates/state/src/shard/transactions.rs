//! Applies the steps of transactions. `docs/internals/transactions.md` describes the protocol.
//!
//! An attempt commits when its home shard accepts its decision. The decision is a request of the
//! coordinator's session, so it has one outcome, which answers duplicates and moves with its key.

use std::sync::Arc;

use crate::encoding::{put_bytes, put_varint};
use crate::entry::{
    Action, CHAINED_BASE, Decision, Origin, Outcome, SessionMark, StampRange, TransactionStep,
    Write, Writes,
};
use crate::guards::{Guard, is_enabled};
use crate::sessions::RequestStatus;

use super::Shard;
use super::intents::Intent;
use super::mutations::MutationApplier;

/// The reply to a transaction step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The step took effect with this entry.
    Applied {
        /// The shard's change counter before the step.
        since: u64,
    },
    /// To a prepare or decision: it has no effect. To a recovery: the intent must be aborted. To a
    /// resolve: there is no such intent, which acknowledges the step.
    Refused,
    /// The attempt committed earlier. Holds its result for a decision, and its participants for a
    /// recovery.
    Committed(Arc<[u8]>),
    /// The shard does not own the hash, so the step says nothing about the attempt.
    NotOwner,
    /// The decision's request was acknowledged, or its coordinator has restarted.
    Stale,
    /// The eviction fence refuses the decision. An earlier copy of it may have committed.
    BadStamp {
        /// A stamp that the shard would accept.
        current: u32,
    },
}

impl Verdict {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Applied { since } => {
                put_varint(out, 0);
                put_varint(out, *since);
            }
            Self::Refused => put_varint(out, 1),
            Self::Committed(bytes) => {
                put_varint(out, 2);
                put_bytes(out, bytes);
            }
            Self::NotOwner => put_varint(out, 3),
            Self::Stale => put_varint(out, 4),
            Self::BadStamp { current } => {
                put_varint(out, 5);
                put_varint(out, (*current).into());
            }
        }
    }
}

impl MutationApplier<'_> {
    /// Applies a step of the entry at log index `index`.
    pub(super) fn transact(&mut self, index: u64, step: &TransactionStep<'_>) -> Verdict {
        let TransactionStep { attempt, action } = *step;
        let shard = &mut *self.shard;
        let applied = Verdict::Applied {
            since: shard.changes,
        };
        match action {
            Action::Prepare { home, writes } => {
                if shard.intents.get(attempt).is_some() || !shard.can_lock(&writes.validated()) {
                    return Verdict::Refused;
                }
                let intent = Intent {
                    position: index,
                    home: home.into(),
                    writes: writes.0.into(),
                };
                shard.intents.insert(attempt, intent);
                applied
            }
            Action::Decide(Decision { hash, .. })
            | Action::Recover { hash, .. }
            | Action::Resolve { hash, .. }
                if !shard.owns(hash) && is_enabled(Guard::StepOwner) =>
            {
                Verdict::NotOwner
            }
            Action::Decide(decision) => {
                let verdict = self.decide(index, attempt, &decision);
                self.shard.sessions.index_client(attempt.node);
                verdict.unwrap_or(applied)
            }
            Action::Joint(part) => {
                let writes = part.writes.validated();
                // Only a faulty leader gets here. The refusal makes it report that.
                if !shard.can_lock(&writes) {
                    return Verdict::Refused;
                }
                if !part.result.is_empty() {
                    shard.retain_joint_result(attempt, &part);
                }
                self.install(index, &writes);
                applied
            }
            Action::Recover { hash, stamp } => shard.recover(attempt, hash, stamp),
            Action::Resolve {
                position,
                is_committed,
                ..
            } => {
                let is_any = (position == 0 && !is_committed) || !is_enabled(Guard::Position);
                let found = shard.intents.get(attempt);
                let is_meant = found.is_some_and(|it| is_any || it.position == position);
                let Some(intent) = is_meant.then(|| shard.intents.remove(attempt)).flatten() else {
                    return Verdict::Refused;
                };
                if is_committed {
                    self.install(index, &Writes(&intent.writes).validated());
                }
                applied
            }
            Action::Forget => {
                shard.intents.forget(attempt);
                applied
            }
        }
    }

    /// Returns `None` if the attempt commits now.
    fn decide(&mut self, index: u64, attempt: Origin, decision: &Decision<'_>) -> Option<Verdict> {
        let shard = &mut *self.shard;
        let mark = shard.open_session(attempt, decision.acknowledged);
        let stamps = StampRange {
            lowest: decision.stamp,
            highest: decision.stamp,
        };
        let bad_stamps = (shard.sessions).admit_stamps(&[mark], &[stamps], shard.now_ms);
        match shard.sessions.request_status(attempt) {
            RequestStatus::Known(Outcome::Value(result)) => {
                return Some(Verdict::Committed(Arc::from(&result[..])));
            }
            RequestStatus::Known(_) => return Some(Verdict::Refused),
            RequestStatus::Stale => return Some(Verdict::Stale),
            RequestStatus::Open => {}
        }
        if let Some(&(_, current)) = bad_stamps.first()
            && is_enabled(Guard::DecisionStamp)
        {
            return Some(Verdict::BadStamp { current });
        }
        let writes = decision.writes.validated();
        if writes.is_empty() || !shard.can_lock(&writes) {
            if is_enabled(Guard::LoggedRefusal) {
                shard.refuse_attempt(attempt, decision.hash);
            }
            return Some(Verdict::Refused);
        }
        let outcome = (attempt.request, Outcome::Value(decision.result));
        (shard.sessions).record_results(attempt, decision.hash, [outcome]);
        if !decision.participants.is_empty() {
            shard.intents.add_record(attempt, decision.participants);
        }
        self.install(index, &writes);
        None
    }
}

impl Shard {
    /// Whether an unresolved transaction changes the key. Its committed value may then be outdated.
    #[must_use]
    pub fn is_write_locked(&self, key: &[u8]) -> bool {
        self.intents.is_write_locked(key)
    }

    /// Whether the shard has intents or commit records.
    #[must_use]
    pub fn has_transactions(&self) -> bool {
        !self.intents.is_empty()
    }

    /// Encodes the intents and commit records for a new leader. `docs/internals/formats.md` has the
    /// layout.
    #[must_use]
    pub fn describe_transactions(&self) -> Vec<u8> {
        self.intents.describe(self.hasher)
    }

    /// Whether a decision with this stamp would find its request open and pass the eviction fence
    /// at `now_ms`. A leader asks before it logs the attempt as [`Action::Joint`].
    #[must_use]
    pub fn is_attempt_open(&self, attempt: Origin, stamp: u32, now_ms: u64) -> bool {
        self.sessions.is_open(attempt) && self.sessions.admits_stamp(attempt.node, stamp, now_ms)
    }

    fn retain_joint_result(&mut self, attempt: Origin, part: &Decision<'_>) {
        self.open_session(attempt, part.acknowledged);
        self.sessions.cover_stamp(attempt.node, part.stamp);
        if self.sessions.is_open(attempt) {
            let outcome = (attempt.request, Outcome::Value(part.result));
            self.sessions.record_results(attempt, part.hash, [outcome]);
        }
        self.sessions.index_client(attempt.node);
    }

    /// Whether all keys are owned, unlocked and still at their base versions.
    fn can_lock(&mut self, writes: &[Write<'_>]) -> bool {
        let mut first_of_keys = writes.iter().filter(|(it, _)| it.base != CHAINED_BASE);
        first_of_keys.all(|(mutation, _)| {
            let hash = self.hasher.hash(mutation.key);
            let present = self.table.get(hash, mutation.key);
            let version = present.map_or(0, |record| record.version);
            (self.owns(hash.hash) || !is_enabled(Guard::KeysOwned))
                && (!self.intents.is_locked(mutation.key) || !is_enabled(Guard::KeysUnlocked))
                && (version == mutation.base || !is_enabled(Guard::KeysCurrent))
        })
    }

    /// Without a commit record, the attempt has either not committed or has no intent left except a
    /// duplicate. It is prevented from committing later, even after its session's eviction.
    fn recover(&mut self, attempt: Origin, hash: u32, stamp: u32) -> Verdict {
        if let Some(participants) = self.intents.record(attempt) {
            return Verdict::Committed(participants);
        }
        self.open_session(attempt, 0);
        // Below the floor, an evicted session may have held a commit. A refusal would contradict it.
        let is_admissible = self.sessions.cover_stamp(attempt.node, stamp);
        if is_admissible && self.sessions.is_open(attempt) && is_enabled(Guard::RecoveryRefusal) {
            self.refuse_attempt(attempt, hash);
        }
        self.sessions.index_client(attempt.node);
        Verdict::Refused
    }

    /// Steps name their own session, so that an entry can hold those of any number of coordinators.
    fn open_session(&mut self, attempt: Origin, acknowledged: u64) -> SessionMark {
        let mark = SessionMark {
            node: attempt.node,
            incarnation: attempt.incarnation,
            acknowledged,
        };
        self.sessions.enable_fence();
        self.sessions.apply_marks(&[mark], self.now_ms);
        mark
    }

    fn refuse_attempt(&mut self, attempt: Origin, hash: u32) {
        let outcome = (attempt.request, Outcome::Rejected(&[][..]));
        self.sessions.record_results(attempt, hash, [outcome]);
    }
}
