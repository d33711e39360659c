//! A disk that skips all syncs, for data that is deleted when the server ends. Its files survive the
//! end of the process, but not a crash of the machine.

use std::io;
use std::path::Path;

use crate::disk::layer::DiskLayer;
use crate::disk::{Disk, DiskFile, OpenMode, OsDisk};

/// The operating system's file system, without syncs.
#[derive(Clone, Copy, Debug)]
pub struct UnsyncedDisk;

impl DiskLayer for UnsyncedDisk {
    fn inner(&self) -> &dyn Disk {
        &OsDisk
    }

    fn open_file(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(UnsyncedFile(OsDisk.open(path, mode)?)))
    }

    fn sync_directory(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
}

struct UnsyncedFile(Box<dyn DiskFile>);

impl DiskFile for UnsyncedFile {
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, buffer)
    }

    fn data_from(&self, offset: u64) -> io::Result<u64> {
        self.0.data_from(offset)
    }

    fn block(&self) -> Option<usize> {
        self.0.block()
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        Ok(())
    }
}
