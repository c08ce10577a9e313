//! Encodes a value's *terms*: its indexed fields, as bytes that sort in index order. The host does
//! the same in `ts/base/indexes/terms.ts`, and the two must agree on every value.

use std::ops::Range;

use crate::entry::IndexDefinition;

use super::elements::find_elements;
use super::fields::EncodedValue;
use super::key::{
    ARRAY, BIGINT, BYTES, END, FALSE, NEGATIVE_BIGINT, NESTING_MAX, NUMBER, TEXT, TRUE,
    bigint_mask, host, put_escaped, put_float, put_ordered, take, take_escaped,
};

const DATE: u8 = 9;
const NULL: u8 = 10;

/// Takes the place of the terms if a field cannot be a term. Such keys sort after all others, where
/// they can be counted and listed.
const INVALID: u8 = 0xfe;

/// The encoded size of one term.
const TERM_BYTES_MAX: usize = 2_050;

/// The buffer that stays allocated after a value with many large terms.
const KEPT_BYTES_MAX: usize = 64 * 1024;

/// The terms of each entry that a value has in one index. Its buffers serve one value after another.
#[derive(Clone, Debug, Default)]
pub(super) struct Terms {
    /// Concatenated in the order of the value's elements.
    bytes: Vec<u8>,
    /// The part of `bytes` that each entry has.
    entries: Vec<Range<usize>>,
    /// The positions in the value of one entry's fields, and of all elements.
    fields: Vec<usize>,
    elements: Vec<usize>,
}

impl Terms {
    /// Reads a value's entries. It has none if it lacks a field, and only [`INVALID`] if any entry
    /// has a field that cannot be a term.
    pub(super) fn read(&mut self, value: &EncodedValue<'_>, index: &IndexDefinition) {
        self.clear();
        if self.read_valid(value, index).is_none() {
            self.clear();
            self.bytes.push(INVALID);
            self.entries.push(0..1);
        }
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES_MAX);
        self.entries.clear();
        self.fields.clear();
        self.elements.clear();
    }

    pub(super) fn is_invalid(&self) -> bool {
        self.bytes == [INVALID]
    }

    /// The entries, with repeats unless they were sorted.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether both have the same entries in the same order, which needs no sorting to tell.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }

    /// Sorts the entries, and drops the repeats.
    pub(super) fn sort(&mut self) {
        let Self { bytes, entries, .. } = self;
        entries.sort_unstable_by_key(|it| &bytes[it.clone()]);
        entries.dedup_by_key(|it| &bytes[it.clone()]);
    }

    /// The entries that `other` lacks. Both must be sorted.
    pub(super) fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a [u8]> {
        let mut others = other.iter().peekable();
        self.iter().filter(move |terms| {
            while others.next_if(|it| it < terms).is_some() {}
            others.peek() != Some(terms)
        })
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|it| &self.bytes[it.clone()])
    }

    fn read_valid(&mut self, value: &EncodedValue<'_>, index: &IndexDefinition) -> Option<()> {
        for (nth, path) in index.fields.iter().enumerate() {
            // The elements take the place of the record below.
            let path = if index.each == Some(nth) {
                &[]
            } else {
                &path[..]
            };
            let Some(at) = value.field(path) else {
                return Some(());
            };
            self.fields.push(at);
        }
        let Some(each) = index.each else {
            return self.push_entry(value);
        };
        find_elements(&mut self.elements, value, &index.fields[each])?;
        for nth in 0..self.elements.len() {
            self.fields[each] = self.elements[nth];
            self.push_entry(value)?;
        }
        Some(())
    }

    fn push_entry(&mut self, value: &EncodedValue<'_>) -> Option<()> {
        let start = self.bytes.len();
        for at in &self.fields {
            let limit = self.bytes.len() + TERM_BYTES_MAX;
            put_term(&mut self.bytes, limit, value, *at, 0)?;
        }
        self.entries.push(start..self.bytes.len());
        Some(())
    }
}

/// Fails once `out` is longer than `limit`, which also bounds the work for shared arrays.
fn put_term(
    out: &mut Vec<u8>,
    limit: usize,
    value: &EncodedValue<'_>,
    at: usize,
    depth: usize,
) -> Option<()> {
    let at = value.resolve(at)?;
    // No encoding shrinks by more than half.
    let rest_from = |from| {
        let rest = value.slice(from, value.end(at)?)?;
        (rest.len() <= 2 * TERM_BYTES_MAX).then_some(rest)
    };
    match value.tag(at)? {
        host::NULL => out.push(NULL),
        tag @ (host::FLOAT64 | host::DATE) => {
            // The addition turns -0 into 0.
            let number = f64::from_le_bytes(take(&mut rest_from(at + 1)?)?) + 0.0;
            put_float(out, if tag == host::DATE { DATE } else { NUMBER }, number)?;
        }
        host::BYTES => put_escaped(out, BYTES, rest_from(value.length(at + 1)?.1)?),
        host::ARRAY => {
            let (count, mut item) = value.length(at + 1).filter(|_| depth < NESTING_MAX)?;
            out.push(ARRAY);
            for _ in 0..count {
                put_term(out, limit, value, item, depth + 1)?;
                item = value.end(item)?;
            }
            out.push(END);
        }
        _ => put_ordered(out, &mut rest_from(at)?, depth)?,
    }
    (out.len() <= limit).then_some(())
}

/// The ordered key at the end of an entry that starts with `count` terms.
pub(super) fn key_after_terms(mut entry: &[u8], count: usize) -> Option<&[u8]> {
    if let [INVALID, key @ ..] = entry {
        return (count > 0).then_some(key);
    }
    let (mut left, mut depth) = (count, 0_usize);
    while left > 0 {
        match take(&mut entry)? {
            [ARRAY] => depth += 1,
            [END] => depth = depth.checked_sub(1)?,
            [BYTES | TEXT] => drop(take_escaped(&mut entry)?),
            [NUMBER | DATE] => entry = entry.get(8..)?,
            [tag @ (BIGINT | NEGATIVE_BIGINT)] => {
                let length = take(&mut entry)?.map(|byte| byte ^ bigint_mask(tag));
                entry = entry.get(u16::from_be_bytes(length).into()..)?;
            }
            [FALSE | TRUE | NULL] => {}
            _ => return None,
        }
        left -= usize::from(depth == 0);
    }
    Some(entry)
}
