//! Decides whether an I/O thread must hold back a client's requests: for example, because the
//! client has too many in flight or doesn't read its replies, memory is short, or the server's
//! lease is too old. The rate limits of individual applications are in `admission`.
//!
//! A server's *lease* is the time for which it may serve clients without hearing from a leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roo_base::limits;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::Time;
use roo_proto::request::RequestHeader;
use roo_proto::{op_code, reply};
use roo_replica::lease::Lease;
use roo_replica::read_index::ReadIndexState;
use roo_telemetry::counters::Counters;

use crate::client::connection::Connection;
use crate::client::context::ServeContext;
use crate::client::fair_share;
use crate::client::serving::Progress;
use crate::client::work_budget::REFUSED_READ_WORK;

/// A read that takes this long is followed by a pause, of at most [`MAX_PAUSE_MS`].
const LONG_READ_MS: u64 = 10;
const MAX_PAUSE_MS: u64 = 500;

impl ServeContext<'_> {
    /// After a long read, which can't be divided because it's atomic, pauses the expensive work of all
    /// threads for as long. Otherwise the replica would wait for such a read each time that it locks the
    /// state, and fall behind until its lease lapses.
    pub(super) fn pause_after_long_read(&mut self, began: Time) {
        let now = self.shared.clock.now();
        let ms = now.millis_since(began);
        if ms >= LONG_READ_MS {
            self.work += REFUSED_READ_WORK;
            self.shared
                .clients
                .full_turns_paused_until
                .fetch_max(now.0 + ms.min(MAX_PAUSE_MS), Ordering::Relaxed);
        }
    }

    /// Checks that the server's lease from the leader allows serving the connection's input.
    /// Returns the lease if it's too old.
    pub(super) fn check_lease(&self, conn: &mut Connection) -> Option<Lease> {
        let lease = self.shared.state.lease();
        let arrived = conn.waits.awaiting_lease_since().unwrap_or(self.now);
        let timeout_ms = conn.stats.timeout_ms.load(Ordering::Relaxed);
        if lease.since >= self.now || lease.covers(timeout_ms, arrived, self.now) {
            conn.waits.on_lease_valid();
            return None;
        }
        Some(lease)
    }

    /// Holds the connection's input until the lease is renewed, or the replica closes the connection.
    pub(super) fn await_lease(&mut self, slot: u32, conn: &mut Connection, lease: Lease) {
        conn.waits.await_lease(self.now);
        self.delays.old_lease.get_or_insert(lease);
        self.delays.awaiting_lease.insert(slot as usize);
    }

    /// Answers a ping, and drops a read, because the server's data is too old. Holding the
    /// reads would fill the input, and hide the pings behind them. The client learns of their
    /// loss when the server has caught up, and closes the connection. A write closes it at once: its
    /// client may be releasing a lock, and a load balancer may lead it to another server.
    #[cold]
    pub(super) fn serve_while_stale(
        &mut self,
        conn: &mut Connection,
        header: RequestHeader,
    ) -> Progress {
        if self.has_slow_reader(conn) {
            return Progress::Pending;
        }
        self.count_received(conn);
        if !self.router.is_stale || op_code::is_write(header.op) {
            conn.end();
        } else if header.op == op_code::PING {
            // The client's watches aren't set, so a later zxid would make it skip their events.
            let zxid = conn.session.last_zxid();
            reply::header_only(
                conn.output(self.buffer_pool),
                header.xid,
                zxid,
                ErrorCode::OK,
            );
            self.record_reply(conn, header.op, header.xid, zxid, reply::HEADER_SIZE);
        } else {
            conn.session.on_request_lost();
        }
        Progress::Done
    }

    pub(super) fn count_held(&self, was_held: bool, is_held: bool) {
        let held = &self.shared.clients.held_connections;
        match (was_held, is_held) {
            (false, true) => held.fetch_add(1, Ordering::Relaxed),
            (true, false) => held.fetch_sub(1, Ordering::Relaxed),
            (false, false) | (true, true) => 0,
        };
    }

    pub(super) fn has_slow_reader(&self, conn: &Connection) -> bool {
        let is_slow = conn.has_slow_reader(self.config.memory.unread_replies);
        if is_slow {
            Counters::inc(&self.shared.stats.counters.connection_write_queue);
        }
        is_slow
    }

    /// Whether the connection must wait, because it has too many requests in flight or too many
    /// unread replies.
    pub(super) fn must_wait(&self, conn: &mut Connection) -> bool {
        let counters = &self.shared.stats.counters;
        if self.has_slow_reader(conn) {
            return true;
        }
        let in_flight = conn.in_flight.len();
        if in_flight == 0 {
            return false;
        }
        let outstanding = self.shared.clients.outstanding.load(Ordering::Relaxed);
        let held = self.shared.clients.held_connections.load(Ordering::Relaxed);
        let limit = self.config.max_in_flight_per_connection;
        let limit = if (limit > 0 && in_flight >= limit) || self.is_memory_low {
            &counters.max_in_flight_per_connection
        } else if fair_share::must_wait(
            self.config.global_outstanding_limit,
            outstanding,
            in_flight,
            held,
        ) {
            conn.waits.await_global_limit();
            &counters.global_outstanding_limit
        } else {
            return false;
        };
        Counters::inc(limit);
        true
    }

    /// Whether the request throttle holds back a request. If the request became stale while it
    /// waited, closes the connection, because later requests must not overtake it.
    pub(super) fn is_held_by_throttle(&mut self, slot: u32, conn: &mut Connection) -> bool {
        let throttle = &self.config.request_throttle;
        if throttle.max_requests == 0 {
            return false;
        }
        let counters = &self.shared.stats.counters;
        let throttled_since = conn.waits.throttled_since();
        let waited_ms = throttled_since.map_or(0, |since| self.now.millis_since(since));
        let timeout_ms = conn.stats.timeout_ms.load(Ordering::Relaxed);
        let is_closed = conn.socket.is_at_eof() || conn.socket.has_hung_up();
        let stale = throttle.is_stale(is_closed, waited_ms, timeout_ms);
        if stale && throttle.drop_stale {
            Counters::inc(&counters.stale_requests_dropped);
            conn.waits.leave_throttle();
            conn.kill();
            return true;
        }
        let outstanding = self.shared.clients.outstanding.load(Ordering::Relaxed);
        if !throttle.is_full(outstanding) {
            if stale {
                Counters::inc(&counters.stale_requests);
            }
            return false;
        }
        Counters::inc(&counters.request_throttle_wait_count);
        if conn.waits.await_throttle(self.now) {
            self.wait_queue.push_back((slot as usize, conn.generation));
        }
        true
    }

    /// Returns a function with which another thread can give a connection a turn.
    pub(super) fn waker(&self, slot: u32) -> impl FnOnce() + use<> {
        let io = self.shared.clients.io.get(self.io_index).map(Arc::clone);
        move || {
            io.iter()
                .for_each(|io| io.add_arrivals(|it| it.ready.push(slot as usize)))
        }
    }

    /// Leaves the rest of a large packet of `bytes` in the socket while too many others are being received.
    #[inline]
    pub(super) fn await_input_memory(&mut self, slot: u32, conn: &mut Connection, bytes: usize) {
        if bytes <= limits::READ_STEP_BYTES {
            return;
        }
        let large_packets = &self.shared.clients.large_packets;
        let enter = || large_packets.enter(bytes, self.waker(slot));
        if let Some(deadline) = conn.waits.await_memory(self.now, enter) {
            self.delays
                .connections
                .insert((deadline, slot as usize, conn.generation));
        }
    }

    /// Holds the connection's input if a transaction is partly applied.
    pub(super) fn await_transaction(&mut self, slot: u32, conn: &mut Connection) {
        if self.state.is_mid_transaction() {
            self.await_lease(slot, conn, self.shared.state.lease());
            conn.waits.await_transaction();
            self.delays.awaits_transaction = true;
        }
    }

    /// Answers the pings behind a request that waits for the end of a partly applied transaction,
    /// and removes them from the input. Clients recognise the reply by its xid, and would give up
    /// without it.
    pub(super) fn answer_held_pings(&mut self, slot: u32, conn: &mut Connection) {
        // A read index covers the input up to an offset, so no packet may move before that.
        if !matches!(conn.waits.read_index(), ReadIndexState::Idle) {
            return;
        }
        // One is enough for this turn.
        if let Some(header) = conn.input.remove_ping(self.config.jute_max_buffer) {
            self.count_received(conn);
            self.read(slot, conn, header, &[]);
        }
    }
}
