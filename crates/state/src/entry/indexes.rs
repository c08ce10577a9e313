//! The definitions of a keyspace's declared indexes.

use std::sync::Arc;

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};

/// A keyspace's declared indexes at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexSet {
    /// Rises with every change.
    pub version: u32,
    /// In ascending order of their numbers.
    pub indexes: Vec<Arc<IndexDefinition>>,
}

/// An index on fields of the values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexDefinition {
    /// The version that added the index, so at least 1. Its fields never change.
    pub number: u32,
    /// Whether a key may gain terms only through the host, which claims them.
    pub is_unique: bool,
    /// For each field, the names of the properties that lead to it, in the host's encoding.
    pub fields: Vec<Vec<Vec<u8>>>,
    /// The position of the field that gives a key an entry for each of its elements.
    pub each: Option<usize>,
}

/// Precedes the position of an `{ each }` field. 0.5.0 reads it as the field count and rejects it.
const EACH_FOLLOWS: u64 = 0;

impl IndexSet {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.version.into());
        for index in &self.indexes {
            put_varint(out, index.number.into());
            put_varint(out, index.is_unique.into());
            if let Some(each) = index.each {
                put_varint(out, EACH_FOLLOWS);
                put_varint(out, each as u64);
            }
            put_varint(out, index.fields.len() as u64);
            for path in &index.fields {
                put_varint(out, path.len() as u64);
                path.iter().for_each(|name| put_bytes(out, name));
            }
        }
    }

    /// Reads all remaining bytes.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let version = reader.varint_u32()?;
        let mut indexes = Vec::new();
        while !reader.is_empty() {
            indexes.push(Arc::new(IndexDefinition::read(reader)?));
        }
        Ok(Self { version, indexes })
    }

    pub(crate) fn check(&self) -> Result<(), Malformed> {
        let is_valid = |it: &Arc<IndexDefinition>| {
            (1..=self.version).contains(&it.number) && it.each.unwrap_or(0) < it.fields.len()
        };
        let is_sorted = self.indexes.is_sorted_by(|a, b| a.number < b.number);
        match is_sorted && self.indexes.iter().all(is_valid) {
            true => Ok(()),
            false => Err(Malformed("an index is out of order or lacks a field")),
        }
    }
}

impl IndexDefinition {
    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (number, is_unique) = (reader.varint_u32()?, reader.varint()? != 0);
        let (each, count) = match reader.varint()? {
            EACH_FOLLOWS => (Some(reader.varint_u32()? as usize), reader.varint()?),
            count => (None, count),
        };
        let fields = (0..count).map(|_| read_path(reader));
        Ok(Self {
            number,
            is_unique,
            fields: fields.collect::<Result<_, _>>()?,
            each,
        })
    }
}

fn read_path(reader: &mut Reader<'_>) -> Result<Vec<Vec<u8>>, Malformed> {
    let names = (0..reader.varint()?).map(|_| Ok(reader.bytes()?.to_vec()));
    names.collect()
}
