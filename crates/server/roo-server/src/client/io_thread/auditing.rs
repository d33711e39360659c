//! Follows requests to their outcome, for the audit log. Clients can't avoid a line by leaving
//! before the reply.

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
    /// Requests in flight on connections that have closed, and since when.
    left: HashMap<Key, (Time, VecDeque<Pending>)>,
    /// Requests whose lines are due, with their replies; `None` if the outcome isn't known.
    due: Vec<(Box<AuditedRequest>, Option<Vec<u8>>)>,
}

impl PendingAudits {
    /// Keeps the answer to a request. `reply` is empty if it was refused without one.
    pub(super) fn record_reply(&mut self, audited: Option<Box<AuditedRequest>>, reply: &[u8]) {
        let Some(audited) = audited else {
            return;
        };
        let reply = reply.get(frame::LENGTH_SIZE..).unwrap_or_default();
        if audited.is_write() || AuditedReply::Reply(reply).may_deny_read(audited.op) {
            self.due.push((audited, Some(reply.to_vec())));
        }
    }

    /// The same for a request whose connection has closed.
    pub(super) fn record_late_reply(&mut self, key: Key, reply: &[u8]) {
        if let Some((_, in_flight)) = self.left.get_mut(&key) {
            let audited = in_flight.pop_front().and_then(|pending| pending.audited);
            if in_flight.is_empty() {
                self.left.remove(&key);
            }
            self.record_reply(audited, reply);
        }
    }

    /// Takes over the requests of a connection that closes.
    pub(super) fn leave(&mut self, key: Key, now: Time, in_flight: &mut VecDeque<Pending>) {
        if in_flight.iter().any(|pending| pending.audited.is_some()) {
            self.left.insert(key, (now, std::mem::take(in_flight)));
        }
    }

    /// Gives up requests that won't be answered.
    pub(super) fn lose<'p>(&mut self, in_flight: impl Iterator<Item = &'p mut Pending>) {
        let lost = in_flight.filter_map(|pending| pending.audited.take());
        let lost = lost.filter(|audited| audited.is_write());
        self.due.extend(lost.map(|audited| (audited, None)));
    }

    /// Gives up the requests that have waited for too long after their connection closed.
    fn expire(&mut self, now: Time) {
        let waits = |since: Time| now.millis_since(since) < AUDIT_REPLY_TIMEOUT_MS;
        let overdue = self.left.extract_if(|_, (since, _)| !waits(*since));
        let overdue: Vec<_> = overdue.map(|(_, (_, in_flight))| in_flight).collect();
        for mut in_flight in overdue {
            self.lose(in_flight.iter_mut());
        }
    }
}

impl Sockets {
    /// Passes the lines about answered requests to the audit log.
    pub(super) fn write_audit_lines(&mut self) {
        if !self.auditing.left.is_empty() {
            self.auditing.expire(self.shared.clock.now());
        }
        if self.auditing.due.is_empty() {
            return;
        }
        if let Some(audit) = self.shared.audit() {
            let requests = self.auditing.due.iter().map(|(audited, reply)| {
                let reply = reply
                    .as_deref()
                    .map_or(AuditedReply::Unknown, AuditedReply::Reply);
                (&**audited, reply)
            });
            audit.log_requests(self.config.max_record_bytes(), requests);
        }
        self.auditing.due.clear();
        self.auditing.due.shrink_to(RETAINED_CAPACITY);
    }

    /// Writes lines for all requests that are still in flight when the server stops.
    pub(super) fn end_audit(&mut self) {
        let in_flight = self.connections.iter_mut();
        self.auditing
            .lose(in_flight.flat_map(|(_, conn)| conn.in_flight.iter_mut()));
        let left = std::mem::take(&mut self.auditing.left);
        for (_, mut in_flight) in left.into_values() {
            self.auditing.lose(in_flight.iter_mut());
        }
        self.write_audit_lines();
    }
}

/// How many requests the list has room for when it is empty.
const RETAINED_CAPACITY: usize = 1024;
