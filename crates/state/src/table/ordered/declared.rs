//! Declared indexes: a table's keys in the order of their values' fields.

use raft_kv_routing::KeyspaceHasher;

use crate::entry::IndexSet;
use crate::table::Value;

use super::OrderedIndex;
use super::fields::EncodedValue;
use super::key::ordered_key;
use super::terms::{INVALID, read_terms};

/// One ordered index per definition. Its *entries* are a value's terms followed by the ordered key.
/// Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeclaredIndexes {
    definitions: IndexSet,
    /// In the order of the definitions.
    pub(crate) indexes: Vec<OrderedIndex>,
    /// Scratch buffers for the entries before and after a change.
    entries: [Vec<u8>; 2],
}

impl DeclaredIndexes {
    pub(crate) fn definitions(&self) -> &IndexSet {
        &self.definitions
    }

    /// Adopts definitions unless they are outdated. New indexes start out empty and incomplete.
    pub(crate) fn define(&mut self, set: &IndexSet, hasher: KeyspaceHasher) {
        if set.version <= self.definitions.version {
            return;
        }
        let mut former = std::mem::take(&mut self.indexes);
        for definition in &set.indexes {
            let (number, terms) = (definition.number, definition.fields.len());
            let kept = former.extract_if(.., |it| it.number == number).next();
            self.indexes
                .push(kept.unwrap_or_else(|| OrderedIndex::declared(hasher, number, terms)));
        }
        self.definitions = set.clone();
    }

    /// Tracks a change of a key's value in the indexes that `is_selected` accepts. `None` means that
    /// the key does not exist.
    pub(crate) fn update(
        &mut self,
        (hash, key): (u32, &[u8]),
        values: [Option<&Value>; 2],
        is_selected: impl Fn(&OrderedIndex) -> bool,
    ) {
        let values = values.map(|value| value.map(EncodedValue::of).unwrap_or_default());
        let mut ordered = None;
        let indexes = self.indexes.iter_mut().zip(&self.definitions.indexes);
        for (index, definition) in indexes.filter(|(index, _)| is_selected(index)) {
            let [before, after] = &mut self.entries;
            read_terms(before, &values[0], definition);
            read_terms(after, &values[1], definition);
            if before == after {
                continue;
            }
            let Some(ordered) = ordered.get_or_insert_with(|| ordered_key(key)) else {
                return;
            };
            if !before.is_empty() {
                before.extend_from_slice(ordered);
                index.remove_entry(hash, before);
            }
            if !after.is_empty() {
                after.extend_from_slice(ordered);
                index.insert_entry(hash, after);
            }
        }
    }

    /// Whether only the host may replace `before` with `after`: it rejects a field that cannot be a
    /// term, and claims new terms in a unique index.
    pub(crate) fn needs_host(&mut self, before: Option<&Value>, after: &[u8]) -> bool {
        let before = before.map(EncodedValue::of).unwrap_or_default();
        let after = EncodedValue::whole(after);
        let [old, new] = &mut self.entries;
        self.definitions.indexes.iter().any(|definition| {
            read_terms(new, &after, definition);
            if *new == [INVALID] {
                return true;
            }
            definition.is_unique && !new.is_empty() && {
                read_terms(old, &before, definition);
                old != new
            }
        })
    }
}
