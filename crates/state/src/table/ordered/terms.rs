//! Encodes a value's *terms*: its indexed fields, as bytes that sort in index order. The host does
//! the same in `ts/base/indexes/terms.ts`, and the two must agree on every value.

use crate::entry::IndexDefinition;

use super::fields::EncodedValue;
use super::key::{
    ARRAY, BIGINT, BYTES, END, FALSE, NEGATIVE_BIGINT, NESTING_MAX, NUMBER, TEXT, TRUE,
    bigint_mask, host, put_escaped, put_float, put_ordered, take, take_escaped,
};

const DATE: u8 = 9;
const NULL: u8 = 10;

/// Takes the place of the terms if a field cannot be a term. Such keys sort after all others, where
/// they can be counted and listed.
pub(super) const INVALID: u8 = 0xfe;

/// The encoded size of one term.
const TERM_BYTES_MAX: usize = 2_050;

/// Replaces the contents of `out` with a value's terms. They are empty if it lacks a field.
pub(super) fn read_terms(out: &mut Vec<u8>, value: &EncodedValue<'_>, index: &IndexDefinition) {
    out.clear();
    let mut is_valid = true;
    for path in &index.fields {
        let Some(at) = value.field(path) else {
            return out.clear();
        };
        is_valid = is_valid && put_term(out, out.len() + TERM_BYTES_MAX, value, at, 0).is_some();
    }
    if !is_valid {
        out.clear();
        out.push(INVALID);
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
