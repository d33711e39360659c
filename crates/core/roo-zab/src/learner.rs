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
mod synchronisation;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};

use crate::effect::{CloseReason, Effect, LinkEffect};
use crate::event::EpochKind;
use crate::message::{LinkId, Message, PeerKind, Proposal};
use crate::rebreak::Bug;
use crate::server::{NextRole, Server};

/// How many timeouts a dial may take if the leader is suspected already. A server only joins such a
/// leader if a quorum follows it, so giving up early would just start the same dial again.
const SUSPECTED_DIAL_TIMEOUTS: u64 = 4;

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
    /// What the leader runs. It counts as Apache ZooKeeper until its LEADERINFO arrives.
    pub(crate) leader_kind: PeerKind,
    /// When to dial again. If this is set, there is no link.
    retry_at: Option<Time>,
    /// When to stop trying to reach the leader.
    deadline: Time,
    /// Since when this server has been trying to open a link, or will be after a pause.
    dialling_since: Time,
    /// How many timeouts opening a link may take.
    dial_timeouts: u64,
    heard: Time,
    /// When this server's next heartbeat is due, and how many have passed since the leader's last
    /// packet.
    heartbeat_at: Time,
    missed: u64,
    /// The earliest time for the next report of a synchronisation's progress.
    report_progress_at: Time,
    /// When this server last sent a pong.
    ponged_at: Time,
    /// The timeout in the leader's last ping.
    timeout_ms: Option<u64>,
    /// See [`crate::Zab::is_dispensable`].
    pub(crate) is_dispensable: bool,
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
    /// Whether this server has records of another history than the leader's.
    pub(crate) is_unrelated: bool,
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
            leader_kind: PeerKind::Apache,
            retry_at: None,
            deadline: server.in_ticks(server.config.init_limit),
            dialling_since: server.now,
            dial_timeouts: if server.connectivity.is_unreachable(leader) {
                SUSPECTED_DIAL_TIMEOUTS
            } else {
                1
            },
            heard: server.now,
            heartbeat_at: server.now,
            missed: 0,
            report_progress_at: server.in_ticks(1),
            ponged_at: server.now,
            timeout_ms: None,
            is_dispensable: false,
            held: VecDeque::new(),
            unlogged: Vec::new(),
            unseen: Vec::new(),
            noted: Zxid::ZERO,
            sync_point: Zxid::ZERO,
            cannot_truncate: false,
            is_unrelated: false,
            acked: Zxid::ZERO,
            ensemble: None,
        };
        learner.dial(server, effects);
        learner
    }

    pub(crate) fn next_deadline(&self, server: &Server) -> Option<Time> {
        let heartbeat = self.sends_heartbeats().then_some(self.heartbeat_at);
        self.stage_deadline(server)
            .into_iter()
            .chain(heartbeat)
            .min()
    }

    /// Whether the leader must hear from this server even if its pings don't get through, because a
    /// snapshot or records for a slow disk are ahead of them.
    const fn sends_heartbeats(&self) -> bool {
        matches!(self.leader_kind, PeerKind::RooKeeper)
            && matches!(
                self.step,
                LearnerStage::AwaitSnapshot | LearnerStage::Following
            )
    }

    fn stage_deadline(&self, server: &Server) -> Option<Time> {
        match self.step {
            LearnerStage::Dialling => {
                let gives_up_at = self.gives_up_at(server);
                Some(self.retry_at.map_or(gives_up_at, |at| at.min(gives_up_at)))
            }
            // Local disk work: it ends without the leader.
            LearnerStage::AwaitAcceptedEpoch
            | LearnerStage::AwaitTruncated
            | LearnerStage::AwaitSnapshot
            | LearnerStage::AwaitHistory { .. }
            | LearnerStage::AwaitCurrentEpoch => None,
            LearnerStage::AwaitLeaderInfo
            | LearnerStage::AwaitSync
            | LearnerStage::Syncing
            | LearnerStage::AwaitUpToDate
            | LearnerStage::Following => Some(self.silent_at(server)),
        }
    }

    /// When to stop dialling. Apache's servers only listen while they lead, so a leader that has
    /// sent no report gets all of `initLimit`.
    fn gives_up_at(&self, server: &Server) -> Time {
        let connectivity = &server.connectivity;
        if !connectivity.sends_reports(self.leader) {
            return self.deadline;
        }
        let timeout_ms = connectivity.timeout_ms(self.leader, &server.config);
        let timeout_ms = timeout_ms.saturating_mul(self.dial_timeouts);
        Time(self.dialling_since.0.saturating_add(timeout_ms)).min(self.deadline)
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
        if self.stage_deadline(server).is_none_or(|at| at > server.now) {
            return self.on_heartbeat(server, effects);
        }
        if self.step == LearnerStage::Dialling && self.gives_up_at(server) > server.now {
            self.dial(server, effects);
            return NextRole::Stay;
        }
        self.leave(CloseReason::Silent, effects)
    }

    /// Counts the leader's silence in this server's own heartbeats; see `leader/heartbeats.rs`.
    fn on_heartbeat(&mut self, server: &mut Server, effects: &mut Vec<Effect>) -> NextRole {
        if !self.sends_heartbeats() || self.heartbeat_at > server.now {
            return NextRole::Stay;
        }
        self.heartbeat_at = server.in_ms(server.config.heartbeat_ms);
        // A server whose disk is behind stops reading from its link.
        let is_reading = server.log.durable == server.log.last();
        let is_silent = server.now.millis_since(self.heard) > server.config.heartbeat_ms;
        self.missed += u64::from(is_reading);
        server.sync_time.on_heartbeat(&server.log);
        let config = &server.config;
        let grace_ms = config.grace_ms(server.sync_time.election_ms(config));
        let silent_ms = config.heartbeats_ms(self.missed).saturating_sub(grace_ms);
        if is_silent && self.timeout_ms.is_some_and(|ms| silent_ms >= ms) {
            server.connectivity.suspect(self.leader, effects);
            return self.leave(CloseReason::Silent, effects);
        }
        if is_silent || self.step == LearnerStage::AwaitSnapshot {
            self.pong(0, server, effects);
        }
        NextRole::Stay
    }

    /// Notes that the leader is sending. Its pings may be behind much data, so this server answers
    /// without them.
    pub(crate) fn on_receiving(
        &mut self,
        link: LinkId,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        if link != self.link {
            return;
        }
        (self.heard, self.missed) = (server.now, 0);
        let is_discovering = matches!(
            self.step,
            LearnerStage::Dialling
                | LearnerStage::AwaitLeaderInfo
                | LearnerStage::AwaitAcceptedEpoch
                | LearnerStage::AwaitSync
        );
        // A little more than a heartbeat, because these bytes may be the next ping.
        let is_due = server.now.millis_since(self.ponged_at) > server.config.heartbeats_ms(3) / 2;
        if is_due && !is_discovering && self.leader_kind == PeerKind::RooKeeper {
            self.pong(0, server, effects);
        }
    }

    /// Answers a round of pings. Round 0 is only a sign of life.
    fn pong(&mut self, round: u64, server: &Server, effects: &mut Vec<Effect>) {
        self.ponged_at = server.now;
        let (link, message) = (self.link, Message::Pong { round });
        effects.push(Effect::Send { link, message });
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
        (self.heard, self.missed) = (server.now, 0);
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

    /// Handles a closed link: retries, or starts an election.
    pub(crate) fn on_closed(&mut self, link: LinkId, server: &mut Server) -> NextRole {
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
        let is_dead = server.connectivity.is_unreachable(self.leader);
        if may_retry && !is_dead && self.deadline > server.now {
            if self.step == LearnerStage::AwaitLeaderInfo {
                self.dialling_since = server.in_ms(server.config.connect_retry_ms);
            }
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
            _ if epoch != self.epoch => {}
            (EpochKind::Accepted, LearnerStage::AwaitAcceptedEpoch) => {
                self.heard = server.now;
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
        self.report_sync_progress(server, effects);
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

    /// Tells the leader, at most once per tick, that a synchronisation has advanced on disk. Both
    /// then wait for another `initLimit`.
    fn report_sync_progress(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        if !matches!(
            self.step,
            LearnerStage::Syncing | LearnerStage::AwaitHistory { .. }
        ) {
            return;
        }
        // A server whose disk is behind stops reading from its link.
        self.heard = server.now;
        if self.leader_kind == PeerKind::RooKeeper && self.report_progress_at <= server.now {
            self.report_progress_at = server.in_ticks(1);
            self.pong(0, server, effects);
        }
    }

    /// Whether only a snapshot can bring this server up to date.
    fn needs_snapshot(&self, server: &Server) -> bool {
        self.cannot_truncate || self.is_unrelated || server.log.needs_snapshot()
    }

    /// Whether there is a link, open or being opened.
    pub(crate) const fn has_link(&self) -> bool {
        self.retry_at.is_none()
    }

    /// Ends this role. Whatever the reason, a leader that this server was still dialling must prove
    /// that it can be reached before it gets this server's vote again.
    pub(crate) fn end(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let is_unproven =
            self.step == LearnerStage::Dialling && server.connectivity.sends_reports(self.leader);
        if is_unproven && !server.connectivity.is_unreachable(self.leader) {
            server.connectivity.suspect(self.leader, effects);
        }
        self.close(CloseReason::RoleChanged, effects);
    }

    /// Closes the link because this server stops following.
    fn close(&mut self, why: CloseReason, effects: &mut Vec<Effect>) {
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
