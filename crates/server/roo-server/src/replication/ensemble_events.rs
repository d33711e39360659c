//! Records each change of this server's role (such as leader or follower) with its cause and
//! duration, and each change of the ensemble's members. `roo events` and the web console show them.

use std::cell::Cell;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Time;
use roo_replica::{Replica, Role};
use roo_telemetry::event_log::EventLog;
use roo_units::message;
use roo_units::message::{Field, Message, servers};
use roo_zab::effect::CloseReason;
use roo_zab::message::TransferReason;

#[derive(Debug)]
pub(crate) struct RoleEvents {
    /// Why the last leader was lost; `None` if none was lost since this server started.
    cause: Option<Message>,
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
            let text = message!("no_leader", "no leader: {cause}", cause);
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
            Role::ReadOnly => events.warn(message!(
                "read_only",
                "still no leader: serving reads only, to clients that accept a read-only server"
            )),
            Role::Leading { epoch } => events.info(match cause {
                Some(cause) => message!(
                    "elected",
                    "elected leader for epoch {epoch} in {ms} ms: {cause}",
                    epoch,
                    ms,
                    cause
                ),
                None if epoch == 1 => {
                    message!("elected.first_start", "elected leader (first start)")
                }
                None => message!(
                    "elected.after_start",
                    "elected leader for epoch {epoch}, {ms} ms after starting",
                    epoch,
                    ms
                ),
            }),
            Role::Learning {
                leader,
                epoch,
                observer,
                ..
            } => {
                let role = match observer {
                    true => message!("role.observing", "observing"),
                    false => message!("role.following", "following"),
                };
                let leader = leader.0;
                events.info(match cause {
                    Some(_) => message!(
                        "leader_found",
                        "{role} server {leader} in epoch {epoch} after {ms} ms without a leader",
                        role,
                        leader,
                        epoch,
                        ms
                    ),
                    None => message!(
                        "leader_found.after_start",
                        "{role} server {leader} in epoch {epoch}, {ms} ms after starting",
                        role,
                        leader,
                        epoch,
                        ms
                    ),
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
) -> Option<(Message, bool)> {
    Some(match role {
        Role::Standalone | Role::Looking | Role::ReadOnly => return None,
        Role::Leading { epoch } => match replica
            .zab()?
            .last_handover()
            .filter(|it| it.epoch == epoch)
        {
            Some(handover) => (handed_over(handover.to.0, handover.reason), true),
            None => (
                message!(
                    "loss.quorum",
                    "this server lost its quorum, or had to step down"
                ),
                false,
            ),
        },
        Role::Learning { leader, .. } => match (leader.0, close) {
            (id, Some(CloseReason::SteppingDown(reason))) => (
                message!(
                    "loss.stepping_down",
                    "leader {leader} is stepping down: {reason}",
                    leader = id,
                    reason = transfer_reason(reason)
                ),
                true,
            ),
            (id, Some(CloseReason::Reconfigured)) => (
                message!(
                    "loss.members",
                    "server {leader} changed the membership",
                    leader = id
                ),
                true,
            ),
            (id, Some(CloseReason::Silent)) => (
                message!(
                    "loss.silent",
                    "server {leader} stopped answering",
                    leader = id
                ),
                false,
            ),
            (id, None | Some(CloseReason::RoleChanged)) => (
                message!(
                    "loss.closed",
                    "the connection to server {leader} was closed",
                    leader = id
                ),
                false,
            ),
            (id, Some(why)) => (
                message!(
                    "loss.other",
                    "this server stopped following server {leader}, because {reason}",
                    leader = id,
                    reason = why
                ),
                false,
            ),
        },
    })
}

fn handed_over(to: i64, reason: TransferReason) -> Message {
    match reason {
        TransferReason::Reconfiguration | TransferReason::Requested | TransferReason::Shutdown => {
            message!(
                "loss.handover",
                "this server handed over to server {to}",
                to
            )
        }
        TransferReason::SlowDisk => message!(
            "loss.faster_disk",
            "this server handed over to server {to}, whose disk is faster",
            to
        ),
        TransferReason::Priority => message!(
            "loss.priority",
            "this server handed over to server {to}, which has a higher priority",
            to
        ),
    }
}

/// The text of a leader's reason to step down, with an id.
fn transfer_reason(reason: TransferReason) -> Message {
    match reason {
        TransferReason::Reconfiguration => message!("transfer.members", "{reason}", reason),
        TransferReason::Requested => message!("transfer.requested", "{reason}", reason),
        TransferReason::Shutdown => message!("transfer.shutdown", "{reason}", reason),
        TransferReason::SlowDisk => message!("transfer.slow_disk", "{reason}", reason),
        TransferReason::Priority => message!("transfer.priority", "{reason}", reason),
    }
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
        .map(|id| message!("member.removed", "removed server {server}", server = id.0));
    let others = new
        .members
        .iter()
        .filter_map(|(id, member)| match old.members.get(id) {
            None => Some(message!(
                "member.added",
                "added server {server}",
                server = id.0
            )),
            Some(before) => (before != member)
                .then(|| message!("member.changed", "changed server {server}", server = id.0)),
        });
    let changes = Vec::from_iter(removed.chain(others));
    if !changes.is_empty() {
        let voters = Vec::from_iter(new.voters().map(|id| id.0));
        let list = Vec::from_iter(changes.iter().map(|it| it.text.as_str())).join(", ");
        events.info(message!(
            "members_changed", "the members changed: {list}; voters: {voters}",
            changes = Field::list(&changes), voters = servers(&voters); list = list
        ));
    }
}
