//! A size-class allocator for blobs, each of which holds one node's name followed by its data.
//!
//! The blobs of one class fill their chunks without gaps: when one is released, the class's last blob
//! moves into its slot. So the memory only depends on the blobs that exist, and not on earlier ones. With
//! separate allocations, each survivor of a mass deletion would keep a page of the heap resident.
//!
//! A slot ends with the id of its node, which must learn of such a move.

use alloc::vec::Vec;

use crate::slab::Slab;

/// The size of the node's id at the end of a slot.
const OWNER_BYTES: usize = 4;
/// Slots up to `FINE_BYTES` are multiples of `FINE_STEP`, and larger ones of `COARSE_STEP`.
const FINE_BYTES: usize = 512;
const FINE_STEP: usize = 4;
const COARSE_STEP: usize = 32;
/// A blob that needs a larger slot gets a chunk of its own, which never moves.
const MAX_SLOT_BYTES: usize = 4096;
const CLASSES: usize = FINE_BYTES / FINE_STEP + (MAX_SLOT_BYTES - FINE_BYTES) / COARSE_STEP;

/// A chunk has at most `2^SLOT_BITS` slots, and at most `CHUNK_BYTES`.
const SLOT_BITS: u32 = 6;
const CHUNK_BYTES: usize = 16 << 10;

/// The location of a blob, valid until the blob is released, replaced or [`Moved`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Blob {
    /// The number of the chunk, and the position in it in the lowest [`SLOT_BITS`].
    slot: u32,
    len: u32,
}

/// A blob that has taken the place of a released one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moved {
    pub(crate) owner: u32,
    slot: u32,
}

#[derive(Debug)]
pub(crate) struct Blobs {
    chunks: Slab<Chunk>,
    /// The chunks of each class. All but the last are full.
    classes: Vec<Vec<u32>>,
    /// The only class whose last chunk may be empty. It's kept so that a node that comes and goes
    /// allocates nothing.
    last_emptied: Option<usize>,
}

#[derive(Debug, Default)]
struct Chunk {
    /// The slots in use. Its capacity never changes.
    bytes: Vec<u8>,
    slot_bytes: usize,
}

/// A size class.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Class {
    index: usize,
    slot_bytes: usize,
}

/// The class for a blob of `len` bytes; `None` if it needs a chunk of its own.
const fn class_of(len: usize) -> Option<Class> {
    let bytes = len + OWNER_BYTES;
    let (index, step) = if bytes <= FINE_BYTES {
        ((bytes - 1) / FINE_STEP, FINE_STEP)
    } else if bytes <= MAX_SLOT_BYTES {
        let coarse = (bytes - FINE_BYTES - 1) / COARSE_STEP;
        (FINE_BYTES / FINE_STEP + coarse, COARSE_STEP)
    } else {
        return None;
    };
    let slot_bytes = (bytes + step - 1) & !(step - 1);
    Some(Class { index, slot_bytes })
}

impl Blob {
    /// Has no bytes, and needn't be released.
    pub(crate) const EMPTY: Self = Self {
        slot: u32::MAX,
        len: 0,
    };

    pub(crate) const fn len(self) -> usize {
        self.len as usize
    }

    /// This blob's location after a move.
    pub(crate) const fn after(self, moved: Moved) -> Self {
        Self {
            slot: moved.slot,
            ..self
        }
    }

    const fn chunk(self) -> u32 {
        self.slot >> SLOT_BITS
    }

    const fn position(self) -> usize {
        self.slot as usize % (1 << SLOT_BITS)
    }
}

#[allow(clippy::indexing_slicing)] // Blobs and classes only name existing chunks and slots.
impl Blobs {
    pub(crate) fn new() -> Self {
        Self {
            chunks: Slab::default(),
            classes: alloc::vec![Vec::new(); CLASSES],
            last_emptied: None,
        }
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

    /// The bytes from the start of a blob to the end of its chunk. Lookups call this for each component of
    /// a path and then take only the bytes they need, so it doesn't compute the end of the blob.
    #[inline]
    fn bytes_from(&self, blob: Blob) -> &[u8] {
        // An empty blob's chunk is a free slot, which has no bytes.
        let chunk = self.chunks.at(blob.chunk());
        let start = blob.position().wrapping_mul(chunk.slot_bytes);
        chunk.bytes.get(start..).unwrap_or_default()
    }

    /// Stores the name and data of the node `owner` as one blob.
    pub(crate) fn insert(&mut self, owner: u32, name: &[u8], data: &[u8]) -> Blob {
        let len = name.len() + data.len();
        if len == 0 {
            return Blob::EMPTY;
        }
        let number = match class_of(len) {
            Some(class) => self.chunk_with_room(class),
            None => self.allocate_chunk(len + OWNER_BYTES, 1),
        };
        let chunk = self.chunks.at_mut(number);
        let start = chunk.bytes.len();
        chunk.bytes.extend_from_slice(name);
        chunk.bytes.extend_from_slice(data);
        let owner_at = start + chunk.slot_bytes - OWNER_BYTES;
        chunk.bytes.resize(owner_at, 0);
        chunk.bytes.extend_from_slice(&owner.to_le_bytes());
        // A position is below 2^SLOT_BITS. A name has at most MAX_NAME bytes, and data at most i32::MAX.
        let narrow = |value| u32::try_from(value).unwrap_or(u32::MAX);
        Blob {
            slot: (number << SLOT_BITS) | narrow(start / chunk.slot_bytes),
            len: narrow(len),
        }
    }

    /// Replaces the data after a blob's name in place. Returns `None` if it needs a slot of another size.
    pub(crate) fn overwrite(&mut self, old: Blob, name_len: usize, data: &[u8]) -> Option<Blob> {
        let len = name_len + data.len();
        let is_same_class = || class_of(len).is_some_and(|it| Some(it) == class_of(old.len()));
        if old.len == 0 || (len != old.len() && !is_same_class()) {
            return None;
        }
        let chunk = self.chunks.at_mut(old.chunk());
        let start = old.position() * chunk.slot_bytes + name_len;
        chunk.bytes[start..start + data.len()].copy_from_slice(data);
        let len = u32::try_from(len).ok()?;
        Some(Blob { len, ..old })
    }

    /// Frees a blob. The caller must update the node of the blob that has moved, if any.
    #[must_use]
    pub(crate) fn release(&mut self, blob: Blob) -> Option<Moved> {
        if blob.len == 0 {
            return None;
        }
        let Some(class) = class_of(blob.len()) else {
            self.chunks.release(blob.chunk());
            return None;
        };
        self.free_empty_chunk(class.index);
        let last = *self.classes[class.index].last()?;
        let mut source = core::mem::take(&mut self.chunks.at_mut(last).bytes);
        let from = source.len() - class.slot_bytes;
        let to = blob.position() * class.slot_bytes;
        let owner = u32::from_le_bytes(source.last_chunk().copied().unwrap_or_default());
        if last == blob.chunk() {
            source.copy_within(from.., to);
        } else {
            let target = &mut self.chunks.at_mut(blob.chunk()).bytes;
            target[to..to + class.slot_bytes].copy_from_slice(&source[from..]);
        }
        source.truncate(from);
        self.chunks.at_mut(last).bytes = source;
        if from == 0
            && let Some(other) = self.last_emptied.replace(class.index)
            && other != class.index
        {
            self.free_empty_chunk(other);
        }
        let slot = blob.slot;
        ((last, from) != (blob.chunk(), to)).then_some(Moved { owner, slot })
    }

    /// The last chunk of a class, or a new one if that is full.
    fn chunk_with_room(&mut self, class: Class) -> u32 {
        let slots = (CHUNK_BYTES / class.slot_bytes).min(1 << SLOT_BITS);
        if let Some(&last) = self.classes[class.index].last()
            && self.chunks.at(last).bytes.len() < slots * class.slot_bytes
        {
            return last;
        }
        let number = self.allocate_chunk(class.slot_bytes, slots);
        self.classes[class.index].push(number);
        number
    }

    fn allocate_chunk(&mut self, slot_bytes: usize, slots: usize) -> u32 {
        let bytes = Vec::with_capacity(slot_bytes * slots);
        self.chunks.insert(Chunk { bytes, slot_bytes })
    }

    fn free_empty_chunk(&mut self, class: usize) {
        let numbers = &mut self.classes[class];
        if let Some(number) = numbers.pop_if(|it| self.chunks.at(*it).bytes.is_empty()) {
            self.chunks.release(number);
            if numbers.len() * 4 < numbers.capacity() {
                numbers.shrink_to(numbers.len() * 2);
            }
        }
    }
}

#[cfg(test)]
mod tests;
