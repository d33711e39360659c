//! Fills the next log with zeros before it's needed (ADR 0047).
//!
//! A sync of records in a hole also waits for the file system's journal, which takes up to two more
//! writes. A sync of records that overwrite zeros doesn't. An old log can't be used instead, because
//! its records have valid checksums.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::{Disk, OpenMode};
use crate::file_name::TEMPORARY_PREFIX;
use crate::log::append_file::AppendFile;

/// Where a [`LogFiller`] leaves a file for the log's writer.
pub(super) struct NextLog {
    pub(super) path: PathBuf,
    /// A file of durable zeros. It's renamed or removed under this lock, which frees `path` for the next.
    filled: Mutex<Option<AppendFile>>,
}

impl NextLog {
    pub(super) fn new(dir: &Path) -> Self {
        Self {
            path: dir.join(format!("{TEMPORARY_PREFIX}next")),
            filled: Mutex::new(None),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Option<AppendFile>> {
        self.filled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a file is ready. Never waits for the filler.
    pub(super) fn is_ready(&self) -> bool {
        self.filled.try_lock().is_ok_and(|it| it.is_some())
    }
}

/// Fills one file at a time, on any thread. The log doesn't depend on it: if no file is ready, records go into holes.
pub struct LogFiller {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) next: Arc<NextLog>,
    pub(super) unfinished: Option<AppendFile>,
}

impl LogFiller {
    /// Appends `piece` zeros unless a file is ready, and passes the file on once it has `size` bytes.
    ///
    /// # Errors
    /// If the disk fails. `Unsupported` without direct I/O: such file systems may keep the zeros in
    /// memory, or never overwrite a block.
    pub fn fill(&mut self, piece: usize, size: u64) -> io::Result<()> {
        let mut file = match self.unfinished.take() {
            Some(file) => file,
            None if self.next.lock().is_some() => return Ok(()),
            None => AppendFile::create(
                &*self.disk,
                &self.next.path,
                OpenMode::CreateDirect,
                super::writer::MAX_WRITE_BYTES,
                &[],
            )?,
        };
        file.append_zeros(piece)?;
        if file.end() < size {
            self.unfinished = Some(file);
        } else {
            file.sync_data()?;
            *self.next.lock() = Some(file);
        }
        Ok(())
    }

    /// Removes the file, to free its space.
    pub fn discard(&mut self) {
        let mut filled = self.next.lock();
        (*filled, self.unfinished) = (None, None);
        // The next start removes a file that is left.
        let _ = self.disk.remove(&self.next.path);
    }
}
