//! The hash table with which the tree finds a node by its path. To save memory, it stores no paths:
//! it maps a path's hash to the node's *slot*, its index in the tree's storage for nodes.

use alloc::boxed::Box;
use core::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use super::node::Node;
use crate::slab::Slab;

/// The index has `2^SHARD_BITS` shards. Fewer are too slow to resize: with 256 shards and
/// 10,000,000 nodes, growing one delayed a create by 2.5 ms. An empty shard takes only 32 bytes.
const SHARD_BITS: u32 = 10;

/// A shard shrinks when it takes more than this for each entry, which happens when it's a quarter full.
const MAX_ENTRY_BYTES: usize = 23;
/// Tiny shards don't shrink, because they would soon grow again.
const SLACK_ENTRIES: usize = 4;

/// Hashes paths.
#[derive(Clone, Debug)]
pub(crate) struct PathHasher(FixedState);

impl PathHasher {
    pub(crate) fn new(seed: u64) -> Self {
        Self(FixedState::with_seed(seed))
    }

    #[allow(clippy::cast_possible_truncation)] // Any 32 bits of the hash will do.
    pub(crate) fn hash(&self, path: &str) -> u32 {
        (self.0.hash_one(path.as_bytes()) >> 16) as u32
    }
}

/// A hash table of node slots, split into many shards so that resizing one takes little time.
#[derive(Debug)]
pub(super) struct Index(Box<[HashTable<u32>]>);

/// The shard for a hash. The distribution is deliberately uneven: the first shard gets half as many
/// hashes as the last, so that they resize at different times. Equal shards would all double within
/// a few creates of each other.
const fn shard(hash: u32) -> usize {
    let x = (hash >> 16) as u64;
    // With x between 0 and 1, this is (4x - x^2) / 3.
    (((((4 << 16) - x) * x) / 3) >> (32 - SHARD_BITS)) as usize
}

/// Whether two hashes belong to the same shard.
pub(super) const fn is_same_shard(a: u32, b: u32) -> bool {
    shard(a) == shard(b)
}

/// Expands a path hash to the 64 bits that a shard's hash table needs.
///
/// The table uses the lowest and the highest bits of the result, and both must vary although all
/// hashes in a shard have similar high bits. After the multiplication, the lowest bits come from
/// the hash's low bits, and the highest from all of its bits.
pub(crate) const fn spread(hash: u32) -> u64 {
    (hash as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

fn rehash(nodes: &Slab<Node>) -> impl Fn(&u32) -> u64 {
    |slot| spread(nodes.at(*slot).hash)
}

impl Index {
    pub(super) fn new() -> Self {
        Self((0..1 << SHARD_BITS).map(|_| HashTable::new()).collect())
    }

    /// The slot of the node with this hash for which `is_wanted` returns true.
    pub(super) fn find(&self, hash: u32, is_wanted: impl Fn(u32) -> bool) -> Option<u32> {
        let shard = self.0.get(shard(hash))?;
        shard.find(spread(hash), |slot| is_wanted(*slot)).copied()
    }

    pub(super) fn insert(&mut self, hash: u32, slot: u32, nodes: &Slab<Node>) {
        if let Some(shard) = self.0.get_mut(shard(hash)) {
            shard.insert_unique(spread(hash), slot, rehash(nodes));
        }
    }

    pub(super) fn remove(&mut self, hash: u32, slot: u32, nodes: &Slab<Node>) {
        if let Some(shard) = self.0.get_mut(shard(hash))
            && let Ok(entry) = shard.find_entry(spread(hash), |other| *other == slot)
        {
            entry.remove();
            if shard.allocation_size() > MAX_ENTRY_BYTES * (shard.len() + SLACK_ENTRIES) {
                shard.shrink_to(shard.len() * 3 / 2, rehash(nodes));
            }
        }
    }

    /// Inserts `(hash, slot)` pairs that all belong to one shard, resizing it at most once.
    pub(super) fn extend(
        &mut self,
        entries: impl ExactSizeIterator<Item = (u32, u32)>,
        nodes: &Slab<Node>,
    ) {
        let mut entries = entries.peekable();
        let first = entries.peek().map(|(hash, _)| shard(*hash));
        if let Some(shard) = first.and_then(|first| self.0.get_mut(first)) {
            shard.reserve(entries.len(), rehash(nodes));
            for (hash, slot) in entries {
                shard.insert_unique(spread(hash), slot, rehash(nodes));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_grow_at_different_times() {
        let mut shares = [0_u32; 1 << SHARD_BITS];
        let shards = (0..=0xFFFF).map(|high| shard((high << 16) | 0xFFFF));
        // Loading sorts nodes by their hashes to fill one table after the other.
        assert!(shards.clone().is_sorted());
        shards.for_each(|shard| shares[shard] += 1);
        // A table doubles when the tree has a number of nodes that is inverse to its share.
        for share in 40..=100 {
            let together = shares.iter().filter(|it| **it == share).count();
            assert!(together < 64, "{together} tables get {share}");
        }
        assert!(shares.iter().all(|share| (40..=100).contains(share)));
    }
}
