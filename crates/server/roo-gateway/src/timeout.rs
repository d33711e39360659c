//! How long the server waits for a client: only briefly while others need its permit or its memory.

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// How long a client may take for a handshake, a request or a part of a response while others wait
/// for its permit.
const CONTENDED_TIMEOUT: Duration = Duration::from_millis(500);

/// How long somebody waits for a permit or for memory before the others must hurry: usually, they
/// give it back at once.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// The time that each client gets for its next step: a handshake, a request, or reading a part of
/// a response.
#[derive(Clone, Debug)]
pub struct AdaptiveTimeout {
    max: Duration,
    /// Somebody waits for a permit or for memory.
    contention: Arc<Notify>,
}

/// Ends when a client has had enough time. It stays over, because a connection that has failed is used once
/// more to close it.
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

    /// Gives all clients only a moment for the steps that they have begun.
    pub fn shorten(&self) {
        self.contention.notify_waiters();
    }

    #[must_use]
    pub fn deadline(&self) -> Deadline {
        self.after(self.max)
    }

    fn after(&self, max: Duration) -> Deadline {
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

    /// Waits until it's time to end clients whose last step is older than the result.
    pub async fn next_check(&self) -> Duration {
        tokio::select! {
            () = sleep((self.max / 2).max(GRACE_PERIOD)) => self.max,
            () = self.contention.notified() => {
                sleep(CONTENDED_TIMEOUT).await;
                CONTENDED_TIMEOUT.min(self.max)
            }
        }
    }

    /// Waits for a client's step.
    ///
    /// # Errors
    /// If it takes too long.
    pub async fn limit<F: Future>(&self, step: F) -> io::Result<F::Output> {
        tokio::select! {
            biased;
            done = step => Ok(done),
            () = self.deadline() => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Waits for permits or memory that clients share. Meanwhile, slow and idle ones must go. `None` only
    /// if the semaphore is closed.
    pub async fn acquire(
        &self,
        free: &Arc<Semaphore>,
        count: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let mut wanted = pin!(Arc::clone(free).acquire_many_owned(count));
        loop {
            tokio::select! {
                biased;
                got = &mut wanted => return got.ok(),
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

/// Hyper only measures how long a client takes for the head of its next request.
impl Timer for AdaptiveTimeout {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(self.after(duration))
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
