//! Tracks the live sessions: when they expire, and which connection they belong to. Java:
//! `SessionTrackerImpl`, `ExpiryQueue`.
//!
//! Sessions expire in buckets of one tick. So a session lives up to one tick longer than its
//! timeout, but never shorter. When a client sends something, only its session's own expiry time
//! changes. The session moves to its new bucket when the old one is due.
//!
//! A *lease* is the time for which a server may keep serving its clients without hearing from a
//! leader.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use hashbrown::{HashMap, HashSet};
use roo_proto::ids::{ServerId, SessionId, Time, Zxid};
use roo_proto::knob::Knob;

use crate::event::ConnId;

/// The connection or learner that can send requests for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Owner {
    /// A client's connection to this server.
    Connection(ConnId),
    /// The learner that the client is connected to.
    Learner(ServerId),
    /// The owner is unknown, because the session predates this leader. Any learner may send its
    /// requests. That's safe because each move of a session is a transaction, so its previous
    /// servers know that they no longer own it.
    Inherited,
}

/// A live session.
#[derive(Clone, Copy, Debug)]
pub struct TrackedSession {
    /// The negotiated timeout in ms.
    pub timeout_ms: i32,
    /// When the session expires unless its client sends something. `Time(u64::MAX)` if this server
    /// doesn't track its expiry.
    pub expires_at: Time,
    /// When the client last sent something to this server, or was presumed to.
    pub(crate) active_at: Option<Time>,
    /// The bucket that the session is in. Entries in other buckets are outdated.
    bucket: Time,
    /// The session's owner; `None` while the client is disconnected.
    pub owner: Option<Owner>,
    /// The session's previous connection to this server, after the session has moved away. As in
    /// Apache ZooKeeper, the connection stays open until its next write.
    stale_connection: Option<ConnId>,
    /// Whether the end of the session has been proposed or requested.
    pub closing: bool,
    /// Transactions up to this zxid belong to requests that the session sent through another
    /// server.
    pub since: Zxid,
    /// Whether the session is local: only this server knows it, and it needs no transactions.
    pub local: bool,
    /// Whether [`Sessions::presume_active`] has returned the session since its client last sent
    /// something.
    is_presumed_active: bool,
    /// The client has had no watch event after this zxid. Invariant: only set from the end of the session's
    /// latest connection until the session is resumed.
    pub(crate) notified_upto: Option<Zxid>,
}

/// How many ended sessions to remember. This must exceed the number of sessions that can end while
/// a request is in transit from a learner that can't say whether its session is global.
const MAX_ENDED_SESSIONS: Knob = Knob::new("ended sessions", 10_000, 2);

/// The sessions that this server tracks, and their expiry times.
#[derive(Debug)]
pub struct Sessions {
    tick_ms: u64,
    live: HashMap<SessionId, TrackedSession>,
    /// The global sessions that have ended recently. Without them, a leader would mistake a late
    /// request of an ended session in Apache's packets for one of a learner's local session, and
    /// execute it.
    ended: HashSet<SessionId>,
    /// The eviction order for `ended`, oldest first.
    ///
    /// Invariant: has the same sessions as `ended`, and at most `MAX_ENDED_SESSIONS`.
    ended_in_order: VecDeque<SessionId>,
    /// The sessions to check for expiry at each time. An entry is only valid if its key equals the
    /// session's `bucket`.
    buckets: BTreeMap<Time, Vec<SessionId>>,
}

impl TrackedSession {
    /// The connections to this server that have the session.
    pub(crate) fn connections(&self) -> impl Iterator<Item = ConnId> + use<> {
        self.connection().into_iter().chain(self.stale_connection)
    }

    /// The connection to this server that owns the session.
    pub(crate) const fn connection(&self) -> Option<ConnId> {
        match self.owner {
            Some(Owner::Connection(conn)) => Some(conn),
            Some(Owner::Learner(_) | Owner::Inherited) | None => None,
        }
    }

    /// Whether a leader must assume that the session's client is connected to the learner `peer`.
    pub(crate) fn may_be_at(&self, peer: ServerId) -> bool {
        [Some(Owner::Learner(peer)), Some(Owner::Inherited)].contains(&self.owner)
    }

    const fn new(timeout_ms: i32, expires_at: Time, owner: Option<Owner>) -> Self {
        Self {
            timeout_ms,
            expires_at,
            active_at: None,
            bucket: expires_at,
            owner,
            stale_connection: None,
            closing: false,
            since: Zxid::ZERO,
            local: false,
            is_presumed_active: false,
            notified_upto: None,
        }
    }
}

/// The bucket of a session whose client has just sent something.
fn bucket(tick_ms: u64, now: Time, timeout_ms: i32) -> Time {
    let due = now.0 + u64::try_from(timeout_ms).unwrap_or(0);
    Time((due / tick_ms + 1) * tick_ms)
}

impl Sessions {
    /// Creates an empty set of sessions. `tick_ms` is at least 1.
    pub(crate) fn new(tick_ms: u64) -> Self {
        Self {
            tick_ms: tick_ms.max(1),
            live: HashMap::new(),
            ended: HashSet::new(),
            ended_in_order: VecDeque::new(),
            buckets: BTreeMap::new(),
        }
    }

    /// Checks the invariants that take constant time.
    pub(crate) fn check(&self) {
        let count = self.ended.len();
        assert_eq!(count, self.ended_in_order.len(), "ended sessions differ");
        assert!(count <= MAX_ENDED_SESSIONS.get(), "too many ended sessions");
    }

    /// Starts tracking a session, with its full timeout from now.
    pub(crate) fn track(
        &mut self,
        now: Time,
        session: SessionId,
        timeout_ms: i32,
        owner: Option<Owner>,
    ) {
        let expires_at = bucket(self.tick_ms, now, timeout_ms);
        let tracked = TrackedSession::new(timeout_ms, expires_at, owner);
        self.live.insert(session, tracked);
        self.buckets.entry(expires_at).or_default().push(session);
    }

    /// Starts tracking a local session.
    pub(crate) fn track_local(
        &mut self,
        now: Time,
        session: SessionId,
        timeout_ms: i32,
        owner: Owner,
    ) {
        self.track(now, session, timeout_ms, Some(owner));
        if let Some(tracked) = self.live.get_mut(&session) {
            tracked.local = true;
        }
    }

    /// Turns a local session into a global one. With `leader_tracks_expiry`, this server stops
    /// tracking when it expires.
    pub(crate) fn make_global(&mut self, session: SessionId, leader_tracks_expiry: bool) {
        if let Some(tracked) = self.live.get_mut(&session) {
            tracked.local = false;
            if leader_tracks_expiry {
                tracked.expires_at = Time(u64::MAX);
            }
        }
    }

    /// Undoes [`Self::make_global`].
    pub(crate) fn make_local(&mut self, now: Time, session: SessionId) {
        if let Some(TrackedSession {
            timeout_ms,
            owner: Some(owner),
            ..
        }) = self.live.remove(&session)
        {
            self.track_local(now, session, timeout_ms, owner);
        }
    }

    /// This server's connections, with their sessions and timeouts.
    pub(crate) fn connections(&self) -> impl Iterator<Item = (SessionId, ConnId, i32)> {
        self.live.iter().flat_map(|(session, tracked)| {
            let connections = tracked.connections();
            connections.map(|conn| (*session, conn, tracked.timeout_ms))
        })
    }

    /// Prepares for a new leader: drops the global sessions that aren't connected to this server,
    /// and resets the expiry time and `closing` flag of the other global ones. Returns the stale
    /// connections of moved sessions, which the caller must close.
    pub(crate) fn keep_connected(&mut self) -> Vec<ConnId> {
        let mut moved = Vec::new();
        self.live.retain(|_, tracked| {
            moved.extend(tracked.stale_connection.take());
            if !tracked.local {
                (tracked.expires_at, tracked.bucket) = (Time(u64::MAX), Time(u64::MAX));
                tracked.closing = false;
            }
            tracked.local || tracked.connection().is_some()
        });
        // Sort, because the hash map's iteration order isn't deterministic.
        moved.sort_unstable();
        moved
    }

    /// Marks the connection of a session that is moving away as stale. Only one stale connection is
    /// kept per session, so this returns the previous one, which the caller must close.
    pub(crate) fn move_away(&mut self, session: SessionId) -> Option<ConnId> {
        let tracked = self.live.get_mut(&session)?;
        let conn = tracked.connection()?;
        tracked.owner = None;
        tracked.stale_connection.replace(conn)
    }

    /// The number of local sessions.
    #[must_use]
    pub fn local_count(&self) -> usize {
        self.live.values().filter(|tracked| tracked.local).count()
    }

    /// Adds a session without an expiry time. Used on a learner, whose leader expires sessions, and
    /// on a server that can't write.
    pub(crate) fn track_without_expiry(
        &mut self,
        session: SessionId,
        timeout_ms: i32,
        owner: Option<Owner>,
    ) {
        let mut tracked = TrackedSession::new(timeout_ms, Time(u64::MAX), owner);
        tracked.stale_connection = self.find(session).and_then(|it| it.stale_connection);
        self.live.insert(session, tracked);
    }

    /// Sets the zxid up to which the session's transactions belong to requests that it sent through
    /// another server.
    pub(crate) fn set_since(&mut self, session: SessionId, since: Zxid) {
        if let Some(tracked) = self.live.get_mut(&session) {
            tracked.since = since;
        }
    }

    /// Records the zxid after which a session got no watch events, unless the session has moved
    /// away from `owner`. Returns whether it was recorded.
    pub(crate) fn set_notified_upto(
        &mut self,
        session: SessionId,
        owner: Owner,
        zxid: Zxid,
    ) -> bool {
        let tracked = self.live.get_mut(&session);
        let tracked =
            tracked.filter(|it| [Some(owner), Some(Owner::Inherited)].contains(&it.owner));
        tracked.map(|it| it.notified_upto = Some(zxid)).is_some()
    }

    /// Removes all sessions.
    pub(crate) fn clear(&mut self) {
        self.live.clear();
        self.ended.clear();
        self.ended_in_order.clear();
        self.buckets.clear();
    }

    /// Changes a session's owner and timeout.
    pub(crate) fn attach(&mut self, now: Time, session: SessionId, timeout_ms: i32, owner: Owner) {
        let expires_at = bucket(self.tick_ms, now, timeout_ms);
        if let Some(tracked) = self.live.get_mut(&session) {
            tracked.timeout_ms = timeout_ms;
            (tracked.owner, tracked.notified_upto) = (Some(owner), None);
            // With a shorter timeout, the session may expire before its current bucket is due.
            if expires_at < tracked.bucket {
                tracked.bucket = expires_at;
                self.buckets.entry(expires_at).or_default().push(session);
            }
            tracked.expires_at = expires_at;
        }
    }

    /// Returns a session if it's alive.
    #[must_use]
    pub fn find(&self, session: SessionId) -> Option<&TrackedSession> {
        self.live.get(&session)
    }

    /// Extends a session after its client has sent something.
    pub(crate) fn touch(&mut self, at: Time, session: SessionId) {
        if let Some(tracked) = self.live.get_mut(&session) {
            let expires_at = bucket(self.tick_ms, at, tracked.timeout_ms);
            tracked.expires_at = tracked.expires_at.max(expires_at);
            tracked.active_at = tracked.active_at.max(Some(at));
            tracked.is_presumed_active = false;
        }
    }

    /// Extends all sessions by a time in which this server couldn't receive anything.
    pub(crate) fn extend_deadlines(&mut self, missed_ms: u64) {
        for tracked in self.live.values_mut() {
            // The session moves to its new bucket when the old one is due.
            tracked.expires_at = Time(tracked.expires_at.0.saturating_add(missed_ms));
        }
    }

    /// Returns the connected global sessions and their timeouts, which a learner reports as active
    /// after a process pause. Each session is returned only once until its client sends something.
    /// Otherwise the session of a dead client would never expire on a server that is paused often.
    pub(crate) fn presume_active(&mut self) -> impl Iterator<Item = (SessionId, i32)> + '_ {
        self.live.iter_mut().filter_map(|(session, tracked)| {
            let is_connected = !tracked.local && tracked.connection().is_some();
            let is_new =
                is_connected && !core::mem::replace(&mut tracked.is_presumed_active, is_connected);
            is_new.then_some((*session, tracked.timeout_ms))
        })
    }

    /// Removes a session's owner after its connection was closed.
    pub(crate) fn detach(&mut self, session: SessionId, conn: ConnId) {
        if let Some(tracked) = self.live.get_mut(&session) {
            tracked
                .owner
                .take_if(|owner| *owner == Owner::Connection(conn));
            tracked.stale_connection.take_if(|left| *left == conn);
        }
    }

    /// Marks a session as closing, so that it can't be resumed.
    pub(crate) fn close(&mut self, session: SessionId) {
        if let Some(tracked) = self.live.get_mut(&session) {
            tracked.closing = true;
        }
    }

    /// Removes a session that has ended.
    pub(crate) fn remove(&mut self, session: SessionId) -> Option<TrackedSession> {
        let tracked = self.live.remove(&session)?;
        if !tracked.local && self.ended.insert(session) {
            self.ended_in_order.push_back(session);
            if self.ended_in_order.len() > MAX_ENDED_SESSIONS.get()
                && let Some(oldest) = self.ended_in_order.pop_front()
            {
                self.ended.remove(&oldest);
            }
        }
        Some(tracked)
    }

    /// Whether a global session has ended recently.
    pub(crate) fn has_ended(&self, session: SessionId) -> bool {
        self.ended.contains(&session)
    }

    /// When the next bucket is due.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.buckets.keys().next().copied()
    }

    /// Returns the sessions that have expired, and marks them as closing. None expires before the
    /// time from `leased_until`.
    pub(crate) fn expire(
        &mut self,
        now: Time,
        leased_until: impl Fn(&TrackedSession) -> Option<Time>,
    ) -> Vec<SessionId> {
        let mut expired = Vec::new();
        while let Some(entry) = self.buckets.first_entry()
            && *entry.key() <= now
        {
            let (due_at, sessions) = entry.remove_entry();
            for session in sessions {
                let tracked = self.live.get_mut(&session);
                let Some(tracked) = tracked.filter(|tracked| tracked.bucket == due_at) else {
                    continue;
                };
                if tracked.expires_at > now {
                    let bucket = tracked.expires_at;
                    tracked.bucket = bucket;
                    if bucket != Time(u64::MAX) {
                        self.buckets.entry(bucket).or_default().push(session);
                    }
                } else if let Some(until) = leased_until(tracked).filter(|until| *until > now) {
                    // Check again within a tick: a late activity report from the learner may show
                    // that its lease no longer protects the session.
                    tracked.bucket = until.min(bucket(self.tick_ms, now, 0));
                    self.buckets
                        .entry(tracked.bucket)
                        .or_default()
                        .push(session);
                } else if !tracked.closing {
                    tracked.closing = true;
                    expired.push(session);
                }
            }
        }
        expired
    }

    /// The number of live sessions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.live.len()
    }

    /// Whether there are no live sessions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    /// The sessions for which `wanted` returns true, by the time at which they expire. Used for the
    /// admin command `dump`.
    #[must_use]
    pub fn by_expiry(
        &self,
        wanted: impl Fn(&TrackedSession) -> bool,
    ) -> BTreeMap<Time, Vec<SessionId>> {
        let mut sets: BTreeMap<Time, Vec<SessionId>> = BTreeMap::new();
        for (session, tracked) in self.live.iter().filter(|(_, tracked)| wanted(tracked)) {
            sets.entry(tracked.expires_at).or_default().push(*session);
        }
        sets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: SessionId = SessionId(1);
    const CONN: ConnId = ConnId(9);
    const OWNER: Owner = Owner::Connection(CONN);

    fn sessions() -> Sessions {
        let mut sessions = Sessions::new(2000);
        sessions.track(Time(1_000), S, 4_000, Some(OWNER));
        sessions
    }

    #[test]
    fn a_silent_session_expires_up_to_a_tick_late_and_never_early() {
        let mut sessions = sessions();
        assert_eq!(sessions.next_deadline(), Some(Time(6_000)));
        assert!(sessions.expire(Time(5_999), |_| None).is_empty());
        assert_eq!(sessions.expire(Time(6_000), |_| None), [S]);
        assert!(sessions.expire(Time(60_000), |_| None).is_empty());
    }

    #[test]
    fn touching_a_session_extends_it() {
        let mut sessions = sessions();
        sessions.touch(Time(5_000), S);
        assert!(sessions.expire(Time(6_000), |_| None).is_empty());
        assert_eq!(sessions.next_deadline(), Some(Time(10_000)));
        sessions.touch(Time(2_000), S);
        assert_eq!(sessions.expire(Time(10_000), |_| None), [S]);
    }

    #[test]
    fn a_shorter_timeout_counts_from_the_attachment() {
        let mut sessions = Sessions::new(1_000);
        sessions.track(Time(0), S, 40_000, None);
        sessions.attach(Time(0), S, 2_000, OWNER);
        assert_eq!(sessions.expire(Time(3_000), |_| None), [S]);
    }

    #[test]
    fn repeatedly_resumed_sessions_use_no_more_memory() {
        let mut sessions = Sessions::new(1_000);
        sessions.track(Time(0), S, 10_000, None);
        let mut most = 0;
        for second in 0..1_000 {
            let now = Time(second * 1_000);
            for timeout_ms in [10_000, 2_000] {
                sessions.attach(now, S, timeout_ms, OWNER);
            }
            assert!(sessions.expire(now, |_| None).is_empty());
            most = most.max(sessions.buckets.values().map(Vec::len).sum());
        }
        assert!(most <= 12, "{most}");
        assert_eq!(sessions.expire(Time(1_002_000), |_| None), [S]);
    }

    #[test]
    fn the_end_of_a_session_that_others_knew_is_remembered_for_a_while() {
        let mut sessions = sessions();
        sessions.track_local(Time(0), SessionId(2), 4_000, OWNER);
        sessions.remove(S);
        sessions.remove(SessionId(2));
        assert!(sessions.has_ended(S) && !sessions.has_ended(SessionId(2)));
        for id in 3.. {
            if !sessions.has_ended(S) {
                break;
            }
            let id = SessionId(id);
            sessions.track(Time(0), id, 4_000, None);
            sessions.remove(id);
            assert!(sessions.has_ended(id));
        }
        assert_eq!(sessions.ended.len(), MAX_ENDED_SESSIONS.get());
    }

    #[test]
    fn only_the_owner_detaches() {
        let mut sessions = sessions();
        sessions.detach(S, ConnId(8));
        assert_eq!(sessions.find(S).unwrap().owner, Some(OWNER));
        sessions.detach(S, CONN);
        assert_eq!(sessions.find(S).unwrap().owner, None);
    }
}
