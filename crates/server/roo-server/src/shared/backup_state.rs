//! What the continuous backup shares with the other threads.

use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roo_config::ServerConfig;
use roo_proto::ids::{Time, Zxid};
use roo_store::disk::Disk;
use roo_store::retention::UnsavedLogs;

/// The server removes unsaved logs when less of the disk is free, in percent.
const UNSAVED_LOGS_FREE: u64 = 10;

/// Why the backup doesn't work.
#[derive(Clone, Debug)]
pub struct Failure {
    /// When the first of the attempts failed that have failed since.
    pub since: Time,
    /// The latest error.
    pub why: String,
}

/// What other threads and the backup tell each other.
#[derive(Debug)]
pub struct BackupState {
    /// This server's log is durable up to this zxid.
    pub(crate) durable: AtomicI64,
    /// How much this server has written to its log since its start, in bytes.
    pub(crate) logged: AtomicU64,
    /// Everything up to this zxid is saved.
    pub(crate) saved: AtomicI64,
    /// The most space that old logs may take up until they're saved, in bytes.
    max_unsaved_bytes: u64,
    /// Until when the backup is complete. Begins with the server's start; `None` if this server saves
    /// nothing. The wall clock can jump, and then the age would be wrong.
    complete_until: Mutex<Option<Time>>,
    /// `None` while the backup works.
    pub failure: Mutex<Option<Failure>>,
}

impl BackupState {
    /// The state of a server that starts with all changes up to `last`; `None` without backups.
    #[must_use]
    pub fn new(config: &ServerConfig, last: Zxid) -> Option<Self> {
        config.backup.location.as_ref().map(|_| Self {
            durable: AtomicI64::new(last.0),
            logged: AtomicU64::new(0),
            saved: AtomicI64::new(0),
            max_unsaved_bytes: config.backup.max_unsaved_bytes,
            complete_until: Mutex::new(None),
            failure: Mutex::new(None),
        })
    }

    /// How old the last complete backup is, or the server if there was none since its start; `None` if
    /// it saves nothing.
    #[must_use]
    pub fn age(&self, now: Time) -> Option<Duration> {
        let until = *self.complete_until.lock();
        until.map(|until| Duration::from_millis(now.millis_since(until)))
    }

    pub(crate) fn complete_until(&self, time: Time) {
        *self.complete_until.lock() = Some(time);
    }

    /// The log is durable up to this zxid.
    pub fn is_durable(&self, upto: Zxid) {
        self.durable.store(upto.0, Ordering::Release);
    }

    /// This many bytes were added to the log.
    pub fn has_grown(&self, bytes: u64) {
        self.logged.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The logs that should be kept until they are saved. On a disk that is nearly full, there are
    /// none: a server that can't write is worse than a gap in the backup.
    #[must_use]
    pub fn unsaved(&self, disk: &dyn Disk, logs: &Path) -> UnsavedLogs {
        let space = disk.space(logs).ok().flatten();
        let is_short = space.is_some_and(|it| it.percent_free() < UNSAVED_LOGS_FREE);
        UnsavedLogs {
            after: Zxid(self.saved.load(Ordering::Acquire)),
            max_bytes: if is_short { 0 } else { self.max_unsaved_bytes },
        }
    }
}
