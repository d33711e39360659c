//! Sends and receives *notifications* (leader election votes) on an open connection with an Apache
//! ZooKeeper server, in an ensemble that has both kinds of servers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use roo_apache::vote;
use roo_proto::ids::ServerId;
use roo_proto::jute::DecodeError;
use roo_proto::quorum::auth::AuthPacket;
use roo_proto::quorum::election::{InitialMessage, Notification, take_notification};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf, split};
use tokio::net::TcpStream;
use tokio_stream::StreamExt as _;
use tokio_util::sync::CancellationToken;

use crate::apache::login;
use crate::parameters::Parameters;
use crate::refusal::RefusedPeer;
use crate::stream::PeerStream;
use crate::transport::elections::{ReceiveBudget, Subscription, notifications};
use crate::transport::kinds::DetectedKind;
use crate::transport::unidentified::PeerPermit;
use crate::transport::{Shared, admission};

/// How many bytes to read at a time.
const READ_BYTES: usize = 4096;

/// Sets the options of a new socket. This protocol has no probes of its own, so TCP must notice
/// when the other host is gone.
pub(super) fn set_socket_options(stream: &TcpStream, parameters: &Parameters) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // The operating system takes keep-alive times in whole seconds.
    let interval = parameters.keep_alive_interval.max(Duration::from_secs(1));
    let probes = TcpKeepalive::new()
        .with_time(interval)
        .with_interval(interval);
    SockRef::from(stream).set_tcp_keepalive(&probes)
}

/// Whether the other side is a RooKeeper server, which answers with an `InitialMessage`; `None` if
/// too few bytes have arrived.
pub(super) fn is_rookeeper_reply(received: &mut BytesMut) -> Option<bool> {
    match received.first() {
        // A host of `roo init` uses this port for joins, with TLS, so it answers with an alert.
        Some(&crate::tls::ALERT) => Some(true),
        // A notification begins with its positive length, an `InitialMessage` with a negative
        // version.
        Some(first) if first & 0x80 == 0 => Some(false),
        _ => match InitialMessage::take(received) {
            Ok(Some(initial)) => Some(initial.is_rookeeper),
            Ok(None) => None,
            Err(_) => Some(false),
        },
    }
}

pub(super) async fn write_notification(
    writer: &mut (impl AsyncWrite + Unpin),
    notification: &roo_zab::Notification,
) -> io::Result<()> {
    writer.write_all(&vote::encode(notification)).await?;
    writer.flush().await
}

/// This server's end of an election connection.
pub(super) struct Connection {
    shared: Arc<Shared>,
    peer: ServerId,
    is_member: bool,
    /// Cancelled when the connection ends, or in order to end it.
    ended: CancellationToken,
    /// Counts the connection towards its peer's limit, if the peer has opened it.
    _permit: Option<PeerPermit>,
}

impl Connection {
    /// Exchanges notifications with a server until the connection ends or a newer one replaces it.
    /// `received` is what the server has already sent.
    pub(super) fn start(
        shared: &Arc<Shared>,
        peer: ServerId,
        (stream, received): (PeerStream, BytesMut),
        permit: Option<PeerPermit>,
    ) -> DetectedKind {
        let ended = shared.stop.child_token();
        let is_member = shared.is_member(peer);
        let subscription = shared.elections.outgoing(peer, &ended);
        let connection = Self {
            shared: Arc::clone(shared),
            peer,
            is_member,
            ended: ended.clone(),
            _permit: permit,
        };
        let kind = DetectedKind::Apache(ended);
        if is_member {
            shared.kinds.record(peer, kind.clone());
        }
        tracing::debug!("server {} has an election connection", peer.0);
        shared
            .tasks
            .spawn(connection.run(stream, received, subscription));
        kind
    }

    async fn run(self, stream: PeerStream, received: BytesMut, subscription: Subscription) {
        let (reader, writer) = split(stream);
        let end = tokio::select! {
            () = self.ended.cancelled() => Ok(()),
            () = admission::wait_until_secret_required(&self.shared, Some(self.peer)) => Ok(()),
            end = self.receive(reader, received) => end,
            end = self.send(writer, subscription) => end,
        };
        if let Err(error) = end {
            let peer = self.peer.0;
            tracing::debug!("the election connection with server {peer} failed: {error}");
        }
        self.ended.cancel();
        self.shared.kinds.forget_ended(self.peer);
        self.shared.elections.forget_ended(self.peer);
    }

    /// Sends the newest notification, and then each new one.
    async fn send(
        &self,
        mut writer: WriteHalf<PeerStream>,
        subscription: Subscription,
    ) -> io::Result<()> {
        let mut subscription = notifications(subscription);
        while let Some(notification) = subscription.next().await {
            write_notification(&mut writer, &notification).await?;
        }
        Ok(())
    }

    /// Reads notifications and passes them to the server, until the connection ends.
    async fn receive(
        &self,
        mut reader: ReadHalf<PeerStream>,
        mut received: BytesMut,
    ) -> io::Result<()> {
        let budget = ReceiveBudget::new();
        loop {
            match take_notification(&mut received) {
                Ok(Some(message)) => self.deliver(&message, &budget).await,
                Ok(None) => {
                    received.reserve(READ_BYTES);
                    if reader.read_buf(&mut received).await? == 0 {
                        return Ok(());
                    }
                }
                Err(error) => {
                    // This may be the late `InitialMessage` of a RooKeeper server.
                    if self.is_member && is_rookeeper_reply(&mut received) == Some(true) {
                        self.shared.kinds.confirm_rookeeper(self.peer);
                        return Ok(());
                    }
                    self.log_unexpected_data(&received, &error);
                    return Ok(());
                }
            }
        }
    }

    /// Logs why the connection is closed after the peer sent something other than a notification.
    fn log_unexpected_data(&self, received: &[u8], error: &DecodeError) {
        let peer = self.peer.0;
        let is_login_packet = AuthPacket::starts_with_magic(received) == Some(true);
        if is_login_packet && self.shared.parameters.logins.is_some() {
            tracing::debug!("server {peer} has logged in too late, and will try again");
        } else if is_login_packet {
            let (refused_peer, caller) = (RefusedPeer::Caller(self.peer), format!("server {peer}"));
            login::report_sasl_disabled(&self.shared, &refused_peer, &caller);
        } else {
            tracing::warn!(
                name: "peers.invalid_vote",
                "closing the election connection with server {peer}: it sent {error}"
            );
        }
    }

    async fn deliver(&self, message: &[u8], budget: &ReceiveBudget) {
        let local_ensemble = || Arc::new(self.shared.ensemble());
        let decoded = Notification::decode(message).map_err(|error| error.to_string());
        let notification = match decoded.and_then(|it| vote::to_zab(it, local_ensemble)) {
            Ok(notification) => notification,
            // Like Apache ZooKeeper, ignore an invalid notification and keep the connection.
            Err(error) => {
                tracing::debug!("ignoring a notification of server {}: {error}", self.peer.0);
                return;
            }
        };
        self.shared.kinds.on_apache_vote(self.peer, self.is_member);
        budget.deliver(&self.shared, self.peer, notification).await;
    }
}
