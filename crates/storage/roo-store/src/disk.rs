//! The interface between the store and the file system.
//!
//! [`OsDisk`] uses the operating system's; [`simulated::SimDisk`] simulates one that loses
//! unsynced data in a crash. This module doesn't know what the files mean.

pub(crate) mod aligned_buffer;
pub mod overlay;
pub mod simulated;
pub mod small_file;
pub mod unsynced;

pub(crate) mod layer;

use std::any::Any;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use roo_proto::ids::WallTime;
use roo_proto::knob::Knob;

use crate::error::{IoContext, StoreError};
use crate::keys::Keys;

/// The unit that a disk writes atomically, in bytes.
pub const SECTOR: usize = 512;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// An existing file, for reading only.
    Read,
    /// A new file; an existing one is truncated.
    Create,
    /// Like `Create`, but with direct I/O (bypassing the page cache) where that is safe and fast.
    /// Then [`DiskFile::block`] returns the required alignment, and the first write may fail with
    /// [`io::ErrorKind::InvalidInput`].
    CreateDirect,
    /// An existing file, for reading and writing.
    Modify,
}

/// A directory entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The name without its directory. Listings omit names that are not UTF-8.
    pub name: String,
    /// Length in bytes; 0 for a directory.
    pub len: u64,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// The space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The bytes that this process can still write.
    pub free: u64,
    /// Used plus free space, excluding blocks that are reserved for root, as `df` counts it.
    pub total: u64,
    /// Identifies the file system on this machine.
    pub device: u64,
}

impl Space {
    /// The free part in percent, rounded down.
    #[must_use]
    pub fn percent_free(self) -> u64 {
        let percent = u128::from(self.free) * 100 / u128::from(self.total.max(1));
        u64::try_from(percent).unwrap_or(100).min(100)
    }
}

/// Disk operations that can run on another thread; see [`Disk::join`].
pub type DiskTask<'a> = &'a mut (dyn FnMut() -> Result<(), StoreError> + Send);

/// An exclusive lock, released when dropped.
pub type DiskLock = Box<dyn Any + Send + Sync>;

/// The file system operations that the store needs. Only the owner can read the files that they
/// create; existing files keep their permissions.
pub trait Disk: Send + Sync {
    /// The encryption keys for logs and snapshots; `None` if encryption is off.
    fn keys(&self) -> Option<&Keys> {
        None
    }
    /// The files and directories in `dir`, in any order.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file within one file system, replacing `to`; durable after [`Disk::sync_dir`] of
    /// the directory it was in.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file; durable after [`Disk::sync_dir`].
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Runs two independent tasks, at the same time if possible, so that one's syncs don't wait for
    /// the other's. If one fails, the other may or may not have run.
    fn join(&self, first: DiskTask<'_>, second: DiskTask<'_>) -> Result<(), StoreError> {
        first().and_then(|()| second())
    }
    /// Creates a directory and its parents, accessible only to their owner.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;
    /// A string that identifies a file or directory: it stays the same across restarts but differs for a
    /// copy, as far as the file system can tell.
    fn file_id(&self, _dir: &Path) -> io::Result<String> {
        Ok(String::new())
    }
    /// The space that a file takes, without its holes; `None` if that's unknown.
    fn allocated_bytes(&self, _path: &Path) -> Option<u64> {
        None
    }
    /// When a file was last changed.
    fn modified(&self, _path: &Path) -> io::Result<WallTime> {
        Ok(WallTime(0))
    }
    /// The space of the file system that holds a directory; `None` if that's unknown.
    fn space(&self, _dir: &Path) -> io::Result<Option<Space>> {
        Ok(None)
    }
    /// The canonical absolute path of an existing directory.
    fn canonical(&self, path: &Path) -> io::Result<PathBuf>;
    /// Locks `path` (created if missing) against all other processes; `None` if another one holds
    /// it.
    fn lock(&self, path: &Path) -> io::Result<Option<DiskLock>>;
}

/// An open file.
pub trait DiskFile: Send {
    /// Current length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Reads at `offset`; returns fewer bytes than requested, or none, at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
    /// The first offset at or after `offset` that may hold data rather than a hole; the file's
    /// length or more if there is none. Skips padding, which is mostly unallocated space.
    fn data_from(&self, offset: u64) -> io::Result<u64> {
        Ok(offset)
    }
    /// Hints that `len` bytes at `offset` will be read soon.
    fn will_read(&self, _offset: u64, _len: u64) {}
    /// Asks the system to drop the file from the page cache, so that the next reads reach the disk.
    fn drop_cache(&self) {}
    /// The block size for direct I/O, in bytes; `None` if writes go through the page cache. Offset,
    /// length and memory address of each write must be multiples of it.
    fn block(&self) -> Option<usize> {
        None
    }
    /// Writes all of `bytes` at `offset`, growing the file; durable after [`DiskFile::sync_data`].
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn set_len(&mut self, len: u64) -> io::Result<()>;
    /// Makes the file's content and length durable.
    fn sync_data(&mut self) -> io::Result<()>;
}

/// The most syncs that [`sync_all`] runs at the same time. Each takes a thread.
const MAX_CONCURRENT_SYNCS: Knob = Knob::new("concurrent syncs", 16, 1);

/// Something that can be made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SyncTarget<'a> {
    /// The content of a file.
    File(&'a Path),
    /// The names in a directory.
    Dir(&'a Path),
}

/// Syncs files and directories concurrently, and so in no particular order.
pub(crate) fn sync_all<'a>(
    disk: &dyn Disk,
    targets: impl IntoIterator<Item = SyncTarget<'a>>,
) -> Result<(), StoreError> {
    let targets = Vec::from_iter(BTreeSet::from_iter(targets));
    let mut batches = targets.chunks(MAX_CONCURRENT_SYNCS.get());
    batches.try_for_each(|batch| sync_batch(disk, batch))
}

fn sync_batch(disk: &dyn Disk, targets: &[SyncTarget<'_>]) -> Result<(), StoreError> {
    match *targets {
        [] => Ok(()),
        [SyncTarget::Dir(dir)] => disk.sync_dir(dir).at("sync", dir),
        [SyncTarget::File(path)] => {
            let mut file = disk.open(path, OpenMode::Read).at("open", path)?;
            file.sync_data().at("sync", path)
        }
        [first, ref rest @ ..] => {
            let mut sync_first = || sync_batch(disk, &[first]);
            disk.join(&mut sync_first, &mut || sync_batch(disk, rest))
        }
    }
}

/// How many bytes to prefetch ahead of the reader.
const READ_AHEAD: u64 = 4 << 20;

/// The size of one prefetch request: Linux cuts larger ones to the device's limit.
const READ_AHEAD_STEP: u64 = 128 << 10;

/// Prefetches a file that is read sequentially and usually isn't in the page cache: replaying
/// 1,000,000 records took 1.4 s without it and 0.95 s with it.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    /// The file offset up to which prefetching has been requested.
    prefetched_upto: u64,
}

impl ReadAhead {
    /// Prefetches more of the file if a read at `offset` is close to the end of the prefetched
    /// range.
    pub(crate) fn before_read(&mut self, file: &dyn DiskFile, offset: u64) {
        if offset + READ_AHEAD / 2 >= self.prefetched_upto {
            self.prefetched_upto = self.prefetched_upto.max(offset);
            while self.prefetched_upto < offset + READ_AHEAD {
                file.will_read(self.prefetched_upto, READ_AHEAD_STEP);
                self.prefetched_upto += READ_AHEAD_STEP;
            }
        }
    }
}

/// Reads until `buffer` is full or the file ends.
///
/// # Errors
/// If the file can't be read.
pub fn read_full_at(file: &dyn DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(offset + filled as u64, &mut buffer[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Reads a small file, at most `limit` bytes of it; `None` if it doesn't exist.
///
/// # Errors
/// If the file exists but can't be read.
pub fn read_small(disk: &dyn Disk, path: &Path, limit: usize) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    // Most files are far below their limit. The size that a file reports may be wrong.
    let mut content = vec![0; limit.min(4096)];
    let mut count = read_full_at(file.as_ref(), 0, &mut content)?;
    while count == content.len() && count < limit {
        content.resize(limit.min(2 * count), 0);
        count = read_full_at(file.as_ref(), 0, &mut content)?;
    }
    content.truncate(count);
    Ok(Some(content))
}

/// Only the owner can read the files we create: ACLs protect the data from clients, but not from
/// other users of the machine.
// Compat: C-112 in differences.md: all users can read Apache's files, unless the umask prevents it.
const FILE_MODE: u32 = 0o600;
/// Only the owner can access the directories that we create.
const DIR_MODE: u32 = 0o700;

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn join(&self, first: DiskTask<'_>, second: DiskTask<'_>) -> Result<(), StoreError> {
        let mut second_result = None;
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("sync".into());
            // If no thread can be started, the current thread runs `second` after `first`.
            let _ = thread.spawn_scoped(scope, || second_result = Some(second()));
            first()
        })?;
        second_result.unwrap_or_else(second)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else {
                continue;
            };
            // Skip a file that was purged after the directory was read.
            let metadata = match fs::metadata(entry.path()) {
                Ok(metadata) => metadata,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let is_dir = metadata.is_dir();
            let len = if is_dir { 0 } else { metadata.len() };
            entries.push(DirEntry { name, len, is_dir });
        }
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(FILE_MODE);
        match mode {
            OpenMode::Read => {
                // Without this flag, opening a named pipe would wait for a writer.
                let flags = rustix::fs::OFlags::NONBLOCK.bits();
                options.custom_flags(flags.cast_signed());
            }
            OpenMode::Create | OpenMode::CreateDirect => {
                options.write(true).create(true).truncate(true);
            }
            OpenMode::Modify => {
                options.write(true);
            }
        }
        if mode == OpenMode::CreateDirect
            && let Some(file) = roo_os::disk::open_direct(&options, path)
        {
            let block = Some(roo_os::disk::DIRECT_BLOCK);
            return Ok(Box::new(OsFile { file, block }));
        }
        let file = options.open(path)?;
        Ok(Box::new(OsFile { file, block: None }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        roo_os::disk::sync_dir(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn file_id(&self, dir: &Path) -> io::Result<String> {
        let metadata = fs::metadata(dir)?;
        let created = metadata.created().ok();
        let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let created = created.unwrap_or_default().as_nanos();
        Ok(format!(
            "{:x}-{created:x}-{:x}",
            metadata.ino(),
            roo_os::disk::file_system_id(dir)
        ))
    }

    fn allocated_bytes(&self, path: &Path) -> Option<u64> {
        Some(path.metadata().ok()?.blocks() * 512)
    }

    fn modified(&self, path: &Path) -> io::Result<WallTime> {
        let since = fs::metadata(path)?.modified()?.duration_since(UNIX_EPOCH);
        let ms = since.unwrap_or_default().as_millis();
        Ok(WallTime(i64::try_from(ms).unwrap_or(i64::MAX)))
    }

    fn space(&self, dir: &Path) -> io::Result<Option<Space>> {
        let stats = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        let device = fs::metadata(dir)?.dev();
        // Some network file systems don't know their size.
        Ok((stats.f_blocks > 0).then(|| Space {
            free: bytes(stats.f_bavail),
            total: bytes((stats.f_blocks - stats.f_bfree.min(stats.f_blocks)) + stats.f_bavail),
            device,
        }))
    }

    fn canonical(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)?;
        match file.try_lock() {
            // Closing the file releases the lock.
            Ok(()) => Ok(Some(Box::new(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

struct OsFile {
    file: File,
    block: Option<usize>,
}

impl DiskFile for OsFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn data_from(&self, offset: u64) -> io::Result<u64> {
        roo_os::disk::next_data_offset(&self.file, offset)
    }

    fn will_read(&self, offset: u64, len: u64) {
        roo_os::disk::prefetch(&self.file, offset, len);
    }

    fn drop_cache(&self) {
        roo_os::disk::drop_cache(&self.file);
    }

    fn block(&self) -> Option<usize> {
        self.block
    }

    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn reading_a_file_takes_memory_for_its_size_and_not_for_its_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, vec![7; 20_000]).unwrap();
        let read = |limit| read_small(&OsDisk, &path, limit).unwrap().unwrap();
        assert_eq!(read(10_000), vec![7; 10_000]);
        let content = read(4 << 20);
        assert_eq!(content, vec![7; 20_000]);
        assert!(content.capacity() <= 40_000, "{}", content.capacity());
    }

    #[test]
    fn created_files_are_private_to_their_owner() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        OsDisk.create_dir_all(&deep).unwrap();
        assert_eq!((mode(&dir.path().join("a")), mode(&deep)), (0o700, 0o700));
        for open in [OpenMode::Create, OpenMode::CreateDirect] {
            let path = deep.join(format!("{open:?}"));
            OsDisk.open(&path, open).unwrap();
            assert_eq!(mode(&path), 0o600);
        }
        let path = deep.join("lock");
        drop(OsDisk.lock(&path).unwrap());
        assert_eq!(mode(&path), 0o600);
    }

    #[test]
    fn named_pipes_are_refused_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("myid");
        roo_testkit::disk::make_pipe(&path).unwrap();
        let pipe = OsDisk.open(&path, OpenMode::Read).unwrap();
        pipe.read_at(0, &mut [0]).unwrap_err();
    }

    #[test]
    fn a_copy_has_another_id() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (dir.path().join("one"), dir.path().join("two"));
        OsDisk.create_dir_all(&one).unwrap();
        OsDisk.create_dir_all(&two).unwrap();
        let file_id = OsDisk.file_id(&one).unwrap();
        OsDisk.open(&one.join("f"), OpenMode::Create).unwrap();
        assert_eq!(OsDisk.file_id(&one).unwrap(), file_id);
        assert_ne!(OsDisk.file_id(&two).unwrap(), file_id);
    }

    #[test]
    fn possible_data_is_never_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = OsDisk
            .open(&dir.path().join("f"), OpenMode::Create)
            .unwrap();
        file.set_len(8 << 20).unwrap();
        file.write_at(5 << 20, b"x").unwrap();
        assert!(file.data_from(0).unwrap() <= 5 << 20);
        assert_eq!(file.data_from(5 << 20).unwrap(), 5 << 20);
        let behind = file.data_from(6 << 20).unwrap();
        assert!((6 << 20..=8 << 20).contains(&behind), "{behind}");
    }
}
