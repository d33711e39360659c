//! Decides when to take a snapshot: after a number of records or bytes. Part of that number is
//! random, so that the servers of an ensemble don't all take their snapshots at the same time.
//! Java: `SyncRequestProcessor.shouldSnapshot`.

use roo_proto::knob::Knob;

use crate::event::LogLimits;

/// A snapshot is due when a start would need this many logs. Each restart adds a log, and cleanup
/// scripts for Apache ZooKeeper, which takes a snapshot at every start, often keep only three.
const MAX_LOGS: Knob = Knob::new("logs per snapshot", 3, 2);

/// Counts appended records, and decides when to roll the log and take a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotSchedule {
    count_limit: u64,
    bytes_limit: u64,
    pub(crate) log_limits: LogLimits,
    random: fastrand::Rng,
    /// The number of records in this interval.
    count: u64,
    /// The number of bytes in this interval.
    bytes: u64,
    /// The interval ends when `count` exceeds this random threshold.
    count_due: u64,
    /// The interval ends when `bytes` exceeds this random threshold.
    bytes_due: u64,
    /// The estimated size of a snapshot. It stays 0 if the operator has set `snapCount`, because
    /// only the default interval grows with the tree.
    snapshot_bytes: u64,
    /// The bytes in finished intervals since the last complete snapshot began.
    logged: u64,
    /// The part of `logged` that the running snapshot contains.
    ///
    /// Invariant: `covered <= logged`.
    covered: u64,
    /// The records and bytes replayed at startup, until `on_serving` counts them.
    replayed: (u64, u64),
    /// The number of logs that were replayed at startup; 0 once a snapshot has begun.
    replayed_logs: usize,
    /// Whether a record has been appended since the start, which begins a new log.
    has_new_log: bool,
    /// A random number that varies the snapshot interval of a large tree.
    jitter: u64,
    is_running: bool,
    /// Whether another snapshot must follow the running one.
    ///
    /// Invariant: only set while a snapshot is running.
    is_outdated: bool,
}

impl SnapshotSchedule {
    /// `count_limit` is at least 2 records. If `bytes_limit` is 0, only records count.
    pub(crate) fn new(count_limit: u64, bytes_limit: u64, seed: u64) -> Self {
        let mut this = Self {
            count_limit: count_limit.max(2),
            bytes_limit,
            log_limits: LogLimits::NONE,
            random: fastrand::Rng::with_seed(seed),
            count: 0,
            bytes: 0,
            count_due: 0,
            bytes_due: 0,
            snapshot_bytes: 0,
            logged: 0,
            covered: 0,
            replayed: (0, 0),
            replayed_logs: 0,
            has_new_log: false,
            jitter: seed,
            is_running: false,
            is_outdated: false,
        };
        this.start_interval();
        this
    }

    /// Checks the invariants.
    pub(crate) fn check(&self) {
        assert!(
            self.covered <= self.logged,
            "the snapshot covers more than was logged"
        );
        assert!(
            self.is_running || !self.is_outdated,
            "a snapshot is queued, but none is running"
        );
    }

    /// Resets the counters, and picks new thresholds between half of each limit and the limit.
    fn start_interval(&mut self) {
        self.count = 0;
        self.bytes = 0;
        // With a configured `snapCount` (`snapshot_bytes` is 0), the threshold is at least half of
        // the limit, as in Apache ZooKeeper. With the default, it's at least seven eighths, which
        // means fewer snapshots.
        let (shortest, spread) = match self.snapshot_bytes {
            0 => (self.count_limit / 2, self.count_limit / 2),
            _ => (
                self.count_limit - self.count_limit / 8,
                self.count_limit / 8,
            ),
        };
        self.count_due = shortest + self.random_below(spread);
        self.bytes_due = self.bytes_limit / 2 + self.random_below(self.bytes_limit / 2);
    }

    /// A random number below `n`, or 0 if `n` is 0.
    fn random_below(&mut self, n: u64) -> u64 {
        self.random.u64(..n.max(1))
    }

    /// Counts records. Returns true if they end an interval, so that a snapshot may be due.
    pub(crate) fn on_append(&mut self, count: usize, bytes: usize) -> bool {
        self.has_new_log = true;
        self.count += count as u64;
        self.bytes += bytes as u64;
        let due = self.count > self.count_due
            || (self.bytes_limit > 0 && self.bytes > self.bytes_due)
            || self.bytes > self.with_jitter(self.log_limits.hard_bytes);
        if due {
            self.logged += self.bytes;
            self.start_interval();
        }
        due
    }

    /// Stores how many records, bytes and logs were replayed at startup.
    pub(crate) const fn set_replayed(&mut self, records: u64, bytes: u64, logs: usize) {
        self.replayed = (records, bytes);
        self.replayed_logs = logs;
    }

    /// Whether restarts have added so many logs that a snapshot is due.
    pub(crate) fn has_too_many_logs(&self) -> bool {
        self.replayed_logs + usize::from(self.has_new_log) >= MAX_LOGS.get()
    }

    /// Adds the replayed records to the counters. This waits until the server is serving, because a
    /// snapshot that became due earlier would be skipped.
    pub(crate) fn on_serving(&mut self) {
        let (count, bytes) = core::mem::take(&mut self.replayed);
        self.count += count;
        self.bytes += bytes;
    }

    /// The leader's snapshot has replaced the log.
    pub(crate) const fn on_installed(&mut self) {
        (self.logged, self.covered, self.replayed) = (0, 0, (0, 0));
        self.replayed_logs = 0;
    }

    /// Makes the intervals depend on the size of the tree.
    pub(crate) const fn set_snapshot_bytes(&mut self, bytes: u64) {
        self.snapshot_bytes = bytes;
    }

    /// Whether the end of an interval should trigger a snapshot. Waiting until the log is as large
    /// as a snapshot means that snapshots at most double the bytes written. The wait ends earlier
    /// if disk space is short, or at half of `bytes_limit`.
    // Compat: C-349 in differences.md: Apache ZooKeeper's interval doesn't depend on the size of
    // the tree.
    pub(crate) fn is_worthwhile(&self) -> bool {
        self.logged >= self.with_jitter(self.snapshot_bytes.min(self.log_limits.soft_bytes))
            || (self.bytes_limit > 0 && self.logged > self.bytes_limit / 2)
    }

    /// Adds up to a quarter, which keeps the servers from taking their snapshots together.
    const fn with_jitter(&self, bytes: u64) -> u64 {
        bytes.saturating_add((bytes / 4).saturating_mul(self.jitter % 100) / 100)
    }

    /// Returns whether a snapshot can start now, and marks it as running.
    pub(crate) fn try_start(&mut self) -> bool {
        if !self.is_running {
            self.covered = self.logged;
            self.replayed_logs = 0;
        }
        !core::mem::replace(&mut self.is_running, true)
    }

    /// Like [`Self::try_start`], for a snapshot that must contain the latest changes: if an earlier
    /// one is still being written, another one follows it.
    pub(crate) fn start_or_queue(&mut self) -> bool {
        self.is_outdated = self.is_running;
        self.try_start()
    }

    /// Marks the running snapshot as finished. Returns whether another one must follow.
    pub(crate) fn on_ended(&mut self, is_written: bool) -> bool {
        let covered = core::mem::take(&mut self.covered);
        if is_written {
            self.logged -= covered;
            self.jitter = self.random.u64(..);
        }
        self.is_running = false;
        core::mem::take(&mut self.is_outdated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_between_half_and_the_whole_count() {
        let mut snapshotting = SnapshotSchedule::new(100, 0, 7);
        for _ in 0..50 {
            let appended = (1..).find(|_| snapshotting.on_append(1, 10)).unwrap();
            assert!((50..=101).contains(&appended), "{appended}");
        }
    }

    #[test]
    fn bytes_count_too() {
        let mut snapshotting = SnapshotSchedule::new(u64::MAX, 1_000, 7);
        let appended = (1..).find(|_| snapshotting.on_append(1, 100)).unwrap();
        assert!((5..=11).contains(&appended), "{appended}");
    }

    /// A schedule that waits for 8,000 to 10,000 bytes.
    fn of_a_large_tree() -> SnapshotSchedule {
        let mut schedule = SnapshotSchedule::new(100, 0, 7);
        schedule.set_snapshot_bytes(8_000);
        schedule
    }

    fn records_until_snapshot(schedule: &mut SnapshotSchedule) -> usize {
        let starts = |_: &usize| schedule.on_append(1, 1) && schedule.is_worthwhile();
        let records = (1..20_000).find(starts).unwrap();
        assert!(schedule.try_start());
        records
    }

    #[test]
    fn replayed_records_count_once_the_server_serves() {
        for is_installed in [false, true] {
            let mut schedule = of_a_large_tree();
            schedule.set_replayed(10_000, 10_000, 1);
            // A catch-up.
            for _ in 0..300 {
                schedule.on_append(1, 1);
            }
            if is_installed {
                schedule.on_installed();
            }
            schedule.on_serving();
            let records = records_until_snapshot(&mut schedule);
            assert_eq!(records == 1, !is_installed, "{records}");
        }
    }

    #[test]
    fn a_failed_snapshot_is_repeated_with_the_next_log_file() {
        let mut schedule = of_a_large_tree();
        assert!(records_until_snapshot(&mut schedule) > 5_000);
        schedule.on_ended(false);
        assert!(records_until_snapshot(&mut schedule) <= 101);
        schedule.on_ended(true);
        assert!(records_until_snapshot(&mut schedule) > 5_000);
    }

    #[test]
    fn the_third_log_makes_one_snapshot_due() {
        for logs in 0..5 {
            let mut schedule = of_a_large_tree();
            schedule.set_replayed(5, 5, logs);
            assert_eq!(schedule.has_too_many_logs(), logs >= 3);
            schedule.on_append(1, 1);
            assert_eq!(schedule.has_too_many_logs(), logs >= 2);
            assert!(schedule.try_start());
            assert!(!schedule.has_too_many_logs());
        }
    }

    #[test]
    fn a_small_disk_first_ends_the_wait_of_a_large_tree_and_then_overrides_the_count() {
        let records = |soft_bytes, hard_bytes| {
            let mut schedule = of_a_large_tree();
            schedule.log_limits = LogLimits {
                soft_bytes,
                hard_bytes,
            };
            records_until_snapshot(&mut schedule)
        };
        assert!((1_000..1_400).contains(&records(1_000, 2_000)));
        assert!((50..=101).contains(&records(10, u64::MAX)));
        assert!((20..=26).contains(&records(10, 20)));
    }

    #[test]
    fn one_at_a_time() {
        let mut snapshotting = SnapshotSchedule::new(2, 0, 1);
        assert!(snapshotting.try_start());
        assert!(!snapshotting.try_start());
        assert!(!snapshotting.on_ended(true));
        assert!(snapshotting.try_start());
        assert!(!snapshotting.start_or_queue());
        assert!(snapshotting.on_ended(true));
        assert!(snapshotting.start_or_queue());
        assert!(!snapshotting.on_ended(true));
    }

    #[test]
    fn a_large_tree_waits_for_a_log_of_its_own_size() {
        let snapshots = |snapshot_bytes, record_bytes| {
            let mut schedule = SnapshotSchedule::new(100, 1_000_000, 7);
            schedule.set_snapshot_bytes(snapshot_bytes);
            let mut takes = || {
                let is_due = schedule.on_append(1, record_bytes) && schedule.is_worthwhile();
                is_due && schedule.try_start() && !schedule.on_ended(true)
            };
            (0..100_000).filter(|_| takes()).count()
        };
        assert!((1_000..1_150).contains(&snapshots(40, 1)));
        assert!(snapshots(0, 1) >= 1_000);
        assert!((7..=10).contains(&snapshots(10_000, 1)));
        assert!((99..=200).contains(&snapshots(1 << 30, 1_000)));
    }
}
