//! Keeps clients from reading old data at a learner that is far behind its leader.
//!
//! Such a server is *stale* until it has caught up. It closes its connections, so that clients with
//! other addresses move, and accepts no others. A client with one address comes back, and would
//! lose its session, because the leader's answer to a handshake waits for the backlog. So the stale
//! server answers that handshake itself, and then nothing but pings. Once it has caught up, it
//! closes the connection again, and the client resumes its session in the usual way.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use roo_proto::ids::{Time, Zxid};
use roo_proto::knob::Knob;
use roo_state::state::State;
use roo_zab::Zab;

use super::Replica;
use super::roles::RoleState;
use crate::effect::CloseReason;
use crate::event::ConnId;
use crate::peer_message::ToLeader;
use crate::server::Handshake;
use crate::sessions::{Owner, TrackedSession};

/// The greatest age of data that clients read, in ms, unless `syncLimit` is longer.
const MAX_AGE_MS: u64 = 30_000;

/// The share of that age in thousandths, which only the simulator lowers.
const AGE_SHARE: Knob = Knob::new("age of reads", 1000, 5);

/// The age is measured in this many steps, which bounds the samples.
const STEPS: u64 = 100;

/// How old this server's data is. Unlike Zab's lag, this outlasts the link to the leader, because
/// clients stay connected when that breaks.
#[derive(Debug, Default)]
pub(super) struct Staleness {
    /// Committed zxids that weren't applied at the last check, each with the time when this server
    /// learned of it; oldest first.
    missing: VecDeque<(Zxid, Time)>,
    is_stale: bool,
    /// When the age last was a third of its limit or more.
    far_behind_at: Time,
}

fn max_age_ms(zab: &Zab) -> u64 {
    zab.config().sync_timeout_ms().max(MAX_AGE_MS) * AGE_SHARE.get() as u64 / 1000
}

impl Replica {
    /// Whether this server's data is too old for clients. The caller must then serve nothing
    /// but their pings. The connections are closed before this turns false.
    #[must_use]
    pub const fn is_stale(&self) -> bool {
        self.staleness.is_stale
    }

    /// Notes the zxid of a leader's ping. Those of Apache's leaders queue behind their proposals, so
    /// they show no backlog.
    pub(super) fn on_leader_committed(&mut self, zxid: Zxid) {
        let Some(zab) = self.server.zab.as_deref().filter(|zab| zab.has_leases()) else {
            return;
        };
        let (now, missing) = (self.server.now, &mut self.staleness.missing);
        let is_due = |(last, at): &(Zxid, Time)| {
            *last < zxid && now.millis_since(*at) >= max_age_ms(zab) / STEPS
        };
        if missing.back().is_none_or(is_due) {
            missing.push_back((zxid, now));
        }
    }

    /// Closes the connections if this server has become stale, or has caught up.
    pub(super) fn check_staleness(&mut self, state: &State) {
        let (server, staleness) = (&mut self.server, &mut self.staleness);
        let Some(max_ms) = server.zab.as_deref().map(max_age_ms) else {
            return;
        };
        if matches!(self.role_state, RoleState::ReadOnly) {
            // The clients of a read-only server accept data of any age.
            staleness.missing.clear();
        }
        let (now, missing) = (server.now, &mut staleness.missing);
        missing.retain(|(zxid, _)| *zxid > state.last_zxid());
        // Of the samples beyond the limit, the newest is enough.
        let is_beyond = |(_, at): &(Zxid, Time)| now.millis_since(*at) > max_ms;
        while missing.get(1).is_some_and(is_beyond) {
            missing.pop_front();
        }
        // A tenth allows for the delays of pings and of this check. A stale server waits until the
        // backlog is so short that the handshakes behind it don't time out, unless it stays moderate.
        let age_ms = missing.front().map(|(_, at)| now.millis_since(*at));
        if age_ms.is_some_and(|it| it >= max_ms / 3) {
            staleness.far_behind_at = now;
        }
        let is_draining = staleness.is_stale && now.millis_since(staleness.far_behind_at) < max_ms;
        let limit_ms = if is_draining {
            (max_ms / 10).min(server.config.tick_ms / 2)
        } else {
            max_ms - max_ms / 10
        };
        let is_stale = age_ms.is_some_and(|it| it >= limit_ms);
        if core::mem::replace(&mut staleness.is_stale, is_stale) == is_stale {
            return;
        }
        if let RoleState::Learning(learner) = &mut self.role_state {
            // Give the clients time to come back, however long ago their last ping was.
            for (session, timeout_ms) in Vec::from_iter(server.sessions.presume_active()) {
                server.sessions.touch(now, session);
                learner.touched.insert(session, timeout_ms);
            }
        }
        server.shed_clients();
    }

    /// Accepts a client that this server has heard from within half of its timeout, and refuses all
    /// others. The lease protects such a session like that of a client that has stayed connected.
    pub(super) fn resume_while_stale(&mut self, handshake: Handshake, password: Option<&[u8]>) {
        let (server, session, conn) = (&mut self.server, handshake.session, handshake.conn);
        let is_protected = |it: &TrackedSession| {
            let half_ms = u64::from(it.timeout_ms.unsigned_abs()) / 2;
            let is_recent = |at| server.now.millis_since(at) < half_ms;
            !it.closing
                && it.active_at.is_some_and(is_recent)
                && server.lease.covers(it.timeout_ms, server.now, server.now)
        };
        let knows_password = (server.config.session_keys).is_valid_password(session, password);
        let tracked = server.sessions.find(session).copied();
        let (Some(tracked), RoleState::Learning(learner)) = (
            tracked.filter(|it| knows_password && is_protected(it)),
            &mut self.role_state,
        ) else {
            return server.close(conn, CloseReason::NotServing);
        };
        for older in tracked.connections() {
            server.sessions.detach(session, older);
            server.close(older, CloseReason::SessionMoved);
        }
        let (timeout_ms, owner) = (tracked.timeout_ms, Owner::Connection(conn));
        let handshake = Handshake {
            timeout_ms,
            ..handshake
        };
        if tracked.local {
            server
                .sessions
                .attach(server.now, session, timeout_ms, owner);
        } else {
            server
                .sessions
                .track_without_expiry(session, timeout_ms, Some(owner));
            // The client may have been at another server in between, so take the session back. The
            // transaction for that is no reason to leave this connection.
            server.sessions.set_since(session, Zxid(i64::MAX));
            learner.revalidating.push(Handshake {
                conn: ConnId::NONE,
                ..handshake
            });
            let request = ToLeader::Revalidate {
                session,
                timeout_ms,
            };
            learner.enqueue_request(request, server);
            learner.touch_handshake(handshake);
        }
        server.sessions.touch(server.now, session);
        server.schedule_lease_check(timeout_ms);
        server.answer_handshake(handshake, true);
    }
}
