//! Keeps clients, their watches and their requests while there is no leader. See "Sessions and
//! connections" in docs/internals/protocol.md.
//!
//! A leader turns each forwarded request into exactly one transaction, in order. So the requests
//! that survive in the new leader's history are a prefix of the queue, and get their replies as
//! usual. Once that history has been applied, the others are known to have had no effect, and are
//! submitted again.
//!
//! A *lease* is the time for which a server may keep serving its clients without hearing from a
//! leader.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use roo_proto::ids::{SessionId, Time, Zxid};
use roo_state::state::State;
use roo_zab::Zab;
use roo_zab::effect::LagLevel;

use super::Replica;
use super::roles::RoleState;
use crate::effect::{ClientEffect, CloseReason, Deliveries, Effect};
use crate::event::{ConnId, OrderedRequest};
use crate::lease::Lease;
use crate::peer_message::ToLeader;
use crate::server::{InFlight, Origin, Server};

impl Replica {
    /// The lease that covers this server's connections. The I/O threads check it before they serve
    /// a request.
    #[must_use]
    pub const fn lease(&self) -> Lease {
        self.server.lease
    }

    /// Whether requests must wait, because the outcome of earlier ones may be unknown.
    pub(crate) const fn holds_requests(&self) -> bool {
        match &self.role_state {
            RoleState::Looking { .. } => true,
            RoleState::Learning(learner) => learner.awaits_outcomes,
            RoleState::Standalone(_) | RoleState::ReadOnly | RoleState::Leading(_) => false,
        }
    }

    /// Suspends the pending requests when a role ends. Handshakes fail; clients' other requests
    /// wait for the next leader.
    pub(crate) fn suspend_requests(&mut self, deliveries: &mut dyn Deliveries) {
        if let RoleState::Learning(learner) = &self.role_state {
            for handshake in learner.revalidating.handshakes() {
                deliveries.close(handshake.conn, CloseReason::NotServing);
            }
        }
        let server = &mut self.server;
        for entry in core::mem::take(&mut server.in_flight) {
            if let Some(Origin::Handshake(handshake)) = entry.origin() {
                server.sessions.detach(handshake.session, handshake.conn);
                deliveries.close(handshake.conn, CloseReason::NotServing);
            } else {
                server.in_flight.extend(suspend_entry(entry));
            }
        }
        for conn in server.sessions.keep_connected() {
            deliveries.close(conn, CloseReason::SessionMoved);
        }
        server.rounds.suspend();
    }

    /// Closes all connections with a session, and forgets their requests.
    pub(crate) fn disconnect_clients(&mut self, deliveries: &mut dyn Deliveries) {
        self.server.in_flight.clear();
        self.server.sessions.clear();
        self.server.lease = Lease::UNLIMITED;
        deliveries.close_all();
    }

    /// Resumes the suspended requests after this server has become a leader or a learner.
    ///
    /// If `is_same_epoch`, the leader is unchanged and may still commit requests forwarded on the
    /// previous link. A learner then waits for a `sync` first, so that no write is executed twice.
    pub(crate) fn resume_requests(&mut self, is_same_epoch: bool, state: &State) {
        let server = &mut self.server;
        let is_forwarded = |entry: &InFlight| matches!(entry, InFlight::Forwarded { .. });
        if let RoleState::Learning(learner) = &mut self.role_state
            && is_same_epoch
            && server.in_flight.iter().any(is_forwarded)
        {
            learner.awaits_outcomes = true;
            learner.enqueue_request(ToLeader::Sync, server);
        } else {
            self.resubmit_requests(state);
        }
    }

    /// Submits the requests that have had no effect, in their order.
    pub(crate) fn resubmit_requests(&mut self, state: &State) {
        // The connections closed in this loop. Their later requests get no reply, because the
        // client would see replies out of order.
        let mut closed = BTreeSet::new();
        for entry in core::mem::take(&mut self.server.in_flight) {
            let server = &mut self.server;
            let effects_before = server.effects.len();
            match entry {
                InFlight::Read {
                    ordered: OrderedRequest { conn, .. },
                    ..
                }
                | InFlight::StatusReply { conn, .. }
                    if closed.contains(&conn) => {}
                InFlight::Held(ordered)
                | InFlight::Forwarded {
                    request: Some(ordered),
                    ..
                } => self.on_requested(ordered, state),
                InFlight::Forwarded {
                    session, origin, ..
                } => server.abandon(session, origin),
                InFlight::Txn { .. }
                | InFlight::Read { .. }
                | InFlight::Sync(_)
                | InFlight::LearnerSync { .. }
                | InFlight::StatusReply { .. } => server.in_flight.push_back(entry),
            }
            for effect in self.server.effects.iter().skip(effects_before) {
                if let Effect::Client(ClientEffect::Close { conn, .. }) = effect {
                    closed.insert(*conn);
                }
            }

            self.execute_zab();
        }
        for (_, request) in core::mem::take(&mut self.server.rounds.thread_requests) {
            self.on_read_index_requested(request);
            self.execute_zab();
        }
    }
}

/// Converts an `in_flight` entry when the leader is lost; `None` drops it. This server's own
/// proposals become `Forwarded`, because the next leader's history determines their outcome.
fn suspend_entry(entry: InFlight) -> Option<InFlight> {
    Some(match entry {
        InFlight::Txn {
            header,
            origin: origin @ (Origin::Client(_) | Origin::Upgrade),
            request,
            ..
        } => InFlight::Forwarded {
            session: SessionId(header.client_id),
            cxid: header.cxid,
            since: Zxid(header.zxid.0 - 1),
            origin,
            bytes: 0,
            request,
        },
        InFlight::Txn { .. } | InFlight::LearnerSync { .. } => return None,
        InFlight::Forwarded {
            session,
            cxid,
            since,
            origin,
            request,
            ..
        } => InFlight::Forwarded {
            session,
            cxid,
            since,
            origin,
            bytes: 0,
            request,
        },
        InFlight::Read {
            ordered,
            round: 1..,
        }
        | InFlight::Sync(ordered) => InFlight::Held(ordered),
        InFlight::Read { .. } | InFlight::Held(_) | InFlight::StatusReply { .. } => entry,
    })
}

impl Server {
    /// Drops an uncommitted request that has no client write to resubmit: a session upgrade, or an
    /// operator's request to end a session.
    fn abandon(&mut self, session: SessionId, origin: Origin) {
        match origin {
            // The write that needed the upgrade comes later in the queue, and requests it again.
            Origin::Upgrade => self.sessions.make_local(self.now, session),
            Origin::Client(waiting) => self.close(waiting.conn, CloseReason::NotServing),
            Origin::Handshake(_)
            | Origin::Learner { .. }
            | Origin::Revalidation { .. }
            | Origin::Elsewhere => {}
        }
    }

    /// Initialises the lease for a new role. Connections kept from the previous role stay under the
    /// old lease. If there are none, the lease starts now: a new connection needs a committed
    /// transaction, which confirms the leader just as a renewal does.
    pub(crate) fn begin_lease(&mut self) {
        let Some(zab) = &self.zab else {
            return;
        };
        if self.sessions.connections().next().is_none() {
            self.lease.max_ms = zab.config().sync_timeout_ms();
            self.lease.since = self.now;
        }
        self.lease.since = self.lease.since.min(self.now);
    }

    /// Extends the lease after the leader has granted the renewal that was requested at `at`.
    pub(crate) fn renew_lease(&mut self, at: Time) {
        // After a process pause, a renewal can be handled before the overdue lease timer. Close
        // lapsed connections first, because their sessions may have expired in the meantime.
        self.check_lease();
        let since = self.lease.since.min(self.now);
        self.lease.since = since.max(at.min(self.now));
        self.restart_sync_limit();
    }

    /// `syncLimit` limits the leader's silence, so it counts from its last sign of life, however old
    /// the lease is. The guarantee for sessions only depends on `since`.
    pub(crate) fn restart_sync_limit(&mut self) {
        if let Some(zab) = &self.zab {
            let delay_ms = self.now.millis_since(self.lease.since);
            self.lease.max_ms = zab.config().sync_timeout_ms().saturating_add(delay_ms);
        }
    }

    /// Schedules a lease check no later than when the lease lapses for a session with this timeout.
    pub(crate) fn schedule_lease_check(&mut self, timeout_ms: i32) {
        if self.zab.is_some() {
            let at = self.lease_from_now().closes_at(timeout_ms, self.resumed_at);
            self.check_lease_at = self.check_lease_at.min(at);
        }
    }

    /// The current lease, with an unlimited one treated as if it began now.
    fn lease_from_now(&self) -> Lease {
        Lease {
            since: self.lease.since.min(self.now),
            ..self.lease
        }
    }

    /// Closes the connections whose lease has lapsed, and schedules the next check.
    pub(crate) fn check_lease(&mut self) {
        if self.check_lease_at > self.now {
            return;
        }
        let (lease, earliest, now) = (self.lease, self.lease_from_now(), self.now);
        let mut lapsed: Vec<(SessionId, ConnId)> = Vec::new();
        self.check_lease_at = Time(u64::MAX);
        for (session, conn, timeout_ms) in self.sessions.connections() {
            if lease.closes_at(timeout_ms, self.resumed_at) <= now {
                lapsed.push((session, conn));
            } else {
                let at = earliest
                    .closes_at(timeout_ms, self.resumed_at)
                    .max(Time(now.0 + 1));
                self.check_lease_at = self.check_lease_at.min(at);
            }
        }
        self.close_connections(lapsed, CloseReason::LeaseLapsed);
    }

    /// Whether this server's tree may be wrong, or its disk keeps it far behind the leader.
    pub(crate) fn refuses_clients(&self) -> bool {
        self.digests.refuses_clients() || self.is_disk_bound()
    }

    fn is_disk_bound(&self) -> bool {
        self.zab.as_deref().map(Zab::lag_level) == Some(LagLevel::DiskBound)
    }

    /// Closes all connections if this server's disk keeps it far behind the leader, so that the
    /// clients move to a server with recent data.
    pub(crate) fn shed_clients_if_disk_bound(&mut self) {
        if self.is_disk_bound() {
            self.shed_clients();
        }
    }

    /// Closes all connections, but remembers their sessions.
    pub(crate) fn shed_clients(&mut self) {
        let all = self.sessions.connections();
        let all = all.map(|(session, conn, _)| (session, conn)).collect();
        self.close_connections(all, CloseReason::NotServing);
    }

    fn close_connections(&mut self, mut connections: Vec<(SessionId, ConnId)>, why: CloseReason) {
        // Sort, because the hash map's iteration order isn't deterministic.
        connections.sort_unstable();
        for (session, conn) in connections {
            self.sessions.detach(session, conn);
            self.close(conn, why);
        }
    }
}
