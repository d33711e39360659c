//! How much disk space a server needs (ADR 0065). The server's cleanup, its alerts and the advice of
//! `roo migrate check` all use these figures.
//!
//! The thresholds are relative to the server's own files, and not to the size of the disk: where other
//! programs use most of a large disk, removing our few files would gain nothing.

use std::path::PathBuf;

use roo_proto::ids::Zxid;

use crate::data_dir::DataDir;
use crate::disk::{DirEntry, Disk};
use crate::error::{IoContext, StoreError};
use crate::file_name::{Compression, TEMPORARY_PREFIX, list_logs, list_snapshots};

/// With this much space left after the next snapshot, a volume is never critical, however large it
/// is.
const MAX_RESERVE_BYTES: u64 = 1 << 30;

/// The most free space that a snapshot must leave for the log.
const MAX_MARGIN_BYTES: u64 = 16 << 20;

/// The least space that we advise for logs. With less, a busy server takes snapshots every few seconds.
const MIN_ADVISED_LOG_BYTES: u64 = 256 << 20;

/// The snapshots that a server is going to write.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotPlan {
    /// The size of one snapshot in bytes, without compression.
    pub bytes: u64,
    pub compression: Compression,
    /// How many a purge keeps; 0 if the server doesn't purge.
    pub retain: usize,
}

impl SnapshotPlan {
    /// The space in bytes for the retained snapshots, the next one and a reserve, with a fifth left free.
    #[must_use]
    pub const fn advised_snapshot_space(&self) -> u64 {
        (self.bytes / 4).saturating_mul(5 * (self.retain as u64 + 2))
    }

    /// The space in bytes for logs. A server makes do with less, by taking more snapshots.
    #[must_use]
    pub fn advised_log_space(&self) -> u64 {
        self.bytes
            .saturating_mul(self.retain as u64 + 1)
            .max(MIN_ADVISED_LOG_BYTES)
    }
}

/// One file system, and the server's files on it. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The free space, including what an unfinished snapshot has taken so far.
    pub free: u64,
    logs: u64,
    snapshots: u64,
    /// The expected size of the next snapshot; 0 if snapshots go to another file system.
    pub next_snapshot: u64,
    /// How many more snapshots it takes to reach [`SnapshotPlan::retain`].
    missing_snapshots: u64,
}

impl Volume {
    /// The size of the server's logs and snapshots.
    #[must_use]
    pub const fn used(&self) -> u64 {
        self.logs + self.snapshots
    }

    /// The space that is left after the next snapshot.
    #[must_use]
    pub const fn headroom(&self) -> u64 {
        self.free.saturating_sub(self.next_snapshot)
    }

    /// The headroom for the writes that arrive while the server takes a snapshot and purges.
    fn reserve(&self) -> u64 {
        (self.headroom().saturating_add(self.logs) / 8).max(self.next_snapshot / 4)
    }

    /// How much more space the server needs to keep all the files that it's meant to keep. It's above
    /// zero well before the volume [is critical](Self::is_critical), so that an alert comes first.
    #[must_use]
    pub fn shortage(&self) -> u64 {
        let snapshots = self
            .next_snapshot
            .saturating_mul(1 + self.missing_snapshots);
        snapshots
            .saturating_add(2 * self.reserve())
            .saturating_sub(self.free)
    }

    /// Whether less than a quarter of the server's space is left after the next snapshot.
    #[must_use]
    pub const fn is_mostly_used(&self) -> bool {
        self.headroom() < self.used() / 3
    }

    /// Whether more than half of the server's space is used after the next snapshot, or it needs more.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.shortage() > 0 || self.headroom() < self.used()
    }

    /// Whether the next purge should happen now.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.shortage() > 0 || self.is_mostly_used()
    }

    /// Whether the server is about to run out of space.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.headroom() < self.reserve().min(MAX_RESERVE_BYTES)
    }

    /// Whether the next snapshot fits, and leaves some space for the log.
    #[must_use]
    pub fn fits_snapshot(&self) -> bool {
        self.free >= self.next_snapshot + (self.next_snapshot / 8).min(MAX_MARGIN_BYTES)
    }
}

/// The file systems of `dataDir` and `dataLogDir`. If they are the same, so are the fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volumes {
    pub snapshots: Volume,
    pub logs: Volume,
}

/// The result of listing a server's directories. It stays valid until a file is added, renamed or removed.
#[derive(Clone, Debug)]
pub struct FileSizes {
    /// The size of the logs that aren't exempt, except for the newest one.
    closed_logs: u64,
    /// The number and the size of the snapshots that aren't exempt.
    snapshots: (usize, u64),
    newest_snapshot: Option<u64>,
    /// The files that may still grow, with the lengths that they had.
    open_log: Option<(PathBuf, u64)>,
    unfinished: Vec<(PathBuf, u64)>,
}

impl FileSizes {
    /// Lists the files. Those up to `exempt_upto` are never removed, so they count like another program's.
    ///
    /// # Errors
    /// If a directory can't be listed.
    pub fn list(
        disk: &dyn Disk,
        dir: &DataDir,
        exempt_upto: Option<Zxid>,
    ) -> Result<Self, StoreError> {
        let logs = list_logs(disk, &dir.logs)?.into_iter();
        let logs = logs.filter(|log| Some(log.zxid) > exempt_upto);
        let mut logs = Vec::from_iter(logs.map(|log| (log.path, log.len)));
        let open_log = logs.pop();
        let mut snapshots = list_snapshots(disk, &dir.snapshots)?;
        let newest_snapshot = snapshots.iter().find(|it| !it.temporary).map(|it| it.len);
        snapshots.retain(|file| Some(file.zxid) > exempt_upto);
        let mut entries = disk.list(&dir.snapshots).at("list", &dir.snapshots)?;
        entries.retain(|it| it.name.starts_with(TEMPORARY_PREFIX));
        let with_path = |it: &DirEntry| (dir.snapshots.join(&it.name), it.len);
        Ok(Self {
            closed_logs: allocated_bytes(disk, &logs),
            snapshots: (snapshots.len(), snapshots.iter().map(|it| it.len).sum()),
            newest_snapshot,
            open_log,
            unfinished: entries.iter().map(with_path).collect(),
        })
    }
}

/// The space that files take now. Their lengths stand in if the disk can't tell.
fn allocated_bytes(disk: &dyn Disk, files: &[(PathBuf, u64)]) -> u64 {
    let bytes = |(path, len): &(PathBuf, u64)| disk.allocated_bytes(path).unwrap_or(*len);
    files.iter().map(bytes).sum()
}

impl Volumes {
    /// Measures the free space and the growing files. A file system of unknown size counts as unlimited.
    #[must_use]
    pub fn measure(disk: &dyn Disk, dir: &DataDir, files: &FileSizes, plan: SnapshotPlan) -> Self {
        let [(snapshot_device, snapshot_free), (log_device, log_free)] =
            [&dir.snapshots, &dir.logs].map(|dir| {
                let space = disk.space(dir).ok().flatten();
                space.map_or((None, u64::MAX), |it| (Some(it.device), it.free))
            });
        let logs = files.closed_logs + allocated_bytes(disk, files.open_log.as_slice());
        let mut snapshots = snapshot_volume(disk, files, snapshot_free, plan);
        if snapshot_device != log_device {
            let logs = Volume {
                free: log_free,
                logs,
                ..Volume::default()
            };
            return Self { snapshots, logs };
        }
        // Directories on one file system can have separate quotas.
        snapshots.free -= snapshot_free.saturating_sub(log_free);
        snapshots.logs = logs;
        Self {
            snapshots,
            logs: snapshots,
        }
    }

    /// Whether `condition` holds for either file system.
    pub fn any(&self, condition: impl Fn(&Volume) -> bool) -> bool {
        condition(&self.snapshots) || condition(&self.logs)
    }
}

fn snapshot_volume(disk: &dyn Disk, files: &FileSizes, free: u64, plan: SnapshotPlan) -> Volume {
    let next_snapshot = match files.newest_snapshot {
        // The newest file shows how well the data can be compressed. It may have grown since then.
        Some(len) if plan.compression != Compression::Plain => plan.bytes.min(len + len / 4),
        Some(_) | None => plan.bytes,
    };
    let (count, snapshots) = files.snapshots;
    Volume {
        free: free.saturating_add(next_snapshot.min(allocated_bytes(disk, &files.unfinished))),
        logs: 0,
        snapshots,
        next_snapshot,
        missing_snapshots: plan.retain.saturating_sub(count) as u64,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A volume with three snapshots.
    const fn volume(free: u64, logs: u64, snapshot: u64) -> Volume {
        Volume {
            free,
            logs,
            snapshots: 3 * snapshot,
            next_snapshot: snapshot,
            missing_snapshots: 0,
        }
    }

    #[test]
    fn little_free_space_is_enough_for_small_files() {
        assert!(!volume(5 << 20, 100_000, 10_000).is_low());
    }

    #[test]
    fn snapshots_that_will_not_fit_are_a_shortage_from_the_beginning() {
        let volume = Volume {
            missing_snapshots: 97,
            ..volume(50_000, 0, 1000)
        };
        assert!(volume.shortage() > 0 && !volume.is_critical());
    }

    #[test]
    fn a_snapshot_must_leave_space_for_the_log() {
        assert_eq!(
            [899, 900].map(|free| volume(free, 0, 800).fits_snapshot()),
            [false, true]
        );
    }

    proptest! {
        #[test]
        fn the_alert_comes_first_then_fewer_files_and_a_failed_snapshot_last(
            free in 0_u64..1 << 34, logs in 0_u64..1 << 36, snapshot in 8_u64..1 << 33,
        ) {
            let it = volume(free, logs, snapshot);
            prop_assert!(it.fits_snapshot() || it.is_critical());
            prop_assert!(!it.is_critical() || it.shortage() >= it.reserve());
        }

        #[test]
        fn the_advised_space_is_not_short(bytes in 1000_u64..1 << 36) {
            let plan = SnapshotPlan { bytes, compression: Compression::Plain, retain: 3 };
            prop_assert!(!volume(plan.advised_snapshot_space() - 3 * bytes, 0, bytes).is_low());
        }
    }
}
