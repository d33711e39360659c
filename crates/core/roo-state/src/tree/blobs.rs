//! A size-class allocator for blobs, each of which holds one node's name followed by its data.
//! Blobs of similar length share a chunk, because separate allocations cost 8 bytes each and are
//! rounded up to 16. With 100 bytes of data, that was a tenth of a node's memory.
//!
//! New blobs go to the first chunk with free space, and empty chunks are returned to the allocator.
//! So the memory can be reused for blobs of other lengths.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use core::array;

use super::node::{NONE, Slab};

/// Lengths are rounded up to a multiple of this.
const SIZE_STEP: usize = 8;
/// Larger blobs get their own allocations, where the overhead is small.
const MAX_SMALL: usize = 512;
const SLOT_BITS: u32 = 7;
/// The number of blobs in a chunk.
const SLOTS: u16 = 1 << SLOT_BITS;

/// The location of a blob, valid until the blob is released or replaced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blob {
    slot: u32,
    len: u32,
}

#[derive(Debug)]
pub(crate) struct Blobs {
    /// The chunks for all lengths, in one vector to save an indirection when reading.
    chunks: Vec<Chunk>,
    /// Indexes of the chunks whose memory has been freed, available for reuse.
    vacant: Vec<u32>,
    /// Indexes of the chunks with a free slot, by slot size: 8 bytes, 16 bytes and so on.
    non_full: [BTreeSet<u32>; MAX_SMALL / SIZE_STEP],
    large: Slab<Box<[u8]>>,
    /// The size of the slots that were used and are free now, in bytes.
    spare_bytes: u64,
}

/// A chunk with slots of one size.
#[derive(Debug)]
struct Chunk {
    bytes: Box<[u8]>,
    /// The number of slots in use.
    live: u16,
    /// The first slot that has never been used. The memory from there on is untouched.
    first_unused: u16,
    /// The head of the free list. Each free slot stores the index of the next one.
    free: u16,
}

/// The end of the list of free slots.
const END: u16 = u16::MAX;

/// How to store a blob of a given length.
enum Allocation {
    Empty,
    /// In a chunk of this size class.
    Small(usize),
    Large,
}

const fn allocation(len: usize) -> Allocation {
    match len {
        0 => Allocation::Empty,
        1..=MAX_SMALL => Allocation::Small((len - 1) / SIZE_STEP),
        _ => Allocation::Large,
    }
}

const fn slot_size(class: usize) -> usize {
    (class + 1) * SIZE_STEP
}

impl Blob {
    pub(crate) const EMPTY: Self = Self { slot: NONE, len: 0 };

    pub(crate) const fn len(self) -> usize {
        self.len as usize
    }
}

#[allow(clippy::indexing_slicing)] // Chunk indexes always refer to existing chunks.
impl Blobs {
    pub(crate) fn new() -> Self {
        Self {
            chunks: Vec::new(),
            vacant: Vec::new(),
            non_full: array::from_fn(|_| BTreeSet::new()),
            large: Slab::new(),
            spare_bytes: 0,
        }
    }

    /// The memory in bytes that only blobs of the same lengths as released ones can use.
    pub(crate) const fn spare_bytes(&self) -> u64 {
        self.spare_bytes
    }

    /// The first `n` bytes of a blob.
    #[inline]
    pub(crate) fn head(&self, blob: Blob, n: usize) -> &[u8] {
        self.bytes_from(blob).get(..n).unwrap_or_default()
    }

    /// All bytes of a blob after the first `n`.
    #[inline]
    pub(crate) fn rest(&self, blob: Blob, n: usize) -> &[u8] {
        self.bytes_from(blob).get(n..blob.len()).unwrap_or_default()
    }

    /// The bytes from the start of a blob to the end of its chunk or allocation. Lookups call this
    /// for each component of a path and then take only the bytes they need, so it doesn't compute
    /// the end of the blob.
    #[inline]
    fn bytes_from(&self, blob: Blob) -> &[u8] {
        let len = blob.len();
        if len > MAX_SMALL {
            return self.large.at(blob.slot);
        }
        // The slot of an empty blob is in no chunk.
        let (number, at) = split(blob.slot);
        let Some(chunk) = self.chunks.get(number as usize) else {
            return &[];
        };
        let start = usize::from(at).wrapping_mul((len + SIZE_STEP - 1) & !(SIZE_STEP - 1));
        chunk.bytes.get(start..).unwrap_or_default()
    }

    /// Stores a name and data as one blob.
    pub(crate) fn insert(&mut self, name: &[u8], data: &[u8]) -> Blob {
        let len = name.len() + data.len();
        let slot = match allocation(len) {
            Allocation::Empty => NONE,
            Allocation::Small(class) => self.insert_small(class, name, data),
            Allocation::Large => self.large.insert([name, data].concat().into_boxed_slice()),
        };
        // A name has at most MAX_NAME bytes, and the length of data fits in an i32.
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        Blob { slot, len }
    }

    /// Replaces a blob, in place if the new one fits.
    pub(crate) fn replace(&mut self, old: Blob, name: &[u8], data: &[u8]) -> Blob {
        let len = name.len() + data.len();
        match (allocation(old.len()), allocation(len)) {
            (Allocation::Small(class), Allocation::Small(new_class)) if class == new_class => {
                let (number, at) = split(old.slot);
                let target = self.chunks[number as usize].slot_mut(at, class);
                write(target, name, data);
            }
            (Allocation::Large, Allocation::Large) if old.len() == len => {
                write(self.large.at_mut(old.slot), name, data);
            }
            _ => {
                self.release(old);
                return self.insert(name, data);
            }
        }
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        Blob { len, ..old }
    }

    pub(crate) fn release(&mut self, blob: Blob) {
        match allocation(blob.len()) {
            Allocation::Empty => {}
            Allocation::Small(class) => self.release_small(class, blob.slot),
            Allocation::Large => {
                *self.large.at_mut(blob.slot) = Box::default();
                self.large.release(blob.slot);
            }
        }
    }

    fn insert_small(&mut self, class: usize, name: &[u8], data: &[u8]) -> u32 {
        let number = match self.non_full[class].first() {
            Some(number) => *number,
            None => self.allocate_chunk(class),
        };
        let chunk = &mut self.chunks[number as usize];
        if chunk.free != END {
            self.spare_bytes -= slot_size(class) as u64;
        }
        let at = chunk.allocate_slot(class);
        write(chunk.slot_mut(at, class), name, data);
        if chunk.live == SLOTS {
            self.non_full[class].remove(&number);
        }
        (number << SLOT_BITS) | u32::from(at)
    }

    /// Allocates a chunk, because all others of this slot size are full.
    fn allocate_chunk(&mut self, class: usize) -> u32 {
        let number = self.vacant.pop().unwrap_or_else(|| {
            self.chunks.push(Chunk::vacant());
            u32::try_from(self.chunks.len() - 1).unwrap_or(NONE)
        });
        self.chunks[number as usize].bytes = vec![0; slot_size(class) * usize::from(SLOTS)].into();
        self.non_full[class].insert(number);
        number
    }

    fn release_small(&mut self, class: usize, slot: u32) {
        let (number, at) = split(slot);
        let chunk = &mut self.chunks[number as usize];
        let non_full = &mut self.non_full[class];
        chunk.release(at, class);
        self.spare_bytes += slot_size(class) as u64;
        if chunk.live == SLOTS - 1 {
            non_full.insert(number);
        }
        // Keep the last chunk with free slots for the next blob.
        if chunk.live == 0 && non_full.len() > 1 {
            self.spare_bytes -= (usize::from(chunk.first_unused) * slot_size(class)) as u64;
            *chunk = Chunk::vacant();
            non_full.remove(&number);
            self.vacant.push(number);
        }
    }
}

fn write(target: &mut [u8], name: &[u8], data: &[u8]) {
    let (front, rest) = target.split_at_mut(name.len());
    front.copy_from_slice(name);
    if let Some(rest) = rest.get_mut(..data.len()) {
        rest.copy_from_slice(data);
    }
}

/// The index of a slot's chunk, and the slot's position in it.
const fn split(slot: u32) -> (u32, u16) {
    #[allow(clippy::cast_possible_truncation)] // It is below SLOTS.
    let at = slot as u16 & (SLOTS - 1);
    (slot >> SLOT_BITS, at)
}

impl Chunk {
    fn vacant() -> Self {
        Self {
            bytes: Box::default(),
            live: 0,
            first_unused: 0,
            free: END,
        }
    }

    #[allow(clippy::indexing_slicing)] // Slots are below SLOTS.
    fn slot_mut(&mut self, at: u16, class: usize) -> &mut [u8] {
        let start = usize::from(at) * slot_size(class);
        &mut self.bytes[start..start + slot_size(class)]
    }

    fn allocate_slot(&mut self, class: usize) -> u16 {
        self.live += 1;
        let at = self.free;
        if at == END {
            self.first_unused += 1;
            return self.first_unused - 1;
        }
        let link = self.slot_mut(at, class).first_chunk();
        self.free = link.map_or(END, |link| u16::from_le_bytes(*link));
        at
    }

    fn release(&mut self, at: u16, class: usize) {
        let before = self.free.to_le_bytes();
        if let Some(link) = self.slot_mut(at, class).first_chunk_mut() {
            *link = before;
        }
        self.free = at;
        self.live -= 1;
    }
}

#[cfg(test)]
mod tests;
