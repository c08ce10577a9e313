//! Converts between the host's key encoding and *ordered keys*, whose bytes sort like the keys.
//! `docs/internals/formats.md` has both layouts.

use crate::encoding::{Reader, put_bytes, put_varint};

/// Tags of the host's encoding (`ts/base/codec/tags.ts`).
pub(super) mod host {
    pub(crate) const TINY_INTEGER_MAX: u8 = 0x3f;
    pub(crate) const UNDEFINED: u8 = 0x40;
    pub(crate) const NULL: u8 = 0x41;
    pub(crate) const FALSE: u8 = 0x42;
    pub(crate) const TRUE: u8 = 0x43;
    pub(crate) const INT8: u8 = 0x44;
    pub(crate) const INT16: u8 = 0x45;
    pub(crate) const INT32: u8 = 0x46;
    pub(crate) const FLOAT64: u8 = 0x47;
    pub(crate) const BIGINT: u8 = 0x48;
    pub(crate) const NEGATIVE_BIGINT: u8 = 0x49;
    pub(crate) const LATIN1: u8 = 0x4a;
    pub(crate) const UTF8: u8 = 0x4b;
    pub(crate) const UTF16: u8 = 0x4c;
    pub(crate) const BYTES: u8 = 0x4d;
    pub(crate) const ARRAY: u8 = 0x4e;
    pub(crate) const LOOSE_ARRAY: u8 = 0x4f;
    pub(crate) const OBJECT: u8 = 0x50;
    pub(crate) const END: u8 = 0x51;
    pub(crate) const DATE: u8 = 0x52;
    pub(crate) const MAP: u8 = 0x53;
    pub(crate) const SET: u8 = 0x54;
    pub(crate) const ARRAY_BUFFER: u8 = 0x55;
    pub(crate) const VIEW: u8 = 0x56;
    pub(crate) const ERROR: u8 = 0x57;
    pub(crate) const REGEXP: u8 = 0x58;
    pub(crate) const BOXED: u8 = 0x59;
    pub(crate) const REFERENCE: u8 = 0x5a;
    pub(crate) const REFERENCES_FOLLOW: u8 = 0x5b;
    pub(crate) const ALARMS: u8 = 0x5e;
    pub(crate) const SHORT_TEXT: u8 = 0x80;
}

/// Ends a byte string, a string or an array, and sorts before any continuation.
pub(super) const END: u8 = 0;
pub(super) const BYTES: u8 = 1;
pub(super) const TEXT: u8 = 2;
pub(super) const NEGATIVE_BIGINT: u8 = 3;
pub(super) const BIGINT: u8 = 4;
pub(super) const NUMBER: u8 = 5;
pub(super) const FALSE: u8 = 6;
pub(super) const TRUE: u8 = 7;
pub(super) const ARRAY: u8 = 8;
/// Follows a zero byte that is content.
const ESCAPE: u8 = 0xff;

pub(super) const NESTING_MAX: usize = 16;
const SIGN: u64 = 1 << 63;

/// The ordered form of an encoded key, or `None` if the host's encoder cannot have produced it.
/// Different keys have different ordered forms.
#[must_use]
pub fn ordered_key(key: &[u8]) -> Option<Vec<u8>> {
    let mut ordered = Vec::with_capacity(2 * key.len() + 16);
    put_ordered(&mut ordered, &mut &key[..], 0)?;
    // The round trip rejects trailing bytes and every encoding but the canonical one.
    let mut canonical = Vec::with_capacity(key.len());
    decode_key(&ordered, &mut canonical)?;
    (canonical == key).then_some(ordered)
}

/// Replaces the contents of `out` with the host's encoding of an ordered key.
pub(crate) fn decode_key(mut ordered: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    put_host(out, &mut ordered, 0)?;
    ordered.is_empty().then_some(())
}

pub(super) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_length(rest: &mut &[u8]) -> Option<usize> {
    let mut reader = Reader::new(rest);
    let length = reader.varint_u32().ok()?;
    *rest = reader.rest();
    Some(length as usize)
}

fn take_sized<'a>(rest: &mut &'a [u8], unit: usize) -> Option<&'a [u8]> {
    let length = take_length(rest)?.checked_mul(unit)?;
    rest.split_off(..length)
}

pub(super) fn put_ordered(out: &mut Vec<u8>, rest: &mut &[u8], depth: usize) -> Option<()> {
    let [tag] = take(rest)?;
    match tag {
        0..=host::TINY_INTEGER_MAX => put_number(out, tag.into())?,
        host::INT8 => put_number(out, i8::from_le_bytes(take(rest)?).into())?,
        host::INT16 => put_number(out, i16::from_le_bytes(take(rest)?).into())?,
        host::INT32 => put_number(out, i32::from_le_bytes(take(rest)?).into())?,
        host::FLOAT64 => put_number(out, f64::from_le_bytes(take(rest)?))?,
        host::FALSE => out.push(FALSE),
        host::TRUE => out.push(TRUE),
        host::BIGINT => put_bigint(out, BIGINT, take_sized(rest, 1)?)?,
        host::NEGATIVE_BIGINT => put_bigint(out, NEGATIVE_BIGINT, take_sized(rest, 1)?)?,
        host::BYTES => put_escaped(out, BYTES, take_sized(rest, 1)?),
        host::UTF8 => put_escaped(out, TEXT, take_sized(rest, 1)?),
        host::UTF16 => put_escaped(out, TEXT, &utf16_to_wtf8(take_sized(rest, 2)?)),
        host::LATIN1 => put_latin1(out, take_sized(rest, 1)?),
        host::SHORT_TEXT.. => {
            put_latin1(out, rest.split_off(..usize::from(tag - host::SHORT_TEXT))?);
        }
        host::ARRAY if depth < NESTING_MAX => {
            out.push(ARRAY);
            for _ in 0..take_length(rest)? {
                put_ordered(out, rest, depth + 1)?;
            }
            out.push(END);
        }
        _ => return None,
    }
    Some(())
}

fn put_number(out: &mut Vec<u8>, number: f64) -> Option<()> {
    put_float(out, NUMBER, number)
}

pub(super) fn put_float(out: &mut Vec<u8>, tag: u8, number: f64) -> Option<()> {
    let bits = number.to_bits();
    out.push(tag);
    out.extend(if bits < SIGN { bits | SIGN } else { !bits }.to_be_bytes());
    (!number.is_nan()).then_some(())
}

/// A negative number has all bits inverted, so that larger magnitudes sort first.
pub(super) fn bigint_mask(tag: u8) -> u8 {
    if tag == NEGATIVE_BIGINT { 0xff } else { 0 }
}

/// `magnitude` is little-endian.
fn put_bigint(out: &mut Vec<u8>, tag: u8, magnitude: &[u8]) -> Option<()> {
    let length = u16::try_from(magnitude.len()).ok()?.to_be_bytes();
    let bytes = length.iter().chain(magnitude.iter().rev());
    out.push(tag);
    out.extend(bytes.map(|byte| byte ^ bigint_mask(tag)));
    magnitude
        .last()
        .map_or(tag == BIGINT, |highest| *highest != 0)
        .then_some(())
}

fn put_latin1(out: &mut Vec<u8>, text: &[u8]) {
    if text.is_ascii() {
        return put_escaped(out, TEXT, text);
    }
    let text: String = text.iter().copied().map(char::from).collect();
    put_escaped(out, TEXT, text.as_bytes());
}

pub(super) fn put_escaped(out: &mut Vec<u8>, tag: u8, content: &[u8]) {
    out.push(tag);
    for part in content.split_inclusive(|byte| *byte == 0) {
        out.extend_from_slice(part);
        if part.ends_with(&[0]) {
            out.push(ESCAPE);
        }
    }
    out.push(END);
}

/// WTF-8 is UTF-8 that also encodes lone surrogates, like other code points of three bytes.
fn utf16_to_wtf8(text: &[u8]) -> Vec<u8> {
    let units = text.as_chunks().0.iter().copied().map(u16::from_le_bytes);
    let mut out = Vec::new();
    for decoded in char::decode_utf16(units) {
        match decoded.map_err(|error| error.unpaired_surrogate()) {
            Ok(character) => out.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            Err(lone) => {
                out.push(0xed);
                out.extend([lone >> 6, lone].map(|bits| 0x80 | (bits & 0x3f) as u8));
            }
        }
    }
    out
}

fn wtf8_to_utf16(mut text: &[u8]) -> Option<Vec<u16>> {
    let mut units = Vec::new();
    while let Some(chunk) = text.utf8_chunks().next() {
        units.extend(chunk.valid().encode_utf16());
        text = &text[chunk.valid().len()..];
        if !text.is_empty() {
            let [_, high, low] = take::<3>(&mut text).filter(|[first, ..]| *first == 0xed)?;
            units.push(0xd000 | u16::from(high & 0x3f) << 6 | u16::from(low & 0x3f));
        }
    }
    Some(units)
}

fn put_host(out: &mut Vec<u8>, rest: &mut &[u8], depth: usize) -> Option<()> {
    let [tag] = take(rest)?;
    match tag {
        BYTES => {
            out.push(host::BYTES);
            put_bytes(out, &take_escaped(rest)?);
        }
        TEXT => put_host_text(out, &take_escaped(rest)?)?,
        BIGINT | NEGATIVE_BIGINT => {
            let mask = bigint_mask(tag);
            let length = u16::from_be_bytes(take(rest)?.map(|byte| byte ^ mask));
            let magnitude = rest.split_off(..usize::from(length))?;
            out.push(match tag {
                BIGINT => host::BIGINT,
                _ => host::NEGATIVE_BIGINT,
            });
            put_varint(out, length.into());
            out.extend(magnitude.iter().rev().map(|byte| byte ^ mask));
        }
        NUMBER => {
            let bits = u64::from_be_bytes(take(rest)?);
            let bits = if bits < SIGN { !bits } else { bits ^ SIGN };
            put_host_number(out, f64::from_bits(bits));
        }
        FALSE => out.push(host::FALSE),
        TRUE => out.push(host::TRUE),
        ARRAY if depth < NESTING_MAX => {
            out.push(host::ARRAY);
            let (start, mut count) = (out.len(), 0);
            while *rest.first()? != END {
                put_host(out, rest, depth + 1)?;
                count += 1;
            }
            *rest = &rest[1..];
            let items_end = out.len();
            put_varint(out, count);
            let count_bytes = out.len() - items_end;
            out[start..].rotate_right(count_bytes);
        }
        _ => return None,
    }
    Some(())
}

pub(super) fn take_escaped<'a>(rest: &mut &'a [u8]) -> Option<std::borrow::Cow<'a, [u8]>> {
    let mut unescaped = Vec::new();
    loop {
        let zero = rest.iter().position(|byte| *byte == 0)?;
        let part = rest.split_off(..=zero)?;
        if rest.first() == Some(&ESCAPE) {
            *rest = &rest[1..];
            unescaped.extend_from_slice(part);
        } else if unescaped.is_empty() {
            return Some(part[..zero].into());
        } else {
            unescaped.extend_from_slice(&part[..zero]);
            return Some(unescaped.into());
        }
    }
}

fn put_host_number(out: &mut Vec<u8>, number: f64) {
    let integer = number as i32;
    if f64::from(integer) != number {
        out.push(host::FLOAT64);
        return out.extend(number.to_le_bytes());
    }
    let (tag, length) = match integer {
        0..=0x3f => (integer as u8, 0),
        _ if i8::try_from(integer).is_ok() => (host::INT8, 1),
        _ if i16::try_from(integer).is_ok() => (host::INT16, 2),
        _ => (host::INT32, 4),
    };
    out.push(tag);
    out.extend_from_slice(&integer.to_le_bytes()[..length]);
}

fn put_host_text(out: &mut Vec<u8>, text: &[u8]) -> Option<()> {
    if text.is_ascii() {
        put_host_latin1(out, text);
    } else if let Ok(text) = str::from_utf8(text) {
        match text
            .chars()
            .map(u8::try_from)
            .collect::<Result<Vec<_>, _>>()
        {
            Ok(latin1) => put_host_latin1(out, &latin1),
            Err(_) => {
                out.push(host::UTF8);
                put_bytes(out, text.as_bytes());
            }
        }
    } else {
        let units = wtf8_to_utf16(text)?;
        out.push(host::UTF16);
        put_varint(out, units.len() as u64);
        out.extend(units.into_iter().flat_map(u16::to_le_bytes));
    }
    Some(())
}

fn put_host_latin1(out: &mut Vec<u8>, text: &[u8]) {
    if text.len() < usize::from(host::SHORT_TEXT) {
        out.push(host::SHORT_TEXT | text.len() as u8);
        out.extend_from_slice(text);
    } else {
        out.push(host::LATIN1);
        put_bytes(out, text);
    }
}
