//! Reads an uploaded snapshot from a stream. Its compression is detected from the first bytes, and
//! its size is limited, so that it can't exhaust the server's memory.

use std::io::{self, Read};
use std::path::Path;

use super::{GZIP_MAGIC, SNAPPY_MAGIC, SnapshotReader, decompress};
use crate::error::StoreError;
use crate::file_name::Compression;

/// A reader that fails once more than a given number of bytes has been read.
struct BoundedReader {
    input: Box<dyn Read + Send>,
    remaining_bytes: u64,
}

impl Read for BoundedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let left = self.remaining_bytes.checked_sub(count as u64);
        self.remaining_bytes =
            left.ok_or_else(|| io::Error::other("not enough memory for the data"))?;
        Ok(count)
    }
}

impl SnapshotReader {
    /// Opens a snapshot from a stream, compressed or not, and checks its header. `name` is used as
    /// the file name in errors. `max_bytes` limits the uncompressed length. `max_record` limits the
    /// size of a single node or ACL, because each is copied several times while it's loaded.
    ///
    /// # Errors
    /// If it can't be read, is too long, or isn't a snapshot.
    pub fn from_stream(
        mut input: Box<dyn Read + Send>,
        name: &Path,
        max_bytes: u64,
        max_record: usize,
    ) -> Result<Self, StoreError> {
        let mut magic = [0; SNAPPY_MAGIC.len()];
        input.read_exact(&mut magic).map_err(|error| {
            StoreError::corrupt(name, 0, format!("cannot read its header: {error}"), "")
        })?;
        let compression = if magic == SNAPPY_MAGIC {
            Compression::Snappy
        } else if magic.starts_with(&GZIP_MAGIC) {
            Compression::Gzip
        } else {
            Compression::Plain
        };
        let input = Box::new(io::Cursor::new(magic).chain(input));
        let input = BoundedReader {
            input: decompress(input, compression),
            remaining_bytes: max_bytes,
        };
        let reader = Self::begin(Box::new(input), name.to_owned())?;
        Ok(Self {
            max_record,
            ..reader
        })
    }
}
