//! Finds the end of the snapshot that follows a SNAP packet in Apache ZooKeeper's quorum protocol.
//! The stream has no overall length, so it's scanned field by field. Java: `LearnerHandler`,
//! `Learner`.
//!
//! The stream is the body of a snapshot file, from the number of sessions to the path `/` that
//! marks the end of the nodes, and then [`SIGNATURE`]. The file's header, checksums and digest
//! aren't sent. The next packet follows at once.
//!
//! Only the data of `/zookeeper/config` is kept. Loading the body shows whether it's valid.

use alloc::vec::Vec;

use crate::ensemble::Ensemble;
use crate::jute::{DecodeError, Result};
use crate::path::CONFIG;

/// The string at the end of the stream, with its length.
pub const SIGNATURE: &[u8; 14] = b"\0\0\0\x0aBenWasHere";

/// The size of a session and its timeout.
const SESSION_SIZE: u64 = 12;
/// The size of an ACL's key.
const ACL_KEY_SIZE: u64 = 8;
/// The size of the permissions in an ACL entry.
const PERMS_SIZE: u64 = 4;
/// The size of what follows a node's data: the key of its ACL, and its metadata.
const NODE_TAIL_SIZE: u64 = 8 + 60;

/// Finds the end of a snapshot that arrives in chunks of any size. Keeps at most one field in
/// memory, and looks at each byte at most once.
#[derive(Clone, Debug)]
pub struct SnapshotScanner {
    limit: u64,
    next: Field,
    /// How many bytes precede the next field.
    skip: u64,
    /// The four-byte number that is being read, accumulated byte by byte.
    number: u32,
    /// How many bytes of `number` have arrived.
    number_size: u8,
    /// How many ACLs follow the current one.
    acls: u32,
    /// How many strings the current ACL still has: a scheme and an id for each entry.
    strings: u32,
    /// How many bytes of the signature have arrived.
    signature: usize,
    /// The field that is being kept: a path as long as [`CONFIG`], or that node's data.
    kept: Vec<u8>,
    /// The full length of that field; 0 if the current one isn't kept.
    kept_length: u64,
    ensemble: Option<Ensemble>,
}

/// The next field that determines where the snapshot ends: a number of four bytes, or `PathByte`.
#[derive(Clone, Copy, Debug)]
enum Field {
    /// The number of sessions.
    Sessions,
    /// The number of ACLs.
    Acls,
    /// The number of entries in an ACL.
    Entries,
    /// The length of an entry's scheme or id.
    AclString,
    /// The length of a node's path.
    Path,
    /// The content of a one-byte path. If it's `/`, it marks the end of the nodes.
    PathByte,
    /// The length of a node's data.
    Data,
    /// No field follows: the body is complete.
    End,
}

/// What a chunk of the stream contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanResult {
    /// How many bytes at the front of the chunk belong to the snapshot's body.
    pub body: usize,
    /// Where the next packet begins in the chunk; `None` if the stream isn't complete yet.
    pub next_packet: Option<usize>,
}

impl SnapshotScanner {
    /// Creates a scanner for one stream. It rejects strings and data with more than `limit` bytes,
    /// but the whole snapshot can have any size.
    #[must_use]
    pub const fn new(limit: usize) -> Self {
        Self {
            limit: limit as u64,
            next: Field::Sessions,
            skip: 0,
            number: 0,
            number_size: 0,
            acls: 0,
            strings: 0,
            signature: 0,
            kept: Vec::new(),
            kept_length: 0,
            ensemble: None,
        }
    }

    /// The ensemble in `/zookeeper/config`, once that node has been scanned.
    #[must_use]
    pub const fn ensemble(&self) -> Option<&Ensemble> {
        self.ensemble.as_ref()
    }

    /// Scans the next chunk of the stream.
    ///
    /// # Errors
    /// If a length or count is negative or too large, or if the signature is wrong.
    pub fn scan(&mut self, chunk: &[u8]) -> Result<ScanResult> {
        let mut rest = chunk;
        while !matches!(self.next, Field::End) {
            let skipped = usize::try_from(self.skip).map_or(rest.len(), |n| n.min(rest.len()));
            self.skip -= skipped as u64;
            let missing = usize::try_from(self.kept_length).unwrap_or(usize::MAX) - self.kept.len();
            self.kept.extend(rest.iter().take(skipped.min(missing)));
            let Some((byte, after)) = rest.get(skipped..).and_then(<[u8]>::split_first) else {
                return Ok(ScanResult {
                    body: chunk.len(),
                    next_packet: None,
                });
            };
            rest = after;
            self.on_byte(*byte)?;
        }
        let expected = SIGNATURE.get(self.signature..).unwrap_or_default();
        if expected.iter().zip(rest).any(|(a, b)| a != b) {
            return Err(DecodeError::Invalid("the signature after the snapshot"));
        }
        let found = expected.len().min(rest.len());
        self.signature += found;
        let body = chunk.len() - rest.len();
        Ok(ScanResult {
            body,
            next_packet: (found == expected.len()).then_some(body + found),
        })
    }

    fn on_byte(&mut self, byte: u8) -> Result<()> {
        if let Field::PathByte = self.next {
            self.next = if byte == b'/' {
                Field::End
            } else {
                Field::Data
            };
            return Ok(());
        }
        self.number = self.number << 8 | u32::from(byte);
        self.number_size += 1;
        if self.number_size < 4 {
            return Ok(());
        }
        self.number_size = 0;
        self.on_number(self.number as i32)
    }

    fn on_number(&mut self, value: i32) -> Result<()> {
        let is_config = self.kept == CONFIG.as_bytes();
        if matches!(self.next, Field::Path) && !self.kept.is_empty() {
            let text = core::str::from_utf8(&self.kept);
            self.ensemble = text.ok().and_then(|text| Ensemble::parse(text).ok());
        }
        self.kept.clear();
        self.kept_length = 0;
        match self.next {
            Field::Sessions => {
                self.skip = SESSION_SIZE * u64::from(count(value)?);
                self.next = Field::Acls;
            }
            Field::Acls => {
                self.acls = count(value)?;
                self.expect_acl_field();
            }
            Field::Entries => {
                // Treat null (-1) as an empty list, as the snapshot loader does.
                self.strings = 2 * count(value.max(0))?;
                self.expect_acl_field();
            }
            Field::AclString => {
                self.skip = self.length(value)?;
                self.strings -= 1;
                self.expect_acl_field();
            }
            Field::Path if value == -1 => return Err(DecodeError::Null),
            Field::Path if value == 1 => self.next = Field::PathByte,
            Field::Path => {
                self.skip = self.length(value)?;
                if self.skip == CONFIG.len() as u64 {
                    self.kept_length = self.skip;
                }
                self.next = Field::Data;
            }
            Field::Data => {
                self.skip = self.length(value)? + NODE_TAIL_SIZE;
                if is_config {
                    self.kept_length = self.skip - NODE_TAIL_SIZE;
                }
                self.next = Field::Path;
            }
            Field::PathByte | Field::End => {}
        }
        Ok(())
    }

    /// Advances to the next length or count in the ACL table, or to the first node after the table.
    fn expect_acl_field(&mut self) {
        if self.strings > 0 {
            let is_scheme = self.strings.is_multiple_of(2);
            self.skip += if is_scheme { PERMS_SIZE } else { 0 };
            self.next = Field::AclString;
        } else if self.acls > 0 {
            self.acls -= 1;
            self.skip += ACL_KEY_SIZE;
            self.next = Field::Entries;
        } else {
            self.next = Field::Path;
        }
    }

    /// Checks the length of a string or of data; -1 means null.
    fn length(&self, value: i32) -> Result<u64> {
        let length = u64::from(count(if value == -1 { 0 } else { value })?);
        if length > self.limit {
            return Err(DecodeError::UnreasonableLength(value));
        }
        Ok(length)
    }
}

fn count(value: i32) -> Result<u32> {
    u32::try_from(value).map_err(|_| DecodeError::UnreasonableLength(value))
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Scans numbers of four bytes.
    fn scan(limit: usize, numbers: &[i32]) -> Result<ScanResult> {
        let bytes: Vec<u8> = numbers.iter().flat_map(|n| n.to_be_bytes()).collect();
        SnapshotScanner::new(limit).scan(&bytes)
    }

    #[test]
    fn invalid_numbers_are_refused() {
        let cases: [(&[i32], i32); 7] = [
            (&[-1], -1),
            (&[0, -1], -1),
            // An ACL with one entry, whose scheme and id have lengths.
            (&[0, 1, 0, 0, 1, 31, -2], -2),
            (&[0, 1, 0, 0, 1, 31, 0, 11], 11),
            (&[0, 0, -2], -2),
            (&[0, 0, 11], 11),
            (&[0, 0, 0, 11], 11),
        ];
        for (numbers, bad) in cases {
            let refused = Err(DecodeError::UnreasonableLength(bad));
            assert_eq!(scan(10, numbers), refused, "{numbers:?}");
        }
        assert_eq!(scan(10, &[0, 0, -1]), Err(DecodeError::Null));
    }

    #[test]
    fn a_wrong_signature_is_refused() {
        let mut stream = b"\0\0\0\0\0\0\0\0\0\0\0\x01/".to_vec();
        stream.extend_from_slice(SIGNATURE);
        let complete = ScanResult {
            body: 13,
            next_packet: Some(27),
        };
        assert_eq!(SnapshotScanner::new(0).scan(&stream), Ok(complete));
        stream[26] = b'f';
        let error = SnapshotScanner::new(0).scan(&stream).unwrap_err();
        assert_eq!(
            error,
            DecodeError::Invalid("the signature after the snapshot")
        );
    }
}
