//! Tells a slow network from a silent peer. Above the socket, both ends of a large message see only
//! silence:
//!
//! - The receiver gets nothing until a TLS record and an HTTP/2 frame are complete.
//! - The sender's TCP acknowledgements queue up behind its message. The other kernel takes them for
//!   lost, and holds back the heartbeats.

use std::io;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use roo_os::tcp::unacknowledged_bytes;
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

/// The smallest amount that counts as part of a message. That's less than a full TCP segment, and
/// more than HTTP/2's pings, which even a server whose replication is stuck keeps sending.
const MIN_PROGRESS_BYTES: usize = 256;

/// How often the send queue is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Calls a function whenever a part of a large message has crossed the network, and notices when
/// nothing does.
pub(super) struct Monitor {
    on_progress: Box<dyn FnMut() + Send + Sync>,
    next_sample: Pin<Box<Sleep>>,
    backlog: Backlog,
    idle: IdleTimer,
}

impl Monitor {
    pub(super) fn new(idle: IdleTimer, on_progress: impl FnMut() + Send + Sync + 'static) -> Self {
        Self {
            on_progress: Box::new(on_progress),
            next_sample: Box::pin(sleep(SAMPLE_INTERVAL)),
            backlog: Backlog::default(),
            idle,
        }
    }

    pub(super) fn on_read(&mut self, bytes: usize) {
        self.backlog = Backlog::default();
        self.idle.reset();
        if bytes >= MIN_PROGRESS_BYTES {
            (self.on_progress)();
        }
    }

    pub(super) const fn on_write(&mut self, bytes: usize) {
        self.backlog.on_write(bytes);
    }

    /// Takes a sample if one is due, and wakes the task for the next one. Call it whenever there is
    /// nothing to read. Fails if the connection has been idle for too long.
    pub(super) fn poll_idle(
        &mut self,
        socket: &TcpStream,
        context: &mut Context<'_>,
    ) -> io::Result<()> {
        while !self.backlog.has_ended() && self.next_sample.as_mut().poll(context).is_ready() {
            self.next_sample
                .as_mut()
                .reset(Instant::now() + SAMPLE_INTERVAL);
            if self
                .backlog
                .sample(unacknowledged_bytes(socket).unwrap_or(0))
            {
                self.idle.reset();
                (self.on_progress)();
            }
        }
        self.idle.check(context)
    }
}

/// Measures how long a connection has been idle. HTTP/2's own timeout won't do: it waits for the
/// response to a ping, which may be queued behind any amount of data.
///
/// It counts its own ticks, so that a pause of this process isn't held against the peer.
pub(crate) struct IdleTimer {
    next_tick: Pin<Box<Sleep>>,
    interval: Duration,
    timeout: Duration,
    elapsed: Duration,
}

impl IdleTimer {
    /// For a connection that is probed after `interval`, and then has `timeout` to respond.
    pub(crate) fn new(interval: Duration, timeout: Duration) -> Self {
        Self {
            next_tick: Box::pin(sleep(interval)),
            interval,
            timeout: timeout.saturating_add(interval),
            elapsed: Duration::ZERO,
        }
    }

    const fn reset(&mut self) {
        self.elapsed = Duration::ZERO;
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.elapsed <= self.timeout {
            if self.next_tick.as_mut().poll(context).is_pending() {
                return Ok(());
            }
            self.next_tick.set(sleep(self.interval));
            self.elapsed += self.interval;
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

/// What was in the send queue at the first sample after a read. Only those bytes can hold up the
/// acknowledgement of that read. Later ones don't count, because a frozen peer's kernel would also
/// take them.
#[derive(Default)]
struct Backlog {
    remaining_bytes: Option<usize>,
    later_bytes: usize,
}

impl Backlog {
    fn has_ended(&self) -> bool {
        self.remaining_bytes
            .is_some_and(|it| it < MIN_PROGRESS_BYTES)
    }

    const fn on_write(&mut self, bytes: usize) {
        if self.remaining_bytes.is_some() {
            self.later_bytes = self.later_bytes.saturating_add(bytes);
        }
    }

    /// Notes the size of the whole send queue, and returns whether the backlog is still draining.
    fn sample(&mut self, queued_bytes: usize) -> bool {
        let remaining = queued_bytes.saturating_sub(self.later_bytes);
        let before = self.remaining_bytes.replace(remaining).unwrap_or(remaining);
        before.saturating_sub(remaining) >= MIN_PROGRESS_BYTES && !self.has_ended()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_that_drains_slowly_is_progress() {
        for (case, written, samples, reports) in [
            ("slow network", 0, [9000, 6000, 3000, 0], 2),
            ("fast network", 0, [9000, 0, 0, 0], 0),
            ("dropped packets", 300, [9000, 9300, 9600, 9900], 0),
            ("growing queue", 2000, [6000, 7000, 8000, 9000], 3),
            ("only later writes", 3000, [3000, 3000, 3000, 3000], 0),
        ] {
            let mut backlog = Backlog::default();
            let progress = samples.into_iter().filter(|it| {
                backlog.on_write(written);
                backlog.sample(*it)
            });
            assert_eq!(progress.count(), reports, "{case}");
        }
    }
}
