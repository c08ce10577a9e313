//! Ordered keys sort like the keys that they stand for, and convert back.

use std::cmp::Ordering;

use proptest::collection::vec;
use proptest::prelude::*;

use crate::encoding::{put_bytes, put_varint};
use crate::ordered_key;

/// A key. The derived order is the documented one.
#[derive(Clone, Debug, PartialEq, PartialOrd)]
pub(super) enum Key {
    Bytes(Vec<u8>),
    /// Code points, which may be lone high surrogates.
    Text(Vec<u32>),
    Bigint(i128),
    Number(f64),
    Boolean(bool),
    Array(Vec<Key>),
}

impl Key {
    /// Encodes the key as `ts/base/codec/key.ts` does.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Bytes(bytes) => {
                out.push(0x4d);
                put_bytes(&mut out, bytes);
            }
            Self::Text(points) => encode_text(&mut out, points),
            Self::Bigint(number) => {
                out.push(if *number < 0 { 0x49 } else { 0x48 });
                let magnitude = number.unsigned_abs();
                let length = (128 - magnitude.leading_zeros()).div_ceil(8) as usize;
                put_bytes(&mut out, &magnitude.to_le_bytes()[..length]);
            }
            Self::Number(number) => out = encode_number(*number),
            Self::Boolean(flag) => out.push(0x42 + u8::from(*flag)),
            Self::Array(items) => {
                out.push(0x4e);
                put_varint(&mut out, items.len() as u64);
                out.extend(items.iter().flat_map(Self::encode));
            }
        }
        out
    }
}

fn encode_number(number: f64) -> Vec<u8> {
    let tagged = |tag: u8, bytes: &[u8]| [&[tag], bytes].concat();
    match number as i64 {
        whole if whole as f64 != number => tagged(0x47, &number.to_le_bytes()),
        whole @ 0..64 => vec![whole as u8],
        whole @ -0x80..0x80 => tagged(0x44, &whole.to_le_bytes()[..1]),
        whole @ -0x8000..0x8000 => tagged(0x45, &whole.to_le_bytes()[..2]),
        whole @ -0x8000_0000..0x8000_0000 => tagged(0x46, &whole.to_le_bytes()[..4]),
        _ => tagged(0x47, &number.to_le_bytes()),
    }
}

fn encode_text(out: &mut Vec<u8>, points: &[u32]) {
    let latin1: Result<Vec<u8>, _> = points.iter().map(|it| u8::try_from(*it)).collect();
    let unicode: Option<String> = points.iter().map(|it| char::from_u32(*it)).collect();
    match (latin1, unicode) {
        (Ok(text), _) if text.len() < 128 => {
            out.push(0x80 | text.len() as u8);
            out.extend(text);
        }
        (Ok(text), _) => {
            out.push(0x4a);
            put_bytes(out, &text);
        }
        (_, Some(text)) => {
            out.push(0x4b);
            put_bytes(out, text.as_bytes());
        }
        _ => {
            let units = points
                .iter()
                .flat_map(|point| match char::from_u32(*point) {
                    Some(character) => character.encode_utf16(&mut [0; 2]).to_vec(),
                    None => vec![*point as u16],
                });
            let units: Vec<u16> = units.collect();
            out.push(0x4c);
            put_varint(out, units.len() as u64);
            out.extend(units.into_iter().flat_map(u16::to_le_bytes));
        }
    }
}

/// Draws from few distinct parts, so that keys often share prefixes.
fn key() -> impl Strategy<Value = Key> {
    let select = prop::sample::select;
    let point = select(vec![
        0, 1, 97, 0x7f, 0xe9, 0xff, 0x100, 0xd800, 0xffff, 0x1f600,
    ]);
    let edges = [0.5, 63.0, 64.0, 128.0, 32_768.0, 2_147_483_648.0, 5e-324];
    let edges = edges.into_iter().chain([f64::INFINITY]);
    let numbers: Vec<f64> = edges
        .flat_map(|it| [it, -it, it - 1.0, -it - 1.0])
        .collect();
    let leaf = prop_oneof![
        vec(prop::sample::select(vec![0, 1, 0xfe, 0xff]), 0..4).prop_map(Key::Bytes),
        vec(point, 0..4).prop_map(Key::Text),
        (126..130_usize).prop_map(|length| Key::Text(vec![0xe9; length])),
        (any::<i128>(), 0..128).prop_map(|(number, shift)| Key::Bigint(number >> shift)),
        prop::sample::select(numbers).prop_map(Key::Number),
        any::<bool>().prop_map(Key::Boolean),
        (126..130_usize).prop_map(|length| Key::Array(vec![Key::Boolean(true); length])),
    ];
    leaf.prop_recursive(3, 12, 3, |item| vec(item, 0..4).prop_map(Key::Array))
}

proptest! {
    #[test]
    fn ordered_keys_sort_like_their_keys(keys in vec(key(), 2..20)) {
        let ordered: Vec<_> = keys.iter().map(|key| ordered_key(&key.encode()).unwrap()).collect();
        for (a, ordered_a) in keys.iter().zip(&ordered) {
            for (b, ordered_b) in keys.iter().zip(&ordered) {
                let found: Ordering = ordered_a.cmp(ordered_b);
                prop_assert_eq!(Some(found), a.partial_cmp(b), "{:?} {:?}", a, b);
            }
        }
    }

    #[test]
    fn a_damaged_key_never_takes_the_place_of_another(
        key in key(),
        at: prop::sample::Index,
        byte: u8,
    ) {
        let (intact, mut damaged) = (key.encode(), key.encode());
        *at.get_mut(&mut damaged) = byte;
        prop_assert_eq!(ordered_key(&damaged) == ordered_key(&intact), damaged == intact);
    }
}

#[test]
fn the_layout_is_stable() {
    let key = Key::Array(vec![
        Key::Bytes(vec![0]),
        Key::Text(vec![0xe9]),
        Key::Bigint(-258),
        Key::Bigint(1),
        Key::Number(1.0),
        Key::Boolean(false),
        Key::Boolean(true),
    ]);
    let parts: [&[u8]; 7] = [
        &[8],
        &[1, 0, 0xff, 0],
        &[2, 0xc3, 0xa9, 0],
        &[3, 0xff, 0xfd, 0xfe, 0xfd],
        &[4, 0, 1, 1],
        &[5, 0xbf, 0xf0, 0, 0, 0, 0, 0, 0],
        &[6, 7, 0],
    ];
    assert_eq!(ordered_key(&key.encode()), Some(parts.concat()));
}

#[test]
fn only_canonical_encodings_are_keys() {
    let nan = [&[0x47][..], &f64::NAN.to_le_bytes()].concat();
    let minus_zero = [&[0x47][..], &(-0.0_f64).to_le_bytes()].concat();
    let too_deep = [[0x4e, 1].repeat(17), vec![0]].concat();
    let others: [&[u8]; 6] = [
        &[],
        &[0x44, 5],
        &[1, 1],
        &[0x49, 0],
        &[0x4b, 1, 97],
        &[0x41],
    ];
    for key in others.into_iter().chain([&nan[..], &minus_zero, &too_deep]) {
        assert_eq!(ordered_key(key), None, "{key:?}");
    }
}
