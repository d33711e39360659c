//! The progress of the continuous backup, shared between the backup thread and the other threads.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roo_config::ServerConfig;
use roo_proto::ids::{Time, Zxid};
use roo_store::purge::UnsavedLogs;

/// Why the backup doesn't work.
#[derive(Clone, Debug)]
pub struct Failure {
    /// When the current series of failures began.
    pub since: Time,
    /// The latest error.
    pub why: String,
}

/// How far the log has been written, and how far it has been backed up.
#[derive(Debug)]
pub struct BackupState {
    /// This server's log is durable up to this zxid.
    pub(crate) durable: AtomicI64,
    /// How much this server has written to its log since its start, in bytes.
    pub(crate) logged_bytes: AtomicU64,
    /// Everything up to this zxid is backed up.
    pub(crate) saved: AtomicI64,
    /// The most space that old logs may take up until they're saved, in bytes.
    max_unsaved_bytes: u64,
    /// All changes before this time are backed up. It's initially the server's start; `None` if
    /// this server makes no backups. It uses the monotonic clock, because the wall clock can jump.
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
            logged_bytes: AtomicU64::new(0),
            saved: AtomicI64::new(0),
            max_unsaved_bytes: config.backup.max_unsaved_bytes,
            complete_until: Mutex::new(None),
            failure: Mutex::new(None),
        })
    }

    /// The time since the last complete backup, or since the server's start if there has been none;
    /// `None` if this server makes no backups.
    #[must_use]
    pub fn age(&self, now: Time) -> Option<Duration> {
        let until = *self.complete_until.lock();
        until.map(|until| Duration::from_millis(now.millis_since(until)))
    }

    pub(crate) fn set_complete_until(&self, time: Time) {
        *self.complete_until.lock() = Some(time);
    }

    /// Records that the log is durable up to `upto`.
    pub fn set_durable(&self, upto: Zxid) {
        self.durable.store(upto.0, Ordering::Release);
    }

    /// Records that the log has grown by `bytes`.
    pub fn add_logged_bytes(&self, bytes: u64) {
        self.logged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The logs that should be kept until they are saved.
    #[must_use]
    pub fn unsaved(&self) -> UnsavedLogs {
        UnsavedLogs {
            after: Zxid(self.saved.load(Ordering::Acquire)),
            max_bytes: self.max_unsaved_bytes,
        }
    }
}
