//! Hands leadership over, for example before the leader is restarted.

use roo_proto::ids::ServerId;
use roo_replica::event::Event;
use roo_zab::Zab;
use roo_zab::status::{LinkStatus, Phase};
use serde::{Deserialize, Serialize};

use super::{Answer, Call, Context};
use crate::inbox::Input;

/// The answer to `leader_transfer`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Transfer {
    /// The server that leads next.
    pub to: i64,
}

/// Makes the server in the argument `to` the leader, or else the follower that has acknowledged the
/// most.
pub(super) fn transfer(context: &mut Context, call: &Call) -> Result<Answer, String> {
    let admin = &context.admin;
    let status = admin.ask(|replica| replica.zab().map(Zab::status));
    let status = status.ok_or("the server is too busy to answer: try again")?;
    let zab = status.ok_or("a standalone server has no followers")?;
    if zab.phase != Phase::Broadcasting {
        return Err(zab.leader.map_or_else(
            || "there is no leader".to_owned(),
            |leader| format!("server {} leads, so ask that one", leader.0),
        ));
    }
    let ensemble = admin.shared.ensemble.current.lock().clone();
    let can_lead = |link: &&LinkStatus| {
        link.synced && !link.observer && roo_zab::weight(&ensemble, link.peer) > 0
    };
    let candidates = zab.links.iter().filter(can_lead);
    let to = match call.arguments.get("to") {
        None => candidates
            .max_by_key(|link| (link.acked, link.peer))
            .map(|link| link.peer)
            .ok_or("no other voting server is in sync")?,
        Some(text) => {
            let id = text.parse().map(ServerId);
            let id = id.map_err(|_| format!("{}: not a server's id", text.escape_debug()))?;
            if !ensemble.members.contains_key(&id) {
                return Err(format!("there is no server {}", id.0));
            }
            let mut ids = candidates.map(|link| link.peer);
            ids.find(|peer| *peer == id).ok_or_else(|| {
                format!(
                    "server {} can't lead now: it has no vote, or isn't in sync",
                    id.0
                )
            })?
        }
    };
    let event = Event::Zab(roo_zab::Event::TransferLeadership { to });
    // The change closes all connections.
    Answer::new(
        &Transfer { to: to.0 },
        Vec::new(),
        Some(Input::Event(event)),
    )
}
