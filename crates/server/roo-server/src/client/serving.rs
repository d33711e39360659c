//! Handles the packets of client connections on an I/O thread. Reads are answered directly;
//! handshakes and requests that must be ordered go to the replica thread.
//!
//! Each connection is served in a *turn*: a *light* one for cheap requests, or a *full* one with a
//! larger work budget (see `scheduler`). Reads that take several turns are in `long_reads`, and
//! authentication is in `login`.
//! A read may have to wait for a *read index*: the zxid that a linearizable read must see, which
//! the leader confirms. A *tenant* is a subtree or client identity with its own limits.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use roo_proto::connect::ConnectRequest;
use roo_proto::error_code::ErrorCode;
use roo_proto::four_letter_word::FourLetterWord;
use roo_proto::frame::{self, FrameStatus};
use roo_proto::ids::Zxid;
use roo_proto::request::{self, BadRequest, Request, RequestHeader};
use roo_proto::{op_code, reply};
use roo_replica::event::{Connect, Event, OrderedRequest};
use roo_replica::replica::read_path::put_bad_request;
use roo_replica::routing::Route;
use roo_state::read::{self, Reader};
use roo_state::watch::WatcherId;
use roo_telemetry::audit::request::AuditedReply;
use roo_telemetry::capture::Captured;
use roo_telemetry::counters::Counters;
use roo_telemetry::stats::durations;

use crate::access;
use crate::client::admin_call::WordRequest;
use crate::client::administration::is_token_login;
use crate::client::admission::Admission;
use crate::client::connection::{Connection, Pending, Phase};
use crate::client::context::ServeContext;
use crate::client::dialect::{Dialect, Selection};
use crate::client::keeper::Translation;
use crate::client::limit_warnings::{report_read, report_session, report_word};
use crate::client::long_reads::ReadProgress;
use crate::client::transport::{self, Transport};
use crate::client::work_budget;
use crate::shared::inbox::Input;
use crate::shared::io_handle::{ConnectionKey, NO_SESSION};

/// Work of a light turn, in units of about 10 ns: a few dozen small requests.
const LIGHT_WORK: usize = 2_000;

/// How far the I/O thread got with a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// The packet stays in the connection's input for a later turn.
    Pending,
    /// The packet was answered, rejected or passed on.
    Done,
}

impl ServeContext<'_> {
    pub(super) fn key(&self, slot: u32, conn: &Connection) -> ConnectionKey {
        ConnectionKey {
            io: self.io_index,
            slot,
            generation: conn.generation,
        }
    }

    /// Serves as many complete packets as possible now, and returns their length in bytes.
    pub(crate) fn serve(&mut self, slot: u32, conn: &mut Connection, bytes: &[u8]) -> usize {
        conn.waits.resume();
        let was_held = conn.waits.leave_global_limit();
        let (waited_ms, replies) = (conn.waited_ms(self.now), self.tally.replies.count);
        let (mut at, mut old_lease) = (0, None);
        let was_admitted = conn.waits.tickets.is_write_admitted() == Some(true);
        if conn.phase() == Phase::Serving && !bytes.is_empty() {
            old_lease = self.check_lease(conn);
            self.note_input(slot, conn);
        }
        let max_work = self.work + self.full_turn.unwrap_or(0).max(LIGHT_WORK);
        while let Some(rest) = bytes.get(at..) {
            if self.work > max_work && !rest.is_empty() {
                conn.waits.pause();
                conn.budget.is_exhausted = true;
                break;
            }
            if !matches!(conn.phase(), Phase::AwaitHandshake | Phase::Serving) {
                conn.waits.pause();
                break;
            }
            if conn.phase() == Phase::AwaitHandshake
                && !conn.socket.stream().is_local()
                && let Some(first) = rest.first_chunk::<4>()
                && let Some(word) = FourLetterWord::recognise(*first)
            {
                if word.needs_more(rest.len(), self.config.allows_word("stmk")) {
                    break;
                }
                self.reply_to_word(slot, conn, word, rest);
                return bytes.len();
            }
            let packet = match frame::front(rest, self.max_packet_bytes(conn)) {
                FrameStatus::Packet(packet) => packet,
                FrameStatus::Incomplete { needed } => {
                    self.await_input_memory(slot, conn, needed);
                    break;
                }
                FrameStatus::BadLength(length) => {
                    self.refuse_length(conn, length, rest);
                    break;
                }
            };
            if conn.phase() == Phase::AwaitHandshake {
                let Some(length) = self.handle_first_packet(slot, conn, packet, rest) else {
                    break;
                };
                at += length;
                continue;
            }
            if let Some(lease) = old_lease {
                self.await_lease(slot, conn, lease);
                break;
            }
            let end = at + frame::LENGTH_SIZE + packet.len();
            if self.handle_packet(slot, conn, packet, end) == Progress::Pending {
                conn.waits.pause();
                break;
            }
            self.capture(slot, conn, packet);
            at = end;
            conn.waits.tickets.release();
        }
        if was_admitted && at == 0 {
            // Something else holds the write back, so it must not keep others waiting.
            conn.waits.tickets.release_write();
        }
        self.count_held(was_held, conn.waits.is_held_by_global_limit());
        conn.waits.on_served(at);
        self.record_wait_latency(waited_ms, replies);
        at
    }

    /// Passes a served request to the recorder, if there is one.
    #[inline]
    fn capture(&self, slot: u32, conn: &Connection, packet: &[u8]) {
        if self.shared.capture.is_on()
            && let Some((header, body)) = RequestHeader::split(packet)
        {
            std::hint::cold_path();
            self.shared.capture.add(Captured {
                time: self.shared.clock.wall_at(self.now),
                zxid: self.state.last_zxid(),
                session: conn.session.id(),
                connection: self.key(slot, conn).conn().0,
                ids: Arc::clone(conn.identity.ids()),
                header,
                body: body.to_vec(),
            });
        }
    }

    /// Records that the client of a session has sent something.
    #[inline]
    fn note_input(&mut self, slot: u32, conn: &mut Connection) {
        self.io.touch(slot, self.now);
        if let Some(session) = conn.session.on_input() {
            self.events
                .push(Input::Event(Event::PasswordReceived { session }));
        }
    }

    // Compat: C-350 in differences.md: Apache ZooKeeper accepts a handshake as long as any request.
    fn max_packet_bytes(&self, conn: &Connection) -> usize {
        /// The size limit for a handshake. A real one has 45 bytes. Connections that never finish a
        /// long one must not take the memory of clients with a session.
        const MAX_HANDSHAKE_BYTES: usize = 4096;
        if conn.phase() == Phase::AwaitHandshake {
            MAX_HANDSHAKE_BYTES.min(self.config.jute_max_buffer)
        } else {
            self.config.jute_max_buffer
        }
    }

    fn refuse_length(&self, conn: &mut Connection, length: i32, bytes: &[u8]) {
        Counters::inc(&self.shared.stats.counters.jute_max_buffer);
        if conn.phase() == Phase::Serving {
            // Warn the operator: the client only sees a lost connection, and will probably retry.
            let limit = self.config.jute_max_buffer;
            tracing::warn!(
                peer = %conn.peer,
                session = %conn.session,
                "closed a client: its request has {length} bytes, and jute.maxbuffer allows {limit}"
            );
        } else if transport::is_tls(bytes) {
            // The advice only applies if the server has TLS configured.
            if let Some(tls) = &self.shared.clients.tls {
                let why = "this port doesn't use TLS; let the client connect to secureClientPort, \
                           or set client.portUnification=true";
                tls.log_refusal(conn.peer, why, self.now);
            }
        } else {
            tracing::debug!(peer = %conn.peer, length, "packet length out of range");
        }
        conn.end();
    }

    /// Records `waited_ms` as the latency of the replies made since the round's reply count was
    /// `before`.
    fn record_wait_latency(&mut self, waited_ms: u64, before: u64) {
        let replies = self.tally.replies.count - before;
        if waited_ms > 0 && replies > 0 {
            self.tally.waited += replies;
            let stats = &self.shared.stats;
            stats.latency.add_many(waited_ms, replies);
            stats.read_latency.add_many(waited_ms, replies);
        }
    }

    fn reply_to_word(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        word: FourLetterWord,
        bytes: &[u8],
    ) {
        let argument = bytes
            .get(4..12)
            .and_then(|b| b.try_into().ok())
            .map(i64::from_be_bytes);
        let request = WordRequest {
            key: self.key(slot, conn),
            word,
            argument,
        };
        conn.await_answer();
        // Counted here and not at the end of the round, because the answer may show or reset these
        // counters.
        conn.stats.received.fetch_add(1, Ordering::Relaxed);
        Counters::inc(&self.shared.stats.counters.packets_received);
        conn.stats.reading.store(false, Ordering::Relaxed);
        // If words arrive faster than they can be answered, close the connection.
        if self.words.try_send(request).is_err() {
            report_word(self.shared, conn, self.now);
            conn.end();
        }
    }

    /// Handles a connection's first packet, which is at the start of `bytes`. Returns the number of
    /// bytes consumed; `None` if more are needed.
    fn handle_first_packet(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        packet: &[u8],
        bytes: &[u8],
    ) -> Option<usize> {
        let length = frame::LENGTH_SIZE + packet.len();
        // Compat: C-228 in differences.md: protocol versions 10 to 12 select ClickHouse's wire
        // format; Apache ignores them.
        let selection = Selection::of(packet).filter(|_| self.config.keeper_extensions);
        let Some(selection) = selection else {
            self.handshake(slot, conn, packet);
            return Some(length);
        };
        let length = length + selection.flag_bytes();
        let fields = bytes.get(frame::LENGTH_SIZE..length)?;
        let (version, fields) = fields.split_at_checked(4)?;
        let fields = fields.get(selection.flag_bytes()..)?;
        let dialect = Dialect::new(selection, self.config.jute_max_buffer);
        conn.use_dialect(dialect);
        self.handshake(slot, conn, &[version, fields].concat());
        if bytes.len() > length {
            // ClickHouse sends nothing more before the response, so further bytes are an error.
            conn.end();
        }
        Some(length)
    }

    fn handshake(&mut self, slot: u32, conn: &mut Connection, packet: &[u8]) {
        let Ok(connect) = ConnectRequest::decode(packet) else {
            tracing::debug!(peer = %conn.peer, "the first packet isn't a connect request");
            conn.end();
            return;
        };
        Counters::inc(&self.shared.stats.counters.connection_request_count);
        self.count_received(conn);
        let is_reconnect = connect.session != NO_SESSION;
        if is_reconnect {
            Counters::inc(&self.shared.stats.counters.connection_revalidate_count);
            self.io.watches.set_notified_upto(WatcherId(slot), None);
        }
        if !self.admit_handshake(is_reconnect) {
            Counters::inc(&self.shared.stats.counters.connection_throttle_tokens);
            Counters::inc(&self.shared.stats.counters.connection_rejected);
            conn.end();
            return;
        }
        if !self.admit_session(conn, is_reconnect) {
            return conn.end();
        }
        let timeout_ms = connect
            .timeout_ms
            .max(self.config.min_session_timeout_ms)
            .min(self.config.max_session_timeout_ms);
        conn.session.on_requested(&connect, timeout_ms);
        conn.await_answer();
        // With TLS, the client's certificate has proved who it is.
        if !matches!(conn.socket.transport(), Transport::Plain)
            && let Some(client) = self.io.clients.get_mut(slot as usize)
        {
            client.set_ids(Arc::clone(conn.identity.ids()));
        }
        self.record_in_flight(conn, op_code::CREATE_SESSION, 0, 0, 0);
        // A copy of a running member never gets newer data, so it doesn't offer read-only mode.
        let is_copy = || self.shared.ensemble.peers.lock().is_own_id_in_use(self.now);
        let connect = Connect {
            last_zxid_seen: connect.last_zxid_seen,
            timeout_ms: connect.timeout_ms,
            session: connect.session,
            password: connect.password.map(Box::from),
            read_only: connect.read_only.map(|accepts| accepts && !is_copy()),
        };
        let conn = self.key(slot, conn).conn();
        self.events
            .push(Input::Event(Event::Connecting { conn, connect }));
    }

    /// Refuses a new session to an address that has abandoned too many.
    fn admit_session(&self, conn: &Connection, is_reconnect: bool) -> bool {
        let mut abandoned = self.shared.clients.abandoned_sessions.lock();
        abandoned.prune(self.now, |id| self.state.sessions().contains_key(&id));
        let is_admitted = is_reconnect || abandoned.admits(conn.peer.ip());
        if !is_admitted {
            report_session(self.shared, conn, self.now);
        }
        is_admitted
    }

    fn admit_handshake(&self, is_reconnect: bool) -> bool {
        let mut throttle = self.shared.clients.throttle.lock();
        self.shared
            .stats
            .connection_token_deficit
            .add(throttle.deficit());
        throttle.admit(self.now, is_reconnect)
    }

    /// Records a request that has been passed to the replica.
    pub(super) fn record_in_flight(
        &self,
        conn: &mut Connection,
        op: i32,
        xid: i32,
        bytes: usize,
        large_bytes: usize,
    ) {
        conn.budget.bytes_in_flight += bytes;
        if let Some(traces) = &self.shared.traces {
            traces.begin(conn.session.id(), xid, op);
        }
        let arrived = conn.waits.throttled_since().unwrap_or(self.now);
        let stalled_us = self.now.millis_since(arrived) * 1000;
        conn.in_flight.push_back(Pending {
            op,
            xid,
            arrived,
            arrived_us: self.now_us.saturating_sub(stalled_us),
            large_bytes,
            bytes,
            audited: None,
            namespaces: None,
        });
        conn.stats.outstanding.fetch_add(1, Ordering::Relaxed);
        self.shared.clients.add_outstanding(large_bytes);
    }

    /// Ends the connection and returns false if its certificate was revoked since the TLS handshake.
    #[cold]
    fn check_certificate(&self, conn: &mut Connection) -> bool {
        let trust = self.config.pki.trust.as_deref();
        let login = conn.identity.certificate_login().map(Arc::as_ref);
        if crate::shared::credentials::is_refused(self.shared, trust, login, self.state) {
            conn.end();
            return false;
        }
        conn.identity.confirm_certificate();
        true
    }

    /// Serves one packet of a session. `end` is the packet's end in the input.
    fn handle_packet(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        packet: &[u8],
        end: usize,
    ) -> Progress {
        let Some((mut header, body)) = RequestHeader::split(packet) else {
            conn.end();
            return Progress::Done;
        };
        if conn.identity.needs_certificate_check() && !self.check_certificate(conn) {
            return Progress::Done;
        }
        if matches!(header.op, op_code::AUTH | op_code::SASL) {
            return self.handle_login_packet(slot, conn, header, body);
        }
        let (ids, has_token) = (conn.identity.ids(), conn.identity.has_token());
        if !access::is_request_allowed(self.config, ids, header.op, has_token)
            && !is_token_login(header.op, body)
        {
            self.reject_unauthenticated(conn, header);
            return Progress::Done;
        }
        if self.router.is_stale || conn.session.has_lost_requests() {
            return self.serve_while_stale(conn, header);
        }
        self.end_restoration(slot, header);
        if conn.awaits_administration() || self.state.is_mid_transaction() {
            if header.op != op_code::PING {
                self.await_transaction(slot, conn);
                return Progress::Pending;
            }
            // Answer pings at once: the wait may be longer than the client's read timeout.
            self.count_received(conn);
            return self.read(slot, conn, header, body);
        }
        if self.must_wait(conn) {
            return Progress::Pending;
        }
        if conn.extensions.may_affect(header.op) {
            match self.translate(conn, header) {
                Translation::Request(op) => header.op = op,
                Translation::Answered => return Progress::Done,
                Translation::Later => return Progress::Pending,
            }
        }
        let (in_flight, read_index) = (conn.in_flight.len(), conn.waits.read_index());
        let route = self.router.route(header.op, in_flight, read_index, end);
        if self.awaits_route(route, slot, conn, header.op, body) {
            return Progress::Pending;
        }
        if let Some(tenants) = self.tenants {
            match self.apply_tenant_limits(tenants, slot, conn, header, body) {
                Admission::Admitted => {}
                Admission::Delayed => {
                    conn.waits.tickets.release_write();
                    return Progress::Pending;
                }
                Admission::Rejected => return Progress::Done,
            }
        }
        if !conn.budget.has_partial_request() {
            self.count_received(conn);
        }
        match header.op {
            op_code::ADMIN if self.config.admin_requests => {
                self.queue_admin_request(slot, conn, header, body);
            }
            _ if route == Route::Serve => {
                return self.read_and_sample(slot, conn, header, body);
            }
            _ => self.submit_to_replica(slot, conn, header, body),
        }
        Progress::Done
    }

    /// Whether a request must wait before it can take its route.
    #[inline]
    fn awaits_route(
        &mut self,
        route: Route,
        slot: u32,
        conn: &mut Connection,
        op: i32,
        body: &[u8],
    ) -> bool {
        let is_heavy = || work_budget::is_heavy(self.state, op, body);
        let is_first = conn.in_flight.is_empty();
        match route {
            Route::Serve if self.full_turn.is_none() && is_heavy() => {
                conn.budget.is_exhausted = true;
                true
            }
            Route::Serve => false,
            Route::AwaitReadIndex => {
                self.await_read_index(slot, conn);
                true
            }
            // A heavy read would delay the replica thread, so it waits until it can be served here.
            Route::Replica if !is_first && is_heavy() => true,
            Route::Replica => {
                // The throttle only holds back writes, and requests that follow others.
                let is_exempt = is_first && op == op_code::SYNC;
                (!is_exempt && self.is_held_by_throttle(slot, conn))
                    || self.awaits_large_writes(slot, conn, op, body)
            }
        }
    }

    /// Serves an `auth` or SASL packet, which never waits for earlier requests.
    fn handle_login_packet(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) -> Progress {
        let held_until = conn.waits.login_held_until();
        if held_until.is_some_and(|until| self.now < until) {
            return Progress::Pending;
        }
        let held = conn.waits.take_held_login();
        if held.is_none() {
            if self.has_slow_reader(conn) {
                return Progress::Pending;
            }
            if !conn.budget.has_partial_request() {
                self.count_received(conn);
            }
        }
        if header.op == op_code::AUTH {
            self.auth(slot, conn, header, body, held);
        } else {
            self.sasl(slot, conn, header, body, held);
        }
        if conn.waits.login_held_until().is_some() {
            Progress::Pending
        } else {
            Progress::Done
        }
    }

    /// Refuses a request of a client that hasn't authenticated, and closes its connection.
    fn reject_unauthenticated(&mut self, conn: &mut Connection, header: RequestHeader) {
        let code = ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH;
        self.audit_denied(conn, "the client must authenticate first");
        reply::header_only(conn.output(self.buffer_pool), header.xid, Zxid::ZERO, code);
        self.count_received(conn);
        conn.end();
    }

    fn await_read_index(&mut self, slot: u32, conn: &mut Connection) {
        if conn.waits.await_read_index(self.now) {
            self.read_indexes.add_waiter(self.key(slot, conn).conn());
        }
    }

    pub(super) fn count_received(&mut self, conn: &Connection) {
        conn.stats.received.fetch_add(1, Ordering::Relaxed);
        self.tally.received += 1;
    }

    /// Serves a read on a connection without requests in flight.
    pub(super) fn read(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) -> Progress {
        let RequestHeader { xid, op } = header;
        if op == op_code::FEED {
            self.serve_feed(conn, header, body);
            return Progress::Done;
        }
        match self.continue_set_watches(slot, conn, header) {
            ReadProgress::NotApplicable => {}
            ReadProgress::Pending => return Progress::Pending,
            ReadProgress::Done => return Progress::Done,
        }
        let decoded = request::decode(op, body, self.config.max_record_bytes());
        if let Ok(request) = &decoded {
            match self.long_read(slot, conn, header, request) {
                ReadProgress::NotApplicable => {}
                ReadProgress::Pending => return Progress::Pending,
                ReadProgress::Done => return Progress::Done,
            }
        }
        let out = conn.output.writable(self.buffer_pool);
        let before = out.len();
        let mut zxid = self.state.last_zxid();
        match decoded {
            Ok(request) => {
                let reader = Reader {
                    session: conn.session.id(),
                    ids: conn.identity.ids(),
                    watcher: WatcherId(slot),
                };
                let may_be_long = op == op_code::MULTI_READ || op_code::is_keeper_extension(op);
                let began = may_be_long.then(|| self.shared.clock.now());
                let watches = &mut self.io.watches;
                let code = read::serve(self.state, watches, reader, xid, &request, out);
                if let Some(began) = began {
                    self.pause_after_long_read(began);
                }
                match (code, &request) {
                    (ErrorCode::OK, _) => self.count_last_reply(conn, &request, before),
                    (ErrorCode::NO_NODE, Request::GetData { path, .. }) => {
                        self.reply_with_virtual_node(conn, xid, path, before);
                    }
                    // The reply has reached its limit before it was discarded.
                    _ if report_read(self.shared, conn, &request, code, self.now) => {
                        self.work += work_budget::REFUSED_READ_WORK
                    }
                    _ => {}
                }
                let has_results = matches!(op, op_code::MULTI_READ | op_code::KEEPER_MULTI_READ);
                if code == ErrorCode::NO_AUTH || has_results {
                    self.audit_read(conn, op, body, before);
                }
            }
            Err(bad) => {
                if bad == BadRequest::Unknown {
                    zxid = Zxid(-1);
                }
                if let Some(code) = bad.code() {
                    put_bad_request(out, xid, zxid, bad, code);
                }
                if matches!(bad, BadRequest::Unknown | BadRequest::Fatal) {
                    conn.end();
                }
            }
        }
        let size = (conn.output.end().saturating_sub(before)).saturating_sub(frame::LENGTH_SIZE);
        self.work += work_budget::work_of(body.len(), size, conn.identity.ids().len());
        self.record_reply(conn, op, xid, zxid, size);
        Progress::Done
    }

    /// Writes the audit lines about a read that was refused, or that is a multiRead. Its reply begins
    /// at `at` in the output.
    fn audit_read(&self, conn: &Connection, op: i32, body: &[u8], at: usize) {
        if let Some(audit) = self.shared.audit()
            && audit.is_audited(op)
        {
            let audited = conn.audited_request(op, Bytes::copy_from_slice(body));
            let reply = conn.output.written_since(at + frame::LENGTH_SIZE);
            let answer = AuditedReply::Reply(reply);
            let max_field_bytes = self.config.max_record_bytes();
            audit.log_requests(max_field_bytes, [(&audited, answer)].into_iter());
        }
    }

    #[inline(always)] // Short, and runs for every read.
    pub(super) fn record_reply(
        &mut self,
        conn: &mut Connection,
        op: i32,
        xid: i32,
        zxid: Zxid,
        size: usize,
    ) {
        let latency_ms = conn.waited_ms(self.now);
        conn.record_reply(op, xid, zxid, self.now, latency_ms);
        self.tally.replies.add(size as u64);
        self.work += size / work_budget::SENT_BYTES_PER_UNIT;
        if let Some(tenants) = self.tenants {
            self.charge_reply(tenants, size);
        }
        let operation = durations::index_of(op);
        if latency_ms > 0 {
            let durations = &self.shared.stats.request_durations;
            durations.add(operation, latency_ms * 1000, 1);
        } else if let Some(reads) = self.tally.reads.get_mut(operation) {
            *reads += 1;
        }
    }

    /// Passes a request to the replica, which orders it: a write, or a request that follows one.
    fn submit_to_replica(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        body: &[u8],
    ) {
        let RequestHeader { xid, op } = header;
        let audit = self.shared.audit();
        // Reject the write if its audit line couldn't be written.
        if audit.is_some_and(|audit| audit.must_refuse(op)) {
            Counters::inc(&self.shared.stats.counters.audit_writes_refused);
            self.refuse(slot, conn, header, ErrorCode::SYSTEM_ERROR);
            return;
        }
        let threshold = self.config.large_request_threshold;
        let large = if threshold > 0 && body.len() > threshold {
            body.len()
        } else {
            0
        };
        let sum = self
            .shared
            .clients
            .large_bytes
            .load(Ordering::Relaxed)
            .saturating_add(large);
        if large > 0 && sum > self.config.large_request_max_bytes {
            Counters::inc(&self.shared.stats.counters.large_requests_rejected);
            tracing::warn!(peer = %conn.peer, "closed a client: large requests in progress exceed largeRequestMaxBytes");
            conn.end();
            return;
        }
        self.record_in_flight(conn, op, xid, body.len(), large);
        self.remember_namespaces(conn, op, body);
        self.sample(conn, op, body, 0);
        self.work += work_budget::work_of(body.len(), 0, 0);
        let arrived = conn.waits.leave_throttle().unwrap_or(self.now);
        let stalled_ms = self.now.millis_since(arrived);
        self.stall_times.add(stalled_ms);
        self.tally.writes += u64::from(op_code::is_write(op));
        let body = match conn.waits.tickets.take_write() {
            Some(ticket) => ticket.attach(body),
            None => self.chunk_pool.copy(body),
        };
        if audit.is_some_and(|audit| audit.is_audited(op)) {
            conn.audit(op, &body);
        }
        self.events
            .push(Input::Event(Event::Requested(OrderedRequest {
                conn: self.key(slot, conn).conn(),
                session: conn.session.id(),
                xid,
                op,
                body,
                ids: Arc::clone(conn.identity.ids()),
                arrived,
            })));
        if op == op_code::CLOSE_SESSION {
            conn.await_answer();
            conn.session.on_closed();
        }
    }

    /// Refuses a request. The reply follows those to earlier requests.
    pub(super) fn refuse(
        &mut self,
        slot: u32,
        conn: &mut Connection,
        header: RequestHeader,
        code: ErrorCode,
    ) {
        let RequestHeader { xid, op } = header;
        self.record_in_flight(conn, op, xid, 0, 0);
        let conn = self.key(slot, conn).conn();
        self.events
            .push(Input::Event(Event::Refused { conn, xid, code }));
    }

    /// Writes an audit line about a failed authentication.
    pub(super) fn audit_denied(&self, conn: &Connection, reason: &str) {
        if let Some(audit) = self.shared.audit() {
            audit.log_denied(&conn.client(), "authenticate", reason);
        }
    }
}
