//! The replica's learner role (follower or observer): forwards writes, syncs and session handshakes
//! to the leader, and handles its answers.
//!
//! A *lease* is the time for which a server may keep serving its clients without hearing from a
//! leader. The *read index* is the zxid that a linearizable read must see. Reads that share one
//! request for it form a numbered *round*.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::ids::{ServerId, SessionId, Time, Zxid};
use roo_proto::op_code;
use roo_proto::request;
use roo_zab::Zab;
use roo_zab::message::LinkId;

use crate::effect::CloseReason;
use crate::event::{ConnId, OrderedRequest};
use crate::peer_message::{ForwardedRequest, PeerMessage, ToLeader, ToLearner};
use crate::proposer::takes_no_zxid;
use crate::requests::{OutgoingRequests, REQUEST_BYTES, request_size};
use crate::server::Handshake;
use crate::server::{InFlight, Origin, PendingRequest, Server};
use crate::sessions::{Owner, TrackedSession};

/// The state of a learner.
#[derive(Debug)]
pub(crate) struct Learner {
    pub(crate) leader: ServerId,
    pub(crate) link: LinkId,
    pub(crate) epoch: u32,
    pub(crate) observer: bool,
    /// Requests that the leader hasn't answered, or that haven't been sent yet.
    outgoing: OutgoingRequests,
    /// The number of `sync` answers that haven't been matched with a request. Negative if requests
    /// were completed before their answers arrived.
    pub(crate) syncs_done: i64,
    /// Sessions whose clients sent something since the leader's last ping, with their timeouts.
    pub(crate) touched: BTreeMap<SessionId, i32>,
    pub(crate) revalidating: Revalidations,
    /// This server's sessions whose end the leader has reported since the last renewal.
    ended: BTreeSet<SessionId>,
    /// When this server last asked for a lease; `None` if its leader grants none.
    lease_requested_at: Option<Time>,
    /// Whether this learner has reconnected to the same leader, and waits for a `sync` to learn
    /// which of the writes forwarded on the old link were committed. Resubmitting them any earlier
    /// could execute them twice.
    pub(crate) awaits_outcomes: bool,
}

/// The handshakes that wait until the leader confirms their sessions, oldest first, and the last
/// transaction that has resumed or ended each of these sessions in the meantime.
#[derive(Debug, Default)]
pub(crate) struct Revalidations(BTreeMap<SessionId, (VecDeque<Handshake>, Zxid)>);

impl Revalidations {
    pub(crate) fn push(&mut self, handshake: Handshake) {
        let (waiting, _) = self.0.entry(handshake.session).or_default();
        waiting.push_back(handshake);
    }

    fn pop(&mut self, session: SessionId) -> Option<(Handshake, Zxid)> {
        let (waiting, changed_at) = self.0.get_mut(&session)?;
        let oldest = (waiting.pop_front()?, *changed_at);
        if waiting.is_empty() {
            self.0.remove(&session);
        }
        Some(oldest)
    }

    /// Notes that the transaction `zxid` has resumed or ended `session`.
    pub(crate) fn on_changed(&mut self, session: SessionId, zxid: Zxid) {
        if let Some((_, changed_at)) = self.0.get_mut(&session) {
            *changed_at = zxid.max(*changed_at);
        }
    }

    /// Disregards any answer on its way which says that `session` is alive.
    fn cancel(&mut self, session: SessionId) {
        self.on_changed(session, Zxid(i64::MAX));
    }

    /// Marks the handshakes of a closed connection. They stay queued, because the leader's answers
    /// are matched with handshakes by their order.
    pub(crate) fn on_disconnected(&mut self, conn: ConnId) {
        let all = self.0.values_mut().flat_map(|(waiting, _)| waiting);
        for handshake in all.filter(|it| it.conn == conn) {
            handshake.conn = ConnId::NONE;
        }
    }

    /// The handshakes whose connections are still open.
    pub(crate) fn handshakes(&self) -> impl Iterator<Item = Handshake> {
        let all = self.0.values().flat_map(|(waiting, _)| waiting);
        all.filter(|it| it.conn != ConnId::NONE).copied()
    }
}

impl Learner {
    pub(crate) fn new(leader: ServerId, link: LinkId, epoch: u32, observer: bool) -> Self {
        Self {
            leader,
            link,
            epoch,
            observer,
            outgoing: OutgoingRequests::default(),
            syncs_done: 0,
            touched: BTreeMap::new(),
            revalidating: Revalidations::default(),
            ended: BTreeSet::new(),
            lease_requested_at: None,
            awaits_outcomes: false,
        }
    }

    /// Starts requesting leases. First reports all connected sessions as active: reports may have
    /// been lost with the previous link, and the leader would then expire live sessions.
    pub(crate) fn begin_leases(&mut self, server: &mut Server) {
        let connections = server.sessions.connections();
        self.touched
            .extend(connections.map(|(session, _, timeout_ms)| (session, timeout_ms)));
        self.report_activity(server);
        self.renew(server);
    }

    /// Tells the leader which sessions have been active, and asks for a lease if one is due.
    pub(crate) fn report_activity(&mut self, server: &mut Server) {
        // This runs at every ping, and quorum reads can cause many pings, so limit the rate of
        // renewals.
        let interval_ms = server
            .zab
            .as_deref()
            .map_or(0, |zab| zab.config().heartbeat_ms / 2);
        let is_due = self
            .lease_requested_at
            .is_some_and(|at| server.now.millis_since(at) >= interval_ms);
        if is_due {
            self.touch_handshakes(server);
        }
        if !self.touched.is_empty() {
            let sessions = core::mem::take(&mut self.touched).into_iter().collect();
            server.send(
                self.link,
                PeerMessage::ToLeader(ToLeader::Touched { sessions }),
            );
        }
        if is_due {
            self.renew(server);
        }
    }

    /// Asks for a lease if no ping has prompted that for a heartbeat. The leader then hears from this
    /// server after one trip, where the answer to a ping takes two.
    pub(crate) fn on_heartbeat(&mut self, server: &mut Server) {
        // The leader counts the request as proof that this server still follows it.
        let zab = server
            .zab
            .as_deref()
            .filter(|zab| zab.leader_link() == Some(self.link));
        let Some((zab, requested_at)) = zab.zip(self.lease_requested_at) else {
            return;
        };
        let heartbeat_ms = zab.config().heartbeat_ms;
        let is_due = server.now.millis_since(requested_at) >= heartbeat_ms;
        let is_renewal_late = server.now.millis_since(server.lease.since) > 2 * heartbeat_ms;
        if is_renewal_late && zab.hears_leader() {
            server.restart_sync_limit();
        }
        if is_due {
            self.report_activity(server);
        }
    }

    fn touch_handshakes(&mut self, server: &Server) {
        for origin in server.in_flight.iter().filter_map(InFlight::origin) {
            if let Origin::Handshake(new) = origin
                && server
                    .sessions
                    .find(new.session)
                    .is_some_and(|it| it.owner.is_some())
            {
                self.touch_handshake(new);
            }
        }
        // A session that is being resumed may hold locks, and its client may have died. Report it
        // as active only during the first half of its timeout. That keeps it alive if the leader
        // answers within the whole timeout.
        let reported_at = self.lease_requested_at.unwrap_or(server.now);
        let resumed = self
            .revalidating
            .handshakes()
            .filter(|it| !it.has_waited(1, reported_at));
        self.touched
            .extend(resumed.map(|it| (it.session, it.timeout_ms)));
    }

    /// Closes the connections of the sessions that the leader has reported as ended, without
    /// waiting for the transactions that end them.
    fn close_ended(&mut self, server: &mut Server) {
        for session in core::mem::take(&mut self.ended) {
            // A client that has closed its session still gets its replies.
            let tracked = server
                .sessions
                .find(session)
                .filter(|it| !it.closing)
                .copied();
            for conn in tracked.iter().flat_map(TrackedSession::connections) {
                server.sessions.detach(session, conn);
                server.close(conn, CloseReason::SessionExpired);
            }
            server.sessions.close(session);
            self.revalidating.cancel(session);
        }
    }

    /// Cancels the handshakes whose sessions may have expired while there was no lease.
    fn cancel_lapsed_handshakes(&mut self, server: &Server) {
        let has_lapsed =
            |it: &Handshake| server.lease.closes_at(it.timeout_ms, server.resumed_at) <= server.now;
        for lapsed in Vec::from_iter(self.revalidating.handshakes().filter(has_lapsed)) {
            self.revalidating.cancel(lapsed.session);
        }
    }

    /// Reports a client as active while it waits for its handshake, and when that completes. It
    /// can't ping yet, so its session could expire if the leader's answer is delayed.
    pub(crate) fn touch_handshake(&mut self, handshake: Handshake) {
        if self.lease_requested_at.is_some() {
            self.touched.insert(handshake.session, handshake.timeout_ms);
        }
    }

    fn renew(&mut self, server: &mut Server) {
        let at = server.now;
        self.lease_requested_at = Some(at);
        server.send(self.link, PeerMessage::ToLeader(ToLeader::Renew { at }));
    }

    /// Forwards a client's write to the leader.
    pub(crate) fn forward_write(&mut self, ordered: OrderedRequest, server: &mut Server) {
        let limit = server.config.max_field_bytes;
        let decoded = request::decode(ordered.op, &ordered.body, limit);
        if decoded.is_err_and(takes_no_zxid) {
            let read = InFlight::Read { ordered, round: 0 };
            server.in_flight.push_back(read);
            return;
        }
        let OrderedRequest {
            conn,
            session,
            xid,
            op,
            ..
        } = ordered;
        if op == op_code::CLOSE_SESSION {
            server.sessions.close(session);
        }
        let request = ForwardedRequest {
            session,
            is_global: server.sessions.find(session).is_some_and(|it| !it.local),
            cxid: xid,
            op,
            body: ordered.body.clone(),
            ids: Arc::clone(&ordered.ids),
        };
        let origin = Origin::Client(PendingRequest { conn, xid, op });
        self.forward(request, Some(ordered), origin, server);
    }

    /// Asks the leader to create a global session.
    pub(crate) fn forward_new_session(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        origin: Origin,
        server: &mut Server,
    ) {
        let request = ForwardedRequest {
            session,
            is_global: true,
            cxid: 0,
            op: op_code::CREATE_SESSION,
            body: Bytes::copy_from_slice(&timeout_ms.to_be_bytes()),
            ids: [].into(),
        };
        self.forward(request, None, origin, server);
    }

    /// Asks the leader to end a global session, which may belong to any server. The transaction is
    /// the same as for an expired session.
    pub(crate) fn forward_end_session(
        &mut self,
        session: SessionId,
        origin: Origin,
        server: &mut Server,
    ) {
        let request = ForwardedRequest {
            session,
            is_global: true,
            cxid: 0,
            op: op_code::CLOSE_SESSION,
            body: Bytes::new(),
            ids: [].into(),
        };
        self.forward(request, None, origin, server);
    }

    /// Sends a request to the leader, and queues an entry for its transaction.
    fn forward(
        &mut self,
        request: ForwardedRequest,
        ordered: Option<OrderedRequest>,
        origin: Origin,
        server: &mut Server,
    ) {
        let (session, cxid) = (request.session, request.cxid);
        let since = server.sessions.find(session).map(|tracked| tracked.since);
        let request = ToLeader::Request(request);
        server.in_flight.push_back(InFlight::Forwarded {
            session,
            cxid,
            since: since.unwrap_or(Zxid::ZERO),
            origin,
            bytes: request_size(&request),
            request: ordered,
        });
        self.enqueue_request(request, server);
    }

    /// Queues a request, and sends it as soon as it fits the leader's memory limit for this
    /// learner.
    pub(crate) fn enqueue_request(&mut self, request: ToLeader, server: &mut Server) {
        self.outgoing.push(request);
        self.send_requests(server);
    }

    /// Notes that the leader has answered a request of this size.
    pub(crate) fn on_answered(&mut self, bytes: usize, server: &mut Server) {
        self.outgoing.answered(bytes);
        self.send_requests(server);
    }

    /// Sends the queued requests that fit the leader's memory limit for this learner.
    fn send_requests(&mut self, server: &mut Server) {
        let limit = server.config.learner_request_bytes;
        while let Some(request) = self.outgoing.next(limit) {
            server.send(self.link, PeerMessage::ToLeader(request));
        }
    }

    /// Adds a read to the next read-index round, and returns the round's number. Starts the round
    /// unless an earlier one is still unanswered.
    pub(crate) fn join_round(&self, server: &mut Server) -> u64 {
        let (round, is_due) = server.rounds.join();
        if is_due {
            self.begin_round(server);
        }
        round
    }

    /// Asks the leader for the read index of the next round.
    fn begin_round(&self, server: &mut Server) {
        let id = server.rounds.begin();
        // The leader counts the request as proof that this server still follows it. If Zab has
        // already left this leader, sending it could let a deposed leader confirm stale reads.
        if server.zab.as_deref().and_then(Zab::leader_link) == Some(self.link) {
            let request = ToLeader::ReadIndex { id };
            server.send(self.link, PeerMessage::ToLeader(request));
        }
    }

    /// Handles an answer from the leader.
    pub(crate) fn on_message(&mut self, link: LinkId, message: ToLearner, server: &mut Server) {
        if self.link != link {
            return;
        }
        match message {
            ToLearner::SyncDone if core::mem::take(&mut self.awaits_outcomes) => {
                self.on_answered(REQUEST_BYTES, server);
            }
            ToLearner::SyncDone => self.syncs_done += 1,
            ToLearner::Renewed { at } if self.lease_requested_at.is_some() => {
                self.close_ended(server);
                self.cancel_lapsed_handshakes(server);
                server.renew_lease(at);
            }
            ToLearner::Renewed { .. } => {}
            ToLearner::SessionEnded { session } => {
                if server.sessions.find(session).is_some()
                    || self.revalidating.0.contains_key(&session)
                {
                    self.ended.insert(session);
                }
            }
            // `Replica::on_leader_message` handles digest messages, whatever the role.
            ToLearner::DigestRequest { .. } | ToLearner::DigestVerdict { .. } => {}
            ToLearner::ReadIndexed { id, zxid } => {
                if server.rounds.answer(id, zxid) {
                    self.begin_round(server);
                }
            }
            ToLearner::Revalidated {
                session,
                valid,
                after,
                notified_upto,
            } => {
                let Some((waiting, changed_at)) = self.revalidating.pop(session) else {
                    return;
                };
                self.on_answered(REQUEST_BYTES, server);
                if waiting.conn == ConnId::NONE {
                    return;
                }
                if valid && changed_at > after {
                    // The answer is stale: a later transaction has already moved or ended the
                    // session. Accepting the client would give it a session that it no longer owns.
                    return server.close(waiting.conn, CloseReason::SessionMoved);
                }
                if valid && self.lease_requested_at.is_some() && waiting.has_waited(2, server.now) {
                    return server.close(waiting.conn, CloseReason::NotServing);
                }
                self.touch_handshake(waiting);
                server.allow_replay(waiting.conn, notified_upto);
                on_revalidated(waiting, valid, after, server);
            }
        }
    }
}

/// Completes a handshake after the leader has said whether its session is `valid`. The session's
/// transactions up to `after` belong to its earlier connections.
fn on_revalidated(handshake: Handshake, valid: bool, after: Zxid, server: &mut Server) {
    let Handshake {
        session,
        conn,
        timeout_ms,
        ..
    } = handshake;
    if server.refuses_clients() {
        return server.close(conn, CloseReason::NotServing);
    }
    if valid {
        // An earlier connection may have resumed the session in the meantime.
        let older = server.sessions.find(session).and_then(|t| t.owner);
        if let Some(Owner::Connection(older)) = older.filter(|o| *o != Owner::Connection(conn)) {
            server.close(older, CloseReason::SessionMoved);
        }
        let owner = Some(Owner::Connection(conn));
        server
            .sessions
            .track_without_expiry(session, timeout_ms, owner);
        server.sessions.set_since(session, after);
        server.schedule_lease_check(timeout_ms);
    }
    server.answer_handshake(handshake, valid);
}
