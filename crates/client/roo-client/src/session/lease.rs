//! The session's *lease*: the time until which the session surely lives, so that no other client
//! can have its locks. This module also decides when to ping, because the lease builds on pings.
//!
//! A reply to a read or a ping proves nothing, since a server that is cut off from the others
//! keeps answering. So the lease is only extended by a *renewal*, a write that changes nothing.
//! Its reply proves two things:
//!
//! 1. The leader still had a quorum after the renewal was sent. Every later leader begins after
//!    that, and gives each session its full timeout.
//! 2. The leader has received everything that our server sent it before the renewal.
//!
//! Apache ZooKeeper's leader doesn't count a forwarded write as activity of the session. It only
//! counts the handshake, and the list of active sessions that each server sends every half tick.
//! A session's timeout is at least two ticks, so a ping is on such a list a quarter of the timeout
//! after it was answered. The lease therefore runs from the last ping that is so old, or from the
//! handshake:
//!
//! ```text
//! ping     answer                    renewal    reply
//!  |---------|---- at least 1/4 -------|----------|
//!  |------------------------ 19/20 of the timeout -----------------------| the lease ends
//! ```
//!
//! With a ping and a renewal every eighth of the timeout, more than half of the timeout is left
//! when a renewal is sent. If the reply doesn't come, the session uses that time to move to
//! another server.
//!
//! Each handshake sets the timeout anew, and a server may grant less than an earlier one. Which of
//! the grants a later leader knows is open, so the lease counts on the shortest. A grant whose reply
//! is lost stays unknown; that's why RooKeeper's servers never shorten the timeout of a session.

use std::collections::VecDeque;
use std::time::Duration;

use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{SessionId, Time};
use roo_proto::reply::XID_PING;
use roo_proto::reply::decode::{self, MultiResult};
use roo_proto::request::{self, Request};

use super::requests::frame;
use super::sent::{RequestKind, Sent};
use super::{Effect, Session};

/// The longest interval between pings. Java: `MAX_SEND_PING_INTERVAL`.
const PING_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// How long a connection attempt may take while the lease runs out, unless the last successful one
/// was slow. If no server is that fast, the lease ends, and `connect_timeout` applies again.
const URGENT_ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// What callers know about the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// When the lease ends or has ended. It never decreases.
    pub deadline: Time,
    /// How recent the last renewal is.
    pub stage: LeaseStage,
}

/// How recent the last renewal of a lease is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaseStage {
    /// The next renewal isn't due yet, so this is the best time to begin work.
    Renewed,
    /// The lease is valid, but a renewal is due.
    Due,
    /// The deadline has passed, or there has never been a renewal. The session may have expired.
    #[default]
    Expired,
}

/// The state of the pings and renewals.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// How many callers need renewals.
    users: usize,
    /// Whether the session has ever needed a lease. From then on it pings more often, so that its
    /// next lease is long from the start, even after a long wait for a lock.
    was_used: bool,
    /// The interval until the next ping begins at this time.
    last_ping: Time,
    /// When the unanswered pings of this connection were sent, oldest first.
    pings: VecDeque<Time>,
    /// The answered pings of this connection that its server may not have reported to the leader
    /// yet, oldest first: when each was sent, and by when it will have been reported.
    unreported: VecDeque<(Time, Time)>,
    /// When the last handshake or ping was sent that the leader has been told about.
    reported: Time,
    renewal: Renewal,
    /// The shortest timeout that the session has been granted.
    timeout: Duration,
    /// How long recent renewals took, or were waited for in vain.
    latency: Duration,
    /// Since when the server has refused all renewals.
    refused_since: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default)]
enum Renewal {
    /// The next renewal is due with the next ping.
    #[default]
    Idle,
    /// A renewal is due at this time, if anybody needs it.
    DueAt(Time),
    InFlight {
        sent: Time,
        /// The lease will run from this time.
        since: Time,
        /// When the last reply before the renewal's arrived, or else `sent`.
        progress: Time,
    },
}

impl Lease {
    /// Forgets the activity that the leader may never learn about, because it was on another
    /// connection. The handshake of the new one was sent at `handshake`.
    pub(super) fn on_connected(&mut self, now: Time, handshake: Time) {
        self.last_ping = handshake;
        self.pings.clear();
        self.unreported.clear();
        self.reported = handshake;
        self.refused_since = None;
        self.renewal = Renewal::DueAt(now);
    }

    /// Notes a reply to a request. The renewal isn't stuck while the requests ahead of it complete.
    pub(super) fn on_progress(&mut self, now: Time) {
        if let Renewal::InFlight { progress, .. } = &mut self.renewal {
            *progress = now;
        }
    }

    /// When a lease that runs from `since` ends. The last twentieth of the timeout allows for clocks
    /// that differ in speed, and for the time that a holder needs to stop.
    fn end_after(&self, since: Time) -> Time {
        since.after(self.timeout * 19 / 20)
    }

    fn update_reported(&mut self, now: Time) {
        while let Some(&(sent, _)) = self.unreported.front().filter(|(_, by)| *by <= now) {
            self.reported = sent;
            self.unreported.pop_front();
        }
    }
}

impl Session {
    /// Follows the reply to a handshake that was sent at `handshake`. Call this while the status
    /// still has the previous session.
    pub(super) fn on_granted(
        &mut self,
        (session, timeout): (SessionId, Duration),
        handshake: Time,
        effects: &mut Vec<Effect>,
    ) {
        // A resumed session has its id before its first grant.
        let is_first = session != self.status.session || self.lease.timeout.is_zero();
        if is_first || timeout < self.lease.timeout {
            self.lease.timeout = timeout;
        }
        let deadline = self.lease.end_after(handshake);
        if deadline < self.status.lease.deadline {
            self.status.lease.deadline = deadline;
            self.publish_status(effects);
        }
    }

    pub(super) fn on_lease_needed(&mut self) {
        self.lease.users += 1;
        self.lease.was_used = true;
        if self.lease.users == 1 {
            self.lease.refused_since = None;
        }
    }

    pub(super) fn on_lease_dropped(&mut self) {
        self.lease.users = self.lease.users.saturating_sub(1);
    }

    /// When [`Self::ping_and_renew`] has something to do.
    pub(super) fn ping_or_renewal_deadline(&self) -> Time {
        let ping = self.ping_deadline();
        self.renewal_deadline().map_or(ping, |at| at.min(ping))
    }

    fn ping_deadline(&self) -> Time {
        let parts = if self.lease.was_used { 8 } else { 3 };
        let interval = (self.lease.timeout / parts).min(PING_INTERVAL_MAX);
        (self.lease.last_ping).after(interval.max(Duration::from_millis(1)))
    }

    /// When to send a renewal, or to give up the server that doesn't answer one.
    fn renewal_deadline(&self) -> Option<Time> {
        if self.lease.users == 0 || self.closing.is_some() {
            return None;
        }
        match self.lease.renewal {
            Renewal::Idle => None,
            Renewal::DueAt(at) => Some(at),
            Renewal::InFlight { progress, .. } => Some(progress.after(self.renewal_timeout())),
        }
    }

    /// How long to wait for a renewal. The time grows if all servers are slow, since moving from
    /// one to the next would then never complete a renewal.
    fn renewal_timeout(&self) -> Duration {
        let timeout = self.lease.timeout;
        (self.lease.latency * 2).clamp(timeout / 8, timeout)
    }

    /// Sends the ping and the renewal that are due, or leaves a server that doesn't renew the lease.
    pub(super) fn ping_and_renew(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.ping_deadline() <= now {
            self.lease.last_ping = now;
            self.lease.pings.push_back(now);
            self.send(frame(&Request::Ping, XID_PING), effects);
            if let Renewal::Idle = self.lease.renewal {
                self.lease.renewal = Renewal::DueAt(now);
            }
            self.mark_renewal_due(effects);
        }
        if self.renewal_deadline().is_none_or(|at| at > now) {
            return;
        }
        let timeout = self.renewal_timeout();
        let has_failed = matches!(self.lease.renewal, Renewal::InFlight { .. })
            || (self.lease.refused_since).is_some_and(|since| since.after(timeout) <= now);
        match self.link() {
            Some(link) if has_failed => {
                self.lease.latency = timeout;
                self.drop_connection(now, link, effects);
            }
            _ => self.send_renewal(now, effects),
        }
    }

    pub(super) fn on_ping_reply(&mut self, now: Time) {
        let lease = &mut self.lease;
        let Some(sent) = lease.pings.pop_front() else {
            return;
        };
        lease.update_reported(now);
        // Two intervals between pings, rounded like them.
        let eighth = lease.timeout / 8;
        let reported_by = now.after(eighth).after(eighth);
        lease.unreported.push_back((sent, reported_by));
        if lease.was_used {
            // This ping is then just old enough for the renewal after the next.
            lease.last_ping = now;
        }
    }

    fn send_renewal(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.lease.update_reported(now);
        self.lease.renewal = Renewal::InFlight {
            sent: now,
            since: self.lease.reported,
            progress: now,
        };
        let xid = self.allocate_xid();
        let kind = RequestKind::Renewal;
        self.sent.push_back(Sent { xid, kind });
        self.send(frame(&request::renewal(), xid), effects);
    }

    pub(super) fn on_renewal_reply(&mut self, now: Time, body: &[u8], effects: &mut Vec<Effect>) {
        let Renewal::InFlight { sent, since, .. } = self.lease.renewal else {
            return;
        };
        let timeout = self.lease.timeout;
        if !is_committed(body) {
            self.lease.refused_since.get_or_insert(now);
            self.lease.renewal = Renewal::DueAt(now.after(timeout / 32));
            return;
        }
        self.lease.renewal = Renewal::Idle;
        self.lease.refused_since = None;
        // A slow write of the caller may have been ahead of the last renewal, and may be repeated.
        let latency = Duration::from_millis(now.millis_since(sent));
        self.lease.latency = latency.max(self.lease.latency * 3 / 4);
        let deadline = self.lease.end_after(since);
        if deadline > now && self.closing.is_none() {
            self.status.lease = LeaseStatus {
                deadline: deadline.max(self.status.lease.deadline),
                stage: LeaseStage::Renewed,
            };
            self.publish_status(effects);
        }
    }

    pub(super) fn mark_renewal_due(&mut self, effects: &mut Vec<Effect>) {
        if self.status.lease.stage == LeaseStage::Renewed {
            self.status.lease.stage = LeaseStage::Due;
            self.publish_status(effects);
        }
    }

    /// When the lease ends; `None` if it has ended.
    pub(super) fn lease_deadline(&self) -> Option<Time> {
        let LeaseStatus { deadline, stage } = self.status.lease;
        (stage != LeaseStage::Expired).then_some(deadline)
    }

    pub(super) fn expire_lease(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.lease_deadline().is_some_and(|at| at <= now) {
            self.end_lease(effects);
        }
    }

    pub(super) fn end_lease(&mut self, effects: &mut Vec<Effect>) {
        if self.status.lease.stage != LeaseStage::Expired {
            self.status.lease.stage = LeaseStage::Expired;
            self.publish_status(effects);
        }
    }

    /// The limits for a connection attempt and for the pause between two rounds of them, if a
    /// caller will lose its lease unless the session finds a server soon.
    pub(super) fn urgent_limits(&self, last_attempt: Duration) -> Option<(Duration, Duration)> {
        self.lease_deadline().filter(|_| self.lease.users > 0)?;
        let attempt = (self.lease.timeout / 6).min(URGENT_ATTEMPT_MAX);
        Some((attempt.max(last_attempt * 2), self.lease.timeout / 64))
    }
}

/// Whether the body of a renewal's reply shows that a quorum has committed it for a living session.
/// The leader checks the session before the node, and commits a failed check like any other write.
fn is_committed(body: &[u8]) -> bool {
    matches!(
        decode::multi(body).as_deref(),
        Ok([MultiResult::Checked | MultiResult::Failed(ErrorCode::NO_AUTH | ErrorCode::NO_NODE)])
    )
}
