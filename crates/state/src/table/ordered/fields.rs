//! Finds fields in a value in the host's encoding (`ts/base/codec/`), without decoding it.

use std::borrow::Cow;

use crate::table::Value;

use super::key::host;

/// Deeper than the host's encoder goes.
const NESTING_MAX: usize = 1_024;

/// The host numbers the chunks around a value's large Maps with the multiples of this, and gives
/// the Maps' entries the numbers in between (`ts/shard/cache/chunked-value.ts`).
const OUTER_CHUNK_STEP: u64 = 2 << 32;

/// An encoded value without the entries of its chunked Maps, which hold no fields. Positions are
/// offsets into its bytes. Methods return `None` for what the host's encoder cannot have produced.
#[derive(Debug, Default)]
pub(crate) struct EncodedValue<'a> {
    bytes: Cow<'a, [u8]>,
    /// The position of the value itself, after its alarms and the mark for references.
    root: usize,
    /// The positions at which a Map's entries are left out.
    omitted: Vec<usize>,
    /// If the value has references, the positions of its objects in order.
    objects: Vec<usize>,
}

impl<'a> EncodedValue<'a> {
    pub(crate) fn of(value: &'a Value) -> Self {
        if let Some(whole) = value.whole() {
            return Self::whole(whole);
        }
        let mut outer = Self::default();
        for chunk in (0..).map_while(|nth| value.chunk(nth * OUTER_CHUNK_STEP)) {
            outer.bytes.to_mut().extend_from_slice(chunk);
            outer.omitted.push(outer.bytes.len());
        }
        outer
    }

    pub(crate) fn whole(bytes: &'a [u8]) -> Self {
        let mut value = Self {
            bytes: bytes.into(),
            ..Self::default()
        };
        if value.tag(0) == Some(host::ALARMS) {
            value.root = value.end(1).unwrap_or(0);
        }
        if value.tag(value.root) == Some(host::REFERENCES_FOLLOW) {
            value.root += 1;
            let mut objects = Vec::new();
            value.skip(value.root, 0, &mut |at| objects.push(at));
            value.objects = objects;
        }
        value
    }

    /// The position of a field, unless it is missing or `undefined`. Only plain objects have fields.
    pub(super) fn field(&self, path: &[Vec<u8>]) -> Option<usize> {
        let property = |at, name: &Vec<u8>| self.property(self.resolve(at)?, name);
        let at = path.iter().try_fold(self.root, property)?;
        (self.tag(at)? != host::UNDEFINED).then_some(at)
    }

    /// The position of the value, if it is a plain object.
    pub(super) fn record(&self) -> Option<usize> {
        (self.tag(self.root)? == host::OBJECT).then_some(self.root)
    }

    pub(super) fn property(&self, object: usize, name: &[u8]) -> Option<usize> {
        let mut at = (self.tag(object)? == host::OBJECT).then_some(object + 1)?;
        while self.tag(at)? != host::END {
            let value = self.end(at)?;
            if self.bytes[at..value] == *name {
                return Some(value);
            }
            at = self.end(value)?;
        }
        None
    }

    /// Follows a reference, if there is one at this position.
    pub(super) fn resolve(&self, at: usize) -> Option<usize> {
        match self.tag(at)? {
            host::REFERENCE => self.objects.get(self.length(at + 1)?.0).copied(),
            _ => Some(at),
        }
    }

    pub(super) fn tag(&self, at: usize) -> Option<u8> {
        self.bytes.get(at).copied()
    }

    pub(super) fn slice(&self, from: usize, to: usize) -> Option<&[u8]> {
        self.bytes.get(from..to)
    }

    /// Reads a varint, which the host pads to mark a Buffer. Also returns the position after it.
    pub(super) fn length(&self, from: usize) -> Option<(usize, usize)> {
        let mut length = 0;
        for (nth, byte) in self.bytes.get(from..)?.iter().take(5).enumerate() {
            length |= usize::from(byte & 0x7f) << (7 * nth);
            if *byte < 0x80 {
                return Some((length, from + nth + 1));
            }
        }
        None
    }

    /// The position after the part that starts at `at`.
    #[inline]
    pub(super) fn end(&self, at: usize) -> Option<usize> {
        let end = match self.tag(at)? {
            tag @ host::SHORT_TEXT.. => at + 1 + usize::from(tag - host::SHORT_TEXT),
            0..=host::TRUE => at + 1,
            _ => self.skip(at, 0, &mut |_| ())?,
        };
        (end <= self.bytes.len()).then_some(end)
    }

    /// Like [`Self::end`], and passes the position of each object in the part to `visit`.
    fn skip(&self, at: usize, depth: usize, visit: &mut impl FnMut(usize)) -> Option<usize> {
        let (tag, next) = (self.tag(at).filter(|_| depth < NESTING_MAX)?, at + 1);
        if is_object(tag) {
            visit(at);
        }
        let sized = |at, unit| self.length(at).map(|(length, at)| at + length * unit);
        let mut parts = |(count, at): (usize, usize)| {
            (0..count).try_fold(at, |at, _| self.skip(at, depth + 1, visit))
        };
        let mut until_end = |mut at| {
            while self.tag(at)? != host::END {
                at = parts((1, at))?;
            }
            Some(at + 1)
        };
        match tag {
            0..=host::TRUE => Some(next),
            host::INT8 => Some(next + 1),
            host::INT16 => Some(next + 2),
            host::INT32 => Some(next + 4),
            host::FLOAT64 | host::DATE => Some(next + 8),
            host::BIGINT..=host::UTF8 | host::BYTES | host::ARRAY_BUFFER => sized(next, 1),
            host::UTF16 => sized(next, 2),
            host::VIEW => sized(next + 1, 1),
            host::REFERENCE => sized(next, 0),
            host::OBJECT => until_end(next),
            host::LOOSE_ARRAY => until_end(self.length(next)?.1),
            host::ARRAY | host::SET => parts(self.length(next)?),
            host::MAP => match self.length(next)? {
                (_, at) if self.omitted.binary_search(&at).is_ok() => Some(at),
                (count, at) => parts((2 * count, at)),
            },
            host::ERROR => match parts((2, next + 1))? {
                cause if self.tag(cause)? == host::END => Some(cause + 1),
                cause => parts((1, cause)),
            },
            host::REGEXP => parts((2, next)),
            host::BOXED => parts((1, next)),
            host::SHORT_TEXT.. => Some(next + usize::from(tag - host::SHORT_TEXT)),
            _ => None,
        }
    }
}

/// Whether a tag starts an object of any kind, as opposed to a primitive or a reference.
pub(super) fn is_object(tag: u8) -> bool {
    (host::BYTES..=host::BOXED).contains(&tag) && tag != host::END
}
