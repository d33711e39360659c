//! The byte streams between servers, with or without TLS. The protocols run on top of them and
//! don't know the difference.

mod monitor;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

pub(crate) use self::monitor::IdleTimer;
use self::monitor::Monitor;

/// Implements `AsyncWrite` for a wrapper that only changes what is read from its `stream`.
macro_rules! writes_through {
    ($wrapper:ident) => {
        impl<S: AsyncWrite + Unpin> AsyncWrite for $wrapper<S> {
            fn poll_write(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.stream).poll_write(context, bytes)
            }

            fn poll_flush(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.stream).poll_flush(context)
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.stream).poll_shutdown(context)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                context: &mut Context<'_>,
                buffers: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
            }

            fn is_write_vectored(&self) -> bool {
                self.stream.is_write_vectored()
            }
        }
    };
}
pub(crate) use writes_through;

/// How many bytes to peek at.
const PEEKED_BYTES: usize = 64;

/// A connection between servers: plain TCP (`Left`) or TLS (`Right`).
pub(crate) type PeerStream = Either<Socket, Box<TlsStream<Socket>>>;

/// A socket that can report its progress; see [`start_monitor`].
pub(crate) struct Socket<S = TcpStream> {
    pub(crate) stream: S,
    monitor: Option<Monitor>,
}

impl<S> Socket<S> {
    pub(crate) const fn new(stream: S) -> Self {
        Self {
            stream,
            monitor: None,
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, monitor } = self.get_mut();
        let before = buffer.filled().len();
        let result = Pin::new(&mut *stream).poll_read(context, buffer);
        match monitor {
            Some(monitor) if result.is_pending() => monitor.poll_idle(context)?,
            Some(monitor) => monitor.on_read(buffer.filled().len() - before),
            None => {}
        }
        result
    }
}

writes_through!(Socket);

/// Makes a stream's socket report its progress from now on. Reads then fail if nothing arrives in
/// response to the keep-alive probes, which the caller must send.
pub(crate) fn start_monitor(
    stream: &mut PeerStream,
    idle: IdleTimer,
    on_progress: impl FnMut(usize) + Send + Sync + 'static,
) {
    let socket = match stream {
        Either::Left(socket) => socket,
        Either::Right(tls) => tls.get_mut().0,
    };
    socket.monitor = Some(Monitor::new(idle, on_progress));
}

/// What a stream is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Votes in leader elections.
    Election,
    /// The data connection of a link between a learner and its leader.
    Follow,
    /// The heartbeat connection of such a link.
    Heartbeats,
    /// Diagnostic queries.
    Query,
}

/// Reads into `received` until `parse` finds something in it. Fails if the stream ends first.
pub(crate) async fn read_until<T>(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
    parse: impl Fn(&mut BytesMut) -> Option<T>,
) -> io::Result<T> {
    loop {
        if let Some(found) = parse(received) {
            return Ok(found);
        }
        if stream.read_buf(received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// A stream whose first bytes have already been read. It returns them again.
#[derive(Debug)]
pub(crate) struct PeekedStream<S> {
    peeked: BytesMut,
    pub(crate) stream: S,
}

impl<S: AsyncRead + Unpin> PeekedStream<S> {
    /// Reads until `decide` has seen enough bytes, or the stream ends.
    pub(crate) async fn new<T>(
        mut stream: S,
        decide: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<(Option<T>, Self)> {
        let mut peeked = BytesMut::new();
        loop {
            let decision = decide(&peeked);
            peeked.reserve(PEEKED_BYTES);
            if decision.is_some() || stream.read_buf(&mut peeked).await? == 0 {
                return Ok((decision, Self { peeked, stream }));
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PeekedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.peeked.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let count = buffer.remaining().min(self.peeked.len());
        buffer.put_slice(&self.peeked.split_to(count));
        if self.peeked.is_empty() {
            self.peeked = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

writes_through!(PeekedStream);
