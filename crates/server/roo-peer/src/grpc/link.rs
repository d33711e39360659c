//! Carries the link between a learner and its leader over two connections: one for data, and one for
//! heartbeats, which must not wait behind data (ADR 0067). After the handshake, both sides work in
//! the same way.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;

use super::gate::{Gate, GateStep};
use super::generated as pb;
use super::generated::frame::Kind;
use super::handshake::{Hello, UNPROVEN, unproven_text};
use super::{Frames, decode, dial, encode};
use crate::events::RefusalReason;
use crate::limits::FLUSH_TIMEOUT;
use crate::refusal::{Refusal, RefusedPeer};
use crate::stream::Purpose;
use crate::transport::Shared;
use crate::transport::dial::open_link;
use crate::transport::queue::Batch;
use crate::transport::registry::{Channel, Link, LinkEnd};

/// Dials a leader, and serves the link until it ends.
pub(crate) async fn dial(shared: &Arc<Shared>, link: &Arc<Link>) {
    link.separate_heartbeats();
    let open = |purpose, channel| {
        let frames = OutgoingFrames(Arc::clone(link), channel);
        Box::pin(dial::dial(
            shared,
            link.peer,
            purpose,
            Some(link.id),
            frames,
            &link.gone,
        ))
    };
    let (data, heartbeats) = (
        open(Purpose::Follow, Channel::Data),
        open(Purpose::Heartbeats, Channel::Heartbeats),
    );
    let both = async { tokio::try_join!(data, heartbeats) };
    if let Some((data, heartbeats)) = open_link(shared, link, both).await {
        shared.tasks.spawn(serve_heartbeats(
            Arc::clone(shared),
            Arc::clone(link),
            heartbeats,
        ));
        serve(shared, link, data).await;
    }
}

/// Adds an accepted heartbeat connection to its link, whose data connection may come a little later.
/// Returns the frames to send, and cancels `ended` at the end.
pub(super) fn accept_heartbeats(
    shared: &Arc<Shared>,
    hello: &Hello,
    incoming: Frames,
    ended: &CancellationToken,
) -> Gate<pb::Frame> {
    let (peer, key) = (hello.from, (hello.caller(), hello.link));
    let (shared, ended) = (Arc::clone(shared), ended.clone());
    let (steps, gate) = mpsc::channel(1);
    shared.tasks.clone().spawn(async move {
        let link = timeout(
            shared.parameters.handshake_timeout,
            shared.registry.claim_heartbeats(peer, key),
        );
        if let Some(Ok(link)) = shared.stop.run_until_cancelled(link).await {
            let frames = OutgoingFrames(Arc::clone(&link), Channel::Heartbeats);
            // If the connection has closed already, reading from it fails.
            drop(steps.try_send(GateStep::Open(Box::pin(frames))));
            serve_heartbeats(shared, link, incoming).await;
        }
        ended.cancel();
    });
    Gate::new(gate)
}

/// Serves a link's heartbeat connection. If that ends first, it ends the link.
async fn serve_heartbeats(shared: Arc<Shared>, link: Arc<Link>, mut incoming: Frames) {
    // A server that only receives data must still send something on that connection. Otherwise the
    // sender, whose own probes wait behind its data, would close it as idle.
    let keep_alive = async {
        loop {
            sleep(shared.parameters.keep_alive_interval).await;
            link.queue(Channel::Data).keep_alive();
        }
    };
    let end = tokio::select! {
        Err(end) = receive(&shared, &link, Channel::Heartbeats, &mut incoming) => end,
        never = keep_alive => never,
    };
    link.log_end(&end);
    // The last messages on the data connection may still be on their way.
    if timeout(FLUSH_TIMEOUT, link.gone.cancelled()).await.is_err() {
        link.abort("the heartbeat connection has ended");
    }
}

/// Serves a link's data connection until the link ends for any reason.
pub(super) async fn serve(shared: &Shared, link: &Link, mut incoming: Frames) {
    let Err(end) = receive(shared, link, Channel::Data, &mut incoming).await;
    link.log_end(&end);
    match end {
        LinkEnd::Closing => drain(&mut incoming).await,
        LinkEnd::Lost(why) if why == UNPROVEN && link.id.0.is_multiple_of(2) => {
            let text = unproven_text(shared.parameters.id, link.peer);
            let waits = Refusal::new(RefusalReason::Unproven, text);
            shared
                .refusal_log
                .report(&RefusedPeer::Leader(link.peer), waits);
        }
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
    channel: Channel,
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
        if messages
            .iter()
            .any(|it| it.is_heartbeat() != (channel == Channel::Heartbeats))
        {
            return Err(violation("a packet on the wrong connection"));
        }
        if !messages.is_empty() {
            shared.registry.receive(link, channel, messages).await?;
        } else if channel == Channel::Heartbeats {
            shared.registry.report_keep_alive(link).await?;
        }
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
pub(super) struct OutgoingFrames(pub(super) Arc<Link>, pub(super) Channel);

impl Drop for OutgoingFrames {
    fn drop(&mut self) {
        if self.1 == Channel::Data {
            self.0.gone.cancel();
        }
    }
}

impl Stream for OutgoingFrames {
    type Item = pb::Frame;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<pb::Frame>> {
        self.0
            .queue(self.1)
            .poll_batch(context)
            .map(|batch| match batch {
                Batch::Messages(messages) => Some(encode::packets(messages)),
                Batch::Close(why) => Some(encode::close(why)),
                Batch::End => None,
            })
    }
}
