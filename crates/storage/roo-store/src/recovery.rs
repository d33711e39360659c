//! Loads a server's snapshot and logs at startup, and verifies that they are complete.
//!
//! A start has two steps. [`StartPlan::read`] reads `roo.meta` and `roo.state`, and determines
//! where the files come from. [`open()`] then loads the newest usable snapshot and the records
//! after it, checks them against the [invariants](crate::invariants), and returns the
//! [`crate::store::Store`] that continues the history. Tools that only read use `roo-history`.

mod open;
mod origin;
mod plan;
mod scan;

use std::path::{Path, PathBuf};

use roo_proto::ids::{ServerId, WallTime, Zxid};
use roo_proto::jute::DecodeError;
use roo_proto::recovery::{Cause, Recovering, WitnessedZxids};

pub use self::open::open;
pub use self::plan::{PlanInputs, StartPlan};
use crate::disk::{Disk, OpenMode, SyncTarget, sync_all};
use crate::error::{IoContext, REPAIR, StoreError};
use crate::file_name::{SnapshotFile, list_logs, list_snapshots};
use crate::history::HistoryRecord;
use crate::log::reader::{FileReader, LogWarning, Record};
use crate::log::writer::LogOptions;
use crate::metadata::epoch_file::Epochs;
use crate::metadata::state_file::StoredState;
use crate::metadata::syntax;
use crate::replaced_files::ReplacedFiles;
use crate::snapshot_file::looks_complete;

/// Maximum number of snapshots to try. Java: `FileSnap.findNValidSnapshots(100)`.
const MAX_CANDIDATES: usize = 100;

/// Whether the `version-2` at `dir` may have been copied while its server was running.
///
/// The newest log of such a copy can have a hole near its end: the copying program read
/// preallocated zeros, and then records that the server had written in the meantime. Readers should
/// treat that like an unfinished write, not as damage.
#[must_use]
pub fn is_live_copy(disk: &dyn Disk, dir: &Path) -> bool {
    let found = StoredState::find(&syntax::reader(disk), dir).ok().flatten();
    found.is_some_and(|(state, path)| {
        !state.is_closed && disk.file_id(&path).is_ok_and(|it| it != state.file_id)
    })
}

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
    /// If the record can't be decoded.
    fn apply(&mut self, zxid: Zxid, payload: &[u8]) -> Result<(), DecodeError>;

    /// Completes the state. Returns false if it doesn't match the last digest in the files.
    fn finish(&mut self) -> bool;

    /// Whether the finished state has nodes that clients have created.
    fn has_nodes(&self) -> bool {
        true
    }
}

/// How to open a data directory.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This server's id; `None` for a standalone server.
    pub member: Option<ServerId>,
    pub log: LogOptions,
    /// The longest record, in bytes.
    pub max_payload: usize,
    /// How many bytes of records may stay unapplied because they aren't known to be committed; 0
    /// applies all.
    pub max_unapplied_bytes: usize,
    /// Whether to accept logs without a snapshot (`snapshot.trust.empty`).
    pub trust_empty: bool,
    pub now: WallTime,
    /// `now`, formatted for use in directory names, as in `2026-12-26T120000Z`.
    pub date: String,
}

/// What a start has found.
#[derive(Debug)]
pub struct OpenReport {
    /// The snapshot that was loaded. If there is none, the caller must write one
    /// ([invariant](crate::invariants) *Snapshot first*).
    pub snapshot: Option<Zxid>,
    /// Snapshots that were ignored because they are incomplete.
    pub unfinished: Vec<PathBuf>,
    /// The records after the snapshot, applied or not.
    pub replayed: ReplayReport,
    /// The last zxid that the loaded state includes.
    pub applied: Zxid,
    /// The logged records after `applied`, which aren't known to be committed.
    pub unapplied: Vec<HistoryRecord>,
    /// The accepted and the current epoch; both 0 for a standalone server.
    pub epochs: Epochs,
    /// The history is committed up to here; at most `applied`.
    pub commit_mark: Zxid,
    /// The zxids that this server has seen other voters acknowledge.
    pub witnessed: WitnessedZxids,
    /// Set if the server must recover its data from the ensemble, because of what this start has
    /// found or because an earlier recovery isn't complete.
    pub recovering: Option<Recovering>,
    /// Whether an operator has ended a recovery with `roo recover`, and no epoch has been adopted
    /// since.
    pub is_forced: bool,
    /// The reasons for not trusting the files that this start has found.
    pub recovery_reasons: Vec<(Cause, String)>,
    /// Descriptions of damage that lost no data, because other files had the same information.
    pub repaired: Vec<String>,
    /// Set if the history is a copy: the zxid that its original is known to have reached.
    pub original_last: Option<Zxid>,
    /// The directories to which damaged files were moved.
    pub moved_aside: Option<ReplacedFiles>,
    /// Set if a full disk has kept the start from saving conclusions that must not get lost. The
    /// server must then write nothing, and start again when there is room.
    pub needs_space: Option<StoreError>,
}

/// The snapshots of a directory.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The snapshots worth trying, newest first.
    pub(crate) candidates: Vec<SnapshotFile>,
    /// The snapshots that are clearly incomplete.
    pub(crate) unfinished: Vec<SnapshotFile>,
}

impl Snapshots {
    /// Looks for an incomplete snapshot that is newer than `last`, the end of the log, and returns
    /// its zxid and an error.
    ///
    /// A snapshot is only started after its transactions are in the log, so an interrupted one is
    /// never newer than the log. A newer one proves that changes were lost: it was probably
    /// complete, perhaps received from a leader, and has been damaged since.
    fn find_proof_of_loss(&self, last: Zxid) -> Option<(Zxid, StoreError)> {
        // A snapshot from the start of an epoch (counter 0) proves nothing, because no record has
        // its zxid: Apache's server may simply have stopped while writing it. But that would leave
        // older data, so it does prove a loss if there is nothing else.
        let is_empty = self.candidates.is_empty() && last == Zxid::ZERO;
        let lost = |file: &&SnapshotFile| {
            !file.temporary && file.zxid > last && (is_empty || file.zxid.counter() > 0)
        };
        let file = self.unfinished.iter().find(lost)?;
        let what = format!("it is truncated, and the log ends before it, at {last}");
        let advice =
            format!("put back the log, or an intact copy of this file; if you can't: {REPAIR}");
        let error = StoreError::corrupt(&file.path, file.len, what, &advice);
        Some((file.zxid, error))
    }
}

/// Lists the newest snapshots of a directory, which a start may try.
///
/// # Errors
/// If the directory or a file cannot be read.
pub(crate) fn snapshots(disk: &dyn Disk, dir: &Path) -> Result<Snapshots, StoreError> {
    let mut found = Snapshots::default();
    for file in list_snapshots(disk, dir)? {
        // Keep an unreadable file as a candidate, so that the attempt to load it reports the
        // damage.
        let is_candidate = looks_complete(disk, &file).or_else(|error| {
            if error.is_damage() {
                Ok(true)
            } else {
                Err(error)
            }
        });
        if is_candidate? {
            found.candidates.push(file);
        } else {
            found.unfinished.push(file);
        }
        if found.candidates.len() == MAX_CANDIDATES {
            break;
        }
    }
    Ok(found)
}

/// The zxid of the oldest record in a directory.
///
/// # Errors
/// If a log can't be read or is damaged at its beginning.
pub(crate) fn first_record(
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

/// The error for a record that has a valid checksum but can't be decoded. A later version of the
/// server may have written it.
fn undecodable(record: &Record<'_>, what: &str) -> StoreError {
    let advice = "nothing was changed; `roo log dump` shows the records. If a later version wrote \
                  them, use that; otherwise restore a backup, or in an ensemble whose other servers \
                  are in sync, run `roo recover zoo.cfg --rejoin`";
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
pub(crate) fn make_durable(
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
