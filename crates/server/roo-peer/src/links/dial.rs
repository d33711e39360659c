//! Dials the other members, with gRPC or with Apache ZooKeeper's protocol. Connections for
//! notifications (election votes) are redialled whenever they break. A link to a leader is dialled
//! only once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::ServerId;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::apache::peers::is_apache;
use crate::events::PeerEvent;
use crate::limits::{BACK_OFF_MAX, BACK_OFF_MIN};
use crate::transport::Shared;
use crate::transport::dial::DialError;
use crate::transport::elections::{LatestNotification, MemberDialler};
use crate::transport::kinds::DetectedKind;
use crate::transport::registry::Link;
use crate::{apache, grpc};

/// Dials the peer of a new link, and serves the link until it ends.
pub(super) async fn dial_link(shared: Arc<Shared>, link: Arc<Link>) {
    let is_apache = tokio::select! {
        biased;
        () = link.closing.cancelled() => false,
        () = shared.stop.cancelled() => false,
        is_apache = is_apache(&shared, link.peer) => is_apache,
    };
    // A gRPC dial reports why a waiting process opens no link.
    if is_apache && shared.instances.has_joined().await {
        apache::link::dial(&shared, &link).await;
    } else {
        grpc::link::dial(&shared, &link).await;
    }
}

/// Starts dialling new members, and stops dialling removed ones.
pub(super) fn dial_members(shared: &Arc<Shared>, ensemble: &Ensemble) {
    if !shared.is_listening.load(Ordering::SeqCst) {
        return;
    }
    let mut members = shared.elections.members.lock();
    members.retain(|id, member| {
        let is_member = ensemble.members.contains_key(id);
        if !is_member {
            member.removed.cancel();
        }
        is_member
    });
    for peer in ensemble.members.keys().copied() {
        if peer == shared.parameters.id || members.contains_key(&peer) {
            continue;
        }
        let member = Arc::new(MemberDialler {
            newest: watch::Sender::default(),
            dial_now: Notify::new(),
            redial: Notify::new(),
            is_open: AtomicBool::new(false),
            removed: shared.stop.child_token(),
        });
        let dial_task = keep_dialling(Arc::clone(shared), peer, Arc::clone(&member));
        shared.tasks.spawn(dial_task);
        members.insert(peer, member);
    }
}

/// Keeps dialling a member until it is removed.
async fn keep_dialling(shared: Arc<Shared>, peer: ServerId, member: Arc<MemberDialler>) {
    let MemberDialler {
        newest,
        is_open,
        removed,
        ..
    } = &*member;
    let mut pause = BACK_OFF_MIN;
    let mut was_reachable = None;
    loop {
        let began = Instant::now();
        let ended = removed.child_token();
        let dialled = tokio::select! {
            biased;
            () = removed.cancelled() => return,
            dialled = connect(&shared, peer, newest, &ended) => dialled,
        };
        match dialled {
            Ok(connected) => {
                // Subscribe first: the `Reachable` event may cause a redial at once.
                let redial = member.redial.notified();
                // Also set `is_open` before that event. Otherwise, the votes that it triggers would
                // be sent both on this stream and on the one that the peer has dialled.
                let is_grpc = matches!(connected, ElectionConnection::Grpc(_));
                is_open.store(is_grpc, Ordering::SeqCst);
                let took = began.elapsed();
                shared.events.deliver(PeerEvent::Reachable { peer, took });
                was_reachable = Some(true);
                let connected_at = Instant::now();
                match connected {
                    ElectionConnection::Grpc(incoming) => {
                        tokio::select! {
                            () = grpc::elections::receive(&shared, peer, *incoming, &ended) => {}
                            () = redial => {}
                        }
                        is_open.store(false, Ordering::SeqCst);
                    }
                    ElectionConnection::Apache(connection) => tokio::select! {
                        () = apache::elections::stay_connected(&shared, peer, connection) => {}
                        () = removed.cancelled() => {}
                        () = redial => {}
                    },
                }
                // Keep backing off after a short-lived stream: another server may be using the same
                // id.
                if connected_at.elapsed() > BACK_OFF_MAX {
                    pause = BACK_OFF_MIN;
                }
                ended.cancel();
            }
            Err(DialError::Unreachable(why)) => {
                if was_reachable != Some(false) {
                    tracing::info!("cannot reach server {}: {why}", peer.0);
                }
            }
            Err(DialError::Refused) => {}
        }
        if removed.is_cancelled() {
            return;
        }
        shared.kinds.forget_rookeeper(peer);
        if was_reachable != Some(false) {
            shared.events.deliver(PeerEvent::Unreachable { peer });
            was_reachable = Some(false);
        }
        pause = back_off(began, pause, &member).await;
    }
}

/// A connection for notifications.
enum ElectionConnection {
    /// A stream that this server has opened.
    Grpc(Box<grpc::Frames>),
    /// The single connection with an Apache ZooKeeper server; the token is cancelled when it ends.
    Apache(CancellationToken),
}

/// Connects to a member in the protocol that it speaks.
async fn connect(
    shared: &Arc<Shared>,
    peer: ServerId,
    newest: &LatestNotification,
    ended: &CancellationToken,
) -> Result<ElectionConnection, DialError> {
    if !shared.instances.has_joined().await {
        return Err(DialError::Refused);
    }
    let kind = apache::elections::detect_kind(shared, peer).await;
    if let DetectedKind::Apache(connection) = kind.map_err(DialError::Unreachable)? {
        return Ok(ElectionConnection::Apache(connection));
    }
    let incoming = grpc::elections::dial(shared, peer, newest.subscribe(), ended).await?;
    Ok(ElectionConnection::Grpc(Box::new(incoming)))
}

/// Waits until the next attempt is due, and returns the pause to use after that attempt.
async fn back_off(began: Instant, pause: Duration, member: &MemberDialler) -> Duration {
    tokio::select! {
        () = member.removed.cancelled() => pause,
        () = sleep_until(began + pause) => (2 * pause).min(BACK_OFF_MAX),
        () = member.dial_now.notified() => {
            sleep_until(began + BACK_OFF_MIN).await;
            BACK_OFF_MIN
        }
    }
}
