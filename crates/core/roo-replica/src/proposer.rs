//! Turns clients' writes into transactions, on a leader or a standalone server. Each write is
//! validated, gets the next zxid, and is *proposed*: sent to the log and to any followers. The
//! server's own changes, such as ending an expired session, take the same path.

use bytes::Bytes;
use roo_proto::acl::Id;
use roo_proto::ensemble::Ensemble;
use roo_proto::ensemble::reconfig::{self, ReconfigContext};
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Time, Zxid};
use roo_proto::op_code;
use roo_proto::reply::XID_NOTIFICATION;
use roo_proto::request::{self, BadRequest, Reconfig, Request};
use roo_proto::txn::{self, Txn, TxnHeader};
use roo_state::expiry::{self, ExpiryRules};
use roo_state::pending::Overlay;
use roo_state::prepare::{self, PreparedTxn};
use roo_state::state::State;
use roo_zab::Zab;

use crate::effect::CloseReason;
use crate::event::OrderedRequest;
use crate::peer_message::ensemble_of;
use crate::reaper::{Reaper, ReaperRules};
use crate::server::{InFlight, Origin, PendingRequest, Server};
use crate::sessions::Owner;

/// The state for turning writes into transactions, on a leader or a standalone server.
#[derive(Debug)]
pub(crate) struct Proposer {
    /// The changes that are proposed but not yet applied. New writes are validated against them.
    pub(crate) overlay: Overlay,
    /// The zxid of the last proposed transaction.
    pub(crate) proposed: Zxid,
    /// Transactions up to this zxid can be applied.
    ///
    /// Invariant: `committed <= proposed`.
    pub(crate) committed: Zxid,
    pub(crate) reaper: Reaper,
    /// The zxid of the last deletion of a container or TTL node.
    reaped: Zxid,
}

impl Proposer {
    /// Creates a proposer that continues after the state's last transaction.
    pub(crate) fn new(now: Time, state: &State, rules: ReaperRules) -> Self {
        Self {
            overlay: Overlay::default(),
            proposed: state.last_zxid(),
            committed: state.last_zxid(),
            reaper: Reaper::new(rules, now),
            reaped: Zxid::ZERO,
        }
    }

    /// Checks the invariants.
    pub(crate) fn check(&self) {
        assert!(self.committed <= self.proposed, "committed beyond proposed");
    }

    /// Without an ensemble, records are committed as soon as they're on disk.
    pub(crate) fn on_log_durable(&mut self, upto: Zxid) {
        debug_assert!(
            upto <= self.proposed,
            "durable {upto} before it was proposed"
        );
        self.committed = self.committed.max(upto);
    }

    /// Turns a client's write into a transaction and proposes it.
    ///
    /// If the session is already `closing`, the write is refused with SESSION_EXPIRED.
    pub(crate) fn propose_write(
        &mut self,
        ordered: OrderedRequest,
        closing: bool,
        state: &State,
        server: &mut Server,
    ) {
        let OrderedRequest {
            conn,
            session,
            xid,
            op,
            ..
        } = ordered;
        let Some(header) = self.next_header(session, xid, server) else {
            // A leader that has stepped down, or has no zxids left, is about to be replaced. Hold
            // the write for the next leader.
            return match server.zab {
                Some(_) => server.in_flight.push_back(InFlight::Held(ordered)),
                None => server.close(conn, CloseReason::NotServing),
            };
        };
        let body = &ordered.body;
        let prepared = match request::decode(op, body, server.config.max_field_bytes) {
            _ if closing => refusal(ErrorCode::SESSION_EXPIRED),
            Ok(request) => self.prepare(&header, &ordered.ids, body, &request, state, server),
            Err(bad) if takes_no_zxid(bad) => {
                let read = InFlight::Read { ordered, round: 0 };
                server.in_flight.push_back(read);
                return;
            }
            Err(_) => refusal(ErrorCode::MARSHALLING_ERROR),
        };
        if op == op_code::CLOSE_SESSION {
            server.sessions.close(session);
        }
        let origin = Origin::Client(PendingRequest { conn, xid, op });
        self.propose_with_request(Some(ordered), header, prepared, origin, server);
    }

    /// Proposes moving a session to `owner` with a new timeout, or a refusal if the session has
    /// ended. The transaction shows the previous owner that it must not send the session's
    /// requests again, and ensures that a client is only told that its session has expired once the
    /// expiry is committed. Returns false if this leader can't assign zxids any more.
    // Compat: C-234 in differences.md: Apache ZooKeeper resumes a session without a transaction.
    pub(crate) fn resume_session(
        &mut self,
        (session, timeout_ms): (SessionId, i32),
        owner: Owner,
        origin: Origin,
        state: &State,
        server: &mut Server,
    ) -> bool {
        let Some(mut header) = self.next_header(session, 0, server) else {
            return false;
        };
        // Other servers can't take over local sessions.
        let tracked = server.sessions.find(session);
        let prepared = if tracked.is_some_and(|it| !it.closing && !it.local) {
            server.on_session_moved(session);
            server
                .sessions
                .attach(server.now, session, timeout_ms, owner);
            self.prepare_session(timeout_ms, state)
        } else {
            // A learner may have this session as a local one. It must not take the refusal for the
            // answer to its own request, so use an xid that no request has.
            header.cxid = XID_NOTIFICATION;
            refusal(ErrorCode::SESSION_EXPIRED)
        };
        self.propose(header, prepared, origin, server);
        true
    }

    /// Returns the header of the next transaction, or `None` if this leader can't assign zxids any
    /// more.
    pub(crate) fn next_header(
        &self,
        session: SessionId,
        cxid: i32,
        server: &Server,
    ) -> Option<TxnHeader> {
        let zxid = match &server.zab {
            None => next_standalone_zxid(self.proposed)?,
            Some(zab) => zab.zxid_after(server.batch.count())?,
        };
        Some(TxnHeader {
            client_id: session.0,
            cxid,
            zxid,
            time: server.wall.0,
        })
    }

    pub(crate) fn prepare(
        &mut self,
        header: &TxnHeader,
        ids: &[Id],
        body: &Bytes,
        request: &Request<'_>,
        state: &State,
        server: &Server,
    ) -> PreparedTxn {
        let rules = &server.config.prepare;
        if let Request::Reconfig(reconfig) = request
            && rules.reconfig_enabled
            && let Some(zab) = &server.zab
        {
            return match next_ensemble(zab, server.config.min_voters, reconfig, header.zxid) {
                Ok(next) => self.prepare_reconfig(header, ids, &next, state, server),
                Err(code) => refusal(code),
            };
        }
        prepare::prepare(state, &mut self.overlay, rules, header, ids, body, request)
    }

    pub(crate) fn prepare_reconfig(
        &mut self,
        header: &TxnHeader,
        ids: &[Id],
        next: &Ensemble,
        state: &State,
        server: &Server,
    ) -> PreparedTxn {
        let (overlay, rules) = (&mut self.overlay, &server.config.prepare);
        prepare::prepare_reconfig(state, overlay, rules, header, ids, &next.to_text())
    }

    pub(crate) fn prepare_session(&mut self, timeout_ms: i32, state: &State) -> PreparedTxn {
        prepare::prepare_create_session(state, &mut self.overlay, timeout_ms)
    }

    /// Queues a transaction, and sends it to the log and the learners.
    pub(crate) fn propose(
        &mut self,
        header: TxnHeader,
        prepared: PreparedTxn,
        origin: Origin,
        server: &mut Server,
    ) {
        self.propose_with_request(None, header, prepared, origin, server);
    }

    /// Proposes a transaction, and keeps the client's `request` so that it can be resubmitted if
    /// the next leader doesn't have the transaction.
    fn propose_with_request(
        &mut self,
        request: Option<OrderedRequest>,
        header: TxnHeader,
        prepared: PreparedTxn,
        origin: Origin,
        server: &mut Server,
    ) {
        let ensemble = ensemble_of(&prepared.txn);
        let PreparedTxn { txn, digest } = prepared;
        let (zxid, is_alone) = (header.zxid, ensemble.is_some() || !server.is_batching);
        let begins_epoch = zxid.epoch() > core::mem::replace(&mut self.proposed, zxid).epoch();
        if is_alone || begins_epoch || !server.batch.has_room(txn.size_bound()) {
            server.propose_batch();
        }
        if begins_epoch && server.zab.is_none() {
            server.raise_epochs(zxid.epoch());
        }
        server.batch.push(zxid, ensemble, |out| {
            txn::encode_record(out, &header, &txn, digest)
        });
        server.in_flight.push_back(InFlight::Txn {
            header,
            txn,
            digest,
            origin,
            request,
        });
        if is_alone {
            server.propose_batch();
        }
    }

    /// Proposes the end of a session that its client hasn't closed.
    pub(crate) fn end_session(
        &mut self,
        session: SessionId,
        origin: Origin,
        state: &State,
        server: &mut Server,
    ) {
        self.propose_internal(session, &Request::CloseSession, origin, state, server);
    }

    /// Deletes unused containers and expired TTL nodes.
    pub(crate) fn reap_nodes(&mut self, state: &State, server: &mut Server) {
        let (quota, after) = self.reaper.take_budget(server.now);
        if quota == 0 {
            return;
        }
        // Wait until the previous batch of deletions has been applied. Nothing else throttles them,
        // so they would pile up if the disk is slow.
        if let Some(after) = after.filter(|_| state.last_zxid() < self.reaped) {
            return self.reaper.continue_soon(server.now, after, quota);
        }
        let rules = ExpiryRules {
            max_never_used_ms: server.config.reaper.max_never_used_ms,
        };
        let found = expiry::candidates(state, server.wall, &rules, quota, after);
        if let Some(next) = found.next {
            let left = quota - found.paths.len();
            self.reaper.continue_soon(server.now, next, left);
        }
        for path in found.paths {
            let request = Request::DeleteContainer { path: path.into() };
            self.propose_internal(SessionId(0), &request, Origin::Elsewhere, state, server);
            self.reaped = self.proposed;
        }
    }

    /// Proposes a transaction that the session's client hasn't requested.
    fn propose_internal(
        &mut self,
        session: SessionId,
        request: &Request<'_>,
        origin: Origin,
        state: &State,
        server: &mut Server,
    ) {
        if let Some(header) = self.next_header(session, 0, server) {
            let prepared = self.prepare(&header, &[], &Bytes::new(), request, state, server);
            self.propose(header, prepared, origin, server);
        }
    }
}

/// Computes the new ensemble and checks whether it's allowed. The client's permission is checked
/// elsewhere.
fn next_ensemble(
    zab: &Zab,
    fewest_voters: usize,
    request: &Reconfig<'_>,
    zxid: Zxid,
) -> Result<Ensemble, ErrorCode> {
    let context = ReconfigContext {
        committed: zab.ensemble(),
        last_seen: zab.last_seen_ensemble(),
        min_voters: fewest_voters,
    };
    let next = reconfig::plan(request, &context, zxid).map_err(|refused| refused.code)?;
    if zab.is_quorum_synced(&next) {
        Ok(next)
    } else {
        Err(ErrorCode::NEW_CONFIG_NO_QUORUM)
    }
}

/// The zxid that follows `last` on a standalone server; `None` if all zxids are used up. As in an
/// ensemble, no transaction gets a zxid with counter 0.
const fn next_standalone_zxid(last: Zxid) -> Option<Zxid> {
    match (last.counter(), last.epoch()) {
        (u32::MAX, epoch) if epoch < i32::MAX.unsigned_abs() => Some(Zxid::new(epoch + 1, 1)),
        (u32::MAX, _) => None,
        _ => Some(last.next()),
    }
}

/// The error transaction that records a refused write.
pub(crate) const fn refusal(code: ErrorCode) -> PreparedTxn {
    PreparedTxn {
        txn: Txn::Error(code),
        digest: None,
    }
}

/// Whether an undecodable request is answered directly, without an error transaction.
pub(crate) const fn takes_no_zxid(bad: BadRequest) -> bool {
    !matches!(bad, BadRequest::MalformedWrite)
}
