//! The leader: it establishes an epoch with a quorum, brings the learners' histories up to date,
//! and then broadcasts transactions.
//!
//! ```text
//! AwaitEpochQuorum -> AwaitAcceptedEpoch -> AwaitAckEpochQuorum [-> AwaitCurrentEpoch]
//!                  -> AwaitSyncQuorum -> Broadcasting [-> Retiring]
//! ```
//!
//! Java: `Leader`, `LearnerHandler`.

mod admission;
mod broadcast;
mod discovery;
mod fetch;
mod heartbeats;
mod lists;
mod synchronisation;
mod transfer;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};

use crate::effect::{CloseReason, Effect, LinkEffect, Role};
use crate::event::EpochKind;
use crate::history::LearnerHistory;
use crate::message::{LinkId, Message, Notification, PeerKind, PeerState, Standing};
use crate::quorum::is_quorum;
use crate::server::{NextRole, Server};
use crate::status::LinkStatus;
use heartbeats::Detector;
use transfer::{DiskLag, Transfer};

/// The shortest time for which a candidate waits after its voters have left it.
const MIN_DESERTED_MS: u64 = 100;

/// What the leader waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderStage {
    /// A quorum to report its accepted epochs (FOLLOWERINFO).
    AwaitEpochQuorum,
    /// Its own accepted epoch to be durable.
    AwaitAcceptedEpoch,
    /// A quorum to accept the new epoch (ACKEPOCH).
    AwaitAckEpochQuorum,
    /// Its own current epoch to be durable, if no learner may adopt the epoch before that.
    AwaitCurrentEpoch,
    /// A quorum to adopt its history and epoch (the ACK of NEWLEADER), and its own current epoch to
    /// be durable.
    AwaitSyncQuorum,
    /// Nothing: the leader is established.
    Broadcasting,
    /// Its learners to leave, after a reconfiguration or an operator made another server the
    /// leader.
    Retiring { successor: ServerId },
}

/// What the leader waits for from a learner.
#[derive(Clone, Debug)]
enum LearnerStep {
    /// FOLLOWERINFO or OBSERVERINFO.
    AwaitInfo,
    /// Nothing: the leader hasn't chosen the epoch yet.
    AwaitEpoch,
    AwaitAckEpoch,
    /// Nothing: the leader still waits for a quorum of ACKEPOCH packets. `counts` is false if the
    /// learner had already accepted this epoch earlier.
    Promised {
        counts: bool,
    },
    /// Its records, because it is ahead.
    Fetching,
    /// The other voters to answer this round of pings, because the learner is recovering.
    AwaitAdmission {
        round: u64,
    },
    ReadingLog(LogProgress),
    /// The end of a snapshot transfer.
    SendingSnapshot,
    /// Room in the link for the records after `sent`, which are too many to send at once.
    AwaitSpace {
        sent: Zxid,
    },
    /// The ACK of NEWLEADER.
    AwaitNewLeaderAck,
    /// Nothing: the learner is synchronised.
    Live,
}

/// The progress of reading the log for a learner.
#[derive(Clone, Copy, Debug)]
struct LogProgress {
    /// The zxid of the last record read that isn't newer than the learner's last zxid.
    anchor: Option<Zxid>,
    /// Whether DIFF, TRUNC or SNAP has been sent.
    opened: bool,
    /// The learner already has the records up to this one.
    known: Zxid,
}

#[derive(Clone, Debug)]
struct LearnerLink {
    peer: ServerId,
    observer: bool,
    standing: Standing,
    /// Whether it had connected, like all other voters, before this leader chose its epoch.
    is_early: bool,
    /// The ensemble in the learner's configuration.
    listed: Option<Arc<Ensemble>>,
    /// The version of the ensemble that was in force when it was sent LEADERINFO.
    told_version: Option<i64>,
    step: LearnerStep,
    /// See [`crate::Config::priority`].
    priority: u32,
    /// Since when it has followed without a failed transfer.
    steady_since: Time,
    detector: Detector,
    current_epoch: u32,
    accepted_epoch: u32,
    /// The learner's history when it connected.
    history: LearnerHistory,
    /// The learner will need the records after this zxid; see [`crate::durable::Log::kept_after`].
    pin: Option<Zxid>,
    /// The last zxid that the learner's ACK of NEWLEADER covers.
    synced_to: Zxid,
    /// The last zxid that the learner has acknowledged, and when.
    acked: Zxid,
    acked_at: Time,
    /// The oldest proposal that the learner hasn't acknowledged, and when the wait for it began.
    owed: Option<(Zxid, Time)>,
    /// The longest recent time from a proposal to its acknowledgement, in ms.
    ack_latency_ms: u64,
    /// The last ping round that the learner answered.
    pong: u64,
    heard: Time,
}

impl LearnerLink {
    fn new(peer: ServerId, now: Time) -> Self {
        Self {
            peer,
            observer: false,
            standing: Standing::Intact,
            is_early: false,
            listed: None,
            told_version: None,
            step: LearnerStep::AwaitInfo,
            priority: 0,
            steady_since: now,
            detector: Detector::default(),
            current_epoch: 0,
            accepted_epoch: 0,
            history: LearnerHistory {
                last: Zxid::ZERO,
                kind: PeerKind::Apache,
                has_reconnected: false,
            },
            pin: None,
            synced_to: Zxid::ZERO,
            acked: Zxid::ZERO,
            acked_at: now,
            owed: None,
            ack_latency_ms: 0,
            pong: 0,
            heard: now,
        }
    }

    /// What the learner runs. It counts as Apache ZooKeeper until its FOLLOWERINFO arrives.
    const fn kind(&self) -> PeerKind {
        self.history.kind
    }

    const fn is_live(&self) -> bool {
        matches!(self.step, LearnerStep::Live)
    }

    /// Whether the learner is synchronised and acknowledges proposals.
    const fn follows(&self) -> bool {
        self.is_live() && !self.observer
    }

    /// Whether the learner receives new proposals, commits and pings.
    const fn is_forwarding(&self) -> bool {
        matches!(
            self.step,
            LearnerStep::AwaitNewLeaderAck | LearnerStep::Live
        )
    }
}

/// Pending requests to confirm that this server still leads.
#[derive(Clone, Debug, Default)]
struct Confirmation {
    /// Requests that came after the current ping round began.
    waiting: usize,
    /// The current ping round, and how many requests it answers.
    asking: Option<(u64, usize)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Leader {
    pub(crate) stage: LeaderStage,
    /// The new epoch; 0 until a quorum of learners has connected.
    pub(crate) epoch: u32,
    learners: BTreeMap<LinkId, LearnerLink>,
    /// Voters that have voted for another server since this one was elected.
    deserters: BTreeSet<ServerId>,
    /// When this server starts a new election, unless a quorum has accepted its epoch: because of
    /// them, or because it couldn't fetch what it lacks.
    gives_up_at: Option<Time>,
    /// Voters that claim to have accepted a later epoch: the times of the first and the last claim.
    insisting: BTreeMap<ServerId, (Time, Time)>,
    /// When this server stops leading unless the current stage is complete.
    deadline: Time,
    elected_at: Time,
    ping_at: Time,
    ping_round: u64,
    confirmation: Confirmation,
    /// The previous ensemble, and the last proposal made while it was in force. Proposals up to
    /// that one also need a quorum of the previous ensemble.
    outgoing: Option<(Arc<Ensemble>, Zxid)>,
    /// The epoch whose initial history this server has: its current one, or that of a learner whose
    /// records it has fetched.
    history_epoch: u32,
    transfer: Option<Transfer>,
    disk_lag: DiskLag,
}

impl Leader {
    /// Starts leading after winning an election.
    pub(crate) fn new(server: &mut Server, effects: &mut Vec<Effect>) -> Self {
        let mut leader = Self {
            stage: LeaderStage::AwaitEpochQuorum,
            epoch: 0,
            learners: BTreeMap::new(),
            deserters: BTreeSet::new(),
            gives_up_at: None,
            insisting: BTreeMap::new(),
            deadline: server.in_ticks(server.config.init_limit),
            elected_at: server.now,
            ping_at: server.in_ms(server.config.heartbeat_ms),
            ping_round: 0,
            confirmation: Confirmation::default(),
            outgoing: None,
            history_epoch: server.log.current_epoch,
            transfer: None,
            disk_lag: DiskLag::default(),
        };
        leader.settle_epoch(server, effects);
        leader
    }

    pub(crate) fn next_deadline(&self) -> Time {
        if self.stage == LeaderStage::Broadcasting {
            self.ping_at
        } else {
            self.ping_at.min(self.stage_deadline())
        }
    }

    fn stage_deadline(&self) -> Time {
        let is_waiting = matches!(
            self.stage,
            LeaderStage::AwaitEpochQuorum | LeaderStage::AwaitAckEpochQuorum
        );
        let earlier = self.gives_up_at.filter(|_| is_waiting);
        earlier.map_or(self.deadline, |at| at.min(self.deadline))
    }

    pub(crate) fn on_accepted(
        &mut self,
        link: LinkId,
        peer: ServerId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let older = self
            .learners
            .iter()
            .find(|(_, learner)| learner.peer == peer);
        let lately = server.config.heartbeats_ms(2);
        if older.is_some_and(|(_, learner)| {
            learner.is_live() && server.now.millis_since(learner.heard) <= lately
        }) {
            // Anyone can connect and claim to be this follower, so a new link replaces a live one
            // only after that one is closed or silent. The real follower will retry soon.
            let why = CloseReason::StillConnected;
            effects.push(Effect::Link(LinkEffect::Close { link, why }));
            return NextRole::Stay;
        }
        let replaced = older.map(|(id, _)| *id);
        let learner = LearnerLink::new(peer, server.now);
        self.learners.insert(link, learner);
        match replaced {
            Some(older) => self.drop_learner(older, CloseReason::Replaced, server, effects),
            None => NextRole::Stay,
        }
    }

    pub(crate) fn on_closed(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        match self.learners.remove(&link) {
            Some(lost) => self.after_loss(&lost, server, effects),
            None => NextRole::Stay,
        }
    }

    pub(crate) fn on_received(
        &mut self,
        link: LinkId,
        message: Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get_mut(&link) else {
            return NextRole::Stay;
        };
        (learner.heard, learner.detector.missed) = (server.now, 0);
        match (message, &learner.step) {
            (
                Message::FollowerInfo {
                    accepted_epoch,
                    config_version,
                    observer,
                    standing,
                    listed,
                    kind,
                    priority,
                },
                LearnerStep::AwaitInfo,
            ) => {
                learner.priority = priority;
                learner.observer = observer;
                learner.standing = standing;
                learner.history.kind = kind;
                learner.listed = listed;
                learner.accepted_epoch = accepted_epoch;
                self.on_info(link, config_version, server, effects)
            }
            (
                Message::AckEpoch {
                    current_epoch,
                    last_zxid,
                },
                LearnerStep::AwaitAckEpoch,
            ) => self.on_ack_epoch(link, current_epoch, last_zxid, server, effects),
            (Message::Proposal(record), LearnerStep::Fetching) => {
                self.on_fetched(link, record, server, effects)
            }
            (Message::AckEpoch { .. }, LearnerStep::Fetching) => {
                self.on_fetch_end(link, server, effects)
            }
            (Message::Ack { zxid }, LearnerStep::AwaitNewLeaderAck) => {
                self.on_new_leader_ack(link, zxid, server, effects)
            }
            (Message::Ack { zxid }, LearnerStep::Live) => self.on_ack(link, zxid, server, effects),
            (Message::Pong { round }, LearnerStep::Live) => {
                self.on_pong(link, round, server, effects)
            }
            (
                Message::Pong { .. },
                LearnerStep::SendingSnapshot
                | LearnerStep::ReadingLog(LogProgress { opened: true, .. })
                | LearnerStep::AwaitSpace { .. }
                | LearnerStep::AwaitNewLeaderAck,
            ) => {
                let connected = learner.steady_since;
                self.on_sync_progress(connected, server);
                NextRole::Stay
            }
            (_, _) => self.drop_learner(link, CloseReason::UnexpectedPacket, server, effects),
        }
    }

    pub(crate) fn on_epoch_durable(
        &mut self,
        which: EpochKind,
        epoch: u32,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if epoch != self.epoch {
            return NextRole::Stay;
        }
        match (which, self.stage) {
            (EpochKind::Accepted, LeaderStage::AwaitAcceptedEpoch) => {
                self.on_promise_durable(server, effects)
            }
            (EpochKind::Current, LeaderStage::AwaitCurrentEpoch) => {
                self.begin_sync_stage(server, effects);
                self.settle_sync(server, effects)
            }
            (EpochKind::Current, LeaderStage::AwaitSyncQuorum) => self.settle_sync(server, effects),
            _ => NextRole::Stay,
        }
    }

    pub(crate) fn on_deadline(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let is_sending = |it: &LearnerLink| {
            matches!(
                it.step,
                LearnerStep::SendingSnapshot
                    | LearnerStep::ReadingLog(_)
                    | LearnerStep::AwaitSpace { .. }
            )
        };
        let sending = self.learners.values().filter(|it| is_sending(it));
        if let Some(connected) = sending.map(|it| it.steady_since).min() {
            self.on_sync_progress(connected, server);
        }
        if self.stage != LeaderStage::Broadcasting && self.stage_deadline() <= server.now {
            return if let LeaderStage::Retiring { successor } = self.stage {
                NextRole::Join(successor)
            } else {
                NextRole::Look
            };
        }
        if self.ping_at > server.now {
            return NextRole::Stay;
        }
        self.on_heartbeat(server, effects)
    }

    /// A synchronisation may take as long as data flows, while the connected voters are a quorum. A
    /// link on which nothing flows is closed.
    /// Only early links count: learners that keep connecting again must not prolong the wait for ever.
    fn on_sync_progress(&mut self, connected: Time, server: &Server) {
        let init_ms = server.ticks_ms(server.config.init_limit);
        let is_early = connected.millis_since(self.elected_at) <= init_ms;
        let may_succeed = || self.has_quorum(server, |_| true);
        if self.stage == LeaderStage::AwaitSyncQuorum && is_early && may_succeed() {
            self.deadline = server.in_ticks(server.config.init_limit);
        }
    }

    pub(crate) fn on_log_durable(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.stage == LeaderStage::AwaitAckEpochQuorum {
            self.settle_promises(server, effects);
        }
        self.advance(server, effects)
    }

    /// While a new leader waits for its first quorum, it watches the votes of the others. If too
    /// many vote for another server or are down, it starts a new election instead of waiting for the
    /// timeout. Java: `leader.maxTimeToWaitForEpoch`.
    pub(crate) fn on_notification(
        &mut self,
        from: ServerId,
        notification: &Notification,
        server: &Server,
    ) {
        if self.stage != LeaderStage::AwaitEpochQuorum {
            return;
        }
        let is_for_me = notification.vote.leader == server.me();
        let looks_on =
            notification.state == PeerState::Looking && notification.round > server.vote_round;
        if is_for_me && !looks_on {
            self.deserters.remove(&from);
        } else if server.membership.is_voter(from) {
            self.deserters.insert(from);
        }
        let is_gone = |id| self.deserters.contains(&id) || server.connectivity.is_absent(id);
        let may_come = |id| !is_gone(id) || self.has_learner(id, |_| true);
        if !server.membership.has_quorum(may_come) {
            // A server with another list can win every round, with the first vote of a server that
            // can't lead. Each new round restarts the others' election, so they need time to finish.
            let wait_ms = server.config.finalize_wait_ms.saturating_mul(2);
            self.gives_up_at
                .get_or_insert(server.in_ms(wait_ms.max(MIN_DESERTED_MS)));
        }
    }

    /// Closes all links because this server stops leading.
    pub(crate) fn close_all(&mut self, effects: &mut Vec<Effect>) {
        for (link, _) in core::mem::take(&mut self.learners) {
            effects.push(Effect::Link(LinkEffect::Close {
                link,
                why: CloseReason::RoleChanged,
            }));
        }
    }

    pub(crate) fn links(&self, server: &Server) -> impl Iterator<Item = LinkStatus> {
        self.learners.iter().map(|(link, learner)| LinkStatus {
            link: *link,
            peer: learner.peer,
            observer: learner.observer,
            synced: learner.is_live(),
            silent: learner.is_live() && !learner.is_responsive(server),
            acked: learner.acked,
            kind: learner.kind(),
            priority: learner.priority,
        })
    }

    /// See [`crate::Zab::has_only_rookeeper_learners`].
    pub(crate) fn has_only_rookeeper_learners(&self) -> bool {
        let mut learners = self.learners.values();
        learners.all(|learner| {
            learner.kind() == PeerKind::RooKeeper || matches!(learner.step, LearnerStep::AwaitInfo)
        })
    }

    /// The learner at the other end of a link; `None` until it is synchronised.
    pub(crate) fn learner(&self, link: LinkId) -> Option<ServerId> {
        let learner = self.learners.get(&link)?;
        learner.is_live().then_some(learner.peer)
    }

    fn drop_learner(
        &mut self,
        link: LinkId,
        why: CloseReason,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.learners.contains_key(&link) {
            effects.push(Effect::Link(LinkEffect::Close { link, why }));
        }
        self.on_closed(link, server, effects)
    }

    /// Handles the loss of a learner. A leader that has lost its quorum must stop serving.
    fn after_loss(
        &mut self,
        lost: &LearnerLink,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.trim(server);
        match self.stage {
            LeaderStage::Broadcasting if !self.has_synced_quorum(server) => NextRole::Look,
            LeaderStage::Broadcasting => {
                self.conclude_confirmation(server, effects);
                NextRole::Stay
            }
            LeaderStage::AwaitAckEpochQuorum if matches!(lost.step, LearnerStep::Fetching) => {
                self.gives_up_at = Some(
                    server.in_ms(
                        server
                            .config
                            .timeout_with(server.config.heartbeat_timeout_ms),
                    ),
                );
                self.settle_promises(server, effects);
                NextRole::Stay
            }
            LeaderStage::Retiring { successor } if self.learners.is_empty() => {
                NextRole::Join(successor)
            }
            LeaderStage::AwaitEpochQuorum
            | LeaderStage::AwaitAcceptedEpoch
            | LeaderStage::AwaitAckEpochQuorum
            | LeaderStage::AwaitCurrentEpoch
            | LeaderStage::AwaitSyncQuorum
            | LeaderStage::Retiring { .. } => NextRole::Stay,
        }
    }

    /// Whether this server and its synchronised voters form a quorum. While there are proposals
    /// that need a quorum of the previous ensemble too, that quorum is also required: without it,
    /// they can't be committed until the next epoch.
    fn has_synced_quorum(&self, server: &Server) -> bool {
        let outgoing = self.outgoing.as_ref();
        outgoing.is_none_or(|(ensemble, _)| {
            is_quorum(ensemble, |id| {
                id == server.me() || self.has_learner(id, LearnerLink::follows)
            })
        }) && self.has_quorum(server, LearnerLink::is_live)
    }

    /// Whether a server is a learner that fulfils a condition.
    fn has_learner(&self, id: ServerId, fulfils: impl Fn(&LearnerLink) -> bool) -> bool {
        let mut learners = self.learners.values();
        learners.any(|learner| learner.peer == id && fulfils(learner))
    }

    /// The links whose learners are at these steps.
    fn links_at(&self, is_there: impl Fn(&LearnerStep) -> bool) -> Vec<LinkId> {
        let learners = self.learners.iter();
        let found = learners.filter(|(_, learner)| is_there(&learner.step));
        found.map(|(link, _)| *link).collect()
    }

    /// Whether this server and its synchronised followers form a quorum of an ensemble. Followers
    /// that have just become observers don't count: they are about to reconnect, and won't
    /// acknowledge proposals then. Java: `Leader.isQuorumSynced`.
    pub(crate) fn is_quorum_synced(&self, ensemble: &Ensemble, server: &Server) -> bool {
        let current = &server.membership.current;
        is_quorum(ensemble, |id| {
            let is_to_vote = |learner: &LearnerLink| {
                let listed = learner.listed.as_ref();
                listed.is_some_and(|listed| listed.is_voter(id))
            };
            let stays = current.is_voter(id)
                || !current.members.contains_key(&id)
                || self.has_learner(id, is_to_vote);
            id == server.me() || (stays && self.has_learner(id, LearnerLink::follows))
        })
    }

    /// Whether this server and the voters whose links fulfil a condition form a quorum. Observers
    /// count if they vote in a proposed ensemble: they may not know that yet, but they log what
    /// they adopt.
    fn has_quorum(&self, server: &Server, fulfils: impl Fn(&LearnerLink) -> bool) -> bool {
        let membership = &server.membership;
        membership.has_quorum(|id| id == server.me() || self.has_learner(id, &fulfils))
    }

    /// Whether enough voters fulfil a condition to establish an epoch: a quorum of intact servers,
    /// or all voters. A recovering server may have acknowledged writes that this leader doesn't
    /// have, or accepted another leader's epoch, and lost both. So may this one.
    fn may_settle(&self, server: &Server, fulfils: impl Fn(&LearnerLink) -> bool) -> bool {
        let is_intact =
            |learner: &LearnerLink| learner.standing == Standing::Intact && fulfils(learner);
        (server.recovering().is_none() && self.has_quorum(server, is_intact))
            || self.has_all_voters(server, fulfils)
    }

    /// Whether all other voters are learners that fulfil a condition.
    fn has_all_voters(&self, server: &Server, fulfils: impl Fn(&LearnerLink) -> bool) -> bool {
        let mut others = server.membership.deciding_others();
        others.all(|id| self.has_learner(id, &fulfils))
    }

    /// Drops records that no learner needs any more.
    fn trim(&self, server: &mut Server) {
        let pin = self
            .learners
            .values()
            .filter_map(|learner| learner.pin)
            .map(|pin| server.log.kept_after(pin, &server.config))
            .min();
        let Server { log, config, .. } = server;
        log.trim(config, pin);
    }

    fn announce(&self, server: &mut Server, effects: &mut Vec<Effect>) {
        server.announce(Role::Leading { epoch: self.epoch }, effects);
    }
}
