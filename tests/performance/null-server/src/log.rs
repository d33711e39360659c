//! The log of the null server, the benchmark's baseline that only sends fixed replies. It stores
//! requests as they arrived, without checksums, and as cheaply as possible: with one copy in
//! memory, direct I/O, and one write and sync per batch.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use roo_os::disk::{DIRECT_BLOCK, open_direct};

/// The log begins again at this size, so that syncs only overwrite blocks, and don't wait for the journal.
const RING_BYTES: u64 = 16 << 20;

pub(super) struct Log {
    file: File,
    /// The file offset of the next write. A partly filled last block is written again, so this is
    /// always a block boundary.
    offset: u64,
    /// Alignment padding up to `start`, followed by the bytes of the next write.
    buffer: Vec<u8>,
    /// The index in `buffer` whose address is block-aligned, as direct I/O requires.
    start: usize,
}

impl Log {
    /// Creates the file, which must not exist.
    pub(super) fn create(path: &Path) -> Result<Self> {
        let file =
            File::create_new(path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self {
            file: open_direct(OpenOptions::new().write(true), path).unwrap_or(file),
            offset: 0,
            buffer: Vec::new(),
            start: 0,
        })
    }

    pub(super) fn append(&mut self, request: &[u8]) {
        // An automatic reallocation would break the alignment. So grow the buffer by hand, with
        // room for the alignment and for padding the last block in `sync`.
        let needed = self.buffer.len() + request.len() + 2 * DIRECT_BLOCK;
        if needed > self.buffer.capacity() {
            let mut larger: Vec<u8> = Vec::with_capacity(2 * needed);
            let start = larger.as_ptr().addr().wrapping_neg() % DIRECT_BLOCK;
            larger.resize(start, 0);
            larger.extend_from_slice(&self.buffer[self.start..]);
            (self.buffer, self.start) = (larger, start);
        }
        self.buffer.extend_from_slice(request);
    }

    /// Makes everything appended durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        let len = self.buffer.len() - self.start;
        let padded = len.next_multiple_of(DIRECT_BLOCK);
        self.offset %= RING_BYTES;
        self.buffer.resize(self.start + padded, 0);
        self.file
            .write_all_at(&self.buffer[self.start..], self.offset)?;
        let full_blocks_len = len - len % DIRECT_BLOCK;
        self.buffer.truncate(self.start + len);
        self.buffer.drain(self.start..self.start + full_blocks_len);
        self.offset += full_blocks_len as u64;
        self.file.sync_data()
    }
}
