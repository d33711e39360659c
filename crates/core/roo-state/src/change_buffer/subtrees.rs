//! Tracks in which subtrees changes have happened, so that readers of a quiet subtree neither scan the
//! changes of busy ones, nor see a gap when those are evicted. Subtrees can share a hash bucket.
//!
//! This is a part of the *change buffer*, in which a server keeps its latest changes for clients
//! that have missed them. A *gap* means that changes which a reader may need are no longer there.

/// Subtrees are told apart down to this depth.
const DEPTHS: usize = 3;

/// The number of buckets per depth.
const BUCKETS: usize = 256;

pub(super) const ALL_BUCKETS: usize = DEPTHS * BUCKETS;

/// The buckets of the subtrees that contain a path.
pub(super) fn buckets(path: &[u8]) -> impl Iterator<Item = usize> {
    let names = roo_proto::path::names(path).take(DEPTHS);
    names.enumerate().scan(0u64, |hash, (depth, name)| {
        let mix = |hash: u64, word: u64| {
            (hash.rotate_left(29) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15)
        };
        let (words, rest) = name.as_chunks();
        let last = rest
            .iter()
            .fold(0, |word, byte| (word << 8) | u64::from(*byte));
        *hash = mix(
            words
                .iter()
                .copied()
                .map(u64::from_le_bytes)
                .fold(*hash, mix),
            last,
        );
        Some(depth * BUCKETS + (*hash >> 56) as usize)
    })
}

/// A set of buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subtrees([u64; ALL_BUCKETS / 64]);

impl Subtrees {
    /// The buckets in which every change at or below `path` is.
    pub(crate) fn of(path: &str) -> Self {
        let mut this = Self::default();
        buckets(path.as_bytes()).for_each(|it| this.insert(it));
        this
    }

    pub(super) const fn insert(&mut self, bucket: usize) {
        self.0[bucket / 64] |= 1 << (bucket % 64);
    }

    pub(crate) fn contains(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(other.0)
            .all(|(own, other)| own & other == other)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        (0..ALL_BUCKETS).filter(|it| (self.0[it / 64] >> (it % 64)) & 1 == 1)
    }
}
