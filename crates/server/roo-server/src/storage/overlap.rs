//! Decides whether a sync of the log begins before the previous ones have ended (ADR 0047).
//!
//! Overlapping only helps if syncs are slow, and if concurrent syncs are as fast as a single one.
//! On most disks they aren't, so the server tries it briefly, and backs off exponentially if it
//! doesn't help.

use std::time::{Duration, Instant};

use roo_base::limits;

/// The maximum number of concurrent syncs of the log, each on its own thread.
const OVERLAPPING_SYNCS: u32 = 8;

/// The initial `credit`, a score of how well overlapping works. An overlapping sync earns one point
/// if it's about as fast as a single one, and costs two otherwise. When the points run out,
/// overlapping is paused.
const FIRST_CREDIT: u32 = 4;
const MAX_CREDIT: u32 = 64;

/// After `n` failed attempts in a row, the next one waits for 2^(n - 1) seconds; `n` grows up to
/// this.
const MAX_FAILURES: u32 = 7;

/// The median of the last seven durations. It ignores outliers, such as a stall or a sync that also
/// preallocates log space.
#[derive(Debug, Default)]
pub struct RecentMedian([Duration; 7]);

impl RecentMedian {
    pub fn add(&mut self, time: Duration) {
        self.0.rotate_right(1);
        self.0[0] = time;
    }

    #[must_use]
    pub fn get(&self) -> Duration {
        let mut sorted = self.0;
        sorted.sort_unstable();
        sorted[sorted.len() / 2]
    }
}

/// Measures syncs, and decides whether and when they may overlap. The durations don't include the
/// writes, which never overlap.
#[derive(Debug)]
pub struct Overlap {
    /// How long a sync takes that begins while no other one is in progress.
    single_sync_time: RecentMedian,
    credit: u32,
    failures: u32,
    paused_until: Option<Instant>,
}

impl Default for Overlap {
    fn default() -> Self {
        Self {
            single_sync_time: RecentMedian::default(),
            credit: FIRST_CREDIT,
            failures: 0,
            paused_until: None,
        }
    }
}

impl Overlap {
    /// Whether syncs may overlap.
    #[must_use]
    pub fn is_on(&self, now: Instant) -> bool {
        self.single_sync_time.get() >= limits::QUICK_SYNC && !self.is_paused(now)
    }

    fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    /// How long the next sync must wait, unless a running one ends first. `running` syncs are in
    /// progress, and the latest began `age` ago. Syncs are spread evenly over time, so that a burst
    /// doesn't occupy all sync threads at once.
    #[must_use]
    pub fn delay(&self, running: u32, age: Duration) -> Duration {
        if running >= (self.credit / 2).clamp(2, OVERLAPPING_SYNCS) {
            return limits::LONG_WAIT;
        }
        (self.single_sync_time.get() / OVERLAPPING_SYNCS).saturating_sub(age)
    }

    /// Records how long a sync took.
    pub fn on_sync(&mut self, took: Duration, began_alone: bool, now: Instant) {
        if began_alone {
            self.single_sync_time.add(took);
        } else if self.is_paused(now) {
            // Ignore a sync that is left over from before overlapping was paused.
        } else if took <= self.single_sync_time.get() * 4 / 3 {
            self.credit = (self.credit + 1).min(MAX_CREDIT);
            if self.credit == MAX_CREDIT {
                self.failures = 0;
            }
        } else if let Some(credit) = self.credit.checked_sub(2) {
            self.credit = credit;
        } else {
            self.paused_until = Some(now + Duration::from_secs(1 << self.failures));
            self.failures = (self.failures + 1).min(MAX_FAILURES - 1);
            self.credit = FIRST_CREDIT;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_millis(2);

    fn disk(sync: Duration, now: Instant) -> Overlap {
        let mut overlap = Overlap::default();
        (0..4).for_each(|_| overlap.on_sync(sync, true, now));
        overlap
    }

    #[test]
    fn a_fast_disk_has_one_sync_at_a_time_even_after_a_stall() {
        let now = Instant::now();
        let mut overlap = disk(SYNC / 10, now);
        overlap.on_sync(SYNC * 1000, true, now);
        assert!(!overlap.is_on(now));
    }

    #[test]
    fn more_syncs_overlap_when_that_has_cost_nothing() {
        let now = Instant::now();
        let mut overlap = disk(SYNC, now);
        assert_eq!(overlap.delay(1, Duration::ZERO), SYNC / 8);
        assert_eq!(overlap.delay(2, SYNC), limits::LONG_WAIT);
        (0..20).for_each(|_| overlap.on_sync(SYNC, false, now));
        assert!(overlap.is_on(now));
        assert_eq!(overlap.delay(7, SYNC), Duration::ZERO);
        assert_eq!(overlap.delay(8, SYNC), limits::LONG_WAIT);
    }

    #[test]
    fn a_disk_that_queues_syncs_is_tried_less_and_less_often() {
        let mut now = Instant::now();
        let mut overlap = disk(SYNC, now);
        for seconds in [1, 2, 4, 8, 16, 32, 64, 64] {
            assert!(overlap.is_on(now));
            (0..3).for_each(|_| overlap.on_sync(2 * SYNC, false, now));
            assert!(!overlap.is_on(now + Duration::from_millis(seconds * 999)));
            now += Duration::from_secs(seconds);
        }
    }
}
