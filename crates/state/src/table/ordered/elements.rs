//! Finds the elements of an `{ each }` field in an encoded value. The host does the same in
//! `ts/base/indexes/elements.ts`, and the two must agree on every value.

use super::fields::{EncodedValue, is_object};
use super::key::host;

/// The elements that one value may have in all the arrays and Sets on a field's path together. It
/// also bounds the work for shared arrays.
const ELEMENTS_MAX: usize = 1_000;

/// Appends the positions of the values at a path, which enters every array and Set that is the
/// value of a property on it. Anything else counts as a single element. Missing and `undefined` ones
/// are left out. Fails if there are too many, or if the path leads into another kind of object.
pub(super) fn find_elements(
    found: &mut Vec<usize>,
    value: &EncodedValue<'_>,
    path: &[Vec<u8>],
) -> Option<()> {
    let mut search = Search {
        value,
        found,
        elements_left: ELEMENTS_MAX,
    };
    match value.record() {
        Some(record) => search.follow(record, path),
        None => Some(()),
    }
}

struct Search<'a> {
    value: &'a EncodedValue<'a>,
    found: &'a mut Vec<usize>,
    elements_left: usize,
}

impl Search<'_> {
    /// Follows the rest of the path from one element.
    fn follow(&mut self, element: usize, path: &[Vec<u8>]) -> Option<()> {
        let at = self.value.resolve(element)?;
        match (self.value.tag(at)?, path) {
            (host::UNDEFINED, _) => {}
            (_, []) => self.found.push(at),
            (host::OBJECT, [name, rest @ ..]) => {
                if let Some(child) = self.value.property(at, name) {
                    self.enter(child, rest)?;
                }
            }
            (tag, _) if is_object(tag) => return None,
            _ => {}
        }
        Some(())
    }

    /// Follows the rest of the path from each element of a property's value.
    fn enter(&mut self, child: usize, path: &[Vec<u8>]) -> Option<()> {
        let at = self.value.resolve(child)?;
        if !matches!(self.value.tag(at)?, host::ARRAY | host::SET) {
            return self.follow(at, path);
        }
        let (count, mut item) = self.value.length(at + 1)?;
        self.elements_left = self.elements_left.checked_sub(count)?;
        for _ in 0..count {
            self.follow(item, path)?;
            item = self.value.end(item)?;
        }
        Some(())
    }
}
