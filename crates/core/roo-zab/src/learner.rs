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
mod lineage;
mod synchronisation;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::lineage::Lineage;

use crate::effect::{CloseReason, Effect, LinkEffect, Role, TransferReason};
use crate::event::EpochKind;
use crate::injected_bugs::Bug;
use crate::message::{LinkId, Message, PeerKind, Proposal};
use crate::server::{NextRole, Server};

/// How many connection timeouts a dial may take if the leader already counts as unreachable. A
/// server only joins such a leader if a quorum follows it, so giving up early would just start the
/// same dial again.
const UNREACHABLE_DIAL_TIMEOUTS: u64 = 4;

/// How far the learner has come in joining its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LearnerStage {
    /// Waiting for the link to open, or for the next attempt to dial.
    Dialling,
    /// Waiting for the leader's epoch (LEADERINFO).
    AwaitLeaderInfo,
    /// Waiting for the accepted epoch to be durable.
    AwaitAcceptedEpoch,
    /// Waiting for DIFF, TRUNC or SNAP.
    AwaitSync,
    /// Waiting for the log to be truncated.
    AwaitTruncated,
    /// Waiting for the snapshot to be installed.
    AwaitSnapshot,
    /// Receiving the missing records, until NEWLEADER arrives.
    Syncing,
    /// Waiting for the history up to `end`, the last record before NEWLEADER, to be durable.
    AwaitHistory { end: Zxid },
    /// Waiting for the current epoch to be durable.
    AwaitCurrentEpoch,
    /// NEWLEADER has been acknowledged; waiting for UPTODATE.
    AwaitUpToDate,
    /// The learner is synchronised, and serves clients.
    Following,
}

/// The state of a follower or observer, from the election until it leaves its leader.
#[derive(Clone, Debug)]
pub(crate) struct Learner {
    /// The elected leader; never this server.
    pub(crate) leader: ServerId,
    /// Whether this server joined as an observer.
    pub(crate) observer: bool,
    /// The server's role is [`Role::Learning`] exactly in [`LearnerStage::Following`].
    pub(crate) stage: LearnerStage,
    /// The latest link to the leader. Events for earlier links are ignored.
    pub(crate) link: LinkId,
    /// The leader's epoch; 0 until LEADERINFO arrives.
    ///
    /// From ACKEPOCH on, it's the durable accepted epoch; only an observer may have accepted a
    /// later one. From the ACK of NEWLEADER on, it's also durable as the current epoch.
    pub(crate) epoch: u32,
    /// Which software the leader runs. It counts as Apache ZooKeeper until its LEADERINFO arrives.
    pub(crate) leader_kind: PeerKind,
    /// When to dial again. If this is set, there is no link: the stage is `Dialling`, or the role
    /// is ending.
    retry_at: Option<Time>,
    /// When to stop trying to reach the leader.
    deadline: Time,
    /// When the attempts to open a link began. It's in the future while the first retry is delayed.
    dialling_since: Time,
    /// How many connection timeouts opening a link may take.
    dial_timeouts: u64,
    /// The time from which the leader's silence is measured: its last bytes, or the end of local
    /// work during which this server wasn't reading.
    last_activity_at: Time,
    /// When this server's next heartbeat is due.
    heartbeat_at: Time,
    /// How many of this server's heartbeats have passed since the leader's last bytes.
    missed_heartbeats: u64,
    /// The earliest time for the next report of a synchronisation's progress.
    report_progress_at: Time,
    /// When this server last sent a pong.
    last_pong_at: Time,
    /// The timeout in the leader's last ping.
    timeout_ms: Option<u64>,
    /// When this server sent the last request that the leader has answered, or when it resumed
    /// after a pause; see [`crate::Event::LeaderAnswered`].
    pub(crate) answered_until: Option<Time>,
    /// Whether the leader had a quorum without this server at its last heartbeat.
    pub(crate) is_dispensable: bool,
    /// Why the leader steps down, if it names a successor.
    transfer_reason: TransferReason,
    /// Packets that arrived while the log was being truncated or the snapshot installed. Empty in
    /// all other stages.
    deferred_packets: VecDeque<Message>,
    /// Proposals that aren't logged yet. Empty without the injected bug `Bug::Zk3911`.
    unlogged: Vec<Proposal>,
    /// Records to remove from memory at UPTODATE. Empty without the injected bug `Bug::Zk4925`.
    records_to_drop: Vec<Zxid>,
    /// The highest zxid that the leader has marked as committed during synchronisation. It's
    /// delivered at UPTODATE, and is never beyond the end of the log.
    pending_commit: Zxid,
    /// The zxid in DIFF, TRUNC or SNAP.
    sync_point: Zxid,
    /// Whether this server can't truncate its history as the leader has demanded.
    cannot_truncate: bool,
    /// The zxid in a TRUNC below the commit mark. With Apache's leaders, nothing else reveals a loss.
    truncated_commits_after: Option<Zxid>,
    /// The lineage that the leader has sent on this link.
    leader_lineage: Option<Lineage>,
    /// The proposed ensemble in LEADERINFO.
    leader_proposed: Option<Arc<Ensemble>>,
    /// Whether this server's history began independently of the leader's, so that equal zxids name
    /// different records, according to the handshake of this link.
    pub(crate) has_unrelated_history: bool,
    /// The last zxid that this server's acknowledgements cover. From the ACK of NEWLEADER on, it's
    /// never beyond the durable end of the log.
    acked: Zxid,
    /// The ensemble in NEWLEADER.
    ensemble: Option<Arc<Ensemble>>,
}

impl Learner {
    /// Dials the newly elected leader.
    pub(crate) fn new(leader: ServerId, server: &mut Server, effects: &mut Vec<Effect>) -> Self {
        let mut learner = Self {
            leader,
            observer: server.membership.joins_as_observer(),
            stage: LearnerStage::Dialling,
            link: LinkId(0),
            epoch: 0,
            leader_kind: PeerKind::Apache,
            retry_at: None,
            deadline: server.in_ticks(server.config.init_limit),
            dialling_since: server.now,
            dial_timeouts: if server.connectivity.is_unreachable(leader) {
                UNREACHABLE_DIAL_TIMEOUTS
            } else {
                1
            },
            last_activity_at: server.now,
            heartbeat_at: server.now,
            missed_heartbeats: 0,
            report_progress_at: server.in_ticks(1),
            last_pong_at: server.now,
            timeout_ms: None,
            answered_until: None,
            is_dispensable: false,
            transfer_reason: TransferReason::Reconfiguration,
            deferred_packets: VecDeque::new(),
            unlogged: Vec::new(),
            records_to_drop: Vec::new(),
            pending_commit: Zxid::ZERO,
            sync_point: Zxid::ZERO,
            cannot_truncate: false,
            truncated_commits_after: None,
            leader_lineage: None,
            leader_proposed: None,
            has_unrelated_history: false,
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

    /// Whether this server runs a heartbeat timer. It then sends pongs unprompted, because the
    /// leader's pings may be queued after a snapshot or many records, and the leader would consider
    /// it failed.
    const fn sends_heartbeats(&self) -> bool {
        matches!(self.leader_kind, PeerKind::RooKeeper)
            && matches!(
                self.stage,
                LearnerStage::AwaitSnapshot | LearnerStage::Following
            )
    }

    fn stage_deadline(&self, server: &Server) -> Option<Time> {
        match self.stage {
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

    /// When to stop dialling. Apache's servers only listen while they lead, so a leader that isn't
    /// known to run RooKeeper gets all of `initLimit`.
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
        let ticks = match self.stage {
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
        Time(
            self.last_activity_at
                .0
                .saturating_add(server.ticks_ms(ticks)),
        )
    }

    /// Gives the leader at least one more tick before it counts as silent.
    pub(crate) fn extend_deadlines(&mut self, server: &Server) {
        let missing_ms = server.in_ticks(1).millis_since(self.silent_at(server));
        self.last_activity_at = Time(self.last_activity_at.0.saturating_add(missing_ms));
        self.answered_until = self.answered_until.and(Some(server.now));
    }

    /// After how many ms of silence the leader counts as failed; `None` if only `syncLimit` applies.
    ///
    /// On a congested link, TCP can stall for a whole round trip, and the pings that announce a
    /// longer timeout are stuck, too. So this server also derives a timeout from how overdue the
    /// leader's answers were while it was still sending. That counts double, because the backlog
    /// may have grown since those requests were sent.
    fn silence_timeout_ms(&self, server: &Server) -> Option<u64> {
        let delay_ms = self
            .answered_until
            .map_or(0, |at| self.last_activity_at.millis_since(at));
        let overdue_ms = delay_ms.checked_sub(server.config.heartbeat_timeout_ms);
        let least_ms = overdue_ms.map_or(0, |ms| {
            server.config.timeout_for_delay_ms(ms.saturating_mul(2))
        });
        self.timeout_ms.map(|ms| ms.max(least_ms))
    }

    pub(crate) fn on_deadline(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.stage_deadline(server).is_none_or(|at| at > server.now) {
            return self.on_heartbeat(server, effects);
        }
        if self.stage == LearnerStage::Dialling && self.gives_up_at(server) > server.now {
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
        // A server whose disk lags stops reading from its link, so the silence may not be the
        // leader's.
        let is_reading = server.log.durable == server.log.last();
        let is_silent = server.now.millis_since(self.last_activity_at) > server.config.heartbeat_ms;
        self.missed_heartbeats += u64::from(is_reading);
        server.sync_time.on_heartbeat(&server.log);
        let config = &server.config;
        let grace_ms = config.grace_ms(server.sync_time.election_ms(config));
        let silent_ms = config
            .heartbeats_ms(self.missed_heartbeats)
            .saturating_sub(grace_ms);
        if is_silent
            && self
                .silence_timeout_ms(server)
                .is_some_and(|ms| silent_ms >= ms)
        {
            server
                .connectivity
                .mark_unreachable_and_redial(self.leader, effects);
            return self.leave(CloseReason::Silent, effects);
        }
        if is_silent || self.stage == LearnerStage::AwaitSnapshot {
            self.send_pong(0, server, effects);
        }
        NextRole::Stay
    }

    /// Notes that the leader is sending. Its pings may be queued after a lot of data, so this
    /// server sends pongs without waiting for them.
    pub(crate) fn on_receiving(
        &mut self,
        link: LinkId,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        if link != self.link {
            return;
        }
        (self.last_activity_at, self.missed_heartbeats) = (server.now, 0);
        let is_discovering = matches!(
            self.stage,
            LearnerStage::Dialling
                | LearnerStage::AwaitLeaderInfo
                | LearnerStage::AwaitAcceptedEpoch
                | LearnerStage::AwaitSync
        );
        // A little more than a heartbeat, because these bytes may be the next ping.
        let is_due =
            server.now.millis_since(self.last_pong_at) > server.config.heartbeats_ms(3) / 2;
        if is_due && !is_discovering && self.leader_kind == PeerKind::RooKeeper {
            self.send_pong(0, server, effects);
        }
    }

    /// Answers a round of pings. Round 0 is only a sign of life.
    fn send_pong(&mut self, round: u64, server: &Server, effects: &mut Vec<Effect>) {
        self.last_pong_at = server.now;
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
        if link != self.link || self.stage == LearnerStage::Dialling {
            return NextRole::Stay;
        }
        (self.last_activity_at, self.missed_heartbeats) = (server.now, 0);
        if matches!(
            self.stage,
            LearnerStage::AwaitLeaderInfo | LearnerStage::AwaitSync
        ) && let Message::Lineage {
            lineage,
            commit_mark,
        } = message
        {
            return self.on_lineage(lineage, commit_mark, server, effects);
        }
        match self.stage {
            LearnerStage::Dialling | LearnerStage::AwaitLeaderInfo => {
                self.on_leader_info(&message, server, effects)
            }
            LearnerStage::AwaitAcceptedEpoch => self.leave(CloseReason::UnexpectedPacket, effects),
            LearnerStage::AwaitSync => self.on_first_packet(&message, server, effects),
            LearnerStage::AwaitTruncated | LearnerStage::AwaitSnapshot => {
                self.deferred_packets.push_back(message);
                NextRole::Stay
            }
            LearnerStage::Syncing
            | LearnerStage::AwaitHistory { .. }
            | LearnerStage::AwaitCurrentEpoch
            | LearnerStage::AwaitUpToDate => self.on_sync_packet(message, server, effects),
            LearnerStage::Following => self.on_broadcast_packet(message, server, effects),
        }
    }

    /// Handles a closed link: retries, or starts an election.
    pub(crate) fn on_closed(&mut self, link: LinkId, server: &mut Server) -> NextRole {
        if link != self.link || self.retry_at.is_some() {
            return NextRole::Stay;
        }
        if server.injected_bugs.has(Bug::Zk2355)
            && self.stage == LearnerStage::Syncing
            && self.sync_point > server.log.last()
        {
            server.log.restart_at(self.sync_point);
        }
        let may_retry = matches!(
            self.stage,
            LearnerStage::Dialling | LearnerStage::AwaitLeaderInfo
        );
        let is_unreachable = server.connectivity.is_unreachable(self.leader);
        if may_retry && !is_unreachable && self.deadline > server.now {
            if self.stage == LearnerStage::AwaitLeaderInfo {
                self.dialling_since = server.in_ms(server.config.connect_retry_ms);
            }
            // The leader may not have finished its own election yet.
            self.stage = LearnerStage::Dialling;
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
        match (which, self.stage) {
            _ if epoch != self.epoch => {}
            (EpochKind::Accepted, LearnerStage::AwaitAcceptedEpoch) => {
                self.last_activity_at = server.now;
                self.send_ack_epoch(Some(server.log.position().epoch), server, effects);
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
        match self.stage {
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
            self.stage,
            LearnerStage::Syncing | LearnerStage::AwaitHistory { .. }
        ) {
            return;
        }
        // A server whose disk is behind stops reading from its link.
        self.last_activity_at = server.now;
        if self.leader_kind == PeerKind::RooKeeper && self.report_progress_at <= server.now {
            self.report_progress_at = server.in_ticks(1);
            self.send_pong(0, server, effects);
        }
    }

    /// Whether only a snapshot can bring this server up to date.
    fn needs_snapshot(&self, server: &Server) -> bool {
        self.cannot_truncate || self.has_unrelated_history || server.log.needs_snapshot()
    }

    /// Whether there is a link, open or being opened.
    pub(crate) const fn has_link(&self) -> bool {
        self.retry_at.is_none()
    }

    /// Ends this role. A leader that this server was still dialling counts as unreachable until a
    /// new connection succeeds. Otherwise the next election would choose it again, and fail in the
    /// same way.
    pub(crate) fn end(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let never_connected =
            self.stage == LearnerStage::Dialling && server.connectivity.sends_reports(self.leader);
        if never_connected && !server.connectivity.is_unreachable(self.leader) {
            server
                .connectivity
                .mark_unreachable_and_redial(self.leader, effects);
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

    /// Checks the invariants.
    pub(crate) fn check(&self, server: &Server) {
        let (log, stage, epoch) = (&server.log, self.stage, self.epoch);
        assert_ne!(self.leader, server.me(), "following itself");
        assert_eq!(
            matches!(server.role, Role::Learning { .. }),
            stage == LearnerStage::Following,
            "role {:?} in {stage:?}",
            server.role
        );
        assert!(
            self.has_link() || stage == LearnerStage::Dialling,
            "no link in {stage:?}"
        );
        let defers_packets = matches!(
            stage,
            LearnerStage::AwaitTruncated | LearnerStage::AwaitSnapshot
        );
        assert!(
            defers_packets || self.deferred_packets.is_empty(),
            "unprocessed packets in {stage:?}"
        );
        assert!(
            self.pending_commit <= log.last(),
            "commit {} is beyond the end of the log",
            self.pending_commit
        );
        let has_sent_ack_epoch = !matches!(
            stage,
            LearnerStage::Dialling
                | LearnerStage::AwaitLeaderInfo
                | LearnerStage::AwaitAcceptedEpoch
        );
        if has_sent_ack_epoch {
            let accepted = log.accepted_epoch;
            assert!(
                accepted == epoch || (self.observer && accepted > epoch),
                "following epoch {epoch} with accepted epoch {accepted}"
            );
        }
        if matches!(stage, LearnerStage::AwaitUpToDate | LearnerStage::Following) {
            assert!(log.current_epoch >= epoch, "epoch {epoch} isn't durable");
            assert_eq!(log.recovering, None, "acknowledging while recovering");
            assert!(
                self.acked <= log.durable,
                "{} is acknowledged, but not durable",
                self.acked
            );
        }
    }
}
