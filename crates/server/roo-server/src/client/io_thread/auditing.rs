//! Tracks audited requests until their outcome is known, so that a client can't avoid an audit line
//! by disconnecting before the reply.

use std::collections::{HashMap, VecDeque};

use roo_proto::frame;
use roo_proto::ids::Time;
use roo_telemetry::audit::request::{AuditedReply, AuditedRequest};

use super::Sockets;
use crate::client::connection::Pending;

/// How long the audit log waits for the outcome of a write whose client has disconnected, in ms.
const AUDIT_REPLY_TIMEOUT_MS: u64 = 30_000;

/// The slot and the generation of a connection.
type Key = (u32, u32);

/// The requests of a thread that need audit lines. Without an audit log, it's always empty.
#[derive(Debug, Default)]
pub(super) struct PendingAudits {
    /// For each closed connection: when it closed, and its requests that are still in flight.
    disconnected: HashMap<Key, (Time, VecDeque<Pending>)>,
    /// Requests that are ready to be logged, with their replies; `None` if the outcome is unknown.
    ready_to_log: Vec<(Box<AuditedRequest>, Option<Vec<u8>>)>,
}

impl PendingAudits {
    /// Queues a request and its reply for the audit log, if it's a write or may be a denied read.
    /// `reply` is empty if the request was refused without a reply.
    pub(super) fn record_reply(&mut self, audited: Option<Box<AuditedRequest>>, reply: &[u8]) {
        let Some(audited) = audited else {
            return;
        };
        let reply = reply.get(frame::LENGTH_SIZE..).unwrap_or_default();
        if audited.is_write() || AuditedReply::Reply(reply).may_deny_read(audited.op) {
            self.ready_to_log.push((audited, Some(reply.to_vec())));
        }
    }

    /// Records the reply to the oldest request of a connection that has already closed.
    pub(super) fn record_late_reply(&mut self, key: Key, reply: &[u8]) {
        if let Some((_, in_flight)) = self.disconnected.get_mut(&key) {
            let audited = in_flight.pop_front().and_then(|pending| pending.audited);
            if in_flight.is_empty() {
                self.disconnected.remove(&key);
            }
            self.record_reply(audited, reply);
        }
    }

    /// Takes over the requests of a connection that closes.
    pub(super) fn on_disconnect(&mut self, key: Key, now: Time, in_flight: &mut VecDeque<Pending>) {
        if in_flight.iter().any(|pending| pending.audited.is_some()) {
            self.disconnected
                .insert(key, (now, std::mem::take(in_flight)));
        }
    }

    /// Stops waiting for replies to the requests in `in_flight`. Writes are logged with an unknown
    /// outcome.
    pub(super) fn abandon<'p>(&mut self, in_flight: impl Iterator<Item = &'p mut Pending>) {
        let lost = in_flight.filter_map(|pending| pending.audited.take());
        let lost = lost.filter(|audited| audited.is_write());
        self.ready_to_log
            .extend(lost.map(|audited| (audited, None)));
    }

    /// Abandons the requests whose connection closed more than `AUDIT_REPLY_TIMEOUT_MS` ago.
    fn expire(&mut self, now: Time) {
        let is_within_timeout = |since: Time| now.millis_since(since) < AUDIT_REPLY_TIMEOUT_MS;
        let overdue = self
            .disconnected
            .extract_if(|_, (since, _)| !is_within_timeout(*since));
        let overdue: Vec<_> = overdue.map(|(_, (_, in_flight))| in_flight).collect();
        for mut in_flight in overdue {
            self.abandon(in_flight.iter_mut());
        }
    }
}

impl Sockets {
    /// Passes the lines about answered requests to the audit log.
    pub(super) fn write_audit_lines(&mut self) {
        if !self.auditing.disconnected.is_empty() {
            self.auditing.expire(self.shared.clock.now());
        }
        if self.auditing.ready_to_log.is_empty() {
            return;
        }
        if let Some(audit) = self.shared.audit() {
            let requests = self.auditing.ready_to_log.iter().map(|(audited, reply)| {
                let reply = reply
                    .as_deref()
                    .map_or(AuditedReply::Unknown, AuditedReply::Reply);
                (&**audited, reply)
            });
            audit.log_requests(self.config.max_record_bytes(), requests);
        }
        self.auditing.ready_to_log.clear();
        self.auditing.ready_to_log.shrink_to(RETAINED_CAPACITY);
    }

    /// Writes lines for all requests that are still in flight when the server stops.
    pub(super) fn end_audit(&mut self) {
        let in_flight = self.connections.iter_mut();
        self.auditing
            .abandon(in_flight.flat_map(|(_, conn)| conn.in_flight.iter_mut()));
        let disconnected = std::mem::take(&mut self.auditing.disconnected);
        for (_, mut in_flight) in disconnected.into_values() {
            self.auditing.abandon(in_flight.iter_mut());
        }
        self.write_audit_lines();
    }
}

/// The capacity that `ready_to_log` keeps after it has been emptied.
const RETAINED_CAPACITY: usize = 1024;
