//! *Scrubbing* checks the logs and snapshots of a running server, so that damage is found before
//! the files are needed.
//!
//! The server changes the files during the check, and that must never be reported as damage:
//!
//! - Records after the [`Baseline`] aren't read, because they may be half written.
//! - A file may be purged at any time. So the logs only have to continue from the snapshot that is
//!   the newest after they have been read.
//! - A truncation or a leader's snapshot makes the result meaningless:
//!   [`crate::store::Store::is_current`] says whether there was one.

mod uncached_disk;

use std::path::PathBuf;
use std::sync::Arc;

use roo_proto::ids::Zxid;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::error::{REPAIR, StoreError};
use crate::file_name::{LogFile, SnapshotFile, list_logs, list_snapshots};
use crate::log::reader::{FileEnd, FileReader};
use crate::predecessors::{Continuity, Predecessors};
use crate::snapshot_file::ends_early;
pub use uncached_disk::UncachedDisk;

/// What the files contained when a check began; from [`crate::store::Store::baseline`].
#[derive(Clone, Debug)]
pub struct Baseline {
    /// How often the history had been truncated or replaced.
    pub(crate) revision: u64,
    /// The last zxid that was written.
    pub(crate) last: Zxid,
    pub(crate) predecessors: Predecessors,
    pub(crate) is_member: bool,
    /// The snapshots that existed at startup but weren't loaded. They may be incomplete without
    /// being damaged, because Apache's server leaves unfinished snapshots.
    pub(crate) unverified_snapshots: Vec<PathBuf>,
    pub(crate) max_payload: usize,
}

/// A callback that reads and verifies a whole snapshot. This crate can't parse the content itself.
pub type ReadSnapshot<'a> = dyn Fn(&dyn Disk, &SnapshotFile) -> Result<(), StoreError> + 'a;

/// Reads all logs and snapshots, and returns the damage: an error for each damaged file, or one for
/// the directory if something is missing.
///
/// # Errors
/// If something other than damage prevents reading, such as a missing key or permission.
pub fn check(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    baseline: &Baseline,
    read_snapshot: &ReadSnapshot<'_>,
) -> Result<Vec<StoreError>, StoreError> {
    let disk = disk.as_ref();
    let mut damage = Vec::new();
    let mut collect_damage = |result: Result<(), StoreError>| match result {
        Err(error) if error.is_missing() => Ok(()),
        Err(error) if error.is_damage() => {
            damage.push(error);
            Ok(())
        }
        other => other,
    };
    let mut unfinished = Vec::new();
    for file in list_snapshots(disk, &dir.snapshots)? {
        if file.temporary {
            continue;
        }
        let read = read_snapshot(disk, &file);
        let is_unverified = baseline.unverified_snapshots.contains(&file.path);
        if read.is_err() && is_unverified && ends_early(disk, &file) {
            unfinished.push(file.path);
        } else {
            collect_damage(read)?;
        }
    }
    let mut runs = Vec::new();
    for log in list_logs(disk, &dir.logs)? {
        if log.zxid <= baseline.last {
            collect_damage(read_log(disk, &log, baseline, &mut runs))?;
        }
    }
    // Only look for gaps if no file is damaged: a repair writes a new snapshot, which covers them
    // too.
    if damage.is_empty() {
        let mut snapshots = list_snapshots(disk, &dir.snapshots)?.into_iter();
        let newest = snapshots.find(|file| !file.temporary && !unfinished.contains(&file.path));
        damage.extend(check_chain(dir, baseline, newest.as_ref(), &runs).err());
    }
    Ok(damage)
}

/// Consecutive records of one epoch in one log.
struct Run {
    log: PathBuf,
    offset: u64,
    first: Zxid,
    last: Zxid,
}

fn read_log(
    disk: &dyn Disk,
    log: &LogFile,
    baseline: &Baseline,
    runs: &mut Vec<Run>,
) -> Result<(), StoreError> {
    let mut reader = FileReader::open(disk, &log.path, baseline.max_payload)?;
    if reader.ending() == Some(&FileEnd::Blank) {
        return Err(reader.bad_header());
    }
    let earlier = runs.len();
    while let Some(record) = reader.next_record()? {
        let zxid = record.zxid;
        match runs[earlier..].last_mut() {
            Some(run) if zxid == run.last || zxid == run.last.next() => run.last = zxid,
            _ => runs.push(Run {
                log: log.path.clone(),
                offset: record.offset,
                first: zxid,
                last: zxid,
            }),
        }
        if zxid >= baseline.last {
            break;
        }
    }
    Ok(())
}

/// Checks that `snapshot` and the log records in `runs` cover the history up to the baseline
/// without a gap, so that a restart would succeed.
fn check_chain(
    dir: &DataDir,
    baseline: &Baseline,
    snapshot: Option<&SnapshotFile>,
    runs: &[Run],
) -> Result<(), StoreError> {
    let Some(snapshot) = snapshot else {
        let what = "there is no snapshot";
        return Err(StoreError::layout(&dir.snapshots, what, REPAIR));
    };
    let predecessors = &baseline.predecessors;
    let mut reached = snapshot.zxid;
    for run in runs {
        if run.last <= reached {
            continue;
        }
        let begins_epoch = run.first.counter() <= 1
            && !matches!(predecessors.check(reached, run.first), Continuity::Gap(_));
        if run.first > reached.next() && !begins_epoch {
            break;
        }
        if baseline.is_member && predecessors.excludes(run.last) {
            let last = run.last;
            let what =
                format!("record {last} was removed from the history: the file is an old copy");
            return Err(StoreError::corrupt(&run.log, run.offset, what, REPAIR));
        }
        reached = run.last;
    }
    if reached < baseline.last {
        let what = format!("the changes after {reached} are missing from the logs");
        return Err(StoreError::layout(&dir.logs, what, REPAIR));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
