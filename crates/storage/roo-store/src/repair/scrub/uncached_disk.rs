//! A wrapper around a disk whose reads bypass the page cache. A running server uses it to check its
//! files for damage, which the cache would hide until the next reboot.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::layer::DiskLayer;
use crate::disk::{Disk, DiskFile, OpenMode};

/// A callback that gets the size of each read, in bytes. It may sleep, or make the read fail.
type OnRead = Arc<dyn Fn(usize) -> io::Result<()> + Send + Sync>;

/// Drops a file from the page cache before and after it's read, and reads nothing ahead. All other
/// operations are delegated to the inner disk.
pub struct UncachedDisk {
    disk: Arc<dyn Disk>,
    on_read: OnRead,
}

impl UncachedDisk {
    /// `on_read` gets the number of bytes after each read. It may wait, or make the read fail.
    #[must_use]
    pub fn new(
        disk: Arc<dyn Disk>,
        on_read: impl Fn(usize) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        let on_read = Arc::new(on_read);
        Self { disk, on_read }
    }
}

impl DiskLayer for UncachedDisk {
    fn inner(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    fn open_file(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let file = self.disk.open(path, mode)?;
        if mode != OpenMode::Read {
            return Ok(file);
        }
        file.drop_cache();
        let on_read = Arc::clone(&self.on_read);
        Ok(Box::new(UncachedFile { file, on_read }))
    }
}

struct UncachedFile {
    file: Box<dyn DiskFile>,
    on_read: OnRead,
}

impl DiskFile for UncachedFile {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(offset, buffer)?;
        (self.on_read)(count)?;
        Ok(count)
    }

    fn data_from(&self, offset: u64) -> io::Result<u64> {
        self.file.data_from(offset)
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, bytes)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

impl Drop for UncachedFile {
    fn drop(&mut self) {
        self.file.drop_cache();
    }
}
