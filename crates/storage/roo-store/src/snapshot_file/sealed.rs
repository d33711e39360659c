//! Encrypted snapshots. After the header, the file has the content of an unencrypted snapshot in
//! parts of 64 KiB, each of them sealed (encrypted and authenticated) separately. The last part,
//! which may be shorter, is marked, so that a truncated file is detected.

use std::io::{self, Read, Write};

use crate::disk::{DiskFile, read_full_at};
use crate::encryption::{self, FileCipher, Nonces};

/// The size of a part before encryption.
const PART: usize = 64 << 10;
/// The size of a part in the file.
const SEALED_PART: usize = PART + encryption::OVERHEAD;
/// Set in the authenticated position of the last part.
const LAST_PART_FLAG: u64 = 1 << 63;
const FIRST_PART_OFFSET: u64 = encryption::HEADER_LEN as u64;

pub(super) struct EncryptingWriter<W> {
    out: W,
    cipher: FileCipher,
    /// The data of the next part.
    data: Vec<u8>,
    sealed: Vec<u8>,
    /// The offset of the next part.
    offset: u64,
}

impl<W: Write> EncryptingWriter<W> {
    /// Creates a writer for `out`, to which the header must already have been written.
    pub(super) fn new(out: W, cipher: FileCipher) -> Self {
        Self {
            out,
            cipher,
            data: Vec::with_capacity(PART),
            sealed: Vec::with_capacity(SEALED_PART),
            offset: FIRST_PART_OFFSET,
        }
    }

    fn write_part(&mut self, mark: u64) -> io::Result<()> {
        let position = self.offset | mark;
        self.sealed.clear();
        let mut nonces = Nonces::random()?;
        self.cipher
            .seal(&mut nonces, position, &self.data, &mut self.sealed)?;
        self.out.write_all(&self.sealed)?;
        self.offset += self.sealed.len() as u64;
        self.data.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        self.write_part(LAST_PART_FLAG)?;
        Ok(self.out)
    }
}

impl<W: Write> Write for EncryptingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full part waits for more data, because it may be the last one.
        if self.data.len() == PART && !bytes.is_empty() {
            self.write_part(0)?;
        }
        let count = bytes.len().min(PART - self.data.len());
        self.data.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct DecryptingReader<R> {
    input: R,
    cipher: FileCipher,
    part: Vec<u8>,
    /// The unread data in `part`.
    unread: std::ops::Range<usize>,
    /// The offset of the next part.
    offset: u64,
    /// The length of the file.
    len: u64,
}

impl<R: Read> DecryptingReader<R> {
    /// Reads the parts of a file of `len` bytes; `input` begins after the header.
    pub(super) fn new(input: R, cipher: FileCipher, len: u64) -> Self {
        Self {
            input,
            cipher,
            part: Vec::new(),
            unread: 0..0,
            offset: FIRST_PART_OFFSET,
            len,
        }
    }

    fn read_part(&mut self) -> io::Result<()> {
        let (size, position) = part_at(self.offset, self.len);
        self.part.resize(size, 0);
        self.input.read_exact(&mut self.part)?;
        let opened = self.cipher.open_in_place(position, &mut self.part);
        let count = opened
            .map(<[u8]>::len)
            .ok_or_else(|| not_authentic(self.offset))?;
        self.unread = encryption::DATA_OFFSET..encryption::DATA_OFFSET + count;
        self.offset += size as u64;
        Ok(())
    }
}

/// For the part at `offset` in a file of `len` bytes, returns its size and the position with which
/// it's authenticated.
fn part_at(offset: u64, len: u64) -> (usize, u64) {
    match usize::try_from(len.saturating_sub(offset)) {
        Ok(rest) if rest <= SEALED_PART => (rest, offset | LAST_PART_FLAG),
        _ => (SEALED_PART, offset),
    }
}

fn not_authentic(offset: u64) -> io::Error {
    let what = format!(
        "the encrypted part at byte {offset} of the file is not authentic: the file was changed or \
         shortened"
    );
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl<R: Read> Read for DecryptingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // Even an empty snapshot has a last part.
        let is_new = self.offset == FIRST_PART_OFFSET;
        if self.unread.is_empty() && (self.offset < self.len || is_new) {
            self.read_part()?;
        }
        let count = buffer.len().min(self.unread.len());
        let from = self.unread.start;
        buffer[..count].copy_from_slice(&self.part[from..from + count]);
        self.unread.start += count;
        Ok(count)
    }
}

/// The length of the decrypted content of a file with `len` bytes.
pub(super) fn decrypted_len(len: u64) -> u64 {
    let sealed = len.saturating_sub(FIRST_PART_OFFSET);
    let parts = sealed.div_ceil(SEALED_PART as u64);
    sealed.saturating_sub(parts * encryption::OVERHEAD as u64)
}

/// Whether the file ends with a valid part that is marked as the last one, and so isn't truncated.
pub(super) fn has_last_part(file: &dyn DiskFile, cipher: &FileCipher) -> io::Result<bool> {
    let len = file.size()?;
    let whole = len.saturating_sub(FIRST_PART_OFFSET + 1) / SEALED_PART as u64;
    let offset = FIRST_PART_OFFSET + whole * SEALED_PART as u64;
    let (size, position) = part_at(offset, len);
    let mut part = vec![0; size];
    let count = read_full_at(file, offset, &mut part)?;
    Ok(count == size && cipher.open_in_place(position, &mut part).is_some())
}
