//! The path of a write from the log to the reply: commit, apply, reply.
//!
//! Without an ensemble, a write is committed as soon as it's on disk. In an ensemble, Zab decides.

use alloc::vec::Vec;
use core::iter;

use roo_proto::ensemble::Ensemble;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{ServerId, SessionId, Time, Zxid};
use roo_proto::op_code;
use roo_proto::reply::{self, WriteResult};
use roo_proto::txn::{self, Txn, TxnDigest, TxnHeader};
use roo_state::state::{AppliedTxn, Outcome, State};
use roo_zab::{Proposal, Zab};

use super::Replica;
use super::read_path::read_in_turn;
use super::roles::{Machine, Ready};
use crate::effect::{CloseReason, Deliveries, Effect};
use crate::event::ConnId;
use crate::keeper_reply::{KeeperReply, Part, put_multi};
use crate::peer_message::{PeerMessage, ToLearner};
use crate::requests::REQUEST_BYTES;
use crate::server::{InFlight, Origin, PendingRequest};
use crate::sessions::TrackedSession;

impl Replica {
    /// Whether the first entry of the queue is ready. A read may still have to wait for the state.
    pub(crate) fn head_is_ready(&self) -> bool {
        match self.server.in_flight.front() {
            None | Some(InFlight::Forwarded { .. } | InFlight::Held(_)) => false,
            Some(InFlight::Txn { header, .. }) => self.is_committed(header.zxid),
            Some(InFlight::Read { round, .. } | InFlight::SyncOf { round, .. }) => {
                self.server.rounds.is_answered(*round)
            }
            Some(InFlight::Sync(_)) => {
                matches!(&self.machine, Machine::Learning(learner) if learner.syncs_done > 0)
            }
            Some(InFlight::Refused { .. }) => true,
        }
    }

    fn is_committed(&self, zxid: Zxid) -> bool {
        let decider = self.machine.decider();
        decider.is_some_and(|decider| zxid <= decider.committed)
    }

    /// Applies committed transactions and answers requests, in order. Some may remain if
    /// [`Deliveries::must_rest`] asks for a pause.
    pub fn commit(
        &mut self,
        now: Time,
        state: &mut State,
        deliveries: &mut dyn Deliveries,
        effects: &mut Vec<Effect>,
    ) {
        core::mem::swap(&mut self.server.effects, effects);
        let left_before = self.left_at_pause.take();
        loop {
            self.commit_in_flight(state, deliveries);
            self.compare_digests(state);
            if deliveries.must_rest() && self.may_pause(left_before) {
                self.left_at_pause = Some(self.ready.len());
                break;
            }
            let Some(ready) = self.ready.pop_front() else {
                break;
            };
            match ready {
                Ready::Proposal(proposal) => {
                    self.apply_proposal(state, &proposal, deliveries);
                }
                Ready::Role { role, has_leases } => {
                    self.change_role(now, role, has_leases, state, deliveries)
                }
                Ready::SyncDone { link } => {
                    if let Machine::Learning(learner) = &mut self.machine {
                        let awaited = learner.awaits_outcomes;
                        learner.on_message(link, ToLearner::SyncDone, &mut self.server);
                        if awaited && !learner.awaits_outcomes {
                            self.submit_again(state);
                        }
                    }
                }
                Ready::ReadOnly => self.become_read_only(deliveries),
                Ready::Replace(effect) => {
                    self.prepare_replacement(now, deliveries);
                    self.server.effects.push(effect);
                }
                Ready::Ensemble(ensemble) => show_ensemble(state, &ensemble, deliveries),
            }
        }
        if self.role().serves() {
            self.server.snapshotting.on_serving();
        }
        if self.server.config.scales_snap_count {
            self.server.snapshotting.set_znodes(state.tree.node_count());
        }
        self.send_snapshots(state);
        self.server.rounds.show(state, &mut self.server.effects);
        core::mem::swap(&mut self.server.effects, effects);
    }

    /// Whether the rest of `ready` can wait. A learner that is behind only serves older data, or takes
    /// its role later. In any other role, Zab's next steps rely on the state being complete.
    ///
    /// Nothing slows down the leader for transactions that wait here, so each pause must leave fewer
    /// than the one before.
    fn may_pause(&self, left_before: Option<usize>) -> bool {
        let role = self.zab().map(Zab::role);
        matches!(role, Some(roo_zab::effect::Role::Learning { .. }))
            && !self.ready.is_empty()
            && left_before.is_none_or(|before| self.ready.len() < before)
    }

    fn commit_in_flight(&mut self, state: &mut State, deliveries: &mut dyn Deliveries) {
        while self.head_is_ready() {
            // Don't pause if `ready` has more work, which must come after the whole queue.
            if deliveries.must_rest() && self.ready.is_empty() {
                return;
            }
            if let Some(InFlight::Read { round, .. }) = self.server.in_flight.front()
                && !self.round_is_visible(state, *round)
            {
                return;
            }
            self.serve_next(state, deliveries);
        }
    }

    /// Processes the first entry of the queue.
    fn serve_next(&mut self, state: &mut State, deliveries: &mut dyn Deliveries) {
        let max_field_bytes = self.server.config.max_field_bytes;
        match self.server.in_flight.pop_front() {
            Some(InFlight::Txn {
                header,
                txn,
                digest,
                origin,
                ..
            }) => self.apply(state, header, txn, digest, origin, deliveries),
            // A write is only held behind all that were sent.
            Some(InFlight::Read { ordered, .. } | InFlight::Held(ordered)) => {
                read_in_turn(state, &ordered, max_field_bytes, deliveries);
            }
            Some(InFlight::Sync(ordered)) => {
                if let Machine::Learning(learner) = &mut self.machine {
                    learner.syncs_done -= 1;
                    learner.is_answered(REQUEST_BYTES, &mut self.server);
                }
                read_in_turn(state, &ordered, max_field_bytes, deliveries);
            }
            Some(InFlight::SyncOf { link, peer, .. }) => {
                self.has_answered(peer, REQUEST_BYTES);
                let answer = PeerMessage::ToLearner(ToLearner::SyncDone);
                self.server.send(link, answer);
            }
            Some(InFlight::Refused {
                conn,
                xid,
                code,
                close,
            }) => {
                // The zxids in a session's replies must not decrease.
                let zxid = state.last_zxid();
                deliveries.reply(conn, &mut |out| reply::header_only(out, xid, zxid, code));
                if close {
                    deliveries.close(conn, CloseReason::SessionClosed);
                }
            }
            // The reply is sent when the transaction is applied.
            Some(InFlight::Forwarded { bytes, .. }) => {
                if let Machine::Learning(learner) = &mut self.machine {
                    learner.is_answered(bytes, &mut self.server);
                }
            }
            None => {}
        }
    }

    /// Applies this leader's remaining committed transactions, which won't be delivered again. The
    /// reads before them needn't wait any longer: a quorum has acknowledged a later request.
    pub(crate) fn apply_what_is_committed(
        &mut self,
        state: &mut State,
        deliveries: &mut dyn Deliveries,
    ) {
        let is_committed = |entry: &InFlight| {
            let InFlight::Txn { header, .. } = entry else {
                return false;
            };
            self.is_committed(header.zxid)
        };
        if let Some(last) = self.server.in_flight.iter().rposition(is_committed) {
            for _ in 0..=last {
                self.serve_next(state, deliveries);
            }
        }
    }

    /// Applies a transaction from the leader.
    fn apply_proposal(
        &mut self,
        state: &mut State,
        proposal: &Proposal,
        deliveries: &mut dyn Deliveries,
    ) {
        let (header, txn, digest) = match txn::decode_record(&proposal.txn) {
            Ok(record) if record.0.zxid == proposal.zxid => record,
            Ok(_) => {
                deliveries.undecodable(proposal.zxid, "its header names another zxid");
                return;
            }
            Err(_) => {
                deliveries.undecodable(proposal.zxid, "it is an unknown type of transaction");
                return;
            }
        };
        let origin = self.serve_up_to(state, &header, &txn, deliveries);
        self.apply(state, header, txn, digest, origin, deliveries);
    }

    /// Finds the request that this transaction answers, which can only be the oldest forwarded one,
    /// and processes the queue up to it. Earlier entries may still wait for the leader, but don't
    /// need to: the leader has committed a later request, so the state includes everything before
    /// it.
    fn serve_up_to(
        &mut self,
        state: &mut State,
        header: &TxnHeader,
        txn: &Txn,
        deliveries: &mut dyn Deliveries,
    ) -> Origin {
        let is_sent = |waiting: &InFlight| matches!(waiting, InFlight::Forwarded { .. });
        let Some(at) = self.server.in_flight.iter().position(is_sent) else {
            return Origin::Elsewhere;
        };
        let origin = match self.server.in_flight.get(at) {
            // If the session has moved here from another server, the client may have reused the
            // cxid.
            Some(InFlight::Forwarded {
                session,
                cxid,
                since,
                origin,
                ..
            }) if session.0 == header.client_id
                && *cxid == header.cxid
                && header.zxid > *since
                && may_answer(txn, origin) =>
            {
                *origin
            }
            _ => return Origin::Elsewhere,
        };
        for _ in 0..=at {
            self.serve_next(state, deliveries);
        }
        origin
    }

    fn apply(
        &mut self,
        state: &mut State,
        header: TxnHeader,
        txn: Txn,
        digest: Option<TxnDigest>,
        origin: Origin,
        deliveries: &mut dyn Deliveries,
    ) {
        let mut changes = core::mem::take(&mut self.changes);
        changes.clear();
        let op = txn.op();
        let keeper = KeeperReply::of(&origin, &txn);
        let overflows = txn.overflows();
        let ends_session = matches!(txn, Txn::CloseSession { .. });
        let applied = state.apply_with(&header, txn, &mut |state, change| {
            if ends_session {
                deliveries.ephemeral_deleted(state, &header, &change);
            } else {
                changes.push(change);
            }
        });
        if let Some(decider) = self.machine.decider_mut() {
            decider.overlay.applied(header.zxid);
        }
        if overflows && self.role().serves() {
            // Apache's servers can read the snapshot, but would continue differently from the log.
            self.server.take_current_snapshot();
        }
        self.check_digest(state, header.zxid, digest, deliveries);
        for change in &changes {
            deliveries.changed(state, header.zxid, change);
        }
        self.changes = changes;
        let ended = match applied.outcome {
            Outcome::SessionClosed | Outcome::SessionCreated { .. } => {
                self.on_session_changed(&header, &applied.outcome, origin, deliveries)
            }
            Outcome::Nothing | Outcome::Single(_) | Outcome::Multi(_) => None,
        };
        let conn = self.respond(&header, &applied, origin, keeper.as_ref(), deliveries);
        deliveries.applied(conn, op, &header, applied.error, &self.changes);
        for owner in ended.iter().flat_map(TrackedSession::connections) {
            let why = if conn == Some(owner) {
                CloseReason::SessionClosed
            } else {
                CloseReason::SessionExpired
            };
            deliveries.close(owner, why);
        }
    }

    /// Handles a transaction that creates, resumes or ends a session. Returns a session that has ended.
    fn on_session_changed(
        &mut self,
        header: &TxnHeader,
        outcome: &Outcome,
        origin: Origin,
        deliveries: &mut dyn Deliveries,
    ) -> Option<TrackedSession> {
        let session = SessionId(header.client_id);
        if let Machine::Learning(learner) = &mut self.machine {
            learner.revalidating.on_changed(session, header.zxid);
        }
        if matches!(outcome, Outcome::SessionClosed) {
            return self.server.sessions.remove(session);
        }
        // A leader knows of a move as soon as it proposes it.
        let tracked = self.server.sessions.find(session).copied()?;
        let is_news = self.machine.decider().is_none() && header.zxid > tracked.since;
        if is_news && matches!(origin, Origin::Elsewhere) {
            self.server.leave_connection(session);
            if self.holds_requests() {
                // The session's next transaction could be taken for the answer to one of its requests.
                for conn in tracked.connections() {
                    deliveries.close(conn, CloseReason::SessionMoved);
                }
            }
        }
        None
    }

    /// Answers the request that caused a transaction. Returns its connection if a client sent it.
    fn respond(
        &mut self,
        header: &TxnHeader,
        applied: &AppliedTxn,
        origin: Origin,
        keeper: Option<&KeeperReply>,
        deliveries: &mut dyn Deliveries,
    ) -> Option<ConnId> {
        let valid = matches!(applied.outcome, Outcome::SessionCreated { .. });
        match origin {
            // The client is connected to another server now, so don't reply.
            Origin::Client(waiting) if applied.error == ErrorCode::SESSION_MOVED => {
                deliveries.close(waiting.conn, CloseReason::SessionMoved);
                Some(waiting.conn)
            }
            Origin::Client(waiting) => {
                reply_to(waiting, header.zxid, applied, keeper, deliveries);
                Some(waiting.conn)
            }
            // The record of this very session has revealed a mismatch, or an earlier one has.
            Origin::Handshake(handshake) if self.server.digests.refuses_clients() => {
                deliveries.close(handshake.conn, CloseReason::NotServing);
                Some(handshake.conn)
            }
            Origin::Handshake(mut handshake) => {
                if let Outcome::SessionCreated { timeout_ms } = applied.outcome {
                    handshake.timeout_ms = timeout_ms;
                }
                let response = self.server.handshake_response(handshake, valid);
                deliveries.connected(handshake.conn, &response);
                Some(handshake.conn)
            }
            Origin::Learner { peer, bytes } => {
                self.has_answered(peer, bytes);
                None
            }
            Origin::Revalidation { link, peer } => {
                self.has_answered(peer, REQUEST_BYTES);
                let (session, after) = (SessionId(header.client_id), header.zxid);
                let answer = ToLearner::Revalidated {
                    session,
                    valid,
                    after,
                };
                self.server.send(link, PeerMessage::ToLearner(answer));
                None
            }
            Origin::Elsewhere | Origin::Upgrade => None,
        }
    }

    fn has_answered(&mut self, learner: ServerId, bytes: usize) {
        if let Machine::Leading(leader) = &mut self.machine {
            leader.has_answered(learner, bytes);
        }
    }

    /// Compares the tree with the digest in the record that has just been applied.
    fn check_digest(
        &mut self,
        state: &State,
        zxid: Zxid,
        digest: Option<TxnDigest>,
        deliveries: &mut dyn Deliveries,
    ) {
        self.server.report_digest(state);
        let is_comparable = |it: &TxnDigest| it.version == txn::DIGEST_VERSION;
        let Some(digest) = digest.filter(|it| is_comparable(it) && state.rules.digest) else {
            return;
        };
        let (expected, actual) = (digest.tree_digest.cast_unsigned(), state.digest());
        let is_own = matches!(self.machine, Machine::Leading(_));
        let digests = &mut self.server.digests;
        digests.on_record(zxid, expected.wrapping_sub(actual), is_own);
        // While this server catches up, its tree may come from a snapshot that an Apache server wrote
        // during these transactions. Only a difference that lasts is a real one.
        if expected != actual && self.role().serves() {
            deliveries.digest_mismatch(zxid, expected, actual);
        }
    }
}

/// Whether a transaction can answer a request with the same session and cxid. The end of an expired
/// session has cxid 0, which clients can use too.
const fn may_answer(txn: &Txn, origin: &Origin) -> bool {
    let asked = match origin {
        Origin::Client(waiting) => waiting.op,
        Origin::Handshake(_) | Origin::Upgrade => op_code::CREATE_SESSION,
        Origin::Learner { .. } | Origin::Revalidation { .. } | Origin::Elsewhere => return false,
    };
    match txn.op() {
        made @ (op_code::CREATE_SESSION | op_code::CLOSE_SESSION) => made == asked,
        _ => true,
    }
}

/// Writes an ensemble to /zookeeper/config without a transaction, like Apache ZooKeeper.
fn show_ensemble(state: &mut State, ensemble: &Ensemble, deliveries: &mut dyn Deliveries) {
    if let Some(change) = state.set_config(ensemble) {
        deliveries.changed(state, Zxid(ensemble.version), &change);
    }
}

fn reply_to(
    waiting: PendingRequest,
    zxid: Zxid,
    applied: &AppliedTxn,
    keeper: Option<&KeeperReply>,
    deliveries: &mut dyn Deliveries,
) {
    let PendingRequest { conn, xid, op } = waiting;
    let AppliedTxn { error, outcome } = applied;
    deliveries.reply(conn, &mut |out| {
        let mark = reply::begin(out, xid);
        // A failed multi has a successful reply that contains the errors.
        let code = match outcome {
            Outcome::Multi(results) => {
                match keeper {
                    Some(keeper) => keeper.put(out, op, results),
                    None => put_multi(out, iter::repeat(&Part::Ordinary), results),
                }
                ErrorCode::OK
            }
            Outcome::Single(result) if *error == ErrorCode::OK => {
                put_single(out, op, result);
                ErrorCode::OK
            }
            Outcome::Nothing
            | Outcome::Single(_)
            | Outcome::SessionCreated { .. }
            | Outcome::SessionClosed => *error,
        };
        reply::finish(out, mark, zxid, code);
    });
}

/// Writes the result of a single operation. For a plain create, that's only the path, even if its
/// flags created a container.
fn put_single(out: &mut Vec<u8>, op: i32, result: &WriteResult) {
    match result {
        WriteResult::CreatedStat { path, .. } if op == op_code::CREATE => {
            roo_proto::jute::put_string(out, path);
        }
        WriteResult::Nothing { .. }
        | WriteResult::Created { .. }
        | WriteResult::CreatedStat { .. }
        | WriteResult::Changed { .. }
        | WriteResult::Reconfigured { .. } => result.encode(out),
    }
}
