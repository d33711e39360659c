//! Reports that a peer is still sending while a large message arrives; gRPC only delivers complete
//! messages.
//!
//! The socket reports large reads, but can't tell a small message from an HTTP/2 ping. So this
//! watches the HTTP body.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming};

use crate::transport::registry::ProgressReporter;

/// A body that reports each of its HTTP/2 frames.
pub(super) struct ProgressBody {
    pub(super) body: Incoming,
    pub(super) reporter: ProgressReporter,
}

impl Body for ProgressBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if matches!(frame, Some(Ok(_))) {
            self.reporter.on_bytes();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
