//! Encoded values, stored whole or as chunks that can be updated individually.

use std::sync::Arc;

use crate::encoding::{Malformed, Reader, put_bytes, put_varint};
use crate::entry::{ChunkPatch, put_chunk};
use crate::limits::NUMBER_MAX;
use crate::small_bytes::SmallBytes;

/// Maximum chunks in a group, the unit of copy-on-write.
pub(crate) const GROUP_CHUNKS_MAX: usize = 128;

/// An encoded value. Cloning is O(1), and chunks are copied on write in small groups.
///
/// Chunks are opaque here: the JS runtime chooses their boundaries. Concatenated in order of their
/// numbers, they form the encoded value. A whole value counts as the single chunk 0.
#[derive(Clone, Debug)]
pub struct Value(Repr);

#[derive(Clone, Debug)]
enum Repr {
    Whole(SmallBytes),
    /// Sorted, non-empty groups of chunks, and their total length.
    Chunked(Arc<Vec<Arc<Group>>>, usize),
}

type Group = Vec<(u64, SmallBytes)>;

/// Memory overhead of a chunk.
const CHUNK_OVERHEAD_BYTES: usize = 48;

/// Minimum weight of a chunk. Snapshot indexes from before 0.3.0 may count every chunk as this
/// much.
const CHUNK_WEIGHT_MIN: usize = 96;

impl Value {
    /// The chunks with their numbers, in order.
    pub fn chunks(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let (whole, groups) = match &self.0 {
            Repr::Whole(bytes) => (Some((0, &**bytes)), [].as_slice()),
            Repr::Chunked(groups, _) => (None, groups.as_slice()),
        };
        let chunked = groups.iter().flat_map(|group| group.iter());
        whole
            .into_iter()
            .chain(chunked.map(|(number, bytes)| (*number, &**bytes)))
    }

    /// The chunk with this number.
    #[must_use]
    pub fn chunk(&self, number: u64) -> Option<&[u8]> {
        match &self.0 {
            Repr::Whole(bytes) => (number == 0).then_some(bytes),
            Repr::Chunked(groups, _) => {
                let group = &groups[group_index(groups, number)];
                let at = group.binary_search_by_key(&number, |chunk| chunk.0).ok()?;
                Some(&group[at].1)
            }
        }
    }

    /// The bytes, unless the value is chunked.
    #[must_use]
    #[inline]
    pub fn whole(&self) -> Option<&[u8]> {
        match &self.0 {
            Repr::Whole(bytes) => Some(bytes),
            Repr::Chunked(..) => None,
        }
    }

    /// The total length in bytes.
    #[must_use]
    #[inline]
    pub fn length(&self) -> usize {
        match &self.0 {
            Repr::Whole(bytes) => bytes.len(),
            Repr::Chunked(_, length) => *length,
        }
    }

    /// Approximate heap memory used.
    #[inline]
    pub(super) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Whole(bytes) => bytes.heap_bytes(),
            Repr::Chunked(groups, length) => {
                let chunks: usize = groups.iter().map(|group| group.len()).sum();
                (length + chunks * CHUNK_OVERHEAD_BYTES).max(chunks * CHUNK_WEIGHT_MIN)
            }
        }
    }

    /// Approximate memory used by chunks that are not shared with `other`. 0 for a whole value.
    #[must_use]
    pub fn unshared_chunk_bytes(&self, other: Option<&Self>) -> usize {
        let Repr::Chunked(groups, _) = &self.0 else {
            return 0;
        };
        let Some(other @ Self(Repr::Chunked(others, _))) = other else {
            return self.heap_bytes();
        };
        let bytes = unshared(groups, others).map(|(number, content)| {
            let is_shared = other.chunk(number).map(<[u8]>::as_ptr) == Some(content.as_ptr());
            CHUNK_OVERHEAD_BYTES + if is_shared { 0 } else { content.len() }
        });
        size_of_val(groups.as_slice()) + bytes.sum::<usize>()
    }

    /// The chunks that differ from `old`, in order, with `None` for removed ones. Shared groups
    /// are skipped without comparing them.
    #[must_use]
    pub fn changes_since(&self, old: &Self) -> Vec<(u64, Option<&[u8]>)> {
        let (Repr::Chunked(groups, _), Repr::Chunked(others, _)) = (&self.0, &old.0) else {
            return differences(old.chunks(), self.chunks());
        };
        if Arc::ptr_eq(groups, others) {
            return Vec::new();
        }
        differences(unshared(others, groups), unshared(groups, others))
    }

    /// Appends the concatenated chunks.
    #[inline]
    pub fn append_to(&self, out: &mut Vec<u8>) {
        if let Some(whole) = self.whole() {
            return out.extend_from_slice(whole);
        }
        self.chunks()
            .for_each(|(_, bytes)| out.extend_from_slice(bytes));
    }

    /// Applies a patch to `old`.
    #[must_use]
    pub(crate) fn patched(old: Option<Self>, chunks: ChunkPatch<'_>) -> Self {
        let old = old.filter(|_| !chunks.replaces_all);
        let mut length = old.as_ref().map_or(0, Self::length);
        let mut groups = match old.map(|old| old.0) {
            Some(Repr::Chunked(groups, _)) => groups,
            Some(Repr::Whole(bytes)) => Arc::new(vec![Arc::new(vec![(0, bytes)])]),
            None => Arc::default(),
        };
        let changing = Arc::make_mut(&mut groups);
        for (number, content) in chunks.iter() {
            length += content.map_or(0, <[u8]>::len);
            length -= put(changing, number, content).map_or(0, |old| old.len());
        }
        // Normalise, so that equal values have the same representation.
        match changing.as_slice() {
            [] => Self::from([].as_slice()),
            [group] if group.len() == 1 && group[0].0 == 0 => Self(Repr::Whole(group[0].1.clone())),
            _ => Self(Repr::Chunked(groups, length)),
        }
    }

    /// Appends the chunk count (0 for a whole value) and the content.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        if let Some(whole) = self.whole() {
            put_varint(out, 0);
            return put_bytes(out, whole);
        }
        put_varint(out, self.chunks().count() as u64);
        for (number, bytes) in self.chunks() {
            put_varint(out, number);
            put_bytes(out, bytes);
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.varint()?;
        if count == 0 {
            return Ok(Self::from(reader.bytes()?));
        }
        let mut bytes = Vec::new();
        for _ in 0..count {
            let number = reader.varint()?;
            if number > NUMBER_MAX {
                return Err(Malformed("a chunk number is too high"));
            }
            put_chunk(&mut bytes, number, Some(reader.bytes()?));
        }
        let value = Self::patched(None, ChunkPatch::new(true, &bytes)?);
        match value.whole() {
            Some(_) => Err(Malformed("a whole value is encoded as chunks")),
            None => Ok(value),
        }
    }
}

/// The chunks of the groups that are not shared with `others`.
fn unshared<'a>(
    groups: &'a [Arc<Group>],
    others: &[Arc<Group>],
) -> impl Iterator<Item = (u64, &'a [u8])> {
    let mut others = others.iter().peekable();
    let own = groups.iter().filter(move |group| {
        // Most groups are shared, so compare pointers before dereferencing.
        let is_before = |it: &&Arc<Group>| !Arc::ptr_eq(it, group) && it[0].0 <= group[0].0;
        while others.next_if(is_before).is_some() {}
        others.next_if(|it| Arc::ptr_eq(it, group)).is_none()
    });
    own.flat_map(|group| group.iter().map(|(number, bytes)| (*number, &**bytes)))
}

/// Diffs two sorted sequences of chunks.
fn differences<'a, 'b>(
    old: impl Iterator<Item = (u64, &'b [u8])>,
    present: impl Iterator<Item = (u64, &'a [u8])>,
) -> Vec<(u64, Option<&'a [u8]>)> {
    let mut old = old.peekable();
    let mut changes = Vec::new();
    for (number, content) in present {
        while let Some((deleted, _)) = old.next_if(|it| it.0 < number) {
            changes.push((deleted, None));
        }
        let was = old.next_if(|it| it.0 == number);
        if !was.is_some_and(|(_, was)| std::ptr::eq(was, content) || was == content) {
            changes.push((number, Some(content)));
        }
    }
    changes.extend(old.map(|(deleted, _)| (deleted, None)));
    changes
}

/// The index of the group where a chunk belongs, or 0 if there are no groups.
fn group_index(groups: &[Arc<Group>], number: u64) -> usize {
    let position = groups.partition_point(|group| group[0].0 <= number);
    position.saturating_sub(1)
}

/// Sets or removes a chunk, and returns its old content.
fn put(groups: &mut Vec<Arc<Group>>, number: u64, content: Option<&[u8]>) -> Option<SmallBytes> {
    let at = group_index(groups, number);
    let Some(group) = groups.get_mut(at) else {
        if let Some(content) = content {
            groups.push(Arc::new(vec![(number, SmallBytes::from(content))]));
        }
        return None;
    };
    match (
        group.binary_search_by_key(&number, |chunk| chunk.0),
        content,
    ) {
        (Ok(found), Some(content)) => {
            let chunk = &mut Arc::make_mut(group)[found].1;
            Some(std::mem::replace(chunk, SmallBytes::from(content)))
        }
        (Err(position), Some(content)) => {
            let chunks = Arc::make_mut(group);
            chunks.insert(position, (number, SmallBytes::from(content)));
            if chunks.len() > GROUP_CHUNKS_MAX {
                let upper = chunks.split_off(chunks.len() / 2);
                groups.insert(at + 1, Arc::new(upper));
            }
            None
        }
        (Ok(_), None) if group.len() == 1 => Some(groups.remove(at)[0].1.clone()),
        (Ok(found), None) => Some(Arc::make_mut(group).remove(found).1),
        (Err(_), None) => None,
    }
}

impl From<&[u8]> for Value {
    #[inline(always)]
    fn from(bytes: &[u8]) -> Self {
        Self(Repr::Whole(SmallBytes::from(bytes)))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.chunks().eq(other.chunks())
    }
}

impl Eq for Value {}
