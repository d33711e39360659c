//! The audit log: who has changed what, and whose access was refused. Java: `ZKAuditProvider`,
//! `AuditHelper`.
//!
//! Threads only add lines to a queue in memory, before the replies are sent. The [`writer`] thread
//! moves them to the file, so nobody else waits for its disk. [`request`] turns answered requests
//! into lines, and [`mod@line`] formats them.

pub mod line;
pub mod request;
mod rotated_file;
pub mod writer;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use roo_base::clock::Clock;
use roo_base::limits;
use roo_config::audit::{AuditSettings, OnFailure};
use roo_proto::ids::SessionId;
use roo_proto::op_code;

use crate::counters::Counters;
use line::{Lines, Outcome, Record};
use request::{AuditedReply, AuditedRequest, Client};

/// How long audit lines are collected before they are written together.
const AUDIT_BATCH_DELAY: Duration = Duration::from_millis(2);

/// The lines that wait for the writer.
#[derive(Debug)]
struct Queue {
    lines: Lines,
    /// Lines lost since the last one that was written.
    lost: u64,
    /// The writer has taken lines that aren't in the file yet.
    is_writing: bool,
    /// The writer waits to be woken.
    is_writer_waiting: bool,
    is_stopping: bool,
}

/// The part of the audit log that all threads share.
#[derive(Debug)]
pub struct AuditLog {
    settings: AuditSettings,
    /// The user who runs this server.
    user: String,
    clock: Clock,
    queue: Mutex<Queue>,
    arrived: Condvar,
    written: Condvar,
    /// The disk is broken, or too slow for the lines that arrive.
    is_stuck: AtomicBool,
}

impl AuditLog {
    #[must_use]
    pub fn new(settings: AuditSettings, user: String, clock: Clock) -> Self {
        Self {
            queue: Mutex::new(Queue {
                lines: Lines::new(settings.format),
                lost: 0,
                is_writing: false,
                is_writer_waiting: false,
                is_stopping: false,
            }),
            settings,
            user,
            clock,
            arrived: Condvar::new(),
            written: Condvar::new(),
            is_stuck: AtomicBool::new(false),
        }
    }

    /// Queues the records that `write` produces, and returns how many were dropped because the
    /// queue was full. `has_happened` marks records about changes that can no longer be refused;
    /// with `audit.onFailure=refuse`, they may exceed the normal limit.
    fn add(&self, has_happened: bool, write: impl FnOnce(&mut dyn FnMut(&Record<'_>))) -> usize {
        let limit = if has_happened && self.refuses_writes_on_failure() {
            ACCEPTED_QUEUE_FACTOR * self.settings.queue_bytes
        } else {
            self.settings.queue_bytes
        };
        let now = self.clock.wall();
        let mut lost = 0;
        let mut queue = self.queue.lock();
        write(&mut |record| {
            if queue.lines.text.len() < limit {
                queue.lines.add(now, record);
            } else {
                lost += 1;
            }
        });
        queue.lost += lost as u64;
        if queue.lines.text.len() >= self.settings.queue_bytes {
            self.is_stuck.store(true, Ordering::Relaxed);
        }
        let must_wake = std::mem::take(&mut queue.is_writer_waiting);
        drop(queue);
        if must_wake {
            self.arrived.notify_one();
        }
        lost
    }

    /// Adds a line about the server itself.
    pub fn log_server_event(&self, operation: &str, result: Outcome) {
        let record = Record::new(&self.user, operation, result);
        self.add(true, |add| add(&record));
    }

    /// Waits until all lines are in the file, or until the timeout.
    pub fn flush(&self, timeout: Duration) {
        let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.text.is_empty();
        let mut queue = self.queue.lock();
        self.written.wait_while_for(&mut queue, is_busy, timeout);
    }

    /// Adds a line about the server's own login as a Kerberos principal.
    pub fn log_server_login(&self, principal: &str, operation: &str, result: Outcome) {
        let record = Record::new(principal, operation, result);
        self.add(true, |add| add(&record));
    }

    /// Moves all queued lines into `lines`. Waits up to `timeout` for the first line, and then
    /// briefly for more, to write them as one batch. Returns whether the server is stopping.
    fn take(&self, timeout: Duration, lines: &mut Vec<u8>) -> bool {
        let mut queue = self.queue.lock();
        if queue.lines.text.is_empty() && !queue.is_stopping {
            queue.is_writer_waiting = true;
            self.arrived.wait_for(&mut queue, timeout);
            queue.is_writer_waiting = false;
        }
        if !queue.lines.text.is_empty() && !queue.is_stopping {
            self.arrived.wait_for(&mut queue, AUDIT_BATCH_DELAY);
        }
        let lost = std::mem::take(&mut queue.lost);
        if lost > 0 {
            let record = Record {
                count: Some(lost),
                ..Record::new(&self.user, LINES_LOST, Outcome::Failure)
            };
            let now = self.clock.wall();
            queue.lines.add(now, &record);
        }
        std::mem::swap(&mut queue.lines.text, lines);
        queue.is_writing = !lines.is_empty();
        queue.is_stopping
    }

    /// Waits before the next attempt to write. Returns whether the server is stopping.
    fn wait_before_retry(&self, time: Duration) -> bool {
        let mut queue = self.queue.lock();
        if !queue.is_stopping {
            self.arrived.wait_for(&mut queue, time);
        }
        queue.is_stopping
    }

    /// Records whether the writer could write.
    fn record_write_result(&self, is_writable: bool) {
        let mut queue = self.queue.lock();
        queue.is_writing &= !is_writable;
        self.written.notify_all();
        let is_full = queue.lines.text.len() >= self.settings.queue_bytes;
        self.is_stuck
            .store(!is_writable || is_full, Ordering::Relaxed);
    }

    fn refuses_writes_on_failure(&self) -> bool {
        self.settings.on_failure == OnFailure::Refuse
    }

    fn stop(&self) {
        self.queue.lock().is_stopping = true;
        self.arrived.notify_one();
    }
}

/// The factor by which the queue may exceed its limit, to hold the lines of requests that were
/// accepted before it became full.
const ACCEPTED_QUEUE_FACTOR: usize = 4;

const LINES_LOST: &str = "auditLinesLost";

/// The audit log, for the threads that serve clients. `Shared::audit` returns it.
#[derive(Clone, Copy, Debug)]
pub struct Audit<'a> {
    pub log: &'a AuditLog,
    pub counters: &'a Counters,
}

impl Audit<'_> {
    fn add(&self, has_happened: bool, write: impl FnOnce(&mut dyn FnMut(&Record<'_>))) {
        let lost = self.log.add(has_happened, write);
        Counters::add(&self.counters.audit_queue, lost);
    }

    /// Whether the outcome of this operation may need a line.
    #[must_use]
    pub const fn is_audited(&self, op: i32) -> bool {
        if op_code::is_write(op) {
            op != op_code::CLOSE_SESSION
        } else {
            self.log.settings.denied && op_code::reads_tree(op) && op != op_code::SYNC
        }
    }

    /// Whether this operation must be refused, because its line couldn't be written.
    #[must_use]
    pub fn must_refuse(&self, op: i32) -> bool {
        self.log.refuses_writes_on_failure()
            && self.log.is_stuck.load(Ordering::Relaxed)
            && op_code::is_write(op)
            && op != op_code::CLOSE_SESSION
    }

    /// Adds the lines about requests. Call this before their replies are sent.
    pub fn log_requests<'r>(
        &self,
        max_field_bytes: usize,
        requests: impl Iterator<Item = (&'r AuditedRequest, AuditedReply<'r>)>,
    ) {
        self.add(true, |add| {
            for (audited, reply) in requests {
                audited.describe(reply, max_field_bytes, add);
            }
        });
    }

    /// Adds a line about a refused access that isn't a write: a failed authentication or handshake.
    /// `operation` is a word such as `authenticate`, and `reason` is for the operator. Does nothing
    /// unless `audit.denied` is set.
    pub fn log_denied(&self, client: &Client<'_>, operation: &str, reason: &str) {
        if !self.log.settings.denied {
            return;
        }
        let (user, ip) = (client.users(), client.ip());
        let record = Record {
            session: Some(client.session).filter(|session| *session != SessionId(0)),
            ip: Some(&ip),
            reason: Some(reason),
            ..Record::new(&user, operation, Outcome::Failure)
        };
        self.add(false, |add| add(&record));
    }

    /// Adds a line about an admin command. Refused commands are only logged if `audit.denied` is
    /// set.
    pub fn log_admin_command(&self, client: &Client<'_>, command: &str, result: Outcome) {
        let is_refused = result == Outcome::Failure;
        if is_refused && !self.log.settings.denied {
            return;
        }
        let (user, ip) = (client.users(), client.ip());
        let record = Record {
            session: Some(client.session).filter(|session| *session != SessionId(0)),
            ip: Some(&ip),
            reason: Some(line::truncate(command, limits::REASON_BYTES)),
            ..Record::new(&user, "administer", result)
        };
        self.add(!is_refused, |add| add(&record));
    }

    /// Adds the line about an ephemeral node that was deleted with its session.
    pub fn log_ephemeral_deleted(&self, session: SessionId, path: &str) {
        let record = Record {
            session: Some(session),
            znode: Some(path),
            ..Record::new(&self.log.user, EPHEMERAL_DELETED, Outcome::Success)
        };
        self.add(true, |add| add(&record));
    }
}

const EPHEMERAL_DELETED: &str = "ephemeralZNodeDeletionOnSessionCloseOrExpire";

#[cfg(test)]
mod tests;
