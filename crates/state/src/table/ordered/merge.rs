//! Merges the sorted sources of an ordered index.

use std::cmp::Ordering;
use std::fmt::Debug;
use std::sync::Arc;

use crate::table::{NonBlockingScan, ReadMode};

use super::tree::{Chunk, Direction, Item, KeyTree};

/// The ordered keys and tombstones of one snapshot layer. A failed blocking read returns no keys
/// and sets the state's [`DamageFlag`](crate::table::DamageFlag).
pub(crate) trait StoredKeys: Debug + Send + Sync {
    /// The first items beyond a boundary. The outer `None` means that a non-blocking read failed.
    fn seek(&self, boundary: &[u8], direction: Direction, mode: ReadMode) -> Option<Option<Chunk>>;
}

#[derive(Clone, Debug)]
pub(super) enum Source {
    Added(KeyTree),
    Removed(KeyTree),
    Layer(Arc<dyn StoredKeys>),
}

/// The kind of source that an item comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Added,
    Removed,
    Layer,
}

impl Source {
    fn seek(&self, boundary: &[u8], direction: Direction) -> Option<Chunk> {
        match self {
            Self::Added(tree) | Self::Removed(tree) => tree.seek(boundary, direction),
            Self::Layer(layer) => {
                let read = layer.seek(boundary, direction, NonBlockingScan::mode());
                if read.is_none() {
                    NonBlockingScan::abort();
                }
                read?
            }
        }
    }

    fn place(&self) -> Place {
        match self {
            Self::Added(_) => Place::Added,
            Self::Removed(_) => Place::Removed,
            Self::Layer(_) => Place::Layer,
        }
    }
}

#[derive(Clone, Debug)]
struct Cursor {
    source: Source,
    /// Of equal keys, the one with the lowest rank wins.
    rank: usize,
    chunk: Chunk,
}

impl Cursor {
    fn head(&self, direction: Direction) -> &Item {
        let Chunk { items, rest } = &self.chunk;
        match direction {
            Direction::Ascending => &items[rest.start],
            Direction::Descending => &items[rest.end - 1],
        }
    }

    /// Returns `false` at the end of the source.
    fn advance(&mut self, direction: Direction) -> bool {
        if self.chunk.rest.len() == 1 {
            return self.seek(&direction.after(&self.head(direction).key), direction);
        }
        match direction {
            Direction::Ascending => self.chunk.rest.start += 1,
            Direction::Descending => self.chunk.rest.end -= 1,
        }
        true
    }

    fn seek(&mut self, boundary: &[u8], direction: Direction) -> bool {
        let found = self.source.seek(boundary, direction);
        found.map(|chunk| self.chunk = chunk).is_some()
    }

    fn compare(&self, other: &Self, direction: Direction) -> Ordering {
        let keys = self.head(direction).key[..].cmp(&other.head(direction).key);
        let keys = match direction {
            Direction::Ascending => keys,
            Direction::Descending => keys.reverse(),
        };
        keys.then(self.rank.cmp(&other.rank))
    }
}

/// Yields each key once, from the first source that has it.
#[derive(Clone, Debug)]
pub(super) struct Merge {
    /// The unfinished sources, sorted by their next item.
    cursors: Vec<Cursor>,
    direction: Direction,
}

impl Merge {
    /// Each source starts at its own boundary.
    pub(super) fn new<'a>(
        sources: impl IntoIterator<Item = (Source, &'a [u8])>,
        direction: Direction,
    ) -> Self {
        let start = |(rank, (source, boundary)): (usize, (Source, &[u8]))| {
            Some(Cursor {
                chunk: source.seek(boundary, direction)?,
                source,
                rank,
            })
        };
        let mut cursors: Vec<_> = sources.into_iter().enumerate().filter_map(start).collect();
        cursors.sort_by(|a, b| a.compare(b, direction));
        Self { cursors, direction }
    }

    /// Moves all sources except the added keys beyond a boundary.
    pub(super) fn skip_stored(&mut self, boundary: &[u8]) {
        let direction = self.direction;
        self.cursors.retain_mut(|cursor| {
            cursor.source.place() == Place::Added
                || direction.is_beyond(&cursor.head(direction).key, boundary)
                || cursor.seek(boundary, direction)
        });
        self.cursors.sort_by(|a, b| a.compare(b, direction));
    }
}

impl Iterator for Merge {
    type Item = (Item, Place);

    fn next(&mut self) -> Option<(Item, Place)> {
        let Self { cursors, direction } = self;
        let first = cursors.first()?;
        let (item, place) = (first.head(*direction).clone(), first.source.place());
        while let Some(first) = cursors.first_mut()
            && first.head(*direction).key == item.key
        {
            if first.advance(*direction) {
                let is_earlier = |other: &&Cursor| other.compare(&cursors[0], *direction).is_lt();
                let earlier = cursors[1..].iter().take_while(is_earlier).count();
                cursors[..=earlier].rotate_left(1);
            } else {
                cursors.remove(0);
            }
        }
        Some((item, place))
    }
}
