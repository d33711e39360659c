//! Encrypts ("seals") log records for writing, and builds whole log files in memory. Without
//! encryption keys, the records are left unchanged.

use std::io;

use roo_proto::ids::Zxid;

use super::file_header;
use super::record::{encode_record_with, split_record};
use crate::disk::Disk;
use crate::encryption::{Content, FileCipher, Nonces};
use crate::keys::Keys;

/// The header of a new log, and the cipher for its records if new files are encrypted.
pub(crate) fn begin_log(disk: &dyn Disk, first: Zxid) -> io::Result<(Vec<u8>, Option<FileCipher>)> {
    let Some(key) = disk.keys().and_then(Keys::for_new_files) else {
        return Ok((file_header().to_vec(), None));
    };
    let (cipher, header) = FileCipher::create(key, Content::Log, first)?;
    Ok((header.to_vec(), Some(cipher)))
}

/// Returns the bytes to write for the framed `records` at the file offset `offset`. With a cipher,
/// they are encrypted into `buffer`; without one, they are returned unchanged.
///
/// # Panics
/// If the records are to be encrypted but aren't framed.
pub(crate) fn seal_records<'r>(
    cipher: Option<&FileCipher>,
    offset: u64,
    mut records: &'r [u8],
    buffer: &'r mut Vec<u8>,
) -> io::Result<&'r [u8]> {
    let Some(cipher) = cipher else {
        return Ok(records);
    };
    buffer.clear();
    let mut nonces = Nonces::random()?;
    while !records.is_empty() {
        let (payload, rest) = split_record(records).expect("the log is given whole records");
        let position = offset + buffer.len() as u64;
        let mut outcome = Ok(());
        encode_record_with(buffer, |out| {
            outcome = cipher.seal(&mut nonces, position, payload, out);
        });
        outcome?;
        records = rest;
    }
    Ok(buffer)
}

/// A log file that is built in memory. It's encrypted if the disk has a key for new files.
pub struct WholeLog {
    content: Vec<u8>,
    /// Where `content` begins in the file.
    offset: u64,
    cipher: Option<(FileCipher, Nonces)>,
}

impl WholeLog {
    /// Begins a log whose first record will have the zxid `first`.
    ///
    /// # Errors
    /// If the cipher fails.
    pub fn begin(disk: &dyn Disk, first: Zxid) -> io::Result<Self> {
        let (content, cipher) = begin_log(disk, first)?;
        let cipher = cipher.map(|cipher| Ok::<_, io::Error>((cipher, Nonces::random()?)));
        let cipher = cipher.transpose()?;
        Ok(Self {
            content,
            offset: 0,
            cipher,
        })
    }

    /// Appends a record.
    ///
    /// # Errors
    /// If the cipher fails.
    ///
    /// # Panics
    /// If the payload is longer than `i32::MAX`.
    pub fn push(&mut self, payload: &[u8]) -> io::Result<()> {
        let position = self.offset + self.content.len() as u64;
        let mut outcome = Ok(());
        encode_record_with(&mut self.content, |out| match &mut self.cipher {
            None => out.extend_from_slice(payload),
            Some((cipher, nonces)) => outcome = cipher.seal(nonces, position, payload, out),
        });
        outcome
    }

    /// The file's content so far.
    #[must_use]
    pub fn content(&self) -> &[u8] {
        &self.content
    }

    /// Removes and returns the buffered bytes, for the caller to write to the file. Records that
    /// are pushed later must be written directly after them.
    pub(crate) fn take(&mut self) -> io::Result<Vec<u8>> {
        if let Some((_, nonces)) = &mut self.cipher {
            *nonces = Nonces::random()?;
        }
        self.offset += self.content.len() as u64;
        Ok(std::mem::take(&mut self.content))
    }

    #[must_use]
    pub fn into_content(self) -> Vec<u8> {
        self.content
    }
}
