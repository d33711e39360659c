//! Reads committed transactions from a running server's log, to build segments for the backup and
//! to verify existing ones. A *segment* is one file of the backup, with consecutive transactions.

use std::io;
use std::iter;
use std::path::PathBuf;
use std::sync::Arc;

use roo_proto::ids::{WallTime, Zxid};
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::{IoContext, StoreError};
use roo_store::file_name::{list_logs, list_snapshots};
use roo_store::history::HistoryReader;
use roo_store::log::WholeLog;
use roo_store::log::reader::{LogReader, Position, Record};
use roo_store::log::record::payload_time;

use crate::object::{Segment, clamp_time};

/// Consecutive transactions.
pub(super) struct Changes {
    /// The transactions, encoded as a log file; `None` if there are none.
    pub(super) log: Option<WholeLog>,
    /// The zxid of the last transaction.
    pub(super) last: Zxid,
    /// The earliest time of any of the transactions.
    pub(super) earliest: WallTime,
    /// The latest time of any of the transactions.
    pub(super) latest: WallTime,
}

impl Changes {
    const fn new() -> Self {
        Self {
            log: None,
            last: Zxid::ZERO,
            earliest: WallTime(i64::MAX),
            latest: WallTime(0),
        }
    }

    fn push(&mut self, disk: &dyn Disk, record: &Record<'_>) -> io::Result<()> {
        let time = clamp_time(payload_time(record.payload).unwrap_or_default());
        self.earliest = self.earliest.min(time);
        self.latest = self.latest.max(time);
        self.last = record.zxid;
        let log = match &mut self.log {
            Some(log) => log,
            none => none.insert(WholeLog::begin(disk, record.zxid)?),
        };
        log.push(record.payload)
    }

    fn bytes(&self) -> usize {
        self.log.as_ref().map_or(0, |log| log.content().len())
    }
}

pub(super) struct LogSource {
    disk: Arc<dyn Disk>,
    logs: PathBuf,
    snapshots: PathBuf,
    /// The maximum length of a record, in bytes.
    max_record: usize,
    /// Where the last read ended, so that the next one needn't read the file from its beginning.
    position: Option<Position>,
}

impl LogSource {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &DataDir, max_record: usize) -> Self {
        Self {
            disk,
            logs: dir.logs.clone(),
            snapshots: dir.snapshots.clone(),
            max_record,
            position: None,
        }
    }

    /// Returns the transactions after `after`, up to `upto` or about `max_bytes`; `None` if some of
    /// them are missing in the log, or it doesn't go back that far. Everything up to `upto` must be
    /// durable, because the log may be in the middle of a write after that.
    pub(super) fn read(
        &mut self,
        after: Zxid,
        upto: Zxid,
        max_bytes: usize,
    ) -> Result<Option<Changes>, StoreError> {
        // Usually the last file has them all. Listing the directory takes longer with each old file.
        if let Some(position) = self.position.take().filter(|it| it.last() == after) {
            let disk = Arc::clone(&self.disk);
            let changes =
                LogReader::resume_within_file(disk, &self.logs, &position, self.max_record)
                    .and_then(|reader| self.collect((reader, true), after, upto, max_bytes));
            if self.position.is_some() {
                return changes;
            }
            self.position = Some(position);
        }
        let opened = self.open(after)?;
        self.collect(opened, after, upto, max_bytes)
    }

    /// Like [`Self::read`], with the result of [`Self::open`]. Sets `position` only if it has reached a limit.
    fn collect(
        &mut self,
        (mut reader, mut is_start_verified): (LogReader, bool),
        after: Zxid,
        upto: Zxid,
        max_bytes: usize,
    ) -> Result<Option<Changes>, StoreError> {
        let mut changes = Changes::new();
        while reader.last_zxid() < upto && changes.bytes() < max_bytes {
            let record = match reader.next_record() {
                Ok(record) => record,
                Err(error) => {
                    // A gap isn't an error: purging can keep old logs and remove later ones.
                    let is_gap = reader.after_gap().is_some();
                    return if is_gap { Ok(None) } else { Err(error) };
                }
            };
            match record {
                Some(record) if record.zxid == after => is_start_verified = true,
                Some(_) if !is_start_verified => return Ok(None),
                Some(record) if record.zxid <= upto => {
                    let pushed = changes.push(self.disk.as_ref(), &record);
                    pushed.at("encrypt changes of", &self.logs)?;
                }
                Some(_) => return Ok(Some(changes)),
                None => {
                    let is_complete =
                        is_start_verified && !self.has_snapshot_after(reader.last_zxid())?;
                    return Ok(is_complete.then_some(changes));
                }
            }
        }
        self.position = reader.position();
        Ok(Some(changes))
    }

    /// Returns a reader for the transactions after `after`, and whether it's certain that none is
    /// missing at the start. If not, the reader starts one earlier, and the caller must see the
    /// record `after` itself as proof.
    fn open(&mut self, after: Zxid) -> Result<(LogReader, bool), StoreError> {
        let disk = || Arc::clone(&self.disk);
        if let Some(position) = self.position.take().filter(|it| it.last() == after) {
            let reader = LogReader::resume(disk(), &self.logs, &position, self.max_record)?;
            // If the position's file has been purged, the reader hasn't opened any file.
            if !reader.opened().is_empty() {
                return Ok((reader, true));
            }
        }
        let logs = list_logs(self.disk.as_ref(), &self.logs)?;
        // A zxid with the counter 0 marks the start of an epoch, and has no record in any log.
        let begins_epoch =
            after.counter() == 0 && logs.first().is_some_and(|log| log.zxid <= after);
        let is_start_verified = begins_epoch
            || logs.iter().any(|log| log.zxid == after.next())
            || self.has_snapshot(|it| it == after)?;
        let base = if is_start_verified {
            after
        } else {
            Zxid(after.0.saturating_sub(1))
        };
        let reader = LogReader::after(disk(), &self.logs, base, self.max_record)?;
        Ok((reader, is_start_verified))
    }

    fn has_snapshot(&self, is_wanted: impl Fn(Zxid) -> bool) -> Result<bool, StoreError> {
        let snapshots = list_snapshots(self.disk.as_ref(), &self.snapshots)?;
        let mut complete = snapshots.iter().filter(|file| !file.temporary);
        Ok(complete.any(|file| is_wanted(file.zxid)))
    }

    /// Whether a snapshot has transactions after `last`.
    fn has_snapshot_after(&self, last: Zxid) -> Result<bool, StoreError> {
        self.has_snapshot(|zxid| zxid > last && zxid.counter() > 0)
    }

    /// When the last transaction up to `zxid` was made, if that is in the log.
    pub(super) fn time_of(&self, zxid: Zxid) -> Result<Option<WallTime>, StoreError> {
        let disk = Arc::clone(&self.disk);
        let mut last = match HistoryReader::open(&disk, &self.logs, zxid, zxid, self.max_record) {
            Ok(Some(last)) => last,
            Ok(None) => return Ok(None),
            // The transaction's log is missing, which the reader reports as damage.
            Err(error) if error.is_corrupt() => return Ok(None),
            Err(error) => return Err(error),
        };
        let (records, _) = last.next_records(1)?;
        let payload = records.first().map(|(_, payload)| payload.as_slice());
        Ok(payload.and_then(payload_time))
    }

    /// Whether the local log disagrees with `segment` on its last zxid or its transaction times. If
    /// the log doesn't cover the whole segment, only the segment's end is compared; if it doesn't
    /// cover that either, returns false. Ranges of `max_bytes` or more aren't compared.
    pub(super) fn contradicts(
        &mut self,
        segment: &Segment,
        max_bytes: usize,
    ) -> Result<bool, StoreError> {
        let (after, last) = (segment.after, segment.last);
        let snapshots = list_snapshots(self.disk.as_ref(), &self.snapshots)?;
        let within = snapshots.iter().map(|file| file.zxid);
        let within = within.filter(|zxid| after < *zxid && *zxid < last);
        let before_last = Zxid(last.0.saturating_sub(1));
        for start in iter::once(after).chain(within).chain([before_last]) {
            let changes = self.read(start, last, max_bytes)?;
            self.position = None;
            let is_small = |changes: &Changes| changes.bytes() < max_bytes;
            let Some(changes) = changes.filter(is_small) else {
                continue;
            };
            let has_last = changes.last == last;
            let has_times = if start == after {
                (changes.earliest, changes.latest) == (segment.earliest, segment.latest)
            } else {
                segment.earliest <= changes.earliest && changes.latest <= segment.latest
            };
            return Ok(!has_last || !has_times);
        }
        Ok(false)
    }
}
