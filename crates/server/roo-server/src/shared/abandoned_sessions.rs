//! Limits the sessions that clients leave behind without closing them.
//!
//! Such a session takes memory on every server until it expires, but no limit on connections counts it.

use std::collections::HashMap;
use std::net::IpAddr;

use roo_base::caller::network;
use roo_proto::ids::{SessionId, Time};

/// Once the limit is reached, an address gets no new sessions if it has abandoned more than
/// `limit / SHARES`.
const SHARES: usize = 256;

const PRUNE_INTERVAL_MS: u64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    Session(SessionId),
    /// A connection that has ended before it learned the id of its new session.
    Connection(u64),
}

/// The sessions whose connections to this server have ended. One that is resumed at another server still
/// counts, or a client could keep any number of them alive.
#[derive(Debug, Default)]
pub(crate) struct AbandonedSessions {
    limit: usize,
    /// Each one's address, and when it expires unless it's resumed.
    sessions: HashMap<Key, (IpAddr, Time)>,
    by_address: HashMap<IpAddr, usize>,
    pruned_at: Option<Time>,
}

impl AbandonedSessions {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, key: Key, address: IpAddr, expiry: Time) {
        let address = network(address);
        let entry = self.sessions.entry(key).or_insert_with(|| {
            *self.by_address.entry(address).or_default() += 1;
            (address, expiry)
        });
        entry.1 = expiry;
    }

    /// Forgets a session that has a connection to this server again.
    pub(crate) fn resume(&mut self, session: SessionId) {
        if let Some((address, _)) = self.sessions.remove(&Key::Session(session)) {
            self.by_address
                .entry(address)
                .and_modify(|count| *count -= 1);
        }
    }

    /// Forgets the sessions that have expired. May be called often.
    pub(crate) fn prune(&mut self, now: Time, exists: impl Fn(SessionId) -> bool) {
        if self
            .pruned_at
            .is_some_and(|at| now.millis_since(at) < PRUNE_INTERVAL_MS)
        {
            return;
        }
        self.pruned_at = Some(now);
        self.sessions.retain(|key, (address, expiry)| {
            let is_alive = now < *expiry || matches!(key, Key::Session(id) if exists(*id));
            if !is_alive {
                self.by_address
                    .entry(*address)
                    .and_modify(|count| *count -= 1);
            }
            is_alive
        });
        self.by_address.retain(|_, count| *count > 0);
    }

    /// Whether `address` may open a session. At twice the limit, only those that have abandoned none may.
    // Compat: C-353 in differences.md: Apache ZooKeeper accepts any number of sessions.
    pub(crate) fn admits(&self, address: IpAddr) -> bool {
        let own = self.by_address.get(&network(address)).copied().unwrap_or(0);
        let total = self.sessions.len();
        own == 0 || total < self.limit || (total < 2 * self.limit && own <= self.limit / SHARES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_session_does_not_count() {
        let (mut sessions, address) = (AbandonedSessions::new(1), [10, 0, 0, 1].into());
        sessions.add(Key::Session(SessionId(1)), address, Time(9000));
        assert!(!sessions.admits(address));
        sessions.resume(SessionId(1));
        assert!(sessions.admits(address));
    }

    #[test]
    fn only_the_cause_is_refused_until_its_sessions_have_ended() {
        let (cause, other) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let mut sessions = AbandonedSessions::new(1000);
        sessions.add(Key::Connection(1), other, Time(9000));
        for id in 1..1000 {
            assert!(sessions.admits(cause));
            sessions.add(Key::Session(SessionId(id)), cause, Time(4000));
        }
        assert!(sessions.admits(other));
        for (now, exist, expected) in [
            (3000, false, false),
            (5000, true, false),
            (7000, false, true),
        ] {
            sessions.prune(Time(now), |_| exist);
            assert_eq!(sessions.admits(cause), expected, "at {now}");
        }
    }
}
