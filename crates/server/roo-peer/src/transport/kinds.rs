//! Which protocol each member speaks.
//!
//! A member is either a RooKeeper server or an Apache ZooKeeper server, and can be replaced by one
//! of the other kind at any time. So this server only relies on its kind while they are connected,
//! and then finds out again.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::limits::{APACHE_GRACE_PERIOD, MAX_JOINERS, MAX_UNANSWERED};

/// The software that a connected member was found to run.
#[derive(Clone, Debug)]
pub(crate) enum DetectedKind {
    /// It speaks gRPC.
    RooKeeper,
    /// It speaks Apache's protocol. The token is cancelled when its election connection ends.
    Apache(CancellationToken),
}

impl DetectedKind {
    fn has_ended(&self) -> bool {
        matches!(self, Self::Apache(connection) if connection.is_cancelled())
    }
}

/// The kinds of the members that are connected.
#[derive(Default)]
pub(crate) struct PeerKinds {
    detected: watch::Sender<BTreeMap<ServerId, DetectedKind>>,
    /// How many times in a row each member has closed an election connection and then failed to
    /// dial back. An Apache ZooKeeper server with a larger id dials back, so a high count suggests
    /// that the member isn't one.
    unanswered: Mutex<BTreeMap<ServerId, u32>>,
    /// The Apache ZooKeeper servers whose election connection has ended, and when.
    disconnected_at: Mutex<BTreeMap<ServerId, Instant>>,
    /// The members and joiners that have voted in Apache's protocol, and how many more of their
    /// connections may be silent. The limit exposes a proxy whose server is gone.
    silent_connections_left: Mutex<BTreeMap<ServerId, u32>>,
}

impl PeerKinds {
    /// Records a member's kind, and ends its previous election connection, if any.
    pub(crate) fn record(&self, member: ServerId, kind: DetectedKind) {
        if matches!(kind, DetectedKind::Apache(_)) {
            self.unanswered.lock().remove(&member);
        }
        self.disconnected_at.lock().remove(&member);
        self.detected.send_modify(|detected| {
            if let Some(DetectedKind::Apache(older)) = detected.insert(member, kind) {
                older.cancel();
            }
        });
    }

    /// Records that a member has shown, not merely suggested, that it runs RooKeeper.
    pub(crate) fn confirm_rookeeper(&self, member: ServerId) {
        self.silent_connections_left.lock().remove(&member);
        self.record(member, DetectedKind::RooKeeper);
    }

    /// Notes that a member or a joiner has voted in Apache's protocol.
    pub(crate) fn on_apache_vote(&self, peer: ServerId, is_member: bool) {
        let mut left = self.silent_connections_left.lock();
        if is_member || left.len() < MAX_JOINERS {
            left.insert(peer, MAX_UNANSWERED);
        }
    }

    /// Whether a member's new connection is expected to be silent; if so, it's counted. Apache's
    /// servers close their connections whenever the ensemble changes, and have nothing to say then.
    pub(crate) fn expect_silence(&self, member: ServerId) -> bool {
        let mut left = self.silent_connections_left.lock();
        let left = left.get_mut(&member).filter(|left| **left > 0);
        left.map(|left| *left -= 1).is_some()
    }

    /// Waits until a member's kind has been detected.
    pub(crate) async fn wait(&self, member: ServerId) -> DetectedKind {
        let mut detected = self.detected.subscribe();
        loop {
            let kind = detected.borrow_and_update().get(&member).cloned();
            if let Some(kind) = kind
                && !kind.has_ended()
            {
                return kind;
            }
            if detected.changed().await.is_err() {
                // Unreachable: the sender lives as long as `self`.
                return DetectedKind::RooKeeper;
            }
        }
    }

    /// Ends the election connection of a member, if it has one.
    pub(crate) fn disconnect(&self, member: ServerId) {
        if let Some(DetectedKind::Apache(connection)) = self.detected.borrow().get(&member) {
            connection.cancel();
        }
    }

    /// Forgets a member whose election connection has ended.
    pub(crate) fn forget_ended(&self, member: ServerId) {
        if self.forget(member, DetectedKind::has_ended) {
            self.disconnected_at.lock().insert(member, Instant::now());
        }
    }

    /// Whether a member was an Apache ZooKeeper server a moment ago. Such a server closes its
    /// election port for a moment when the ensemble changes.
    pub(crate) fn was_apache(&self, member: ServerId) -> bool {
        let disconnected_at = self.disconnected_at.lock().get(&member).copied();
        disconnected_at.is_some_and(|at| at.elapsed() < APACHE_GRACE_PERIOD)
    }

    /// Forgets a member that spoke gRPC.
    pub(crate) fn forget_rookeeper(&self, member: ServerId) {
        self.forget(member, |kind| matches!(kind, DetectedKind::RooKeeper));
    }

    fn forget(&self, member: ServerId, should_forget: impl Fn(&DetectedKind) -> bool) -> bool {
        self.detected.send_if_modified(|detected| {
            let should_forget = detected.get(&member).is_some_and(should_forget);
            should_forget && detected.remove(&member).is_some()
        })
    }

    /// Forgets the kinds of servers that are no longer members, and expects silent connections again.
    pub(crate) fn on_ensemble_changed(&self, is_member: impl Fn(ServerId) -> bool) {
        self.unanswered.lock().retain(|id, _| is_member(*id));
        self.disconnected_at.lock().retain(|id, _| is_member(*id));
        let mut left = self.silent_connections_left.lock();
        // A joiner may be added by a later change.
        if left.len() >= MAX_JOINERS {
            left.retain(|id, _| is_member(*id));
        }
        left.values_mut().for_each(|left| *left = MAX_UNANSWERED);
        drop(left);
        self.detected.send_if_modified(|detected| {
            detected.retain(|id, _| is_member(*id));
            false
        });
    }

    /// Counts an election connection that a member has closed without dialling back. Returns
    /// whether that has happened so often that the member probably isn't an Apache ZooKeeper
    /// server.
    pub(crate) fn count_unanswered(&self, member: ServerId) -> bool {
        let mut unanswered = self.unanswered.lock();
        let count = unanswered.entry(member).or_insert(0);
        *count = count.saturating_add(1).min(MAX_UNANSWERED);
        *count == MAX_UNANSWERED
    }

    /// Whether a member has failed to dial back `MAX_UNANSWERED` times in a row.
    pub(crate) fn has_too_many_unanswered(&self, member: ServerId) -> bool {
        self.unanswered.lock().get(&member) == Some(&MAX_UNANSWERED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_only_expected_a_few_times_after_an_apache_vote_or_a_change() {
        let (kinds, member) = (PeerKinds::default(), ServerId(1));
        let expected = || (0..10).map(|_| u32::from(kinds.expect_silence(member)));
        kinds.record(member, DetectedKind::Apache(CancellationToken::new()));
        assert_eq!(expected().sum::<u32>(), 0);
        kinds.on_apache_vote(member, true);
        assert_eq!(expected().sum::<u32>(), MAX_UNANSWERED);
        kinds.on_ensemble_changed(|_| true);
        assert_eq!(expected().sum::<u32>(), MAX_UNANSWERED);
        kinds.confirm_rookeeper(member);
        kinds.on_ensemble_changed(|_| true);
        assert_eq!(expected().sum::<u32>(), 0);
    }
}
