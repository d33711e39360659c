//! An append-only file, written with direct I/O where possible (ADR 0047).
//!
//! A server hardly ever reads the log that it writes, so caching its pages only costs time: each
//! must be looked up, copied to, locked, and written back. Writing and syncing a batch of 60 KB
//! took 98 us of CPU with the page cache and 79 us without.

use std::io;
use std::ops::Range;
use std::path::Path;

use crate::disk::aligned_buffer::AlignedBuffer;
use crate::disk::{Disk, DiskFile, OpenMode};

/// A memory alignment, in bytes, that satisfies direct I/O on any device.
const ALIGNMENT: usize = 4096;

/// A new file to which bytes are appended.
pub struct AppendFile {
    file: Box<dyn DiskFile>,
    /// The offset of the next append.
    end: u64,
    /// `None` if writes go through the page cache.
    direct: Option<BlockWriter>,
}

/// State for writing whole blocks. A partly filled last block is rewritten by the next append.
struct BlockWriter {
    block_size: usize,
    /// Maximum size of the buffer.
    max_buffer_len: usize,
    /// Begins with the content of the last block, if that is partly filled. Grows when a write needs
    /// more.
    buffer: AlignedBuffer,
}

impl AppendFile {
    /// Creates a file that begins with `header`. `max_write` is the maximum size of one write, in
    /// bytes.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn create(
        disk: &dyn Disk,
        path: &Path,
        mode: OpenMode,
        max_write: usize,
        header: &[u8],
    ) -> io::Result<Self> {
        let create = |mode| -> io::Result<Self> {
            let mut file = Self::new(disk.open(path, mode)?, max_write);
            file.append(header)?;
            Ok(file)
        };
        match create(mode) {
            // The device's blocks are too large for our direct I/O, so use the page cache.
            Err(error)
                if mode == OpenMode::CreateDirect
                    && error.kind() == io::ErrorKind::InvalidInput =>
            {
                create(OpenMode::Create)
            }
            created => created,
        }
    }

    fn new(file: Box<dyn DiskFile>, max_write: usize) -> Self {
        let direct = file.block().map(|size| BlockWriter {
            block_size: size,
            max_buffer_len: max_write.next_multiple_of(size) + size,
            buffer: AlignedBuffer::new(size, ALIGNMENT),
        });
        Self {
            file,
            end: 0,
            direct,
        }
    }

    /// The number of bytes appended so far.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.end
    }

    /// Appends `bytes`. With direct I/O, the rest of the last block is filled with zeros, until
    /// [`Self::set_len`] removes them.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = self.file.as_mut();
        match &mut self.direct {
            None => file.write_at(self.end, bytes)?,
            Some(blocks) => blocks.append(file, self.end, bytes)?,
        }
        self.end += bytes.len() as u64;
        Ok(())
    }

    /// Whether writes bypass the page cache.
    pub(super) const fn is_direct(&self) -> bool {
        self.direct.is_some()
    }

    /// Writes zeros to the blocks that lie within `range` and after the appended bytes, and returns where
    /// they end. Does nothing without direct I/O: such file systems may keep the zeros in memory, or never
    /// overwrite a block.
    pub(super) fn write_zeros(&mut self, range: Range<u64>) -> io::Result<Option<u64>> {
        let Some(blocks) = &self.direct else {
            return Ok(None);
        };
        let block = blocks.block_size as u64;
        let begin = range.start.max(self.end).next_multiple_of(block);
        let end = range.end / block * block;
        let Ok(len @ 1..) = usize::try_from(end.saturating_sub(begin)) else {
            return Ok(None);
        };
        let zeros = AlignedBuffer::new(len, ALIGNMENT);
        self.file.write_at(begin, zeros.bytes())?;
        Ok(Some(end))
    }

    /// Extends the file with zeros, or removes zeros after the end.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    /// Makes the file's content and length durable.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync_data(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

impl BlockWriter {
    fn append(&mut self, file: &mut dyn DiskFile, end: u64, bytes: &[u8]) -> io::Result<()> {
        let block = self.block_size as u64;
        let mut offset = end - end % block;
        let mut buffered = usize::try_from(end % block).unwrap_or(0);
        let mut rest = bytes;
        self.reserve(buffered, buffered + bytes.len());
        while !rest.is_empty() {
            let buffer = self.buffer.bytes_mut();
            let (part, remaining) = rest.split_at(rest.len().min(buffer.len() - buffered));
            let end = buffered + part.len();
            let padded = end.next_multiple_of(self.block_size);
            buffer[buffered..end].copy_from_slice(part);
            buffer[end..padded].fill(0);
            file.write_at(offset, &buffer[..padded])?;
            let full_blocks_len = end - end % self.block_size;
            buffer.copy_within(full_blocks_len..end, 0);
            offset += full_blocks_len as u64;
            buffered = end - full_blocks_len;
            rest = remaining;
        }
        Ok(())
    }

    /// Grows the buffer to `len` bytes, up to its maximum, and keeps the first `buffered` bytes.
    fn reserve(&mut self, buffered: usize, len: usize) {
        let len = len
            .next_power_of_two()
            .clamp(self.block_size, self.max_buffer_len);
        if len > self.buffer.bytes().len() {
            let mut buffer = AlignedBuffer::new(len.next_multiple_of(self.block_size), ALIGNMENT);
            buffer.bytes_mut()[..buffered].copy_from_slice(&self.buffer.bytes()[..buffered]);
            self.buffer = buffer;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::simulated::SimDisk;
    use crate::disk::{OsDisk, read_full_at};

    fn read(disk: &dyn Disk, path: &Path) -> Vec<u8> {
        let file = disk.open(path, OpenMode::Read).unwrap();
        let len = usize::try_from(file.size().unwrap()).unwrap();
        let mut content = vec![0xAA; len];
        let count = read_full_at(file.as_ref(), 0, &mut content).unwrap();
        assert_eq!(count, len);
        content
    }

    /// Appends pieces of the given lengths, and checks the whole file each time.
    fn append(disk: &dyn Disk, path: &Path, mode: OpenMode, pieces: &[usize]) {
        let mut file = AppendFile::create(disk, path, mode, 2000, &[]).unwrap();
        let mut expected = Vec::new();
        for (at, len) in pieces.iter().enumerate() {
            let piece = vec![u8::try_from(at + 1).unwrap(); *len];
            file.append(&piece).unwrap();
            expected.extend(piece);
            file.sync_data().unwrap();
            let mut found = read(disk, path);
            let padding = found.split_off(expected.len());
            assert_eq!(found, expected);
            assert!(padding.iter().all(|byte| *byte == 0));
        }
    }

    proptest! {
        #[test]
        fn files_written_in_blocks_have_the_same_content(
            pieces in prop::collection::vec(0_usize..6000, 1..12),
        ) {
            let dir = tempfile::tempdir().unwrap();
            for mode in [OpenMode::Create, OpenMode::CreateDirect] {
                append(&OsDisk, &dir.path().join("f"), mode, &pieces);
                append(&SimDisk::new(), Path::new("/f"), mode, &pieces);
            }
        }
    }
}
