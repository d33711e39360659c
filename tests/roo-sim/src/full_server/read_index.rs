//! What an I/O thread of roo-server does with a session's packets. It serves reads itself, in the
//! stricter read modes only after the leader has confirmed a read index, and passes everything else
//! to the replica.

use std::sync::Arc;

use bytes::Bytes;
use roo_proto::ids::{Time, WallTime};
use roo_proto::op_code;
use roo_proto::request::{self, RequestHeader};
use roo_replica::event::{ConnId, Event, OrderedRequest};
use roo_replica::read_index::ReadIndexState;
use roo_replica::routing::{Route, Router};
use roo_state::read::Reader;

use crate::injected_bugs::BugLocation;

use super::{Action, FullServer, MAX_FIELD, watcher};

/// What happens to a packet.
enum Disposition {
    /// It waits for a read index.
    Waits,
    Served,
    Ordered(OrderedRequest),
}

impl FullServer {
    /// Serves the packets of a connection that can be served now, and requests a read index for the
    /// rest.
    pub(super) fn serve_input(
        &mut self,
        now: Time,
        wall: WallTime,
        conn: ConnId,
        acts: &mut Vec<Action>,
    ) {
        if let Some(known) = self.conns.get_mut(&conn) {
            let arrived = known.awaits_lease.take().unwrap_or(now);
            let is_covered = self.replica.lease().covers(known.timeout_ms, arrived, now);
            if !is_covered && self.bug != Some(BugLocation::Leases) {
                known.awaits_lease = Some(arrived);
                return acts.push(Action::Reached("lease awaited"));
            }
        }
        let mut served = 0;
        while let Some(packet) = self.conns.get_mut(&conn).and_then(|c| c.input.pop_front()) {
            match self.serve(now, wall, conn, &packet, served + 1, acts) {
                Disposition::Waits => {
                    if let Some(known) = self.conns.get_mut(&conn) {
                        known.input.push_front(packet);
                    }
                    break;
                }
                Disposition::Served => {}
                Disposition::Ordered(ordered) => {
                    self.handle(now, wall, Event::Requested(ordered), acts);
                }
            }
            served += 1;
        }
        if let Some(known) = self.conns.get_mut(&conn) {
            known.read_index.consume(served);
        }
        self.ask(now, wall, acts);
    }

    /// Serves a packet; `end` is its position in the connection's input, counted from 1.
    fn serve(
        &mut self,
        now: Time,
        wall: WallTime,
        conn: ConnId,
        packet: &[u8],
        end: usize,
        acts: &mut Vec<Action>,
    ) -> Disposition {
        let Some(known) = self.conns.get_mut(&conn) else {
            return Disposition::Served;
        };
        let Some((RequestHeader { xid, op }, body)) = RequestHeader::split(packet) else {
            return Disposition::Served;
        };
        let session = known.session;
        if !known.is_closing {
            acts.push(Action::Served(session, self.replica.lease()));
        }
        known.is_closing |= op == op_code::CLOSE_SESSION;
        let router = Router {
            is_member: self.replica.zab().is_some(),
            needs_read_index: self.needs_read_index,
            is_stale: self.replica.is_stale(),
        };
        if router.is_stale && op != op_code::PING {
            acts.push(Action::Reached("held while stale"));
            return Disposition::Waits;
        }
        let route = router.route(op, known.in_flight, known.read_index, end);
        if route == Route::Replica {
            known.in_flight += 1;
            return Disposition::Ordered(OrderedRequest {
                conn,
                session,
                xid,
                op,
                body: Bytes::copy_from_slice(body),
                ids: Arc::clone(&self.ids),
                arrived: now,
            });
        }
        if route == Route::AwaitReadIndex {
            if !known.read_index.is_waiting() {
                known.read_index = ReadIndexState::Waiting;
                self.read_indexes.add_waiter(conn);
            }
            return Disposition::Waits;
        }
        let mut out = Vec::new();
        if let Ok(request) = request::decode(op, body, MAX_FIELD) {
            let reader = Reader {
                session,
                ids: &self.ids,
                watcher: watcher(conn),
            };
            out = known.read(&self.state, &mut self.watches, reader, xid, &request, wall);
        }
        acts.push(Action::ToClient(conn, out));
        Disposition::Served
    }

    fn ask(&mut self, now: Time, wall: WallTime, acts: &mut Vec<Action>) {
        let conns = &mut self.conns;
        let request = self.read_indexes.next_request(|conn| {
            if let Some(known) = conns.get_mut(&conn) {
                known.read_index.request(known.input.len());
            }
        });
        if let Some(request) = request {
            self.handle(now, wall, Event::ReadIndexRequested(request), acts);
        }
    }

    /// The I/O thread learns that its request with this number was answered.
    pub fn serve_shown(&mut self, now: Time, wall: WallTime, number: u64, acts: &mut Vec<Action>) {
        let answered: Vec<ConnId> = self.read_indexes.confirmed(number).collect();
        for conn in answered {
            if let Some(known) = self.conns.get_mut(&conn) {
                known.read_index.confirm();
                if self.bug == Some(BugLocation::Answers) {
                    let upto = known.input.len();
                    known.read_index = ReadIndexState::Confirmed { upto };
                }
            }
            self.serve_input(now, wall, conn, acts);
        }
        self.ask(now, wall, acts);
    }
}
