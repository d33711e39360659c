//! Keeps clients, their watches and their requests while there is no leader. See "Sessions and
//! connections" in docs/internals/protocol.md.
//!
//! A leader makes one transaction of each forwarded request, in their order. So the requests that
//! are in the new history are the oldest ones, and get their replies as always. Once that history has
//! been applied, the others are known to have had no effect, and are submitted again.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use roo_proto::ids::{SessionId, Time, Zxid};
use roo_state::state::State;

use super::Replica;
use super::roles::Machine;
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
        match &self.machine {
            Machine::Looking { .. } => true,
            Machine::Learning(learner) => learner.awaits_outcomes,
            Machine::Standalone(_) | Machine::ReadOnly | Machine::Leading(_) => false,
        }
    }

    /// Ends the role of a leader or a learner. Handshakes fail; everything else waits.
    pub(crate) fn suspend_requests(&mut self, deliveries: &mut dyn Deliveries) {
        if let Machine::Learning(learner) = &self.machine {
            for conn in learner.revalidating.connections() {
                deliveries.close(conn, CloseReason::NotServing);
            }
        }
        let server = &mut self.server;
        for entry in core::mem::take(&mut server.in_flight) {
            if let Some(Origin::Handshake(handshake)) = entry.origin() {
                server.sessions.detach(handshake.session, handshake.conn);
                deliveries.close(handshake.conn, CloseReason::NotServing);
            } else {
                server.in_flight.extend(suspended(entry));
            }
        }
        for conn in server.sessions.keep_connected() {
            deliveries.close(conn, CloseReason::SessionMoved);
        }
        server.rounds.suspend();
    }

    /// Closes all connections with a session, and forgets their requests.
    pub(crate) fn release_clients(&mut self, deliveries: &mut dyn Deliveries) {
        self.server.in_flight.clear();
        self.server.sessions.clear();
        self.server.lease = Lease::UNLIMITED;
        deliveries.close_all();
    }

    /// Goes on under a new leader, or as one. `is_same_epoch`: the leader may still commit requests
    /// from this server's earlier link.
    pub(crate) fn resume_requests(&mut self, is_same_epoch: bool, state: &State) {
        let server = &mut self.server;
        let is_sent = |entry: &InFlight| matches!(entry, InFlight::Forwarded { .. });
        if let Machine::Learning(learner) = &mut self.machine
            && is_same_epoch
            && server.in_flight.iter().any(is_sent)
        {
            learner.awaits_outcomes = true;
            learner.ask(ToLeader::Sync, server);
        } else {
            self.submit_again(state);
        }
    }

    /// Submits the requests that have had no effect, in their order.
    pub(crate) fn submit_again(&mut self, state: &State) {
        // No reply may follow a request that has been given up.
        let mut closed = BTreeSet::new();
        for entry in core::mem::take(&mut self.server.in_flight) {
            let server = &mut self.server;
            let known_effects = server.effects.len();
            match entry {
                InFlight::Read {
                    ordered: OrderedRequest { conn, .. },
                    ..
                }
                | InFlight::Refused { conn, .. }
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
                | InFlight::SyncOf { .. }
                | InFlight::Refused { .. } => server.in_flight.push_back(entry),
            }
            for effect in self.server.effects.iter().skip(known_effects) {
                if let Effect::Client(ClientEffect::Close { conn, .. }) = effect {
                    closed.insert(*conn);
                }
            }

            self.execute_zab();
        }
        for (_, request) in core::mem::take(&mut self.server.rounds.of_threads) {
            self.on_read_index_requested(request);
            self.execute_zab();
        }
    }
}

/// What an entry of the queue becomes when the leader is gone.
fn suspended(entry: InFlight) -> Option<InFlight> {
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
        InFlight::Txn { .. } | InFlight::SyncOf { .. } => return None,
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
        InFlight::Read { .. } | InFlight::Held(_) | InFlight::Refused { .. } => entry,
    })
}

impl Server {
    /// Gives up a request of the server itself that has had no effect.
    fn abandon(&mut self, session: SessionId, origin: Origin) {
        match origin {
            // The write that needed it follows, and asks again.
            Origin::Upgrade => self.sessions.make_local(self.now, session),
            Origin::Client(waiting) => self.close(waiting.conn, CloseReason::NotServing),
            Origin::Handshake(_)
            | Origin::Learner { .. }
            | Origin::Revalidation { .. }
            | Origin::Elsewhere => {}
        }
    }

    /// Begins a lease with a role. Every new connection needs a transaction, which is as good as a
    /// renewal, so only those that are kept depend on the old lease.
    pub(crate) fn begin_lease(&mut self) {
        let Some(zab) = &self.zab else {
            return;
        };
        self.lease.max_ms = zab.config().sync_timeout_ms();
        if self.sessions.connections().next().is_none() {
            self.lease.since = self.now;
        }
        self.lease.since = self.lease.since.min(self.now);
    }

    /// A leader has confirmed what this server knew at `at`.
    pub(crate) fn renew_lease(&mut self, at: Time) {
        // After a pause, this may come before the deadline. The sessions may have ended meanwhile.
        self.check_lease();
        let since = self.lease.since.min(self.now);
        self.lease.since = since.max(at.min(self.now));
    }

    /// Makes sure that a new connection is closed in time.
    pub(crate) fn watch_lease(&mut self, timeout_ms: i32) {
        if self.zab.is_some() {
            let at = self.lease_from_now().closes_at(timeout_ms, self.resumed_at);
            self.check_lease_at = self.check_lease_at.min(at);
        }
    }

    /// The lease, or the one that this server would have if it began to need one now.
    fn lease_from_now(&self) -> Lease {
        Lease {
            since: self.lease.since.min(self.now),
            ..self.lease
        }
    }

    /// Closes the connections that can no longer wait for a renewal.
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
        // The table's order isn't deterministic.
        lapsed.sort_unstable();
        for (session, conn) in lapsed {
            self.sessions.detach(session, conn);
            self.close(conn, CloseReason::LeaseLapsed);
        }
    }
}
