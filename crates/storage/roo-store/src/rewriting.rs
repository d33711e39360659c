//! Re-encrypts existing logs and snapshots with the newest key, or decrypts them if encryption is
//! off. A server can read a mix of files without this. Operators use it to retire a key, or to
//! remove the remaining unencrypted data.

use std::path::{Path, PathBuf};

use roo_proto::ids::Zxid;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::encryption::key_of;
use crate::error::{IoContext, StoreError};
use crate::file_name::{LogFile, TEMPORARY_PREFIX, list_logs, list_snapshots};
use crate::keys::{KeyId, Keys};
use crate::log::MAX_PAYLOAD;
use crate::log::reader::{FileEnd, FileReader};
use crate::log::truncate::copy_records;
use crate::replaced_files;
use crate::snapshot_file;

/// A log or a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFile {
    pub path: PathBuf,
    /// The key that it's encrypted with; `None` if it's unencrypted.
    pub key: Option<KeyId>,
}

/// Lists the logs and snapshots in the `version-2` directories `dirs`, including the files that
/// were moved aside from them. Doesn't need any keys.
///
/// # Errors
/// If a directory or file can't be read.
pub fn stored_files(disk: &dyn Disk, dirs: &[PathBuf]) -> Result<Vec<StoredFile>, StoreError> {
    let mut files = Vec::new();
    for dir in with_replaced(disk, dirs) {
        let logs = list_logs(disk, &dir)?.into_iter().map(|file| file.path);
        let snapshots = list_snapshots(disk, &dir)?.into_iter();
        for path in logs.chain(snapshots.map(|file| file.path)) {
            match key_of(disk, &path) {
                // The file was purged after the directory was listed.
                Err(error) if error.is_missing() => {}
                key => files.push(StoredFile {
                    key: key.map_err(with_advice)?,
                    path,
                }),
            }
        }
    }
    Ok(files)
}

/// `dirs`, and the directories with the files that were moved aside from them.
fn with_replaced(disk: &dyn Disk, dirs: &[PathBuf]) -> Vec<PathBuf> {
    let replaced = dirs
        .iter()
        .flat_map(|dir| replaced_files::directories(disk, dir));
    let mut all: Vec<PathBuf> = dirs.iter().cloned().chain(replaced).collect();
    all.sort();
    all.dedup();
    all
}

/// Rewrites the logs and snapshots of a stopped server whose encryption differs from that of new
/// files. Each file is replaced atomically, so this can be interrupted and repeated. Incomplete
/// snapshots stay as they are. Returns the rewritten files.
///
/// # Errors
/// If a file is damaged, its key is missing, or a disk operation fails. That file is unchanged.
pub fn rewrite(disk: &dyn Disk, dir: &DataDir) -> Result<Vec<PathBuf>, StoreError> {
    rewrite_all(disk, dir).map_err(with_advice)
}

/// If the error is about a file that the server has already moved aside as damaged, advises
/// deleting the file instead of repairing it. It stays an error, because skipping the file would
/// leave data unencrypted, or encrypted with a key that is being retired.
fn with_advice(error: StoreError) -> StoreError {
    if !error.is_damage() || !replaced_files::is_known_as_damaged(error.path()) {
        return error;
    }
    StoreError::layout(
        error.path(),
        "the server has moved this file aside, and it's too damaged to be read",
        "the server doesn't need its directory: delete that, or move it elsewhere, and try again",
    )
}

fn rewrite_all(disk: &dyn Disk, dir: &DataDir) -> Result<Vec<PathBuf>, StoreError> {
    let newest = disk.keys().and_then(Keys::newest);
    let mut rewritten = Vec::new();
    for dir in with_replaced(disk, &[dir.snapshots.clone(), dir.logs.clone()]) {
        for log in list_logs(disk, &dir)? {
            if key_of(disk, &log.path)? != newest {
                let copied = |target: &Path| copy_log(disk, &log, target);
                if replace(disk, &log.path, copied)? {
                    rewritten.push(log.path);
                }
            }
        }
        for snapshot in list_snapshots(disk, &dir)? {
            // The copy of an incomplete snapshot would look complete, and purging would rely on it.
            let is_whole = snapshot_file::looks_complete(disk, &snapshot)?;
            if is_whole && key_of(disk, &snapshot.path)? != newest {
                let copied =
                    |target: &Path| snapshot_file::copy(disk, &snapshot, target).map(|()| true);
                replace(disk, &snapshot.path, copied)?;
                rewritten.push(snapshot.path);
            }
        }
    }
    Ok(rewritten)
}

/// Atomically replaces `path` with the file that `copy` writes to a temporary path. If `copy`
/// returns false, `path` stays unchanged. Returns whether it was replaced.
fn replace(
    disk: &dyn Disk,
    path: &Path,
    copy: impl FnOnce(&Path) -> Result<bool, StoreError>,
) -> Result<bool, StoreError> {
    let dir = path.parent().unwrap_or(path);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let temporary = dir.join(format!("{TEMPORARY_PREFIX}{name}"));
    let copied = copy(&temporary);
    if !matches!(copied, Ok(true)) {
        // If this fails, the next start removes the file.
        let _ = disk.remove(&temporary);
        return copied;
    }
    disk.rename(&temporary, path).at("rename", &temporary)?;
    disk.sync_dir(dir).at("sync", dir)?;
    Ok(true)
}

/// Copies the records of a log, but not an unfinished one at its end. Returns false for a log that
/// doesn't even have a header.
fn copy_log(disk: &dyn Disk, log: &LogFile, target: &Path) -> Result<bool, StoreError> {
    let mut reader = FileReader::open(disk, &log.path, MAX_PAYLOAD)?;
    if reader.ending() == Some(&FileEnd::Blank) {
        return Ok(false);
    }
    copy_records(disk, &mut reader, log.zxid..=Zxid(i64::MAX), target)?;
    Ok(true)
}

#[cfg(test)]
mod tests;
