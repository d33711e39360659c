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
use roo_units::{count, duration};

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
    let who = client.map_or_else(
        || format!("session {session}"),
        |(name, _)| format!("session {session} of {name}"),
    );
    let between =
        |from: i64, to: i64| duration(u64::try_from(to.saturating_sub(from)).unwrap_or(0));
    let ephemerals = count(nodes, "ephemeral node");
    let (level, is_detail, text) = match kind {
        Kind::SessionExpired => {
            let silence = last_contact_at
                .map(|at| format!(" {} after its last contact", between(at, began_at)));
            let level = if nodes > 0 {
                Level::Warning
            } else {
                Level::Info
            };
            (
                level,
                false,
                format!(
                    "{who} expired{}, with {ephemerals}",
                    silence.unwrap_or_default()
                ),
            )
        }
        Kind::Deletion => (
            Level::Info,
            nodes < NOTABLE_NODES,
            format!(
                "{who} deleted {nodes} nodes of a subtree in {}",
                between(began_at, removal.ended_at)
            ),
        ),
        _ => (
            Level::Info,
            true,
            format!("{who} was closed, with {ephemerals}"),
        ),
    };
    Event {
        at: began_at,
        session: Some(session),
        last_contact_at,
        paths: removal.paths,
        is_detail,
        ..event(kind, level, text)
    }
}

/// Records that an operator ends a session.
pub(super) fn record_kill(shared: &Shared, session: SessionId, operator: &Principal) {
    let text = format!(
        "ending session {session} at the request of {}",
        client_name(operator.address, &operator.ids)
    );
    shared.events.record(Event {
        session: Some(session.to_string()),
        ..event(Kind::Ensemble, Level::Info, text)
    });
}
