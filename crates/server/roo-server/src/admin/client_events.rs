//! Records ended sessions and recursive deletes in the event log, which `roo events` and the web
//! console show. The replica thread only takes brief notes while it applies transactions; the
//! housekeeping thread periodically turns them into events here, and adds who the client was.
//!
//! Only the server to which a client is connected knows its address. That server may be down, so
//! the leader records these events, too.

use std::collections::{BTreeMap, BTreeSet};

use roo_proto::ids::{SessionId, Time};
use roo_status::events::{Event, Kind, Level};
use roo_telemetry::event_log::event;
use roo_units::message::Message;
use roo_units::{count, duration, message};

use super::connections::{ConnectionInfo, client_name};
use crate::access::Principal;
use crate::shared::Shared;
use crate::shared::removals::{NOTABLE_NODES, Removal};

/// A client's name, and when its last packet arrived.
type Client = (String, Option<Time>);

/// Turns the replica thread's notes into events.
pub(super) fn record(shared: &Shared) {
    let now = shared.clock.wall();
    shared.events.summarise_storms(now.0);
    // The replica thread may hang with this lock.
    let taken = shared
        .clients
        .removals
        .try_lock_for(std::time::Duration::from_millis(50))
        .map(|mut it| it.take(now));
    let Some((removals, dropped)) = taken.filter(|it| !it.0.is_empty()) else {
        return;
    };
    let is_proposer = shared.ensemble.role.lock().0.is_proposer();
    let clients = look_up(shared, &removals);
    for removal in removals {
        let client = clients.get(&SessionId(removal.session));
        if is_proposer || client.is_some() {
            shared.events.record(describe(shared, removal, client));
        }
    }
    if is_proposer && dropped > 0 {
        shared.events.count_dropped(Kind::SessionExpired, dropped);
    }
}

fn look_up(shared: &Shared, removals: &[Removal]) -> BTreeMap<SessionId, Client> {
    let mut sessions = BTreeSet::from_iter(removals.iter().map(|it| SessionId(it.session)));
    let connected = ConnectionInfo::all(shared).filter(|it| sessions.contains(&it.session));
    let mut clients = BTreeMap::from_iter(connected.filter_map(|it| {
        let details = it.details(shared)?;
        Some((
            it.session,
            (
                client_name(it.address, &details.ids),
                Some(details.last_active),
            ),
        ))
    }));
    sessions.retain(|it| !clients.contains_key(it));
    let gone = shared
        .clients
        .recent_disconnects
        .find(&Vec::from_iter(sessions));
    clients.extend(gone.into_iter().map(|it| {
        (
            it.session,
            (client_name(it.address, &it.ids), it.last_contact),
        )
    }));
    clients
}

fn describe(shared: &Shared, removal: Removal, client: Option<&Client>) -> Event {
    let Removal {
        kind,
        began_at,
        nodes,
        ..
    } = removal;
    let session = SessionId(removal.session).to_string();
    let last_contact_at = client
        .and_then(|it| it.1)
        .map(|it| shared.clock.wall_at(it).0);
    let client = client.map(|(name, _)| name.as_str());
    let between =
        |from: i64, to: i64| duration(u64::try_from(to.saturating_sub(from)).unwrap_or(0));
    let (level, is_detail, message) = match kind {
        Kind::SessionExpired => {
            let silence = last_contact_at.map(|at| between(at, began_at));
            let level = if nodes > 0 {
                Level::Warning
            } else {
                Level::Info
            };
            (level, false, expired(&session, client, silence, nodes))
        }
        Kind::Deletion => {
            let time = between(began_at, removal.ended_at);
            (
                Level::Info,
                nodes < NOTABLE_NODES,
                deleted(&session, client, &time, nodes),
            )
        }
        _ => (Level::Info, true, closed(&session, client, nodes)),
    };
    Event {
        at: began_at,
        session: Some(session),
        last_contact_at,
        paths: removal.paths,
        is_detail,
        ..event(kind, level, message)
    }
}

fn expired(session: &str, client: Option<&str>, silence: Option<String>, nodes: u64) -> Message {
    let some = count(nodes, "ephemeral node");
    match (client, silence) {
        (Some(client), Some(silence)) => message!(
            "session_expired",
            "session {session} of {client} expired {silence} after its last contact, with {some}",
            session, client, silence, nodes; some = some
        ),
        (Some(client), None) => message!(
            "session_expired.unknown_contact", "session {session} of {client} expired, with {some}",
            session, client, nodes; some = some
        ),
        (None, _) => message!(
            "session_expired.unknown_client", "session {session} expired, with {some}",
            session, nodes; some = some
        ),
    }
}

fn deleted(session: &str, client: Option<&str>, time: &str, nodes: u64) -> Message {
    match client {
        Some(client) => message!(
            "deletion",
            "session {session} of {client} deleted {nodes} nodes of a subtree in {time}",
            session,
            client,
            nodes,
            time
        ),
        None => message!(
            "deletion.unknown_client",
            "session {session} deleted {nodes} nodes of a subtree in {time}",
            session,
            nodes,
            time
        ),
    }
}

fn closed(session: &str, client: Option<&str>, nodes: u64) -> Message {
    let some = count(nodes, "ephemeral node");
    match client {
        Some(client) => message!(
            "session_closed", "session {session} of {client} was closed, with {some}",
            session, client, nodes; some = some
        ),
        None => message!(
            "session_closed.unknown_client", "session {session} was closed, with {some}",
            session, nodes; some = some
        ),
    }
}

/// Records that an operator ends a session.
pub(super) fn record_kill(shared: &Shared, session: SessionId, operator: &Principal) {
    let text = message!(
        "session_killed",
        "ending session {session} at the request of {client}",
        session,
        client = client_name(operator.address, &operator.ids)
    );
    shared.events.record(Event {
        session: Some(session.to_string()),
        ..event(Kind::Ensemble, Level::Info, text)
    });
}
