//! Detects a stalled disk, and caches disk usage. Status and admin commands must still answer when
//! the disk hangs, so they read these values instead of accessing the disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use roo_base::clock::Clock;
use roo_store::disk::Space;

/// How long a disk operation must take before the disk is reported as stalled.
const DISK_STALL: Duration = Duration::from_secs(1);

/// How long [`DiskUsageCache::get`] waits for fresh values.
const DISK_TIMEOUT: Duration = Duration::from_millis(100);

const IDLE: u64 = u64::MAX;

/// Times the disk operation that the transaction log is waiting for. Only the thread that has
/// exclusive access to the store may start and stop the timer.
#[derive(Debug)]
pub struct SyncTimer {
    clock: Clock,
    /// When the current operation began, by [`Clock::now_us`], or [`IDLE`] if there is none.
    began_us: AtomicU64,
}

impl SyncTimer {
    #[must_use]
    pub const fn new(clock: Clock) -> Self {
        Self {
            clock,
            began_us: AtomicU64::new(IDLE),
        }
    }

    /// Measures `work`.
    pub fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        self.restart();
        let result = work();
        self.stop();
        result
    }

    /// Records that no operation is in progress.
    pub fn stop(&self) {
        self.began_us.store(IDLE, Ordering::Relaxed);
    }

    /// Restarts the timer, when an operation begins or one of several has completed.
    pub fn restart(&self) {
        self.began_us.store(self.clock.now_us(), Ordering::Relaxed);
    }

    /// Runs `work` with the timer stopped, then restarts it. For use within [`Self::measure`],
    /// around work that waits for the network or the CPU and not for the disk.
    pub fn exclude<T>(&self, work: impl FnOnce() -> T) -> T {
        self.began_us.store(IDLE, Ordering::Relaxed);
        let result = work();
        self.restart();
        result
    }

    /// The age of the operation in progress; zero without one.
    #[must_use]
    pub fn age(&self) -> Duration {
        let now_us = self.clock.now_us();
        Duration::from_micros(now_us.saturating_sub(self.began_us.load(Ordering::Relaxed)))
    }

    /// How long the current operation has been running, if that's long enough to count as a stall.
    #[must_use]
    pub fn stalled_for(&self) -> Option<Duration> {
        Some(self.age()).filter(|age| *age >= DISK_STALL)
    }
}

/// Disk space and leftover directories, as read from the file system.
#[derive(Clone, Debug, Default)]
pub struct DiskUsage {
    pub log_space: Option<Space>,
    pub snapshot_space: Option<Space>,
    /// The directories into which old data files have been moved since corruption was last
    /// detected.
    pub old_files: Vec<String>,
    /// The directories that preserve acknowledged writes which the ensemble no longer has.
    pub lost_files: Vec<String>,
}

/// Passes [`DiskUsage`] from the thread that reads it to those that must not block.
#[derive(Debug, Default)]
pub struct DiskUsageCache {
    state: Mutex<CacheState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct CacheState {
    usage: DiskUsage,
    /// The sequence number of the latest refresh request.
    requested: u64,
    /// The sequence number of the latest request that has been served.
    answered: u64,
    is_closed: bool,
}

impl DiskUsageCache {
    /// Requests a refresh and returns its result, or the cached usage if the disk doesn't respond
    /// soon.
    pub fn get(&self) -> DiskUsage {
        let mut state = self.state.lock();
        state.requested += 1;
        let request = state.requested;
        self.changed.notify_all();
        let is_pending = |state: &mut CacheState| state.answered < request;
        self.changed
            .wait_while_for(&mut state, is_pending, DISK_TIMEOUT);
        state.usage.clone()
    }

    /// Waits for a request or for `timeout`, and then updates the cache by calling `read`. Returns
    /// false once the cache is closed.
    pub fn refresh(&self, timeout: Duration, read: impl FnOnce() -> DiskUsage) -> bool {
        let mut state = self.state.lock();
        let is_idle = |it: &mut CacheState| it.answered == it.requested && !it.is_closed;
        self.changed.wait_while_for(&mut state, is_idle, timeout);
        let request = state.requested;
        drop(state);
        let usage = read();
        let mut state = self.state.lock();
        (state.usage, state.answered) = (usage, request);
        self.changed.notify_all();
        !state.is_closed
    }

    /// Ends the thread that calls [`Self::refresh`].
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_measured_work_has_an_age() {
        let timer = SyncTimer::new(Clock::new());
        let await_age = || while timer.age().is_zero() {};
        assert!(timer.age().is_zero());
        timer.measure(|| {
            await_age();
            timer.exclude(|| assert!(timer.age().is_zero()));
            await_age();
        });
        assert!(timer.age().is_zero());
    }

    #[test]
    fn callers_get_the_last_facts_while_the_disk_hangs() {
        let cache = DiskUsageCache::default();
        let usage = |name: &str| DiskUsage {
            old_files: vec![name.to_owned()],
            ..DiskUsage::default()
        };
        cache.refresh(Duration::ZERO, || usage("old"));
        cache.refresh(Duration::ZERO, || {
            assert_eq!(cache.get().old_files, ["old"]);
            usage("new")
        });
        assert_eq!(cache.get().old_files, ["new"]);
    }
}
