//! Passes a message between `roo recover` and the server that runs in a data directory.
//!
//! Only somebody who may write to the directory can send one, so this needs no login and no port.
//! A message is a temporary file: its reader removes it, and so does every start.

use std::path::{Path, PathBuf};

use crate::data_dir::VERSION_DIR;
use crate::disk::{Disk, small_file};
use crate::error::StoreError;
use crate::file_name::TEMPORARY_PREFIX;

/// The maximum length of a message.
const MAX_BYTES: usize = 16 << 20;

/// Holds at most one message.
#[derive(Clone, Debug)]
pub struct Mailbox(PathBuf);

impl Mailbox {
    /// The mailbox that the server reads.
    #[must_use]
    pub fn requests(data_dir: &Path) -> Self {
        Self::named(data_dir, "request")
    }

    /// The mailbox that the command reads.
    #[must_use]
    pub fn responses(data_dir: &Path) -> Self {
        Self::named(data_dir, "response")
    }

    fn named(data_dir: &Path, name: &str) -> Self {
        Self(
            data_dir
                .join(VERSION_DIR)
                .join(format!("{TEMPORARY_PREFIX}{name}")),
        )
    }

    /// Replaces the message.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn put(&self, disk: &dyn Disk, message: &[u8]) -> Result<(), StoreError> {
        small_file::replace(disk, &self.0, message)
    }

    /// Removes the message, and returns it.
    ///
    /// # Errors
    /// If a disk operation fails.
    pub fn take(&self, disk: &dyn Disk) -> Result<Option<Vec<u8>>, StoreError> {
        let message = small_file::read(disk, &self.0, MAX_BYTES)?;
        if message.is_some() {
            small_file::remove(disk, &self.0)?;
        }
        Ok(message)
    }
}
