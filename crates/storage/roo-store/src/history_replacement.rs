//! Moves logs and snapshots out of the history, into [`ReplacedFiles`].
//!
//! While the files are the history, the newest goes first, and each step is durable before the next.
//! So if the machine stops halfway, the remaining files are the beginning of the old ones.

use std::path::Path;

use crate::data_dir::DataDir;
use crate::disk::{Disk, SyncTarget, sync_all};
use crate::error::StoreError;
use crate::file_name::{LogFile, SnapshotFile, list_logs, list_snapshots};
use crate::replaced_files::ReplacedFiles;

/// Moves the snapshots that `is_taken` selects.
///
/// # Errors
/// If a disk operation fails.
pub fn take_snapshots(
    disk: &dyn Disk,
    dir: &DataDir,
    is_taken: impl FnMut(&SnapshotFile) -> bool,
    replaced: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    let mut files = list_snapshots(disk, &dir.snapshots)?
        .into_iter()
        .filter(is_taken);
    files.try_for_each(|file| replaced.snapshots.take(disk, &dir.snapshots, &file.path))
}

/// Moves the logs that `is_taken` selects.
///
/// # Errors
/// If a disk operation fails.
pub fn take_logs(
    disk: &dyn Disk,
    dir: &DataDir,
    is_taken: impl FnMut(&LogFile) -> bool,
    replaced: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    let mut files = list_logs(disk, &dir.logs)?
        .into_iter()
        .rev()
        .filter(is_taken);
    files.try_for_each(|file| replaced.logs.take(disk, &dir.logs, &file.path))
}

/// Moves everything except a new snapshot, which must be durable and later than all of it. A start
/// needs none of the old files then, so they share one sync.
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
            replaced.snapshots.take_unsynced(disk, &file.path)?;
        }
    }
    for file in list_logs(disk, &dir.logs)?.iter().rev() {
        replaced.logs.take_unsynced(disk, &file.path)?;
    }
    let sources = [SyncTarget::Dir(&dir.snapshots), SyncTarget::Dir(&dir.logs)];
    let targets = replaced
        .snapshots
        .changed_dirs()
        .chain(replaced.logs.changed_dirs());
    sync_all(disk, targets.chain(sources))
}
