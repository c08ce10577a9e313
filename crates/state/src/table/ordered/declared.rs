//! Declared indexes: a table's keys in the order of their values' fields.

use raft_kv_routing::KeyspaceHasher;

use crate::entry::IndexSet;
use crate::table::Value;

use super::OrderedIndex;
use super::fields::EncodedValue;
use super::key::ordered_key;
use super::terms::Terms;

/// One ordered index per definition. Its *entries* are a value's terms followed by the ordered key.
/// With an `{ each }` field, a key has one for each distinct element. Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeclaredIndexes {
    definitions: IndexSet,
    /// In the order of the definitions.
    pub(crate) indexes: Vec<OrderedIndex>,
    /// Scratch buffers for the terms before and after a change, and for one entry.
    terms: [Terms; 2],
    entry: Vec<u8>,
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
    /// the key does not exist. Returns the new value's entries in changed `{ each }` indexes.
    pub(crate) fn update(
        &mut self,
        (hash, key): (u32, &[u8]),
        values: [Option<&Value>; 2],
        is_selected: impl Fn(&OrderedIndex) -> bool,
    ) -> usize {
        let values = values.map(|value| value.map(EncodedValue::of).unwrap_or_default());
        let ([before, after], entry) = (&mut self.terms, &mut self.entry);
        let (mut ordered, mut elements) = (None, 0);
        let indexes = self.indexes.iter_mut().zip(&self.definitions.indexes);
        for (index, definition) in indexes.filter(|(index, _)| is_selected(index)) {
            before.read(&values[0], definition);
            after.read(&values[1], definition);
            if before.is_same(after) {
                continue;
            }
            let Some(ordered) = ordered.get_or_insert_with(|| ordered_key(key)) else {
                break;
            };
            before.sort();
            after.sort();
            for terms in before.without(after) {
                index.remove_entry(hash, join(entry, terms, ordered));
            }
            for terms in after.without(before) {
                index.insert_entry(hash, join(entry, terms, ordered));
            }
            elements += definition.each.map_or(0, |_| after.len());
        }
        self.terms.iter_mut().for_each(Terms::clear);
        elements
    }

    /// Whether only the host may replace `before` with `after`: it rejects a field that cannot be a
    /// term or has too many elements, and claims new terms in a unique index.
    pub(crate) fn needs_host(&mut self, before: Option<&Value>, after: &[u8]) -> bool {
        let before = before.map(EncodedValue::of).unwrap_or_default();
        let after = EncodedValue::whole(after);
        let [old, new] = &mut self.terms;
        let needs_host = self.definitions.indexes.iter().any(|definition| {
            new.read(&after, definition);
            if new.is_invalid() {
                return true;
            }
            definition.is_unique && new.len() > 0 && {
                old.read(&before, definition);
                old.sort();
                new.sort();
                new.without(old).next().is_some()
            }
        });
        self.terms.iter_mut().for_each(Terms::clear);
        needs_host
    }
}

fn join<'a>(entry: &'a mut Vec<u8>, terms: &[u8], ordered_key: &[u8]) -> &'a [u8] {
    terms.clone_into(entry);
    entry.extend_from_slice(ordered_key);
    entry
}
