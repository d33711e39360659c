//! A client timeout that shrinks under contention. Normally, clients get the full configured time.
//! While requests wait for connection slots or memory, slow clients are disconnected quickly, to
//! free what they hold.

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// The timeout that applies under contention, counted from the start of the client's current step.
const CONTENDED_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a request waits for permits before it signals contention. Usually, permits are released
/// sooner.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// The time that each client gets for its next step: a handshake, a request, or reading a part of
/// a response.
#[derive(Clone, Debug)]
pub struct AdaptiveTimeout {
    max: Duration,
    /// Notified when a request is waiting for a connection slot or for memory.
    contention: Arc<Notify>,
}

/// A future that completes when a client's time is up. It can be polled again afterwards, because a
/// timed-out connection is polled once more during its shutdown.
pub struct Deadline(Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>);

impl AdaptiveTimeout {
    #[must_use]
    pub fn new(max: Duration) -> Self {
        Self {
            max,
            contention: Arc::default(),
        }
    }

    #[must_use]
    pub const fn max(&self) -> Duration {
        self.max
    }

    /// Signals contention, which cuts all running deadlines down to `CONTENDED_TIMEOUT`.
    pub fn shorten(&self) {
        self.contention.notify_waiters();
    }

    #[must_use]
    pub fn deadline(&self) -> Deadline {
        self.deadline_after(self.max)
    }

    fn deadline_after(&self, max: Duration) -> Deadline {
        let contention = Arc::clone(&self.contention);
        let earliest = Instant::now() + CONTENDED_TIMEOUT;
        Deadline(Some(Box::pin(async move {
            let shortened = async {
                contention.notified().await;
                sleep(earliest.saturating_duration_since(Instant::now())).await;
            };
            tokio::select! {
                () = sleep(max) => {}
                () = shortened => {}
            }
        })))
    }

    /// Awaits `step` with the adaptive timeout.
    ///
    /// # Errors
    /// `TimedOut` if the deadline passes first.
    pub async fn limit<F: Future>(&self, step: F) -> io::Result<F::Output> {
        tokio::select! {
            biased;
            done = step => Ok(done),
            () = self.deadline() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Acquires `count` permits. While it waits, it signals contention, to evict slow and idle
    /// clients. Returns `None` only if the semaphore is closed.
    pub async fn acquire(
        &self,
        semaphore: &Arc<Semaphore>,
        count: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let mut acquisition = pin!(Arc::clone(semaphore).acquire_many_owned(count));
        loop {
            tokio::select! {
                biased;
                result = &mut acquisition => return result.ok(),
                () = sleep(GRACE_PERIOD) => self.shorten(),
            }
        }
    }
}

impl Future for Deadline {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if let Some(time) = &mut self.0 {
            ready!(time.as_mut().poll(context));
            self.0 = None;
        }
        Poll::Ready(())
    }
}

impl Sleep for Deadline {}

/// Lets hyper use the adaptive timeout. Hyper only uses this timer for reading request headers.
impl Timer for AdaptiveTimeout {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(self.deadline_after(duration))
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deadline_stays_over() {
        let mut deadline = AdaptiveTimeout::new(Duration::ZERO).deadline();
        for _ in 0..2 {
            (&mut deadline).await;
        }
    }
}
