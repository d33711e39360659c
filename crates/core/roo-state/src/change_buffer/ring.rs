//! A ring buffer of byte strings, in which new ones overwrite the oldest.

use alloc::vec::Vec;

/// The location of a byte string in the ring. `start` is a logical offset, which keeps growing when
/// the buffer wraps around.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed(4))]
pub(super) struct Span {
    start: u64,
    len: u32,
}

impl Span {
    const fn end(self) -> u64 {
        self.start + self.len as u64
    }
}

#[derive(Debug, Default)]
pub(super) struct Ring {
    /// Grows until the buffer wraps around for the first time.
    bytes: Vec<u8>,
    capacity: u64,
    /// The logical offset of `bytes[0]`. It grows by `capacity` each time the buffer wraps around.
    base_offset: u64,
    /// The logical offset of the end of the newest string.
    end: u64,
}

impl Ring {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(capacity),
            capacity: capacity as u64,
            ..Self::default()
        }
    }

    /// The span for the next string of `len` bytes; `None` if it's larger than the buffer. A string
    /// is never split: if it doesn't fit at the end, it goes to the start.
    pub(super) fn next_span(&self, len: usize) -> Option<Span> {
        let len = u32::try_from(len).ok()?;
        let wrap_offset = self.base_offset + self.capacity;
        let fits = self.end + u64::from(len) <= wrap_offset;
        let start = if fits { self.end } else { wrap_offset };
        (u64::from(len) <= self.capacity).then_some(Span { start, len })
    }

    /// Whether writing a string at `new` invalidates the string at `old`.
    pub(super) const fn overwrites(&self, new: Span, old: Span) -> bool {
        old.start + self.capacity < new.end()
    }

    /// Writes the concatenation of `parts` to `span`, which must come from [`Ring::next_span`].
    pub(super) fn put(&mut self, span: Span, parts: &[&[u8]]) {
        if span.start >= self.base_offset + self.capacity {
            self.base_offset += self.capacity;
        }
        self.end = span.end();
        let mut at = self.index(span);
        let end = at + span.len as usize;
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        for part in parts {
            if let Some(bytes) = self.bytes.get_mut(at..at + part.len()) {
                bytes.copy_from_slice(part);
            }
            at += part.len();
        }
    }

    /// The string at `span`; `None` if it has been overwritten.
    pub(super) fn get(&self, span: Span) -> Option<&[u8]> {
        if span.start + self.capacity < self.end {
            return None;
        }
        let at = self.index(span);
        self.bytes.get(at..at + span.len as usize)
    }

    /// Converts the logical offset of a valid span to an index into `bytes`.
    fn index(&self, span: Span) -> usize {
        let start = span.start;
        let since_wrap = start.checked_sub(self.base_offset);
        let at = since_wrap.unwrap_or_else(|| start + self.capacity - self.base_offset);
        usize::try_from(at).unwrap_or_default()
    }
}
