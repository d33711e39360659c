//! Lets observers replicate from a follower instead of the leader, through the follower's
//! `observerMasterPort`. Java: `ObserverMaster`.
//!
//! As an observer under an Apache ZooKeeper leader, this server connects to that port of an Apache
//! ZooKeeper follower. As a voter, it relays Apache ZooKeeper observers to its leader.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use roo_proto::ensemble::{Ensemble, Member, MemberRole};
use roo_proto::ids::ServerId;
use roo_proto::settings::Listen;
use tokio::io::copy;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::link::open_to;
use super::peers::is_apache;
use crate::events::RefusalReason;
use crate::limits::{BACK_OFF_MAX, MAX_RELAYED};
use crate::refusal::{Refusal, RefusedPeer};
use crate::stream::PeerStream;
use crate::transport::Shared;
use crate::transport::admission::comes_from_member;
use crate::transport::dial::connect;
use crate::transport::listen::{BIND_RETRY_PAUSE, bind};

/// The followers that an observer should try before its leader, with `port` in place of their peer
/// ports. Empty if `me` isn't an observer or there is no `port`. The counter `searches` rotates the
/// list, so that each call starts with a different follower.
fn candidate_followers(
    searches: &AtomicUsize,
    (me, port): (ServerId, Option<u16>),
    ensemble: &Ensemble,
    leader: ServerId,
) -> Vec<(ServerId, Member)> {
    let own = ensemble.members.get(&me);
    let (Some(port), Some(MemberRole::Observer)) = (port, own.map(|member| member.role)) else {
        return Vec::new();
    };
    let followers = ensemble.members.iter().filter(|(id, member)| {
        let is_voter = member.role == MemberRole::Voter;
        is_voter && **id != leader
    });
    let mut followers: Vec<(ServerId, Member)> = followers
        .map(|(id, member)| {
            let mut member = member.clone();
            for address in &mut member.addresses {
                address.peer_port = port;
            }
            (*id, member)
        })
        .collect();
    let search = searches.fetch_add(1, Ordering::Relaxed);
    let first = search.checked_rem(followers.len()).unwrap_or(0);
    followers.rotate_left(first);
    followers
}

/// Connects to an Apache follower that serves observers. Waits a moment for one, since a follower
/// that has just started doesn't serve them yet. `None` if this server must follow the leader.
pub(crate) async fn open(
    shared: &Arc<Shared>,
    ensemble: &Ensemble,
    leader: ServerId,
) -> Option<(ServerId, (PeerStream, BytesMut))> {
    let parameters = &shared.parameters;
    let own = (parameters.id, parameters.observer_master_port);
    let deadline = Instant::now() + parameters.connect_timeout;
    loop {
        let mut has_apache_follower = false;
        for (follower, member) in
            candidate_followers(&shared.observer_master_searches, own, ensemble, leader)
        {
            if !is_apache(shared, follower).await {
                continue;
            }
            match open_to(shared, follower, &member).await {
                Ok(opened) => return Some((follower, opened)),
                Err(why) => tracing::debug!("cannot observe server {}: {why}", follower.0),
            }
            has_apache_follower = true;
        }
        if !has_apache_follower || Instant::now() >= deadline {
            return None;
        }
        sleep(BACK_OFF_MAX).await;
    }
}

/// Serves Apache's observers if the configuration has a port for them and this server votes.
pub(crate) async fn serve(shared: Arc<Shared>) {
    let Some(port) = shared.parameters.observer_master_port else {
        return;
    };
    let own = shared.member(shared.parameters.id);
    let Some(own) = own.filter(|own| own.role == MemberRole::Voter) else {
        return;
    };
    let Some(listeners) = listen(&shared, &own, port).await else {
        return;
    };
    let permits = Arc::new(Semaphore::new(MAX_RELAYED));
    for listener in listeners {
        let accept = accept(Arc::clone(&shared), listener, Arc::clone(&permits));
        shared.tasks.spawn(accept);
    }
}

/// Binds the port, and retries every second. `None` when this server stops.
async fn listen(shared: &Shared, own: &Member, port: u16) -> Option<Vec<TcpListener>> {
    let mut is_reported = false;
    loop {
        let address = own.addresses.first()?.host.clone();
        let host = match shared.parameters.listen {
            Listen::OwnAddresses => Some(address),
            Listen::AllInterfaces => None,
        };
        match bind(&(host, port)).await {
            Ok(bound) => return Some(bound),
            Err(error) if !is_reported => {
                is_reported = true;
                tracing::warn!(
                    "cannot listen on port {port}: {error}; until then, Apache's observers must use \
                     other servers (observerMasterPort)"
                );
            }
            Err(_) => {}
        }
        tokio::select! {
            () = shared.stop.cancelled() => return None,
            () = sleep(BIND_RETRY_PAUSE) => {}
        }
    }
}

async fn accept(shared: Arc<Shared>, listener: TcpListener, permits: Arc<Semaphore>) {
    loop {
        // Limit: further observers wait until another one leaves.
        let (permit, accepted) = tokio::select! {
            () = shared.stop.cancelled() => return,
            next = async {
                (Arc::clone(&permits).acquire_owned().await, listener.accept().await)
            } => next,
        };
        let (Ok(permit), Ok((stream, from))) = (permit, accepted) else {
            sleep(BIND_RETRY_PAUSE).await;
            continue;
        };
        let this = Arc::clone(&shared);
        shared.tasks.spawn(async move {
            let ended = tokio::select! {
                () = this.stop.cancelled() => Ok(()),
                ended = relay(&this, stream, from) => ended,
            };
            if let Err(why) = ended {
                tracing::debug!("an observer at {from} is no longer served: {why}");
            }
            drop(permit);
        });
    }
}

// Compat: C-221 in differences.md: (observers are relayed to the leader, not served from this
// server's data)
/// Carries an observer's bytes to the leader and back. The leader only sees this server's address,
/// so the observer's own is checked here.
async fn relay(shared: &Arc<Shared>, mut stream: TcpStream, from: SocketAddr) -> io::Result<()> {
    let ensemble = shared.ensemble();
    if !comes_from_member(shared, &ensemble, from).await {
        let text = format!(
            "an observer at {from} is refused: no server.N line names its address; correct the lines"
        );
        let refused = Refusal::new(RefusalReason::NotAMember, text);
        shared
            .refusal_log
            .report(&RefusedPeer::Host(from.ip()), refused);
        return Ok(());
    }
    // Without a link to a leader, this server may be the leader, so it relays to its own peer port.
    // If it isn't the leader, the observer is refused there.
    let leader = shared.registry.followed_leader();
    let leader = leader.unwrap_or(shared.parameters.id);
    let addresses = ensemble
        .members
        .get(&leader)
        .map(|leader| &leader.addresses);
    let addresses = addresses.map_or(&[][..], Vec::as_slice);
    let connected = connect(shared, leader, addresses).await;
    let (mut upstream, _) = connected.map_err(io::Error::other)?;
    stream.set_nodelay(true)?;
    // When either side closes, both connections are dropped, and the observer must reconnect.
    let (mut observer, mut to_observer) = stream.split();
    let (mut leader, mut to_leader) = upstream.split();
    tokio::select! {
        ended = copy(&mut observer, &mut to_leader) => ended?,
        ended = copy(&mut leader, &mut to_observer) => ended?,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observers_take_turns_with_the_followers() {
        let text = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nserver.4=d:1:2:observer";
        let ensemble = Ensemble::parse(text).unwrap();
        let searches = AtomicUsize::new(0);
        let candidate_followers = |me: i64, port| {
            let found =
                candidate_followers(&searches, (ServerId(me), port), &ensemble, ServerId(1));
            let found = found.into_iter();
            found
                .map(|(id, member)| (id.0, member.addresses[0].peer_port))
                .collect::<Vec<_>>()
        };
        assert_eq!(candidate_followers(4, Some(7)), [(2, 7), (3, 7)]);
        assert_eq!(candidate_followers(4, Some(7)), [(3, 7), (2, 7)]);
        assert_eq!(candidate_followers(4, None), []);
        assert_eq!(
            candidate_followers(3, Some(7)),
            [],
            "a voter follows the leader"
        );
    }
}
