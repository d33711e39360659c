//! The thread that reads all files regularly ([`roo_store::scrub`]), and repairs damaged ones.
//!
//! The state in memory is still right when a file is damaged, so a repair needs no other server: it
//! rolls the log, writes a snapshot, and moves the file aside.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use roo_base::java_text::file_timestamp;
use roo_base::limits;
use roo_config::scrub::ScrubSettings;
use roo_history::snapshot::verify_snapshot;
use roo_node::cleanup::log_replaced_files;
use roo_proto::ids::Zxid;
use roo_replica::Role;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::SnapshotFile;
use roo_store::replaced_files::{Reason, ReplacedFiles};
use roo_store::scrub::{self, Baseline, UncachedDisk};
use roo_store::store::Store;
use roo_telemetry::counters::Counters;
use thiserror::Error;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::shared::storage_context::StorageContext;
use crate::storage::snapshot_thread::SnapshotInput;
use crate::storage::storage_thread::Storage;

/// The delay before the first scrub after the server's start, and before retrying an interrupted
/// one.
const FIRST_SCRUB_AFTER: Duration = Duration::from_secs(60);

/// The delay before retrying a scrub that couldn't read or repair the files.
const SCRUB_RETRY_AFTER: Duration = Duration::from_secs(600);

/// How long a repair waits until the end of the log is committed.
const SCRUB_COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a pass has ended early.
#[derive(Debug, Error)]
pub(crate) enum ScrubAbort {
    #[error("the server is stopping or recovering, or a leader has changed its history")]
    Interrupted,
    #[error("the repair needs a snapshot, but {0}")]
    NoSnapshot(&'static str),
    #[error("{}", .0.problem())]
    Store(#[from] StoreError),
}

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
        // The damage that was reported but isn't repaired yet, so that retries don't report it
        // again.
        let mut unrepaired = None;
        while self.shared.scrub.await_pass(wait).is_continue() {
            wait = match self.pass(&mut unrepaired) {
                Ok(()) => {
                    unrepaired = None;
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

    fn pass(&self, unrepaired: &mut Option<String>) -> Result<(), ScrubAbort> {
        let baseline = self.storage.with_store(|store| store.baseline());
        let baseline = baseline.ok_or(ScrubAbort::Interrupted)?;
        self.repair_small_files(unrepaired)?;
        let disk = self.paced_disk();
        let damage = scrub::check(&disk, &self.shared.dir, &baseline, &verify_snapshot);
        // Check whether the server is stopping: that makes reads fail, which can look like damage.
        pause(&self.shared, Duration::ZERO)?;
        let damage = self.if_current(&baseline, |_| damage)?;
        if damage.is_empty() {
            return Ok(());
        }
        let rolled_at = self.if_current(&baseline, |store| {
            let problems: Vec<String> = damage.iter().map(StoreError::problem).collect();
            self.report(store, &problems, unrepaired);
            store.roll().map(|()| store.last())
        })?;
        let snapshot = self.snapshot_after(rolled_at)?;
        // Read the new snapshot back, because this disk has just damaged a file.
        let verified = verify_snapshot(disk.as_ref(), &snapshot);
        pause(&self.shared, Duration::ZERO)?;
        let (disk, dir) = (self.shared.disk.as_ref(), &self.shared.dir);
        let replaced = self.if_current(&baseline, |store| {
            verified?;
            let date = file_timestamp(self.shared.clock.wall());
            let mut replaced = ReplacedFiles::new(disk, dir, Reason::Damaged, &date)?;
            store.move_damaged(&damage, &snapshot, &mut replaced)?;
            Ok(replaced)
        })?;
        log_replaced_files(&replaced, disk, "the damaged files were moved to");
        let path = snapshot.path.display();
        tracing::info!(%path, "the damage is repaired: a new snapshot has all data");
        Ok(())
    }

    /// Runs `work` on the store, unless the history has been truncated or replaced since
    /// `baseline`.
    fn if_current<T>(
        &self,
        baseline: &Baseline,
        work: impl FnOnce(&mut Store) -> Result<T, StoreError>,
    ) -> Result<T, ScrubAbort> {
        self.storage
            .with_store(|store| match store.is_current(baseline) {
                true => Ok(work(store)?),
                false => Err(ScrubAbort::Interrupted),
            })
    }

    /// Checks and rewrites the metadata files, such as `roo.meta` and `roo.state`.
    fn repair_small_files(&self, unrepaired: &mut Option<String>) -> Result<(), StoreError> {
        let mut problems = Vec::new();
        self.storage.with_store(|store| {
            let repaired = store.repair_small_files(&mut problems);
            if !problems.is_empty() {
                self.report(store, &problems, unrepaired);
                if repaired.is_ok() {
                    *unrepaired = None;
                    tracing::info!("the damage is repaired: the files were written again");
                }
            }
            repaired
        })
    }

    /// Logs and records damage, unless an earlier pass has reported the same damage.
    fn report(&self, store: &mut Store, problems: &[String], unrepaired: &mut Option<String>) {
        let finding = problems.join("; ");
        if unrepaired.as_ref() == Some(&finding) {
            return;
        }
        tracing::error!(
            "{finding}. The data in memory is intact, and the server repairs its files from that"
        );
        if let Err(error) = store.add_finding(&finding, self.shared.clock.wall()) {
            tracing::warn!(%error, "cannot record the damage");
        }
        *unrepaired = Some(finding);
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

    /// Writes a snapshot that contains everything up to `zxid`.
    fn snapshot_after(&self, zxid: Zxid) -> Result<SnapshotFile, ScrubAbort> {
        let shared = &self.shared;
        let began = Instant::now();
        // Without a leader, the state may contain records that aren't committed.
        let has_leader = || {
            !matches!(
                shared.ensemble.role.lock().0,
                Role::Looking | Role::ReadOnly
            )
        };
        while !(has_leader() && shared.state.read().last_zxid() >= zxid) {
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
