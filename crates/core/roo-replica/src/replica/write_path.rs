//! The path of a write to the log. A leader, or a server without an ensemble, turns it into a
//! transaction and proposes that. A learner forwards it to the leader. The rest of the path is in
//! `commit`.
//!
//! Requests that follow a write on the same connection wait in the same queue, so that each session
//! gets its replies in order.

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::SessionId;
use roo_proto::op_code;
use roo_proto::request;
use roo_proto::settings::ReadMode;
use roo_state::state::State;

use super::Replica;
use super::roles::RoleState;
use crate::config::LocalSessions;
use crate::effect::CloseReason;
use crate::event::OrderedRequest;
use crate::leader::Leader;
use crate::local_sessions::creates_ephemeral;
use crate::peer_message::ToLeader;
use crate::server::{InFlight, Origin, Server};
use crate::sessions::Owner;

impl Replica {
    pub(crate) fn on_requested(&mut self, ordered: OrderedRequest, state: &State) {
        if self.is_stale() {
            return self.server.close(ordered.conn, CloseReason::NotServing);
        }
        let must_wait = self.holds_requests();
        let server = &mut self.server;
        let (conn, session) = (ordered.conn, ordered.session);
        let Some(tracked) = server.sessions.find(session) else {
            server.close(conn, CloseReason::UnknownSession);
            return;
        };
        // A request from a previous connection could be reordered with those of the current one.
        if tracked.owner != Some(Owner::Connection(conn)) {
            server.close(conn, CloseReason::SessionMoved);
            return;
        }
        let (closing, local) = (tracked.closing, tracked.local);
        // Later requests must not overtake one that waits for the next leader.
        if must_wait || matches!(server.in_flight.back(), Some(InFlight::Held(_))) {
            server.in_flight.push_back(InFlight::Held(ordered));
            return;
        }
        if waited_too_long(&ordered, server) {
            server.queue_refusal(&ordered, ErrorCode::THROTTLED_OP);
            return;
        }
        if local && ordered.op == op_code::CLOSE_SESSION {
            server.close_local_session(&ordered);
            return;
        }
        let needs_leader =
            op_code::is_write(ordered.op) || ordered.op == op_code::SYNC && server.zab.is_some();
        if matches!(self.role_state, RoleState::ReadOnly) && needs_leader {
            server.queue_refusal(&ordered, ErrorCode::NOT_READ_ONLY);
            return;
        }
        if local && creates_ephemeral(ordered.op, &ordered.body, server.config.max_field_bytes) {
            if server.config.local_sessions != LocalSessions::Upgrading {
                return server.queue_refusal(&ordered, ErrorCode::EPHEMERAL_ON_LOCAL_SESSION);
            }
            if !upgrade(session, state, &mut self.role_state, server) {
                return server.in_flight.push_back(InFlight::Held(ordered));
            }
        }
        if !op_code::is_write(ordered.op) {
            self.queue_read_or_sync(ordered);
            return;
        }
        match &mut self.role_state {
            RoleState::Standalone(proposer) | RoleState::Leading(Leader { proposer, .. }) => {
                proposer.propose_write(ordered, closing, state, server);
            }
            RoleState::Learning(learner) => learner.forward_write(ordered, server),
            RoleState::Looking { .. } | RoleState::ReadOnly => {
                server.close(conn, CloseReason::NotServing);
            }
        }
    }

    /// Queues a read or a `sync`. A learner also forwards the `sync` to its leader.
    fn queue_read_or_sync(&mut self, ordered: OrderedRequest) {
        let limit = self.server.config.max_field_bytes;
        // Compat: C-82 in differences.md: if reads wait for a quorum anyway, a sync is just a read.
        if ordered.op == op_code::SYNC
            && self.server.config.read_mode != ReadMode::Quorum
            && let RoleState::Learning(learner) = &mut self.role_state
            && request::decode(ordered.op, &ordered.body, limit).is_ok()
        {
            learner.enqueue_request(ToLeader::Sync, &mut self.server);
            self.server.in_flight.push_back(InFlight::Sync(ordered));
        } else {
            self.queue_read(ordered);
        }
    }
}

fn waited_too_long(ordered: &OrderedRequest, server: &Server) -> bool {
    let limit = server.config.throttled_op_wait_ms;
    limit > 0
        && !matches!(ordered.op, op_code::PING | op_code::CLOSE_SESSION)
        && server.now.millis_since(ordered.arrived) > limit
}

/// Upgrades a local session to a global one. Returns false if this leader can't propose that.
fn upgrade(
    session: SessionId,
    state: &State,
    role_state: &mut RoleState,
    server: &mut Server,
) -> bool {
    let Some(timeout_ms) = server.sessions.find(session).map(|t| t.timeout_ms) else {
        return false;
    };
    let is_global = role_state.create_session(session, timeout_ms, Origin::Upgrade, state, server);
    if is_global {
        let leader_tracks_expiry = matches!(role_state, RoleState::Learning(_));
        server.sessions.make_global(session, leader_tracks_expiry);
    }
    is_global
}
