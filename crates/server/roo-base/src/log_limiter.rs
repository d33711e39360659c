//! Limits how often a recurring message is logged, across all threads.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use roo_proto::ids::Time;

use crate::limits;

const DEFAULT_INTERVAL: Duration = Duration::from_millis(limits::WARN_INTERVAL_MS);

/// How many refused clients are logged per minute.
const REFUSALS_LOGGED: u32 = 20;

/// Allows a number of log lines per interval, by default one per minute. An interval begins with
/// its first line.
#[derive(Debug)]
pub struct LogLimiter {
    max_lines: u32,
    interval: Duration,
    /// The monotonic time in ms at which the current interval ends.
    interval_end: AtomicU64,
    /// How many more lines the current interval allows.
    lines_left: AtomicU32,
    /// Lines that [`Self::admit`] has suppressed since it last allowed one.
    suppressed: AtomicU64,
}

impl Default for LogLimiter {
    fn default() -> Self {
        Self::once_per(DEFAULT_INTERVAL)
    }
}

impl LogLimiter {
    #[must_use]
    pub const fn once_per(interval: Duration) -> Self {
        Self {
            max_lines: 1,
            interval,
            interval_end: AtomicU64::new(0),
            lines_left: AtomicU32::new(0),
            suppressed: AtomicU64::new(0),
        }
    }

    /// A limiter for lines about refused clients. It allows several per minute, because each may
    /// name a different client.
    #[must_use]
    pub fn for_refusals() -> Self {
        Self {
            max_lines: REFUSALS_LOGGED,
            ..Self::default()
        }
    }

    /// Whether a line should be logged now. If so, counts it against the limit.
    pub fn is_due(&self, now: Time) -> bool {
        let renew = |end: u64| (now.0 >= end).then(|| now.after(self.interval).0);
        if self
            .interval_end
            .try_update(Relaxed, Relaxed, renew)
            .is_ok()
        {
            self.lines_left.store(self.max_lines - 1, Relaxed);
            return true;
        }
        let take = |left: u32| left.checked_sub(1);
        self.lines_left.try_update(Relaxed, Relaxed, take).is_ok()
    }

    /// Counts a line against the limit. Returns `None` if it must be suppressed, otherwise the
    /// number of lines suppressed since the last logged one.
    pub fn admit(&self, now: Time) -> Option<u64> {
        if self.is_due(now) {
            return Some(self.suppressed.swap(0, Relaxed));
        }
        self.suppressed.fetch_add(1, Relaxed);
        None
    }

    /// Ends the current interval, so that the next line is logged at once.
    pub fn reset(&self) {
        self.interval_end.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_warning_a_minute_is_enough() {
        let warning = LogLimiter::default();
        let times = [1000, 1000, 1000 + limits::WARN_INTERVAL_MS];
        assert_eq!(
            times.map(|at| warning.is_due(Time(at))),
            [true, false, true]
        );
    }

    #[test]
    fn a_reset_allows_one_line_at_once() {
        let warning = LogLimiter::default();
        assert!(warning.is_due(Time(1)));
        warning.reset();
        assert_eq!([2, 3].map(|at| warning.is_due(Time(at))), [true, false]);
    }

    #[test]
    fn a_flood_of_refusals_takes_few_lines() {
        let limiter = LogLimiter::for_refusals();
        let logged = (0..1000).filter(|_| limiter.admit(Time(5)).is_some());
        assert_eq!(logged.count(), REFUSALS_LOGGED as usize);
        let later = Time(5 + 2 * limits::WARN_INTERVAL_MS);
        let skipped = 1000 - u64::from(REFUSALS_LOGGED);
        assert_eq!(limiter.admit(later), Some(skipped));
        assert_eq!(limiter.admit(later), Some(0));
    }
}
