//! The server's source of monotonic time and wall-clock time.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use roo_proto::ids::{Time, WallTime};

/// Monotonic and wall time.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
    /// The monotonic time at `origin`, in ms.
    origin_ms: u64,
}

impl Clock {
    /// A clock whose monotonic time starts at the current wall time.
    #[must_use]
    pub fn new() -> Self {
        let origin_ms = u64::try_from(wall_now().0).unwrap_or(0);
        Self {
            origin: Instant::now(),
            origin_ms,
        }
    }

    /// The monotonic time.
    #[must_use]
    #[inline]
    pub fn now(&self) -> Time {
        self.at(self.now_us())
    }

    /// The monotonic time in microseconds since the start, for measuring.
    #[must_use]
    #[inline]
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Converts a result of [`Self::now_us`] to a [`Time`].
    #[must_use]
    pub const fn at(&self, us: u64) -> Time {
        Time(self.origin_ms.saturating_add(us / 1000))
    }

    /// Converts a monotonic time to wall-clock time, for display.
    #[must_use]
    pub fn wall_at(&self, time: Time) -> WallTime {
        let now = self.now();
        let offset_ms =
            i64::try_from(time.0).unwrap_or(i64::MAX) - i64::try_from(now.0).unwrap_or(0);
        WallTime(wall_now().0.saturating_add(offset_ms))
    }

    /// The wall clock.
    #[must_use]
    pub fn wall(&self) -> WallTime {
        wall_now()
    }

    /// The wall clock, for comparisons with the dates in certificates.
    #[must_use]
    pub fn system_time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.wall().0.try_into().unwrap_or(0))
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}

#[allow(clippy::disallowed_methods)] // This is the wrapper that other code must use.
/// The wall clock.
#[must_use]
pub fn wall_now() -> WallTime {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    WallTime(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}
