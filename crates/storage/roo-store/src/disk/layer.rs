//! Disks that add something to another disk, and pass everything else on to it.

use std::io;
use std::path::{Path, PathBuf};

use roo_proto::ids::WallTime;

use super::{DirEntry, Disk, DiskFile, DiskLock, DiskTask, OpenMode, Space};
use crate::error::StoreError;
use crate::keys::Keys;

/// An operation that is about to happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), expect(dead_code, reason = "only tests watch operations"))]
pub(crate) enum Operation<'a> {
    /// Also listing a directory, and opening an existing file.
    Read(&'a Path),
    /// Also creating a file, and changing its length.
    Write(&'a Path),
    Sync(&'a Path),
    Rename(&'a Path, &'a Path),
    Remove(&'a Path),
}

/// What a disk adds to another one.
pub(crate) trait DiskLayer: Send + Sync {
    fn inner(&self) -> &dyn Disk;

    /// Keys that replace those of the other disk.
    fn own_keys(&self) -> Option<&Keys> {
        None
    }

    fn open_file(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        self.inner().open(path, mode)
    }

    fn sync_directory(&self, dir: &Path) -> io::Result<()> {
        self.inner().sync_dir(dir)
    }

    /// Called before an operation on a directory; if this fails, that doesn't happen.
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
