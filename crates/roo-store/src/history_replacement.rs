//! Gives up the end of a server's history when the leader demands it: either by truncating the log
//! (TRUNC) or by replacing everything with the leader's snapshot (SNAP).
//!
//! If the machine stops halfway, the next start finds either a prefix of the old history or the new
//! snapshot, never a mixture. Anything that the leader doesn't have is kept in [`ReplacedFiles`].

use std::path::Path;
use std::sync::Arc;

use roo_proto::ids::Zxid;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::error::StoreError;
use crate::file_name::{list_logs, list_snapshots};
use crate::log::reader::LogReader;
use crate::log::writer::LogWriter;
use crate::replaced_files::{ReplacedDir, ReplacedFiles};
use crate::snapshot_file::looks_whole;

/// Removes everything after `after`: first the newer snapshots, because changes can't be removed
/// from a snapshot, then the records. The caller must reload the state if it includes removed
/// changes. Returns how many records were copied out of the last remaining log.
///
/// # Errors
/// If a disk operation fails, or [`can_truncate`] is false. In the latter case nothing was
/// changed, and the server needs the leader's snapshot.
pub fn truncate(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    log: &mut LogWriter,
    after: Zxid,
    max_payload: usize,
    replaced_files: &mut ReplacedFiles,
) -> Result<u64, StoreError> {
    if !can_truncate(disk, dir, after, max_payload)? {
        return Err(StoreError::layout(
            &dir.snapshots,
            format!("there is no snapshot at or before {after} from which the logs lead there"),
            "move the directory away and let the server copy everything from its ensemble",
        ));
    }
    for file in list_snapshots(disk.as_ref(), &dir.snapshots)? {
        if file.zxid > after {
            let replaced_files = &mut replaced_files.snapshots;
            replaced_files.take(disk.as_ref(), &dir.snapshots, &file.path)?;
        }
    }
    log.truncate(after, max_payload, &mut replaced_files.logs)
}

/// Whether [`truncate`] leaves files from which the state at `after` can be rebuilt.
///
/// That requires a snapshot at or before `after`. Without one, the logs would have to go back to
/// the very beginning, and Apache still wouldn't start from them. And if a newer snapshot has to
/// go, the logs must reach `after`: a snapshot from a leader leaves a gap in them.
///
/// # Errors
/// If a disk operation fails.
pub fn can_truncate(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    after: Zxid,
    max_payload: usize,
) -> Result<bool, StoreError> {
    let snapshots = list_snapshots(disk.as_ref(), &dir.snapshots)?;
    let has_newer = snapshots.iter().any(|file| file.zxid > after);
    let mut base = None;
    for file in snapshots.iter().filter(|file| file.zxid <= after) {
        if Some(file.zxid) > base && !file.temporary && looks_whole(disk.as_ref(), file)? {
            base = Some(file.zxid);
        }
    }
    match base {
        None => Ok(!has_newer && after == Zxid::ZERO),
        Some(base) if base == after || !has_newer => Ok(true),
        Some(base) => match logs_lead(disk, dir, base, after, max_payload) {
            Err(StoreError::Corrupt { .. }) => Ok(false),
            other => other,
        },
    }
}

/// Whether the records after the snapshot `base` include `to`. A gap before it is an error.
fn logs_lead(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    base: Zxid,
    to: Zxid,
    max_payload: usize,
) -> Result<bool, StoreError> {
    let mut log = LogReader::after(Arc::clone(disk), &dir.logs, base, max_payload)?;
    while let Some(record) = log.next_record()? {
        if record.zxid >= to {
            return Ok(record.zxid == to);
        }
    }
    Ok(false)
}

/// Call this before the leader's snapshot at `zxid` is renamed to its final name: it removes all
/// later records, and incomplete snapshots.
///
/// # Errors
/// If a disk operation fails.
pub fn before_snapshot(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    log: &mut LogWriter,
    zxid: Zxid,
    max_payload: usize,
    replaced_files: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    for file in list_snapshots(disk.as_ref(), &dir.snapshots)? {
        if !looks_whole(disk.as_ref(), &file)? {
            let mut nowhere = ReplacedDir::nowhere();
            nowhere.take(disk.as_ref(), &dir.snapshots, &file.path)?;
        }
    }
    log.truncate(zxid, max_payload, &mut replaced_files.logs)?;
    Ok(())
}

/// Call this after the leader's snapshot has its final name: it removes everything else, which
/// belongs to the old history. Newer snapshots go first, because a restart would prefer them.
///
/// # Errors
/// If a disk operation fails.
pub fn after_snapshot(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    log: &mut LogWriter,
    installed: &Path,
    replaced_files: &mut ReplacedFiles,
) -> Result<(), StoreError> {
    for file in list_snapshots(disk.as_ref(), &dir.snapshots)? {
        if file.path != installed {
            let replaced_files = &mut replaced_files.snapshots;
            replaced_files.take(disk.as_ref(), &dir.snapshots, &file.path)?;
        }
    }
    log.forget()?;
    for file in list_logs(disk.as_ref(), &dir.logs)?.iter().rev() {
        replaced_files
            .logs
            .take(disk.as_ref(), &dir.logs, &file.path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
