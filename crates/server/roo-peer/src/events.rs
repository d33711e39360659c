//! The events and callbacks through which the server learns about its connections to other servers.
//! A *link* is the connection between a learner and its leader; *notifications* (election votes)
//! travel on separate streams.

use std::time::Duration;

use bytes::Bytes;
use roo_proto::ids::ServerId;
pub use roo_proto::recovery::ClusterId;
use roo_replica::peer_message::PeerMessage;
use roo_zab::message::LinkId;
use roo_zab::{Notification, PeerKind};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::error::StartError;

/// The ports on which a server accepts clients. The `server.N` lines don't have to list them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientPortNumbers {
    /// The port without TLS.
    pub plain: Option<u16>,
    /// The port with TLS.
    pub secure: Option<u16>,
}

/// Receives the events of the links.
pub trait PeerEvents: Send + Sync {
    /// Handles an event. Called on the links' threads, in order for each link. Must not block,
    /// nor call [`crate::PeerLinks::send_bulk`] or [`crate::PeerLinks::shutdown`].
    fn deliver(&self, event: PeerEvent);

    /// Handles the messages of a frame, in order, like [`PeerEvents::deliver`].
    fn deliver_all(&self, events: Vec<PeerEvent>) {
        for event in events {
            self.deliver(event);
        }
    }

    /// Reports that `bytes` have arrived on a link's data connection, even if their message is
    /// incomplete. Calls are some milliseconds apart, and very small reads don't count. Must not block.
    fn on_receiving(&self, _link: LinkId, _bytes: usize) {}

    /// Answers [`crate::PeerLinks::await_space`], on any thread. Must not block.
    fn on_space(&self, _link: LinkId) {}

    /// Reports the cluster id of a peer that this server has dialled, and whether it runs RooKeeper
    /// or Apache ZooKeeper, which sends no cluster id. Called before any other event of the new
    /// stream or link, even if the peer is refused. `link` is set for a link's data connection.
    fn on_handshake(
        &self,
        _peer: ServerId,
        _link: Option<LinkId>,
        _cluster_id: Option<ClusterId>,
        _kind: PeerKind,
    ) {
    }

    /// Reports the client ports of an authenticated peer that this server has dialled.
    fn on_client_ports(&self, _peer: ServerId, _ports: ClientPortNumbers) {}

    /// Receives a query of another server. Dropping `response` refuses it. Must not block.
    fn on_query(&self, _from: Asker, _query: Bytes, _response: oneshot::Sender<Bytes>) {}
}

/// The sender of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker {
    /// The server that it claims to be.
    pub id: ServerId,
    /// Whether it has credentials, or a listed address vouches for it.
    pub is_proven: bool,
}

/// An event reported to [`PeerEvents`].
#[derive(Debug)]
pub enum PeerEvent {
    /// The stream for notifications to a peer is open.
    Reachable {
        peer: ServerId,
        /// How long it took to open.
        took: Duration,
    },
    /// The stream for notifications to a peer broke, or the first attempt to open it failed.
    /// Reported once; the server keeps trying.
    Unreachable { peer: ServerId },
    /// An election message arrived.
    Notified {
        /// The sender.
        from: ServerId,
        /// The message.
        notification: Notification,
        /// Its share of the stream's receive budget.
        permit: Permit,
    },
    /// A learner has dialled this server.
    LinkAccepted {
        /// The id of the new link. Accepted links have odd ids, dialled links even ones.
        link: LinkId,
        /// The learner.
        peer: ServerId,
        /// Whether it has presented the shared secret, a certificate or a login.
        has_credentials: bool,
    },
    /// The answer to [`crate::PeerLinks::verify`].
    LinkVerified { link: LinkId, is_vouched: bool },
    /// [`crate::PeerLinks::open`] succeeded.
    LinkOpened { link: LinkId },
    /// A link has ended or couldn't be opened. This is the link's last event.
    LinkClosed { link: LinkId },
    /// A message arrived on a link.
    Received {
        link: LinkId,
        message: PeerMessage,
        /// Its share of the link's receive budget.
        permit: Permit,
    },
    /// The peer has called [`crate::PeerLinks::keep_alive`].
    KeepAlive { link: LinkId, permit: Permit },
    /// This server can't listen for others and has given up.
    ListenFailed {
        /// What is wrong and what to do.
        error: StartError,
    },
    /// This server and another one refuse to talk to each other. Reported for every attempt, but
    /// logged at most once a minute.
    Refused {
        /// The other server, if it identified itself.
        peer: Option<ServerId>,
        reason: RefusalReason,
        /// What is wrong and what to do, in one line.
        text: String,
    },
}

/// A message's share of a receive budget. Keep it until the message has been processed: dropping it
/// lets the peer send more.
#[derive(Debug)]
pub struct Permit(#[allow(dead_code, reason = "it works by being dropped")] OwnedSemaphorePermit);

impl Permit {
    pub(crate) fn new(permit: OwnedSemaphorePermit) -> Self {
        Self(permit)
    }
}

/// A link was closed or broke.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the link is gone")]
pub struct LinkGone;

/// Why two servers refuse each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RefusalReason {
    /// The server at the address has another id.
    WrongId,
    /// Both servers have the same id.
    SameId,
    /// The other server reaches another process at this server's address.
    IdInUse,
    /// The two servers belong to different ensembles.
    OtherEnsemble,
    /// The caller isn't in the active ensemble, and non-members aren't accepted.
    NotAMember,
    /// A leader keeps a learner waiting that has no credentials, and isn't listed at its address.
    Unproven,
    /// The other server's protocol is too old.
    TooOld,
    /// The other server's protocol is too new.
    TooNew,
    /// One server requires the ensemble's shared secret, and the other doesn't have it.
    NoSecret,
    /// The two servers have different shared secrets.
    WrongSecret,
    /// Only one of the two servers uses TLS.
    NoTls,
    /// A certificate isn't trusted, or doesn't belong to the member that shows it.
    WrongCertificate,
    /// One server requires a SASL login, and the other doesn't take part in it.
    NoLogin,
    /// A login has failed.
    WrongLogin,
    /// The other side doesn't speak the peer protocol.
    NotAPeer,
}
