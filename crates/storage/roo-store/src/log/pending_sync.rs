//! Syncs of the log that run on other threads, while more records are written (ADR 0047).
//!
//! Linux reports a failed writeback once to each open file description, so every sync in progress
//! uses a separately opened handle. A failed flush of the disk's cache is only reported to the sync
//! that requested it, so records are only durable when their sync and all earlier ones have
//! succeeded. The system calls may run in a different order than the syncs began, so after one
//! failure, all syncs are treated as failed.
//!
//! A failure is only known once its system call has returned. Until then, we assume that the disk
//! doesn't report a flush as successful if a concurrent, failed flush has lost the same data.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};

use roo_proto::ids::Zxid;

use crate::disk::DiskFile;

/// A sync of records that have been written.
#[must_use]
pub struct PendingSync {
    file: Box<dyn DiskFile>,
    upto: Zxid,
    failure: Arc<OnceLock<String>>,
}

impl PendingSync {
    /// Syncs the file, blocking until the disk has finished.
    pub fn run(mut self) -> FinishedSync {
        let result = self.file.sync_data();
        if let Err(error) = &result {
            self.failure.get_or_init(|| error.to_string());
        }
        FinishedSync { sync: self, result }
    }
}

/// The result of a [`PendingSync`], for [`crate::store::Store::end_sync`].
#[must_use]
pub struct FinishedSync {
    sync: PendingSync,
    result: io::Result<()>,
}

/// The syncs in progress of one file.
#[derive(Default)]
pub(super) struct PendingSyncs {
    /// For each sync, oldest first: the zxid of the last record that it covers, and whether it has
    /// already succeeded.
    syncs: VecDeque<(Zxid, bool)>,
    /// Open handles of the file that are free for the next sync.
    idle: Vec<Box<dyn DiskFile>>,
    /// The first error of any sync, even if it hasn't been passed to [`Self::end`] yet.
    failure: Arc<OnceLock<String>>,
}

impl PendingSyncs {
    pub(super) fn is_empty(&self) -> bool {
        self.syncs.is_empty()
    }

    /// Begins a sync of the records up to `upto`. Calls `open` if no handle is idle, and returns
    /// `None` if that fails.
    pub(super) fn begin(
        &mut self,
        upto: Zxid,
        open: impl FnOnce() -> Option<Box<dyn DiskFile>>,
    ) -> Option<PendingSync> {
        let file = self.idle.pop().or_else(open)?;
        self.syncs.push_back((upto, false));
        let failure = Arc::clone(&self.failure);
        Some(PendingSync {
            file,
            upto,
            failure,
        })
    }

    /// Records the result of a sync. Returns the zxid up to which the file is durable, if it has
    /// risen.
    pub(super) fn end(&mut self, finished: FinishedSync) -> io::Result<Option<Zxid>> {
        let FinishedSync { sync, result } = finished;
        result?;
        if let Some(failure) = self.failure.get() {
            return Err(io::Error::other(failure.clone()));
        }
        self.idle.push(sync.file);
        if let Some(found) = self.syncs.iter_mut().find(|it| **it == (sync.upto, false)) {
            found.1 = true;
        }
        let mut durable = None;
        while let Some((upto, _)) = self.syncs.pop_front_if(|it| it.1) {
            durable = Some(upto);
        }
        Ok(durable)
    }
}
