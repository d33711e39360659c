//! The thread that regularly checks and repairs all files, with the steps of [`roo_persistence::scrub`].

use std::io;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use roo_base::limits;
use roo_config::scrub::ScrubSettings;
use roo_history::snapshot::verify_snapshot;
use roo_persistence::cleanup::clean_up_after;
use roo_persistence::scrub::{Repair, ScrubAbort, Scrubber};
use roo_replica::Role;
use roo_store::disk::Disk;
use roo_store::file_name::SnapshotFile;
use roo_store::repair::scrub::{OldFiles, UncachedDisk};
use roo_telemetry::counters::Counters;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::shared::storage_context::StorageContext;
use crate::storage::purge::Purge;
use crate::storage::snapshot_thread::SnapshotInput;
use crate::storage::storage_thread::Storage;

/// The delay before the first scrub after the server's start, and before retrying an interrupted
/// one.
const FIRST_SCRUB_AFTER: Duration = Duration::from_secs(60);

/// The delay before retrying a scrub that couldn't read or repair the files.
const SCRUB_RETRY_AFTER: Duration = Duration::from_secs(600);

/// How long a repair waits until the end of the log is committed.
const SCRUB_COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The thread that checks all files in regular passes, and repairs damaged ones.
pub(crate) struct ScrubThread {
    pub shared: Arc<StorageContext>,
    pub storage: Arc<Storage>,
    pub snapshots: SyncSender<SnapshotInput>,
    pub settings: ScrubSettings,
}

impl ScrubThread {
    /// Runs until `ScrubState::stop`.
    pub(crate) fn run(self) {
        let interval = self.settings.interval;
        let interval_capped_at = |limit: Duration| match interval {
            Duration::ZERO => Duration::MAX,
            interval => interval.min(limit),
        };
        let mut wait = interval_capped_at(FIRST_SCRUB_AFTER);
        let mut scrubber = Scrubber::default();
        while let Some(is_requested) = self.shared.scrub.await_pass(wait).continue_value() {
            if is_requested {
                scrubber.old_files = OldFiles::All;
            }
            wait = match self.pass(&mut scrubber) {
                Ok(()) => {
                    *self.shared.scrub.last_pass.lock() = Some(self.shared.clock.wall());
                    interval_capped_at(Duration::MAX)
                }
                Err(ScrubAbort::Interrupted) => interval_capped_at(FIRST_SCRUB_AFTER),
                Err(error) => {
                    tracing::error!(%error, "cannot check and repair the files; the server will retry");
                    interval_capped_at(SCRUB_RETRY_AFTER)
                }
            };
        }
    }

    fn pass(&self, scrubber: &mut Scrubber) -> Result<(), ScrubAbort> {
        let (shared, storage) = (&self.shared, &self.storage);
        let pass = storage.with_store(|store| scrubber.begin(store, shared.clock.wall()))?;
        let paced = self.paced_disk();
        let pass = pass.check(&paced, &shared.dir, &verify_snapshot);
        // Check whether the server is stopping: that makes reads fail, which can look like damage.
        pause(shared, Duration::ZERO)?;
        let repair =
            storage.with_store(|store| scrubber.begin_repair(pass, store, shared.clock.wall()))?;
        let Some(repair) = repair else {
            return Ok(());
        };
        let snapshot = self.snapshot_for(&repair)?;
        let repair = repair.verify(paced.as_ref(), snapshot.clone(), &verify_snapshot);
        pause(shared, Duration::ZERO)?;
        let disk = shared.disk.as_ref();
        let purge = Purge::of(&shared.config.lock()).map(|it| it.policy);
        let mut replaced = storage.with_store(|store| {
            repair.finish(
                scrubber,
                store,
                disk,
                &shared.dir,
                purge,
                shared.clock.wall(),
            )
        })?;
        clean_up_after(&mut replaced, disk, "the damaged files were moved to");
        let path = snapshot.path.display();
        tracing::info!(%path, "the damage is repaired: a new snapshot has all data");
        Ok(())
    }

    /// A view of the disk that bypasses the page cache, and limits reads to the configured rate.
    fn paced_disk(&self) -> Arc<dyn Disk> {
        let (shared, rate) = (Arc::clone(&self.shared), self.settings.bytes_per_second);
        let on_read = move |bytes: usize| {
            Counters::add(&shared.stats.counters.scrubbed_bytes, bytes);
            let nanos = (bytes as u64).saturating_mul(1_000_000_000) / rate;
            let paused = pause(&shared, Duration::from_nanos(nanos));
            paused.map_err(io::Error::other)
        };
        Arc::new(UncachedDisk::new(Arc::clone(&self.shared.disk), on_read))
    }

    /// Writes a snapshot that can replace the damaged files.
    fn snapshot_for(&self, repair: &Repair) -> Result<SnapshotFile, ScrubAbort> {
        let shared = &self.shared;
        let began = Instant::now();
        let has_leader = || {
            !matches!(
                shared.ensemble.role.lock().0,
                Role::Looking | Role::ReadOnly
            )
        };
        let applied = || shared.state.read().last_zxid();
        while !repair.can_take_snapshot(has_leader(), applied()) {
            if began.elapsed() > SCRUB_COMMIT_TIMEOUT {
                return Err(ScrubAbort::NoSnapshot("the end of the log isn't committed"));
            }
            pause(shared, limits::SNAPSHOT_POLL)?;
        }
        let (sender, mut file) = oneshot::channel();
        // If the queue is full, this drops `sender`, and the loop below sees a closed channel.
        let _ = self.snapshots.try_send(SnapshotInput::TakeFor(sender));
        loop {
            pause(shared, limits::SNAPSHOT_POLL)?;
            match file.try_recv() {
                Ok(file) => return Ok(file),
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Closed) => {
                    return Err(ScrubAbort::NoSnapshot("none was written"));
                }
            }
        }
    }
}

/// Sleeps for `time`. Fails with `Interrupted` if the server is stopping.
fn pause(shared: &StorageContext, time: Duration) -> Result<(), ScrubAbort> {
    let is_running = shared.scrub.pause(time).is_continue();
    is_running.then_some(()).ok_or(ScrubAbort::Interrupted)
}
