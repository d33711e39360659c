//! The memory layout of nodes. A node takes 56 bytes, plus 48 if it has children, and 32 if it has
//! an owner or has been changed since its creation (`tree::extras`).

use alloc::vec::Vec;

use roo_proto::stat::StatPersisted;

use super::blobs::Blob;
use crate::acl_table::AclId;

/// The slot number that stands for "none".
pub(crate) const NONE: u32 = u32::MAX;

/// The node's data is null rather than empty.
pub(crate) const NULL_DATA: u32 = 1;
/// The node is below /zookeeper, so it isn't part of the digest.
pub(crate) const NOT_IN_DIGEST: u32 = 2;
/// The slot contains a node.
pub(crate) const LIVE: u32 = 4;
/// The node has or had children.
pub(crate) const PARENT: u32 = 8;
const FLAG_BITS: u32 = 4;

/// The maximum length of a name in bytes: the length must fit into `Node::packed` with the flags.
pub(crate) const MAX_NAME: usize = (1 << (32 - FLAG_BITS)) - 1;

/// An arena whose elements never move: it grows in chunks, and reuses free slots.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    chunks: Vec<Vec<T>>,
    free: Vec<u32>,
}

const CHUNK_BITS: u32 = 10;
const CHUNK: usize = 1 << CHUNK_BITS;

impl<T> Slab<T> {
    pub(crate) const fn new() -> Self {
        Self {
            chunks: Vec::new(),
            free: Vec::new(),
        }
    }

    #[allow(clippy::indexing_slicing)] // Slot numbers always refer to existing slots.
    pub(crate) fn at(&self, slot: u32) -> &T {
        &self.chunks[(slot >> CHUNK_BITS) as usize][slot as usize & (CHUNK - 1)]
    }

    #[allow(clippy::indexing_slicing)]
    pub(crate) fn at_mut(&mut self, slot: u32) -> &mut T {
        &mut self.chunks[(slot >> CHUNK_BITS) as usize][slot as usize & (CHUNK - 1)]
    }

    pub(crate) fn get(&self, slot: u32) -> Option<&T> {
        let chunk = self.chunks.get((slot >> CHUNK_BITS) as usize)?;
        chunk.get(slot as usize & (CHUNK - 1))
    }

    /// The number of slots, used or not. All slot numbers are below it.
    pub(crate) fn slots(&self) -> u32 {
        let full = self.chunks.len().saturating_sub(1) * CHUNK;
        let last = self.chunks.last().map_or(0, Vec::len);
        u32::try_from(full + last).unwrap_or(NONE)
    }

    /// The number of slots in use.
    pub(crate) fn len(&self) -> usize {
        self.slots() as usize - self.free.len()
    }

    /// The memory of the free slots in bytes.
    pub(crate) const fn spare_bytes(&self) -> u64 {
        (self.free.len() * (size_of::<T>() + size_of::<u32>())) as u64
    }

    pub(crate) fn insert(&mut self, value: T) -> u32 {
        if let Some(slot) = self.free.pop() {
            *self.at_mut(slot) = value;
            return slot;
        }
        let slot = self.slots();
        match self.chunks.last_mut().filter(|chunk| chunk.len() < CHUNK) {
            Some(chunk) => chunk.push(value),
            None => {
                let mut chunk = Vec::with_capacity(CHUNK);
                chunk.push(value);
                self.chunks.push(chunk);
            }
        }
        slot
    }

    /// Frees a slot for reuse. The old value isn't dropped until the slot is reused.
    pub(crate) fn release(&mut self, slot: u32) {
        self.free.push(slot);
    }
}

/// The fields of every node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) parent: u32,
    /// The slot of the next sibling, or `NONE`.
    pub(crate) next: u32,
    /// The slot of the previous sibling, or `NONE`.
    pub(crate) prev: u32,
    /// The hash of the node's full path.
    pub(crate) hash: u32,
    /// The node's digest. It's kept even for nodes that the tree's digest excludes.
    pub(crate) digest: u32,
    pub(crate) acl: AclId,
    /// The slot of its record in `tree::extras`, or `NONE`.
    pub(crate) extras: u32,
    /// The length of the name, and the flags in the lowest bits.
    packed: u32,
    pub(crate) czxid: i64,
    pub(crate) ctime: i64,
    /// The name, followed by the data.
    pub(crate) blob: Blob,
}

impl Node {
    /// Creates a node without links to other nodes.
    pub(crate) fn new(name_len: usize, blob: Blob, stat: &StatPersisted, flags: u32) -> Self {
        Self {
            parent: NONE,
            next: NONE,
            prev: NONE,
            hash: 0,
            digest: 0,
            acl: AclId::OPEN,
            extras: NONE,
            packed: (u32::try_from(name_len).unwrap_or(0) << FLAG_BITS) | flags,
            czxid: stat.czxid,
            ctime: stat.ctime,
            blob,
        }
    }

    pub(crate) const fn has(&self, flag: u32) -> bool {
        self.packed & flag != 0
    }

    pub(crate) const fn name_len(&self) -> usize {
        (self.packed >> FLAG_BITS) as usize
    }

    pub(crate) const fn data_len(&self) -> usize {
        self.blob.len() - self.name_len()
    }

    pub(crate) const fn mark_null(&mut self, is_null: bool) {
        self.packed = (self.packed & !NULL_DATA) | if is_null { NULL_DATA } else { 0 };
    }

    pub(crate) const fn mark_parent(&mut self) {
        self.packed |= PARENT;
    }

    /// Marks the slot as free.
    pub(crate) const fn clear(&mut self) {
        self.packed = 0;
        self.extras = NONE;
        self.blob = Blob::EMPTY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_history_is_small() {
        assert_eq!(size_of::<Node>(), 56);
    }

    #[test]
    fn slots_are_stable_and_reused() {
        let mut slab = Slab::new();
        for value in 0..3_000u32 {
            assert_eq!(slab.insert(value), value);
        }
        slab.release(17);
        assert_eq!(slab.insert(9), 17);
        assert_eq!(
            (*slab.at(17), *slab.at(2_999), slab.slots()),
            (9, 2_999, 3_000)
        );
        assert_eq!(slab.get(3_000), None);
    }
}
