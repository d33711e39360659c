//! Limits incoming bodies and messages: their memory on all connections together, and the time that
//! each may take. The memory of a message is held until its request is done.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, BodyDataStream, HttpBody as _};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::problem::Problem;
use crate::timeout::{AdaptiveTimeout, Deadline};

/// A message's deadline is renewed each time this many bytes of it have arrived.
const DEADLINE_RENEWAL_BYTES: usize = 256 * 1024;

/// The memory reserved for a message, released on drop.
pub(crate) type MessagePermit = Option<OwnedSemaphorePermit>;

/// Reserves memory and enforces deadlines for the consecutive messages of one stream.
#[derive(Clone)]
pub(crate) struct ReceiveBudget(Arc<Mutex<MessageState>>);

/// The accounting for the message that is currently being received.
struct MessageState {
    received_bytes: usize,
    memory: Arc<Semaphore>,
    reserved: MessagePermit,
    /// A reservation that is still waiting for memory, for the bytes that arrived last.
    pending_reservation: Option<Pin<Box<dyn Future<Output = MessagePermit> + Send>>>,
    timeout: AdaptiveTimeout,
    /// Set while the server waits for the rest of a message.
    deadline: Option<Deadline>,
    /// Bytes received since the deadline was last renewed.
    bytes_since_renewal: usize,
    /// Whether this is the stream's first message, whose deadline runs even before its first byte.
    is_first_message: bool,
    /// Whether the size is rounded up to whole KiB. It isn't for a session's messages, so that
    /// small ones reserve nothing, and a session keeps working while others exhaust the budget.
    rounds_up: bool,
}

impl MessageState {
    fn add_permit(&mut self, more: MessagePermit) {
        match (&mut self.reserved, more) {
            (Some(held), Some(more)) => held.merge(more),
            (held, more) => *held = more,
        }
    }
}

impl ReceiveBudget {
    /// Creates the budget for a new stream. `memory` is the shared pool, with one permit per KiB.
    pub(crate) fn new(memory: &Arc<Semaphore>, timeout: &AdaptiveTimeout) -> Self {
        Self(Arc::new(Mutex::new(MessageState {
            received_bytes: 0,
            memory: Arc::clone(memory),
            reserved: None,
            pending_reservation: None,
            timeout: timeout.clone(),
            deadline: None,
            bytes_since_renewal: 0,
            is_first_message: true,
            rounds_up: false,
        })))
    }

    /// Receives a whole body as one message, which keeps its memory until it's dropped.
    pub(crate) async fn receive_all(self, body: Body, max: usize) -> Result<Bytes, Problem> {
        let too_large = || {
            let why = format!("the body is larger than {max} bytes (see jute.maxbuffer)");
            Err(Problem::too_large(&why))
        };
        if body.size_hint().lower() > max as u64 {
            return too_large();
        }
        self.0.lock().rounds_up = true;
        let (mut body, mut buffer) = (body.into_data_stream(), BytesMut::new());
        while let Some(chunk) = self.next_chunk(&mut body).await? {
            if buffer.len() + chunk.len() > max {
                return too_large();
            }
            buffer.extend_from_slice(&chunk);
            self.reserve(chunk.len()).await?;
        }
        Ok(with_guard(buffer.freeze(), self.finish()))
    }

    /// Waits for the next chunk of a body. Fails if the current message misses its deadline.
    async fn next_chunk(&self, body: &mut BodyDataStream) -> Result<Option<Bytes>, Problem> {
        tokio::select! {
            biased;
            chunk = body.next() => chunk.transpose().map_err(|_| {
                Problem::new(StatusCode::BAD_REQUEST, "MARSHALLING_ERROR", "the body is incomplete")
            }),
            _ = poll_fn(|context| self.poll_overdue(context)) => {
                let why = "timed out reading the request body";
                Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "REQUEST_TIMEOUT", why))
            }
        }
    }

    /// Counts received bytes, and waits until memory is reserved for them or the deadline passes.
    async fn reserve(&self, bytes: usize) -> Result<(), Problem> {
        self.record_received(bytes);
        let reserved = poll_fn(|context| self.poll_memory(context)).await;
        reserved.map_err(|_| {
            let why = "too many large requests are arriving: try again later";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "THROTTLED_OP", why)
        })
    }

    /// Marks the current message as complete, and hands its memory reservation to the caller.
    pub(crate) fn finish(&self) -> MessagePermit {
        let mut state = self.0.lock();
        (
            state.received_bytes,
            state.bytes_since_renewal,
            state.is_first_message,
        ) = (0, 0, false);
        (state.deadline, state.pending_reservation) = (None, None);
        state.reserved.take()
    }

    /// Subtracts received bytes that don't belong to the message, such as WebSocket pings.
    pub(crate) fn skip(&self, bytes: usize) {
        let mut state = self.0.lock();
        state.received_bytes = state.received_bytes.saturating_sub(bytes);
    }

    /// Counts received bytes, and starts to reserve memory for them.
    fn record_received(&self, bytes: usize) {
        let mut state = self.0.lock();
        state.received_bytes += bytes;
        state.bytes_since_renewal += bytes;
        if state.bytes_since_renewal >= DEADLINE_RENEWAL_BYTES {
            state.bytes_since_renewal = 0;
            state.deadline = None;
        }
        let held = state
            .reserved
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
        let is_rounded = state.rounds_up && !state.received_bytes.is_multiple_of(1024);
        let more = (state.received_bytes / 1024 + usize::from(is_rounded)).saturating_sub(held);
        if more == 0 {
            return;
        }
        let (memory, timeout) = (Arc::clone(&state.memory), state.timeout.clone());
        let count = u32::try_from(more).unwrap_or(u32::MAX);
        // Try to reserve at once: if these bytes complete the message, no further read will poll
        // `pending_reservation`.
        match Arc::clone(&memory).try_acquire_many_owned(count) {
            Ok(more) => state.add_permit(Some(more)),
            Err(_) => {
                let wait = async move { timeout.acquire(&memory, more).await };
                state.pending_reservation = Some(Box::pin(wait));
            }
        }
    }

    /// Waits until there is memory for what has arrived.
    fn poll_memory(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        let Some(pending) = &mut state.pending_reservation else {
            return Poll::Ready(Ok(()));
        };
        let Poll::Ready(more) = pending.as_mut().poll(context) else {
            drop(state);
            return self.poll_overdue(context).map(Err);
        };
        state.pending_reservation = None;
        state.add_permit(more);
        Poll::Ready(Ok(()))
    }

    /// Completes with a timeout error when the current message misses its deadline.
    fn poll_overdue(&self, context: &mut Context<'_>) -> Poll<io::Error> {
        let mut state = self.0.lock();
        if state.received_bytes == 0 && !state.is_first_message {
            return Poll::Pending;
        }
        let MessageState {
            deadline, timeout, ..
        } = &mut *state;
        let deadline = deadline.get_or_insert_with(|| timeout.deadline());
        let overdue = Pin::new(deadline).poll(context);
        overdue.map(|()| io::ErrorKind::TimedOut.into())
    }
}

/// Bytes that keep `guard`, such as a permit for their memory, until their last clone is dropped.
pub fn with_guard(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Owner<T>(Bytes, T);

    impl<T> AsRef<[u8]> for Owner<T> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Owner(bytes, guard))
}

/// A connection whose incoming bytes count against a budget.
pub(crate) struct BudgetedReader<S> {
    pub(crate) source: S,
    pub(crate) budget: ReceiveBudget,
}

impl<S: AsyncRead + Unpin> AsyncRead for BudgetedReader<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.budget.poll_memory(context))?;
        let before = buffer.filled().len();
        match Pin::new(&mut self.source).poll_read(context, buffer) {
            Poll::Ready(Ok(())) => {
                self.budget.record_received(buffer.filled().len() - before);
                Poll::Ready(Ok(()))
            }
            Poll::Ready(error) => Poll::Ready(error),
            Poll::Pending => self.budget.poll_overdue(context).map(Err),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::*;

    fn first(memory: &Arc<Semaphore>, timeout: Duration) -> ReceiveBudget {
        ReceiveBudget::new(memory, &AdaptiveTimeout::new(timeout))
    }

    #[tokio::test]
    async fn bodies_of_requests_take_limited_memory() {
        let memory = Arc::new(Semaphore::new(4));
        let receive =
            |bytes| first(&memory, Duration::MAX).receive_all(vec![0; bytes].into(), 3000);
        let one = receive(3000).await.unwrap();
        let small = receive(1).await.unwrap();
        assert_eq!(memory.available_permits(), 0);
        let mut too_much = pin!(receive(2000));
        assert!(too_much.as_mut().now_or_never().is_none());
        drop(one);
        drop((too_much.await.unwrap(), small));
        assert_eq!(memory.available_permits(), 4);
    }

    #[tokio::test]
    async fn messages_share_memory_until_they_are_done() {
        let memory = Arc::new(Semaphore::new(4));
        let [one, other] = [(); 2].map(|()| first(&memory, Duration::MAX));
        one.reserve(1000).await.unwrap();
        one.reserve(2000).await.unwrap();
        let held = one.finish();
        one.reserve(1023).await.unwrap();
        assert_eq!(memory.available_permits(), 2);
        {
            let mut too_much = pin!(other.reserve(3 * 1024));
            assert!(too_much.as_mut().now_or_never().is_none());
            drop(held);
            too_much.await.unwrap();
        }
        drop((one, other));
        assert_eq!(memory.available_permits(), 4);
    }

    #[test]
    fn a_message_in_one_part_holds_memory() {
        let memory = Arc::new(Semaphore::new(4));
        let budget = first(&memory, Duration::MAX);
        budget.record_received(3 * 1024);
        let held = budget.finish();
        assert_eq!(memory.available_permits(), 1);
        drop(held);
        assert_eq!(memory.available_permits(), 4);
    }

    #[tokio::test]
    async fn only_an_unfinished_message_has_a_deadline() {
        let memory = Arc::new(Semaphore::new(4));
        let budget = first(&memory, Duration::ZERO);
        let overdue = || poll_fn(|context| budget.poll_overdue(context));
        assert_eq!(overdue().await.kind(), io::ErrorKind::TimedOut);
        drop(budget.finish());
        assert!(overdue().now_or_never().is_none());
        budget.record_received(6);
        budget.skip(6);
        assert!(overdue().now_or_never().is_none());
        budget.record_received(1);
        assert_eq!(overdue().await.kind(), io::ErrorKind::TimedOut);
    }
}
