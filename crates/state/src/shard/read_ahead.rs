//! Non-blocking reads of the evicted keys that upcoming entries need.

use crate::entry::{Entry, Section};
use crate::table::Lookup;

use super::{Shard, Status};

/// Entries with more keys are not preloaded: for them the cost of a thread switch is negligible.
pub(crate) const PRELOAD_KEYS_MAX: usize = 32;

/// Larger entries are not preloaded.
const PRELOAD_BYTES_MAX: usize = 16 * 1024;

impl Shard {
    /// Preloads the keys of a small entry. Returns whether it can now be applied without blocking.
    pub fn try_preload(&mut self, entry: &[u8]) -> bool {
        // During a transfer, tallying a range reads the keys around its bounds.
        if entry.len() > PRELOAD_BYTES_MAX || !matches!(self.status, Status::Serving) {
            return false;
        }
        let Ok(entry) = Entry::decode(entry) else {
            return false;
        };
        let intents = &self.intents;
        let mut keys = Vec::with_capacity(entry.sections.len());
        for section in &entry.sections {
            match section {
                Section::Mutation(mutation) if keys.len() < PRELOAD_KEYS_MAX => {
                    keys.push((self.hasher.hash(mutation.key), mutation.key));
                }
                Section::Put(put) if keys.len() < PRELOAD_KEYS_MAX => {
                    keys.push((self.hasher.hash(put.key), put.key));
                }
                Section::Transaction(step) => {
                    let writes = intents.writes_of(step).validated().into_iter();
                    keys.extend(writes.map(|(it, _)| (self.hasher.hash(it.key), it.key)));
                    if keys.len() > PRELOAD_KEYS_MAX {
                        return false;
                    }
                }
                Section::Hook { .. } | Section::HookDelivered { .. } | Section::Stamps(_) => {}
                Section::Ids(_) => {}
                _ => return false,
            }
        }
        self.table.try_preload(&keys)
    }

    /// Starts [read-ahead](Lookup::read_ahead) for the keys of upcoming entries.
    pub fn read_ahead<'a>(&self, entries: impl Iterator<Item = &'a [u8]>) -> Vec<Lookup<'a>> {
        let sections = entries.flat_map(Entry::decode).flat_map(|it| it.sections);
        let keys = sections.flat_map(|section| {
            let (key, writes) = match section {
                Section::Mutation(mutation) => (Some(mutation.key), Vec::new()),
                Section::Put(put) => (Some(put.key), Vec::new()),
                Section::Transaction(step) => (None, step.writes().validated()),
                _ => (None, Vec::new()),
            };
            writes.into_iter().map(|(it, _)| it.key).chain(key)
        });
        Lookup::read_ahead(keys.map(|key| self.seek(key)))
    }
}
