//! Limits a recurring warning to one log line per minute, across all threads.

use std::sync::atomic::{AtomicU64, Ordering};

use roo_proto::ids::Time;

use crate::limits;

/// The rate limiter for one warning. Holds the monotonic time in ms at which it may be logged
/// again.
#[derive(Debug, Default)]
pub struct RareWarning(AtomicU64);

impl RareWarning {
    /// Whether the warning should be logged now. If so, starts the next interval.
    pub fn is_due(&self, now: Time) -> bool {
        let next = now.0 + limits::WARN_INTERVAL_MS;
        let due = |at: u64| (now.0 >= at).then_some(next);
        let order = Ordering::Relaxed;
        self.0.fetch_update(order, order, due).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_warning_a_minute_is_enough() {
        let warning = RareWarning::default();
        let times = [1000, 1000, 1000 + limits::WARN_INTERVAL_MS];
        assert_eq!(
            times.map(|at| warning.is_due(Time(at))),
            [true, false, true]
        );
    }
}
