//! Handles the first packet of a client's connection: creates a session, resumes one, or refuses
//! the client. Also handles closed connections, and ends the sessions that have timed out.
//!
//! A *global* session is known to the whole ensemble, and a *local* one only to this server.

use core::time::Duration;

use roo_proto::ids::{SessionId, Zxid};
use roo_state::state::State;
use roo_zab::Zab;

use super::Replica;
use super::roles::RoleState;
use crate::config::LocalSessions;
use crate::effect::CloseReason;
use crate::event::{ConnId, Connect};
use crate::leader::Leader;
use crate::learner::Learner;
use crate::peer_message::ToLeader;
use crate::server::{Handshake, InFlight, Origin};
use crate::session_keys::SessionKeys;
use crate::sessions::Owner;

impl Replica {
    pub(crate) fn on_connecting(&mut self, conn: ConnId, connect: &Connect, state: &State) {
        let server = &mut self.server;
        // A leader can be configured not to serve clients.
        let answers_clients = match self.role_state {
            RoleState::Looking { .. } => false,
            RoleState::Leading(_) => server.config.leader_serves,
            RoleState::Learning(Learner {
                awaits_outcomes: true,
                ..
            }) => false,
            RoleState::Standalone(_) | RoleState::ReadOnly | RoleState::Learning(_) => true,
        };
        let is_out_of_touch = server.zab.as_deref().is_some_and(Zab::is_out_of_touch);
        if !answers_clients || is_out_of_touch || server.refuses_clients() {
            server.close(conn, CloseReason::NotServing);
            return;
        }
        // Serving this client would show it older data than it has already seen.
        if connect.last_zxid_seen > state.last_zxid() {
            // A follower can commit a write just before its leader does.
            let is_pending = server
                .zab
                .as_deref()
                .is_some_and(|zab| connect.last_zxid_seen <= zab.read_index());
            server.close(
                conn,
                if is_pending {
                    CloseReason::NotServing
                } else {
                    CloseReason::ClientAhead
                },
            );
            return;
        }
        // Compat: C-380 in differences.md: a lower `maxSessionTimeout` only applies to new sessions.
        // A holder of a lock counts on its timeout, and may never get the reply that shortens it.
        let granted_ms = state.sessions().get(&connect.session).copied();
        let timeout_ms = connect
            .timeout_ms
            .min(
                server
                    .config
                    .max_session_timeout_ms
                    .max(granted_ms.unwrap_or(0)),
            )
            .max(server.config.min_session_timeout_ms);
        server.schedule_lease_check(timeout_ms);
        let is_read_only = matches!(self.role_state, RoleState::ReadOnly);
        let handshake = Handshake {
            session: connect.session,
            conn,
            timeout_ms,
            read_only: connect.read_only.map(|_| is_read_only),
            arrived: server.now,
        };
        if self.lacks_leader() && connect.read_only != Some(true) {
            self.server.close(conn, CloseReason::ReadOnly);
        } else if self.is_stale() {
            self.resume_while_stale(handshake, connect.password.as_deref());
        } else if connect.session == SessionId(0) {
            self.create_session(handshake, state);
        } else {
            let password = connect.password.as_deref();
            self.resume_session(handshake, password, state);
        }
    }

    /// Whether this is an ensemble member in read-only mode, whose data may be stale. A read-only
    /// standalone server always has the latest data.
    const fn lacks_leader(&self) -> bool {
        matches!(self.role_state, RoleState::ReadOnly) && self.server.zab.is_some()
    }

    /// The keys for the ids and passwords of sessions, whose secrets change while a server runs.
    pub const fn session_keys_mut(&mut self) -> &mut SessionKeys {
        &mut self.server.config.session_keys
    }

    fn create_session(&mut self, mut handshake: Handshake, state: &State) {
        let (server, role_state) = (&mut self.server, &mut self.role_state);
        handshake.session = server.new_session(state);
        let (session, timeout_ms) = (handshake.session, handshake.timeout_ms);
        let owner = Owner::Connection(handshake.conn);
        let allows_local =
            server.zab.is_some() && server.config.local_sessions != LocalSessions::Off;
        // Compat: C-46 in differences.md: without a leader, sessions are local whatever the
        // configuration says.
        if allows_local || matches!(role_state, RoleState::ReadOnly) {
            let now = server.now;
            server.sessions.track_local(now, session, timeout_ms, owner);
            server.answer_handshake(handshake, true);
            return;
        }
        let origin = Origin::Handshake(handshake);
        if !role_state.create_session(session, timeout_ms, origin, state, server) {
            server.close(handshake.conn, CloseReason::NotServing);
        } else if matches!(role_state, RoleState::Learning(_)) {
            server
                .sessions
                .track_without_expiry(session, timeout_ms, Some(owner));
        } else {
            let now = server.now;
            server.sessions.track(now, session, timeout_ms, Some(owner));
        }
    }

    fn resume_session(&mut self, handshake: Handshake, password: Option<&[u8]>, state: &State) {
        let Handshake {
            session,
            conn,
            timeout_ms,
            ..
        } = handshake;
        let lacks_leader = self.lacks_leader();
        let server = &mut self.server;
        let tracked = server.sessions.find(session).copied();
        if lacks_leader && tracked.is_none() {
            // Only a leader knows whether this session is alive.
            server.close(conn, CloseReason::ReadOnly);
            return;
        }
        let keys = &server.config.session_keys;
        let knows_password = keys.is_valid_password(session, password);
        if !knows_password
            && server.zab.is_some()
            && keys.may_be_valid_elsewhere(session, password)
            && state.sessions().contains_key(&session)
        {
            // Close the connection instead of reporting an expiry, so that the client tries another server.
            server.close(conn, CloseReason::UnknownSession);
            return;
        }

        // Compat: C-140 in differences.md: a wrong password doesn't close the older connection.
        if knows_password
            && let Some(Owner::Connection(old)) = tracked.and_then(|tracked| tracked.owner)
        {
            server.close(old, CloseReason::SessionMoved);
            server.sessions.detach(session, old);
        }
        // Only the leader knows whether a global session is still alive.
        let is_global = knows_password && !tracked.is_some_and(|tracked| tracked.local);
        if is_global && let RoleState::Learning(learner) = &mut self.role_state {
            learner.revalidating.push(handshake);
            let request = ToLeader::Revalidate {
                session,
                timeout_ms,
            };
            return learner.enqueue_request(request, server);
        }
        server.allow_replay(conn, tracked.and_then(|it| it.notified_upto));
        if is_global && let RoleState::Leading(Leader { proposer, .. }) = &mut self.role_state {
            let (owner, origin) = (Owner::Connection(conn), Origin::Handshake(handshake));
            if !proposer.resume_session((session, timeout_ms), owner, origin, state, server) {
                server.close(conn, CloseReason::NotServing);
            }
            return;
        }
        let resumed = tracked.is_some_and(|tracked| !tracked.closing) && knows_password;
        if resumed {
            let owner = Owner::Connection(conn);
            server
                .sessions
                .attach(server.now, session, timeout_ms, owner);
        }
        server.answer_handshake(handshake, resumed);
    }

    /// Records that a closing connection gets no watch events after `zxid`. A learner passes that
    /// on to the leader, which tells whichever server resumes the session.
    pub(crate) fn on_watches_ended(&mut self, conn: ConnId, session: SessionId, zxid: Zxid) {
        let server = &mut self.server;
        if server
            .sessions
            .set_notified_upto(session, Owner::Connection(conn), zxid)
            && let RoleState::Learning(learner) = &mut self.role_state
        {
            learner.enqueue_request(ToLeader::WatchesEnded { session, zxid }, server);
        }
    }

    pub(crate) fn on_disconnected(&mut self, conn: ConnId, session: SessionId) {
        self.server.sessions.detach(session, conn);
        if let RoleState::Learning(learner) = &mut self.role_state {
            learner.revalidating.on_disconnected(conn);
        }
    }

    /// Ends the sessions that have timed out.
    pub(crate) fn expire_sessions(&mut self, state: &State) {
        let server = &mut self.server;
        if server
            .sessions
            .next_deadline()
            .is_some_and(|at| at <= server.now)
        {
            // A client can't send anything while its handshake waits for a slow quorum.
            for entry in &server.in_flight {
                if let InFlight::Txn {
                    header,
                    origin: Origin::Handshake(_) | Origin::Revalidation { .. },
                    ..
                } = entry
                {
                    server
                        .sessions
                        .touch(server.now, SessionId(header.client_id));
                }
            }
        }
        if let RoleState::Leading(leader) = &mut self.role_state
            && server.zab.as_deref().is_some_and(Zab::has_suspicion)
        {
            leader.lacked_quorum_at = Some(server.now);
        }
        let expired = server.sessions.expire(server.now, |session| {
            let RoleState::Leading(leader) = &self.role_state else {
                return None;
            };
            // A leader without a quorum can't know whose clients are alive, and no more can a new one.
            let timeout = Duration::from_millis(session.timeout_ms.unsigned_abs().into());
            let lacked_quorum_at = leader.lacked_quorum_at.filter(|_| !session.local);
            let renewed_until = lacked_quorum_at.map(|at| at.after(timeout));
            leader.leased_until(session).max(renewed_until)
        });
        for session in expired {
            let Some(tracked) = server.sessions.find(session).copied() else {
                continue;
            };
            match &mut self.role_state {
                _ if tracked.local => {
                    server.end_local_session(session, CloseReason::SessionExpired);
                }
                RoleState::Standalone(proposer) | RoleState::Leading(Leader { proposer, .. }) => {
                    proposer.end_session(session, Origin::Elsewhere, state, server);
                }
                RoleState::ReadOnly => {
                    // Without writes, the session can't be closed, so it stays alive.
                    let (timeout_ms, owner) = (tracked.timeout_ms, tracked.owner);
                    server
                        .sessions
                        .track_without_expiry(session, timeout_ms, owner);
                }
                RoleState::Looking { .. } | RoleState::Learning(_) => {}
            }
        }
    }
}
