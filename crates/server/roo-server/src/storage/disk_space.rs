//! Warns before a disk is full.

use std::path::{Path, PathBuf};

use roo_proto::ids::Time;
use roo_store::data_dir::DataDir;
use roo_store::disk::{Disk, Space};

/// How often the server checks how full its disks are, in ms.
const DISK_SPACE_INTERVAL_MS: u64 = 60_000;

/// The percentages of free disk space below which the server warns, largest first.
const WARNING_THRESHOLDS_PERCENT: [u64; 2] = [20, 10];

/// How often a warning is repeated while the space is low.
const DAY_MS: u64 = 24 * 3_600_000;

/// Checks regularly how full the disks of the data directory are.
#[derive(Debug, Default)]
pub struct DiskSpaceWarning {
    last_checked: Option<Time>,
    /// The last warning for each directory that is low on space: (directory, threshold in percent,
    /// time).
    last_warnings: Vec<(PathBuf, u64, Time)>,
}

impl DiskSpaceWarning {
    /// Warns if there is little space left. May be called often: it only checks once per interval.
    pub fn check(&mut self, disk: &dyn Disk, dir: &DataDir, now: Time) {
        let is_recent = |at: Time| now.millis_since(at) < DISK_SPACE_INTERVAL_MS;
        if self.last_checked.is_some_and(is_recent) {
            return;
        }
        self.last_checked = Some(now);
        let mut seen = None;
        for dir in [&dir.snapshots, &dir.logs] {
            let Ok(Some(space)) = disk.space(dir) else {
                continue;
            };
            // Both directories are usually on the same disk.
            if seen.replace(space) != Some(space)
                && let Some(limit) = self.due_warning(dir, space, now)
            {
                warn(dir, space, limit);
            }
        }
    }

    /// The threshold in percent to warn about, if a warning is due.
    fn due_warning(&mut self, dir: &Path, space: Space, now: Time) -> Option<u64> {
        let free = space.percent_free();
        let index = self.last_warnings.iter().position(|(path, ..)| path == dir);
        let reached = WARNING_THRESHOLDS_PERCENT
            .into_iter()
            .rfind(|at| free < *at);
        let Some(reached) = reached else {
            if let Some(index) = index {
                self.last_warnings.swap_remove(index);
            }
            return None;
        };
        let Some((_, limit, at)) = index.and_then(|index| self.last_warnings.get_mut(index)) else {
            self.last_warnings.push((dir.to_owned(), reached, now));
            return Some(reached);
        };
        let is_due = reached < *limit || now.millis_since(*at) >= DAY_MS;
        if is_due {
            (*limit, *at) = (reached, now);
        }
        is_due.then_some(reached)
    }
}

fn warn(dir: &Path, space: Space, limit: u64) {
    tracing::warn!(
        free_mb = space.free >> 20,
        total_mb = space.total >> 20,
        "less than {limit} % of the disk of {} is free: when it's full, this server stops. Remove \
         other files, or enlarge the disk",
        dir.display()
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_warned_about_once_a_day() {
        let mut warning = DiskSpaceWarning::default();
        let dir = Path::new("/data");
        let minute = DISK_SPACE_INTERVAL_MS;
        let free = [50, 19, 15, 9, 8, 15, 25, 19];
        let mut now = Time(0);
        let due = free.map(|free| {
            now = Time(now.0 + minute);
            warning.due_warning(
                dir,
                Space {
                    free,
                    total: 100,
                    device: 0,
                },
                now,
            )
        });
        // Between the limits, the server doesn't warn again, because the space may go up and down.
        let expected = [None, Some(20), None, Some(10), None, None, None, Some(20)];
        assert_eq!(due, expected);
        let tomorrow = Time(now.0 + DAY_MS);
        let low = Space {
            free: 19,
            total: 100,
            device: 0,
        };
        assert_eq!(warning.due_warning(dir, low, tomorrow), Some(20));
    }
}
