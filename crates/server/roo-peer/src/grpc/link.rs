//! Carries a link, the connection between a learner and its leader, over a gRPC stream. After the
//! handshake, both sides work in the same way.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::time::timeout;
use tokio_stream::Stream;

use super::generated as pb;
use super::generated::frame::Kind;
use super::{Frames, decode, dial, encode};
use crate::limits::FLUSH_TIMEOUT;
use crate::stream::Purpose;
use crate::transport::Shared;
use crate::transport::dial::open_link;
use crate::transport::queue::Batch;
use crate::transport::registry::{Link, LinkEnd};

/// Dials a leader, and serves the link until it ends.
pub(crate) async fn dial(shared: &Arc<Shared>, link: &Arc<Link>) {
    let frames = OutgoingFrames(Arc::clone(link));
    let open = dial::dial(
        shared,
        link.peer,
        Purpose::Follow,
        Some(link.id),
        frames,
        &link.gone,
    );
    if let Some(incoming) = open_link(shared, link, open).await {
        serve(shared, link, incoming).await;
    }
}

/// Serves a link until it ends for any reason.
pub(super) async fn serve(shared: &Shared, link: &Link, mut incoming: Frames) {
    let Err(end) = receive(shared, link, &mut incoming).await;
    link.log_end(&end);
    match end {
        LinkEnd::Closing => drain(&mut incoming).await,
        LinkEnd::Lost(_) => {}
        LinkEnd::ProtocolError(what) => {
            shared.registry.abort_with_reason(link, what);
            drain(&mut incoming).await;
        }
    }
    shared.registry.on_connection_lost(link);
}

/// Waits until the peer closes its side, which it does after receiving our reason for closing.
async fn drain(incoming: &mut Frames) {
    let read_to_end = async { while let Ok(Some(_)) = incoming.message().await {} };
    // If the peer doesn't react in time, cut it off.
    let _ = timeout(FLUSH_TIMEOUT, read_to_end).await;
}

async fn receive(
    shared: &Shared,
    link: &Link,
    incoming: &mut Frames,
) -> Result<Infallible, LinkEnd> {
    let violation = |what: &str| LinkEnd::ProtocolError(what.into());
    loop {
        let frame = link.unless_ended(incoming.message()).await?;
        let packets = match frame
            .map_err(|status| status_to_link_end(&status))?
            .ok_or_else(LinkEnd::by_peer)?
            .kind
        {
            Some(Kind::Packets(packets)) => packets,
            Some(Kind::Close(close)) => {
                return Err(LinkEnd::Lost(decode::sanitize_text(&close.why)));
            }
            Some(_) => return Err(violation("an unexpected frame")),
            None => return Err(violation("a frame of an unknown kind")),
        };
        let messages = decode::packets(packets).map_err(|error| violation(&error.0))?;
        shared.registry.receive(link, messages).await?;
    }
}

fn status_to_link_end(status: &tonic::Status) -> LinkEnd {
    if status.code() != tonic::Code::OutOfRange {
        return LinkEnd::Lost(decode::sanitize_text(&dial::error_chain(status)));
    }
    LinkEnd::ProtocolError(format!(
        "a message that is too long ({}); raise jute.maxbuffer on this server",
        decode::sanitize_text(status.message())
    ))
}

/// The frames from a link's queue. HTTP/2 drops this stream when the connection breaks, so the link
/// ends even if nothing is being read from it.
pub(super) struct OutgoingFrames(pub(super) Arc<Link>);

impl Drop for OutgoingFrames {
    fn drop(&mut self) {
        self.0.gone.cancel();
    }
}

impl Stream for OutgoingFrames {
    type Item = pb::Frame;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<pb::Frame>> {
        self.0.queue.poll_batch(context).map(|batch| match batch {
            Batch::Messages(messages) => Some(encode::packets(messages)),
            Batch::Close(why) => Some(encode::close(why)),
            Batch::End => None,
        })
    }
}
