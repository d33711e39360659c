//! Passes leadership to another server: at an operator's request, and before the server stops. The
//! transfer itself is Zab's; this module picks the successor and waits for the outcome.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use roo_proto::ensemble::weight;
use roo_proto::ids::ServerId;
use roo_replica::Role;
use roo_replica::event::Event;
use roo_units::message;
use roo_units::message::Message;
use roo_zab::message::TransferReason;
use roo_zab::status::{LinkStatus, Phase, Status};
use roo_zab::{PeerKind, Zab};

use crate::admin::Admin;
use crate::shared::Shared;
use crate::shared::inbox::Input;

/// How long a stopping leader tries to hand over leadership.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The part of that for its first choice. If that follower is frozen, Zab only gives up after the
/// heartbeat timeout, which may be longer.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time between two checks of a transfer in progress.
const INTERVAL: Duration = Duration::from_millis(2);

/// The followers that can lead next: by priority, then the most up-to-date first.
pub(crate) fn candidates(shared: &Shared, zab: &Status) -> Vec<ServerId> {
    let ensemble = shared.ensemble.active.lock().clone();
    let can_lead =
        |link: &&LinkStatus| link.synced && !link.observer && weight(&ensemble, link.peer) > 0;
    let mut links: Vec<&LinkStatus> = zab.links.iter().filter(can_lead).collect();
    links.sort_by_key(|link| Reverse((link.priority, link.acked, link.peer)));
    links.iter().map(|link| link.peer).collect()
}

/// Whether this server still leads after an attempt to hand over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// The server has stepped down, or wasn't the leader.
    Released,
    /// The handover failed or didn't complete in time.
    Retained,
}

/// Starts a transfer, and waits for this server to step down. Zab silently drops a transfer whose
/// target doesn't respond.
pub(crate) fn transfer(
    admin: &Admin,
    to: ServerId,
    epoch: u32,
    deadline: Instant,
    reason: TransferReason,
    why: &Message,
) -> Leadership {
    admin.shared.events.info(message!(
        "handover",
        "handing over leadership to server {to}: {cause}",
        to = to.0,
        cause = why
    ));
    let event = Event::Zab(roo_zab::Event::TransferLeadership { to, reason });
    admin.shared.inbox.push(Input::Event(event));
    let mut has_stepped_down = false;
    await_zab(admin, deadline, Zab::status, |zab| {
        has_stepped_down = zab.phase != Phase::Broadcasting || zab.epoch != epoch;
        has_stepped_down || !zab.transferring
    });
    if has_stepped_down {
        Leadership::Released
    } else {
        Leadership::Retained
    }
}

/// If this server is the leader, hands over leadership and waits until the successor no longer
/// needs this server for a quorum, for at most about [`HANDOVER_TIMEOUT`].
pub(crate) fn before_stop(admin: &Admin) -> Leadership {
    if !matches!(admin.shared.ensemble.role.lock().0, Role::Leading { .. }) {
        return Leadership::Released;
    }
    match hand_over(admin, Instant::now() + HANDOVER_TIMEOUT) {
        Ok(()) => {
            tracing::info!("handed over leadership");
            Leadership::Released
        }
        Err(why) => {
            tracing::info!("stopping without a handover: {why}");
            Leadership::Retained
        }
    }
}

fn hand_over(admin: &Admin, deadline: Instant) -> Result<(), &'static str> {
    const NO_RESPONSE: &str = "no follower has taken over in time";
    let shared = &admin.shared;
    let mut tried = BTreeSet::new();
    loop {
        let zab = query(admin, deadline, Zab::status).ok_or(NO_RESPONSE)?;
        if zab.phase != Phase::Broadcasting {
            break;
        }
        let candidates = candidates(shared, &zab);
        if !is_quorum(shared, candidates.iter().copied()) {
            return Err("the other servers that are in sync aren't a quorum");
        }
        // After a handover, Apache's servers would hold an election, which this server could win.
        // The link shows at once that a server has gone back to Apache; a probe shows it later.
        let is_rookeeper = |link: &LinkStatus| {
            link.kind == PeerKind::RooKeeper && shared.ensemble.is_rookeeper(link.peer)
        };
        let mut links = (zab.links.iter()).filter(|link| candidates.contains(&link.peer));
        if !links.all(is_rookeeper) {
            return Err("some voters run Apache ZooKeeper, or this server can't connect to them");
        }
        let attempt_deadline = if tried.is_empty() && candidates.len() > 1 {
            Instant::now() + FIRST_ATTEMPT_TIMEOUT
        } else {
            deadline
        };
        let next = candidates.into_iter().find(|peer| tried.insert(*peer));
        if transfer(
            admin,
            next.ok_or(NO_RESPONSE)?,
            zab.epoch,
            attempt_deadline,
            TransferReason::Shutdown,
            &message!("handover_cause.stopping", "this server is stopping"),
        ) == Leadership::Released
        {
            break;
        }
    }
    // A successor that loses its quorum steps down, so it needs this server until enough of the
    // others have caught up. They never will if they are stopping, too.
    let mut is_dispensable = false;
    await_zab(admin, deadline, Zab::is_dispensable, |latest| {
        is_dispensable = latest;
        is_dispensable || !may_reach_quorum(admin)
    });
    is_dispensable.then_some(()).ok_or(NO_RESPONSE)
}

fn is_quorum(shared: &Shared, servers: impl Iterator<Item = ServerId>) -> bool {
    let ensemble = shared.ensemble.active.lock().clone();
    ensemble.has_quorum_in(&servers.collect())
}

/// Whether the other voters can form a quorum, not counting those known to be unreachable.
fn may_reach_quorum(admin: &Admin) -> bool {
    let view = &admin.shared.ensemble;
    let mut others: BTreeSet<ServerId> = view.active.lock().voters().collect();
    if let Some(member) = &admin.config.ensemble {
        others.remove(&member.me);
    }
    for (peer, info) in view.peers.lock().iter() {
        if let (Some(peer), Some((false, _))) = (peer, info.reachable) {
            others.remove(&peer);
        }
    }
    is_quorum(&admin.shared, others.into_iter())
}

/// Reads from Zab; `None` if the replica thread doesn't answer before the deadline.
fn query<T: Send + 'static>(admin: &Admin, deadline: Instant, read: fn(&Zab) -> T) -> Option<T> {
    let left = deadline.checked_duration_since(Instant::now())?;
    admin.query_within(left, move |replica| replica.zab().map(read))?
}

/// Polls Zab with `read` until the result satisfies `condition`. Returns false if the deadline
/// passes first.
fn await_zab<T: Send + 'static>(
    admin: &Admin,
    deadline: Instant,
    read: fn(&Zab) -> T,
    mut condition: impl FnMut(T) -> bool,
) -> bool {
    while let Some(value) = query(admin, deadline, read) {
        if condition(value) {
            return true;
        }
        thread::park_timeout(INTERVAL);
    }
    false
}
