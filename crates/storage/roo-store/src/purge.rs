//! Purges old snapshots and logs that are no longer needed. Java: `PurgeTxnLog`.

use std::io::ErrorKind;
use std::path::PathBuf;

use roo_proto::ids::Zxid;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::error::{IoContext, StoreError};
use crate::file_name::{LogFile, SnapshotFile, list_logs, list_snapshots};
use crate::snapshot_file::looks_complete;

/// The fewest snapshots that an operator can ask a server to keep.
pub const MIN_RETAINED: usize = 3;

/// Old files that mustn't be removed yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct Exemptions {
    /// Keep all files whose names contain a zxid up to this one.
    pub upto: Option<Zxid>,
    /// Keep logs that haven't been backed up yet.
    pub unsaved: Option<UnsavedLogs>,
    /// Keep the logs with the records after this zxid, which another server is still receiving.
    pub unsent_after: Option<Zxid>,
}

/// Old logs that no snapshot needs, but that the backup hasn't saved yet.
#[derive(Clone, Copy, Debug)]
pub struct UnsavedLogs {
    /// The records after this zxid aren't saved.
    pub after: Zxid,
    /// How many bytes of old logs may be kept. The oldest ones are removed first.
    pub max_bytes: u64,
}

/// What was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgeReport {
    pub files: Vec<PathBuf>,
    /// How many of the removed logs hadn't been backed up.
    pub unsaved: usize,
}

impl PurgeReport {
    /// Adds what a further purge has removed.
    pub fn add(&mut self, other: Self) {
        self.files.extend(other.files);
        self.unsaved += other.unsaved;
    }
}

/// Removes all but the `retain` newest complete snapshots, and the logs that none of them needs. One
/// snapshot always stays.
///
/// # Errors
/// If a file cannot be read or removed.
pub fn purge(
    disk: &dyn Disk,
    dir: &DataDir,
    retain: usize,
    exemptions: Exemptions,
) -> Result<PurgeReport, StoreError> {
    let mut snapshots = list_snapshots(disk, &dir.snapshots)?;
    let mut logs = list_logs(disk, &dir.logs)?;
    let kept = purge_limits(disk, &snapshots, &logs, retain)?;
    let is_old = |zxid: Zxid, first_kept: Zxid| zxid < first_kept && Some(zxid) > exemptions.upto;
    snapshots.retain(|file| is_old(file.zxid, kept.snapshot));
    let (saved, removable) = match exemptions.unsaved {
        Some(unsaved) => count_removable_logs(disk, &logs, kept.log, unsaved),
        None => (logs.len(), logs.len()),
    };
    let first_unsaved = logs.get(saved).map(|log| log.zxid);
    let mut old_logs = logs.partition_point(|log| log.zxid < kept.log);
    if let Some(after) = exemptions.unsent_after {
        old_logs = old_logs.min(
            logs.partition_point(|log| log.zxid <= after)
                .saturating_sub(1),
        );
    }
    // `logs` is sorted oldest first, so the exempt logs are a prefix of it.
    let exempt_logs = logs.partition_point(|log| Some(log.zxid) <= exemptions.upto);
    logs.truncate(end_of_detectable_gap(
        &logs,
        exempt_logs,
        removable.min(old_logs),
    ));
    logs.drain(..exempt_logs.min(logs.len()));
    let is_unsaved = |log: &&LogFile| first_unsaved.is_some_and(|first| log.zxid >= first);
    let unsaved = logs.iter().filter(is_unsaved).count();
    let snapshots = snapshots.into_iter().map(|file| file.path);
    let logs = logs.into_iter().map(|file| file.path);
    let files = remove(disk, dir, snapshots.chain(logs).collect())?;
    Ok(PurgeReport { files, unsaved })
}

/// Shrinks the range `exempt..end` of logs to remove until a reader can detect the resulting gap,
/// and returns the new end. The first log after the gap must not begin an epoch, because the first
/// record of an epoch could follow any earlier record.
fn end_of_detectable_gap(logs: &[LogFile], exempt: usize, mut end: usize) -> usize {
    let begins_epoch = |log: &LogFile| log.zxid.counter() <= 1;
    while exempt > 0 && end > exempt && logs.get(end).is_some_and(begins_epoch) {
        end -= 1;
    }
    end
}

/// Of the logs before the one that begins at `first_kept`, returns how many are saved, and how many
/// may be removed. Both are counted from the oldest log.
fn count_removable_logs(
    disk: &dyn Disk,
    logs: &[LogFile],
    first_kept: Zxid,
    unsaved: UnsavedLogs,
) -> (usize, usize) {
    let old = logs.partition_point(|log| log.zxid < first_kept);
    // A log ends where the next one begins.
    let is_saved = |index: usize| {
        let next = logs.get(index + 1);
        next.is_some_and(|next| next.zxid <= unsaved.after.next())
    };
    let saved = (0..old).take_while(|index| is_saved(*index)).count();
    let mut bytes = 0_u64;
    let kept = logs[saved..old].iter().rev().take_while(|log| {
        bytes = bytes.saturating_add(disk.allocated_bytes(&log.path).unwrap_or(log.len));
        bytes <= unsaved.max_bytes
    });
    (saved, old - kept.count())
}

fn remove(disk: &dyn Disk, dir: &DataDir, old: Vec<PathBuf>) -> Result<Vec<PathBuf>, StoreError> {
    let mut removed = Vec::new();
    for path in old {
        match disk.remove(&path) {
            // A leader's snapshot has replaced all files meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            done => done.at("remove", &path)?,
        }
        removed.push(path);
    }
    if !removed.is_empty() {
        disk.sync_dir(&dir.snapshots).at("sync", &dir.snapshots)?;
        disk.sync_dir(&dir.logs).at("sync", &dir.logs)?;
    }
    Ok(removed)
}

/// The oldest files to keep, by the zxids in their names.
#[derive(Debug, PartialEq, Eq)]
struct PurgeLimits {
    snapshot: Zxid,
    log: Zxid,
}

fn purge_limits(
    disk: &dyn Disk,
    snapshots: &[SnapshotFile],
    logs: &[LogFile],
    retain: usize,
) -> Result<PurgeLimits, StoreError> {
    let kept = newest_complete(disk, snapshots, retain.max(1))?;
    let oldest = kept.last().map_or(PURGE_NOTHING, |snapshot| snapshot.zxid);
    // The last log that begins at or before the oldest snapshot may also contain records after it.
    let before = logs.iter().rev().find(|log| log.zxid <= oldest);
    Ok(PurgeLimits {
        snapshot: oldest,
        log: before.map_or(PURGE_NOTHING, |log| log.zxid),
    })
}

/// The first `count` of `snapshots` that look complete, which are the ones that a purge keeps.
///
/// # Errors
/// If a file cannot be read.
pub fn newest_complete<'a>(
    disk: &dyn Disk,
    snapshots: &'a [SnapshotFile],
    count: usize,
) -> Result<Vec<&'a SnapshotFile>, StoreError> {
    let mut complete = Vec::new();
    for snapshot in snapshots {
        if complete.len() < count && !snapshot.temporary && is_complete(disk, snapshot)? {
            complete.push(snapshot);
        }
    }
    Ok(complete)
}

/// Below every zxid, so nothing is purged.
const PURGE_NOTHING: Zxid = Zxid(i64::MIN);

/// Whether a snapshot exists and looks complete.
fn is_complete(disk: &dyn Disk, snapshot: &SnapshotFile) -> Result<bool, StoreError> {
    match looks_complete(disk, snapshot) {
        Err(error) if error.is_missing() => Ok(false),
        looks => looks,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::simulated::SimDisk;
    use crate::file_name::Compression;
    use crate::testing::{data_dir, log_writer, read_logs, record};

    fn put(disk: &SimDisk, path: &Path) {
        disk.replace(path, Some(&[0x1f, 0x8b]));
    }

    fn snapshot(zxid: i64) -> SnapshotFile {
        SnapshotFile {
            zxid: Zxid(zxid),
            path: format!("/d/version-2/snapshot.{zxid:x}.gz").into(),
            len: 10,
            compression: Compression::Gzip,
            temporary: false,
        }
    }

    #[test]
    fn files_replaced_by_a_leaders_snapshot_are_not_an_error() {
        let disk = SimDisk::default();
        let dir = data_dir(&disk, "/d");
        // Newest first, like a real listing; the third file has been removed since.
        let listed: Vec<SnapshotFile> = (1..=5).rev().map(snapshot).collect();
        let gone = &listed[2].path;
        for file in listed.iter().filter(|file| file.path != *gone) {
            put(&disk, &file.path);
        }
        let found = purge_limits(&disk, &listed, &[], 3).unwrap();
        assert_eq!(found.snapshot, Zxid(2), "three that are there stay");
        let old = listed[4].path.clone();
        let removed = remove(&disk, &dir, vec![gone.clone(), old.clone()]).unwrap();
        assert_eq!(
            removed,
            [old],
            "and the next is removed behind one that is gone"
        );
    }

    #[test]
    fn files_up_to_a_zxid_are_kept() {
        let disk = SimDisk::default();
        let dir = data_dir(&disk, "/d");
        for zxid in 1..=9 {
            put(&disk, &snapshot(zxid).path);
            put(&disk, &dir.logs.join(format!("log.{zxid:x}")));
        }
        let left = || {
            let snapshots = list_snapshots(&disk, &dir.snapshots).unwrap();
            let logs = list_logs(&disk, &dir.logs).unwrap();
            let snapshots = snapshots.iter().rev().map(|file| file.zxid.0);
            let logs = logs.iter().map(|file| file.zxid.0);
            (snapshots.collect(), logs.collect())
        };
        let expected: Vec<i64> = vec![1, 2, 3, 4, 7, 8, 9];
        let exemptions = Exemptions {
            upto: Some(Zxid(4)),
            ..Exemptions::default()
        };
        purge(&disk, &dir, 3, exemptions).unwrap();
        assert_eq!(left(), (expected.clone(), expected));
        let exemptions = Exemptions {
            unsent_after: Some(Zxid(5)),
            ..Exemptions::default()
        };
        purge(&disk, &dir, 3, exemptions).unwrap();
        assert_eq!(left(), (vec![7, 8, 9], vec![4, 7, 8, 9]));
        purge(&disk, &dir, 3, Exemptions::default()).unwrap();
        assert_eq!(left(), (vec![7, 8, 9], vec![7, 8, 9]));
    }

    #[test]
    fn readers_notice_the_logs_missing_behind_spared_ones() {
        let disk = SimDisk::default();
        let dir = data_dir(&disk, "/d");
        let mut writer = log_writer(&disk, &dir.logs, 0);
        // One record in each log; the last three begin with the first record of an epoch.
        let zxids = [(1, 1), (1, 2), (1, 3), (2, 1), (3, 1), (4, 1)]
            .map(|(epoch, counter)| Zxid::new(epoch, counter));
        for zxid in zxids {
            writer.append(zxid, &record(zxid.0, b"")).unwrap();
            writer.sync().unwrap();
            writer.roll();
        }
        for zxid in &zxids[3..] {
            put(&disk, &snapshot(zxid.0).path);
        }
        let exemptions = Exemptions {
            upto: Some(zxids[0]),
            ..Exemptions::default()
        };
        let read = || read_logs(&disk, &dir.logs, 0, |_| ()).map(|(zxids, _)| zxids.len());
        assert_eq!(read().unwrap(), 6);
        purge(&disk, &dir, 3, exemptions).unwrap();
        let left = list_logs(&disk, &dir.logs).unwrap();
        let left: Vec<Zxid> = left.iter().map(|log| log.zxid).collect();
        assert_eq!(left, [&zxids[..1], &zxids[2..]].concat());
        assert!(read().is_err(), "a record is missing");
    }

    #[test]
    fn unsaved_logs_are_kept_up_to_a_limit() {
        let log = |zxid: i64| LogFile {
            zxid: Zxid(zxid),
            path: PathBuf::new(),
            len: 10,
        };
        let logs: Vec<LogFile> = [1, 11, 21, 31, 41, 51].map(log).into();
        let removable = |after, max_bytes| {
            let after = Zxid(after);
            count_removable_logs(
                &SimDisk::default(),
                &logs,
                Zxid(41),
                UnsavedLogs { after, max_bytes },
            )
        };
        assert_eq!(removable(0, 1000), (0, 0));
        assert_eq!(removable(9, 1000), (0, 0));
        assert_eq!(removable(10, 1000), (1, 1), "the first log ends with 10");
        assert_eq!(removable(25, 1000), (2, 2));
        assert_eq!(removable(99, 1000), (4, 4), "the others are needed");
        assert_eq!(removable(0, 29), (0, 2), "the limit allows two logs");
        assert_eq!(removable(0, 0), (0, 4));
    }
}
