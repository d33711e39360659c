//! The thread that owns the log. It takes all waiting records, writes them together, syncs once,
//! and reports how far the log is durable. It delays a sync to fill a batch only if the operator
//! has configured that ([`GroupCommit`]), or while a learner catches up. It also slows down if the
//! log would fill its disk during a snapshot.
//! While the thread is idle, [`Storage`] lets a
//! caller write a few records itself.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use roo_base::buffer_pool::ShrinkTimer;
use roo_base::limits;
use roo_base::queue::BatchQueue;
use roo_config::GroupCommit;
use roo_persistence::worker::{Completion, Job, Step, StorageWorker, SyncGroup};
use roo_proto::ids::{Time, Zxid};
use roo_replica::event::Event;
use roo_store::store::Store;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::histogram::ValueBatcher;
use roo_telemetry::stats::in_ms;

use crate::shared::inbox::Input;
use crate::shared::storage_context::StorageContext;
use crate::storage::host::{ServerHost, SnapshotSlices, or_abort};
use crate::storage::prefill::Prefiller;

/// The maximum number of records that the replica thread writes and syncs itself while the storage
/// thread is idle.
const MAX_INLINE_RECORDS: usize = 16;

/// The upper bound for [`Storage::max_delay`], the time that proposals wait for more writes to
/// share their sync.
const GROUP_COMMIT_WAIT: Duration = Duration::from_millis(10);

/// Proposals don't wait if a sync is quicker than this.
const GROUP_COMMIT_MIN_SYNC: Duration = Duration::from_micros(500);

/// The log may be this far ahead of its rate limit, so that short bursts don't wait. It's also the longest wait.
const RATE_TOLERANCE: Duration = Duration::from_millis(500);

/// Work for the storage thread.
pub(crate) type StorageInput = Job<SnapshotSlices>;

/// Writes the log: on the storage thread, or on the caller's thread while the storage thread is
/// idle and the disk is fast. Waking another thread and being woken by it takes some 50 us, half as
/// long as a sync on a fast disk. With one client, this reduced the time of a write from 240 us to
/// 190 us.
pub(crate) struct Storage {
    queue: BatchQueue<StorageInput>,
    /// Number of inputs that the thread hasn't finished.
    pending_jobs: AtomicUsize,
    /// Bytes of records that aren't durable yet.
    pub unwritten_bytes: Arc<AtomicUsize>,
    /// Whether the last sync was fast.
    is_quick: AtomicBool,
    /// Whether syncs start without a configured delay.
    has_no_flush_delay: bool,
    /// The result of [`Storage::max_delay`], in microseconds.
    max_delay_us: AtomicU64,
    syncer: Mutex<LogSyncer>,
}

impl Storage {
    pub(crate) fn new(worker: StorageWorker, host: ServerHost) -> Self {
        let syncer = LogSyncer::new(worker, host);
        Self {
            queue: BatchQueue::default(),
            pending_jobs: AtomicUsize::new(0),
            unwritten_bytes: Arc::clone(&syncer.unwritten_bytes),
            is_quick: AtomicBool::new(true),
            has_no_flush_delay: syncer.group_commit.flush_delay.is_zero(),
            max_delay_us: AtomicU64::new(0),
            syncer: Mutex::new(syncer),
        }
    }

    /// Whether the caller should write this batch itself. Only the thread that feeds the storage
    /// thread may ask, so that the answer stays true.
    #[must_use]
    pub(crate) fn can_write_inline(&self, batch: &[StorageInput]) -> bool {
        let is_record = |input| matches!(input, &StorageInput::Append { .. });
        self.has_no_flush_delay
            && count_records(batch) <= MAX_INLINE_RECORDS
            && self.is_quick.load(Ordering::Relaxed)
            && self.pending_jobs.load(Ordering::Acquire) == 0
            && batch.iter().all(is_record)
    }

    /// How long it's worth waiting for more writes to share a sync: the duration of one sync. It's
    /// zero if syncs are fast or if the operator has set `flushDelay`.
    #[must_use]
    pub(crate) fn max_delay(&self) -> Duration {
        Duration::from_micros(self.max_delay_us.load(Ordering::Relaxed))
    }

    fn publish_speed(&self, syncer: &LogSyncer) {
        self.is_quick.store(
            syncer.is_quick && syncer.rate_delay.is_zero(),
            Ordering::Relaxed,
        );
        let sync_time = syncer.sync_time.get();
        let is_slow = sync_time >= GROUP_COMMIT_MIN_SYNC;
        let max_delay = if is_slow && self.has_no_flush_delay {
            sync_time.min(GROUP_COMMIT_WAIT)
        } else {
            Duration::ZERO
        };
        let us = u64::try_from(max_delay.as_micros()).unwrap_or(0);
        self.max_delay_us.store(us, Ordering::Relaxed);
    }

    /// Writes and syncs a batch on the caller's thread. The storage thread must be idle.
    pub(crate) fn write_now(&self, batch: &mut Vec<StorageInput>) {
        // Only records are written inline, so the batch can't stop the thread.
        let _ = self.work(&mut self.syncer.lock(), batch);
    }

    /// Passes a batch to the storage thread.
    pub(crate) fn enqueue(&self, batch: &mut Vec<StorageInput>) {
        self.pending_jobs.fetch_add(batch.len(), Ordering::AcqRel);
        self.queue.push_all(batch);
    }

    /// Runs `work` on the store between two batches, when all its records are durable.
    pub(crate) fn with_store<T>(&self, work: impl FnOnce(&mut Store) -> T) -> T {
        // Count this as a job, so that the replica thread queues its batches instead of blocking on
        // the lock.
        self.pending_jobs.fetch_add(1, Ordering::AcqRel);
        let mut syncer = self.syncer.lock();
        let LogSyncer { shared, worker, .. } = &mut *syncer;
        let result = shared.sync_timer.measure(|| work(worker.store()));
        syncer.publish_health();
        drop(syncer);
        self.pending_jobs.fetch_sub(1, Ordering::AcqRel);
        result
    }

    /// Stops the storage thread after it has synced all records.
    pub(crate) fn stop(&self) {
        self.enqueue(&mut vec![StorageInput::Stop]);
    }

    /// Runs the storage thread until the server stops.
    pub(crate) fn run(&self) {
        let mut batch = Vec::new();
        let mut more = Vec::new();
        let mut last_sync = Instant::now();
        let mut shrink_timer = ShrinkTimer::default();
        loop {
            self.queue.take(limits::SPARE_BUFFER_LIFETIME, &mut batch);
            let mut syncer = self.syncer.lock();
            if shrink_timer.is_due(syncer.shared.clock.now()) {
                self.queue.shrink_to_fit();
                batch.shrink_to_fit();
                more.shrink_to_fit();
                syncer.jobs.shrink_to_fit();
                syncer.queued_at.shrink_to_fit();
                syncer.worker.store().shrink_buffers();
            }
            if batch.is_empty() {
                continue;
            }
            let mut catch_up_deadline = None;
            while let Some(wait) = syncer
                .sync_delay(last_sync, &batch)
                .or_else(|| syncer.catch_up_delay(&mut catch_up_deadline, &batch))
            {
                self.queue.take(wait, &mut more);
                if more.is_empty() {
                    break;
                }
                batch.append(&mut more);
            }
            let count = batch.len();
            if self.work(&mut syncer, &mut batch).is_break() {
                return;
            }
            let delay = std::mem::take(&mut syncer.rate_delay);
            drop(syncer);
            if !delay.is_zero() {
                std::thread::park_timeout(delay);
            }
            self.pending_jobs.fetch_sub(count, Ordering::AcqRel);
            last_sync = Instant::now();
        }
    }

    /// Executes a batch of jobs, and makes its records durable. Breaks if the thread must stop.
    fn work(&self, syncer: &mut LogSyncer, batch: &mut Vec<StorageInput>) -> ControlFlow<()> {
        syncer.accept(batch);
        let timer = Arc::clone(&syncer.shared.sync_timer);
        let flow = timer.measure(|| syncer.run_to_end());
        self.publish_speed(syncer);
        flow
    }
}

fn count_records(jobs: &[StorageInput]) -> usize {
    jobs.iter()
        .filter_map(Job::batch)
        .map(roo_zab::Batch::count)
        .sum()
}

/// Drives the [`StorageWorker`], measures its syncs, and reports its results to the other threads.
struct LogSyncer {
    shared: Arc<StorageContext>,
    worker: StorageWorker,
    host: ServerHost,
    /// The rest of the current batch of jobs.
    jobs: VecDeque<StorageInput>,
    /// When each record that isn't durable yet was queued, the oldest first.
    queued_at: VecDeque<Time>,
    /// When to sync the log.
    group_commit: GroupCommit,
    /// A sync that takes longer causes a warning.
    warning_threshold: Duration,
    /// How long it takes to write and sync a group.
    sync_time: RecentMedian,
    /// `None` for a temporary server, which doesn't sync.
    prefiller: Option<Prefiller>,
    /// How long it last took to make an epoch durable, which is one sync.
    epoch_sync_time: Duration,
    unwritten_bytes: Arc<AtomicUsize>,
    /// The last sync took no longer than [`limits::QUICK_SYNC`].
    is_quick: bool,
    /// When the records so far would have been written at the rate limit.
    paced_until: Instant,
    /// How long the next batch must wait for the rate limit.
    rate_delay: Duration,
}

impl LogSyncer {
    fn new(worker: StorageWorker, host: ServerHost) -> Self {
        let shared = Arc::clone(&host.shared);
        let config = Arc::clone(&shared.config.lock());
        Self {
            worker,
            host,
            jobs: VecDeque::new(),
            queued_at: VecDeque::new(),
            group_commit: config.group_commit,
            warning_threshold: Duration::from_millis(config.fsync_warning_threshold_ms),
            sync_time: RecentMedian::default(),
            prefiller: (!config.is_temporary).then(|| Prefiller::new(Instant::now())),
            epoch_sync_time: Duration::ZERO,
            unwritten_bytes: Arc::default(),
            is_quick: true,
            paced_until: Instant::now(),
            rate_delay: Duration::ZERO,
            shared,
        }
    }

    /// How long to wait for more writes before this batch is synced; `None` to sync it now.
    fn sync_delay(&self, last_sync: Instant, batch: &[StorageInput]) -> Option<Duration> {
        if self.group_commit.flush_delay.is_zero() {
            return None;
        }

        let stops = batch
            .iter()
            .any(|input| matches!(input, StorageInput::Stop));
        let records = count_records(batch);
        let wait = self.group_commit.sync_delay(last_sync.elapsed(), records);
        wait.filter(|_| !stops)
    }

    /// How long a learner that is catching up waits for the rest of its leader's records, which would
    /// otherwise need another sync. In total, that's half a sync at most.
    fn catch_up_delay(
        &self,
        deadline: &mut Option<Instant>,
        batch: &[StorageInput],
    ) -> Option<Duration> {
        if !self.worker.is_catching_up() || !matches!(batch.last(), Some(Job::Append { .. })) {
            return None;
        }
        let now = Instant::now();
        let deadline = deadline.get_or_insert(now + self.epoch_sync_time / 2);
        Some(
            deadline
                .checked_duration_since(now)?
                .min(self.epoch_sync_time / 10),
        )
    }

    /// Takes over a batch of jobs, and measures how long its records have waited.
    fn accept(&mut self, batch: &mut Vec<StorageInput>) {
        if batch.is_empty() {
            return;
        }
        let (now, stats) = (self.shared.clock.now(), &self.shared.stats);
        stats.sync_queue_size.add(count_records(batch) as u64);
        let mut queue_times = ValueBatcher::new(&stats.sync_queue_time);
        for job in batch.iter() {
            if let Job::Append { queued, ref batch } = *job
                && self.worker.keeps_log()
            {
                (0..batch.count()).for_each(|_| queue_times.add(now.millis_since(queued)));
                self.queued_at
                    .extend(std::iter::repeat_n(queued, batch.count()));
            }
        }
        assert!(self.jobs.is_empty(), "the previous batch is unfinished");
        // Swapping the buffers neither copies nor allocates.
        *batch = std::mem::replace(&mut self.jobs, std::mem::take(batch).into()).into();
    }

    /// Executes all jobs on this thread. Breaks if the thread must stop.
    fn run_to_end(&mut self) -> ControlFlow<()> {
        loop {
            let began = Instant::now();
            match or_abort(self.worker.run(&mut self.jobs, &mut self.host)) {
                Step::Idle => {}
                Step::Sync(batch) => self.sync(batch, began),
                Step::Execute(job) => self.execute(job)?,
            }
            if self.jobs.is_empty() {
                return ControlFlow::Continue(());
            }
        }
    }

    /// Executes a job other than a record, and reports its result. Breaks if the thread must stop.
    fn execute(&mut self, job: StorageInput) -> ControlFlow<()> {
        let began = Instant::now();
        let completion = or_abort(self.worker.execute(job, &mut self.host));
        self.publish_health();
        match completion {
            Some(Completion::Event(event)) => {
                if let roo_zab::Event::SnapshotInstalled { zxid, .. } = event {
                    self.note_durable(zxid);
                } else if let roo_zab::Event::EpochDurable { .. } = event {
                    self.epoch_sync_time = began.elapsed();
                }
                self.shared.inbox.push(Input::Event(Event::Zab(event)));
            }
            Some(Completion::Activated(ensemble)) => self.host.update_client_ports(&ensemble),
            Some(Completion::Stopped) => return ControlFlow::Break(()),
            None => {}
        }
        ControlFlow::Continue(())
    }

    /// Charges a sync to the rate limit, if there is one.
    fn pace(&mut self, bytes: usize, began: Instant) {
        let limit = self.shared.log_rate_limit.load(Ordering::Relaxed);
        if let Some(micros) = (bytes as u64 * 1_000_000).checked_div(limit) {
            let earliest = Instant::now() + RATE_TOLERANCE;
            let until = self.paced_until.max(began) + Duration::from_micros(micros);
            self.paced_until = until.min(earliest + RATE_TOLERANCE);
            self.rate_delay = self.paced_until.saturating_duration_since(earliest);
        }
    }

    fn publish_health(&mut self) {
        self.shared
            .health
            .lock()
            .clone_from(self.worker.store().health());
    }

    /// Syncs the records that have been written since `began`, and reports that they are durable.
    fn sync(&mut self, batch: SyncGroup, began: Instant) {
        self.shared
            .stats
            .sync_process_time
            .add(in_ms(began.elapsed()));
        or_abort(self.worker.sync(&mut self.host));
        let SyncGroup { last, bytes, .. } = batch;
        self.shared.sync_timer.restart();
        self.unwritten_bytes.fetch_sub(bytes, Ordering::SeqCst);
        if self.worker.keeps_log() {
            self.measure_sync(batch, began.elapsed());
            self.note_durable(last);
            self.pace(bytes, began);
            if let Some(backup) = &self.shared.backup {
                backup.add_logged_bytes(bytes as u64);
            }
        }
        // Update the traces first: the event below can lead to the reply, which ends a trace.
        if let Some(traces) = &self.shared.traces {
            traces.on_durable(last);
        }
        let event = Event::LogDurable { upto: last };
        self.shared.inbox.push(Input::Event(event));
        if let Some(prefiller) = &mut self.prefiller {
            let written = prefiller.on_sync(self.worker.store(), batch, began, &self.shared);
            or_abort(written.map_err(Into::into));
        }
    }

    /// `took` includes the writes, because with direct I/O they also wait for the disk.
    fn measure_sync(&mut self, batch: SyncGroup, took: Duration) {
        self.is_quick = took <= limits::QUICK_SYNC;
        self.sync_time.add(took);
        self.record_sync_stats(took, batch.records as u64);
        let now = self.shared.clock.now();
        let mut times = ValueBatcher::new(&self.shared.stats.sync_queue_and_flush_time);
        for queued in self.queued_at.drain(..batch.records) {
            times.add(now.millis_since(queued));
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
                name: "slow_sync",
                ms = took.as_millis(),
                "syncing the log was slow: clients are waiting for the disk"
            );
        }
    }
}

/// The median of the last seven durations, which ignores a stall or the first sync of a new log.
#[derive(Debug, Default)]
struct RecentMedian([Duration; 7]);

impl RecentMedian {
    fn add(&mut self, time: Duration) {
        self.0.rotate_right(1);
        self.0[0] = time;
    }

    fn get(&self) -> Duration {
        let mut sorted = self.0;
        sorted.sort_unstable();
        sorted[sorted.len() / 2]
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
