//! Limits how much response data HTTP/2 clients may leave unread, and for how long.
//!
//! With flow control, a client can stall one response while its connection stays busy, so the
//! socket-level timeout in `slow_reader` doesn't notice.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::http::Extensions;
use parking_lot::Mutex;
use roo_base::limits;
use roo_gateway::AdaptiveTimeout;
use roo_gateway::http::with_guard;
use tokio::sync::Semaphore;

/// A larger chunk counts as this many bytes, so that it fits into the smallest budget.
const MAX_RESERVED_BYTES: usize = 4 << 20;

/// Tracks the response chunks of one connection that the client hasn't read yet.
pub(super) struct ResponseBudget {
    /// The memory budget for unread responses, shared by all connections, in KiB.
    memory: Arc<Semaphore>,
    timeout: AdaptiveTimeout,
    unread: Mutex<UnreadChunks>,
}

#[derive(Default)]
struct UnreadChunks {
    next_number: u64,
    /// When each unread chunk was handed to hyper, by the chunk's number.
    sent: BTreeMap<u64, Instant>,
}

impl ResponseBudget {
    pub(super) fn new(memory: &Arc<Semaphore>, timeout: &AdaptiveTimeout) -> Arc<Self> {
        Arc::new(Self {
            memory: Arc::clone(memory),
            timeout: timeout.clone(),
            unread: Mutex::default(),
        })
    }

    /// Completes when the client has left a chunk unread for too long.
    pub(super) async fn wait_until_overdue(&self) {
        loop {
            let max_age = self.timeout.next_check().await;
            let unread = self.unread.lock();
            let oldest = unread.sent.first_key_value();
            if oldest.is_some_and(|(_, sent)| sent.elapsed() > max_age) {
                return;
            }
        }
    }

    /// Waits until memory is reserved for `data`. The returned bytes keep the reservation and
    /// `guards` alive until they are dropped.
    async fn reserve(self: Arc<Self>, data: Bytes, guards: Arc<Extensions>) -> Bytes {
        let size = data.len().min(MAX_RESERVED_BYTES) / 1024 + 1;
        let memory = self.timeout.acquire(&self.memory, size).await;
        with_guard(data, (memory, guards))
    }

    /// Counts `data` as unread until the returned bytes are dropped.
    fn track_chunk(self: &Arc<Self>, data: Bytes) -> Bytes {
        let mut unread = self.unread.lock();
        let number = unread.next_number;
        unread.next_number += 1;
        unread.sent.insert(number, Instant::now());
        drop(unread);
        let budget = Arc::clone(self);
        with_guard(data, ChunkGuard { number, budget })
    }
}

struct ChunkGuard {
    number: u64,
    budget: Arc<ResponseBudget>,
}

impl Drop for ChunkGuard {
    fn drop(&mut self) {
        self.budget.unread.lock().sent.remove(&self.number);
    }
}

/// The body of a response over HTTP/2.
pub(super) struct BudgetedBody {
    body: Body,
    /// The next data frame, while it waits for its memory reservation.
    waiting: Option<Pin<Box<dyn Future<Output = Bytes> + Send>>>,
    /// Data of the body that isn't sent yet.
    unsent: Bytes,
    /// Permits and guards that must stay alive until the client has read the response.
    guards: Arc<Extensions>,
    budget: Arc<ResponseBudget>,
}

impl BudgetedBody {
    pub(super) fn new(body: Body, guards: Extensions, budget: &Arc<ResponseBudget>) -> Self {
        Self {
            body,
            waiting: None,
            unsent: Bytes::new(),
            guards: Arc::new(guards),
            budget: Arc::clone(budget),
        }
    }
}

impl HttpBody for BudgetedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        while self.unsent.is_empty() {
            if let Some(waiting) = &mut self.waiting {
                self.unsent = ready!(waiting.as_mut().poll(context));
                self.waiting = None;
                continue;
            }
            let frame = match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            match frame.into_data() {
                Ok(data) if !data.is_empty() => {
                    let held = Arc::clone(&self.budget).reserve(data, Arc::clone(&self.guards));
                    self.waiting = Some(Box::pin(held));
                }
                Ok(empty) => return Poll::Ready(Some(Ok(Frame::data(empty)))),
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        let end = self.unsent.len().min(limits::ADMIN_STEP_BYTES);
        let chunk = self.unsent.split_to(end);
        Poll::Ready(Some(Ok(Frame::data(self.budget.track_chunk(chunk)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.waiting.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        if self.unsent.is_empty() && self.waiting.is_none() {
            self.body.size_hint()
        } else {
            SizeHint::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Waker;
    use std::time::Duration;

    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn unread_answers_take_limited_memory() {
        let timeout = AdaptiveTimeout::new(Duration::MAX);
        let budget = ResponseBudget::new(&Arc::new(Semaphore::new(2)), &timeout);
        let mut bodies =
            [0; 3].map(|_| BudgetedBody::new("answer".into(), Extensions::new(), &budget));
        let [first, second, third] = bodies.each_mut().map(BodyExt::frame);
        let read = [first.await, second.await];
        let mut third = pin!(third);
        let mut context = Context::from_waker(Waker::noop());
        assert!(third.as_mut().poll(&mut context).is_pending());
        assert_eq!(budget.unread.lock().sent.len(), 2);
        drop(read);
        drop(third.await);
        assert_eq!(budget.unread.lock().sent.len(), 0);
        assert_eq!(budget.memory.available_permits(), 2);
    }
}
