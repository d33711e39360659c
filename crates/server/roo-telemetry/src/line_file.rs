//! A file with a server's latest observations, one per line. New lines are appended, so the disk's work
//! follows what has changed. The file isn't synced, and its damage only loses lines.

use std::io;
use std::path::{Path, PathBuf};

use roo_store::disk::{Disk, OpenMode};

/// The file is written anew, without the lines that are forgotten, once this much has been appended.
pub const MAX_APPENDED_BYTES: usize = 1 << 20;

/// The writer of such a file.
#[derive(Debug)]
pub struct LineFile {
    path: PathBuf,
    /// The file's length, and the one at which to write it anew. Both are 0 if its content is unknown.
    bytes: usize,
    max_bytes: usize,
}

impl LineFile {
    /// Doesn't touch the file. The first write replaces it.
    #[must_use]
    pub const fn new(path: PathBuf) -> Self {
        Self {
            path,
            bytes: 0,
            max_bytes: 0,
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the next write replaces the file, and so needs all lines instead of only the new ones.
    #[must_use]
    pub const fn needs_all(&self) -> bool {
        self.bytes >= self.max_bytes
    }

    /// Appends whole lines, or replaces the file with them.
    ///
    /// # Errors
    /// If the disk fails. The next write then replaces the file.
    pub fn write(&mut self, disk: &dyn Disk, lines: &[u8]) -> io::Result<()> {
        let (offset, max_bytes) = (self.bytes, std::mem::take(&mut self.max_bytes));
        if offset < max_bytes {
            let mut file = disk.open(&self.path, OpenMode::Modify)?;
            file.write_at(offset as u64, lines)?;
            (self.bytes, self.max_bytes) = (offset + lines.len(), max_bytes);
        } else {
            let temporary = self.path.with_extension("tmp");
            let mut file = disk.open(&temporary, OpenMode::Create)?;
            file.write_at(0, lines)?;
            disk.rename(&temporary, &self.path)?;
            (self.bytes, self.max_bytes) = (lines.len(), lines.len() + MAX_APPENDED_BYTES);
        }
        Ok(())
    }
}
