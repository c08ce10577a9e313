//! Which hashes a node of the trie is there for: three bits of them a level.

use raft_kv_routing::HASH_BITS;

const BITS_PER_LEVEL: u32 = 3;
pub(super) const FANOUT: usize = 1 << BITS_PER_LEVEL;

/// The hashes that a node is there for: those that begin with the same bits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    /// The lowest of them.
    pub(super) base: u32,
    /// How many bits are left to tell them apart.
    bits: u32,
}

impl Span {
    /// All hashes: the span of the root.
    pub(super) const ALL: Self = Self {
        base: 0,
        bits: HASH_BITS,
    };

    /// All that have a hash, from the lowest one up.
    pub(super) fn around(hash: u32) -> impl Iterator<Item = Self> {
        (0..=HASH_BITS)
            .step_by(BITS_PER_LEVEL as usize)
            .map(move |bits| Self {
                base: hash >> bits << bits,
                bits,
            })
    }

    /// The first hash behind the span.
    pub(super) fn end(self) -> u32 {
        self.base + (1 << self.bits)
    }

    /// The span of a child.
    pub(super) fn child(self, slot: usize) -> Self {
        let bits = self.bits - BITS_PER_LEVEL;
        Self {
            base: self.base + ((slot as u32) << bits),
            bits,
        }
    }

    /// Those of all children.
    pub(super) fn children(self) -> [Self; FANOUT] {
        std::array::from_fn(|slot| self.child(slot))
    }

    /// The child that is there for a hash.
    pub(super) fn slot_of(self, hash: u32) -> usize {
        (hash >> (self.bits - BITS_PER_LEVEL)) as usize % FANOUT
    }

    /// About where a hash stands among so many.
    pub(super) fn place_among(self, count: usize, hash: u32) -> usize {
        let behind = u64::from(hash - self.base) * count as u64;
        (behind >> self.bits) as usize
    }

    /// Whether nothing is left to tell hashes apart.
    pub(super) fn is_lowest(self) -> bool {
        self.bits == 0
    }

    /// All children, each with its part of what is in the order of its hashes.
    pub(super) fn deal<T>(self, mut rest: &[T], hash_of: fn(&T) -> u32) -> [(Self, &[T]); FANOUT] {
        self.children().map(|child| {
            let own;
            (own, rest) = rest.split_at(rest.partition_point(|it| hash_of(it) < child.end()));
            (child, own)
        })
    }
}
