//! Ends a session at an operator's request. The session's client sees an ordinary expiry.

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::SessionId;
use roo_proto::op_code;
use roo_state::state::State;

use super::Replica;
use super::roles::RoleState;
use crate::effect::CloseReason;
use crate::event::ConnId;
use crate::leader::Leader;
use crate::server::{InFlight, Origin, PendingRequest};

impl Replica {
    /// Ends `session`, and then replies to request `xid` on the operator's connection `conn`.
    pub(crate) fn on_session_ended(
        &mut self,
        session: SessionId,
        conn: ConnId,
        xid: i32,
        state: &State,
    ) {
        if self.holds_requests() {
            return self.server.close(conn, CloseReason::NotServing);
        }
        let server = &mut self.server;
        let op = op_code::CLOSE_SESSION;
        let origin = Origin::Client(PendingRequest { conn, xid, op });
        let tracked = server.sessions.find(session).copied();
        let code = match &mut self.role_state {
            _ if tracked.is_some_and(|tracked| tracked.local) => {
                server.end_local_session(session, CloseReason::SessionExpired);
                ErrorCode::OK
            }
            RoleState::Learning(learner) => {
                learner.forward_end_session(session, origin, server);
                return;
            }
            RoleState::Standalone(proposer) | RoleState::Leading(Leader { proposer, .. }) => {
                if tracked.is_some_and(|tracked| !tracked.closing) {
                    server.sessions.close(session);
                    proposer.end_session(session, origin, state, server);
                    return;
                }
                // The session is already closing or gone. The reply is queued after all pending
                // transactions, so the session will have ended by the time it's sent.
                ErrorCode::OK
            }
            RoleState::Looking { .. } | RoleState::ReadOnly => ErrorCode::NOT_READ_ONLY,
        };
        server.in_flight.push_back(InFlight::StatusReply {
            conn,
            xid,
            code,
            close: false,
        });
    }
}
