//! Limits the memory of HTTP/2 connections. The `h2` library doesn't report its memory use, so this
//! module estimates an upper bound. A connection that exceeds the remaining budget is closed.
//!
//! - `h2` never shrinks a connection's stream table, so the peak number of streams counts.
//! - An unread frame keeps its whole receive buffer alive, including other frames. So all bytes
//!   received since the oldest unread frame count.
//! - The memory for headers is estimated in the `header_frames` module.
//!
//! The estimate depends on the internals of `h2`. As a safety net, while the process is low on
//! memory, each connection is charged a multiple of its total traffic.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use hyper::body::{Body, Frame, SizeHint};
use hyper::rt::Executor;
use parking_lot::Mutex;
use roo_base::limits;

use super::header_frames::{FRAME_HEADER_BYTES, HeaderFrames};
use super::request_budget::{Permit, Pool};

/// The minimum reservation per connection, which is enough for small requests.
const RESERVED_BYTES: usize = 96 * 1024;

/// The buffers of an idle connection.
const IDLE_BYTES: usize = 64 * 1024;

/// A stream's entry in the table of its connection, which grows by doubling.
const STREAM_BYTES: usize = 1536;

const WINDOW_BYTES: usize = limits::API_WINDOW_BYTES as usize;

/// The most memory that unread frames can keep alive. `h2` accepts three frames for every 512 bytes
/// of the flow-control window, and each can pin a buffer of up to 16 KiB.
const MAX_UNREAD_BYTES: usize = WINDOW_BYTES / 512 * 3 * 16 * 1024;

/// The bytes charged per byte of traffic while memory is low, up to [`MAX_UNREAD_BYTES`] in total.
const TRAFFIC_FACTOR: usize = 32;

/// The memory accounting of one connection, updated by its socket, streams and request bodies.
#[derive(Default)]
pub(super) struct ConnectionBudget(Mutex<Usage>);

#[derive(Default)]
struct Usage {
    /// The reserved memory. It's released when the connection and all of its streams are gone.
    permit: Option<Permit>,
    /// Bytes read from the socket.
    received: usize,
    sent: usize,
    headers: HeaderFrames,
    /// The value of `received` at the last estimate. Later frames begin after this offset.
    received_at_estimate: usize,
    /// For each stream that may have unread frames, a lower bound on the first such frame's offset
    /// in the received bytes.
    unread: BTreeMap<u64, usize>,
    next_stream: u64,
    open_streams: usize,
    /// Streams that have ended since the last flush. `h2` may still have to send their final
    /// frames.
    unflushed_streams: usize,
    peak_streams: usize,
}

impl ConnectionBudget {
    pub(super) fn record_read(&self, bytes: &[u8]) {
        let mut usage = self.0.lock();
        usage.received += bytes.len();
        usage.headers.feed(bytes);
    }

    pub(super) fn record_write(&self, bytes: usize) {
        self.0.lock().sent += bytes;
    }

    pub(super) fn record_flush(&self) {
        self.0.lock().unflushed_streams = 0;
    }

    /// Counts a stream until the guard is dropped, and tracks whether its body is read.
    pub(super) fn open_stream<B: Body>(self: &Arc<Self>, body: B) -> (StreamGuard, TrackedBody<B>) {
        let mut usage = self.0.lock();
        let stream = usage.next_stream;
        usage.next_stream += 1;
        usage.open_streams += 1;
        let streams = usage.open_streams + usage.unflushed_streams;
        usage.peak_streams = usage.peak_streams.max(streams);
        drop(usage);
        let tracker = Arc::new(Tracker {
            stream,
            budget: Arc::clone(self),
            reader: AtomicWaker::new(),
            is_dropped: AtomicBool::new(false),
        });
        if !body.is_end_stream() {
            tracker.wake_by_ref();
        }
        let body = TrackedBody {
            body,
            tracker,
            checkpoint: 0,
            since_checkpoint: 0,
        };
        (StreamGuard(Arc::clone(self)), body)
    }

    /// Resizes the reservation to the current estimate. If this returns false, the caller must
    /// close the connection: the memory is already in use, and waiting wouldn't free it.
    pub(super) fn try_reserve(&self, pool: &Pool, address: IpAddr, is_memory_short: bool) -> bool {
        let bytes = self.estimate(is_memory_short).max(RESERVED_BYTES);
        let mut usage = self.0.lock();
        if let Some(permit) = &mut usage.permit {
            return pool.try_resize(address, permit, bytes);
        }
        usage.permit = pool.try_acquire(address, bytes);
        usage.permit.is_some()
    }

    fn estimate(&self, is_memory_short: bool) -> usize {
        let mut usage = self.0.lock();
        usage.received_at_estimate = usage.received;
        let oldest = usage.unread.values().min();
        let span = oldest.map_or(0, |&oldest| usage.received.saturating_sub(oldest));
        let unread = if is_memory_short {
            (usage.received + usage.sent).saturating_mul(TRAFFIC_FACTOR)
        } else {
            // A buffer is replaced when the next frame doesn't fit, so half of it may be empty.
            span.saturating_mul(2)
        };
        let unread = unread.min(MAX_UNREAD_BYTES);
        let streams = usage.peak_streams.min(limits::HTTP2_MAX_STREAMS as usize);
        IDLE_BYTES + streams * STREAM_BYTES + unread + usage.headers.estimate()
    }
}

/// Counts a stream as open.
pub(super) struct StreamGuard(Arc<ConnectionBudget>);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let mut usage = self.0.0.lock();
        usage.open_streams -= 1;
        usage.unflushed_streams += 1;
    }
}

/// The waker of a body. `h2` wakes it when a frame arrives, even if the handler has stopped reading.
struct Tracker {
    stream: u64,
    budget: Arc<ConnectionBudget>,
    reader: AtomicWaker,
    is_dropped: AtomicBool,
}

impl Wake for Tracker {
    fn wake(self: Arc<Self>) {
        let mut usage = self.budget.0.lock();
        if !self.is_dropped.load(Ordering::Relaxed) {
            let offset = usage.received_at_estimate;
            usage.unread.entry(self.stream).or_insert(offset);
        }
        drop(usage);
        self.reader.wake();
    }
}

/// The body of a request over HTTP/2.
pub(super) struct TrackedBody<B> {
    body: B,
    tracker: Arc<Tracker>,
    /// An earlier offset in the connection's received bytes. Once the handler has read a whole
    /// flow-control window since then, all of the stream's earlier frames must have been consumed.
    checkpoint: usize,
    since_checkpoint: usize,
}

impl<B: Body<Data = Bytes> + Unpin> Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Self {
            body,
            tracker,
            checkpoint,
            since_checkpoint,
        } = &mut *self;
        tracker.reader.register(context.waker());
        let offset = tracker.budget.0.lock().unread.remove(&tracker.stream);
        let waker = Waker::from(Arc::clone(tracker));
        let polled = Pin::new(&mut *body).poll_frame(&mut Context::from_waker(&waker));
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && !body.is_end_stream()
        {
            let read = frame.data_ref().map_or(0, Bytes::len);
            let mut usage = tracker.budget.0.lock();
            let mut offset =
                offset.unwrap_or(usage.received_at_estimate) + FRAME_HEADER_BYTES + read;
            *since_checkpoint += read;
            if *since_checkpoint >= WINDOW_BYTES {
                offset = offset.max(*checkpoint);
                (*checkpoint, *since_checkpoint) = (usage.received_at_estimate, 0);
            }
            usage.unread.insert(tracker.stream, offset);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<B> Drop for TrackedBody<B> {
    fn drop(&mut self) {
        let mut usage = self.tracker.budget.0.lock();
        self.tracker.is_dropped.store(true, Ordering::Relaxed);
        usage.unread.remove(&self.tracker.stream);
    }
}

/// Holds back the tasks of new streams until their memory is reserved. A task that has been spawned
/// keeps its connection's memory until it runs, even if the connection is closed.
#[derive(Clone, Default)]
pub(super) struct DeferredExecutor(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl DeferredExecutor {
    pub(super) fn spawn_all(&self) {
        for task in std::mem::take(&mut *self.0.lock()) {
            tokio::spawn(task);
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for DeferredExecutor {
    fn execute(&self, task: F) {
        self.0.lock().push(Box::pin(task));
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{FutureExt as _, stream};
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[test]
    fn what_arrives_counts_only_while_a_frame_is_unread() {
        let budget = Arc::new(ConnectionBudget::default());
        let (sender, mut frames) = unbounded_channel::<Result<Frame<Bytes>, Infallible>>();
        let body = StreamBody::new(stream::poll_fn(|context| frames.poll_recv(context)));
        let (_guard, mut body) = budget.open_stream(body);
        let arrive = |bytes| {
            budget.0.lock().received += bytes;
            budget.estimate(false) - IDLE_BYTES - STREAM_BYTES
        };
        let send = || sender.send(Ok(Frame::data(vec![0; 91].into()))).unwrap();
        assert!(body.frame().now_or_never().is_none());
        assert_eq!(arrive(5000), 0);
        send();
        assert_eq!([arrive(100), arrive(1000)], [200, 2200]);
        assert!(body.frame().now_or_never().is_some());
        assert_eq!(arrive(0), 2000);
        assert!(body.frame().now_or_never().is_none());
        assert_eq!(arrive(0), 0);
        send();
        assert_eq!(arrive(1 << 30), MAX_UNREAD_BYTES);
        drop(body);
        send();
        assert_eq!(arrive(100), 0);
    }

    #[test]
    fn a_reader_that_never_catches_up_counts_for_two_windows() {
        let budget = Arc::new(ConnectionBudget::default());
        let data = || Ok::<_, Infallible>(Frame::data(Bytes::from(vec![0; WINDOW_BYTES])));
        let (_guard, mut body) = budget.open_stream(StreamBody::new(stream::repeat_with(data)));
        for _ in 0..20 {
            // Another stream gets as much.
            budget.0.lock().received += 2 * WINDOW_BYTES;
            assert!(budget.estimate(false) < 9 * WINDOW_BYTES);
            assert!(body.frame().now_or_never().is_some());
        }
    }

    #[test]
    fn all_traffic_counts_while_memory_is_short() {
        let (budget, pool) = (ConnectionBudget::default(), Pool::new(2 << 20));
        let address = [127, 0, 0, 1].into();
        assert!(budget.try_reserve(&pool, address, true));
        budget.record_write(100_000);
        assert!(budget.try_reserve(&pool, address, false));
        assert!(!budget.try_reserve(&pool, address, true));
    }

    #[test]
    fn the_most_streams_that_were_open_or_unsent_count() {
        let budget = Arc::new(ConnectionBudget::default());
        for _ in 0..2 {
            let _open = budget.open_stream(String::new());
            drop(budget.open_stream(String::new()));
            drop(budget.open_stream(String::new()));
            budget.record_flush();
        }
        assert_eq!(budget.estimate(false), IDLE_BYTES + 4 * STREAM_BYTES);
    }
}
