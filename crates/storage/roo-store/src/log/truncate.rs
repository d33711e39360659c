//! Removes the records after a given zxid from the transaction logs, as when a new leader doesn't
//! have them. Java: `FileTxnLog.truncate`.
//!
//! Whole files are removed first, newest first, and each removal is durable before the next one. So
//! if the machine stops halfway, a prefix of the old history remains.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use roo_proto::ids::Zxid;
use roo_proto::knob::Knob;

use super::append_file::AppendFile;
use super::reader::FileReader;
use super::sealing::WholeLog;
use crate::disk::{Disk, OpenMode, read_full_at};
use crate::error::{IoContext, StoreError};
use crate::file_name::{LogFile, list_logs, log_name};
use crate::replaced_files::ReplacedDir;

/// Files are copied in chunks of about this size.
const COPY_CHUNK_BYTES: Knob = Knob::new("copied bytes", 1 << 20, 512);

/// Durably removes all records after `after` from the logs of `dir`, and passes them to
/// `replaced_files`. Returns how many records were cut out of the last remaining file. No log may
/// be open for writing; [`super::writer::LogWriter::truncate`] ensures that.
///
/// # Errors
/// If a file can't be read or changed, or a record before the cut is damaged. Damage after the cut
/// doesn't matter: the whole file is passed to `replaced_files` then.
pub(crate) fn truncate(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    after: Zxid,
    max_payload: usize,
    replaced_files: &mut ReplacedDir,
) -> Result<u64, StoreError> {
    let logs = list_logs(disk.as_ref(), dir)?;
    let kept = logs.partition_point(|log| log.zxid <= after);
    for log in logs.iter().skip(kept).rev() {
        replaced_files.move_in(disk.as_ref(), dir, &log.path)?;
    }
    match logs.iter().take(kept).next_back() {
        Some(log) => truncate_file(disk.as_ref(), log, after, max_payload, replaced_files),
        None => Ok(0),
    }
}

/// Ends a file before its first record after `after`. Also removes padding and a torn record, so
/// that nothing separates its last record from the next file's first.
fn truncate_file(
    disk: &dyn Disk,
    log: &LogFile,
    after: Zxid,
    max_payload: usize,
    replaced_files: &mut ReplacedDir,
) -> Result<u64, StoreError> {
    let mut reader = FileReader::open(disk, &log.path, max_payload)?;
    let (end, first) = find_first_after(&mut reader, after)?;
    let mut records = 0;
    if let Some(first) = first {
        let is_damaged;
        (records, is_damaged) = count_rest(&mut reader)?;
        if is_damaged {
            // Keep the whole file: an operator may be able to recover records that follow the
            // damage.
            let name = log_name(log.zxid);
            replaced_files.write_file(disk, &name, |copy| copy_file(disk, &log.path, copy))?;
        } else {
            let mut reader = FileReader::open(disk, &log.path, max_payload)?;
            find_first_after(&mut reader, after)?;
            replaced_files.write_file(disk, &log_name(first), |copy| {
                copy_records(disk, &mut reader, first..=Zxid(i64::MAX), copy)
            })?;
        }
    }
    if end == log.len {
        return Ok(records);
    }
    let mut file = disk
        .open(&log.path, OpenMode::Modify)
        .at("open", &log.path)?;
    file.set_len(end).at("truncate", &log.path)?;
    file.sync_data().at("sync", &log.path)?;
    Ok(records)
}

/// Reads up to and including the first record after `after`, and returns its offset and zxid. If
/// there is no such record, returns the offset at which the records end, and `None`.
fn find_first_after(
    reader: &mut FileReader,
    after: Zxid,
) -> Result<(u64, Option<Zxid>), StoreError> {
    loop {
        let before = reader.offset();
        match reader.next_record()? {
            Some(record) if record.zxid <= after => {}
            record => return Ok((before, record.map(|record| record.zxid))),
        }
    }
}

/// Counts the last record that was read and those after it, and returns whether damage follows.
fn count_rest(reader: &mut FileReader) -> Result<(u64, bool), StoreError> {
    let mut records = 1;
    loop {
        match reader.next_record() {
            Ok(Some(_)) => records += 1,
            Ok(None) => return Ok((records, false)),
            Err(StoreError::Corrupt { .. }) => return Ok((records, true)),
            Err(error) => return Err(error),
        }
    }
}

/// Copies the record that `reader` returned last, if any, and the following ones to a new log at
/// `target`. The start of `zxids` is the zxid in the new log's name; copying stops at its end.
pub(crate) fn copy_records(
    disk: &dyn Disk,
    reader: &mut FileReader,
    zxids: RangeInclusive<Zxid>,
    target: &Path,
) -> Result<(), StoreError> {
    let (first, last) = zxids.into_inner();
    let mut copy = WholeLog::begin(disk, first).at("encrypt", target)?;
    if let Some(record) = reader.latest() {
        copy.push(record.payload).at("encrypt", target)?;
    }
    let begin = copy.take().at("encrypt", target)?;
    let file = AppendFile::create(
        disk,
        target,
        OpenMode::Create,
        COPY_CHUNK_BYTES.get(),
        &begin,
    );
    let mut file = file.at("create", target)?;
    while let Some(record) = reader.next_record()? {
        copy.push(record.payload).at("encrypt", target)?;
        if record.zxid >= last {
            break;
        }
        if copy.content().len() >= COPY_CHUNK_BYTES.get() {
            let piece = copy.take().at("encrypt", target)?;
            file.append(&piece).at("write", target)?;
        }
    }
    file.append(copy.content()).at("write", target)?;
    file.sync_data().at("sync", target)
}

pub(crate) fn copy_file(disk: &dyn Disk, path: &Path, target: &Path) -> Result<(), StoreError> {
    let file = disk.open(path, OpenMode::Read).at("open", path)?;
    let copy = AppendFile::create(disk, target, OpenMode::Create, COPY_CHUNK_BYTES.get(), &[]);
    let mut copy = copy.at("create", target)?;
    let mut piece = vec![0; COPY_CHUNK_BYTES.get()];
    loop {
        let read = read_full_at(file.as_ref(), copy.end(), &mut piece).at("read", path)?;
        if read == 0 {
            return copy.sync_data().at("sync", target);
        }
        copy.append(&piece[..read]).at("write", target)?;
    }
}
