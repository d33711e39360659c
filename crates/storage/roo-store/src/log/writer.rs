//! Appends records to the log, with one write (of at most 1 MiB) and one sync for a whole batch.
//!
//! After a failed write or sync, the writer refuses all further work: it can't know what reached
//! the disk without reading it again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ids::Zxid;

use crate::disk::{Disk, OpenMode};
use crate::encryption::FileCipher;
use crate::error::{IoContext, StoreError};
use crate::file_name::{LogFile, list_logs, log_name};
use crate::log::append_file::AppendFile;
use crate::log::pending_sync::{FinishedSync, PendingSync, PendingSyncs};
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
const MAX_WRITE_BYTES: usize = 1 << 20;

/// Writes of at most this many bytes go into space that was filled with zeros beforehand. Syncing a
/// few kilobytes into unallocated space also waits for the file system's journal: on ext4, 195 us
/// instead of 130 us. Larger writes skip this, because they pay for the journal only once for many
/// records.
const SMALL_WRITE: usize = 16 << 10;

/// How many zeros to write ahead at a time. With writes of 4 KiB, one sync in 480 includes them; it
/// took 2.5 ms through the page cache. Steps of [`FEW_ZEROS_AHEAD`] cost only 350 us each, but hit
/// one sync in 60, and so determined the 99th percentile for eight clients.
const ZEROS_AHEAD: u64 = 2 << 20;

/// Above this average write size, [`ZEROS_AHEAD`] is used up in fewer than 200 writes, and the slow
/// syncs affect the 99th percentile: with fifty clients it was 2.7 ms instead of 1.3 ms. Smaller
/// steps are better then.
const AVERAGE_WRITE: u64 = 10 << 10;

/// How many zeros to write ahead when the average write is larger than [`AVERAGE_WRITE`].
const FEW_ZEROS_AHEAD: u64 = 256 << 10;

struct OpenLog {
    path: PathBuf,
    file: AppendFile,
    cipher: Option<FileCipher>,
    size: u64,
    /// Up to this offset, the disk holds records or zeros, not just reserved space.
    zeroed: u64,
    /// The bytes and the number of writes since the last zeros were written.
    since_zeros: (u64, u64),
    /// Whether some of the zeros aren't synced yet.
    has_new_zeros: bool,
    /// The zxid of the first record, while the file's directory entry hasn't been synced yet.
    first_zxid_if_new: Option<Zxid>,
    /// The [`Disk::file_id`] at creation, to detect that `path` has been replaced by another file.
    id: Option<String>,
    syncs: PendingSyncs,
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
        log.since_zeros.0 += records.len() as u64;
        log.since_zeros.1 += 1;
        if records.len() <= SMALL_WRITE {
            Self::zero_ahead(&mut log)?;
        }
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
        if !log.syncs.is_empty() {
            return Err(io::Error::other("an earlier sync hasn't ended")).at("sync", &log.path);
        }
        log.has_new_zeros = false;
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
        // Without syncs, the page cache is faster. Direct writes fill the last block with zeros, so
        // the file must be one that may end in padding.
        let options = &self.options;
        let mode = if options.direct && options.force_sync && options.preallocate > 0 {
            OpenMode::CreateDirect
        } else {
            OpenMode::Create
        };
        let disk = self.disk.as_ref();
        let (header, cipher) = begin_log(disk, first).at("encrypt", &path)?;
        let file =
            AppendFile::create(disk, &path, mode, MAX_WRITE_BYTES, &header).at("create", &path)?;
        let size = file.end();
        Ok(OpenLog {
            id: disk.file_id(&path).ok(),
            syncs: PendingSyncs::default(),
            path,
            file,
            cipher,
            size,
            zeroed: size,
            since_zeros: (0, 0),
            has_new_zeros: false,
            first_zxid_if_new: Some(first),
        })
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

    /// Fills the next part of the padding with zeros, unless the last write still fit into the
    /// previous zeros.
    fn zero_ahead(log: &mut OpenLog) -> Result<(), StoreError> {
        let position = log.file.end();
        if position <= log.zeroed {
            return Ok(());
        }
        let (bytes, writes) = std::mem::take(&mut log.since_zeros);
        let step = if bytes <= AVERAGE_WRITE * writes {
            ZEROS_AHEAD
        } else {
            FEW_ZEROS_AHEAD
        };
        let until = log.size.min(position + step);
        log.zeroed = log.file.zero_until(until).at("write", &log.path)?;
        log.has_new_zeros = log.zeroed > position;
        Ok(())
    }

    /// Whether the next sync includes zeros, so that its duration says little about the disk's
    /// latency.
    #[must_use]
    pub fn syncs_zeros(&self) -> bool {
        self.open.as_ref().is_some_and(|log| log.has_new_zeros)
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

    /// Begins a sync of everything appended, which ends with the record `upto`. Returns `None` if that
    /// takes more than one sync of the open file, so that [`Self::sync`] must do it. Only
    /// [`Self::append`] and further syncs of this kind are allowed until it has ended.
    pub fn begin_sync(&mut self, upto: Zxid) -> Option<PendingSync> {
        let (log, limit) = (self.open.as_mut()?, self.options.size_limit);
        let is_full = limit > 0 && log.file.end() > limit;
        if !self.options.force_sync
            || self.failed.is_some()
            || log.first_zxid_if_new.is_some()
            || is_full
        {
            return None;
        }
        let sync = log.syncs.begin(upto, || {
            let file = self.disk.open(&log.path, OpenMode::Modify).ok()?;
            (self.disk.file_id(&log.path).ok()? == *log.id.as_ref()?).then_some(file)
        })?;
        log.has_new_zeros = false;
        Some(sync)
    }

    /// Ends a sync. Returns up to where the log is durable, if that has changed.
    ///
    /// # Errors
    /// If the sync has failed, and on every later call.
    pub fn end_sync(&mut self, finished: FinishedSync) -> Result<Option<Zxid>, StoreError> {
        self.run_unless_failed(|this| match &mut this.open {
            Some(log) => log.syncs.end(finished).at("sync", &log.path),
            None => Err(io::Error::other("the log was closed meanwhile")).at("sync", &this.dir),
        })
    }

    /// Whether a sync has begun and not ended.
    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.open.as_ref().is_some_and(|log| !log.syncs.is_empty())
    }

    /// If a new log has become durable since the last call, returns its first zxid. Always `None`
    /// with `forceSync=no`, because a power failure may remove an unsynced log.
    pub const fn take_new_log(&mut self) -> Option<Zxid> {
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
    pub fn close_without_sync(&mut self) -> Result<(), StoreError> {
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
    use crate::log::FILE_HEADER_LEN;
    use crate::sim_disk::SimDisk;

    /// How many bytes of a new log are allocated after its last record, after writes of these
    /// sizes.
    fn held_behind(direct: bool, writes: &[usize]) -> u64 {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        let options = LogOptions {
            direct,
            ..LogOptions::default()
        };
        let mut writer = LogWriter::new(Arc::clone(&disk), dir.path().to_owned(), options);
        let mut end = FILE_HEADER_LEN as u64;
        for bytes in writes {
            writer.append(Zxid(1), &vec![1; *bytes]).unwrap();
            writer.sync().unwrap();
            end += *bytes as u64;
        }
        let path = dir.path().join(log_name(Zxid(1)));
        let file = disk.open(&path, OpenMode::Read).unwrap();
        let mut at = end.next_multiple_of(1 << 12);
        while file.data_from(at).unwrap() == at {
            at += 1 << 12;
        }
        at - end
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs to find holes")]
    fn only_small_records_have_zeros_written_ahead() {
        for direct in [false, true] {
            assert!(held_behind(direct, &[100]) >= ZEROS_AHEAD);
            assert!(held_behind(direct, &[SMALL_WRITE]) >= FEW_ZEROS_AHEAD);
            assert!(held_behind(direct, &[SMALL_WRITE + 1]) < FEW_ZEROS_AHEAD / 2);
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs to find holes")]
    fn small_records_among_large_ones_find_fewer_zeros() {
        for direct in [false, true] {
            let large = usize::try_from(2 * ZEROS_AHEAD).unwrap();
            let held = held_behind(direct, &[100, large, 100]);
            assert!((FEW_ZEROS_AHEAD..ZEROS_AHEAD / 2).contains(&held), "{held}");
            // Only writes since the last zeros count towards the average.
            let small = [1000; 300];
            let held = held_behind(direct, &[&[100, large][..], &small[..]].concat());
            assert!(held > ZEROS_AHEAD / 2, "{held}");
        }
    }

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
