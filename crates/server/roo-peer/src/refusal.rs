//! Rate-limited logging of refused connections between servers, and of unreachable leaders. The
//! server still gets an event for every refused attempt, so that it can show a refusal for as long
//! as it persists.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use roo_proto::ids::ServerId;

use crate::events::{PeerEvent, PeerEvents, RefusalReason};
use crate::limits::{MAX_LOGGED_REFUSALS, REFUSAL_LOG_INTERVAL};

/// Why this server refuses another one, or is refused by it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Refusal {
    pub(crate) reason: RefusalReason,
    /// What is wrong and what to do, in one line.
    pub(crate) text: String,
}

impl Refusal {
    pub(crate) const fn new(reason: RefusalReason, text: String) -> Self {
        Self { reason, text }
    }
}

/// Remembers which problems were logged recently, to avoid repeating them.
pub(crate) struct RefusalLog {
    events: Arc<dyn PeerEvents>,
    logged: Mutex<BTreeMap<(RefusedPeer, RefusalReason), Instant>>,
    /// Why each leader couldn't be reached, and when that was logged.
    unreachable: Mutex<BTreeMap<ServerId, (String, Instant)>>,
}

/// The subject of a refusal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RefusedPeer {
    /// A server that this one dials.
    Server(ServerId),
    /// A server that has dialled this one.
    Caller(ServerId),
    /// Two servers that both claim this id.
    DuplicateId(ServerId),
    /// A learner that this server keeps waiting.
    Waiting(ServerId),
    /// A leader that keeps this server waiting.
    Leader(ServerId),
    /// The host of a connection whose peer didn't identify itself.
    Host(IpAddr),
}

impl RefusalLog {
    pub(crate) fn new(events: Arc<dyn PeerEvents>) -> Self {
        Self {
            events,
            logged: Mutex::default(),
            unreachable: Mutex::default(),
        }
    }

    /// Sends the server an event for a refusal, and logs it unless it was logged recently.
    pub(crate) fn report(&self, refused_peer: &RefusedPeer, Refusal { reason, text }: Refusal) {
        let now = Instant::now();
        {
            let mut logged = self.logged.lock();
            logged.retain(|_, at| now.duration_since(*at) < REFUSAL_LOG_INTERVAL);
            let is_full = logged.len() >= MAX_LOGGED_REFUSALS;
            match logged.entry((refused_peer.clone(), reason)) {
                Entry::Occupied(_) => {}
                // Limit: while the table is full, new refusals are neither logged nor reported.
                Entry::Vacant(_) if is_full => return,
                Entry::Vacant(entry) => {
                    entry.insert(now);
                    tracing::warn!(name: "peers.refused", "{text}");
                }
            }
        }
        let peer = match refused_peer {
            RefusedPeer::Server(id)
            | RefusedPeer::Caller(id)
            | RefusedPeer::DuplicateId(id)
            | RefusedPeer::Waiting(id)
            | RefusedPeer::Leader(id) => Some(*id),
            RefusedPeer::Host(_) => None,
        };
        self.events
            .deliver(PeerEvent::Refused { peer, reason, text });
    }

    /// Reports a caller that doesn't speak the protocol of its port.
    pub(crate) fn report_wrong_protocol(&self, from: SocketAddr, text: String) {
        let refused = Refusal::new(RefusalReason::NotAPeer, text);
        self.report(&RefusedPeer::Host(from.ip()), refused);
    }

    /// Logs why a leader can't be reached, unless the same reason was logged recently: this server
    /// retries many times a second until a new leader is elected. Returns whether it was logged.
    pub(crate) fn log_unreachable_leader(&self, leader: ServerId, why: &str) -> bool {
        let now = Instant::now();
        let mut unreachable = self.unreachable.lock();
        unreachable.retain(|_, (_, at)| now.duration_since(*at) < REFUSAL_LOG_INTERVAL);
        if unreachable
            .get(&leader)
            .is_some_and(|(logged, _)| logged == why)
        {
            return false;
        }
        unreachable.insert(leader, (why.to_owned(), now));
        tracing::info!("cannot follow server {}: {why}", leader.0);
        true
    }

    /// Records that the leader was reached, so that the next failure is logged at once.
    pub(crate) fn on_leader_reached(&self, leader: ServerId) {
        self.unreachable.lock().remove(&leader);
    }

    /// Clears a peer's refusals after it was accepted, so that a new problem is logged at once.
    /// Refusals in the other direction remain.
    pub(crate) fn forget(&self, accepted: &RefusedPeer) {
        let mut logged = self.logged.lock();
        logged.retain(|(refused_peer, _), _| refused_peer != accepted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoEvents;

    impl PeerEvents for NoEvents {
        fn deliver(&self, _: PeerEvent) {}
    }

    #[test]
    fn an_unreachable_leader_is_logged_once_until_something_changes() {
        let log = RefusalLog::new(Arc::new(NoEvents));
        let refused = |leader| log.log_unreachable_leader(ServerId(leader), "connection refused");
        assert_eq!([refused(1), refused(1), refused(2)], [true, false, true]);
        assert!(log.log_unreachable_leader(ServerId(1), "no route to host"));
        log.on_leader_reached(ServerId(2));
        assert!(refused(2));
    }
}
