//! The replicated state of unfinished transactions: intents, their locks, and commit records.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft_kv_routing::KeyspaceHasher;

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::entry::{Action, Change, Origin, TransactionStep, Writes};

/// The locked keys and staged changes of one attempt on one shard.
#[derive(Clone, Debug)]
pub(super) struct Intent {
    /// The log index of its prepare, which tells it from the intent of a duplicate prepare.
    pub(super) position: u64,
    pub(super) home: Arc<[u8]>,
    pub(super) writes: Arc<[u8]>,
}

/// Cloning is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct Intents {
    by_attempt: Arc<BTreeMap<Origin, Intent>>,
    /// The keys of all intents, and whether the intent changes the key.
    locks: Arc<BTreeMap<Arc<[u8]>, bool>>,
    /// The participants of attempts that committed here and may have unresolved intents.
    records: Arc<BTreeMap<Origin, Arc<[u8]>>>,
}

impl Intents {
    /// Whether there are neither intents nor commit records.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_attempt.is_empty() && self.records.is_empty()
    }

    #[inline]
    pub(super) fn is_locked(&self, key: &[u8]) -> bool {
        !self.locks.is_empty() && self.locks.contains_key(key)
    }

    /// Whether an intent has a staged change to the key.
    #[inline]
    pub(super) fn is_write_locked(&self, key: &[u8]) -> bool {
        !self.locks.is_empty() && self.locks.get(key) == Some(&true)
    }

    pub(super) fn get(&self, attempt: Origin) -> Option<&Intent> {
        self.by_attempt.get(&attempt)
    }

    /// The keys that applying a step may read.
    pub(super) fn writes_of<'a>(&'a self, step: &TransactionStep<'a>) -> Writes<'a> {
        match (step.action, self.get(step.attempt)) {
            (Action::Resolve { .. }, Some(intent)) => Writes(&intent.writes),
            _ => step.writes(),
        }
    }

    pub(super) fn insert(&mut self, attempt: Origin, intent: Intent) {
        let locks = Arc::make_mut(&mut self.locks);
        for (mutation, _) in Writes(&intent.writes).validated() {
            *locks.entry(mutation.key.into()).or_default() |= mutation.change != Change::Keep;
        }
        Arc::make_mut(&mut self.by_attempt).insert(attempt, intent);
    }

    pub(super) fn remove(&mut self, attempt: Origin) -> Option<Intent> {
        let intent = Arc::make_mut(&mut self.by_attempt).remove(&attempt)?;
        let locks = Arc::make_mut(&mut self.locks);
        for (mutation, _) in Writes(&intent.writes).validated() {
            locks.remove(mutation.key);
        }
        Some(intent)
    }

    pub(super) fn record(&self, attempt: Origin) -> Option<Arc<[u8]>> {
        self.records.get(&attempt).cloned()
    }

    pub(super) fn add_record(&mut self, attempt: Origin, participants: &[u8]) {
        Arc::make_mut(&mut self.records).insert(attempt, participants.into());
    }

    pub(super) fn forget(&mut self, attempt: Origin) {
        Arc::make_mut(&mut self.records).remove(&attempt);
    }

    /// Appends the content of a snapshot frame.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.put_with(out, |out, intent| put_bytes(out, &intent.writes));
    }

    /// Decodes the output of [`put`](Self::put).
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut intents = Self::default();
        for _ in 0..reader.varint()? {
            let attempt = Origin::read(reader)?;
            let intent = Intent {
                position: reader.varint()?,
                home: reader.bytes()?.into(),
                writes: reader.bytes()?.into(),
            };
            Writes(&intent.writes).decode()?;
            intents.insert(attempt, intent);
        }
        for _ in 0..reader.varint()? {
            intents.add_record(Origin::read(reader)?, reader.bytes()?);
        }
        Ok(intents)
    }

    /// Encodes the state for a new leader, which needs the keys but not their staged changes.
    pub(super) fn describe(&self, hasher: KeyspaceHasher) -> Vec<u8> {
        let mut out = Vec::new();
        self.put_with(&mut out, |out, intent| {
            let mut writes = Writes(&intent.writes).validated();
            writes.dedup_by_key(|(mutation, _)| mutation.key);
            put_varint(out, intent.writes.len() as u64);
            put_varint(out, writes.len() as u64);
            for (mutation, _) in writes {
                let hash = hasher.hash(mutation.key);
                put_varint(out, hash.hash.into());
                put_varint(out, hash.fingerprint.into());
                put_varint(out, self.is_write_locked(mutation.key).into());
                put_bytes(out, mutation.key);
            }
        });
        out
    }

    fn put_with(&self, out: &mut Vec<u8>, put_keys: impl Fn(&mut Vec<u8>, &Intent)) {
        put_varint(out, self.by_attempt.len() as u64);
        for (attempt, intent) in self.by_attempt.iter() {
            attempt.put(out);
            put_varint(out, intent.position);
            put_bytes(out, &intent.home);
            put_keys(out, intent);
        }
        put_varint(out, self.records.len() as u64);
        for (attempt, participants) in self.records.iter() {
            attempt.put(out);
            put_bytes(out, participants);
        }
    }
}
