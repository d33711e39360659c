//! Removes old snapshots and logs, and reports the files that were moved aside instead of being deleted.

use std::path::Path;

use roo_base::java_text::file_timestamp;
use roo_proto::ids::WallTime;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::obsolete_files;
use roo_store::replaced_files::{self, ReplacedFiles, lost_names};

/// How long files replaced by a leader's history are kept even on a full disk, so that operators
/// have time to notice missing data.
const REPLACED_RETENTION_MS: i64 = 24 * 3_600_000;

/// Which old snapshots and logs a server removes (`autopurge.*`).
#[derive(Clone, Copy, Debug)]
pub struct PurgePolicy {
    /// The number of snapshots to keep.
    pub retain: usize,
    /// Whether the operator has set an autopurge key. If not, the files that the server found at its
    /// first start are never removed.
    pub is_configured: bool,
}

/// Removes the directories that only version 0.4.0 used. A failure doesn't stop the start.
pub(crate) fn remove_obsolete_files(disk: &dyn Disk, dir: &DataDir) {
    if let Some(error) = obsolete_files::remove(disk, dir.root()).first() {
        tracing::warn!(%error, "cannot remove unused files of version 0.4.0; delete them by hand");
    }
}

/// Makes room on a full disk: removes the files that a leader's history replaced more than a day ago.
pub fn make_room(disk: &dyn Disk, dir: &DataDir, now: WallTime) {
    let before = now.0.saturating_sub(REPLACED_RETENTION_MS);
    for path in replaced_files::remove_before(disk, dir, &file_timestamp(WallTime(before))) {
        tracing::warn!(
            "the disk is full: removed the old files in {}, which the leader's data had replaced",
            path.display()
        );
    }
}

/// Logs an error for each directory with lost writes that the operator hasn't moved away yet.
pub(crate) fn log_lost_writes(disk: &dyn Disk, dir: &DataDir) {
    for name in lost_names(disk, dir) {
        tracing::error!(
            "the ensemble has lost acknowledged writes, which this server keeps in {name}: list \
             them with `roo log lost`, recover them with `roo restore`, and then move that directory away"
        );
    }
}

/// Logs where replaced files are kept, and removes the oldest such directories if there are too many.
pub fn log_replaced_files(replaced_files: &ReplacedFiles, disk: &dyn Disk, message: &str) {
    let made = replaced_files.created_dirs();
    if made.is_empty() {
        return;
    }
    let dirs: Vec<String> = made.iter().map(|dir| dir.display().to_string()).collect();
    tracing::warn!("{message} {}", dirs.join(" and "));
    let log = |path: &Path| {
        tracing::info!(
            "removed {}, because only the newest are kept",
            path.display()
        );
    };
    if let Err(error) = replaced_files.remove_older(disk, log) {
        tracing::warn!(%error, "cannot remove files that were put aside earlier");
    }
}
