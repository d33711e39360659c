//! The learner's side of a link: requests to the leader, and the handling of its answers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use roo_proto::ids::{ServerId, SessionId, Zxid};
use roo_proto::op_code;
use roo_proto::request;
use roo_zab::Zab;
use roo_zab::message::LinkId;

use crate::decider::takes_no_zxid;
use crate::effect::CloseReason;
use crate::event::{ConnId, Ordered};
use crate::peer_message::{ForwardedRequest, PeerMessage, ToLeader, ToLearner};
use crate::requests::{OutgoingRequests, request_size};
use crate::server::Handshake;
use crate::server::{InFlight, Origin, Server, Waiting};
use crate::sessions::Owner;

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
    /// Handshakes that wait until the leader confirms their sessions.
    pub(crate) revalidating: Vec<Handshake>,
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
            revalidating: Vec::new(),
        }
    }

    /// Forwards a client's write to the leader.
    pub(crate) fn forward_write(&mut self, ordered: Ordered, server: &mut Server) {
        let limit = server.config.max_field_bytes;
        let decoded = request::decode(ordered.op, &ordered.body, limit);
        if decoded.is_err_and(takes_no_zxid) {
            let read = InFlight::Read { ordered, round: 0 };
            server.in_flight.push_back(read);
            return;
        }
        let Ordered {
            conn,
            session,
            xid,
            op,
            body,
            ids,
            ..
        } = ordered;
        if op == op_code::CLOSE_SESSION {
            server.sessions.close(session);
        }
        let request = ForwardedRequest {
            session,
            cxid: xid,
            op,
            body,
            ids,
        };
        let origin = Origin::Client(Waiting { conn, xid, op });
        self.forward(request, origin, server);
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
            cxid: 0,
            op: op_code::CREATE_SESSION,
            body: Bytes::copy_from_slice(&timeout_ms.to_be_bytes()),
            ids: [].into(),
        };
        self.forward(request, origin, server);
    }

    /// Asks the leader to end any global session. The transaction is like that for an expired one.
    pub(crate) fn forward_end(&mut self, session: SessionId, origin: Origin, server: &mut Server) {
        let request = ForwardedRequest {
            session,
            cxid: 0,
            op: op_code::CLOSE_SESSION,
            body: Bytes::new(),
            ids: [].into(),
        };
        self.forward(request, origin, server);
    }

    /// Sends a request to the leader, and queues an entry for its transaction.
    fn forward(&mut self, request: ForwardedRequest, origin: Origin, server: &mut Server) {
        let (session, cxid) = (request.session, request.cxid);
        let since = server.sessions.find(session).map(|tracked| tracked.since);
        let request = ToLeader::Request(request);
        server.in_flight.push_back(InFlight::Forwarded {
            session,
            cxid,
            since: since.unwrap_or(Zxid::ZERO),
            origin,
            bytes: request_size(&request),
        });
        self.ask(request, server);
    }

    /// Sends a request as soon as the leader has room for it.
    pub(crate) fn ask(&mut self, request: ToLeader, server: &mut Server) {
        self.outgoing.push(request);
        self.send_requests(server);
    }

    /// Notes that the leader has answered a request of this size.
    pub(crate) fn is_answered(&mut self, bytes: usize, server: &mut Server) {
        self.outgoing.answered(bytes);
        self.send_requests(server);
    }

    /// Sends the requests that the leader has room for.
    fn send_requests(&mut self, server: &mut Server) {
        let limit = server.config.learner_request_bytes;
        while let Some(request) = self.outgoing.next(limit) {
            server.send(self.link, PeerMessage::ToLeader(request));
        }
    }

    /// Asks the leader for the read index of the next round.
    pub(crate) fn begin_round(&self, server: &mut Server) {
        let id = server.rounds.begin();
        // The request also tells the leader that this server follows it. So don't send it if Zab is
        // already looking for another leader.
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
            ToLearner::SyncDone => self.syncs_done += 1,
            // The replica handles these in any role.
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
            } => {
                let waiting = &mut self.revalidating;
                let at = waiting.iter().position(|w| w.session == session);
                if let Some(waiting) = at.map(|at| waiting.remove(at))
                    && waiting.conn != ConnId::NONE
                {
                    on_revalidated(waiting, valid, after, server);
                }
            }
        }
    }
}

fn on_revalidated(waiting: Handshake, valid: bool, after: Zxid, server: &mut Server) {
    let Handshake {
        session,
        conn,
        timeout_ms,
        ..
    } = waiting;
    if server.digests.refuses_clients() {
        return server.close(conn, CloseReason::NotServing);
    }
    if valid {
        // An earlier connection may have resumed the session in the meantime.
        let older = server.sessions.find(session).and_then(|t| t.owner);
        if let Some(Owner::Connection(older)) = older.filter(|o| *o != Owner::Connection(conn)) {
            server.close(older, CloseReason::SessionMoved);
        }
        let owner = Some(Owner::Connection(conn));
        server.sessions.attend(session, timeout_ms, owner);
        server.sessions.begin_after(session, after);
    }
    server.answer(waiting, valid);
}
