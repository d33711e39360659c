//! The thread that owns the log. It takes all waiting records, writes them together, syncs once,
//! and reports how far the log is durable. It delays a sync to fill a batch only if the operator
//! has configured that ([`GroupCommit`]). On a slow disk that can overlap syncs, helper threads run
//! them while this thread writes the next batch. While the thread is idle, [`Storage`] lets a
//! caller write a few records itself.

mod sync_threads;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use roo_base::buffer_pool::ShrinkTimer;
use roo_base::fatal::{fatal, fatal_data_error};
use roo_base::limits;
use roo_base::queue::BatchQueue;
use roo_config::GroupCommit;
use roo_proto::ids::{Time, Zxid};
use roo_proto::recovery::{Cause, Recovering, WitnessedZxids};
use roo_replica::event::Event;
use roo_store::epoch_file::EpochFile;
use roo_store::error::StoreError;
use roo_store::store::Store;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::histogram::ValueBatcher;
use roo_telemetry::stats::in_ms;
use roo_zab::effect::FileEffect;
use roo_zab::event::EpochKind;
use roo_zab::message::LinkId;

use crate::shared::inbox::Input;
use crate::shared::storage_context::StorageContext;
use crate::storage::ensemble_files::DynamicFiles;
use crate::storage::history_replacement::{HistoryReplacement, SlicePart};
use crate::storage::overlap::{Overlap, RecentMedian};

use self::sync_threads::SyncThreads;

/// The maximum number of records that the replica thread writes and syncs itself while the storage
/// thread is idle.
const MAX_INLINE_RECORDS: usize = 16;

/// The upper bound for [`Storage::max_delay`], the time that proposals wait for more writes to
/// share their sync.
const GROUP_COMMIT_WAIT: Duration = Duration::from_millis(10);

/// Proposals don't wait if a sync is quicker than this.
const GROUP_COMMIT_MIN_SYNC: Duration = Duration::from_micros(500);

/// Work for the storage thread.
#[derive(Debug)]
pub enum StorageInput {
    /// Append a record.
    Append {
        zxid: Zxid,
        record: Bytes,
        /// When the record was queued.
        queued: Time,
    },
    /// Start a new log file with the next record.
    Roll,
    /// Another change to the server's files.
    File(FileEffect),
    /// Replace all data with the leader's snapshot.
    Install {
        /// The link on which the snapshot arrives.
        link: LinkId,
        /// The zxid of the snapshot.
        zxid: Zxid,
        slices: Option<Receiver<SlicePart>>,
    },
    /// Sync the remaining records and stop.
    Stop,
}

/// Writes the log: on the storage thread, or on the caller's thread while the storage thread is
/// idle and the disk is fast. Waking another thread and being woken by it takes some 50 us, half as
/// long as a sync on a fast disk. With one client, this reduced the time of a write from 240 us to
/// 190 us.
pub struct Storage {
    queue: BatchQueue<StorageInput>,
    /// Number of inputs that the thread hasn't finished, and of overlapping syncs in progress.
    pending_jobs: AtomicUsize,
    /// Bytes of records that aren't durable yet.
    pub unwritten_bytes: Arc<AtomicUsize>,
    /// Whether the last sync was fast.
    is_quick: AtomicBool,
    /// Whether syncs start without a configured delay.
    has_no_flush_delay: bool,
    /// The result of [`Storage::max_delay`], in microseconds.
    max_delay_us: AtomicU64,
    /// Held for a whole batch, and taken before `syncer`. It keeps other writers out while `syncer`
    /// is temporarily unlocked so that overlapping syncs can finish.
    batch_lock: Mutex<()>,
    syncer: Mutex<LogSyncer>,
    sync_ended: Condvar,
}

impl Storage {
    /// Creates the storage. `member` is `None` for a standalone server.
    #[must_use]
    pub fn new(shared: Arc<StorageContext>, store: Store, member: Option<MemberFiles>) -> Self {
        let syncer = LogSyncer::new(shared, store, member);
        Self {
            queue: BatchQueue::default(),
            pending_jobs: AtomicUsize::new(0),
            unwritten_bytes: Arc::clone(&syncer.unwritten_bytes),
            is_quick: AtomicBool::new(true),
            has_no_flush_delay: syncer.group_commit.flush_delay.is_zero(),
            max_delay_us: AtomicU64::new(0),
            batch_lock: Mutex::new(()),
            syncer: Mutex::new(syncer),
            sync_ended: Condvar::new(),
        }
    }

    /// Whether the caller should write this batch itself. Only the thread that feeds the storage
    /// thread may ask, so that the answer stays true.
    #[must_use]
    pub fn can_write_inline(&self, batch: &[StorageInput]) -> bool {
        let is_record = |input| matches!(input, &StorageInput::Append { .. });
        self.has_no_flush_delay
            && batch.len() <= MAX_INLINE_RECORDS
            && self.is_quick.load(Ordering::Relaxed)
            && self.pending_jobs.load(Ordering::Acquire) == 0
            && batch.iter().all(is_record)
    }

    /// How long it's worth waiting for more writes to share a sync: the duration of one sync. It's
    /// zero if syncs are fast or can overlap, or if the operator has set `flushDelay`.
    #[must_use]
    pub fn max_delay(&self) -> Duration {
        Duration::from_micros(self.max_delay_us.load(Ordering::Relaxed))
    }

    fn publish_speed(&self, syncer: &LogSyncer) {
        self.is_quick.store(syncer.is_quick, Ordering::Relaxed);
        let sync_time = syncer.sync_time.get();
        let is_slow = sync_time >= GROUP_COMMIT_MIN_SYNC;
        let max_delay = if is_slow && self.has_no_flush_delay && !syncer.overlaps() {
            sync_time.min(GROUP_COMMIT_WAIT)
        } else {
            Duration::ZERO
        };
        let us = u64::try_from(max_delay.as_micros()).unwrap_or(0);
        self.max_delay_us.store(us, Ordering::Relaxed);
    }

    /// Writes and syncs a batch on the caller's thread. The storage thread must be idle.
    pub fn write_now(&self, batch: &mut Vec<StorageInput>) {
        let _batch_guard = self.batch_lock.lock();
        self.work(&mut self.syncer.lock(), batch);
    }

    /// Passes a batch to the storage thread.
    pub fn enqueue(&self, batch: &mut Vec<StorageInput>) {
        self.pending_jobs.fetch_add(batch.len(), Ordering::AcqRel);
        self.queue.push_all(batch);
    }

    /// Runs `work` on the store between two batches, when all its records are durable.
    pub fn with_store<T>(&self, work: impl FnOnce(&mut Store) -> T) -> T {
        // Count this as a job, so that the replica thread queues its batches instead of blocking on
        // the lock.
        self.pending_jobs.fetch_add(1, Ordering::AcqRel);
        let batch_guard = self.batch_lock.lock();
        let mut syncer = self.syncer.lock();
        self.await_syncs(&mut syncer);
        let LogSyncer { shared, store, .. } = &mut *syncer;
        let result = shared.sync_timer.measure(|| work(store));
        syncer.publish_health();
        drop((syncer, batch_guard));
        self.pending_jobs.fetch_sub(1, Ordering::AcqRel);
        result
    }

    /// Stops the storage thread after it has synced all records.
    pub fn stop(&self) {
        self.enqueue(&mut vec![StorageInput::Stop]);
    }

    /// Runs the storage thread until the server stops.
    pub fn run(&self) {
        std::thread::scope(|scope| self.serve(SyncThreads::new(scope)));
    }

    fn serve<'env>(&'env self, mut threads: SyncThreads<'_, 'env>) {
        let mut batch = Vec::new();
        let mut more = Vec::new();
        let mut last_sync = Instant::now();
        let mut shrink_timer = ShrinkTimer::default();
        loop {
            self.queue.take(limits::SPARE_BUFFER_LIFETIME, &mut batch);
            let batch_guard = self.batch_lock.lock();
            let mut syncer = self.syncer.lock();
            if shrink_timer.is_due(syncer.shared.clock.now()) {
                self.queue.shrink_to_fit();
                batch.shrink_to_fit();
                more.shrink_to_fit();
                syncer.store.shrink_buffers();
            }
            if batch.is_empty() {
                continue;
            }
            if self.await_overlap(&mut syncer) {
                self.queue.take(Duration::ZERO, &mut more);
                batch.append(&mut more);
            }
            while let Some(wait) = syncer.sync_delay(last_sync, &batch) {
                self.queue.take(wait, &mut more);
                if more.is_empty() {
                    break;
                }
                batch.append(&mut more);
            }
            let count = batch.len();
            let is_done = self.try_overlapping_sync(&mut threads, &mut syncer, &mut batch);
            let is_done = is_done.unwrap_or_else(|error| abort_on_log_error(&error));
            if !is_done && self.work(&mut syncer, &mut batch) {
                return;
            }
            drop((syncer, batch_guard));
            self.pending_jobs.fetch_sub(count, Ordering::AcqRel);
            last_sync = Instant::now();
        }
    }

    /// Writes and syncs a batch. Returns true if the thread must stop.
    fn work(&self, syncer: &mut MutexGuard<'_, LogSyncer>, batch: &mut Vec<StorageInput>) -> bool {
        self.await_syncs(syncer);
        let shared = Arc::clone(&syncer.shared);
        let stop = shared.sync_timer.measure(|| syncer.work(batch));
        self.publish_speed(syncer);
        stop.unwrap_or_else(|error| abort_on_log_error(&error))
    }
}

/// Ends the process, because no further record may be acknowledged after a failed write.
fn abort_on_log_error(error: &StoreError) -> ! {
    fatal(&format!(
        "cannot write the transaction log: {error}; nothing more is acknowledged; free some space \
         or replace the disk, then start again"
    ))
}

/// Writes and syncs the log.
struct LogSyncer {
    shared: Arc<StorageContext>,
    store: Store,
    /// The highest committed zxid and the zxids seen on other servers. They wait here to be stored
    /// until the records queued before them are durable.
    progress: Option<(Zxid, WitnessedZxids)>,
    /// When to sync the log.
    group_commit: GroupCommit,
    /// A sync that takes longer causes a warning.
    warning_threshold: Duration,
    /// The files that an ensemble member has besides its log.
    member: Option<MemberFiles>,
    /// Records that share the next sync.
    group: Group,
    /// The records of the overlapping syncs, the oldest first.
    syncing: VecDeque<Group>,
    /// The indexes of the sync threads that are idle.
    idle_threads: Vec<usize>,
    overlap: Overlap,
    /// How long it takes to write and sync a group.
    sync_time: RecentMedian,
    unwritten_bytes: Arc<AtomicUsize>,
    /// The last sync took no longer than [`limits::QUICK_SYNC`].
    is_quick: bool,
}

/// The files that an ensemble member has besides its log.
pub struct MemberFiles {
    /// Truncates or replaces the history.
    pub replacement: HistoryReplacement,
    /// The configuration files.
    pub dynamic: DynamicFiles,
}

impl MemberFiles {
    /// Changes the files. All earlier records are already durable.
    fn change(&self, store: &mut Store, effect: FileEffect) -> Result<(), StoreError> {
        match effect {
            FileEffect::PersistEpoch { which, epoch } => self.persist_epoch(store, which, epoch)?,
            FileEffect::BeginRecovery(recovering) => self.begin_recovery(store, recovering),
            FileEffect::RecordProgress {
                commit_mark,
                witnessed,
            } => store.record_progress(commit_mark, witnessed)?,
            FileEffect::Truncate { after } => self.replacement.truncate(store, after)?,
            FileEffect::PersistNextEnsemble { ensemble } => {
                self.dynamic.persist_proposed(store, &ensemble)
            }
            FileEffect::ForgetNextEnsemble => self.dynamic.remove_proposed(store),
            FileEffect::Activate { ensemble } => self.dynamic.activate(store, &ensemble),
        }
        Ok(())
    }

    fn persist_epoch(
        &self,
        store: &mut Store,
        which: EpochKind,
        epoch: u32,
    ) -> Result<(), StoreError> {
        let shared = &self.replacement.shared;
        let recovering = store.health().recovering;
        if which == EpochKind::Current {
            // The leader's cluster id must be durable before its epoch.
            shared.ensemble.cluster_id.save()?;
        }
        store.persist_epoch(file_of(which), epoch)?;
        if which == EpochKind::Current {
            shared.publisher.update(|log| log.on_current_epoch(epoch));
            shared.health.lock().clone_from(store.health());
            if let Some(Recovering { cause, .. }) = recovering.filter(|it| it.cause != Cause::Empty)
            {
                tracing::info!(cause = cause.name(), last = %store.last(), "this server has recovered, and counts towards quorums again");
            }
        }
        let event = roo_zab::Event::EpochDurable { which, epoch };
        shared.inbox.push(Input::Event(Event::Zab(event)));
        Ok(())
    }

    fn begin_recovery(&self, store: &mut Store, recovering: Recovering) {
        let finding = if recovering.cause == Cause::Divergence {
            "the data differs from that of most other servers, according to the digests".to_owned()
        } else {
            format!(
                "the files have been rolled back: the log ends with {}, but another server knows that it had {}",
                store.last(),
                recovering.highest_known_position.zxid
            )
        };
        let now = self.replacement.shared.clock.wall();
        if let Err(error) = store.begin_recovery(recovering, &finding, now) {
            fatal_data_error(&error.to_string());
        }
        if store.health().recovering.map(|it| it.cause) == Some(Cause::Empty) {
            tracing::info!(had = %recovering.highest_known_position.zxid, "this server's data directory has been emptied");
        } else {
            tracing::error!(
                cause = recovering.cause.name(),
                "{finding}. This server is recovering: it gets the right data from the leader, and \
                 doesn't count towards a quorum until then"
            );
        }
    }
}

impl LogSyncer {
    fn new(shared: Arc<StorageContext>, store: Store, member: Option<MemberFiles>) -> Self {
        let config = Arc::clone(&shared.config.lock());
        Self {
            store,
            progress: None,
            group_commit: config.group_commit,
            warning_threshold: Duration::from_millis(config.fsync_warning_threshold_ms),
            member,
            group: Group::default(),
            syncing: VecDeque::new(),
            idle_threads: Vec::new(),
            overlap: Overlap::default(),
            sync_time: RecentMedian::default(),
            unwritten_bytes: Arc::default(),
            is_quick: true,
            shared,
        }
    }

    /// How long to wait for more writes before this batch is synced; `None` to sync it now.
    fn sync_delay(&self, last_sync: Instant, batch: &[StorageInput]) -> Option<Duration> {
        if self.group_commit.flush_delay.is_zero() {
            return None;
        }
        let is_record = |input: &&StorageInput| matches!(input, StorageInput::Append { .. });
        let stops = batch
            .iter()
            .any(|input| matches!(input, StorageInput::Stop));
        let records = batch.iter().filter(is_record).count();
        let wait = self.group_commit.sync_delay(last_sync.elapsed(), records);
        wait.filter(|_| !stops)
    }

    /// Writes and syncs a batch. Returns true if the thread must stop.
    fn work(&mut self, batch: &mut Vec<StorageInput>) -> Result<bool, StoreError> {
        let stop = self.take_inputs(batch)?;
        self.commit()?;
        if stop {
            self.store.close()?;
        }
        Ok(stop)
    }

    /// Handles a batch, but leaves its last records in `group` without syncing them. Returns true
    /// if the thread must stop.
    fn take_inputs(&mut self, batch: &mut Vec<StorageInput>) -> Result<bool, StoreError> {
        let mut stop = false;
        let shared = Arc::clone(&self.shared);
        let now = shared.clock.now();
        shared.stats.sync_queue_size.add(batch.len() as u64);
        let mut queue_times = ValueBatcher::new(&shared.stats.sync_queue_time);
        for input in batch.drain(..) {
            match input {
                StorageInput::Append { zxid, record, .. } if !self.keeps_log() => {
                    self.commit()?;
                    self.unwritten_bytes
                        .fetch_sub(record.len(), Ordering::SeqCst);
                    // A snapshot for an operator must not wait for a log that is never written.
                    shared.publisher.update(|log| log.on_records(zxid));
                    let event = Event::LogDurable { upto: zxid };
                    self.shared.inbox.push(Input::Event(event));
                }
                StorageInput::Append {
                    zxid,
                    record,
                    queued,
                } => {
                    queue_times.add(now.millis_since(queued));
                    self.group.queued.push(queued);
                    self.group.add(zxid, &record);
                    self.store.append(zxid, &record);
                    if self.group_commit.is_full(self.group.records) {
                        self.commit()?;
                    }
                }
                StorageInput::Roll => {
                    self.write()?;
                    self.store.roll()?;
                }
                StorageInput::Stop => stop = true,
                // Deferred, so that recording the progress doesn't force an extra sync.
                StorageInput::File(FileEffect::RecordProgress {
                    commit_mark,
                    witnessed,
                }) => self.progress = Some((commit_mark, witnessed)),
                StorageInput::File(effect) => self.change_files(effect)?,
                StorageInput::Install { link, zxid, slices } => self.install(link, zxid, slices)?,
            }
        }
        Ok(stop)
    }

    fn change_files(&mut self, effect: FileEffect) -> Result<(), StoreError> {
        self.commit()?;
        match (&self.member, effect) {
            (Some(member), effect) => member.change(&mut self.store, effect)?,
            (None, FileEffect::PersistEpoch { which, epoch }) => {
                self.store.persist_epoch(file_of(which), epoch)?
            }
            (None, _) => {}
        }
        self.publish_health();
        Ok(())
    }

    fn install(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        slices: Option<Receiver<SlicePart>>,
    ) -> Result<(), StoreError> {
        self.commit()?;
        if let Some(MemberFiles { replacement, .. }) = &self.member {
            replacement.install(&mut self.store, link, zxid, slices)?;
            self.note_durable(zxid);
        }
        self.publish_health();
        Ok(())
    }

    fn publish_health(&self) {
        self.shared.health.lock().clone_from(self.store.health());
    }

    /// Writes the records of the group that aren't written yet.
    fn write(&mut self) -> Result<(), StoreError> {
        if self.group.last.is_some() {
            self.group.began.get_or_insert_with(Instant::now);
        }
        self.store.write()
    }

    fn keeps_log(&self) -> bool {
        let member = self.member.as_ref();
        member.is_none_or(|member| member.dynamic.keeps_log)
    }

    /// Syncs the group and reports that it's durable.
    fn commit(&mut self) -> Result<(), StoreError> {
        self.write()?;
        if self.group.last.is_some() {
            let (group, written) = (self.take_group(), Instant::now());
            self.store.sync()?;
            let now = Instant::now();
            self.overlap.on_sync(now - written, true, now);
            self.report_durable(group);
        }
        self.record_progress()
    }

    /// Takes the current group, whose records must have been written, and starts a new one.
    fn take_group(&mut self) -> Group {
        let next = Group {
            queued: Vec::with_capacity(self.group.queued.len()),
            ..Group::default()
        };
        let mut group = std::mem::replace(&mut self.group, next);
        group.includes_preallocation = self.store.syncs_zeros();
        let stats = &self.shared.stats;
        stats.sync_process_time.add(in_ms(group.age()));
        group
    }

    fn report_durable(&mut self, group: Group) {
        let Some(upto) = group.last else { return };
        self.shared.sync_timer.restart();
        // The duration includes the writes, because with direct I/O they also wait for the disk.
        let took = group.age();
        if !group.includes_preallocation {
            self.is_quick = took <= limits::QUICK_SYNC;
        }
        self.sync_time.add(took);
        self.record_sync_stats(took, group.records as u64);

        let now = self.shared.clock.now();
        let mut times = ValueBatcher::new(&self.shared.stats.sync_queue_and_flush_time);
        for queued in group.queued {
            times.add(now.millis_since(queued));
        }
        self.unwritten_bytes
            .fetch_sub(group.record_bytes, Ordering::SeqCst);
        self.shared.publisher.update(|log| log.on_records(upto));
        self.note_durable(upto);
        if let Some(backup) = &self.shared.backup {
            backup.add_logged_bytes(group.record_bytes as u64);
        }
        // Update the traces first: the event below can lead to the reply, which ends a trace.
        if let Some(traces) = &self.shared.traces {
            traces.on_durable(upto);
        }
        let event = Event::LogDurable { upto };
        self.shared.inbox.push(Input::Event(event));
    }

    fn record_progress(&mut self) -> Result<(), StoreError> {
        match self.progress.take() {
            Some((commit_mark, witnessed)) => self.store.record_progress(commit_mark, witnessed),
            None => Ok(()),
        }
    }

    fn note_durable(&self, upto: Zxid) {
        if let Some(backup) = &self.shared.backup {
            backup.set_durable(upto);
        }
    }

    fn record_sync_stats(&self, took: Duration, records: u64) {
        let stats = &self.shared.stats;
        stats.fsync_time.add(in_ms(took));
        stats.sync_flush_time.add(in_ms(took));
        stats.sync_batch_size.add(records);
        stats
            .counters
            .sync_processor_request_queued
            .fetch_add(records, Ordering::Relaxed);
        if took > self.warning_threshold {
            Counters::inc(&stats.counters.fsync_threshold_exceed_count);
            tracing::warn!(
                ms = took.as_millis(),
                "syncing the log was slow: clients are waiting for the disk"
            );
        }
    }
}

const fn file_of(which: EpochKind) -> EpochFile {
    match which {
        EpochKind::Accepted => EpochFile::Accepted,
        EpochKind::Current => EpochFile::Current,
    }
}

/// Records that share a sync.
#[derive(Debug, Default)]
struct Group {
    records: usize,
    record_bytes: usize,
    /// When the group's first record was written.
    began: Option<Instant>,
    /// Whether the sync also flushes the zeros that preallocate log space, which makes it unusually
    /// slow.
    includes_preallocation: bool,
    last: Option<Zxid>,
    /// When each record was queued.
    queued: Vec<Time>,
}

impl Group {
    fn age(&self) -> Duration {
        self.began.map(|it| it.elapsed()).unwrap_or_default()
    }

    const fn add(&mut self, zxid: Zxid, record: &[u8]) {
        self.last = Some(zxid);
        self.records += 1;
        self.record_bytes += record.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn nothing_is_delayed_by_default() {
        assert_eq!(GroupCommit::default().sync_delay(Duration::ZERO, 1), None);
    }

    #[test]
    fn a_delay_ends_by_time_by_a_full_batch_or_without_new_writes() {
        let delayed = GroupCommit {
            flush_delay: ms(30),
            poll_time: ms(10),
            max_batch: 4,
        };
        assert_eq!(delayed.sync_delay(ms(0), 1), Some(ms(10)));
        assert_eq!(delayed.sync_delay(ms(25), 1), Some(ms(5)));
        assert_eq!(delayed.sync_delay(ms(30), 1), None);
        assert_eq!(delayed.sync_delay(ms(0), 4), None);
        assert_eq!(delayed.sync_delay(ms(0), 0), None);
    }

    #[test]
    fn no_limit_is_never_full() {
        let unlimited = GroupCommit {
            max_batch: 0,
            ..GroupCommit::default()
        };
        assert!(!unlimited.is_full(1_000_000));
        assert!(GroupCommit::default().is_full(1000) && !GroupCommit::default().is_full(999));
    }
}
