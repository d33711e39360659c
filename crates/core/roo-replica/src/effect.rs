//! Effects: the actions that a replica requests from its caller (the server or the simulator). A
//! replica is the state machine that orders and answers one server's requests, and does no I/O
//! itself. The caller can execute each effect immediately, because one that depends on a write is
//! emitted only after the event that reports the write as durable.
//!
//! The *read index* is the zxid that a linearizable read must see.

use alloc::vec::Vec;

use roo_proto::acl::Id;
use roo_proto::connect::ConnectResponse;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{ServerId, SessionId, Zxid};
use roo_proto::request::Request;
use roo_proto::txn::TxnHeader;
use roo_state::state::{Change, State};
use roo_zab::effect::{FileEffect, HistoryJob, LinkEffect};
use roo_zab::message::LinkId;

use crate::event::ConnId;
use crate::event::ReadIndexRequest;
use crate::peer_message::PeerMessage;

/// An action that the replica asks its caller to perform.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Append records to the log, after all previous zxids. [`crate::event::Event::LogDurable`] follows.
    Append(roo_zab::Batch),
    /// Start a new log file with the next record.
    RollLog,
    /// Write a snapshot of the applied state. [`crate::event::Event::SnapshotEnded`] follows.
    TakeSnapshot,
    /// Answer or close a client's connection.
    Client(ClientEffect),
    /// Tell an I/O thread that it can serve the reads of this request.
    ReadIndexConfirmed(ReadIndexRequest),
    /// Send a message to another server.
    Send { link: LinkId, message: PeerMessage },
    /// Change the links to other servers.
    Link(LinkEffect),
    /// Change a file, in order with the records of the log.
    File(FileEffect),
    /// See [`roo_zab::Effect::InstallSnapshot`].
    InstallSnapshot {
        link: LinkId,
        /// The zxid in the `Snap` packet.
        zxid: Zxid,
    },
    /// See [`roo_zab::Effect::SendSnapshot`].
    SendSnapshot { link: LinkId },
    /// See [`roo_zab::Effect::ReadHistory`].
    ReadHistory(HistoryJob),
}

/// An effect on a client's connection, apart from the results of transactions.
#[derive(Clone, Debug)]
pub enum ClientEffect {
    /// Answer a handshake that doesn't need a transaction. If the response refuses the session,
    /// close the connection afterwards.
    Connected {
        conn: ConnId,
        /// The reply to the handshake.
        response: ConnectResponse,
    },
    /// The session's earlier connections got no watch events after `zxid`, so later events can be
    /// replayed on `conn` without duplicates. This precedes the answer to the handshake.
    ReplayAfter { conn: ConnId, zxid: Zxid },
    /// Close a connection without an answer.
    Close {
        conn: ConnId,
        /// The reason, for logs and metrics.
        why: CloseReason,
    },
}

/// Why a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// The client has seen a higher zxid than this server.
    ClientAhead,
    /// The client has resumed its session on another connection.
    SessionMoved,
    /// The session has expired.
    SessionExpired,
    /// The client has closed its session.
    SessionClosed,
    /// This server doesn't know the session.
    UnknownSession,
    /// This server has no leader, and the client needs more than reads or has a session from
    /// another server.
    ReadOnly,
    /// This server has no leader, or doesn't serve clients.
    NotServing,
    /// This server hasn't heard from a leader for so long that the session could expire.
    LeaseLapsed,
    /// The client doesn't read its replies fast enough.
    TooMuchToSend,
    /// An operator has closed the connection.
    Operator,
}

/// A read that had to wait for earlier requests.
#[derive(Debug)]
pub struct OrderedRead<'a> {
    pub conn: ConnId,
    pub session: SessionId,
    pub xid: i32,
    pub ids: &'a [Id],
    pub request: Request<'a>,
}

/// Receives the results of applied transactions. For each connection, the order of these calls must
/// be kept.
pub trait Deliveries {
    /// Sends watch events for a change.
    fn changed(&mut self, state: &State, zxid: Zxid, change: &Change);
    /// Sends watch events for a node that is deleted because its session ends. Nothing limits the
    /// total length of these paths, so they are reported one by one while the transaction is being
    /// applied, and not again to [`Deliveries::applied`].
    fn ephemeral_deleted(&mut self, state: &State, header: &TxnHeader, change: &Change) {
        self.changed(state, header.zxid, change);
    }
    /// Sends a reply, which `write` appends to the connection's buffer.
    fn reply(&mut self, conn: ConnId, write: &mut dyn FnMut(&mut Vec<u8>));
    /// Executes a read after all earlier requests.
    fn read(&mut self, state: &State, read: &OrderedRead<'_>);
    /// Whether to pause before applying more, so that other work isn't delayed.
    fn should_yield(&self) -> bool {
        false
    }
    /// Answers a handshake after its session has been created.
    fn connected(&mut self, conn: ConnId, response: &ConnectResponse);
    /// Closes a connection after everything has been sent.
    fn close(&mut self, conn: ConnId, why: CloseReason);
    /// Reports a transaction that was applied (`OK`) or refused, with its changes. `conn` is `None`
    /// if no client of this server waits for it.
    fn applied(
        &mut self,
        conn: Option<ConnId>,
        op: i32,
        header: &TxnHeader,
        code: ErrorCode,
        changes: &[Change],
    );
    /// Closes all connections that have a session.
    fn close_all(&mut self);
    /// Reports a new role, after all transactions that precede it have been applied.
    /// `needs_read_index` tells whether the I/O threads must get a read index before serving reads.
    fn role_changed(&mut self, role: Role, needs_read_index: bool);
    /// Reports a committed transaction that can't be decoded. This server must stop serving.
    fn undecodable(&mut self, zxid: Zxid, what: &'static str);
    /// Reports that the tree's digest differs from the expected one.
    fn digest_mismatch(&mut self, zxid: Zxid, expected: u64, actual: u64);
}

/// The server's role, as far as clients are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// There is no ensemble.
    Standalone,
    /// There is no leader. New clients are refused, and the writes of connected clients wait.
    Looking,
    /// There has been no leader for a while, so the server only serves clients that accept a
    /// read-only server. Or there is no ensemble, and the server can't write.
    ReadOnly,
    /// The server leads the ensemble.
    Leading {
        /// The leader's epoch.
        epoch: u32,
    },
    /// The server executes reads and forwards writes to its leader.
    Learning {
        leader: ServerId,
        link: LinkId,
        /// The leader's epoch.
        epoch: u32,
        /// Whether the server is an observer.
        observer: bool,
    },
}

impl Role {
    /// Whether this server turns writes into transactions.
    #[must_use]
    pub const fn is_proposer(self) -> bool {
        matches!(self, Self::Standalone | Self::Leading { .. })
    }

    /// Whether this server accepts clients.
    #[must_use]
    pub const fn is_serving(self) -> bool {
        !matches!(self, Self::Looking)
    }
}
