//! Moves logs and snapshots out of the data directory into [`ReplacedFiles`], when they are damaged
//! or a leader's history replaces them.
//!
//! At the end of the history, the newest file moves first, so that a crash leaves the older
//! transactions without gaps (the [invariant](crate::invariants) *Newest first*).

use std::path::Path;

use crate::data_dir::DataDir;
use crate::disk::{Disk, SyncTarget, sync_all};
use crate::error::StoreError;
use crate::file_name::{LogFile, SnapshotFile, list_logs, list_snapshots};
use crate::replaced_files::ReplacedFiles;

/// Moves the snapshots that `should_move` selects to `replaced`, newest first.
///
/// # Errors
/// If a disk operation fails.
pub(crate) fn move_snapshots(
    disk: &dyn Disk,
    dir: &DataDir,
    should_move: impl FnMut(&SnapshotFile) -> bool,
    replaced: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    let mut files = list_snapshots(disk, &dir.snapshots)?
        .into_iter()
        .filter(should_move);
    files.try_for_each(|file| replaced.snapshots.move_in(disk, &dir.snapshots, &file.path))
}

/// Moves the logs that `should_move` selects to `replaced`, newest first.
///
/// # Errors
/// If a disk operation fails.
pub(crate) fn move_logs(
    disk: &dyn Disk,
    dir: &DataDir,
    should_move: impl FnMut(&LogFile) -> bool,
    replaced: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    let mut files = list_logs(disk, &dir.logs)?
        .into_iter()
        .rev()
        .filter(should_move);
    files.try_for_each(|file| replaced.logs.move_in(disk, &dir.logs, &file.path))
}

/// Moves the beginning of the history to `replaced`: the snapshots that `should_move` selects, and then
/// `logs`, which must be the oldest ones. There may be thousands, so they share their syncs.
///
/// The last of `logs` is the damaged one. It only moves once the others are gone for good, so that after a
/// crash, the next scrub finds it again and finishes the work.
pub(crate) fn move_oldest(
    disk: &dyn Disk,
    dir: &DataDir,
    should_move: impl FnMut(&SnapshotFile) -> bool,
    logs: &[LogFile],
    replaced: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    let Some((last, older)) = logs.split_last() else {
        return Ok(());
    };
    let snapshots = list_snapshots(disk, &dir.snapshots)?.into_iter();
    let snapshots = snapshots.filter(should_move).map(|file| file.path);
    replaced
        .snapshots
        .move_all_in(disk, &dir.snapshots, snapshots)?;
    let older = older.iter().map(|log| &log.path);
    replaced.logs.move_all_in(disk, &dir.logs, older)?;
    replaced.logs.move_in(disk, &dir.logs, &last.path)
}

/// Moves all logs and snapshots to `replaced`, except `snapshot`, which must be durable and newer
/// than all of them. A restart then needs none of the old files, so their order doesn't matter, and
/// one sync at the end is enough.
///
/// # Errors
/// If a disk operation fails.
pub fn keep_only(
    disk: &dyn Disk,
    dir: &DataDir,
    snapshot: &Path,
    replaced: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    for file in list_snapshots(disk, &dir.snapshots)? {
        if file.path != snapshot {
            replaced.snapshots.move_in_unsynced(disk, &file.path)?;
        }
    }
    for file in list_logs(disk, &dir.logs)?.iter().rev() {
        replaced.logs.move_in_unsynced(disk, &file.path)?;
    }
    let sources = [SyncTarget::Dir(&dir.snapshots), SyncTarget::Dir(&dir.logs)];
    let targets = replaced
        .snapshots
        .changed_dirs()
        .chain(replaced.logs.changed_dirs());
    sync_all(disk, targets.chain(sources))
}
