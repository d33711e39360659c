//! The newest notification (election vote) for each peer, and the connections that carry it. Each
//! server dials all members and sends its notifications on these connections.
//!
//! A joiner isn't a member yet, so it can't be dialled, and neither can a member that doesn't know
//! yet that it was added. Notifications to them go back on the connections that they dialled.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use roo_proto::ids::ServerId;
use roo_zab::Notification;
use roo_zab::message::PeerState;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;

use super::{Shared, message_size};
use crate::events::{PeerEvent, Permit, RefusalReason};
use crate::limits::{DUPLICATE_ID_COUNT, DUPLICATE_ID_WINDOW, NOTIFICATION_BUDGET_BYTES};
use crate::refusal::{Refusal, RefusedPeer};

pub(crate) type LatestNotification = watch::Sender<Option<Notification>>;
pub(crate) type Subscription = watch::Receiver<Option<Notification>>;

#[derive(Default)]
pub(crate) struct Elections {
    /// The members that this server dials.
    pub(crate) members: Mutex<BTreeMap<ServerId, Arc<MemberDialler>>>,
    /// The streams that peers have dialled; a new one replaces the peer's older one.
    callers: Mutex<BTreeMap<ServerId, CallerConnection>>,
    /// For each peer, how many times its open stream was replaced, and when counting began.
    replacements: Mutex<BTreeMap<ServerId, (u32, Instant)>>,
}

/// A member that this server keeps dialling.
pub(crate) struct MemberDialler {
    pub(crate) newest: LatestNotification,
    /// Triggers the next attempt without waiting for the pause to end.
    pub(crate) dial_now: Notify,
    /// Ends the open stream, so that a new one is dialled.
    pub(crate) redial: Notify,
    /// Whether the stream to the member is open.
    pub(crate) is_open: AtomicBool,
    /// Cancelled when the member leaves the ensemble, or this server shuts down.
    pub(crate) removed: CancellationToken,
}

struct CallerConnection {
    newest: LatestNotification,
    ended: CancellationToken,
}

impl Elections {
    pub(crate) fn notify(&self, to: ServerId, notification: Notification) {
        if let Some(member) = self.members.lock().get(&to) {
            member.newest.send_replace(Some(notification.clone()));
            member.dial_now.notify_one();
            if member.is_open.load(Ordering::SeqCst) {
                return;
            }
        }
        if let Some(caller) = self.callers.lock().get(&to) {
            caller.newest.send_replace(Some(notification));
        }
    }

    pub(crate) fn forget_votes(&self) {
        for member in self.members.lock().values() {
            member.newest.send_if_modified(|newest| {
                newest.take_if(|it| it.state == PeerState::Looking);
                // The open streams have nothing new to send.
                false
            });
        }
    }

    /// Records that a peer's new stream has replaced one that was still open. Once, this means that
    /// the peer restarted before we noticed the broken stream. If it keeps happening, two servers
    /// have the same id, which is reported.
    pub(crate) fn on_stream_replaced(&self, shared: &Shared, peer: ServerId, remote: SocketAddr) {
        let now = Instant::now();
        let is_duplicate_id = {
            let mut replacements = self.replacements.lock();
            replacements.retain(|_, (_, since)| now.duration_since(*since) < DUPLICATE_ID_WINDOW);
            let (count, _) = replacements.entry(peer).or_insert((0, now));
            *count += 1;
            *count >= DUPLICATE_ID_COUNT
        };
        if is_duplicate_id {
            let id = peer.0;
            let text = format!(
                "two servers claim to be server {id}: one keeps connecting from {remote} while \
                 the other is connected; give each server its own myid"
            );
            let refused_peer = RefusedPeer::DuplicateId(peer);
            shared
                .refusal_log
                .report(&refused_peer, Refusal::new(RefusalReason::SameId, text));
        }
    }

    /// Returns the notifications for a peer that has a connection in Apache's protocol, beginning
    /// with the newest one.
    pub(crate) fn outgoing(&self, peer: ServerId, ended: &CancellationToken) -> Subscription {
        if let Some(member) = self.members.lock().get(&peer) {
            return member.newest.subscribe();
        }
        self.register(peer, ended).0
    }

    /// Records a connection that a peer has dialled, and ends its older one. Returns the
    /// notifications to send back, and whether the older one was still open.
    pub(crate) fn register(
        &self,
        peer: ServerId,
        ended: &CancellationToken,
    ) -> (Subscription, bool) {
        let (newest, subscription) = watch::channel(None);
        let caller = CallerConnection {
            newest,
            ended: ended.clone(),
        };
        let older = self.callers.lock().insert(peer, caller);
        let open = older.filter(|older| !older.ended.is_cancelled());
        (
            subscription,
            open.inspect(|older| older.ended.cancel()).is_some(),
        )
    }

    /// Forgets a connection that a peer has dialled, if it has ended.
    pub(crate) fn forget_ended(&self, peer: ServerId) {
        let mut callers = self.callers.lock();
        let caller = callers.get(&peer);
        if caller.is_some_and(|caller| caller.ended.is_cancelled()) {
            callers.remove(&peer);
        }
    }

    /// Dials a peer without delay, because it has just connected to us.
    pub(crate) fn dial_now(&self, peer: ServerId) {
        if let Some(member) = self.members.lock().get(&peer) {
            member.dial_now.notify_one();
        }
    }
}

/// Closes and redials the election stream to a peer. A non-member is never dialled, and is reported
/// as reachable at once.
pub(crate) fn redial(shared: &Shared, peer: ServerId) {
    let member = shared.elections.members.lock().get(&peer).cloned();
    let Some(member) = member else {
        let took = Duration::ZERO;
        return shared.events.deliver(PeerEvent::Reachable { peer, took });
    };
    member.redial.notify_waiters();
    member.dial_now.notify_one();
}

/// The newest notification, and then each new one.
pub(crate) fn notifications(newest: Subscription) -> impl Stream<Item = Notification> {
    WatchStream::new(newest).filter_map(|newest| newest)
}

/// Limits the notifications of one connection that wait to be processed.
pub(crate) struct ReceiveBudget(Arc<Semaphore>);

impl ReceiveBudget {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(NOTIFICATION_BUDGET_BYTES)))
    }

    /// Waits until the budget has room for a notification, then passes it to the server.
    pub(crate) async fn deliver(
        &self,
        shared: &Shared,
        from: ServerId,
        notification: Notification,
    ) {
        let bytes = message_size::of_notification(&notification).min(NOTIFICATION_BUDGET_BYTES);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if let Ok(permit) = Arc::clone(&self.0).acquire_many_owned(bytes).await {
            shared.events.deliver(PeerEvent::Notified {
                from,
                notification,
                permit: Permit::new(permit),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::looking;

    #[test]
    fn a_new_stream_gets_no_vote_from_a_finished_election() {
        let (elections, peer) = (Elections::default(), ServerId(1));
        let member = Arc::new(MemberDialler {
            newest: watch::Sender::default(),
            dial_now: Notify::new(),
            redial: Notify::new(),
            is_open: AtomicBool::new(false),
            removed: CancellationToken::new(),
        });
        elections.members.lock().insert(peer, Arc::clone(&member));
        elections.notify(peer, looking(1));
        assert!(member.newest.borrow().is_some());
        elections.forget_votes();
        assert!(member.newest.borrow().is_none());
    }
}
