//! Waiting in tests that share the machine with others. A test waits for a state, never for a time,
//! and [`WAIT_TIMEOUT`] only guards against a hang.

use std::fmt::{Debug, Display};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::servers::pause;

/// How long tests wait for a server to reach a state. It's generous, since the machine may be busy.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

/// For a timeout that a test wants to see expire, but that must not expire during the steps before.
/// A busy machine can delay any step by a second or two.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

/// [`SHORT_TIMEOUT`] as in the client protocol and in zoo.cfg.
pub const SHORT_TIMEOUT_MS: i32 = 5_000;

/// For a timeout that must not be the reason why a test's wait ends: it's longer than [`WAIT_TIMEOUT`].
pub const LONG_TIMEOUT: Duration = Duration::from_secs(1_800);

/// [`LONG_TIMEOUT`] as in the client protocol and in zoo.cfg.
pub const LONG_TIMEOUT_MS: i32 = 1_800_000;

/// How long and how often to poll.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
}

impl Wait {
    /// Polls for at most [`WAIT_TIMEOUT`].
    pub const DEFAULT: Self = Self::at_most(WAIT_TIMEOUT);

    /// Polls at least once, with pauses that leave the CPU to the process that is waited for.
    pub const fn at_most(timeout: Duration) -> Self {
        let interval = Duration::from_millis(20);
        Self { timeout, interval }
    }

    /// Sets the pause between two polls.
    pub const fn every_ms(mut self, interval: u64) -> Self {
        self.interval = Duration::from_millis(interval);
        self
    }

    /// Polls until `attempt` succeeds. Its outer error ends the wait at once. Its inner error says
    /// why the wait goes on, and is reported after the timeout, together with `what`.
    pub fn poll<T, E: Display>(
        self,
        what: &str,
        mut attempt: impl FnMut() -> Result<Result<T, E>>,
    ) -> Result<T> {
        let (began, timeout) = (Instant::now(), self.timeout);
        loop {
            match attempt()? {
                Ok(value) => return Ok(value),
                Err(_) if began.elapsed() < timeout => pause(self.interval),
                Err(why) => bail!("timed out after {timeout:?} waiting until {what}: {why:#}"),
            }
        }
    }

    /// Polls until `condition` is true. An error ends the wait at once.
    pub fn until(self, what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
        self.until_some(what, || Ok(condition()?.then_some(())))
    }

    /// Polls until `get` returns a value. An error ends the wait at once.
    pub fn until_some<T>(
        self,
        what: &str,
        mut get: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        self.poll(what, || Ok(get()?.ok_or("it hasn't happened")))
    }

    /// Repeats `attempt` after any error, and reports the last one after the timeout.
    pub fn until_ok<T>(self, what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        self.poll(what, || Ok(attempt()))
    }
}

/// [`Wait::until`] with the default timeout.
pub fn wait_until(what: &str, condition: impl FnMut() -> Result<bool>) -> Result<()> {
    Wait::DEFAULT.until(what, condition)
}

/// Like [`wait_until`], for a `#[test]` that unwraps its errors.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what` in the message.
#[track_caller]
pub fn await_true(what: &str, mut is_true: impl FnMut() -> bool) {
    await_value(what, &mut is_true, |is_true| *is_true);
}

/// Polls until `get` returns a value, and returns that.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what` in the message.
#[track_caller]
pub fn await_some<T: Debug>(what: &str, get: impl FnMut() -> Option<T>) -> T {
    await_value(what, get, Option::is_some).expect("it was just checked")
}

/// Polls until `get` returns a value that fits, and returns that.
///
/// # Panics
/// After [`WAIT_TIMEOUT`], with `what` and the last value in the message.
#[track_caller]
pub fn await_value<T: Debug>(
    what: &str,
    mut get: impl FnMut() -> T,
    fits: impl Fn(&T) -> bool,
) -> T {
    let waited = Wait::DEFAULT.every_ms(10).poll(what, || {
        let began = Instant::now();
        let value = get();
        if fits(&value) {
            return Ok(Ok(value));
        }
        // Some polls start a process or fetch all metrics. Without a longer pause, they would take
        // the CPU from the servers.
        pause((began.elapsed() * 2).min(Duration::from_millis(200)));
        Ok(Err(format!("the last value was {value:?}")))
    });
    match waited {
        Ok(value) => value,
        Err(error) => panic!("{error:#}"),
    }
}

/// Checks all cases at the same time, so that their timeouts don't add up.
///
/// # Panics
/// If a check does.
pub fn concurrently<T: Send>(cases: impl IntoIterator<Item = T>, check: impl Fn(T) + Sync) {
    let check = &check;
    thread::scope(|scope| {
        for case in cases {
            scope.spawn(move || check(case));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_reports_the_last_error_and_a_fatal_error_ends_the_wait() {
        let timed_out = Wait::at_most(Duration::ZERO).until_ok::<()>("it works", || bail!("busy"));
        let message = timed_out.unwrap_err().to_string();
        assert_eq!(message, "timed out after 0ns waiting until it works: busy");
        let fatal = wait_until("it works", || bail!("it has ended"));
        assert_eq!(fatal.unwrap_err().to_string(), "it has ended");
    }
}
