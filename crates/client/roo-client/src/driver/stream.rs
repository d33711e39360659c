//! I/O on "layered" connections, which are generic streams rather than plain TCP sockets: TLS
//! streams, and streams that the application opens. An idle connection keeps no read buffer.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes read at a time.
const READ_CHUNK_BYTES: usize = 16 * 1024;

/// A stream of bytes in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

/// The application's function that opens a connection, in place of the driver's TCP connect.
#[derive(Clone)]
pub(crate) struct Opener(pub(crate) Arc<dyn Fn() -> io::Result<Box<dyn Duplex>> + Send + Sync>);

impl fmt::Debug for Opener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Opener")
    }
}

/// An open connection over a TLS stream or a stream from the application.
pub(super) struct Layered {
    stream: Box<dyn Duplex>,
    /// Whether the stream may still buffer data that was written to it.
    needs_flush: bool,
}

impl Layered {
    pub(super) const fn new(stream: Box<dyn Duplex>) -> Self {
        Self {
            stream,
            needs_flush: false,
        }
    }

    /// Waits until data has been read, or until all output is written. This method is cancel-safe.
    pub(super) async fn wait_for_io(
        &mut self,
        input: &mut BytesMut,
        output: &mut VecDeque<BytesMut>,
    ) -> io::Result<()> {
        if input.is_empty() {
            *input = BytesMut::new();
        }
        poll_fn(|cx| {
            if let Poll::Ready(read) = self.poll_read(input, cx) {
                return Poll::Ready(read);
            }
            if self.needs_flush || !output.is_empty() {
                return self.poll_write(output, cx);
            }
            Poll::Pending
        })
        .await
    }

    fn poll_read(&mut self, input: &mut BytesMut, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffer = [const { MaybeUninit::uninit() }; READ_CHUNK_BYTES];
        let mut read = ReadBuf::uninit(&mut buffer);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
        if read.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        input.extend_from_slice(read.filled());
        Poll::Ready(Ok(()))
    }

    /// Writes as much as possible without blocking.
    pub(super) fn write(&mut self, output: &mut VecDeque<BytesMut>) -> io::Result<()> {
        // A no-op waker is enough: `wait_for_io` later polls the remaining output with a real one.
        match self.poll_write(output, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(written) => written,
            Poll::Pending => Ok(()),
        }
    }

    fn poll_write(
        &mut self,
        output: &mut VecDeque<BytesMut>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while let Some(first) = output.front_mut() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, first))?;
            self.needs_flush = true;
            first.advance(written);
            if first.is_empty() {
                output.pop_front();
            }
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}
