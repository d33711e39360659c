//! Finds what a server starts from, and whether it can trust that.
//!
//! [`open()`] loads the newest usable snapshot and the records after it, compares them with
//! `roo.state`, and returns the [`crate::store::Store`] that continues the history. Tools that only
//! read use `roo-history`.

mod open;
mod scan;

use std::path::{Path, PathBuf};

use roo_proto::ids::{ServerId, WallTime, Zxid};
use roo_proto::recovery::{Cause, Recovering, WitnessedZxids};

pub use self::open::open;
use crate::disk::{Disk, OpenMode, SyncTarget, sync_all};
use crate::epoch_file::Epochs;
use crate::error::{IoContext, REPAIR, StoreError};
use crate::file_name::{SnapshotFile, list_logs, list_snapshots};
use crate::history::HistoryRecord;
use crate::identity::Evidence;
use crate::log::reader::{FileReader, LogWarning, Record};
use crate::log::writer::LogOptions;
use crate::replaced_files::ReplacedFiles;
use crate::snapshot_file::looks_whole;

/// Maximum number of candidates. Java: `FileSnap.findNValidSnapshots(100)`.
const MAX_CANDIDATES: usize = 100;

/// Builds a state from snapshots and records, which the store doesn't interpret. It begins with the
/// state of a new server.
pub trait Loader {
    /// Replaces the state, unless the snapshot is unusable. Returns the zxid up to which records
    /// must be applied to make it consistent: Apache's server changes its tree while it writes one.
    ///
    /// # Errors
    /// If the file is damaged or can't be read.
    fn load_snapshot(&mut self, disk: &dyn Disk, file: &SnapshotFile) -> Result<Zxid, StoreError>;

    /// Applies the next record.
    ///
    /// # Errors
    /// Why it can't be decoded.
    fn apply(&mut self, zxid: Zxid, payload: &[u8]) -> Result<(), String>;

    /// Completes the state. Returns false if it doesn't match the last digest in the files.
    fn finish(&mut self) -> bool;
}

/// How to open a data directory.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This server's id; `None` for a standalone server.
    pub member: Option<ServerId>,
    pub log: LogOptions,
    /// The longest record, in bytes.
    pub max_payload: usize,
    /// How many bytes of records after the commit mark may stay unapplied; 0 applies all.
    pub max_unapplied_bytes: usize,
    /// Whether to accept logs without a snapshot (`snapshot.trust.empty`).
    pub trust_empty: bool,
    /// What `roo.identity` says.
    pub evidence: Evidence,
    pub now: WallTime,
    /// The same time for the name of a directory, as in `2026-12-26T120000Z`.
    pub date: String,
}

/// What a start has found.
#[derive(Debug)]
pub struct OpenReport {
    /// The snapshot that was loaded. Without one, the caller must write one before the first record,
    /// because Apache's server doesn't start from logs alone.
    pub snapshot: Option<Zxid>,
    /// Snapshots that were ignored because they are incomplete.
    pub unfinished: Vec<PathBuf>,
    /// The records after the snapshot, applied or not.
    pub replayed: ReplayReport,
    /// The zxid of the state.
    pub applied: Zxid,
    /// The records after it.
    pub unapplied: Vec<HistoryRecord>,
    /// Zeros for a standalone server.
    pub epochs: Epochs,
    /// The history is committed up to here; at most `applied`.
    pub commit_mark: Zxid,
    pub witnessed: WitnessedZxids,
    /// Also set if an earlier recovery isn't complete.
    pub recovering: Option<Recovering>,
    /// Whether an operator has ended a recovery, and no epoch has been adopted since.
    pub is_forced: bool,
    /// The reasons for not trusting the files that this start has found.
    pub doubts: Vec<(Cause, String)>,
    /// Damage that other files have made up for.
    pub repaired: Vec<String>,
    /// Where damaged files have gone.
    pub kept: Option<ReplacedFiles>,
}

/// The snapshots of a directory.
#[derive(Debug, Default)]
pub struct Snapshots {
    /// The snapshots worth trying, newest first.
    pub candidates: Vec<SnapshotFile>,
    /// The snapshots that are clearly incomplete.
    pub unfinished: Vec<SnapshotFile>,
}

impl Snapshots {
    /// The snapshot that shows that the log, whose last record is `last`, has lost its end, and its
    /// zxid. A snapshot is only started after its transactions are in the log. So an unfinished one
    /// is harmless, unless it's newer than the end of the log. Then it was complete, perhaps a
    /// leader's, and has been damaged.
    fn lost_end(&self, last: Zxid) -> Option<(Zxid, StoreError)> {
        // No record has the first zxid of an epoch. Apache's server may have been stopped while it
        // wrote a snapshot with this zxid, but then it has an older one.
        let is_empty = self.candidates.is_empty() && last == Zxid::ZERO;
        let lost = |file: &&SnapshotFile| {
            !file.temporary && file.zxid > last && (is_empty || file.zxid.counter() > 0)
        };
        let file = self.unfinished.iter().find(lost)?;
        let what = format!("it is cut short, and the log ends before it, at {last}");
        let advice =
            format!("put back the log, or an intact copy of this file; if you can't: {REPAIR}");
        let error = StoreError::corrupt(&file.path, file.len, what, &advice);
        Some((file.zxid, error))
    }
}

/// Lists the snapshots of a directory.
///
/// # Errors
/// If the directory or a file cannot be read.
pub fn snapshots(disk: &dyn Disk, dir: &Path) -> Result<Snapshots, StoreError> {
    let mut found = Snapshots::default();
    for file in list_snapshots(disk, dir)? {
        // Loading it reports what is wrong with an unreadable file.
        let is_candidate = looks_whole(disk, &file).or_else(|error| {
            if error.is_damage() {
                Ok(true)
            } else {
                Err(error)
            }
        });
        if is_candidate? {
            if found.candidates.len() < MAX_CANDIDATES {
                found.candidates.push(file);
            }
        } else {
            found.unfinished.push(file);
        }
    }
    Ok(found)
}

/// The zxid of the oldest record in a directory.
///
/// # Errors
/// If a log can't be read or is damaged at its beginning.
pub fn first_record(
    disk: &dyn Disk,
    dir: &Path,
    max_payload: usize,
) -> Result<Option<Zxid>, StoreError> {
    for file in list_logs(disk, dir)? {
        if let Some(record) = FileReader::open(disk, &file.path, max_payload)?.next_record()? {
            return Ok(Some(record.zxid));
        }
    }
    Ok(None)
}

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayReport {
    /// The number of records applied.
    pub records: u64,
    /// The size of their payloads.
    pub bytes: u64,
    /// The zxid of the last record, or where the replay began.
    pub last: Zxid,
    /// The logs that were read, oldest first.
    pub files: Vec<PathBuf>,
    /// Problems that the operator should know about.
    pub warnings: Vec<LogWarning>,
}

/// The checksum of such a record is right, so a later version may have written it.
fn undecodable(record: &Record<'_>, what: &str) -> StoreError {
    let advice = "nothing was changed; `roo log dump` shows the records. If a later version wrote \
                  them, use that; otherwise restore a backup, or in an ensemble whose other servers \
                  are in sync, move this server's version-2 directories away";
    StoreError::corrupt(record.file, record.offset, what, advice)
}

/// Makes the recovered state durable, before anything is acknowledged on top of it.
///
/// - Cuts off unfinished records: their zxids will be used again, and Apache reports the rest of
///   one as damage if its end mark happens to be in place.
/// - Removes an empty newest log: the server stopped before it wrote the header.
/// - Syncs the logs and the snapshot: if the last process was killed, some of its records may only
///   be in the page cache, but the server now relies on them.
///
/// It's safe to stop halfway: the next start finds the same records.
///
/// # Errors
/// If a disk operation fails; the server must not start then.
pub fn settle(
    disk: &dyn Disk,
    dir: &Path,
    snapshot: Option<&Path>,
    replayed: &ReplayReport,
) -> Result<(), StoreError> {
    let mut empty = None;
    for warning in &replayed.warnings {
        match warning {
            LogWarning::Torn(tail) => {
                let path = &tail.file;
                let mut file = disk.open(path, OpenMode::Modify).at("open", path)?;
                file.set_len(tail.offset).at("cut", path)?;
            }
            LogWarning::EmptyLastFile(path) => empty = Some(path),
        }
    }
    if let Some(path) = empty {
        disk.remove(path).at("remove", path)?;
    }
    let logs = replayed.files.iter().filter(|path| Some(*path) != empty);
    let files = logs.map(PathBuf::as_path).chain(snapshot);
    let dirs = snapshot.and_then(Path::parent).into_iter().chain([dir]);
    sync_all(
        disk,
        files.map(SyncTarget::File).chain(dirs.map(SyncTarget::Dir)),
    )
}

#[cfg(test)]
mod tests;
