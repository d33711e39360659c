//! Limits how much a peer can make this server read and buffer before it identifies itself.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::stream::writes_through;

/// How many bytes to read at a time until the peer has identified itself.
const CHUNK_BYTES: usize = 2048;

/// A stream that limits how much is read until its peer has identified itself.
pub(super) struct ReadLimit<S> {
    stream: S,
    remaining_bytes: usize,
    /// Resolves when the peer has identified itself; `None` after that.
    identified: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl<S> ReadLimit<S> {
    pub(super) fn new(stream: S, bytes: usize, identified: CancellationToken) -> Self {
        Self {
            stream,
            remaining_bytes: bytes,
            identified: Some(Box::pin(identified.cancelled_owned())),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadLimit<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let Some(identified) = &mut this.identified
            && identified.as_mut().poll(context).is_ready()
        {
            this.identified = None;
        }
        if this.identified.is_none() {
            return Pin::new(&mut this.stream).poll_read(context, buffer);
        }
        if this.remaining_bytes == 0 {
            // The `identified` future will wake this task.
            return Poll::Pending;
        }
        let mut chunk = [0; CHUNK_BYTES];
        let max_len = CHUNK_BYTES
            .min(this.remaining_bytes)
            .min(buffer.remaining());
        let mut chunk = ReadBuf::new(&mut chunk[..max_len]);
        ready!(Pin::new(&mut this.stream).poll_read(context, &mut chunk))?;
        this.remaining_bytes -= chunk.filled().len();
        buffer.put_slice(chunk.filled());
        Poll::Ready(Ok(()))
    }
}

writes_through!(ReadLimit);
