//! The state that all roles share, and operations on it.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::connect::ConnectResponse;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{ServerId, SessionId, Time, WallTime, Zxid};
use roo_proto::txn::{Txn, TxnDigest, TxnHeader};
use roo_state::state::State;
use roo_zab::Zab;
use roo_zab::effect::FileEffect;
use roo_zab::event::EpochKind;
use roo_zab::message::LinkId;

use crate::config::Config;
use crate::digests::Digests;
use crate::effect::{ClientEffect, CloseReason, Effect};
use crate::event::{ConnId, OrderedRequest};
use crate::lease::Lease;
use crate::peer_message::PeerMessage;
use crate::rounds::Rounds;
use crate::sessions::{Owner, Sessions};
use crate::snapshotting::SnapshotSchedule;

/// A client that creates or resumes a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handshake {
    pub(crate) session: SessionId,
    pub(crate) conn: ConnId,
    pub(crate) timeout_ms: i32,
    /// Whether the session will be read-only; `None` if the client doesn't support this flag.
    pub(crate) read_only: Option<bool>,
}

/// A client's request that waits for the result of its transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingRequest {
    pub(crate) conn: ConnId,
    pub(crate) xid: i32,
    pub(crate) op: i32,
}

/// The origin of a pending transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    /// A client's request.
    Client(PendingRequest),
    /// A handshake that creates or resumes a session.
    Handshake(Handshake),
    /// A learner's request, and the memory that it takes here.
    Learner { peer: ServerId, bytes: usize },
    /// A session that a client resumes at a learner.
    Revalidation { link: LinkId, peer: ServerId },
    /// No client of this server waits for it: either the server itself ended a session or deleted a
    /// node, or the request came through another server.
    Elsewhere,
    /// The upgrade of a local session to a global one.
    Upgrade,
}

/// An entry in the queue of pending requests.
#[derive(Debug)]
pub(crate) enum InFlight {
    /// A transaction proposed by this server.
    Txn {
        header: TxnHeader,
        txn: Txn,
        digest: Option<TxnDigest>,
        origin: Origin,
        /// A client's write, in case the next leader doesn't have the transaction.
        request: Option<OrderedRequest>,
    },
    /// A request forwarded to the leader. The answer is a transaction with this session and cxid.
    Forwarded {
        session: SessionId,
        cxid: i32,
        /// Transactions up to this one can't be the answer, because the session may have sent the
        /// requests for them through another server.
        since: Zxid,
        origin: Origin,
        /// The memory that the request takes at the leader.
        bytes: usize,
        /// A client's write, in case the next leader doesn't have its transaction.
        request: Option<OrderedRequest>,
    },
    /// A request that waits for a leader.
    Held(OrderedRequest),
    /// A read that waits for the read index of its round.
    Read { ordered: OrderedRequest, round: u64 },
    /// A `sync` forwarded to the leader.
    Sync(OrderedRequest),
    /// A learner's `sync`. It's answered when all earlier entries are committed, and a quorum has
    /// confirmed this leader in that round of reads.
    SyncOf {
        link: LinkId,
        peer: ServerId,
        round: u64,
    },
    /// A refused request. The reply gets the state's zxid when it's sent.
    Refused {
        conn: ConnId,
        xid: i32,
        code: ErrorCode,
        close: bool,
    },
}

impl InFlight {
    /// Who waits for the transaction of a write.
    pub(crate) const fn origin(&self) -> Option<Origin> {
        if let Self::Txn { origin, .. } | Self::Forwarded { origin, .. } = self {
            Some(*origin)
        } else {
            None
        }
    }
}

/// The shared state; see the module.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) config: Config,
    /// The time of the last event.
    pub(crate) now: Time,
    /// The wall-clock time of the last event.
    pub(crate) wall: WallTime,
    pub(crate) sessions: Sessions,
    pub(crate) in_flight: VecDeque<InFlight>,
    pub(crate) snapshotting: SnapshotSchedule,
    /// The rounds of linearizable reads, which wait for the leader's answers.
    pub(crate) rounds: Rounds,
    pub(crate) digests: Digests,
    pub(crate) lease: Lease,
    /// When the last pause of the process ended.
    pub(crate) resumed_at: Time,
    /// No connection has to be closed for the lease before then.
    pub(crate) check_lease_at: Time,
    /// `None` without an ensemble.
    pub(crate) zab: Option<Box<Zab>>,
    /// Effects for the shell.
    pub(crate) effects: Vec<Effect>,
    /// Zab's effects that haven't been executed yet.
    pub(crate) zab_effects: Vec<roo_zab::Effect>,
}

impl Server {
    pub(crate) fn new(config: Config, zab: Option<Box<Zab>>, now: Time) -> Self {
        let snapshotting =
            SnapshotSchedule::new(config.snap_count, config.snap_size_limit_bytes, config.seed);
        Self {
            now,
            wall: WallTime(0),
            sessions: Sessions::new(config.tick_ms),
            in_flight: VecDeque::new(),
            snapshotting,
            rounds: Rounds::new(),
            digests: Digests::default(),
            lease: Lease::UNLIMITED,
            resumed_at: Time(0),
            check_lease_at: Time(u64::MAX),
            zab,
            effects: Vec::new(),
            zab_effects: Vec::new(),
            config,
        }
    }

    /// Passes an event to Zab. [`crate::Replica`] executes the resulting effects later.
    pub(crate) fn zab_event(&mut self, event: roo_zab::Event) {
        if let Some(zab) = &mut self.zab {
            zab.handle(self.now, event, &mut self.zab_effects);
        }
    }

    /// Sends a record to the log. Returns whether a snapshot is due.
    pub(crate) fn append(&mut self, zxid: Zxid, record: Bytes) -> bool {
        let is_due = self.snapshotting.on_append(record.len());
        self.effects.push(Effect::Append { zxid, record });
        if is_due {
            self.effects.push(Effect::RollLog);
        }
        is_due && self.snapshotting.is_worthwhile()
    }

    /// Writes down the epoch that a server without an ensemble has reached. Otherwise, it couldn't join
    /// one later.
    pub(crate) fn raise_epochs(&mut self, epoch: u32) {
        for which in [EpochKind::Accepted, EpochKind::Current] {
            let effect = FileEffect::PersistEpoch { which, epoch };
            self.effects.push(Effect::File(effect));
        }
    }

    /// Starts a snapshot, unless an earlier one is still being written.
    pub(crate) fn take_snapshot(&mut self) {
        if self.snapshotting.try_start() {
            self.effects.push(Effect::TakeSnapshot);
        }
    }

    /// Starts a snapshot with everything applied so far, if need be after the current one.
    pub(crate) fn take_current_snapshot(&mut self) {
        if self.snapshotting.start_or_repeat() {
            self.effects.push(Effect::TakeSnapshot);
        }
    }

    /// Closes a client's connection.
    pub(crate) fn close(&mut self, conn: ConnId, why: CloseReason) {
        let close = ClientEffect::Close { conn, why };
        self.effects.push(Effect::Client(close));
    }

    /// Notes that a session no longer belongs to its connection to this server, if it has one.
    pub(crate) fn leave_connection(&mut self, session: SessionId) {
        if let Some(older) = self.sessions.move_away(session) {
            self.close(older, CloseReason::SessionMoved);
        }
    }

    /// Sends a message to another server.
    pub(crate) fn send(&mut self, link: LinkId, message: PeerMessage) {
        self.effects.push(Effect::Send { link, message });
    }

    /// Starts tracking all sessions in the state. Those of this server's clients stay theirs.
    pub(crate) fn track_all(&mut self, now: Time, state: &State) {
        for (session, timeout_ms) in state.sessions() {
            let owner = self.sessions.find(*session).and_then(|it| it.owner);
            let owner = owner.or(self.zab.is_some().then_some(Owner::Inherited));
            self.sessions.track(now, *session, *timeout_ms, owner);
        }
    }

    /// Returns an unused session id.
    pub(crate) fn new_session(&mut self, state: &State) -> SessionId {
        loop {
            let session = self.config.session_keys.next_id();
            let is_used = state.sessions().contains_key(&session);
            if !is_used && self.sessions.find(session).is_none() {
                return session;
            }
        }
    }

    /// Answers a handshake that doesn't need a transaction.
    pub(crate) fn answer(&mut self, handshake: Handshake, valid: bool) {
        let connected = ClientEffect::Connected {
            conn: handshake.conn,
            response: self.handshake_response(handshake, valid),
        };
        self.effects.push(Effect::Client(connected));
    }

    pub(crate) fn handshake_response(&self, handshake: Handshake, valid: bool) -> ConnectResponse {
        match self.config.session_keys.password(handshake.session) {
            Some(password) if valid => ConnectResponse {
                timeout_ms: handshake.timeout_ms,
                session: handshake.session,
                password,
                read_only: handshake.read_only,
            },
            _ => ConnectResponse::refused(handshake.read_only),
        }
    }

    /// Queues a refusal, so that it's sent after the replies to earlier requests.
    pub(crate) fn refuse_in_turn(&mut self, ordered: &OrderedRequest, code: ErrorCode) {
        self.in_flight.push_back(InFlight::Refused {
            conn: ordered.conn,
            xid: ordered.xid,
            code,
            close: false,
        });
    }
}
