//! Executes *storage jobs*: the changes to files that the replica (the server's state machine,
//! which does no I/O) requests, such as appending records to the log. They run in the order of the
//! requests.
//!
//! Consecutive records are written together and share a sync. Jobs that need their own sync wait
//! until all earlier records are durable. [`StorageWorker::run`] returns each such slow [`Step`]
//! instead of executing it, so that the caller can choose the thread, or the simulated time, for
//! it.

mod file_effects;
mod replacement;

use std::collections::VecDeque;
use std::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{Time, WallTime, Zxid};
use roo_proto::jute::Reader;
use roo_proto::knob::Knob;
use roo_proto::lineage::{Ancestry, Lineage};
use roo_proto::recovery::WitnessedZxids;
use roo_proto::txn::TxnHeader;
use roo_replica::durable_log::DurableLog;
use roo_store::data_dir::DataDir;
use roo_store::disk::Disk;
use roo_store::error::StoreError;
use roo_store::file_name::SnapshotFile;
use roo_store::snapshot_file::Trailer;
use roo_store::store::Store;
use roo_zab::effect::FileEffect;
use roo_zab::epoch::EpochKind;
use roo_zab::message::LinkId;
use thiserror::Error;

use crate::cluster_id::ClusterIdTracker;
use crate::config::PersistenceConfig;
pub use crate::error::{BoxedError, FatalError};

/// A change to the server's files. `S` is the [`Host::SnapshotSource`].
#[derive(Debug)]
pub enum Job<S> {
    /// Append records to the log.
    Append {
        batch: roo_zab::Batch,
        /// When the job was created, for the caller's metrics.
        queued: Time,
    },
    /// Start a new log file with the next record.
    Roll,
    /// Truncate the log, or change a small file.
    File(FileEffect),
    /// Replace all data with the leader's snapshot at `zxid`, which arrives on `link`.
    Install { link: LinkId, zxid: Zxid, source: S },
    /// Make everything durable, because the server stops.
    Stop,
}

impl<S> Job<S> {
    /// The records that this job appends, if any.
    #[must_use]
    pub const fn batch(&self) -> Option<&roo_zab::Batch> {
        if let Self::Append { batch, .. } = self {
            Some(batch)
        } else {
            None
        }
    }

    /// Whether this job needs no sync of its own.
    #[must_use]
    pub const fn can_share_sync(&self) -> bool {
        matches!(
            self,
            Self::Append { .. }
                | Self::File(
                    FileEffect::RecordProgress { .. }
                        | FileEffect::StageLineage(_)
                        | FileEffect::ExpectSnapshot { .. }
                )
        )
    }
}

/// Records that share a sync.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncGroup {
    /// The zxid of the last record.
    pub last: Zxid,
    pub records: usize,
    /// The total size of the records.
    pub bytes: usize,
    /// When the leader proposed the newest batch among them, by its own clock.
    pub time: WallTime,
}

/// What the caller must do before it calls [`StorageWorker::run`] again.
#[must_use]
pub enum Step<S> {
    /// Nothing: no jobs are left.
    Idle,
    /// Call [`StorageWorker::sync`].
    Sync(SyncGroup),
    /// Pass this job to [`StorageWorker::execute`].
    Execute(Job<S>),
}

/// The result of a job, on which the caller must act.
#[derive(Debug)]
pub enum Completion {
    /// An event for the replica.
    Event(roo_zab::Event),
    /// This ensemble is durably recorded as the active one.
    Activated(Arc<Ensemble>),
    /// [`Job::Stop`] is done.
    Stopped,
}

/// Why a snapshot from the leader wasn't received.
#[derive(Debug, Error)]
pub enum ReceiveError {
    /// The leader or the link to it has failed, so the transfer can be repeated.
    #[error("{0}")]
    Peer(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A change of the ensemble that must be recorded.
#[derive(Clone, Copy, Debug)]
pub enum EnsembleChange<'a> {
    /// A leader has proposed this ensemble.
    Propose(&'a Ensemble),
    /// The proposed ensemble will never become active.
    Withdraw,
    /// This ensemble is active from now on.
    Activate(&'a Ensemble),
}

/// What the worker needs from the process around it: the real server, or the simulator.
pub trait Host {
    /// Where the bytes of a leader's snapshot come from.
    type SnapshotSource;

    fn now(&self) -> WallTime;

    /// Updates the [`DurableLog`], which decides when a new snapshot may get its final name.
    fn update_durable_log(&mut self, change: impl FnOnce(&mut DurableLog));

    /// Runs `work` while the server publishes no snapshot of its own.
    fn without_snapshots<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T;

    /// Removes the old snapshots and logs that the next periodic purge would remove.
    fn purge(&mut self);

    /// Durably records a change in the dynamic configuration beside `zoo.cfg`.
    ///
    /// # Errors
    /// If it can't be written.
    fn write_dynamic_config(&mut self, change: EnsembleChange<'_>) -> Result<(), BoxedError>;

    /// Passes the leader's snapshot at `zxid` to `write`, and returns the trailer that must end its file.
    ///
    /// # Errors
    /// If the snapshot is incomplete or damaged, or the disk fails.
    fn receive_snapshot(
        &mut self,
        source: Self::SnapshotSource,
        zxid: Zxid,
        write: impl FnMut(&[u8]) -> Result<(), StoreError>,
    ) -> Result<Trailer, ReceiveError>;

    /// Whether the tree in memory is that of a new server.
    fn is_state_untouched(&self) -> bool;

    /// Frees the tree in memory, before another one is loaded.
    fn drop_state(&mut self);

    /// Replaces the tree in memory with the content of a snapshot.
    ///
    /// # Errors
    /// If the file is damaged or can't be read.
    fn load_state(&mut self, file: &SnapshotFile) -> Result<(), StoreError>;
}

/// While a learner catches up, a batch may exceed `max_batch_records` until it has this many bytes.
/// The learner acknowledges nothing before it has caught up, so more syncs would only delay it, and
/// a new leader may be waiting for it.
const CATCH_UP_BATCH_BYTES: Knob = Knob::new("records per sync", 16 << 20, 1000);

/// Owns the files of a running server. After any error, the server must end.
pub struct StorageWorker {
    disk: Arc<dyn Disk>,
    dir: DataDir,
    config: PersistenceConfig,
    cluster_id: Arc<ClusterIdTracker>,
    store: Store,
    /// The result of [`PersistenceConfig::keeps_log`]. If false, records count as durable without being written.
    keeps_log: bool,
    /// The records that were appended, and aren't durable yet.
    unsynced: SyncGroup,
    /// The commit mark, and the zxids that other voters have acknowledged. They are written once
    /// `unsynced` is durable ([invariant](roo_store::invariants) *Commit mark*).
    progress: Option<(Zxid, WitnessedZxids)>,
    /// The content of the last [`FileEffect::ExpectSnapshot`].
    expected_snapshot: (Lineage, Ancestry),
}

impl StorageWorker {
    pub(crate) fn new(
        disk: &Arc<dyn Disk>,
        dir: &DataDir,
        config: &PersistenceConfig,
        cluster_id: &Arc<ClusterIdTracker>,
        store: Store,
    ) -> Self {
        Self {
            disk: Arc::clone(disk),
            dir: dir.without_locks(),
            config: config.clone(),
            cluster_id: Arc::clone(cluster_id),
            store,
            keeps_log: config.keeps_log(),
            unsynced: SyncGroup::default(),
            progress: None,
            expected_snapshot: Default::default(),
        }
    }

    /// The store, for its status and for repairs. Change it only while all records are durable.
    pub const fn store(&mut self) -> &mut Store {
        &mut self.store
    }

    /// See [`PersistenceConfig::keeps_log`].
    #[must_use]
    pub const fn keeps_log(&self) -> bool {
        self.keeps_log
    }

    /// Runs queued jobs up to the next step that waits for the disk, and returns that step.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn run<H: Host>(
        &mut self,
        jobs: &mut VecDeque<Job<H::SnapshotSource>>,
        host: &mut H,
    ) -> Result<Step<H::SnapshotSource>, FatalError> {
        let joins_batch = |job: &mut Job<_>| job.can_share_sync() || matches!(job, Job::Roll);
        while self.has_room_in_batch()
            && let Some(job) = jobs.pop_front_if(joins_batch)
        {
            if let Job::Append { ref batch, queued } = job
                && batch.count() > 1
                && self.unsynced.records + batch.count() > self.config.max_batch_records
            {
                // The batch exceeds the limit for one sync. Split it into one job per record, and
                // put those at the front of the queue.
                jobs.extend(batch.proposals().map(|it| Job::Append {
                    batch: it.into(),
                    queued,
                }));
                jobs.rotate_right(batch.count());
            } else {
                self.execute(job, host)?;
            }
        }
        if self.unsynced.records == 0 {
            self.record_progress()?;
            self.stage_ensemble_for_epoch(jobs);
            return Ok(jobs.pop_front().map_or(Step::Idle, Step::Execute));
        }
        self.store.write()?;
        Ok(Step::Sync(self.unsynced))
    }

    /// If the next jobs store a proposed ensemble and then the current epoch, merges them into one
    /// write, which saves two syncs in the first election. With `reconfigEnabled`, they stay
    /// separate ([invariant](roo_store::invariants) *Dynamic configuration first*).
    fn stage_ensemble_for_epoch<S>(&self, jobs: &mut VecDeque<Job<S>>) {
        let mut writes = jobs
            .iter()
            .skip(1)
            .filter(|it| !matches!(it, Job::File(FileEffect::StageLineage(_))));
        if let Some(Job::File(FileEffect::PersistNextEnsemble { ensemble })) = jobs.front()
            && let Some(Job::File(FileEffect::PersistEpoch { which, .. })) = writes.next()
            && *which == EpochKind::Current
            && self
                .config
                .member
                .as_ref()
                .is_some_and(|it| !it.reconfig_enabled)
        {
            let proposed = Some(Ensemble::clone(ensemble));
            self.store
                .meta()
                .change(|it| it.cluster.ensembles.proposed = proposed);
            jobs.pop_front();
        }
    }

    fn has_room_in_batch(&self) -> bool {
        self.unsynced.records < self.config.max_batch_records
            || (self.is_catching_up() && self.unsynced.bytes < CATCH_UP_BATCH_BYTES.get())
    }

    /// See [`Store::is_catching_up`].
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.store.is_catching_up()
    }

    /// Makes the batch of a [`Step::Sync`] durable. Its records may be acknowledged afterwards.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync(&mut self, host: &mut impl Host) -> Result<(), FatalError> {
        if self.keeps_log {
            self.store.sync()?;
        }
        let batch = std::mem::take(&mut self.unsynced);
        host.update_durable_log(|log| log.on_records(batch.last));
        Ok(self.record_progress()?)
    }

    /// Executes the job of a [`Step::Execute`].
    ///
    /// # Errors
    /// If the disk fails, or the job shows that this server can't stay in its ensemble.
    #[inline]
    pub fn execute<H: Host>(
        &mut self,
        job: Job<H::SnapshotSource>,
        host: &mut H,
    ) -> Result<Option<Completion>, FatalError> {
        match job {
            Job::Append { batch, .. } => {
                if self.keeps_log {
                    batch
                        .records()
                        .for_each(|(zxid, record)| self.store.append(zxid, record));
                }
                if let Some((_, record)) = batch.records().next()
                    && let Ok(header) = TxnHeader::decode(&mut Reader::new(record))
                {
                    self.unsynced.time = WallTime(header.time);
                }
                self.unsynced.last = batch.last();
                self.unsynced.records += batch.count();
                self.unsynced.bytes += batch.bytes();
                Ok(None)
            }
            Job::Roll => Ok(self.store.roll().map(|()| None)?),
            Job::File(effect) => self.change_files(effect, host),
            Job::Install { link, zxid, source } => Ok(Some(Completion::Event(
                self.install(link, zxid, source, host)?,
            ))),
            Job::Stop => Ok(self.store.close().map(|()| Some(Completion::Stopped))?),
        }
    }

    fn record_progress(&mut self) -> Result<(), StoreError> {
        match self.progress.take() {
            Some((commit_mark, witnessed)) => self.store.record_progress(commit_mark, witnessed),
            None => Ok(()),
        }
    }
}
