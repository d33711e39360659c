//! The monotonic clock, and precise timeouts.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time of the machine's monotonic clock, which is the same for all processes.
#[must_use]
#[inline]
pub fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// A `timerfd` that wakes an event loop at a precise time, because Linux rounds the timeouts of
/// `epoll` up to milliseconds. On macOS it does nothing, so the caller must set a timeout as well.
#[derive(Debug)]
pub struct Timer(Option<OwnedFd>);

impl Timer {
    /// A timer that isn't set.
    ///
    /// # Errors
    /// If too many files are open.
    pub fn new() -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        {
            use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};

            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
            Ok(Self(Some(timer)))
        }
        #[cfg(target_os = "macos")]
        Ok(Self(None))
    }

    /// The file descriptor that becomes readable when the timer expires; `None` on macOS.
    #[must_use]
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.0.as_ref().map(AsFd::as_fd)
    }

    /// Lets the timer expire when [`now`] reaches `deadline`.
    ///
    /// # Errors
    /// If the deadline is out of range.
    #[cfg_attr(target_os = "macos", expect(unused_variables))]
    pub fn set(&self, deadline: Duration) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if let Some(timer) = &self.0 {
            use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};

            let when = Itimerspec {
                it_interval: Timespec::default(),
                it_value: deadline.try_into().map_err(io::Error::other)?,
            };
            timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &when)?;
        }
        Ok(())
    }
}
