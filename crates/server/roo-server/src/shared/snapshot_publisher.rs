//! Coordinates the snapshot thread with the storage thread. A snapshot is *published* (renamed to
//! its final name) only when the log is durable up to its zxid, and never after the history has
//! been replaced. [`DurableLog`] decides that, and the storage thread keeps it up to date.
//!
//! The *history* is the server's snapshot and log. It's *replaced* when the server truncates its
//! log or installs the leader's snapshot. A snapshot that was begun before then may contain
//! transactions that the ensemble has discarded.

use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use roo_proto::ids::Zxid;
use roo_replica::durable_log::{DurableLog, Generation, Publication};

/// Orders the publication of snapshots with the changes of the log.
#[derive(Debug)]
pub(crate) struct SnapshotPublisher {
    /// Never locked while a thread waits for the disk, so that a slow snapshot can't delay the log.
    log: Mutex<DurableLog>,
    changed: Condvar,
    /// Held while a snapshot is published or the history is replaced. Lock order: take this before
    /// `log` and before the state's lock.
    files: Mutex<()>,
}

impl SnapshotPublisher {
    /// `log` describes the files that the server has loaded.
    #[must_use]
    pub(crate) const fn new(log: DurableLog) -> Self {
        Self {
            log: Mutex::new(log),
            changed: Condvar::new(),
            files: Mutex::new(()),
        }
    }

    /// Applies `change` to the record of what is durable, and wakes the waiting snapshot thread.
    pub(crate) fn update(&self, change: impl FnOnce(&mut DurableLog)) {
        change(&mut self.log.lock());
        self.changed.notify_all();
    }

    /// Keeps snapshots from being published until the guard is dropped. Call this before the history is
    /// replaced.
    pub(crate) fn begin_replacement(&self) -> MutexGuard<'_, ()> {
        self.files.lock()
    }

    /// Identifies the current history, so that a snapshot of an earlier one isn't published. See
    /// [`DurableLog::generation`].
    pub(crate) fn generation(&self) -> Generation {
        self.log.lock().generation()
    }

    /// Waits up to `timeout` for the log to become durable up to `zxid`. Returns whether the
    /// snapshot must wait longer.
    pub(crate) fn must_wait(&self, generation: Generation, zxid: Zxid, timeout: Duration) -> bool {
        let should_wait =
            |log: &mut DurableLog| log.publication(generation, zxid) == Publication::Wait;
        let mut log = self.log.lock();
        self.changed.wait_while_for(&mut log, should_wait, timeout);
        should_wait(&mut log)
    }

    /// Calls `rename` if the snapshot may be published now.
    pub(crate) fn publish<T>(
        &self,
        generation: Generation,
        zxid: Zxid,
        rename: impl FnOnce() -> T,
    ) -> Option<T> {
        let _files = self.files.lock();
        let publication = self.log.lock().publication(generation, zxid);
        (publication == Publication::Publish).then(rename)
    }
}
