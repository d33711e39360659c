//! A disk that lets a test watch, fail or interrupt its operations.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::layer::{DiskLayer, Operation};
use crate::disk::simulated::SimDisk;
use crate::disk::{Disk, DiskFile, OpenMode};

type Hook = Arc<dyn Fn(Operation<'_>) -> io::Result<()> + Send + Sync>;

/// A disk that calls `hook` before each operation. If that fails, the operation doesn't happen.
pub(crate) fn hooked(
    disk: &SimDisk,
    hook: impl Fn(Operation<'_>) -> io::Result<()> + Send + Sync + 'static,
) -> Arc<dyn Disk> {
    let (disk, hook) = (disk.clone(), Arc::new(hook));
    Arc::new(HookedDisk { disk, hook })
}

struct HookedDisk {
    disk: SimDisk,
    hook: Hook,
}

impl DiskLayer for HookedDisk {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }
    fn before(&self, operation: Operation<'_>) -> io::Result<()> {
        (self.hook)(operation)
    }
    fn open_file(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        (self.hook)(match mode {
            OpenMode::Read | OpenMode::Modify => Operation::Read(path),
            OpenMode::Create | OpenMode::CreateDirect => Operation::Write(path),
        })?;
        let (file, hook) = (self.disk.open(path, mode)?, Arc::clone(&self.hook));
        let path = path.to_owned();
        Ok(Box::new(HookedFile { file, path, hook }))
    }
}

struct HookedFile {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    hook: Hook,
}

impl DiskFile for HookedFile {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        (self.hook)(Operation::Read(&self.path))?;
        self.file.read_at(offset, buffer)
    }
    fn block(&self) -> Option<usize> {
        self.file.block()
    }
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        (self.hook)(Operation::Write(&self.path))?;
        self.file.write_at(offset, bytes)
    }
    fn set_len(&mut self, len: u64) -> io::Result<()> {
        (self.hook)(Operation::Write(&self.path))?;
        self.file.set_len(len)
    }
    fn sync_data(&mut self) -> io::Result<()> {
        (self.hook)(Operation::Sync(&self.path))?;
        self.file.sync_data()
    }
}
