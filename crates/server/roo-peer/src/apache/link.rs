//! Leader-learner links with Apache ZooKeeper servers, in either role. This module does the socket
//! I/O; a `Translator` converts between their packets and our messages.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use roo_apache::{LeaderTranslator, LearnerTranslator, Translator};
use roo_proto::ensemble::Member;
use roo_proto::ids::ServerId;
use roo_proto::quorum::auth::AuthPacket;
use roo_proto::quorum::content::LearnerInfo;
use roo_proto::quorum::packet::{PacketDecoder, PacketKind};
use roo_zab::PeerKind;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::time::{Instant, timeout};

use super::peers::admit;
use super::{login, observer_masters};
use crate::limits::FLUSH_TIMEOUT;
use crate::login::{Protocol, host_of};
use crate::refusal::RefusedPeer;
use crate::stream::{PeerStream, read_until};
use crate::transport::Shared;
use crate::transport::accept::Inbound;
use crate::transport::admission::{self, Caller};
use crate::transport::dial::{DialError, begin_login, connect, open_link};
use crate::transport::queue::Batch;
use crate::transport::registry::{Channel, Link, LinkEnd};

/// How many bytes to make room for before each read.
const READ_BYTES: usize = 64 << 10;

/// Dials an Apache leader, and serves the link until it ends.
pub(crate) async fn dial(shared: &Arc<Shared>, link: &Link) {
    let open = async {
        let opened = open(shared, link.peer)
            .await
            .map_err(DialError::Unreachable)?;
        shared
            .events
            .on_handshake(link.peer, Some(link.id), None, PeerKind::Apache);
        Ok(opened)
    };
    let Some((via, (stream, received))) = open_link(shared, link, open).await else {
        return;
    };
    let (me, ensemble) = (shared.parameters.id, Arc::new(shared.ensemble()));
    let random = getrandom::u64().unwrap_or(link.id.0);
    let translator =
        LearnerTranslator::new(me, random, ensemble, shared.parameters.max_message_bytes);
    serve(shared, link, via, stream, received, translator).await;
}

/// Connects to the leader or, if this server is an observer, to a follower that serves observers.
/// Returns the id of the connected server, the stream, and the bytes already read from it.
async fn open(
    shared: &Arc<Shared>,
    leader: ServerId,
) -> Result<(ServerId, (PeerStream, BytesMut)), String> {
    let ensemble = shared.ensemble();
    if let Some(opened) = observer_masters::open(shared, &ensemble, leader).await {
        return Ok(opened);
    }
    let member = ensemble.members.get(&leader);
    let member = member.ok_or("it is not in the ensemble")?;
    Ok((leader, open_to(shared, leader, member).await?))
}

/// Connects to a server, and logs in if configured to. Returns the stream and the bytes already
/// read from it.
pub(super) async fn open_to(
    shared: &Arc<Shared>,
    to: ServerId,
    member: &Member,
) -> Result<(PeerStream, BytesMut), String> {
    let login = begin_login(shared, (to, host_of(member)), Protocol::Apache).await?;
    let (stream, endpoint) = connect(shared, to, &member.addresses).await?;
    let encrypted = shared.encrypt(stream, (to, member), &endpoint);
    let encrypted = timeout(shared.parameters.handshake_timeout, encrypted).await;
    let encrypted = encrypted.map_err(|_| format!("{endpoint} did not answer"))?;
    let (mut stream, _) = encrypted.map_err(|error| error.to_string())?;
    let mut received = BytesMut::new();
    if let Some(login) = login {
        let sent = stream.write_all(&login::first_packet(&login)).await;
        sent.map_err(|error| format!("{endpoint}: {error}"))?;
        let finished = login::finish(shared, (to, &endpoint), login, &mut stream, &mut received);
        // Delay the retry, because Apache ZooKeeper logs an error for each failed login.
        finished.await.inspect_err(|_| shared.delay_redial(to))?;
    }
    Ok((stream, received))
}

/// Whether the first bytes of a connection are those of an Apache ZooKeeper learner: a
/// `FollowerInfo`, an `ObserverInfo` or a login packet. `None` if there are too few bytes to tell.
pub(crate) fn is_learner(first: &[u8]) -> Option<bool> {
    let learners = [PacketKind::FollowerInfo, PacketKind::ObserverInfo];
    let learners = learners.map(|kind| kind.code().to_be_bytes());
    if learners.iter().any(|kind| first.starts_with(kind)) {
        return Some(true);
    }
    if learners.iter().any(|kind| kind.starts_with(first)) {
        return None;
    }
    AuthPacket::starts_with_magic(first)
}

/// Serves an Apache learner that has connected.
pub(crate) async fn accept<S>(
    shared: Arc<Shared>,
    mut stream: S,
    mut caller: Caller,
    mut inbound: Inbound,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin,
{
    inbound.deadline = Instant::now() + shared.parameters.handshake_timeout;
    let handshake = authenticate_learner(&shared, &mut stream, &mut caller);
    let (peer, received) = match inbound.run_step(&shared, handshake).await {
        Some(Ok(identified)) => identified,
        Some(Err(error)) => {
            return tracing::debug!(
                "a learner at {} didn't identify itself: {error}",
                caller.from
            );
        }
        None => return,
    };
    if !admit(&shared, peer, &caller).await {
        return;
    }
    let Some(_permit) = admission::count_connection(&shared, peer) else {
        return;
    };
    drop(inbound);
    let link = shared
        .registry
        .register_accepted(peer, caller.claimant(None), &shared.parameters);
    let translator = LeaderTranslator::new(shared.parameters.max_message_bytes);
    serve(&shared, &link, peer, stream, received, translator).await;
}

/// Maximum size of the data in a learner's first packet, which normally has 20 bytes.
const MAX_LEARNER_INFO_BYTES: usize = 256;

/// Accepts a learner's login, if any. Returns its id and the bytes received after the login.
async fn authenticate_learner<S: AsyncRead + AsyncWrite + Unpin>(
    shared: &Shared,
    stream: &mut S,
    caller: &mut Caller,
) -> io::Result<(ServerId, BytesMut)> {
    let mut received = BytesMut::new();
    stream.read_buf(&mut received).await?;
    let from = caller.from;
    let caller_name = format!("an Apache ZooKeeper server at {from}");
    let admitted = login::accept(
        shared,
        (&RefusedPeer::Host(from.ip()), &caller_name),
        stream,
        &mut received,
    )
    .await;
    caller.is_logged_in = admitted.ok_or(io::ErrorKind::PermissionDenied)?;
    let server = identify(stream, &mut received).await?;
    Ok((server, received))
}

/// Reads a learner's id from its first packet, and leaves the packet for the translator.
async fn identify(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> io::Result<ServerId> {
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    let peek = |bytes: &mut BytesMut| {
        PacketDecoder::new(MAX_LEARNER_INFO_BYTES)
            .take(&mut bytes.clone())
            .transpose()
    };
    let packet = read_until(stream, received, peek).await?;
    let packet = packet.map_err(|error| invalid(&error.to_string()))?;
    if !matches!(
        packet.kind,
        PacketKind::FollowerInfo | PacketKind::ObserverInfo
    ) {
        return Err(invalid(&format!("it begins with {}", packet.kind)));
    }
    match LearnerInfo::decode(packet.data.as_deref()) {
        Ok(Some(info)) if info.server.0 >= 0 => Ok(info.server),
        _ => Err(invalid("it has no id")),
    }
}

/// Serves a link until it ends for any reason. `via` is the server at the other end of the stream:
/// the link's peer, or a follower that serves observers. `received` holds the bytes already read.
async fn serve(
    shared: &Shared,
    link: &Link,
    via: ServerId,
    stream: impl AsyncRead + AsyncWrite + Send,
    received: BytesMut,
    translator: impl Translator,
) {
    let (input, output) = split(stream);
    let translator = Mutex::new(translator);
    // The connection is closed before the end is reported.
    {
        let mut reading = Box::pin(read(shared, link, input, received, &translator));
        let mut writing = Box::pin(write(link, output, &translator));
        let follower = (via != link.peer).then_some(via);
        let secret_required = || LinkEnd::Lost("the shared secret is required".into());
        let end = tokio::select! {
            () = admission::wait_until_secret_required(shared, Some(link.peer)) => secret_required(),
            () = admission::wait_until_secret_required(shared, follower) => secret_required(),
            Err(end) = &mut reading => end,
            end = &mut writing => end,
        };
        link.log_end(&end);
        if matches!(end, LinkEnd::Closing) {
            // Flush the messages that are still queued.
            let _ = timeout(FLUSH_TIMEOUT, writing).await;
        }
    }
    shared.registry.on_connection_lost(link);
}

async fn read<S: AsyncRead>(
    shared: &Shared,
    link: &Link,
    mut input: ReadHalf<S>,
    mut received: BytesMut,
    translator: &Mutex<impl Translator>,
) -> Result<Infallible, LinkEnd> {
    let mut reporter = shared.registry.reporter(Some(link.id));
    let mut has_received = !received.is_empty();
    loop {
        let translated = translator.lock().receive(&mut received);
        let messages = translated.map_err(|error| LinkEnd::ProtocolError(error.to_string()))?;
        if !messages.is_empty() {
            shared
                .registry
                .receive(link, Channel::Data, messages)
                .await?;
        }
        received.reserve(READ_BYTES);
        match link.unless_ended(input.read_buf(&mut received)).await? {
            Ok(bytes @ 1..) => {
                has_received = true;
                reporter.on_bytes(bytes);
            }
            Ok(0) | Err(_) if !has_received => {
                tracing::info!(
                    "cannot follow server {}: it has closed the connection, and its log says why; \
                     if it requires logins, set quorum.auth.learnerRequireSasl=true on this server",
                    link.peer.0
                );
                shared.delay_redial(link.peer);
                return Err(LinkEnd::by_peer());
            }
            Ok(0) => return Err(LinkEnd::by_peer()),
            Err(error) => return Err(LinkEnd::Lost(error.to_string())),
        }
    }
}

async fn write<S: AsyncWrite>(
    link: &Link,
    mut output: WriteHalf<S>,
    translator: &Mutex<impl Translator>,
) -> LinkEnd {
    let mut bytes = Vec::new();
    loop {
        let batch =
            std::future::poll_fn(|context| link.queue(Channel::Data).poll_batch(context)).await;
        let mut end = None;
        match batch {
            Batch::Messages(messages) => {
                let mut translator = translator.lock();
                for message in messages {
                    if let Err(error) = translator.send(message, &mut bytes) {
                        end = Some(LinkEnd::Lost(error.to_string()));
                        break;
                    }
                }
            }
            // Apache's protocol can't tell the peer why the link is closed.
            Batch::Close(_) | Batch::End => end = Some(LinkEnd::Lost("it is closed".into())),
        }
        if let Err(error) = output.write_all(&bytes).await {
            return LinkEnd::Lost(error.to_string());
        }
        bytes.clear();
        if let Some(end) = end {
            let _ = output.shutdown().await;
            return end;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test]
    async fn a_learner_cannot_begin_with_a_large_packet() {
        let (mut learner, mut leader) = duplex(64);
        let mut packet = PacketKind::FollowerInfo.code().to_be_bytes().to_vec();
        packet.extend([0; 8]);
        packet.extend(60_000_i32.to_be_bytes());
        packet.extend([0; 4]);
        learner.write_all(&packet).await.unwrap();
        let error = identify(&mut leader, &mut BytesMut::new()).await;
        let error = error.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
