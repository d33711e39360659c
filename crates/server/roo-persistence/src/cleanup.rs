//! Keeps a server's files from filling its disks: limits the growth of the log, and *purges*
//! (removes) old snapshots and logs.
//!
//! It also reports and cleans up files that were *moved aside*: kept for the operator instead of
//! being deleted, for example when the leader's *history* (its snapshot and the transactions after
//! it) replaced this server's.

use std::path::Path;

use roo_base::java_text::file_timestamp;
use roo_proto::ids::{WallTime, Zxid};
use roo_replica::event::LogLimits;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::{SnapshotFile, list_snapshots};
use roo_store::metadata::meta_file::Meta;
use roo_store::purge::{self, Exemptions, PurgeReport, UnsavedLogs};
use roo_store::replaced_files::{self, ReplacedFiles, lost_names};
use roo_store::space::{Volume, Volumes};

/// How long files replaced by a leader's history are kept even on a full disk, so that operators
/// have time to notice missing data.
const REPLACED_RETENTION_MS: i64 = 24 * 3_600_000;

/// Without an autopurge key, the changes of this period stay while there is room.
const RECENT_MS: i64 = 24 * 3_600_000;

/// Which old snapshots and logs a server removes (`autopurge.*`).
#[derive(Clone, Copy, Debug)]
pub struct PurgePolicy {
    /// The number of snapshots to keep.
    pub retain: usize,
    /// Whether the operator has set an autopurge key. If not, the files that the server found at its
    /// first start are never removed, and those of the last day only if space is short.
    pub is_configured: bool,
}

/// Even on a nearly full disk, the log may grow by this much between two snapshots.
const MIN_LOG_BYTES: u64 = 1 << 20;

/// How far the log may grow between two snapshots. Both limits are fractions of the free space, so the
/// logs get shorter as the disk fills, until a purge removes as much as is added.
#[must_use]
pub fn log_limits(volumes: &Volumes, policy: Option<PurgePolicy>) -> LogLimits {
    let headroom = volumes.logs.headroom();
    let retain = policy.map_or(purge::MIN_RETAINED, |it| it.retain) as u64;
    // An additional snapshot only frees space if it fits, and if a purge follows.
    let frees_space = policy.is_some() && volumes.snapshots.fits_snapshot();
    LogLimits {
        soft_bytes: headroom / (2 * (retain + 1)),
        hard_bytes: if frees_space {
            (headroom / 4).max(MIN_LOG_BYTES)
        } else {
            u64::MAX
        },
    }
}

/// The limit on log writes, in bytes per second, while a snapshot is being written. The logs that
/// the snapshot makes obsolete can't be purged until it's complete, so faster writes could fill the
/// disk first.
#[must_use]
pub fn log_rate_limit(volumes: &Volumes) -> u64 {
    (volumes.logs.headroom() / 8).max(MIN_LOG_BYTES)
}

/// Removes the snapshots and logs that `policy` doesn't keep.
///
/// Without an autopurge key, Apache ZooKeeper removes nothing, so its operators expect to find a recent
/// mistake in the files. Everything that a restore of the last day needs then stays, and the oldest of
/// it only goes while a volume [is crowded](Volume::is_crowded).
///
/// # Errors
/// If a file can't be read or removed.
pub fn purge_old(
    disk: &dyn Disk,
    dir: &DataDir,
    policy: PurgePolicy,
    exemptions: Exemptions,
    now: WallTime,
    measure: impl Fn() -> Result<Volumes, StoreError>,
) -> Result<PurgeReport, StoreError> {
    let mut count = policy.retain;
    if !policy.is_configured {
        let since = WallTime(now.0.saturating_sub(RECENT_MS));
        let is_recent = |file: &SnapshotFile| disk.modified(&file.path).is_ok_and(|it| it >= since);
        let snapshots = list_snapshots(disk, &dir.snapshots)?;
        // The first changes of the period follow the last snapshot before it.
        let oldest_recent = snapshots.iter().rposition(is_recent);
        count = count.max(oldest_recent.map_or(0, |index| index + 2));
    }
    let mut report = PurgeReport::default();
    loop {
        report.add(purge::purge(disk, dir, count, exemptions)?);
        if count == policy.retain || !measure()?.any(Volume::is_crowded) {
            return Ok(report);
        }
        // Each step lists all files, and a busy day has thousands.
        count = (count - count.div_ceil(8)).max(policy.retain);
    }
}

/// If the server's files on a volume total less than this, [`purge_retained`] leaves them alone:
/// removing them would free too little space to help.
const MIN_RECLAIMED_BYTES: u64 = 1 << 20;

/// Frees space on a nearly full disk by removing files that an ordinary purge keeps. It first
/// removes the logs that only the backup needs, and then the oldest snapshots with their logs, one
/// at a time, until no volume is critically full.
///
/// A snapshot among the newest `retain` is only removed if `is_intact` confirms a newer one, so
/// that the server can still restart.
///
/// # Errors
/// If a file can't be read or removed.
pub fn purge_retained(
    disk: &dyn Disk,
    dir: &DataDir,
    retain: usize,
    mut exemptions: Exemptions,
    measure: impl Fn() -> Result<Volumes, StoreError>,
    mut is_intact: impl FnMut(&SnapshotFile) -> bool,
) -> Result<PurgeReport, StoreError> {
    let needs_space = |it: &Volume| it.is_critical() && it.used() >= MIN_RECLAIMED_BYTES;
    let mut snapshots = list_snapshots(disk, &dir.snapshots)?;
    snapshots.retain(|file| Some(file.zxid) > exemptions.upto);
    let retained = purge::newest_complete(disk, &snapshots, retain)?;
    let mut report = PurgeReport::default();
    for count in [retain].into_iter().chain((1..retained.len()).rev()) {
        let volumes = measure()?;
        if !volumes.any(needs_space)
            || (count < retained.len() && !retained[..count].iter().any(|it| is_intact(it)))
        {
            break;
        }
        if needs_space(&volumes.logs) {
            exemptions.unsaved = exemptions
                .unsaved
                .map(|it| UnsavedLogs { max_bytes: 0, ..it });
        }
        report.add(purge::purge(disk, dir, count, exemptions)?);
    }
    Ok(report)
}

/// Purges the directories with files that a leader's snapshot has replaced. Each keeps its newest
/// snapshot and the logs after it, from which its final state can still be restored. Returns the
/// number of removed files.
///
/// # Errors
/// If a file can't be read or removed.
pub fn purge_replaced(
    disk: &dyn Disk,
    dir: &DataDir,
    mut is_intact: impl FnMut(&SnapshotFile) -> bool,
) -> Result<usize, StoreError> {
    let mut removed = 0;
    for old in replaced_files::replaced_histories(disk, dir) {
        let snapshots = list_snapshots(disk, &old.snapshots)?;
        if let [newest, _] = purge::newest_complete(disk, &snapshots, 2)?[..]
            && is_intact(newest)
        {
            removed += purge::purge(disk, &old, 1, Exemptions::default())?
                .files
                .len();
        }
    }
    Ok(removed)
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
             them with `roo log lost --data-dir DIR`, recover them with `roo restore`, \
             and then move that directory away"
        );
    }
}

/// The zxid up to which the server never removes logs and snapshots by itself: all of them without a
/// `purge`, and those that it has inherited unless the operator has set an autopurge key.
#[must_use]
pub fn kept_upto(meta: &Meta, purge: Option<PurgePolicy>) -> Option<Zxid> {
    match purge {
        None => Some(Zxid(i64::MAX)),
        Some(purge) => meta.newest_inherited_file.filter(|_| !purge.is_configured),
    }
}

/// Logs where files were moved aside, and removes the oldest such directories if there are too many.
pub fn clean_up_after(replaced_files: &mut ReplacedFiles, disk: &dyn Disk, message: &str) {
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
    let protected = replaced_files.keep_together(disk);
    if let Err(error) = protected.and_then(|()| replaced_files.remove_older(disk, log)) {
        tracing::warn!(%error, "cannot remove files that were put aside earlier");
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;
    use std::time::{Duration, UNIX_EPOCH};

    use roo_store::disk::simulated::SimDisk;
    use roo_store::disk::{OsDisk, Space};
    use roo_store::file_name::{Compression, list_logs};
    use roo_store::space::{FileSizes, SnapshotPlan};

    use super::*;

    /// Purges the logs 1 to 5 of 1 MiB each, and the snapshots 3 to 5. The disk has `mib` for logs, and
    /// the backup has saved nothing. Returns the remaining logs and the number of snapshots.
    fn purge(mib: u64, intact_upto: i64) -> (Vec<i64>, usize) {
        let (disk, root) = (SimDisk::new(), Path::new("/d"));
        let dir = DataDir::open(&disk, root, root, true).unwrap();
        for zxid in 1..=5 {
            disk.replace(
                &dir.logs.join(format!("log.{zxid}")),
                Some(&vec![0; 1 << 20]),
            );
        }
        for zxid in 3..=5 {
            disk.replace(
                &dir.snapshots.join(format!("snapshot.{zxid}.gz")),
                Some(&[0x1f, 0x8b]),
            );
        }
        let logs = || {
            Vec::from_iter(
                list_logs(&disk, &dir.logs)
                    .unwrap()
                    .iter()
                    .map(|it| it.zxid.0),
            )
        };
        let measure = || {
            let free = mib.saturating_sub(logs().len() as u64) << 20;
            disk.set_space(Space {
                free,
                total: 1 << 40,
                device: 0,
            });
            Ok(Volumes::measure(
                &disk,
                &dir,
                &FileSizes::list(&disk, &dir, None)?,
                SnapshotPlan {
                    bytes: 2,
                    compression: Compression::Plain,
                    retain: 3,
                },
            ))
        };
        let unsaved = Some(UnsavedLogs {
            after: Zxid::ZERO,
            max_bytes: u64::MAX,
        });
        let exemptions = Exemptions {
            unsaved,
            ..Exemptions::default()
        };
        let report = purge_retained(&disk, &dir, 3, exemptions, measure, |it| {
            it.zxid.0 <= intact_upto
        })
        .unwrap();
        assert_eq!(report.unsaved, 5 - logs().len());
        (logs(), list_snapshots(&disk, &dir.snapshots).unwrap().len())
    }

    #[test]
    fn only_as_many_generations_go_as_necessary_and_never_the_newest() {
        assert_eq!(purge(6, 5), (vec![1, 2, 3, 4, 5], 3));
        assert_eq!(purge(5, 5), (vec![3, 4, 5], 3));
        assert_eq!(purge(3, 5), (vec![4, 5], 2));
        assert_eq!(purge(0, 5), (vec![5], 1));
    }

    #[test]
    fn a_replaced_history_keeps_its_final_state_and_a_lost_one_everything() {
        let (disk, root) = (SimDisk::new(), Path::new("/d"));
        let dir = DataDir::open(&disk, root, root, true).unwrap();
        let old =
            ["replaced", "lost"].map(|it| root.join(format!("version-2.{it}-2027-01-01T000000Z")));
        for dir in &old {
            disk.create_dir_all(dir).unwrap();
            for name in ["log.1", "snapshot.2.gz", "log.3", "snapshot.4.gz", "log.5"] {
                disk.replace(&dir.join(name), Some(&[0x1f, 0x8b]));
            }
        }
        assert_eq!(purge_replaced(&disk, &dir, |_| false).unwrap(), 0);
        assert_eq!(purge_replaced(&disk, &dir, |_| true).unwrap(), 2);
        assert_eq!(
            old.map(|it| list_logs(&disk, &it).unwrap()[0].zxid.0),
            [3, 1]
        );
    }

    #[test]
    fn a_replaced_history_stays_whole_if_either_directory_has_the_file_keep() {
        for marked in ["/d", "/logs"] {
            let disk = SimDisk::new();
            let dir = DataDir::open(&disk, Path::new("/d"), Path::new("/logs"), true).unwrap();
            let old = |root| Path::new(root).join("version-2.replaced-2027-01-01T000000Z");
            for (root, name) in [
                ("/logs", "log.1"),
                ("/d", "snapshot.2.gz"),
                ("/logs", "log.3"),
                ("/d", "snapshot.4.gz"),
                (marked, "keep"),
            ] {
                disk.create_dir_all(&old(root)).unwrap();
                disk.replace(&old(root).join(name), Some(&[0x1f, 0x8b]));
            }
            assert_eq!(purge_replaced(&disk, &dir, |_| true).unwrap(), 0);
        }
    }

    /// Purges twelve snapshots with a log of 1 KiB each, of which one was written every five hours. Other
    /// programs leave the server `kib`. Returns the oldest remaining snapshot and log.
    fn oldest_after_purge(is_configured: bool, kib: u64) -> (i64, i64) {
        const NOW: Duration = Duration::from_hours(500_000);
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::open(&OsDisk, root.path(), root.path(), true).unwrap();
        // Only real files have times, and only the simulated disk has a size that the test can choose.
        let sizes = SimDisk::new();
        let simulated = DataDir::open(&sizes, Path::new("/d"), Path::new("/d"), true).unwrap();
        for zxid in 1..=12 {
            fs::write(dir.logs.join(format!("log.{zxid:x}")), "").unwrap();
            let mut file =
                File::create(dir.snapshots.join(format!("snapshot.{zxid:x}.gz"))).unwrap();
            file.write_all(&[0x1f, 0x8b]).unwrap();
            let age = Duration::from_hours(5 * (12 - zxid));
            file.set_modified(UNIX_EPOCH + NOW - age).unwrap();
        }
        let measure = || {
            let used = list_logs(&OsDisk, &dir.logs)?.len() << 10;
            sizes.replace(&simulated.logs.join("log.1"), Some(&vec![0; used]));
            sizes.set_space(Space {
                free: (kib << 10).saturating_sub(used as u64),
                total: 1 << 40,
                device: 0,
            });
            let plan = SnapshotPlan {
                bytes: 0,
                compression: Compression::Plain,
                retain: 3,
            };
            let files = FileSizes::list(&sizes, &simulated, None)?;
            Ok(Volumes::measure(&sizes, &simulated, &files, plan))
        };
        let policy = PurgePolicy {
            retain: 3,
            is_configured,
        };
        let now = WallTime(NOW.as_millis().try_into().unwrap());
        purge_old(&OsDisk, &dir, policy, Exemptions::default(), now, measure).unwrap();
        let snapshot = list_snapshots(&OsDisk, &dir.snapshots)
            .unwrap()
            .pop()
            .unwrap();
        (
            snapshot.zxid.0,
            list_logs(&OsDisk, &dir.logs).unwrap()[0].zxid.0,
        )
    }

    #[test]
    fn without_an_autopurge_key_the_last_day_stays_while_there_is_room() {
        assert_eq!(oldest_after_purge(false, 1000), (7, 7), "25 hours old");
        assert_eq!(oldest_after_purge(false, 10), (8, 8), "half of the space");
        assert_eq!(oldest_after_purge(false, 0), (10, 10));
        assert_eq!(oldest_after_purge(true, 1000), (10, 10));
    }

    #[test]
    fn an_intact_snapshot_stays_if_newer_ones_are_damaged() {
        assert_eq!(purge(0, 4), (vec![4, 5], 2));
        assert_eq!(purge(0, 0), (vec![3, 4, 5], 3));
    }
}
