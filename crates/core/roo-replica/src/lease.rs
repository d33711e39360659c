//! Leases, which limit how long a server keeps serving its clients without hearing from a leader.
//! They ensure that a client is disconnected before its session can expire.
//!
//! A lease that begins at time `t` is a promise: no leader ends the session of a client that keeps
//! pinging this server before `t` plus its timeout. See "Leases" in docs/internals/protocol.md.
//!
//! Without a renewal, the server serves requests for a third of the session timeout, then holds
//! them back, and closes the connection at two thirds. If the process was paused, it may wait for a
//! renewal until five sixths.
//!
//! ```text
//! t               1/3                 2/3             5/6      t + timeout
//! |---- serves ----|-- requests wait --| after a pause |            |
//!                                    closes                   may expire
//! ```

use roo_proto::ids::Time;
use roo_zab::message::LinkId;

use crate::sessions::TrackedSession;

/// A leader's promise not to expire the sessions of this server's active clients for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// When the lease began, by this server's clock.
    pub since: Time,
    /// The maximum duration of the lease in ms, however long a session's timeout is.
    pub max_ms: u64,
}

impl Lease {
    /// For a server that needs no lease, or whose leader grants none.
    pub const UNLIMITED: Self = Self {
        since: Time(u64::MAX),
        max_ms: u64::MAX,
    };

    /// Whether a request that was received at `arrived` may be served at `now`, in a session with
    /// this timeout. The one-third limit applies to the arrival time, so that requests still make
    /// progress on a slow link where every renewal is late.
    #[must_use]
    pub fn covers(self, timeout_ms: i32, arrived: Time, now: Time) -> bool {
        arrived.millis_since(self.since) < sixths(2, timeout_ms).min(self.max_ms)
            && now.millis_since(self.since) < sixths(4, timeout_ms)
    }

    /// When to close a connection. A server that was paused until `resumed` gets time for a
    /// renewal.
    pub(crate) fn closes_at(self, timeout_ms: i32, resumed: Time) -> Time {
        let after = |from: Time, ms: u64| Time(from.0.saturating_add(ms));
        let usual = after(self.since, sixths(4, timeout_ms).min(self.max_ms));
        let latest = after(self.since, sixths(5, timeout_ms));
        usual.max(after(resumed, sixths(1, timeout_ms).min(self.max_ms)).min(latest))
    }
}

/// What a leader knows about a learner that has asked for a lease. Times are by the leader's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseHolder {
    pub(crate) link: LinkId,
    /// When the learner's last renewal request arrived. Its lease began no later than this.
    pub(crate) renewed_at: Time,
    /// The learner has reported all activity of its clients up to this time.
    pub(crate) reported_until: Time,
}

impl LeaseHolder {
    /// The time until which this learner's lease keeps `session` from expiring. `None` if its
    /// reports show that the client was silent for half of its timeout, so the promise doesn't
    /// apply.
    pub(crate) fn protects_until(self, session: &TrackedSession) -> Option<Time> {
        let timeout_ms = session.timeout_ms;
        let ping_due = Time(session.expires_at.0.saturating_sub(sixths(3, timeout_ms)));
        let since = self.renewed_at.min(ping_due);
        (self.reported_until < ping_due)
            .then(|| Time(since.0.saturating_add(sixths(6, timeout_ms))))
    }
}

/// `count` sixths of a session timeout, in ms, and at least 1.
fn sixths(count: u64, timeout_ms: i32) -> u64 {
    (u64::try_from(timeout_ms).unwrap_or(0) * count / 6).max(1)
}
