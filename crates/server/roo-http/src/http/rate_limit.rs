//! Limits how often snapshots can be taken and restored over HTTP.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Limits how often a command may be used.
pub(super) struct RateLimits {
    pub(super) restore: Arc<RateLimit>,
    pub(super) snapshot: RateLimit,
}

impl RateLimits {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            restore: Arc::new(RateLimit::new(interval)),
            // Apache ZooKeeper interprets the milliseconds as microseconds for this command.
            snapshot: RateLimit::new(interval / 1000),
        }
    }
}

pub(super) struct RateLimit {
    interval: Duration,
    last: Mutex<Option<Instant>>,
}

impl RateLimit {
    const fn new(interval: Duration) -> Self {
        Self {
            interval,
            last: Mutex::new(None),
        }
    }

    /// Records a use and returns true, unless the last recorded use was less than `interval` ago.
    pub(super) fn try_acquire(&self, now: Instant) -> bool {
        let mut last = self.last.lock();
        let is_allowed = last.is_none_or(|last| now >= last + self.interval);
        if is_allowed {
            *last = Some(now);
        }
        is_allowed
    }

    /// Takes back the use that [`Self::try_acquire`] has just allowed.
    pub(super) fn release(&self) {
        *self.last.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_may_be_used_again_after_the_interval() {
        let limits = RateLimits::new(Duration::from_secs(300));
        let now = Instant::now();
        let later = |ms| now + Duration::from_millis(ms);
        let uses = [0, 299, 300, 599, 600].map(|ms| limits.snapshot.try_acquire(later(ms)));
        assert_eq!(uses, [true, false, true, false, true]);
        let uses = [0, 299_999, 300_000].map(|ms| limits.restore.try_acquire(later(ms)));
        assert_eq!(uses, [true, false, true]);
    }
}
