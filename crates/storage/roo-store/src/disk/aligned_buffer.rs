//! Aligned memory for the transaction log's direct I/O, which bypasses the page cache and requires
//! aligned buffers.

/// A buffer whose memory address is a multiple of a given alignment.
#[derive(Debug)]
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
    begin: usize,
    len: usize,
}

impl AlignedBuffer {
    /// Allocates `len` zeros, aligned to `alignment`, a power of two.
    pub(crate) fn new(len: usize, alignment: usize) -> Self {
        let memory = vec![0; len + alignment - 1];
        let begin = memory.as_ptr().align_offset(alignment);
        Self { memory, begin, len }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.memory[self.begin..self.begin + self.len]
    }

    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.begin..self.begin + self.len]
    }
}
