//! Records what a server does as a trace of steps, which TLC checks against the TLA+ specification
//! in `spec/`.
//!
//! The steps are derived from what [`Zab::handle`] receives, changes and emits, so the election,
//! the leader and the learner contain no tracing code. Only voters are traced, and their ensemble
//! must not change. See docs/internals/specification.md.
//!
//! A *recovering* server may have lost data, and counts towards no quorum. A *position* is a
//! server's current epoch and last zxid.

use alloc::vec::Vec;
use core::fmt;

use roo_proto::ids::{ServerId, Zxid};
use roo_proto::recovery::{Position, Recovering};

use crate::effect::{Effect, FileEffect, Role};
use crate::epoch::EpochKind;
use crate::event::Event;
use crate::message::{Message, PeerState, RecoveryStatus};
use crate::status::Phase;
use crate::zab::Zab;

/// A step of a server. Its text is a line of a trace: the server, the action and its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    server: ServerId,
    action: Action,
}

/// An action of the specification; `spec/Trace.tla` has the preconditions. Each `u32` is an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// The server starts with intact files.
    Start(DurableState),
    /// The server may have lost data. The position is the highest that it's known to have reached.
    Recover(DurableState, Position),
    /// A candidate has durably accepted its own new epoch.
    Nominate(u32),
    /// A learner has durably accepted the epoch of the given leader.
    Promise(ServerId, u32),
    /// A candidate has completed discovery, and begins to write its current epoch.
    Lead(u32),
    /// A recovering learner sends FOLLOWERINFO. `has_waited` is true if it has run for so long that
    /// no candidate still counts an ACKEPOCH from before its start.
    Connect {
        has_waited: bool,
    },
    /// The server sends a message that shows that this is still its accepted epoch.
    Confirm(u32),
    /// A leader begins to synchronise this recovering server.
    Admit,
    /// The durable history now ends at this zxid.
    Log(Zxid),
    /// The server has installed a snapshot that is older than the end of its log.
    OldSnapshot(Zxid),
    /// The server's new current epoch is durable.
    Adopt(u32),
    Propose(Zxid),
    Ack(Zxid),
    Deliver(Zxid),
    /// The server begins to serve clients.
    Serve(u32),
}

/// What is durable at a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DurableState {
    accepted: u32,
    current: u32,
    last: Zxid,
    recovering: Option<Recovering>,
}

impl DurableState {
    const fn of(zab: &Zab) -> Self {
        let log = &zab.server.log;
        Self {
            accepted: log.accepted_epoch,
            current: log.current_epoch,
            last: log.durable,
            recovering: log.recovering,
        }
    }
}

/// A server before it handles an event.
pub(crate) struct PriorState {
    disk: DurableState,
    state: PeerState,
    leader: Option<ServerId>,
    /// Whether the event may be the first packet of a synchronisation.
    may_sync: bool,
    is_snapshot: bool,
}

impl PriorState {
    pub(crate) fn new(zab: &Zab, event: &Event) -> Self {
        let status = zab.status();
        let starts_sync = matches!(
            event,
            Event::Received {
                message: Message::Diff { .. } | Message::Trunc { .. } | Message::Snap { .. },
                ..
            }
        );
        Self {
            disk: DurableState::of(zab),
            state: status.state,
            leader: status.leader,
            may_sync: starts_sync && status.phase == Phase::AwaitSync,
            is_snapshot: matches!(event, Event::SnapshotInstalled { .. }),
        }
    }
}

/// The recorded steps that [`Zab::take_steps`] hasn't returned yet.
#[derive(Clone, Debug)]
pub(crate) struct Trace {
    server: ServerId,
    /// Whether a leader is repairing this server. Otherwise, a recovering server's writes are left
    /// over from an earlier role.
    is_admitted: bool,
    pub(crate) steps: Vec<Step>,
}

impl Trace {
    /// The trace of a server that is about to start.
    pub(crate) fn new(zab: &Zab) -> Self {
        let mut this = Self {
            server: zab.server.me(),
            is_admitted: false,
            steps: Vec::new(),
        };
        let disk = DurableState::of(zab);
        this.push(match disk.recovering {
            Some(recovering) => Action::Recover(disk, recovering.highest_known_position),
            None => Action::Start(disk),
        });
        this
    }

    /// Adds the steps of an event that has caused these effects.
    pub(crate) fn record(&mut self, before: &PriorState, zab: &Zab, effects: &[Effect]) {
        let disk = DurableState::of(zab);
        if before.may_sync && disk.recovering.is_some() && zab.status().phase != Phase::AwaitSync {
            self.is_admitted = true;
            self.push(Action::Admit);
        }
        self.record_writes(before, disk);
        for effect in effects {
            if let Effect::Append { batch } = effect
                && zab.state() == PeerState::Leading
                && zab.status().phase != Phase::AwaitAckEpochQuorum
            {
                batch
                    .records()
                    .for_each(|(zxid, _)| self.push(Action::Propose(zxid)));
            } else if let Some(action) = action_of(effect, zab, disk) {
                self.push(action);
            }
        }
    }

    fn record_writes(&mut self, before: &PriorState, disk: DurableState) {
        let old = before.disk;
        if disk.accepted != old.accepted {
            self.push(if before.state == PeerState::Leading {
                Action::Nominate(disk.accepted)
            } else {
                Action::Promise(before.leader.unwrap_or(self.server), disk.accepted)
            });
        }
        let has_changed = (disk.current, disk.last) != (old.current, old.last);
        let is_left_over = old.recovering.is_some() && !self.is_admitted;
        match disk.recovering {
            Some(recovering) if is_left_over && has_changed => {
                self.push(Action::Recover(disk, recovering.highest_known_position));
            }
            _ if before.is_snapshot && disk.last < old.last => {
                self.push(Action::OldSnapshot(disk.last));
            }
            _ if disk.last != old.last => self.push(Action::Log(disk.last)),
            None if has_changed || old.recovering.is_some() => {
                self.push(Action::Adopt(disk.current));
            }
            Some(_) | None => {}
        }
    }

    fn push(&mut self, action: Action) {
        if matches!(action, Action::Lead(_) | Action::OldSnapshot(_)) {
            self.is_admitted = true;
        } else if matches!(action, Action::Recover(..) | Action::Connect { .. }) {
            self.is_admitted = false;
        }
        // Keep the trace short: merge repeated steps, and keep only the last of consecutive
        // deliveries.
        self.steps.pop_if(|last| {
            last.action == action
                || matches!(
                    (last.action, action),
                    (Action::Deliver(_), Action::Deliver(_))
                )
        });
        self.steps.push(Step {
            server: self.server,
            action,
        });
    }
}

#[allow(clippy::wildcard_enum_match_arm)] // The specification doesn't have the other effects.
fn action_of(effect: &Effect, zab: &Zab, disk: DurableState) -> Option<Action> {
    let leads = zab.state() == PeerState::Leading;
    Some(match effect {
        Effect::File(FileEffect::PersistEpoch {
            which: EpochKind::Current,
            epoch,
        }) if leads => Action::Lead(*epoch),
        Effect::File(FileEffect::BeginRecovery(_)) => {
            Action::Recover(disk, disk.recovering?.highest_known_position)
        }
        Effect::Deliver { proposal } => Action::Deliver(proposal.zxid),
        Effect::RoleChanged {
            role: Role::Leading { epoch } | Role::Learning { epoch, .. },
        } => Action::Serve(*epoch),
        Effect::Send { message, .. } => match message {
            Message::FollowerInfo {
                recovery_status, ..
            } if *recovery_status != RecoveryStatus::Intact => Action::Connect {
                has_waited: *recovery_status == RecoveryStatus::Recovering,
            },
            Message::AckEpoch { .. } | Message::Ping { .. } | Message::Pong { round: 1.. } => {
                Action::Confirm(disk.accepted)
            }
            Message::Ack { zxid } => Action::Ack(*zxid),
            _ => return None,
        },
        _ => return None,
    })
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.server.0)?;
        match self.action {
            Action::Start(disk) => write!(f, "start {disk}"),
            Action::Recover(disk, highest) => {
                write!(
                    f,
                    "recover {disk} {} {}",
                    highest.epoch,
                    EpochAndCounter(highest.zxid)
                )
            }
            Action::Nominate(epoch) => write!(f, "nominate {epoch}"),
            Action::Promise(leader, epoch) => write!(f, "promise {} {epoch}", leader.0),
            Action::Lead(epoch) => write!(f, "lead {epoch}"),
            Action::Connect { has_waited } => write!(f, "connect {}", u8::from(has_waited)),
            Action::Confirm(epoch) => write!(f, "confirm {epoch}"),
            Action::Admit => f.write_str("admit"),
            Action::Log(zxid) => write!(f, "log {}", EpochAndCounter(zxid)),
            Action::OldSnapshot(zxid) => write!(f, "oldsnapshot {}", EpochAndCounter(zxid)),
            Action::Adopt(epoch) => write!(f, "adopt {epoch}"),
            Action::Propose(zxid) => write!(f, "propose {}", EpochAndCounter(zxid)),
            Action::Ack(zxid) => write!(f, "ack {}", EpochAndCounter(zxid)),
            Action::Deliver(zxid) => write!(f, "deliver {}", EpochAndCounter(zxid)),
            Action::Serve(epoch) => write!(f, "serve {epoch}"),
        }
    }
}

impl fmt::Display for DurableState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = EpochAndCounter(self.last);
        write!(f, "{} {} {last}", self.accepted, self.current)
    }
}

/// Shows a zxid as its epoch and its counter.
struct EpochAndCounter(Zxid);

impl fmt::Display for EpochAndCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.epoch(), self.0.counter())
    }
}
