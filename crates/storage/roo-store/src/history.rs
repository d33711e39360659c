//! Reads the part of a leader's log that a follower or observer has missed. It begins with the last
//! record that both should have (the *anchor*), which shows whether the other server's history, its
//! sequence of transactions, is a prefix of this one. Java: `FileTxnLog.FileTxnIterator`.
//!
//! The log may grow meanwhile, and it may lack records that the server has applied: they aren't
//! written yet, or only a snapshot has them. [`HistoryReader::open_complete`] checks that first.

use std::path::Path;
use std::sync::Arc;

use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::error::StoreError;
use crate::file_name::{list_logs, list_snapshots};
use crate::log::reader::LogReader;
use crate::metadata::predecessors::{Continuity, Predecessors};
use crate::metadata::state_file::StoredState;

/// Up to this many bytes, always send the log rather than a snapshot.
pub const MIN_LOG_TRANSFER_LIMIT: u64 = 16 << 20;

/// How many bytes of records are in memory at once while the log is checked.
const CHECK_BATCH_BYTES: Knob = Knob::new("checked bytes", 1 << 20, 1);

/// A record's zxid and payload.
pub type HistoryRecord = (Zxid, Vec<u8>);

/// Reads a range of log records in batches.
pub struct HistoryReader {
    log: LogReader,
    upto: Zxid,
    /// The last record at or before the requested start, which the other server should also have.
    /// `None` once it has been returned.
    anchor: Option<HistoryRecord>,
    /// The first record after the anchor.
    pending: Option<HistoryRecord>,
    ended: bool,
}

impl HistoryReader {
    // Compat: C-233 in differences.md: Apache's leader sends its log even if some transactions are
    // only in snapshots.
    /// Opens a reader after verifying the whole range in a first pass. `is_worthwhile` is called
    /// after each batch with the bytes read so far. Returns `None` if it returns false, or if a
    /// record may be missing: the other server then needs a snapshot.
    ///
    /// # Errors
    /// If a log cannot be read or is damaged.
    pub fn open_complete(
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        from: Zxid,
        upto: Zxid,
        max_payload: usize,
        is_worthwhile: impl Fn(u64) -> bool,
    ) -> Result<Option<Self>, StoreError> {
        let Some(mut reader) = Self::open_checked(disk, dir, from, upto, max_payload)? else {
            return Ok(None);
        };
        loop {
            match reader.check_part(&is_worthwhile)? {
                Check::Unfinished => {}
                Check::Passed => return Self::open(disk, &dir.logs, from, upto, max_payload),
                Check::Failed => return Ok(None),
            }
        }
    }

    /// Like [`Self::open`], but the reader stops where a record may be missing, so its records are
    /// safe to send to another server.
    ///
    /// # Errors
    /// If a log cannot be read or is damaged.
    pub fn open_checked(
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        from: Zxid,
        upto: Zxid,
        max_payload: usize,
    ) -> Result<Option<CheckedReader>, StoreError> {
        let predecessors = StoredState::read_predecessors(disk.as_ref(), &dir.snapshots)?;
        let reader = Self::open(disk, &dir.logs, from, upto, max_payload)?;
        Ok(reader.map(|reader| CheckedReader {
            reader,
            predecessors,
            last: None,
            checked_bytes: 0,
        }))
    }

    /// Starts with the last record at or before `from`, and ends with the last one at or before
    /// `upto`, which may be long before it. Returns `None` if the log doesn't go back that far.
    ///
    /// # Errors
    /// If a log cannot be read or is damaged.
    pub fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        from: Zxid,
        upto: Zxid,
        max_payload: usize,
    ) -> Result<Option<Self>, StoreError> {
        let files = list_logs(disk.as_ref(), dir)?;
        let Some(file) = files.iter().rev().find(|file| file.zxid <= from) else {
            return Ok(None);
        };
        let log = LogReader::from_log(Arc::clone(disk), dir, file, max_payload)?;
        let mut reader = Self {
            log,
            upto,
            anchor: None,
            pending: None,
            ended: false,
        };
        while let Some(record) = reader.read()? {
            if record.0 > from {
                reader.pending = Some(record);
                break;
            }
            reader.anchor = Some(record);
        }
        Ok(reader.anchor.is_some().then_some(reader))
    }

    fn read(&mut self) -> Result<Option<HistoryRecord>, StoreError> {
        let record = self.log.next_record()?;
        Ok(record.map(|record| (record.zxid, record.payload.to_vec())))
    }

    /// Returns the next records, at least one and about `max_bytes` in total, and whether they are
    /// the last ones.
    ///
    /// # Errors
    /// If a log cannot be read or is damaged.
    pub fn next_records(
        &mut self,
        max_bytes: usize,
    ) -> Result<(Vec<HistoryRecord>, bool), StoreError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        if let Some(anchor) = self.anchor.take() {
            bytes += anchor.1.len();
            records.push(anchor);
        }
        while !self.ended && bytes < max_bytes {
            let next = match self.pending.take() {
                Some(record) => Some(record),
                None => self.read()?,
            };
            match next {
                Some(record) if record.0 <= self.upto => {
                    bytes += record.1.len();
                    self.ended = record.0 == self.upto;
                    records.push(record);
                }
                _ => self.ended = true,
            }
        }
        Ok((records, self.ended))
    }
}

/// A [`HistoryReader`] that verifies that no record is missing, even between two epochs.
pub struct CheckedReader {
    reader: HistoryReader,
    predecessors: Predecessors,
    last: Option<Zxid>,
    checked_bytes: u64,
}

/// The result of [`CheckedReader::check_part`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// More batches remain to be checked.
    Unfinished,
    /// The log has all records.
    Passed,
    /// A record may be missing, or the range is too large: the other server needs a snapshot.
    Failed,
}

impl CheckedReader {
    /// Verifies and discards the next batch of records. `is_worthwhile` gets the number of bytes
    /// read so far, and returns whether sending them is still cheaper than a snapshot.
    ///
    /// # Errors
    /// If a log cannot be read or is damaged.
    pub fn check_part(&mut self, is_worthwhile: impl Fn(u64) -> bool) -> Result<Check, StoreError> {
        let Some((records, is_end)) = self.next_records(CHECK_BATCH_BYTES.get())? else {
            return Ok(Check::Failed);
        };
        self.checked_bytes += records.iter().map(|it| it.1.len() as u64).sum::<u64>();
        Ok(match (is_worthwhile(self.checked_bytes), is_end) {
            (false, _) => Check::Failed,
            (true, false) => Check::Unfinished,
            (true, true) => Check::Passed,
        })
    }

    /// Like [`HistoryReader::next_records`]; `None` if a record may be missing.
    ///
    /// # Errors
    /// If a log cannot be read or is damaged.
    pub fn next_records(
        &mut self,
        max_bytes: usize,
    ) -> Result<Option<(Vec<HistoryRecord>, bool)>, StoreError> {
        let (records, is_end) = self.reader.next_records(max_bytes)?;
        for (zxid, _) in &records {
            let before = self.last.replace(*zxid);
            let follows = |before| self.predecessors.check(before, *zxid) == Continuity::Complete;
            if self.predecessors.excludes(*zxid) || !before.is_none_or(follows) {
                return Ok(None);
            }
        }
        let is_cut_short = is_end && self.last != Some(self.reader.upto);
        Ok((!is_cut_short).then_some((records, is_end)))
    }
}

/// How many bytes of log are cheaper to send than the newest snapshot; 0 if logs are never used.
/// Java: `ZKDatabase.calculateTxnLogSizeLimit`, which counts preallocated bytes too.
///
/// # Errors
/// If the directory cannot be listed.
pub fn log_transfer_limit(
    disk: &dyn Disk,
    snapshots: &Path,
    snapshot_size_factor: f64,
) -> Result<u64, StoreError> {
    if snapshot_size_factor < 0.0 {
        return Ok(0);
    }
    let newest = list_snapshots(disk, snapshots)?
        .into_iter()
        .find(|file| !file.temporary);
    let Some(newest) = newest else {
        return Ok(u64::MAX);
    };
    #[allow(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss
    )]
    let share = (newest.len as f64 * snapshot_size_factor) as u64;
    Ok(share.max(MIN_LOG_TRANSFER_LIMIT))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::disk::simulated::SimDisk;
    use crate::metadata::state_file::StateFile;
    use crate::testing::{log_writer, record};

    /// A log of three files, with records 1.1 to 1.3, 1.4 to 1.6, and 2.1 to 2.3.
    fn log() -> (Arc<dyn Disk>, PathBuf) {
        let disk = SimDisk::new();
        let dir = PathBuf::from("/d");
        disk.create_dir_all(&dir).unwrap();
        let mut writer = log_writer(&disk, &dir, 0);
        for (epoch, counters) in [(1, 1..=3), (1, 4..=6), (2, 1..=3)] {
            for counter in counters {
                let zxid = Zxid::new(epoch, counter);
                writer.append(zxid, &record(zxid.0, b"")).unwrap();
            }
            writer.sync().unwrap();
            writer.roll();
        }
        writer.sync().unwrap();
        (Arc::new(disk), dir)
    }

    fn read(from: Zxid, upto: Zxid) -> Option<Vec<Zxid>> {
        let (disk, dir) = log();
        let mut reader = HistoryReader::open(&disk, &dir, from, upto, 1024).unwrap()?;
        let mut zxids = Vec::new();
        loop {
            let (records, ended) = reader.next_records(1).unwrap();
            zxids.extend(records.into_iter().map(|record| record.0));
            if ended {
                return Some(zxids);
            }
        }
    }

    /// Whether another server gets this range of [`log`], if epoch 2 follows `predecessor`.
    fn is_sent(predecessor: Option<(u32, u32)>, from: (u32, u32), upto: (u32, u32)) -> bool {
        is_sent_within(predecessor, from, upto, u64::MAX)
    }

    fn is_sent_within(
        predecessor: Option<(u32, u32)>,
        from: (u32, u32),
        upto: (u32, u32),
        max_bytes: u64,
    ) -> bool {
        let zxid = |(epoch, counter)| Zxid::new(epoch, counter);
        let (disk, dir) = log();
        if let Some(predecessor) = predecessor {
            let mut state = StoredState::default();
            state.predecessors.insert(2, zxid(predecessor));
            let saved = StateFile::new(&dir).save(disk.as_ref(), &mut state);
            saved.unwrap();
        }
        let dir = DataDir {
            snapshots: dir.clone(),
            logs: dir,
            locks: Vec::new(),
        };
        let (from, upto) = (zxid(from), zxid(upto));
        let reader =
            HistoryReader::open_complete(&disk, &dir, from, upto, 1024, |it| it <= max_bytes);
        reader.unwrap().is_some()
    }

    #[test]
    fn damage_in_an_earlier_log_does_not_matter() {
        let (disk, dir) = log();
        let earlier = &list_logs(disk.as_ref(), &dir).unwrap()[0].path;
        crate::disk::small_file::replace(disk.as_ref(), earlier, &[0xAB; 100]).unwrap();
        let open = |from| HistoryReader::open(&disk, &dir, from, Zxid::new(2, 3), 1024);
        assert!(open(Zxid::new(1, 3)).is_err());
        assert!(open(Zxid::new(1, 4)).unwrap().is_some());
    }

    #[test]
    fn a_complete_log_is_sent_unless_it_is_too_long() {
        assert!(is_sent(Some((1, 6)), (1, 2), (2, 3)));
        assert!(!is_sent_within(Some((1, 6)), (1, 2), (2, 3), 100));
    }

    #[test]
    fn a_log_that_ends_before_the_requested_zxid_is_not_sent() {
        for upto in [(2, 4), (3, 0), (1, 9)] {
            assert!(!is_sent(Some((1, 6)), (1, 2), upto), "{upto:?}");
        }
        assert!(!is_sent(Some((1, 6)), (2, 3), (2, 4)));
    }

    #[test]
    fn a_log_that_lacks_the_end_of_an_epoch_is_not_sent() {
        // A leader's snapshot may have the first zxid of its epoch.
        for predecessor in [Some((1, 9)), Some((2, 0))] {
            for from in [(1, 2), (1, 6), (1, 7)] {
                assert!(
                    !is_sent(predecessor, from, (2, 3)),
                    "{predecessor:?} {from:?}"
                );
            }
            assert!(is_sent(predecessor, (1, 2), (1, 6)));
            assert!(is_sent(predecessor, (2, 1), (2, 3)));
        }
    }

    #[test]
    fn an_old_copy_of_a_log_with_truncated_records_is_not_sent() {
        assert!(!is_sent(Some((1, 5)), (1, 2), (2, 3)));
    }

    #[test]
    fn a_change_of_the_epoch_with_an_unknown_predecessor_is_not_sent() {
        assert!(!is_sent(None, (1, 5), (2, 3)));
        assert!(is_sent(None, (2, 1), (2, 3)));
    }

    #[test]
    fn reading_returns_exactly_the_requested_range() {
        let zxid = Zxid::new;
        assert_eq!(
            read(zxid(1, 3), zxid(2, 1)).unwrap(),
            [zxid(1, 3), zxid(1, 4), zxid(1, 5), zxid(1, 6), zxid(2, 1)]
        );
        assert_eq!(
            read(zxid(1, 5), zxid(1, 6)).unwrap(),
            [zxid(1, 5), zxid(1, 6)]
        );
    }

    #[test]
    fn an_unknown_first_record_is_detected_by_its_predecessor() {
        let zxid = Zxid::new;
        assert_eq!(
            read(zxid(1, 9), zxid(2, 2)).unwrap(),
            [zxid(1, 6), zxid(2, 1), zxid(2, 2)]
        );
        assert_eq!(
            read(zxid(2, 0), zxid(2, 1)).unwrap(),
            [zxid(1, 6), zxid(2, 1)]
        );
    }

    #[test]
    fn a_log_that_is_purged_meanwhile_is_missing_and_not_damaged() {
        let (disk, dir) = log();
        let zxid = Zxid::new;
        let mut reader = HistoryReader::open(&disk, &dir, zxid(1, 2), zxid(2, 3), 1024)
            .unwrap()
            .unwrap();
        for file in list_logs(disk.as_ref(), &dir).unwrap() {
            if file.zxid == zxid(2, 1) {
                disk.remove(&file.path).unwrap();
            }
        }
        let error = reader.next_records(1 << 20).unwrap_err();
        assert!(error.is_missing() && !error.is_corrupt(), "{error}");
    }

    #[test]
    fn a_log_that_begins_too_late_is_not_used() {
        assert_eq!(read(Zxid::ZERO, Zxid::new(1, 3)), None);
        assert_eq!(read(Zxid::new(1, 0), Zxid::new(1, 3)), None);
    }
}
