//! Purges (removes old snapshots and logs) at the configured interval. In between, it watches the
//! free disk space, and removes files early or slows down the log so that the disks don't fill up
//! (ADR 0065). It runs on the snapshot thread, also in the pauses of a snapshot.
//!
//! A *replaced history* is the snapshots and logs that the server moved aside when it took over its
//! leader's data.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use roo_base::fatal::restart_process;
use roo_base::limits;
use roo_history::snapshot::verify_snapshot;
use roo_persistence::cleanup::{
    log_limits, log_rate_limit, make_room, purge_replaced, purge_retained,
};
use roo_proto::ids::Zxid;
use roo_replica::event::Event;
use roo_store::data_dir::has_disk_space;
use roo_store::error::StoreError;
use roo_store::file_name::SnapshotFile;
use roo_store::purge::Exemptions;
use roo_store::repair::scrub::UncachedDisk;
use roo_store::space::{FileSizes, SnapshotPlan, Volume, Volumes};
use roo_units::size;

use super::FREE_BYTES_TO_START;
use super::dir_cache::DirCache;
use super::purge::{Purge, log_failure, report_unsaved};
use crate::shared::inbox::Input;
use crate::shared::storage_context::StorageContext;

/// The free space is checked as often as if it shrank at this rate, which no log reaches.
const FILL_BYTES_PER_MS: u64 = 2 << 20;
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How often a server with a full disk checks the free space.
const DISK_FULL_INTERVAL: Duration = Duration::from_secs(2);

/// How long the result of reading a snapshot back is reused.
const VERIFICATION_LIFETIME: Duration = Duration::from_secs(10);

/// How often the warning about a shortage is repeated.
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

/// The sizes of the files, by the zxid up to which they are exempt from purging.
type FileCache = DirCache<Option<Zxid>, FileSizes>;

pub(crate) struct Cleaner {
    shared: Arc<StorageContext>,
    /// How to remove old files; `None` keeps them.
    purge: Option<Purge>,
    /// The disk was full when the server started, so it restarts as soon as there is room.
    is_disk_full: bool,
    next_purge: Instant,
    next_check: Instant,
    next_warning: Instant,
    /// The snapshots that were read back recently: when, and whether they were intact.
    verified: Vec<(SnapshotFile, Instant, bool)>,
    files: FileCache,
}

impl Cleaner {
    pub(crate) fn new(shared: Arc<StorageContext>, is_disk_full: bool) -> Self {
        let (now, purge) = (Instant::now(), Purge::of(&shared.config.lock()));
        Self {
            shared,
            purge,
            is_disk_full,
            next_purge: now,
            next_check: now,
            next_warning: now,
            verified: Vec::new(),
            files: DirCache::new(),
        }
    }

    /// Does the work that is due, and returns the time until the next call.
    pub(super) fn poll(&mut self) -> Duration {
        let now = Instant::now();
        if now >= self.next_check {
            self.check_space();
        }
        let mut next = self.next_check;
        if let Some(purge) = &self.purge {
            if now >= self.next_purge {
                self.next_purge = now + purge.interval;
                purge.run(&self.shared);
            }
            next = next.min(self.next_purge);
        }
        next.saturating_duration_since(now)
    }

    /// Slows the log down to what its disk can take during a snapshot, or lifts that limit.
    pub(super) fn limit_log_rate(&self, is_limited: bool) {
        let volumes = self
            .shared
            .volumes
            .lock()
            .filter(|_| is_limited && self.purge.is_some());
        let limit = volumes.as_ref().map_or(0, log_rate_limit);
        self.shared.log_rate_limit.store(limit, Ordering::Relaxed);
    }

    /// Frees space if it's short, and tells the other threads what is left. `None` if the disk fails.
    pub(super) fn check_space(&mut self) -> Option<Volumes> {
        self.next_check = Instant::now() + MAX_CHECK_INTERVAL;
        // Whatever needs the directory next reports that it's unreadable.
        let mut volumes =
            measure(&self.shared, &mut self.files, self.purge, self.is_disk_full).ok()?;
        let mut removed = 0;
        if volumes.any(Volume::is_low) {
            (volumes, removed) = self.free_space().inspect_err(log_failure).ok()?;
        }
        *self.shared.volumes.lock() = Some(volumes);
        let limits = log_limits(&volumes, self.purge.map(|it| it.policy));
        self.shared
            .inbox
            .push(Input::Event(Event::LogLimitsChanged(limits)));
        let interval = if self.is_disk_full {
            self.restart_if_space(removed);
            DISK_FULL_INTERVAL
        } else {
            Duration::from_millis(volumes.logs.headroom() / FILL_BYTES_PER_MS)
        };
        self.next_check = Instant::now() + interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
        Some(volumes)
    }

    /// Removes files, the least valuable first. Returns the space after that, and their number.
    fn free_space(&mut self) -> Result<(Volumes, usize), StoreError> {
        let (shared, purge, is_disk_full) =
            (&*Arc::clone(&self.shared), self.purge, self.is_disk_full);
        let (disk, dir) = (shared.disk.as_ref(), &shared.dir);
        let measure = || measure(shared, &mut DirCache::new(), purge, is_disk_full);
        let exemptions = |purge| exemptions(shared, purge);
        let mut removed = purge.map_or(Ok(0), |it| it.run_except(shared, exemptions(it)))?;
        let volumes = measure()?;
        self.warn_of_shortage(&volumes);
        if !volumes.any(Volume::is_critical) {
            return Ok((volumes, removed));
        }
        make_room(disk, dir, shared.clock.wall());
        if let Some(purge) = purge {
            let mut is_intact = |file: &SnapshotFile| self.is_intact(file);
            // Files from a replaced history may have been written by Apache ZooKeeper, so only
            // remove them if the operator has set an autopurge key.
            let replaced = if purge.policy.is_configured {
                purge_replaced(disk, dir, &mut is_intact)?
            } else {
                0
            };
            let report = purge_retained(
                disk,
                dir,
                purge.policy.retain,
                exemptions(purge),
                measure,
                is_intact,
            )?;
            let files = replaced + report.files.len();
            if files > 0 {
                tracing::warn!(
                    files,
                    "removed snapshots or logs that the server would normally keep, because the disk is almost full"
                );
            }
            report_unsaved(shared, &report);
            removed += files;
        }
        Ok((measure()?, removed))
    }

    fn warn_of_shortage(&mut self, volumes: &Volumes) {
        let (dir, now) = (&self.shared.dir, Instant::now());
        let both = [
            (&dir.logs, volumes.logs),
            (&dir.snapshots, volumes.snapshots),
        ];
        if let Some((dir, volume)) = both.iter().find(|(_, it)| it.shortage() > 0)
            && now >= self.next_warning
        {
            self.next_warning = now + WARNING_INTERVAL;
            let consequence = match self.purge {
                Some(_) => "keep fewer snapshots and logs, even if a backup still needs them",
                None => "stop when it's full, because autopurge.purgeInterval=0 keeps all files",
            };
            tracing::warn!(
                "the disk of {} needs {} more free space. Otherwise, this server will {consequence}",
                dir.display(),
                size(volume.shortage())
            );
        }
    }

    /// Whether a restart can rely on this snapshot alone.
    fn is_intact(&mut self, file: &SnapshotFile) -> bool {
        // A recovery may need the older files. A snapshot beyond the state is one that the start rejected.
        let is_recovering = self.shared.health.lock().recovering.is_some();
        if is_recovering || file.zxid > self.shared.state.read_any_time().last_zxid() {
            return false;
        }
        self.verified
            .retain(|(_, at, _)| at.elapsed() < VERIFICATION_LIFETIME);
        if let Some((.., is_intact)) = self.verified.iter().find(|(known, ..)| known == file) {
            return *is_intact;
        }
        let disk = UncachedDisk::new(Arc::clone(&self.shared.disk), |_| Ok(()));
        let result = verify_snapshot(&disk, file);
        if let Err(error) = &result {
            tracing::error!(%error, "cannot verify a snapshot, so an older one stays although the disk is almost full");
        }
        self.verified
            .push((file.clone(), Instant::now(), result.is_ok()));
        result.is_ok()
    }

    /// Restarts the server if its disk has room again. If files were just `removed`, less room is
    /// enough, because there may be nothing more to free.
    fn restart_if_space(&self, removed: usize) {
        let bytes = if removed > 0 {
            FREE_BYTES_TO_START
        } else {
            limits::FREE_BYTES_TO_RESUME
        };
        // `dataDir` may be on another disk. If that is full, the start would only end up here again.
        let (disk, dir) = (self.shared.disk.as_ref(), &self.shared.dir.snapshots);
        let fits_metadata = || matches!(has_disk_space(disk, dir, FREE_BYTES_TO_START), Ok(true));
        if can_write(&self.shared, bytes) && fits_metadata() {
            restart_process("disk space is available again");
        }
    }
}

/// The files that an early purge keeps.
fn exemptions(shared: &StorageContext, purge: Purge) -> Exemptions {
    let usual = purge.exemptions(shared);
    // With an autopurge key, Apache ZooKeeper would have removed its old files, too.
    let upto = usual.upto.filter(|_| !purge.policy.is_configured);
    // A learner that is behind can get a snapshot instead.
    Exemptions {
        upto,
        unsent_after: None,
        ..usual
    }
}

pub(super) fn measure(
    shared: &StorageContext,
    files: &mut FileCache,
    purge: Option<Purge>,
    is_disk_full: bool,
) -> Result<Volumes, StoreError> {
    let bytes = shared.state.read_any_time().snapshot_bytes();
    let plan = SnapshotPlan {
        bytes,
        compression: shared.config.lock().snapshot_compression,
        retain: purge.map_or(0, |it| it.policy.retain),
    };
    let (disk, dir) = (shared.disk.as_ref(), &shared.dir);
    let exempt_upto = purge.and_then(|it| exemptions(shared, it).upto);
    let list = || FileSizes::list(disk, dir, exempt_upto);
    let files = files.get((disk, dir), (exempt_upto, Instant::now()), list)?;
    let mut volumes = Volumes::measure(disk, dir, &files, plan);
    // The reported free space ignores disk quotas, so test with a write.
    if is_disk_full && !can_write(shared, FREE_BYTES_TO_START) {
        volumes.logs.free = 0;
    }
    Ok(volumes)
}

fn can_write(shared: &StorageContext, bytes: u64) -> bool {
    matches!(
        has_disk_space(shared.disk.as_ref(), &shared.dir.logs, bytes),
        Ok(true)
    )
}
