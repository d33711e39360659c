//! Holds back the regular frames of an outgoing gRPC stream until the handshake, in which the two
//! servers authenticate each other, has succeeded.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::sync::mpsc;
use tokio_stream::Stream;

use super::BoxStream;

/// The next step of one side's handshake.
pub(super) enum GateStep<T> {
    /// Send this frame of the handshake.
    Send(Box<T>),
    /// The handshake is over: send these frames.
    Open(BoxStream<T>),
}

/// An outgoing stream that yields the handshake frames, and the regular frames after
/// [`GateStep::Open`]. It ends early if the sender of the steps is dropped because the handshake
/// failed.
pub(super) struct Gate<T> {
    steps: mpsc::Receiver<GateStep<T>>,
    frames: Option<BoxStream<T>>,
}

impl<T> Gate<T> {
    pub(super) fn new(steps: mpsc::Receiver<GateStep<T>>) -> Self {
        let frames = None;
        Self { steps, frames }
    }
}

impl<T> Stream for Gate<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        loop {
            if let Some(frames) = &mut self.frames {
                return frames.as_mut().poll_next(context);
            }
            match ready!(self.steps.poll_recv(context)) {
                Some(GateStep::Send(frame)) => return Poll::Ready(Some(*frame)),
                Some(GateStep::Open(frames)) => self.frames = Some(frames),
                None => return Poll::Ready(None),
            }
        }
    }
}
