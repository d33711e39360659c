//! Events: the input of a replica, the state machine that orders and answers one server's requests.
//! A replica does no I/O, so its caller (the server or the simulator) reports as an event whatever
//! clients, other servers and the disk have done.

use alloc::boxed::Box;
use alloc::sync::Arc;

use bytes::Bytes;
use roo_proto::acl::Id;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_zab::message::LinkId;

use crate::peer_message::{ToLeader, ToLearner};

/// The id of a client's connection. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

impl ConnId {
    /// No connection.
    pub const NONE: Self = Self(u64::MAX);
}

/// The first packet of a client, without the parts that the replica doesn't need.
#[derive(Clone, Debug)]
pub struct Connect {
    pub last_zxid_seen: Zxid,
    pub timeout_ms: i32,
    pub session: SessionId,
    pub password: Option<Box<[u8]>>,
    /// Whether the client accepts a read-only server; `None` if it doesn't support this flag.
    pub read_only: Option<bool>,
}

/// A request that must be processed in order: a write, or a request that follows one in the same
/// session.
#[derive(Clone, Debug)]
pub struct OrderedRequest {
    /// The client's connection.
    pub conn: ConnId,
    /// The client's session.
    pub session: SessionId,
    /// The xid for the reply.
    pub xid: i32,
    /// The operation code.
    pub op: i32,
    /// The request without its header.
    pub body: Bytes,
    /// The identities of the connection when the request arrived.
    pub ids: Arc<[Id]>,
    /// When the server received the request.
    pub arrived: Time,
}

/// An input for [`crate::Replica::handle`].
#[derive(Clone, Debug)]
pub enum Event {
    /// A client wants to create or resume a session.
    Connecting {
        conn: ConnId,
        /// The client's handshake.
        connect: Connect,
    },
    /// A client has sent a request that must be processed in order.
    Requested(OrderedRequest),
    /// An I/O thread needs a read index for its reads.
    /// [`crate::effect::Effect::ReadIndexConfirmed`] follows when there is a leader.
    ReadIndexRequested(ReadIndexRequest),
    /// An I/O thread has refused a request. The reply follows those to the connection's earlier
    /// requests.
    Refused {
        conn: ConnId,
        xid: i32,
        code: ErrorCode,
    },
    /// An operator ends a session, as if it had expired.
    SessionEnded {
        session: SessionId,
        /// The operator's connection, which gets an empty reply when the session has ended.
        conn: ConnId,
        /// The xid for the reply.
        xid: i32,
    },
    /// An operator changes the members. A leader proposes the next step, if there is one.
    MemberChangeRequested(Box<roo_zab::MemberChange>),
    /// A connection that is about to be closed gets no watch events after `zxid`.
    WatchesEnded {
        conn: ConnId,
        session: SessionId,
        zxid: Zxid,
    },
    /// A client has sent something after it resumed its session, so it has the password from the
    /// reply to that handshake.
    PasswordReceived { session: SessionId },
    /// A connection was closed. Its session continues.
    Disconnected {
        conn: ConnId,
        /// The connection's session, or 0 before the handshake.
        session: SessionId,
    },
    /// A client has sent a request or a ping, which extends its session.
    Touched { session: SessionId, at: Time },
    /// The time from [`crate::Replica::next_deadline`] has come.
    DeadlineReached,
    /// All appended records up to `upto` are durable.
    LogDurable {
        /// The last durable record.
        upto: Zxid,
    },
    /// A snapshot has been written, or has failed.
    SnapshotEnded {
        /// Whether the file is complete.
        is_written: bool,
    },
    /// The free space for the log has changed.
    LogLimitsChanged(LogLimits),
    /// An event for Zab, about links, elections or files.
    Zab(roo_zab::Event),
    /// A learner has sent a message to this leader.
    FromLearner { link: LinkId, message: ToLeader },
    /// The leader has sent a message to this learner.
    FromLeader { link: LinkId, message: ToLearner },
}

/// An I/O thread's request for a read index: the zxid that a linearizable read must see. The
/// request is confirmed when the state has reached that zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndexRequest {
    pub thread: usize,
    /// The number of the request, counted from 1 for each thread, so that a late answer isn't taken
    /// for the answer to a newer request.
    pub number: u64,
}

/// How many bytes the disk has room for between two snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    /// Once the log has grown by this much, a snapshot that `snapCount` asks for is no longer
    /// postponed because the tree is large.
    pub soft_bytes: u64,
    /// Beyond this, a snapshot is due whatever the settings say. It's at least `soft_bytes`.
    pub hard_bytes: u64,
}

impl LogLimits {
    /// The limits for a disk of unknown size.
    pub const NONE: Self = Self {
        soft_bytes: u64::MAX,
        hard_bytes: u64::MAX,
    };
}
