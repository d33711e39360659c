//! The gRPC streams that carry notifications (leader election votes) between RooKeeper servers.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use roo_proto::ids::ServerId;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::generated as pb;
use super::generated::frame::Kind;
use super::{Frames, decode, dial, encode};
use crate::stream::Purpose;
use crate::transport::Shared;
use crate::transport::dial::DialError;
use crate::transport::elections::{ReceiveBudget, Subscription, notifications};

/// Opens a stream to a member, which sends the notifications until `ended` is cancelled.
pub(crate) async fn dial(
    shared: &Arc<Shared>,
    peer: ServerId,
    subscription: Subscription,
    ended: &CancellationToken,
) -> Result<Frames, DialError> {
    let frames = UntilCancelled::new(frames(subscription), ended.clone());
    dial::dial(shared, peer, Purpose::Election, None, frames, ended).await
}

fn frames(subscription: Subscription) -> impl Stream<Item = pb::Frame> {
    notifications(subscription).map(|notification| encode::notification(&notification))
}

/// Serves a stream that a peer has dialled: reads its notifications, and returns the frames to send
/// back.
pub(super) fn accept(
    shared: &Arc<Shared>,
    (peer, remote): (ServerId, SocketAddr),
    hello: pb::Frame,
    incoming: Frames,
    ended: &CancellationToken,
) -> impl Stream<Item = pb::Frame> + Send + 'static + use<> {
    let (to_send, replaced_older) = shared.elections.register(peer, ended);
    if replaced_older {
        shared.elections.on_stream_replaced(shared, peer, remote);
    }
    shared.elections.dial_now(peer);
    shared.tasks.spawn({
        let (shared, ended) = (Arc::clone(shared), ended.clone());
        async move {
            receive(&shared, peer, incoming, &ended).await;
            ended.cancel();
            shared.elections.forget_ended(peer);
        }
    });
    let outgoing = tokio_stream::once(hello).chain(frames(to_send));
    UntilCancelled::new(outgoing, ended.clone())
}

/// Reports received notifications until the stream ends.
pub(crate) async fn receive(
    shared: &Shared,
    from: ServerId,
    mut incoming: Frames,
    ended: &CancellationToken,
) {
    let budget = ReceiveBudget::new();
    loop {
        let frame = tokio::select! {
            biased;
            () = ended.cancelled() => return,
            () = shared.stop.cancelled() => return,
            frame = incoming.message() => frame,
        };
        let kind = match frame {
            Ok(Some(frame)) => frame.kind,
            Ok(None) => return,
            Err(status) => {
                let why = decode::sanitize_text(&dial::error_chain(&status));
                tracing::debug!("the election stream with server {} failed: {why}", from.0);
                return;
            }
        };
        let notification = match kind {
            Some(Kind::Notification(notification)) => decode::notification(notification),
            _ => Err(decode::ProtocolError("an unexpected frame".into())),
        };
        let notification = match notification {
            Ok(notification) => notification,
            Err(what) => {
                tracing::warn!(
                    name: "peers.invalid_election_stream",
                    "closing the election stream with server {}: it sent {what}",
                    from.0
                );
                return;
            }
        };
        ended
            .run_until_cancelled(budget.deliver(shared, from, notification))
            .await;
    }
}

/// A stream that ends when its token is cancelled, and cancels the token when HTTP/2 drops it.
struct UntilCancelled<S> {
    inner: Pin<Box<S>>,
    token: CancellationToken,
    end: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<S> UntilCancelled<S> {
    fn new(inner: S, token: CancellationToken) -> Self {
        Self {
            inner: Box::pin(inner),
            end: Box::pin(token.clone().cancelled_owned()),
            token,
        }
    }
}

impl<S> Drop for UntilCancelled<S> {
    fn drop(&mut self) {
        self.token.cancel();
    }
}

impl<S: Stream> Stream for UntilCancelled<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        if self.end.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        self.inner.as_mut().poll_next(context)
    }
}
