//! Records each change of this server's role (such as leader or follower) with its cause and
//! duration, and each change of the ensemble's members. `roo events` and the web console show them.

use std::cell::Cell;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Time;
use roo_replica::{Replica, Role};
use roo_telemetry::event_log::EventLog;
use roo_units::server_list;
use roo_zab::effect::CloseReason;
use roo_zab::message::TransferReason;

#[derive(Debug)]
pub(crate) struct RoleEvents {
    /// Why the last leader was lost; `None` if none was lost since this server started.
    cause: Option<String>,
    /// When that leader was lost, or else when this server started.
    since: Time,
    /// Why this server closed the first link in its current role. A learner has only one.
    first_close: Cell<Option<CloseReason>>,
}

impl RoleEvents {
    pub(super) fn new(started: Time) -> Self {
        Self {
            cause: None,
            since: started,
            first_close: Cell::new(None),
        }
    }

    pub(super) fn on_link_closed(&self, why: CloseReason) {
        self.first_close.set(self.first_close.get().or(Some(why)));
    }

    /// Whether this server, whose role is now `role`, has led or followed since it started.
    pub(super) fn has_served(&self, role: Role) -> bool {
        self.cause.is_some() || matches!(role, Role::Leading { .. } | Role::Learning { .. })
    }

    /// Records that the replica's role is no longer `before`.
    pub(super) fn record(&mut self, before: Role, replica: &Replica, now: Time, events: &EventLog) {
        if let Some((cause, is_planned)) = cause_of_loss(before, self.first_close.take(), replica) {
            let text = format!("no leader: {cause}");
            if is_planned {
                events.info(text)
            } else {
                events.warn(text)
            }
            (self.cause, self.since) = (Some(cause), now);
        }
        let (cause, ms) = (&self.cause, now.millis_since(self.since));
        match replica.role() {
            Role::Standalone | Role::Looking => {}
            Role::ReadOnly => events.warn(
                "still no leader: serving reads only, to clients that accept a read-only server"
                    .into(),
            ),
            Role::Leading { epoch } => events.info(match cause {
                Some(cause) => format!("elected leader for epoch {epoch} in {ms} ms: {cause}"),
                None if epoch == 1 => "elected leader (first start)".to_owned(),
                None => format!("elected leader for epoch {epoch}, {ms} ms after starting"),
            }),
            Role::Learning {
                leader,
                epoch,
                observer,
                ..
            } => {
                let verb = if observer { "observing" } else { "following" };
                let role = format!("{verb} server {} in epoch {epoch}", leader.0);
                events.info(match cause {
                    Some(_) => format!("{role} after {ms} ms without a leader"),
                    None => format!("{role}, {ms} ms after starting"),
                });
            }
        }
    }
}

/// Why a role has ended, and whether that was planned. `None` if it had no leader.
fn cause_of_loss(
    role: Role,
    close: Option<CloseReason>,
    replica: &Replica,
) -> Option<(String, bool)> {
    Some(match role {
        Role::Standalone | Role::Looking | Role::ReadOnly => return None,
        Role::Leading { epoch } => match replica
            .zab()?
            .last_handover()
            .filter(|it| it.epoch == epoch)
        {
            Some(handover) => {
                let why = match handover.reason {
                    TransferReason::Reconfiguration
                    | TransferReason::Requested
                    | TransferReason::Shutdown => "",
                    TransferReason::SlowDisk => ", whose disk is faster",
                    TransferReason::Priority => ", which has a higher priority",
                };
                (
                    format!("this server handed over to server {}{why}", handover.to.0),
                    true,
                )
            }
            None => (
                "this server lost its quorum, or had to step down".into(),
                false,
            ),
        },
        Role::Learning { leader, .. } => match (leader.0, close) {
            (id, Some(CloseReason::SteppingDown(reason))) => {
                (format!("leader {id} is stepping down: {reason}"), true)
            }
            (id, Some(CloseReason::Reconfigured)) => {
                (format!("server {id} changed the membership"), true)
            }
            (id, Some(CloseReason::Silent)) => (format!("server {id} stopped answering"), false),
            (id, None | Some(CloseReason::RoleChanged)) => {
                (format!("the connection to server {id} was closed"), false)
            }
            (id, Some(why)) => (
                format!("this server stopped following server {id}, because {why}"),
                false,
            ),
        },
    })
}

/// Records the difference between two configurations, if their members differ.
pub(super) fn record_member_change(
    old: &Ensemble,
    new: &Ensemble,
    has_served: bool,
    events: &EventLog,
) {
    // Version 0 comes from a zoo.cfg, whose list is only known to be in effect once this server has served.
    if old.version == 0 && (new.version == 0 || !has_served) {
        return;
    }
    let removed = old
        .members
        .keys()
        .filter(|id| !new.members.contains_key(id))
        .map(|id| ("removed", id));
    let others = new
        .members
        .iter()
        .filter_map(|(id, member)| match old.members.get(id) {
            None => Some(("added", id)),
            Some(before) => (before != member).then_some(("changed", id)),
        });
    let changes = Vec::from_iter(
        removed
            .chain(others)
            .map(|(verb, id)| format!("{verb} server {}", id.0)),
    );
    if !changes.is_empty() {
        let voters = Vec::from_iter(new.voters().map(|id| id.0.to_string()));
        events.info(format!(
            "the members changed: {}; voters: {}",
            changes.join(", "),
            server_list(&voters)
        ));
    }
}
