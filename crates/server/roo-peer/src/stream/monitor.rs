//! Tells a slow network from a silent peer. Above the socket, both ends of a large message see only
//! silence:
//!
//! - The receiver gets nothing until a TLS record and an HTTP/2 frame are complete.
//! - The sender's TCP acknowledgements queue up behind its message. The other kernel takes them for
//!   lost, and holds back the heartbeats.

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

/// Calls a function whenever a part of a large message has crossed the network.
pub(super) struct Monitor {
    on_progress: Box<dyn FnMut() + Send + Sync>,
    next_sample: Pin<Box<Sleep>>,
    backlog: Backlog,
}

impl Monitor {
    pub(super) fn new(on_progress: impl FnMut() + Send + Sync + 'static) -> Self {
        Self {
            on_progress: Box::new(on_progress),
            next_sample: Box::pin(sleep(SAMPLE_INTERVAL)),
            backlog: Backlog::default(),
        }
    }

    pub(super) fn on_read(&mut self, bytes: usize) {
        self.backlog = Backlog::default();
        if bytes >= MIN_PROGRESS_BYTES {
            (self.on_progress)();
        }
    }

    /// Takes a sample if one is due, and wakes the task for the next one. Call it whenever there is
    /// nothing to read.
    pub(super) fn poll_send_queue(&mut self, socket: &TcpStream, context: &mut Context<'_>) {
        while !self.backlog.has_ended() && self.next_sample.as_mut().poll(context).is_ready() {
            self.next_sample
                .as_mut()
                .reset(Instant::now() + SAMPLE_INTERVAL);
            if self
                .backlog
                .sample(unacknowledged_bytes(socket).unwrap_or(0))
            {
                (self.on_progress)();
            }
        }
    }
}

/// The send queue since the last read. A frozen peer's kernel also acknowledges data, so only new
/// lows count as progress: later writes can't keep such a peer alive.
#[derive(Default)]
struct Backlog {
    lowest_bytes: Option<usize>,
}

impl Backlog {
    fn has_ended(&self) -> bool {
        self.lowest_bytes.is_some_and(|it| it < MIN_PROGRESS_BYTES)
    }

    /// Notes the size of the queue, and returns whether it's still draining.
    fn sample(&mut self, bytes: usize) -> bool {
        let before = self.lowest_bytes.unwrap_or(bytes);
        self.lowest_bytes = Some(before.min(bytes));
        before.saturating_sub(bytes) >= MIN_PROGRESS_BYTES && !self.has_ended()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_that_drains_slowly_is_progress() {
        for (case, samples, reports) in [
            ("slow network", [9000, 6000, 3000, 0], 2),
            ("fast network", [9000, 0, 0, 0], 0),
            ("dropped packets", [9000, 9000, 9500, 9900], 0),
            ("later writes", [3000, 9000, 6000, 3000], 0),
        ] {
            let mut backlog = Backlog::default();
            let progress = samples.into_iter().filter(|it| backlog.sample(*it));
            assert_eq!(progress.count(), reports, "{case}");
        }
    }
}
