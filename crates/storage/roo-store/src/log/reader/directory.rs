//! Reads the logs of a directory as one sequence of records.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use roo_proto::ids::Zxid;

use super::{FileEnd, FileReader, LogWarning, Record, last_nonzero};
use crate::disk::{Disk, SECTOR};
use crate::error::StoreError;
use crate::file_name::{LogFile, list_logs};

/// How many runs of duplicate records are tolerated; each one is compared with its original.
pub(super) const MAX_REPETITIONS: u32 = 100;

/// A position between two records of a log that may still grow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    log: PathBuf,
    offset: u64,
    last: Zxid,
}

impl Position {
    /// The zxid of the record before this position.
    #[must_use]
    pub const fn last(&self) -> Zxid {
        self.last
    }
}

/// Reads all records above a base zxid from the logs of a directory, in order and without gaps.
pub struct LogReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: VecDeque<LogFile>,
    current: Option<FileReader>,
    max_payload: usize,
    base: Zxid,
    last: Zxid,
    records: u64,
    opened: Vec<PathBuf>,
    warnings: Vec<LogWarning>,
    after_gap: Option<Zxid>,
    /// While duplicate records are skipped: a second reader for the originals.
    repeated: Option<Box<Self>>,
    repetitions: u32,
    durable_mark: Option<Zxid>,
}

impl LogReader {
    /// Reads the records of `dir` with a zxid above `base`: the zxid of the snapshot they will be
    /// applied to, or [`Zxid::ZERO`] for all records.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn after(
        disk: Arc<dyn Disk>,
        dir: &Path,
        base: Zxid,
        max_payload: usize,
    ) -> Result<Self, StoreError> {
        let files = list_logs(disk.as_ref(), dir)?.into();
        Ok(Self::over(disk, dir, files, base, max_payload))
    }

    fn over(
        disk: Arc<dyn Disk>,
        dir: &Path,
        mut files: VecDeque<LogFile>,
        base: Zxid,
        max_payload: usize,
    ) -> Self {
        // The first record may be in the last file whose name isn't above `base`.
        let first = files
            .partition_point(|file| file.zxid <= base)
            .saturating_sub(1);
        files.drain(..first);
        Self {
            disk,
            dir: dir.to_path_buf(),
            files,
            current: None,
            max_payload,
            base,
            last: base,
            records: 0,
            opened: Vec::new(),
            warnings: Vec::new(),
            after_gap: None,
            repeated: None,
            repetitions: 0,
            durable_mark: None,
        }
    }

    /// Reads the records of `first` and all later logs, without opening an earlier one.
    pub(crate) fn from_log(
        disk: Arc<dyn Disk>,
        dir: &Path,
        first: &LogFile,
        max_payload: usize,
    ) -> Result<Self, StoreError> {
        let base = Zxid(first.zxid.0.saturating_sub(1));
        let mut reader = Self::after(disk, dir, base, max_payload)?;
        reader.files.retain(|file| file.zxid >= first.zxid);
        Ok(reader)
    }

    /// Sets how far the log is known to have been synced. After that, the newest file may end in a
    /// write of which only some sectors have reached the disk.
    #[must_use]
    pub const fn synced_up_to(mut self, durable_mark: Option<Zxid>) -> Self {
        self.durable_mark = durable_mark;
        self
    }

    /// Reads the records after a position, without reading the earlier ones of its file again.
    ///
    /// # Errors
    /// If a file can't be read.
    pub fn resume(
        disk: Arc<dyn Disk>,
        dir: &Path,
        position: &Position,
        max_payload: usize,
    ) -> Result<Self, StoreError> {
        let mut reader = Self::after(disk, dir, position.last, max_payload)?;
        if let Some(file) = reader.files.pop_front_if(|file| file.path == position.log) {
            let mut current = reader.open(&file)?;
            current.skip_to(position.offset);
            reader.current = Some(current);
        }
        Ok(reader)
    }

    /// Like [`Self::resume`], but ends with the position's file, and so needn't list the directory.
    ///
    /// # Errors
    /// If that file is gone, or can't be read.
    pub fn resume_within_file(
        disk: Arc<dyn Disk>,
        dir: &Path,
        position: &Position,
        max_payload: usize,
    ) -> Result<Self, StoreError> {
        let mut current = FileReader::open(disk.as_ref(), &position.log, max_payload)?;
        current.skip_to(position.offset);
        Ok(Self {
            current: Some(current),
            ..Self::over(disk, dir, VecDeque::new(), position.last, max_payload)
        })
    }

    /// The position after the last record read; `None` if that was the last one of its file.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        let current = self.current.as_ref()?;
        Some(Position {
            log: current.path.clone(),
            offset: current.offset(),
            last: self.last,
        })
    }

    /// The next record; `None` at the end of the last log.
    ///
    /// # Errors
    /// If a log is damaged or can't be read, or a record is missing, including one between `base`
    /// and the first record. The reader must not be used after an error.
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>, StoreError> {
        loop {
            let Some(reader) = &mut self.current else {
                let Some(file) = self.files.pop_front() else {
                    return Ok(None);
                };
                if self.lacks_first_sector(&file)? {
                    self.warnings.push(LogWarning::EmptyLastFile(file.path));
                    return Ok(None);
                }
                self.current = Some(self.open(&file)?);
                continue;
            };
            reader.may_be_unsynced =
                self.files.is_empty() && self.durable_mark.is_some_and(|mark| self.last >= mark);
            let Some(record) = reader.next_record()? else {
                let ending = reader.ending().cloned();
                self.current = None;
                if let Some(FileEnd::Torn(tail)) = ending {
                    self.warnings.push(LogWarning::Torn(tail));
                }
                continue;
            };
            let (zxid, offset) = (record.zxid, record.offset);
            if self.records == 0 && zxid <= self.base {
                continue;
            }
            // Compat: C-219 in differences.md: Apache's server may log records twice; skip
            // identical copies.
            if self.records > 0 && zxid <= self.last && self.is_repeated()? {
                continue;
            }
            if !follows(self.last, zxid) {
                self.after_gap = Some(zxid);
                return Err(self.gap_error(zxid, offset));
            }
            self.last = zxid;
            self.records += 1;
            self.repeated = None;
            break;
        }
        Ok(self.current.as_ref().and_then(FileReader::latest))
    }

    /// Whether the record that was just read is the same as an earlier one.
    fn is_repeated(&mut self) -> Result<bool, StoreError> {
        let Some(record) = self.current.as_ref().and_then(FileReader::latest) else {
            return Ok(false);
        };
        if let Some(earlier) = &mut self.repeated
            && earlier.continues_with(&record)?
        {
            return Ok(true);
        }
        if self.repetitions == MAX_REPETITIONS {
            return Ok(false);
        }
        self.repetitions += 1;
        let before = Zxid(record.zxid.0.saturating_sub(1));
        let disk = Arc::clone(&self.disk);
        let mut earlier = Self::after(disk, &self.dir, before, self.max_payload)?;
        earlier.repetitions = MAX_REPETITIONS;
        let earlier = self.repeated.insert(Box::new(earlier));
        earlier.continues_with(&record)
    }

    fn continues_with(&mut self, expected: &Record<'_>) -> Result<bool, StoreError> {
        match self.next_record() {
            Ok(Some(found)) => Ok((found.zxid, found.payload) == (expected.zxid, expected.payload)),
            Ok(None) => Ok(false),
            Err(error) if error.is_corrupt() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The zxid of the last record read, or the base if there was none.
    #[must_use]
    pub const fn last_zxid(&self) -> Zxid {
        self.last
    }

    /// Number of records read.
    #[cfg(test)]
    pub(crate) const fn records(&self) -> u64 {
        self.records
    }

    /// The files opened so far, oldest first.
    #[must_use]
    pub fn opened(&self) -> &[PathBuf] {
        &self.opened
    }

    /// The first record after a gap, if a gap caused the last error.
    #[must_use]
    pub const fn after_gap(&self) -> Option<Zxid> {
        self.after_gap
    }

    /// The warnings so far.
    #[must_use]
    pub fn warnings(&self) -> &[LogWarning] {
        &self.warnings
    }

    /// Whether this is a new log whose first write was never synced, and has lost its header.
    fn lacks_first_sector(&self, log: &LogFile) -> Result<bool, StoreError> {
        if !self.files.is_empty() || self.durable_mark.is_none_or(|mark| log.zxid <= mark) {
            return Ok(false);
        }
        let sector = crate::disk::small_file::read(self.disk.as_ref(), &log.path, SECTOR)?;
        Ok(sector.is_some_and(|sector| last_nonzero(&sector).is_none()))
    }

    fn open(&mut self, file: &LogFile) -> Result<FileReader, StoreError> {
        let reader = FileReader::open(self.disk.as_ref(), &file.path, self.max_payload)?;
        self.opened.push(file.path.clone());
        if reader.ending() == Some(&FileEnd::Blank) {
            // Compat: C-06 in differences.md: a newest file that holds only zeros, as after a power
            // failure, is ignored like an empty one; Apache fails with an error about its magic
            // number.
            if !self.files.is_empty() {
                return Err(reader.bad_header());
            }
            self.warnings
                .push(LogWarning::EmptyLastFile(file.path.clone()));
        }
        Ok(reader)
    }

    fn gap_error(&self, found: Zxid, offset: u64) -> StoreError {
        let file = self
            .current
            .as_ref()
            .map(|reader| reader.path.clone())
            .unwrap_or_default();
        let last = self.last;
        let what = if self.records == 0 {
            format!("the first record is {found}, but the snapshot before it ends with {last}")
        } else {
            format!("record {found} follows record {last}")
        };
        let torn = self.warnings.iter().find_map(|warning| match warning {
            LogWarning::Torn(tail) => Some(format!(
                " ({} is truncated at byte {})",
                tail.file.display(),
                tail.offset
            )),
            LogWarning::EmptyLastFile(_) => None,
        });
        let what = format!("{what}: changes are missing{}", torn.unwrap_or_default());
        StoreError::gap(&file, offset, what)
    }
}

/// Whether a record may follow another: it has the same zxid (Apache logs a request that it
/// couldn't decode under the previous zxid), the next one, or the first of a later epoch.
fn follows(last: Zxid, zxid: Zxid) -> bool {
    zxid == last || zxid == last.next() || (zxid.epoch() > last.epoch() && zxid.counter() <= 1)
}
