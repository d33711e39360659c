//! Which protocol each member speaks.
//!
//! A member is either a RooKeeper server or an Apache ZooKeeper server, and can be replaced by one
//! of the other kind at any time. So this server only remembers its kind while they are connected,
//! and then finds out again.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::limits::{APACHE_GRACE_PERIOD, MAX_UNANSWERED};

/// What a member is at the moment.
#[derive(Clone, Debug)]
pub(crate) enum KnownPeer {
    /// It speaks gRPC.
    RooKeeper,
    /// It speaks Apache's protocol. The token is cancelled when its election connection ends.
    Apache(CancellationToken),
}

impl KnownPeer {
    fn has_ended(&self) -> bool {
        matches!(self, Self::Apache(connection) if connection.is_cancelled())
    }
}

/// The kinds of the members that are connected.
#[derive(Default)]
pub(crate) struct PeerKinds {
    known: watch::Sender<BTreeMap<ServerId, KnownPeer>>,
    /// How often in a row a member has closed election connections without dialling back.
    unanswered: Mutex<BTreeMap<ServerId, u32>>,
    /// The Apache ZooKeeper servers whose election connection has ended, and when.
    left: Mutex<BTreeMap<ServerId, Instant>>,
}

impl PeerKinds {
    /// Records what a member is. If it had an election connection, that ends.
    pub(crate) fn learn(&self, member: ServerId, kind: KnownPeer) {
        if matches!(kind, KnownPeer::Apache(_)) {
            self.unanswered.lock().remove(&member);
        }
        self.left.lock().remove(&member);
        self.known.send_modify(|known| {
            if let Some(KnownPeer::Apache(older)) = known.insert(member, kind) {
                older.cancel();
            }
        });
    }

    /// Waits until it is known what a member is.
    pub(crate) async fn wait(&self, member: ServerId) -> KnownPeer {
        let mut known = self.known.subscribe();
        loop {
            let kind = known.borrow_and_update().get(&member).cloned();
            if let Some(kind) = kind
                && !kind.has_ended()
            {
                return kind;
            }
            if known.changed().await.is_err() {
                // The sender lives as long as `self`.
                return KnownPeer::RooKeeper;
            }
        }
    }

    /// Ends the election connection of a member, if it has one.
    pub(crate) fn disconnect(&self, member: ServerId) {
        if let Some(KnownPeer::Apache(connection)) = self.known.borrow().get(&member) {
            connection.cancel();
        }
    }

    /// Forgets a member whose election connection has ended.
    pub(crate) fn forget_ended(&self, member: ServerId) {
        if self.forget(member, KnownPeer::has_ended) {
            self.left.lock().insert(member, Instant::now());
        }
    }

    /// Whether a member was an Apache ZooKeeper server a moment ago. Such a server closes its
    /// election port for a moment when the ensemble changes.
    pub(crate) fn was_apache(&self, member: ServerId) -> bool {
        let left = self.left.lock().get(&member).copied();
        left.is_some_and(|at| at.elapsed() < APACHE_GRACE_PERIOD)
    }

    /// Forgets a member that spoke gRPC.
    pub(crate) fn forget_rookeeper(&self, member: ServerId) {
        self.forget(member, |kind| matches!(kind, KnownPeer::RooKeeper));
    }

    fn forget(&self, member: ServerId, fits: impl Fn(&KnownPeer) -> bool) -> bool {
        self.known.send_if_modified(|known| {
            let fits = known.get(&member).is_some_and(fits);
            fits && known.remove(&member).is_some()
        })
    }

    /// Forgets all servers that are no longer members.
    pub(crate) fn keep(&self, is_member: impl Fn(ServerId) -> bool) {
        self.unanswered.lock().retain(|id, _| is_member(*id));
        self.left.lock().retain(|id, _| is_member(*id));
        self.known.send_if_modified(|known| {
            known.retain(|id, _| is_member(*id));
            false
        });
    }

    /// Counts an election connection that a member has closed without dialling back. Returns
    /// whether that has happened so often that the member is probably no Apache ZooKeeper server.
    pub(crate) fn count_unanswered(&self, member: ServerId) -> bool {
        let mut unanswered = self.unanswered.lock();
        let count = unanswered.entry(member).or_insert(0);
        *count = count.saturating_add(1).min(MAX_UNANSWERED);
        *count == MAX_UNANSWERED
    }

    /// Whether [`Self::count_unanswered`] has returned true, and nothing has changed since.
    pub(crate) fn is_unanswered(&self, member: ServerId) -> bool {
        self.unanswered.lock().get(&member) == Some(&MAX_UNANSWERED)
    }
}
