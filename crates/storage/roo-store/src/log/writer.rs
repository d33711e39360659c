//! Appends records to the log, with one write (of at most 1 MiB) and one sync for a whole batch.
//!
//! After a failed write or sync, the writer refuses all further work: it can't know what reached
//! the disk without reading it again.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;

use crate::disk::{Disk, OpenMode};
use crate::encryption::FileCipher;
use crate::error::{IoContext, StoreError};
use crate::file_name::{LogFile, list_logs, log_name};
use crate::log::append_file::AppendFile;
use crate::log::sealing::{begin_log, seal_records};
use crate::log::truncate::truncate;
use crate::replaced_files::ReplacedDir;

/// The configuration of the logs. Sizes are in bytes; 0 means off.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// How much a file grows at a time (`preAllocSize`).
    pub preallocate: u64,
    /// Start a new file once the current one is larger than this (`txnLogSizeLimitInKb`).
    pub size_limit: u64,
    /// Whether to sync records at all (`forceSync`).
    pub force_sync: bool,
    /// Whether to use direct I/O for synced records where that is possible (`directIo`).
    pub direct: bool,
}

impl LogOptions {
    /// Without syncs, the page cache is faster. Direct writes fill the last block with zeros, so the file
    /// must be one that may end in padding.
    const fn uses_direct_io(self) -> bool {
        self.direct && self.force_sync && self.preallocate > 0
    }
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            preallocate: 65_536 * 1024,
            size_limit: 0,
            force_sync: true,
            direct: true,
        }
    }
}

/// Grow the file when less than this is left. Java: `FilePadding.calculateFileSizeWithPadding`.
const PADDING_MARGIN: u64 = 4096;

/// Maximum size of one write.
pub(super) const MAX_WRITE_BYTES: Knob = Knob::new("written bytes", 1 << 20, 512);

struct OpenLog {
    path: PathBuf,
    file: AppendFile,
    cipher: Option<FileCipher>,
    size: u64,
    /// The offset up to which [`LogWriter::prefill`] has written zeros.
    filled: u64,
    /// The zxid of the first record, while the file's directory entry hasn't been synced yet.
    first_zxid_if_new: Option<Zxid>,
}

/// Makes all logs of a directory durable. Needed if they were written without
/// [`LogOptions::force_sync`].
///
/// # Errors
/// If a disk operation fails.
pub fn sync_logs(disk: &dyn Disk, dir: &Path) -> Result<(), StoreError> {
    for LogFile { path, .. } in list_logs(disk, dir)? {
        let mut file = disk.open(&path, OpenMode::Read).at("open", &path)?;
        file.sync_data().at("sync", &path)?;
    }
    disk.sync_dir(dir).at("sync", dir)
}

/// Appends records to the newest log of a directory, and creates new logs as needed.
pub struct LogWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: LogOptions,
    open: Option<OpenLog>,
    /// A reusable buffer for encrypted records.
    encrypted: Vec<u8>,
    /// A file that is no longer written to but may have unsynced records.
    rolled: Option<OpenLog>,
    /// The first zxid of a new log that has become durable, until [`LogWriter::take_new_log`] takes
    /// it.
    new_log: Option<Zxid>,
    failed: Option<StoreError>,
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl LogWriter {
    /// Creates a writer for `dir`; the first record opens a file.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, options: LogOptions) -> Self {
        Self {
            disk,
            dir,
            options,
            open: None,
            encrypted: Vec::new(),
            rolled: None,
            new_log: None,
            failed: None,
        }
    }

    /// Runs `work` unless an earlier operation has failed, and remembers its error for all later
    /// calls.
    fn run_unless_failed<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let result = work(self);
        if let Err(error) = &result {
            self.failed = Some(error.clone());
        }
        result
    }

    /// Writes framed records; `first` is the zxid of the first one. They are durable after
    /// [`LogWriter::sync`].
    ///
    /// # Errors
    /// If a disk operation fails, and on every later call.
    pub fn append(&mut self, first: Zxid, records: &[u8]) -> Result<(), StoreError> {
        self.run_unless_failed(|this| this.write(first, records))
    }

    /// Whether the next [`Self::append`] begins a new log.
    pub(crate) const fn begins_log(&self) -> bool {
        self.open.is_none()
    }

    /// Empties and returns the buffer that is reused for encrypted records.
    pub(crate) fn encryption_buffer(&mut self) -> &mut Vec<u8> {
        self.encrypted.clear();
        &mut self.encrypted
    }

    fn write(&mut self, first: Zxid, records: &[u8]) -> Result<(), StoreError> {
        let mut log = match self.open.take() {
            Some(log) => log,
            None => {
                // Only the newest log may have a torn end, so that any other gap is damage.
                self.sync_rolled()?;
                self.create(first)?
            }
        };
        let begin = log.file.end();
        let records = seal_records(log.cipher.as_ref(), begin, records, &mut self.encrypted);
        let records = records.at("encrypt records for", &log.path)?;
        let end = begin + records.len() as u64;
        Self::grow(self.options.preallocate, &mut log, end)?;
        log.file.append(records).at("write", &log.path)?;
        log.size = log.size.max(end);
        self.open = Some(log);
        Ok(())
    }

    /// Syncs and closes the file that the last [`Self::roll`] has ended, if it's still open.
    fn sync_rolled(&mut self) -> Result<(), StoreError> {
        if let Some(mut log) = self.rolled.take() {
            self.sync_file(&mut log)?;
        }
        Ok(())
    }

    fn sync_file(&mut self, log: &mut OpenLog) -> Result<(), StoreError> {
        if !self.options.force_sync {
            return Ok(());
        }
        let mut sync_records = || log.file.sync_data().at("sync", &log.path);
        let Some(first) = log.first_zxid_if_new.take() else {
            return sync_records();
        };
        let mut sync_name = || self.disk.sync_dir(&self.dir).at("sync", &self.dir);
        self.disk.join(&mut sync_records, &mut sync_name)?;
        self.new_log = Some(first);
        Ok(())
    }

    fn create(&self, first: Zxid) -> Result<OpenLog, StoreError> {
        let path = self.dir.join(log_name(first));
        let mode = if self.options.uses_direct_io() {
            OpenMode::CreateDirect
        } else {
            OpenMode::Create
        };
        let disk = self.disk.as_ref();
        let (header, cipher) = begin_log(disk, first).at("encrypt", &path)?;
        let file = AppendFile::create(disk, &path, mode, MAX_WRITE_BYTES.get(), &header)
            .at("create", &path)?;
        let size = file.end();
        Ok(OpenLog {
            filled: 0,
            path,
            file,
            cipher,
            size,
            first_zxid_if_new: Some(first),
        })
    }

    /// Writes up to `bytes` more zeros ahead of the records (ADR 0047). A sync of records in a hole also
    /// waits for the file system's journal, and a sync of records that overwrite zeros doesn't.
    ///
    /// # Errors
    /// If the disk fails in another way than by being full, and on every later call.
    pub(crate) fn prefill(&mut self, bytes: u64) -> Result<(), StoreError> {
        self.run_unless_failed(|this| {
            let Some(log) = &mut this.open else {
                return Ok(());
            };
            let begin = log.filled.max(log.file.end());
            let end = match this.options.size_limit {
                0 => begin + bytes,
                limit => limit.min(begin + bytes),
            };
            log.filled = match log.file.write_zeros(begin..end).at("write", &log.path) {
                // No record is affected, and the next ones may still fit. Skip this range.
                Err(error) if error.is_full() => end,
                written => written?.unwrap_or(log.filled),
            };
            log.size = log.size.max(log.filled);
            Ok(())
        })
    }

    /// How many more bytes of records would overwrite zeros that were written ahead. `None` if no
    /// log is open, or if zeros wouldn't speed up its syncs.
    #[must_use]
    pub fn zeros_ahead(&self) -> Option<u64> {
        let log = self.open.as_ref().filter(|log| log.file.is_direct())?;
        Some(log.filled.saturating_sub(log.file.end() + PADDING_MARGIN))
    }

    /// Frees the unused zeros, which every reader of the file would have to check.
    pub(crate) fn trim(&mut self) -> Result<(), StoreError> {
        if self.zeros_ahead() > Some(0)
            && let Some(log) = &mut self.open
        {
            (log.size, log.filled) = (log.file.end() + PADDING_MARGIN, 0);
            log.file.set_len(log.size).at("truncate", &log.path)?;
        }
        Ok(())
    }

    /// Reserves space for records up to `end`, in steps of `step` bytes.
    fn grow(step: u64, log: &mut OpenLog, end: u64) -> Result<(), StoreError> {
        if step == 0 || end + PADDING_MARGIN < log.size {
            return Ok(());
        }
        let size = if end > log.size {
            (end + step) / step * step
        } else {
            log.size + step
        };
        let has_only_header = log.size == log.file.end();
        let size = if has_only_header {
            size.max(log.size + step)
        } else {
            size
        };
        log.file.set_len(size).at("preallocate", &log.path)?;
        log.size = size;
        Ok(())
    }

    /// Makes everything appended durable.
    ///
    /// # Errors
    /// If a disk operation fails, and on every later call.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.run_unless_failed(|this| {
            this.sync_rolled()?;
            if let Some(mut log) = this.open.take() {
                this.sync_file(&mut log)?;
                this.open = Some(log);
            }
            let limit = this.options.size_limit;
            if limit > 0 && this.open.as_ref().is_some_and(|log| log.file.end() > limit) {
                this.open = None;
            }
            Ok(())
        })
    }

    /// If a new log has become durable since the last call, returns its first zxid. Always `None`
    /// with `forceSync=no`, because a power failure may remove an unsynced log.
    pub(crate) const fn take_new_log(&mut self) -> Option<Zxid> {
        self.new_log.take()
    }

    /// Durably removes all records after `after`, and syncs the remaining ones. The removed records
    /// go to `replaced_files`; returns how many were copied there. The next record opens a new
    /// file.
    ///
    /// # Errors
    /// If a file can't be read or changed, or is damaged before the cut; and on every later call.
    pub fn truncate(
        &mut self,
        after: Zxid,
        max_payload: usize,
        replaced_files: &mut ReplacedDir,
    ) -> Result<u64, StoreError> {
        self.sync()?;
        self.open = None;
        self.run_unless_failed(|this| {
            truncate(&this.disk, &this.dir, after, max_payload, replaced_files)
        })
    }

    /// Closes all files without syncing them, because they are about to be removed.
    ///
    /// # Errors
    /// After a failed write or sync.
    pub(crate) fn close_without_sync(&mut self) -> Result<(), StoreError> {
        self.run_unless_failed(|this| {
            this.open = None;
            this.rolled = None;
            Ok(())
        })
    }

    /// Ends the current file; the next record opens a new one.
    pub fn roll(&mut self) {
        self.rolled = self.open.take().or(self.rolled.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::OsDisk;
    use crate::disk::simulated::SimDisk;
    use crate::log::FILE_HEADER_LEN;

    #[test]
    fn a_device_with_larger_blocks_is_written_through_the_cache() {
        let disk = SimDisk::with_large_blocks();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let dir = PathBuf::from("/d");
        let mut writer = LogWriter::new(shared, dir.clone(), LogOptions::default());
        writer.append(Zxid(1), b"records").unwrap();
        writer.sync().unwrap();
        let (path, content) = disk.files().remove(0);
        assert_eq!(path, dir.join(log_name(Zxid(1))));
        assert_eq!(content[FILE_HEADER_LEN..][..8], *b"records\0");
    }

    #[test]
    fn the_file_systems_that_are_known_are_written_in_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = OsDisk.open(&path, OpenMode::CreateDirect).unwrap();
        let kind = rustix::fs::statfs(dir.path()).unwrap().f_type;
        // ext4 and XFS.
        let known = [0xEF53, 0x5846_5342].contains(&kind);
        assert_eq!(file.block().is_some(), known, "{kind:x}");
    }
}
