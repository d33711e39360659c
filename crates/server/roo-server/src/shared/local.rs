//! In-process connections without a socket, through which the HTTP gateway acts as a client.
//!
//! An I/O thread serves them like all others, so ACLs, limits, throttling and the audit log apply.
//! They need no file descriptor, and while they're idle, almost no memory.
//!
//! ```text
//! task, LocalStream --requests--> ServerEnd, I/O thread
//!                   <--replies---
//! ```
//! The task learns of replies by its waker, and the I/O thread learns of requests by a slot in
//! [`Arrivals::ready`](crate::shared::io_handle::Arrivals).

use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use roo_proto::acl::Id;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::shared::io_handle::IoHandle;

/// The capacity of the buffer in each direction of an in-process connection.
const LOCAL_BUFFER_BYTES: usize = 256 * 1024;

/// The remote caller on whose behalf an in-process connection is opened.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The client's real address.
    pub address: SocketAddr,
    /// The identities that the client has proved, besides its address.
    pub ids: Vec<Id>,
    /// Whether the client uses TLS.
    pub is_secure: bool,
}

#[derive(Debug, Default)]
struct Pipe {
    requests: VecDeque<u8>,
    replies: VecDeque<u8>,
    /// The client's task has closed its end.
    is_client_closed: bool,
    /// The I/O thread has closed its end.
    is_server_closed: bool,
    /// Wakes the task when there are replies.
    reader: Option<Waker>,
    /// Wakes the task when there is room for requests.
    writer: Option<Waker>,
    /// The connection's slot, once an I/O thread has it.
    slot: Option<usize>,
    /// The I/O thread has already been notified of the pending requests.
    is_notified: bool,
    /// The I/O thread has more replies than there was room for.
    is_blocked: bool,
}

impl Pipe {
    /// Marks the I/O thread as notified. Returns the slot to notify it about, or `None` if no
    /// notification is needed.
    fn mark_notified(&mut self) -> Option<usize> {
        let is_new = !std::mem::replace(&mut self.is_notified, true);
        self.slot.filter(|_| is_new)
    }

    fn memory(&self) -> usize {
        self.requests.capacity() + self.replies.capacity()
    }
}

#[derive(Debug)]
struct SharedPipe {
    io: Arc<IoHandle>,
    pipe: Mutex<Pipe>,
}

impl SharedPipe {
    fn notify(&self, slot: Option<usize>) {
        if let Some(slot) = slot {
            self.io.add_arrivals(|arrivals| arrivals.ready.push(slot));
        }
    }
}

/// Moves bytes into `buffer`.
fn take(queue: &mut VecDeque<u8>, buffer: &mut [u8]) -> usize {
    let mut taken = 0;
    // The queue consists of up to two slices, and each call reads from the first one.
    while let Ok(n @ 1..) = queue.read(buffer.get_mut(taken..).unwrap_or_default()) {
        taken += n;
    }
    consume(queue, 0);
    taken
}

/// Removes bytes that have been read. An emptied queue gives its memory back.
fn consume(queue: &mut VecDeque<u8>, n: usize) {
    if n == queue.len() {
        *queue = VecDeque::new();
    } else {
        queue.drain(..n);
    }
}

/// Adds as many of the bytes as there is room for, and returns their number.
fn put(queue: &mut VecDeque<u8>, bytes: &[u8]) -> usize {
    let free = LOCAL_BUFFER_BYTES.saturating_sub(queue.len());
    let fitting = bytes.get(..free).unwrap_or(bytes);
    queue.extend(fitting);
    fitting.len()
}

/// Wakes a task. The pipe must not be locked: waking a task that can no longer run drops its
/// stream, which locks the pipe.
fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// The I/O thread's end of an in-process connection. Its methods never block.
#[derive(Debug)]
pub struct ServerEnd(Arc<SharedPipe>);

impl ServerEnd {
    /// Registers the connection's slot for notifications.
    pub fn register(&self, slot: usize) {
        self.0.pipe.lock().slot = Some(slot);
    }

    /// Whether the client will send no more.
    #[must_use]
    pub fn is_client_closed(&self) -> bool {
        self.0.pipe.lock().is_client_closed
    }

    /// Closes the server's end. The client can still read the buffered replies.
    pub fn close(&self) {
        let mut pipe = self.0.pipe.lock();
        pipe.is_server_closed = true;
        let (reader, writer) = (pipe.reader.take(), pipe.writer.take());
        drop(pipe);
        wake(reader);
        wake(writer);
    }

    #[must_use]
    pub fn memory(&self) -> usize {
        self.0.pipe.lock().memory()
    }
}

impl io::Read for ServerEnd {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut pipe = self.0.pipe.lock();
        let n = take(&mut pipe.requests, buffer);
        if pipe.requests.is_empty() {
            pipe.is_notified = false;
        }
        if n == 0 && !pipe.is_client_closed {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let writer = pipe.writer.take();
        drop(pipe);
        wake(writer);
        Ok(n)
    }
}

impl io::Write for ServerEnd {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut pipe = self.0.pipe.lock();
        if pipe.is_client_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let n = put(&mut pipe.replies, bytes);
        if n == 0 {
            pipe.is_blocked = true;
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let reader = pipe.reader.take();
        drop(pipe);
        wake(reader);
        Ok(n)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for ServerEnd {
    fn drop(&mut self) {
        self.close();
    }
}

/// The client's end of an in-process connection, for use by an async task.
#[derive(Debug)]
pub struct LocalStream(Arc<SharedPipe>);

impl LocalStream {
    pub(super) fn connect(io: Arc<IoHandle>, origin: Origin) -> Self {
        let shared = Arc::new(SharedPipe {
            io,
            pipe: Mutex::default(),
        });
        let server = ServerEnd(Arc::clone(&shared));
        shared
            .io
            .add_arrivals(|arrivals| arrivals.local.push((server, origin)));
        Self(shared)
    }

    fn close(&self) {
        let mut pipe = self.0.pipe.lock();
        if std::mem::replace(&mut pipe.is_client_closed, true) {
            return;
        }
        let slot = pipe.slot;
        drop(pipe);
        self.0.notify(slot);
    }
}

impl AsyncRead for LocalStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut pipe = self.0.pipe.lock();
        if pipe.replies.is_empty() {
            if pipe.is_server_closed {
                return Poll::Ready(Ok(()));
            }
            pipe.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let before = buffer.remaining();
        let (first, second) = pipe.replies.as_slices();
        for part in [first, second] {
            buffer.put_slice(part.get(..buffer.remaining()).unwrap_or(part));
        }
        consume(&mut pipe.replies, before - buffer.remaining());
        let has_room = pipe.replies.len() <= LOCAL_BUFFER_BYTES / 2;
        let unblocks_server = has_room && std::mem::take(&mut pipe.is_blocked);
        let slot = pipe.slot.filter(|_| unblocks_server);
        drop(pipe);
        self.0.notify(slot);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for LocalStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut pipe = self.0.pipe.lock();
        if pipe.is_server_closed || pipe.is_client_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let n = put(&mut pipe.requests, bytes);
        if n == 0 && !bytes.is_empty() {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let slot = pipe.mark_notified();
        drop(pipe);
        self.0.notify(slot);
        Poll::Ready(Ok(n))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for LocalStream {
    fn drop(&mut self) {
        self.close();
    }
}
