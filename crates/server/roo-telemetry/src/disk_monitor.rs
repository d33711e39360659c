//! What a server knows about its disk without waiting for it. Operators need answers most when the
//! disk hangs, so threads that answer them use this instead of the disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use roo_base::clock::Clock;
use roo_store::disk::Space;

/// How long a disk operation must take before the disk is reported as stalled.
const DISK_STALL: Duration = Duration::from_secs(1);

/// How long a caller waits for current facts.
const DISK_TIMEOUT: Duration = Duration::from_millis(100);

const IDLE: u64 = u64::MAX;

/// Measures the disk operation that the log is waiting for. Only the thread that holds the store may
/// start and stop it.
#[derive(Debug)]
pub struct SyncTimer {
    clock: Clock,
    /// In the unit of [`Clock::now_us`], or [`IDLE`].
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

    /// No operation is in progress any more.
    pub fn stop(&self) {
        self.began_us.store(IDLE, Ordering::Relaxed);
    }

    /// An operation begins, or the disk has completed one of several.
    pub fn restart(&self) {
        self.began_us.store(self.clock.now_us(), Ordering::Relaxed);
    }

    /// Within [`Self::measure`]: leaves out `work` that depends on the network or the CPU.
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

    /// That age, if the disk counts as stalled.
    #[must_use]
    pub fn stalled_for(&self) -> Option<Duration> {
        Some(self.age()).filter(|age| *age >= DISK_STALL)
    }
}

/// What only the file system knows about the disks.
#[derive(Clone, Debug, Default)]
pub struct DiskUsage {
    pub log_space: Option<Space>,
    pub snapshot_space: Option<Space>,
    /// The directories to which files have been moved since damage was last found.
    pub old_files: Vec<String>,
    /// The directories with acknowledged writes that the ensemble has lost.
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
    facts: DiskUsage,
    /// The number of the last request, and of the last one that was answered.
    requested: u64,
    answered: u64,
    is_closed: bool,
}

impl DiskUsageCache {
    /// The current facts, or the last known ones if the disk doesn't respond soon.
    pub fn get(&self) -> DiskUsage {
        let mut state = self.state.lock();
        state.requested += 1;
        let request = state.requested;
        self.changed.notify_all();
        let is_pending = |state: &mut CacheState| state.answered < request;
        self.changed
            .wait_while_for(&mut state, is_pending, DISK_TIMEOUT);
        state.facts.clone()
    }

    /// Waits for a request or for `timeout`, and then updates the facts. Returns false once the cache
    /// is closed.
    pub fn refresh(&self, timeout: Duration, read: impl FnOnce() -> DiskUsage) -> bool {
        let mut state = self.state.lock();
        let is_idle = |it: &mut CacheState| it.answered == it.requested && !it.is_closed;
        self.changed.wait_while_for(&mut state, is_idle, timeout);
        let request = state.requested;
        drop(state);
        let facts = read();
        let mut state = self.state.lock();
        (state.facts, state.answered) = (facts, request);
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
        let facts = |name: &str| DiskUsage {
            old_files: vec![name.to_owned()],
            ..DiskUsage::default()
        };
        cache.refresh(Duration::ZERO, || facts("old"));
        cache.refresh(Duration::ZERO, || {
            assert_eq!(cache.get().old_files, ["old"]);
            facts("new")
        });
        assert_eq!(cache.get().old_files, ["new"]);
    }
}
