//! The path of a write from the log to the reply: commit, apply, reply.
//!
//! Without an ensemble, a write is committed as soon as it's on disk. In an ensemble, Zab decides.

use alloc::vec::Vec;
use core::iter;

use roo_proto::ensemble::Ensemble;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_proto::op_code;
use roo_proto::reply::{self, WriteResult};
use roo_proto::txn::{self, Txn, TxnDigest, TxnHeader};
use roo_state::state::{Applied, Outcome, State};
use roo_zab::Proposal;

use super::Replica;
use super::read_path::read_in_turn;
use super::roles::{Machine, Ready};
use crate::effect::{CloseReason, Deliveries, Effect};
use crate::keeper_reply::{KeeperReply, Part, put_multi};
use crate::peer_message::{PeerMessage, ToLeader, ToLearner};
use crate::requests::request_size;
use crate::server::{InFlight, Origin, Waiting};
use crate::sessions::Owner;

impl Replica {
    /// Whether the first entry of the queue is ready. A read may still have to wait for the state.
    pub(crate) fn head_is_ready(&self) -> bool {
        match self.server.in_flight.front() {
            None | Some(InFlight::Forwarded { .. }) => false,
            Some(InFlight::Txn { header, .. }) => self.is_committed(header.zxid),
            Some(InFlight::Read { round, .. }) => self.server.rounds.is_answered(*round),
            Some(InFlight::Sync(_)) => {
                matches!(&self.machine, Machine::Learning(learner) if learner.syncs_done > 0)
            }
            Some(InFlight::SyncOf { .. } | InFlight::Refused { .. } | InFlight::Answer { .. }) => {
                true
            }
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
        loop {
            self.commit_in_flight(state, deliveries);
            self.compare_digests(state);
            let Some(ready) = self.ready.pop_front() else {
                break;
            };
            match ready {
                Ready::Proposal(proposal) => {
                    self.apply_proposal(state, &proposal, deliveries);
                }
                Ready::Role(role) => self.change_role(now, role, state, deliveries),
                Ready::SyncDone { link } => {
                    if let Machine::Learning(learner) = &mut self.machine {
                        learner.on_message(link, ToLearner::SyncDone, &mut self.server);
                    }
                }
                Ready::ReadOnly => self.become_read_only(deliveries),
                Ready::Replace(effect) => self.server.effects.push(effect),
                Ready::Ensemble(ensemble) => show_ensemble(state, &ensemble, deliveries),
            }
        }
        self.send_snapshots(state);
        self.server.rounds.show(state, &mut self.server.effects);
        core::mem::swap(&mut self.server.effects, effects);
    }

    fn commit_in_flight(&mut self, state: &mut State, deliveries: &mut dyn Deliveries) {
        self.change_epoch_if_due(state, deliveries);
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
            self.change_epoch_if_due(state, deliveries);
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
            }) => self.apply(state, header, txn, digest, origin, deliveries),
            Some(InFlight::Read { ordered, .. }) => {
                read_in_turn(state, &ordered, max_field_bytes, deliveries);
            }
            Some(InFlight::Sync(ordered)) => {
                if let Machine::Learning(learner) = &mut self.machine {
                    learner.syncs_done -= 1;
                    learner.is_answered(request_size(&ToLeader::Sync), &mut self.server);
                }
                read_in_turn(state, &ordered, max_field_bytes, deliveries);
            }
            Some(InFlight::SyncOf { link, peer }) => {
                if let Machine::Leading(leader) = &mut self.machine {
                    leader.has_answered(peer, request_size(&ToLeader::Sync));
                }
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
            Some(InFlight::Answer {
                conn,
                frames,
                close,
            }) => {
                deliveries.reply(conn, &mut |out| out.extend_from_slice(&frames));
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

    /// Applies the remaining committed transactions, even those behind a read that can't be served
    /// any more. They won't be delivered again.
    pub(crate) fn apply_what_is_committed(
        &mut self,
        state: &mut State,
        deliveries: &mut dyn Deliveries,
    ) {
        for waiting in core::mem::take(&mut self.server.in_flight) {
            match waiting {
                InFlight::Txn {
                    header,
                    txn,
                    digest,
                    origin,
                } if self.is_committed(header.zxid) => {
                    // Don't reply, because an earlier read may remain unanswered. The connection
                    // will be closed.
                    let is_client = matches!(origin, Origin::Client(_));
                    let origin = if is_client { Origin::Elsewhere } else { origin };
                    self.apply(state, header, txn, digest, origin, deliveries);
                }
                InFlight::Txn { .. }
                | InFlight::Forwarded { .. }
                | InFlight::Read { .. }
                | InFlight::Sync(_)
                | InFlight::SyncOf { .. }
                | InFlight::Refused { .. }
                | InFlight::Answer { .. } => self.server.in_flight.push_back(waiting),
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
                deliveries.undecodable(proposal.zxid, "it is no transaction known here");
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
        let applied = state.apply(&header, txn, &mut changes);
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
        let session = SessionId(header.client_id);
        let ended = matches!(applied.outcome, Outcome::SessionClosed);
        let owner = if ended {
            self.server.sessions.remove(session).and_then(|t| t.owner)
        } else {
            None
        };
        let conn = match origin {
            // The client is connected to another server now, so don't reply.
            Origin::Client(waiting) if applied.error == ErrorCode::SESSION_MOVED => {
                deliveries.close(waiting.conn, CloseReason::SessionMoved);
                Some(waiting.conn)
            }
            Origin::Client(waiting) => {
                reply_to(waiting, header.zxid, &applied, keeper.as_ref(), deliveries);
                Some(waiting.conn)
            }
            // The record of this very session has revealed a mismatch, or an earlier one has.
            Origin::Handshake(handshake) if self.server.digests.refuses_clients() => {
                deliveries.close(handshake.conn, CloseReason::NotServing);
                Some(handshake.conn)
            }
            Origin::Handshake(mut handshake) => {
                handshake.timeout_ms =
                    if let Outcome::SessionCreated { timeout_ms } = applied.outcome {
                        timeout_ms
                    } else {
                        0
                    };
                let response = self.server.handshake_response(handshake, true);
                deliveries.connected(handshake.conn, &response);
                Some(handshake.conn)
            }
            Origin::Learner { peer, bytes } => {
                if let Machine::Leading(leader) = &mut self.machine {
                    leader.has_answered(peer, bytes);
                }
                None
            }
            Origin::Elsewhere | Origin::Upgrade => None,
        };
        deliveries.applied(conn, op, &header, applied.error, &self.changes);
        if let Some(Owner::Connection(owner)) = owner {
            let why = if conn == Some(owner) {
                CloseReason::SessionClosed
            } else {
                CloseReason::SessionExpired
            };
            deliveries.close(owner, why);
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
        Origin::Learner { .. } | Origin::Elsewhere => return false,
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
    waiting: Waiting,
    zxid: Zxid,
    applied: &Applied,
    keeper: Option<&KeeperReply>,
    deliveries: &mut dyn Deliveries,
) {
    let Waiting { conn, xid, op } = waiting;
    let Applied { error, outcome } = applied;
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
