//! The part of a replica's state that exists in every role: sessions, the queue of pending
//! requests, the lease, Zab, and the effects produced so far.
//!
//! The *lease* is the time for which this server may keep serving its clients without hearing from
//! a leader. The *read index* is the zxid that a linearizable read must see; reads that share one
//! request for it form a numbered *round*.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use roo_proto::connect::ConnectResponse;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{ServerId, SessionId, Time, WallTime, Zxid};
use roo_proto::txn::{Txn, TxnDigest, TxnHeader};
use roo_state::progress::Progress;
use roo_state::state::State;
use roo_zab::Zab;
use roo_zab::batch::{Batch, BatchBuilder};
use roo_zab::effect::FileEffect;
use roo_zab::epoch::EpochKind;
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
    pub(crate) arrived: Time,
}

impl Handshake {
    /// Whether the client had waited for more than this many halves of its timeout at `at`.
    pub(crate) fn has_waited(&self, halves: u64, at: Time) -> bool {
        at.millis_since(self.arrived) > u64::from(self.timeout_ms.unsigned_abs()) * halves / 2
    }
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
    Revalidation {
        link: LinkId,
        peer: ServerId,
        notified_upto: Option<Zxid>,
    },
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
        /// The client's write, kept for resubmission if the next leader lacks the transaction.
        request: Option<OrderedRequest>,
    },
    /// A request forwarded to the leader. The answer is a transaction with this session and cxid.
    Forwarded {
        session: SessionId,
        cxid: i32,
        /// Transactions up to this zxid can't be the answer, even if their cxid matches: the
        /// session may have requested them through another server.
        since: Zxid,
        origin: Origin,
        /// The memory that the request takes at the leader.
        bytes: usize,
        /// The client's write, kept for resubmission if the next leader lacks its transaction.
        request: Option<OrderedRequest>,
    },
    /// A request that waits for a leader.
    Held(OrderedRequest),
    /// A read that waits for earlier entries and, unless `round` is 0, for that round's read index.
    Read { ordered: OrderedRequest, round: u64 },
    /// A `sync` forwarded to the leader.
    Sync(OrderedRequest),
    /// A learner's `sync`. It's answered when all earlier entries are committed, and a quorum has
    /// confirmed this leader in the read-index round `round` (0 if no confirmation is needed).
    LearnerSync {
        link: LinkId,
        peer: ServerId,
        round: u64,
    },
    /// A request that is answered with only a result code, usually an error. The reply gets the
    /// state's zxid when it's sent.
    StatusReply {
        conn: ConnId,
        xid: i32,
        code: ErrorCode,
        /// Whether to close the connection after the reply.
        close: bool,
    },
}

impl InFlight {
    /// The origin of a proposed or forwarded write; `None` for other entries.
    pub(crate) const fn origin(&self) -> Option<Origin> {
        if let Self::Txn { origin, .. } | Self::Forwarded { origin, .. } = self {
            Some(*origin)
        } else {
            None
        }
    }
}

/// The state that a replica keeps across role changes.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) config: Config,
    /// The time of the last event.
    pub(crate) now: Time,
    /// The wall-clock time of the last event.
    pub(crate) wall: WallTime,
    pub(crate) sessions: Sessions,
    /// The pending requests, oldest first. They are answered in this order.
    ///
    /// Invariants: `Txn` entries only exist while this server is a proposer, and are in zxid order
    /// up to its last proposal. `LearnerSync` only exists on a leader, `Sync` only on a learner,
    /// and `Forwarded` only on a learner or during an election.
    pub(crate) in_flight: VecDeque<InFlight>,
    /// The last transactions in `in_flight`, which Zab and the log don't have yet.
    ///
    /// Invariant: empty whenever anything but a request is handled.
    pub(crate) batch: BatchBuilder,
    /// Whether the current event may leave its transactions in `batch`.
    pub(crate) is_batching: bool,
    pub(crate) snapshotting: SnapshotSchedule,
    /// The rounds of linearizable reads, which wait for the leader's answers.
    pub(crate) rounds: Rounds,
    pub(crate) digests: Digests,
    pub(crate) progress: Progress,
    /// Limits how long clients are served without hearing from a leader.
    ///
    /// Invariant: unlimited without an ensemble.
    pub(crate) lease: Lease,
    /// When the last pause of the process ended.
    pub(crate) resumed_at: Time,
    /// When to next look for connections whose lease has lapsed. None lapses before this time.
    pub(crate) check_lease_at: Time,
    /// The consensus state machine; `None` without an ensemble.
    pub(crate) zab: Option<Box<Zab>>,
    /// The effects to return to the replica's caller.
    pub(crate) effects: Vec<Effect>,
    /// Zab's effects that haven't been executed yet.
    ///
    /// Invariant: empty between events.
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
            batch: BatchBuilder::default(),
            is_batching: false,
            snapshotting,
            rounds: Rounds::new(),
            digests: Digests::default(),
            progress: Progress::default(),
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
        self.propose_batch();
        if let Some(zab) = &mut self.zab {
            zab.handle(self.now, event, &mut self.zab_effects);
        }
    }

    /// Lets the records that wait for a leader's disk use half of the memory that the tree leaves free.
    /// The other half is for what they add to the tree.
    pub(crate) fn lend_spare_memory(&mut self, state: &State) {
        const MAX_BYTES: u64 = 1 << 30;
        let limit = self.config.prepare.max_tree_bytes;
        if let Some(zab) = &mut self.zab
            && limit != u64::MAX
        {
            let spare = limit.saturating_sub(state.tree.used_memory(limit)) / 2;
            zab.set_spare_bytes(usize::try_from(spare.min(MAX_BYTES)).unwrap_or(0));
        }
    }

    /// Passes the collected transactions to Zab or, without an ensemble, to the log.
    #[inline]
    pub(crate) fn propose_batch(&mut self) {
        let Some(batch) = self.batch.finish() else {
            return;
        };
        if let Some(zab) = &mut self.zab {
            zab.handle(
                self.now,
                roo_zab::Event::Propose { batch },
                &mut self.zab_effects,
            );
        } else if self.append(batch) {
            self.take_snapshot();
        }
    }

    /// Sends records to the log. Returns whether a snapshot is due.
    pub(crate) fn append(&mut self, batch: Batch) -> bool {
        // Roll the log only when a snapshot is due. Otherwise a cleanup script that keeps the
        // newest few logs could delete records that no snapshot contains.
        let is_due = self.snapshotting.on_append(batch.count(), batch.bytes())
            && self.snapshotting.is_worthwhile();
        self.effects.push(Effect::Append(batch));
        if is_due {
            self.effects.push(Effect::RollLog);
        }
        is_due
    }

    /// Persists the epoch that a standalone server's zxids have reached. Otherwise the server
    /// couldn't join an ensemble later.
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

    /// Starts a snapshot of everything applied so far. If a snapshot is being written, the new one
    /// starts when that one ends.
    pub(crate) fn take_current_snapshot(&mut self) {
        if self.snapshotting.start_or_queue() {
            self.effects.push(Effect::TakeSnapshot);
        }
    }

    /// Closes a client's connection.
    pub(crate) fn close(&mut self, conn: ConnId, why: CloseReason) {
        let close = ClientEffect::Close { conn, why };
        self.effects.push(Effect::Client(close));
    }

    /// See [`ClientEffect::ReplayAfter`].
    pub(crate) fn allow_replay(&mut self, conn: ConnId, notified_upto: Option<Zxid>) {
        let effect = notified_upto.map(|zxid| ClientEffect::ReplayAfter { conn, zxid });
        self.effects.extend(effect.map(Effect::Client));
    }

    /// Detaches a session that has moved from its connection to this server, if it has one. That
    /// connection stays open, but one left over from an earlier move is closed.
    pub(crate) fn on_session_moved(&mut self, session: SessionId) {
        if let Some(older) = self.sessions.move_away(session) {
            self.close(older, CloseReason::SessionMoved);
        }
    }

    /// Sends a message to another server.
    pub(crate) fn send(&mut self, link: LinkId, message: PeerMessage) {
        self.effects.push(Effect::Send { link, message });
    }

    /// Starts tracking the expiry of all sessions in the state. Sessions that are connected to this
    /// server keep their owner.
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
    pub(crate) fn answer_handshake(&mut self, handshake: Handshake, valid: bool) {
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
    pub(crate) fn queue_refusal(&mut self, ordered: &OrderedRequest, code: ErrorCode) {
        self.in_flight.push_back(InFlight::StatusReply {
            conn: ordered.conn,
            xid: ordered.xid,
            code,
            close: false,
        });
    }
}
