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
//!
//! A *lineage* lists a history's epochs with a random token for each, which shows whether equal
//! zxids name the same records. The *commit mark* is the highest zxid that this server knows to be
//! committed.

mod discovery;
mod following;
mod heartbeats;
mod lineage;
mod synchronisation;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::lineage::Lineage;

use crate::effect::{CloseReason, Effect, LagLevel, LinkEffect, Role};
use crate::epoch::EpochKind;
use crate::failure_detector::Silence;
use crate::injected_bugs::Bug;
use crate::message::{LinkId, Message, PeerKind, TransferReason};
use crate::proposal::Proposal;
use crate::server::{NextRole, Server};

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
    /// Until then, this server keeps dialling even if the leader counts as unreachable.
    grace_until: Time,
    /// When the attempts to open a link began. It's in the future while the first retry is delayed.
    dialling_since: Time,
    /// When the data connection last made progress or had nothing to carry, or the end of local
    /// work during which this server wasn't reading.
    last_activity_at: Time,
    /// When this server's next heartbeat is due.
    heartbeat_at: Time,
    silence: Silence,
    pub(crate) lag: heartbeats::Lag,
    /// When this server last sent a pong.
    last_pong_at: Time,
    /// The timeout in the leader's last ping.
    timeout_ms: Option<u64>,
    /// A RooKeeper leader has said on this link that its history is committed up to here.
    leader_commit_mark: Zxid,
    /// The zxid in the last DURABLE; never beyond the end of the log.
    leader_durable: Zxid,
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
    /// delivered by UPTODATE, and is never beyond the end of the log.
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
    /// Whether the cluster id in this link's handshake belongs to another history than this server's.
    /// Unlike `has_unrelated_history`, it's also set if this server has no records.
    pub(crate) has_unrelated_id: bool,
    /// The last zxid that this server's acknowledgements cover. From the ACK of NEWLEADER on, it's
    /// never beyond the durable end of the log.
    acked: Zxid,
    /// The ensemble in NEWLEADER.
    ensemble: Option<Arc<Ensemble>>,
}

impl Learner {
    /// Dials a leader. `is_named` says that the last leader named it, or itself, without an election.
    pub(crate) fn new(
        leader: ServerId,
        is_named: bool,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> Self {
        // Apache's servers close their election port for a moment when the ensemble changes. If we
        // gave up on one then, its other followers would wait for all of `initLimit`.
        let grace_ms = if is_named && !server.connectivity.sends_reports(leader) {
            server
                .config
                .tick_ms
                .max(server.config.heartbeat_timeout_ms)
        } else {
            0
        };
        let mut learner = Self {
            leader,
            observer: server.membership.joins_as_observer(),
            stage: LearnerStage::Dialling,
            link: LinkId(0),
            epoch: 0,
            leader_kind: PeerKind::Apache,
            retry_at: None,
            deadline: server.in_ticks(server.config.init_limit),
            grace_until: server.in_ms(grace_ms),
            dialling_since: server.now,
            last_activity_at: server.now,
            heartbeat_at: server.now,
            silence: Silence::default(),
            lag: heartbeats::Lag::default(),
            last_pong_at: server.now,
            timeout_ms: None,
            leader_commit_mark: Zxid::ZERO,
            leader_durable: Zxid::ZERO,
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
            has_unrelated_id: false,
            acked: Zxid::ZERO,
            ensemble: None,
        };
        learner.dial(server, effects);
        learner
    }

    pub(crate) fn next_deadline(&self, server: &Server) -> Option<Time> {
        let heartbeat = self.has_heartbeats().then_some(self.heartbeat_at);
        self.stage_deadline(server)
            .into_iter()
            .chain(heartbeat)
            .min()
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
        let timeout_ms = connectivity.dial_timeout_ms(self.leader, &server.config);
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
    }

    pub(crate) fn on_deadline(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.stage_deadline(server).is_none_or(|at| at > server.now) {
            return self.on_heartbeat(server, effects);
        }
        if self.stage == LearnerStage::Dialling {
            if self.gives_up_at(server) > server.now {
                self.dial(server, effects);
                return NextRole::Stay;
            }
            server.connectivity.on_dial_timed_out(self.leader);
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
        if link != self.link || self.stage == LearnerStage::Dialling {
            return NextRole::Stay;
        }
        if let Message::Ping {
            round,
            zxid,
            witnessed,
            timeout_ms,
            lacks_quorum,
        } = message
        {
            self.timeout_ms = timeout_ms;
            if lacks_quorum {
                self.silence.on_ping_without_quorum();
            } else {
                self.silence.on_peer_heartbeat();
            }
            self.on_ping(round, zxid, &witnessed, server, effects);
            return NextRole::Stay;
        }
        self.last_activity_at = server.now;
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
        let is_gone =
            server.connectivity.is_unreachable(self.leader) && self.grace_until <= server.now;
        if may_retry && !is_gone && self.deadline > server.now {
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

    pub(crate) fn on_log_durable(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        // A server whose disk is behind stops reading from its link.
        self.last_activity_at = server.now;
        match self.stage {
            LearnerStage::AwaitHistory { end } if server.log.durable >= end => {
                self.adopt_epoch(server, effects);
            }
            LearnerStage::Following => {
                self.acknowledge(server, effects);
                return self.commit_durable(server, effects);
            }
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
        NextRole::Stay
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
        if self.stage == LearnerStage::Following {
            let timeout_ms = self.timeout_ms.unwrap_or(0);
            server.connectivity.link_delay_ms =
                timeout_ms.saturating_sub(server.config.heartbeat_timeout_ms);
            // If no record has arrived, the leader's logs may not reach back far enough to resume.
            let has_advanced = server.log.last() > self.sync_point;
            let may_resume = has_advanced && self.lag.level != LagLevel::DiskBound;
            server.resumes_until = server.in_ticks(if may_resume {
                server.config.sync_limit
            } else {
                0
            });
        }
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
