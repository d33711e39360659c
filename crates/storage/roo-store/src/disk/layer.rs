//! Support for disks that wrap another disk. A [`DiskLayer`] overrides a few operations, and gets
//! an implementation of [`Disk`] that delegates all others to the inner disk.

use std::io;
use std::path::{Path, PathBuf};

use roo_proto::ids::WallTime;

use super::{DirEntry, Disk, DiskFile, DiskLock, DiskTask, OpenMode, Space};
use crate::error::StoreError;
use crate::keys::Keys;

/// A disk operation that is about to run. Tests use it to observe operations and to inject
/// failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), expect(dead_code, reason = "only tests watch operations"))]
pub(crate) enum Operation<'a> {
    /// Reading a file, opening an existing file, or listing a directory.
    Read(&'a Path),
    /// Writing a file, creating it, or changing its length.
    Write(&'a Path),
    Sync(&'a Path),
    Rename(&'a Path, &'a Path),
    Remove(&'a Path),
}

/// A wrapper around a disk. By default, each method leaves the inner disk's behaviour unchanged.
pub(crate) trait DiskLayer: Send + Sync {
    fn inner(&self) -> &dyn Disk;

    /// Encryption keys to use instead of the inner disk's.
    fn own_keys(&self) -> Option<&Keys> {
        None
    }

    fn open_file(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        self.inner().open(path, mode)
    }

    fn sync_directory(&self, dir: &Path) -> io::Result<()> {
        self.inner().sync_dir(dir)
    }

    /// Called before a directory is listed or synced, and before a file is renamed or removed. If
    /// it returns an error, the operation fails without running.
    fn before(&self, _: Operation<'_>) -> io::Result<()> {
        Ok(())
    }
}

impl<L: DiskLayer> Disk for L {
    fn keys(&self) -> Option<&Keys> {
        self.own_keys().or_else(|| self.inner().keys())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.before(Operation::Read(dir))?;
        self.inner().list(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        self.open_file(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.before(Operation::Rename(from, to))?;
        self.inner().rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.before(Operation::Remove(path))?;
        self.inner().remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.before(Operation::Sync(dir))?;
        self.sync_directory(dir)
    }

    fn join(&self, first: DiskTask<'_>, second: DiskTask<'_>) -> Result<(), StoreError> {
        self.inner().join(first, second)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.inner().create_dir_all(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner().remove_dir(dir)
    }

    fn file_id(&self, dir: &Path) -> io::Result<String> {
        self.inner().file_id(dir)
    }

    fn allocated_bytes(&self, path: &Path) -> Option<u64> {
        self.inner().allocated_bytes(path)
    }

    fn modified(&self, path: &Path) -> io::Result<WallTime> {
        self.inner().modified(path)
    }

    fn space(&self, dir: &Path) -> io::Result<Option<Space>> {
        self.inner().space(dir)
    }

    fn canonical(&self, path: &Path) -> io::Result<PathBuf> {
        self.inner().canonical(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        self.inner().lock(path)
    }
}
