//! Helper threads that sync the log concurrently (overlapping syncs), while the storage thread
//! writes the next records.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, Scope};
use std::time::Instant;

use parking_lot::MutexGuard;
use roo_base::fatal::ExitOnPanic;
use roo_node::worker::{Step, SyncMode};
use roo_store::log::pending_sync::PendingSync;

use super::{LogSyncer, Storage, StorageInput};
use crate::storage::host::or_abort;

/// A sync for another thread.
pub(super) struct SyncJob {
    sync: PendingSync,
    /// Whether no other sync was in progress when it began.
    is_alone: bool,
}

/// A pool of sync threads, which are started on demand and end when the pool is dropped.
pub(super) struct SyncThreads<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    threads: Vec<Sender<SyncJob>>,
}

impl<'scope, 'env> SyncThreads<'scope, 'env> {
    pub(super) const fn new(scope: &'scope Scope<'scope, 'env>) -> Self {
        let threads = Vec::new();
        Self { scope, threads }
    }

    /// The index of an idle thread; `None` if the system can't start another one.
    fn idle_thread(&mut self, storage: &'env Storage, syncer: &mut LogSyncer) -> Option<usize> {
        if syncer.idle_threads.is_empty() {
            let (index, (sender, jobs)) = (self.threads.len(), channel());
            let thread = Builder::new().name(format!("roo-sync-{index}"));
            let run = move || storage.run_syncs(index, &jobs);
            thread.spawn_scoped(self.scope, run).ok()?;
            self.threads.push(sender);
            syncer.idle_threads.push(index);
        }
        syncer.idle_threads.last().copied()
    }
}

impl Storage {
    /// Waits until the next sync may begin, if syncs overlap. Returns whether it has waited.
    pub(super) fn await_overlap(&self, syncer: &mut MutexGuard<'_, LogSyncer>) -> bool {
        let mut has_waited = false;
        while let Some(latest) = syncer.syncing.back() {
            let running = u32::try_from(syncer.syncing.len()).unwrap_or(u32::MAX);
            let delay = syncer.overlap.delay(running, latest.began.elapsed());
            if delay.is_zero() {
                break;
            }
            self.sync_ended.wait_for(syncer, delay);
            has_waited = true;
        }
        has_waited
    }

    /// Waits until no sync is in progress.
    pub(super) fn await_syncs(&self, syncer: &mut MutexGuard<'_, LogSyncer>) {
        self.sync_ended
            .wait_while(syncer, |syncer| !syncer.syncing.is_empty());
    }

    /// Writes a batch and hands its sync to a helper thread, if that is possible and useful.
    /// Returns false if the caller must finish the batch with [`Storage::work`].
    pub(super) fn try_overlapping_sync<'env>(
        &'env self,
        threads: &mut SyncThreads<'_, 'env>,
        syncer: &mut LogSyncer,
        batch: &mut Vec<StorageInput>,
    ) -> bool {
        if !syncer.can_overlap(batch) {
            return false;
        }
        let Some(thread) = threads.idle_thread(self, syncer) else {
            return false;
        };
        let is_alone = syncer.syncing.is_empty();
        if is_alone {
            syncer.shared.sync_timer.restart();
        }
        syncer.accept(batch);
        let began = Instant::now();
        let LogSyncer {
            worker, jobs, host, ..
        } = syncer;
        let step = or_abort(worker.run(jobs, SyncMode::Overlapping, host));
        if let Step::BeginSync(sync, records) = step {
            let group = syncer.begin_group(records, began, Instant::now());
            syncer.syncing.push_back(group);
            syncer.idle_threads.pop();
            // Count the sync as a job, so that the replica thread queues its batches instead of
            // blocking until the sync ends.
            self.pending_jobs.fetch_add(1, Ordering::AcqRel);
            // Sending can't fail: the sync thread runs until the pool is dropped.
            let _ = threads.threads[thread].send(SyncJob { sync, is_alone });
        } else if !matches!(step, Step::Idle) {
            return false;
        }
        if syncer.syncing.is_empty() {
            syncer.shared.sync_timer.stop();
        }
        true
    }

    fn run_syncs(&self, index: usize, jobs: &Receiver<SyncJob>) {
        let _guard = ExitOnPanic("sync");
        for SyncJob { sync, is_alone } in jobs {
            let began = Instant::now();
            let finished = sync.run();
            let now = Instant::now();
            let mut syncer = self.syncer.lock();
            let LogSyncer { worker, host, .. } = &mut *syncer;
            let durable = or_abort(worker.on_synced(finished, host));
            while let Some(group) = syncer
                .syncing
                .pop_front_if(|it| Some(it.batch.last) <= durable)
            {
                syncer.report_durable(&group, Instant::now());
            }
            if syncer.syncing.is_empty() {
                syncer.shared.sync_timer.stop();
            }
            syncer.overlap.on_sync(now - began, is_alone, now);
            syncer.idle_threads.push(index);
            self.publish_speed(&syncer);
            drop(syncer);
            self.pending_jobs.fetch_sub(1, Ordering::AcqRel);
            self.sync_ended.notify_all();
        }
    }
}

impl LogSyncer {
    /// Whether syncs may currently overlap. They never do with `flushDelay`, with which the
    /// operator asks for fewer syncs.
    pub(super) fn overlaps(&self) -> bool {
        self.group_commit.flush_delay.is_zero() && self.overlap.is_on(Instant::now())
    }

    /// Whether a batch may be written while earlier syncs are running: it must need at most one
    /// sync, and contain no file changes that have to wait for them.
    fn can_overlap(&self, batch: &[StorageInput]) -> bool {
        self.overlaps()
            && self.worker.keeps_log()
            && !self.group_commit.is_full(batch.len())
            && batch.iter().all(StorageInput::can_share_sync)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use roo_proto::ids::{Time, Zxid};

    use super::*;
    use crate::server::RunningServer;

    fn record(zxid: i64) -> Vec<StorageInput> {
        let mut record = vec![0; 32];
        record[12..20].copy_from_slice(&zxid.to_be_bytes());
        vec![StorageInput::Append {
            zxid: Zxid(zxid),
            record: Bytes::from(record),
            queued: Time(0),
        }]
    }

    #[test]
    fn the_caller_does_not_write_while_a_sync_is_in_progress() {
        let dir = tempfile::tempdir().unwrap();
        let server = RunningServer::for_test(dir.path());
        let storage = server.storage();
        // Its replica wouldn't know these records.
        server.stop();
        storage.pending_jobs.store(0, Ordering::SeqCst);
        storage.unwritten_bytes.fetch_add(64, Ordering::SeqCst);
        storage.write_now(&mut record(1));
        let is_light = || {
            storage.is_quick.store(true, Ordering::Relaxed);
            storage.can_write_inline(&record(3))
        };
        std::thread::scope(|scope| {
            let mut threads = SyncThreads::new(scope);
            // The sync can't end without this lock.
            let mut syncer = storage.syncer.lock();
            for _ in 0..7 {
                let slow = Duration::from_secs(1);
                syncer.overlap.on_sync(slow, true, Instant::now());
            }
            let overlaps = storage.try_overlapping_sync(&mut threads, &mut syncer, &mut record(2));
            assert!(overlaps);
            assert!(!is_light());
        });
        assert!(is_light());
    }
}
