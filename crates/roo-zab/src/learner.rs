//! The learner: it connects to the leader, adopts the leader's history, and then logs and delivers
//! the leader's transactions.
//!
//! ```text
//! Dialling -> AwaitLeaderInfo [-> AwaitAcceptedEpoch] -> AwaitSync
//!    -> [AwaitTruncated | AwaitSnapshot ->] Syncing
//!    -> AwaitHistory -> [AwaitCurrentEpoch ->] AwaitUpToDate -> Following
//! ```
//!
//! Java: `Learner`, `Follower`, `Observer`.

mod discovery;
mod following;
mod next_epoch;
mod synchronisation;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};

use crate::effect::{CloseReason, Effect, LinkEffect};
use crate::event::EpochKind;
use crate::message::{LinkId, Message, Proposal};
use crate::rebreak::Bug;
use crate::server::{NextRole, Server};

/// What the learner waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LearnerStage {
    /// The link to open, or the next attempt to dial.
    Dialling,
    AwaitLeaderInfo,
    /// Its accepted epoch to be durable.
    AwaitAcceptedEpoch,
    /// DIFF, TRUNC or SNAP.
    AwaitSync,
    /// The log to be truncated.
    AwaitTruncated,
    /// The snapshot to be installed.
    AwaitSnapshot,
    /// Proposals, then NEWLEADER.
    Syncing,
    /// The history before NEWLEADER to be durable.
    AwaitHistory {
        end: Zxid,
    },
    /// Its current epoch to be durable.
    AwaitCurrentEpoch,
    AwaitUpToDate,
    /// Nothing: it is synchronised.
    Following,
}

#[derive(Clone, Debug)]
pub(crate) struct Learner {
    pub(crate) leader: ServerId,
    /// Whether this server joined as an observer.
    pub(crate) observer: bool,
    pub(crate) step: LearnerStage,
    pub(crate) link: LinkId,
    /// The leader's epoch.
    pub(crate) epoch: u32,
    /// The last epoch to which the leader has invited this server since it follows.
    next_epoch: u32,
    /// When to dial again. If this is set, there is no link.
    retry_at: Option<Time>,
    /// When to stop trying to reach the leader.
    deadline: Time,
    heard: Time,
    /// Packets that arrived while the log was being truncated or the snapshot installed.
    held: VecDeque<Message>,
    /// Proposals that aren't logged yet because of a bug (`Bug::Zk3911`).
    unlogged: Vec<Proposal>,
    /// Records that are missing in memory because of a bug (`Bug::Zk4925`).
    unseen: Vec<Zxid>,
    /// The highest zxid that the leader has marked as committed, by a commit or at synchronisation.
    noted: Zxid,
    /// The zxid in DIFF, TRUNC or SNAP.
    sync_point: Zxid,
    /// Whether this server can't truncate its history as the leader has demanded.
    cannot_truncate: bool,
    /// The last zxid that this server has acknowledged.
    acked: Zxid,
    /// The ensemble in NEWLEADER.
    ensemble: Option<Arc<Ensemble>>,
}

impl Learner {
    /// Dials the newly elected leader.
    pub(crate) fn new(leader: ServerId, server: &mut Server, effects: &mut Vec<Effect>) -> Self {
        let mut learner = Self {
            leader,
            observer: server.membership.learns_only(),
            step: LearnerStage::Dialling,
            link: LinkId(0),
            epoch: 0,
            next_epoch: 0,
            retry_at: None,
            deadline: server.in_ticks(server.config.init_limit),
            heard: server.now,
            held: VecDeque::new(),
            unlogged: Vec::new(),
            unseen: Vec::new(),
            noted: Zxid::ZERO,
            sync_point: Zxid::ZERO,
            cannot_truncate: false,
            acked: Zxid::ZERO,
            ensemble: None,
        };
        learner.dial(server, effects);
        learner
    }

    pub(crate) fn next_deadline(&self, server: &Server) -> Option<Time> {
        match self.step {
            LearnerStage::Dialling => Some(
                self.retry_at
                    .map_or(self.deadline, |at| at.min(self.deadline)),
            ),
            // Local disk work: it ends without the leader.
            LearnerStage::AwaitTruncated | LearnerStage::AwaitSnapshot => None,
            LearnerStage::AwaitLeaderInfo
            | LearnerStage::AwaitAcceptedEpoch
            | LearnerStage::AwaitSync
            | LearnerStage::Syncing
            | LearnerStage::AwaitHistory { .. }
            | LearnerStage::AwaitCurrentEpoch
            | LearnerStage::AwaitUpToDate
            | LearnerStage::Following => Some(self.silent_at(server)),
        }
    }

    /// When the leader counts as silent for too long.
    fn silent_at(&self, server: &Server) -> Time {
        let ticks = match self.step {
            LearnerStage::AwaitUpToDate | LearnerStage::Following => server.config.sync_limit,
            LearnerStage::Dialling
            | LearnerStage::AwaitLeaderInfo
            | LearnerStage::AwaitAcceptedEpoch
            | LearnerStage::AwaitSync
            | LearnerStage::AwaitTruncated
            | LearnerStage::AwaitSnapshot
            | LearnerStage::Syncing
            | LearnerStage::AwaitHistory { .. }
            | LearnerStage::AwaitCurrentEpoch => server.config.init_limit,
        };
        Time(self.heard.0.saturating_add(server.ticks_ms(ticks)))
    }

    /// Gives the leader at least one more tick before it counts as silent.
    pub(crate) fn excuse_silence(&mut self, server: &Server) {
        let missing_ms = server.in_ticks(1).millis_since(self.silent_at(server));
        self.heard = Time(self.heard.0.saturating_add(missing_ms));
    }

    pub(crate) fn on_deadline(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.next_deadline(server).is_none_or(|at| at > server.now) {
            return NextRole::Stay;
        }
        if self.step == LearnerStage::Dialling && self.deadline > server.now {
            self.dial(server, effects);
            return NextRole::Stay;
        }
        self.leave(CloseReason::Silent, effects)
    }

    pub(crate) fn on_received(
        &mut self,
        link: LinkId,
        message: Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if link != self.link || self.step == LearnerStage::Dialling {
            return NextRole::Stay;
        }
        self.heard = server.now;
        match self.step {
            LearnerStage::Dialling | LearnerStage::AwaitLeaderInfo => {
                self.on_leader_info(&message, server, effects)
            }
            LearnerStage::AwaitAcceptedEpoch => self.leave(CloseReason::UnexpectedPacket, effects),
            LearnerStage::AwaitSync => self.on_first_packet(&message, server, effects),
            LearnerStage::AwaitTruncated | LearnerStage::AwaitSnapshot => {
                self.held.push_back(message);
                NextRole::Stay
            }
            LearnerStage::Syncing
            | LearnerStage::AwaitHistory { .. }
            | LearnerStage::AwaitCurrentEpoch
            | LearnerStage::AwaitUpToDate => self.on_sync_packet(message, server, effects),
            LearnerStage::Following => self.on_live_packet(message, server, effects),
        }
    }

    /// Handles a closed link: retries, or starts an election. `is_dead`: the leader's election port
    /// can't be reached either.
    pub(crate) fn on_closed(
        &mut self,
        link: LinkId,
        is_dead: bool,
        server: &mut Server,
    ) -> NextRole {
        if link != self.link || self.retry_at.is_some() {
            return NextRole::Stay;
        }
        if server.rebreak.has(Bug::Zk2355)
            && self.step == LearnerStage::Syncing
            && self.sync_point > server.log.last()
        {
            server.log.restart_at(self.sync_point);
        }
        let may_retry = matches!(
            self.step,
            LearnerStage::Dialling | LearnerStage::AwaitLeaderInfo
        );
        if may_retry && !is_dead && self.deadline > server.now {
            // The leader may not have finished its own election yet.
            self.step = LearnerStage::Dialling;
            self.retry_at = Some(server.in_ms(server.config.connect_retry_ms));
            return NextRole::Stay;
        }
        self.retry_at = Some(server.now);
        NextRole::Look
    }

    pub(crate) fn on_epoch_durable(
        &mut self,
        which: EpochKind,
        epoch: u32,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        match (which, self.step) {
            (EpochKind::Accepted, LearnerStage::Following) if epoch == self.next_epoch => {
                self.accept_invitation(Some(server.log.current_epoch), server, effects);
            }
            _ if epoch != self.epoch => {}
            (EpochKind::Accepted, LearnerStage::AwaitAcceptedEpoch) => {
                self.promise(Some(server.log.current_epoch), server, effects);
            }
            (EpochKind::Current, LearnerStage::AwaitCurrentEpoch) => {
                self.acknowledge_epoch(server, effects);
            }
            _ => {}
        }
        NextRole::Stay
    }

    pub(crate) fn on_log_durable(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        match self.step {
            LearnerStage::AwaitHistory { end } if server.log.durable >= end => {
                self.adopt_epoch(server, effects);
            }
            LearnerStage::Following => self.acknowledge(server, effects),
            LearnerStage::Dialling
            | LearnerStage::AwaitLeaderInfo
            | LearnerStage::AwaitAcceptedEpoch
            | LearnerStage::AwaitSync
            | LearnerStage::AwaitTruncated
            | LearnerStage::AwaitSnapshot
            | LearnerStage::Syncing
            | LearnerStage::AwaitHistory { .. }
            | LearnerStage::AwaitCurrentEpoch
            | LearnerStage::AwaitUpToDate => self.acknowledge_too_early(server, effects),
        }
    }

    /// Whether it has tried to reach the leader for long. The leader gives up at about the same time
    /// as this server, so that may end the attempts a little early.
    pub(crate) fn is_out_of_reach(&self, server: &Server) -> bool {
        let is_late = self.deadline <= server.in_ticks(server.config.init_limit / 2);
        self.step == LearnerStage::Dialling && is_late
    }

    /// Whether only a snapshot can bring this server up to date.
    fn needs_snapshot(&self, server: &Server) -> bool {
        self.cannot_truncate || server.log.needs_snapshot()
    }

    /// Whether there is a link, open or being opened.
    pub(crate) const fn has_link(&self) -> bool {
        self.retry_at.is_none()
    }

    /// Closes the link because this server stops following.
    pub(crate) fn close(&mut self, why: CloseReason, effects: &mut Vec<Effect>) {
        if self.has_link() {
            self.retry_at = Some(Time(u64::MAX));
            effects.push(Effect::Link(LinkEffect::Close {
                link: self.link,
                why,
            }));
        }
    }

    /// Closes the link and starts an election.
    fn leave(&mut self, why: CloseReason, effects: &mut Vec<Effect>) -> NextRole {
        self.close(why, effects);
        NextRole::Look
    }
}
