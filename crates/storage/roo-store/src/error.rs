//! The errors of the data directory; each is one clear line for the operator.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

use crate::keys::KeyId;

/// Advice on damaged data. Both the server and the tools print it, so it covers ensemble members as
/// well as standalone servers.
pub const REPAIR: &str = "a member of an ensemble repairs itself from the others when it starts; \
                          for a standalone server, restore a backup, or run `roo recover zoo.cfg` to \
                          continue with the remaining changes";

/// A failure of the store. Cheap to clone, because after a failure the log writer returns the same
/// error on every call.
#[derive(Clone, Debug, Error)]
pub enum StoreError {
    /// An operation of the operating system failed.
    #[error("{op} {}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The failed operation, as a verb ("write", "sync").
        op: &'static str,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// A file's content is invalid; starting from it could lose or alter data.
    #[error("{} is damaged at byte {offset}: {what}; {advice}", file.display())]
    Corrupt {
        /// The damaged file.
        file: PathBuf,
        /// The offset in the file, in bytes (for compressed snapshots, in the uncompressed stream).
        offset: u64,
        /// What is wrong there.
        what: String,
        /// What the operator can do.
        advice: String,
    },
    /// A file is encrypted with a key that wasn't given.
    #[error("{} is encrypted with the key {key}, but {advice}", file.display())]
    NoKey {
        /// The encrypted file.
        file: PathBuf,
        /// The key that it needs.
        key: KeyId,
        /// The end of the message: which keys were given, and what the operator can do.
        advice: String,
    },
    /// Another process has locked the directory.
    #[error("{} is locked by another running server; {advice}", path.display())]
    Locked {
        /// The lock file.
        path: PathBuf,
        /// What the operator can do.
        advice: String,
    },
    /// Directories or small files are missing, mixed up, not writable, or invalid.
    #[error("{}: {what}; {advice}", path.display())]
    Layout {
        /// The directory or file.
        path: PathBuf,
        /// What is wrong.
        what: String,
        /// What the operator can do.
        advice: String,
    },
}

impl StoreError {
    /// Creates a [`Self::Corrupt`] error.
    pub fn corrupt(file: &Path, offset: u64, what: impl Into<String>, advice: &str) -> Self {
        Self::Corrupt {
            file: file.to_path_buf(),
            offset,
            what: what.into(),
            advice: advice.to_owned(),
        }
    }

    /// Creates the error for records that are missing before `offset` in a log.
    pub(crate) fn gap(log: &Path, offset: u64, what: String) -> Self {
        let advice =
            format!("put the missing log or a newer snapshot back; if you can't: {REPAIR}");
        Self::corrupt(log, offset, what, &advice)
    }

    pub(crate) fn layout(path: &Path, what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self::Layout {
            path: path.to_path_buf(),
            what: what.into(),
            advice: advice.into(),
        }
    }

    /// Whether a file is damaged, as opposed to a failed system call.
    #[must_use]
    pub const fn is_corrupt(&self) -> bool {
        matches!(self, Self::Corrupt { .. })
    }

    /// Whether a file is damaged, or the device or the file system reports that it can't read it.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io { source, .. } => roo_os::disk::is_corruption(source),
            other => other.is_corrupt(),
        }
    }

    /// Separates damage, which a start may repair, from other errors, which end it.
    pub(crate) fn keep_damage<T>(result: Result<T, Self>) -> Result<Result<T, Self>, Self> {
        match result {
            Err(error) if !error.is_damage() => Err(error),
            result => Ok(result),
        }
    }

    /// The file or directory that the error is about.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Io { path, .. } | Self::Locked { path, .. } | Self::Layout { path, .. } => path,
            Self::Corrupt { file, .. } | Self::NoKey { file, .. } => file,
        }
    }

    /// The message without its advice, for a server that deals with the problem itself.
    #[must_use]
    pub fn problem(&self) -> String {
        let path = self.path().display();
        match self {
            Self::Corrupt { offset, what, .. } => {
                format!("{path} is damaged at byte {offset}: {what}")
            }
            Self::Layout { what, .. } => format!("{path}: {what}"),
            Self::Io { .. } | Self::NoKey { .. } | Self::Locked { .. } => self.to_string(),
        }
    }

    /// Whether the disk is full, or this user's quota is used up.
    #[must_use]
    pub fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};

        matches!(self, Self::Io { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded))
    }

    /// Whether a file doesn't exist (any more).
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// Turns an `io::Error` into a [`StoreError::Io`] with the operation and the path.
pub trait IoContext<T> {
    /// Adds the operation, as a verb, and the path.
    ///
    /// # Errors
    /// If the operation has failed.
    fn at(self, op: &'static str, path: &Path) -> Result<T, StoreError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn at(self, op: &'static str, path: &Path) -> Result<T, StoreError> {
        self.map_err(|source| StoreError::Io {
            path: path.to_path_buf(),
            op,
            source: Arc::new(source),
        })
    }
}
