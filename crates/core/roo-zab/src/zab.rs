//! The state machine: it passes events to the current role, and switches roles.
//!
//! ```text
//!            +------------- a role ends --------------+
//!            v                                        |
//! Draining -> Looking -> Leading   (leader.rs)  ------+
//!        |        +----> Learning  (learner.rs) ------+
//!        +-- a reconfiguration named the leader --^
//! ```

mod monitoring;

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::{Cause, Position, Recovering};

use crate::config::{Config, RecoveredState};
use crate::connectivity::Connectivity;
use crate::durable::Log;
use crate::effect::{CloseReason, Effect, LinkEffect, Role};
use crate::election::{Election, ElectionResult};
use crate::event::{EpochKind, Event};
use crate::leader::Leader;
use crate::learner::{Learner, LearnerStage};
use crate::membership::Membership;
use crate::message::{LinkId, Message, NO_VOTE, Notification, PeerKind, PeerState, Vote};
use crate::rebreak::{Bug, Rebreak};
use crate::server::{NextRole, Server};
use crate::sync_time::SyncTime;
use crate::trace::{PriorState, Step, Trace};

/// One server's side of the Zab protocol.
#[derive(Clone, Debug)]
pub struct Zab {
    pub(crate) server: Server,
    election: Election,
    machine: Machine,
    /// Links from learners that connected during an election or a transfer: this server may become
    /// their leader.
    early_learners: Vec<EarlyLearner>,
    trace: Option<Trace>,
}

#[derive(Clone, Debug)]
enum Machine {
    /// The previous role's writes must be durable before this server reports its history. Then it
    /// starts an election, or joins the leader that a reconfiguration named.
    Draining {
        then: Option<ServerId>,
    },
    Looking,
    Leading(Leader),
    Learning(Learner),
}

#[derive(Clone, Debug)]
struct EarlyLearner {
    link: LinkId,
    peer: ServerId,
    /// The learner's first packet. A learner sends one packet, then waits for the answer.
    info: Option<Message>,
}

impl Zab {
    /// Creates a server from its recovered state. [`Self::start`] starts the first election.
    #[must_use]
    pub fn new(config: Config, recovered: RecoveredState, now: Time) -> Self {
        let log = Log::new(&recovered);
        let vote = Vote {
            peer_epoch: recovered.current_epoch,
            zxid: log.last(),
            leader: NO_VOTE,
        };
        let recovered_epoch = Zxid(recovered.ensemble.version.max(0)).epoch();
        let membership = Membership::new(&config, &recovered);
        Self {
            server: Server {
                config,
                now,
                membership,
                log,
                vote,
                vote_round: 0,
                started: now,
                recorded: (recovered.commit_mark, now),
                witnessed: recovered.witnessed,
                role: Role::Looking,
                rebreak: Rebreak::default(),
                recovered_epoch,
                claimed_epoch: 0,
                has_seen_withdrawal: false,
                followed_epoch: None,
                sync_time: SyncTime::default(),
                connectivity: Connectivity::default(),
                last_link: 0,
            },
            election: Election::new(),
            machine: Machine::Draining { then: None },
            early_learners: Vec::new(),
            trace: None,
        }
    }

    /// Enables a known bug; see [`crate::rebreak`].
    #[cfg(feature = "rebreak")]
    pub const fn set_rebreak(&mut self, rebreak: Rebreak) {
        self.server.rebreak = rebreak;
    }

    /// For tests: jump to a zxid that would take too long to reach.
    #[cfg(test)]
    pub(crate) fn pretend(&mut self, last: Zxid) {
        self.server.log.restart_at(last);
    }

    /// Makes a voter record its steps; see [`crate::trace`]. Call it before [`Self::start`].
    pub fn enable_trace(&mut self) {
        let is_voter = self.server.membership.is_voter(self.server.me());
        self.trace = is_voter.then(|| Trace::new(self));
    }

    /// The steps since the last call. The shell must report them before it executes their effects.
    pub fn take_steps(&mut self) -> Vec<Step> {
        let steps = self.trace.as_mut().map(|trace| &mut trace.steps);
        steps.map(core::mem::take).unwrap_or_default()
    }

    /// Starts the first election.
    pub fn start(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.server.now = now;
        self.server.forget_unlogged_ensemble(effects);
        self.settle(effects);
    }

    /// Handles an event and adds the resulting effects to `effects`, in order.
    ///
    /// # Panics
    ///
    /// If the caller breaks the contract (a proposal whose zxid isn't [`Self::next_zxid`]) or an
    /// internal invariant fails. Input from peers never causes a panic.
    pub fn handle(&mut self, now: Time, event: Event, effects: &mut Vec<Effect>) {
        if self.trace.is_some() {
            return self.handle_traced(now, event, effects);
        }
        self.server.now = now;
        let next = self.dispatch(event, effects);
        self.turn(next, effects);
        self.settle(effects);
        self.server.log.check();
    }

    #[cold]
    fn handle_traced(&mut self, now: Time, event: Event, effects: &mut Vec<Effect>) {
        let (mut trace, earlier) = (self.trace.take(), effects.len());
        let before = PriorState::new(self, &event);
        self.handle(now, event, effects);
        if let Some(trace) = &mut trace {
            trace.record(&before, self, &effects[earlier..]);
        }
        self.trace = trace;
    }

    /// Frees the memory that a large batch of records has left. Nothing else changes.
    pub fn shrink_buffers(&mut self) {
        self.server.log.window.shrink();
    }

    /// When the caller must send [`Event::DeadlineReached`], if at all.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        match &self.machine {
            Machine::Draining { .. } => None,
            Machine::Looking => self.election.next_deadline(&self.server),
            Machine::Leading(leader) => Some(leader.next_deadline()),
            Machine::Learning(learner) => learner.next_deadline(&self.server),
        }
    }

    /// The zxid that the next [`Event::Propose`] must have. `None` unless this server leads an
    /// established epoch that has zxids left.
    #[must_use]
    pub fn next_zxid(&self) -> Option<Zxid> {
        self.leader()?.next_zxid(&self.server)
    }

    /// The settings.
    #[must_use]
    pub const fn config(&self) -> &Config {
        &self.server.config
    }

    /// Whether this server's leader lets it keep its clients without a leader. Apache's don't.
    #[must_use]
    pub const fn has_leases(&self) -> bool {
        match &self.machine {
            Machine::Leading(_) => true,
            Machine::Learning(learner) => matches!(learner.leader_kind, PeerKind::RooKeeper),
            Machine::Draining { .. } | Machine::Looking => false,
        }
    }

    /// Whether this server leads, and no learner runs Apache ZooKeeper.
    #[must_use]
    pub fn has_only_rookeeper_learners(&self) -> bool {
        self.leader()
            .is_some_and(Leader::has_only_rookeeper_learners)
    }

    /// The learner at the other end of a link to this leader. `None` until the learner is
    /// synchronised: before that, it can't forward client requests.
    #[must_use]
    pub fn learner(&self, link: LinkId) -> Option<ServerId> {
        self.leader()?.learner(link)
    }

    /// The link to the elected leader, even before this server is synchronised.
    #[must_use]
    pub const fn dialled_link(&self) -> Option<LinkId> {
        match &self.machine {
            Machine::Learning(learner) => Some(learner.link),
            Machine::Draining { .. } | Machine::Looking | Machine::Leading(_) => None,
        }
    }

    /// Whether this server follows a leader that had a quorum without it at its last heartbeat.
    #[must_use]
    pub const fn is_dispensable(&self) -> bool {
        matches!(&self.machine, Machine::Learning(learner) if learner.is_dispensable)
    }

    /// Whether these servers are a quorum: of both ensembles, while a change is under way.
    pub fn is_quorum(&self, has: impl Fn(ServerId) -> bool) -> bool {
        self.server.membership.has_quorum(has)
    }

    /// The link to the leader that this server follows or observes.
    #[must_use]
    pub const fn leader_link(&self) -> Option<LinkId> {
        match self.server.role {
            Role::Learning { link, .. } => Some(link),
            Role::Looking | Role::Leading { .. } => None,
        }
    }

    /// Whether a packet from this learner is enough to confirm that this server leads, because the
    /// two form a quorum. Like a reply to a ping, the packet shows that the learner hadn't accepted
    /// another leader's epoch when it sent the packet. This leader knows of every write that was
    /// acknowledged until then.
    #[must_use]
    pub fn is_confirmed_by(&self, link: LinkId) -> bool {
        self.leader()
            .is_some_and(|leader| leader.is_confirmed_by(link, &self.server))
    }

    /// Set while this server can't trust its files.
    #[must_use]
    pub const fn recovering(&self) -> Option<Recovering> {
        self.server.log.recovering
    }

    /// Whether the log is being truncated, or the state replaced. It can't be read meanwhile.
    #[must_use]
    pub const fn is_replacing(&self) -> bool {
        self.server.log.is_replacing()
    }

    pub(crate) const fn leader(&self) -> Option<&Leader> {
        match &self.machine {
            Machine::Leading(leader) => Some(leader),
            Machine::Draining { .. } | Machine::Looking | Machine::Learning(_) => None,
        }
    }

    /// The role in the last [`Effect::RoleChanged`].
    #[must_use]
    pub const fn role(&self) -> Role {
        self.server.role
    }

    /// The server's state, without the cost of a full [`Self::status`].
    #[must_use]
    pub const fn state(&self) -> PeerState {
        match &self.machine {
            Machine::Draining { .. } | Machine::Looking => PeerState::Looking,
            Machine::Leading(_) => PeerState::Leading,
            Machine::Learning(learner) if learner.observer => PeerState::Observing,
            Machine::Learning(_) => PeerState::Following,
        }
    }

    fn dispatch(&mut self, event: Event, effects: &mut Vec<Effect>) -> NextRole {
        match event {
            Event::Reachable { peer, connect_ms } => self.on_reachable(peer, connect_ms, effects),
            Event::Unreachable { peer } => self.on_unreachable(peer, effects),
            Event::Notified { from, notification } => {
                return self.on_notified(from, notification, effects);
            }
            Event::LinkAccepted { link, peer } => return self.on_accepted(link, peer, effects),
            Event::LinkOpened { link } => {
                if let Machine::Learning(learner) = &mut self.machine {
                    learner.on_opened(link, &self.server, effects);
                }
            }
            Event::LinkClosed { link } => return self.on_closed(link, effects),
            Event::Received { link, message } => return self.on_received(link, message, effects),
            Event::Receiving { link } => self.on_receiving(link, effects),
            Event::Propose { proposal } => {
                let Machine::Leading(leader) = &mut self.machine else {
                    panic!(
                        "a proposal {} to a server that does not lead",
                        proposal.zxid
                    );
                };
                leader.on_propose(proposal, &mut self.server, effects);
            }
            Event::ConfirmLeadership | Event::PingNow | Event::TransferLeadership { .. } => {
                self.on_request(&event, effects);
            }
            Event::DeadlineReached => return self.on_deadline(effects),
            Event::StoodStill => match &mut self.machine {
                Machine::Leading(leader) => leader.excuse_late_acks(&self.server),
                Machine::Learning(learner) => learner.excuse_silence(&self.server),
                Machine::Draining { .. } | Machine::Looking => {}
            },
            Event::LogDurable { upto } => return self.on_log_durable(upto, effects),
            Event::EpochDurable { which, epoch } => {
                return self.on_epoch_durable(which, epoch, effects);
            }
            Event::Truncated { last } => return self.on_truncated(last, effects),
            Event::UnrelatedHistory { peer } => self.on_unrelated_history(peer),
            Event::Diverged => {
                let had = self.server.log.position();
                return self.begin_recovery(Cause::Divergence, had, effects);
            }
            Event::SnapshotInstalled { link, zxid } => {
                return self.on_installed(link, zxid, effects);
            }
            Event::SnapshotFailed { link } => {
                self.server.log.on_install_failed();
                if let Machine::Learning(learner) = &mut self.machine {
                    return learner.on_install_failed(link, effects);
                }
            }
            Event::SnapshotSent { link, zxid } => {
                if let Machine::Leading(leader) = &mut self.machine {
                    leader.on_snapshot_sent(link, zxid, &mut self.server, effects);
                }
            }
            Event::HistoryRead { link, history } => {
                if let Machine::Leading(leader) = &mut self.machine {
                    return leader.on_history(link, history, &mut self.server, effects);
                }
            }
        }
        NextRole::Stay
    }

    /// Handles a request that only a leader can fulfil.
    fn on_request(&mut self, event: &Event, effects: &mut Vec<Effect>) {
        let (Machine::Leading(leader), server) = (&mut self.machine, &mut self.server) else {
            return;
        };
        if let Event::TransferLeadership { to } = event {
            leader.on_transfer(*to, server, effects);
        } else if matches!(event, Event::PingNow) {
            leader.ping_now(server, effects);
        } else {
            leader.on_confirm(server, effects);
        }
    }

    fn on_log_durable(&mut self, upto: Zxid, effects: &mut Vec<Effect>) -> NextRole {
        let server = &mut self.server;
        server.log.on_durable(upto);
        match &mut self.machine {
            Machine::Leading(leader) => return leader.on_log_durable(server, effects),
            Machine::Learning(learner) => learner.on_log_durable(server, effects),
            Machine::Draining { .. } | Machine::Looking => {}
        }
        NextRole::Stay
    }

    fn on_epoch_durable(
        &mut self,
        which: EpochKind,
        epoch: u32,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let server = &mut self.server;
        server.log.on_epoch_durable(which, epoch);
        match &mut self.machine {
            Machine::Leading(leader) => leader.on_epoch_durable(which, epoch, server, effects),
            Machine::Learning(learner) => learner.on_epoch_durable(which, epoch, server, effects),
            Machine::Draining { .. } | Machine::Looking => NextRole::Stay,
        }
    }

    fn on_installed(&mut self, link: LinkId, zxid: Zxid, effects: &mut Vec<Effect>) -> NextRole {
        let server = &mut self.server;
        let proposed = server.membership.written_next();
        server.log.on_installed(zxid, proposed.map(|it| it.version));
        server.forget_unlogged_ensemble(effects);
        match &mut self.machine {
            Machine::Learning(learner) => learner.on_installed(link, server, effects),
            Machine::Draining { .. } | Machine::Looking | Machine::Leading(_) => NextRole::Stay,
        }
    }

    fn on_truncated(&mut self, last: Zxid, effects: &mut Vec<Effect>) -> NextRole {
        let Self {
            server, machine, ..
        } = self;
        if server.rebreak.has(Bug::Zk5094) && !matches!(machine, Machine::Learning(_)) {
            server.log.forget_truncation();
            return NextRole::Stay;
        }
        server.log.on_truncated(last);
        server.forget_unlogged_ensemble(effects);
        match machine {
            Machine::Learning(learner) => learner.on_truncated(server, effects),
            Machine::Draining { .. } | Machine::Looking | Machine::Leading(_) => NextRole::Stay,
        }
    }

    fn on_unrelated_history(&mut self, peer: ServerId) {
        if let Machine::Learning(learner) = &mut self.machine
            && learner.leader == peer
        {
            learner.is_unrelated = self.server.log.last() > Zxid::ZERO;
        }
    }

    /// Ends the role, and with it everything that relied on this server's history.
    fn begin_recovery(
        &mut self,
        cause: Cause,
        had: Position,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.server
            .log
            .begin_recovery(Recovering { cause, had }, effects);
        NextRole::Look
    }

    fn on_notified(
        &mut self,
        from: ServerId,
        notification: Notification,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if from == self.server.me() {
            return NextRole::Stay;
        }
        let membership = &mut self.server.membership;
        membership.learn_own_addresses(from, &notification.ensemble);
        if membership.is_voter(from) {
            let has_report = notification.report.is_some();
            self.server.connectivity.on_notified(from, has_report);
        }
        let witnessed = notification.witnessed;
        if membership.is_voter(from)
            && self.server.log.is_rolled_back(witnessed)
            && !self.server.rebreak.has(Bug::IgnoredWitness)
        {
            self.election.defer(from, notification, &self.server);
            return self.begin_recovery(Cause::Rollback, Position::of(witnessed), effects);
        }
        match &mut self.machine {
            Machine::Draining { .. } => {
                self.election.defer(from, notification, &self.server);
            }
            Machine::Looking => {
                let server = &mut self.server;
                let elected = self
                    .election
                    .on_notification(from, notification, server, effects);
                self.on_elected(elected, effects);
            }
            Machine::Leading(leader) => {
                leader.on_notification(from, &notification, &self.server);
                let state = PeerState::Leading;
                self.election
                    .answer(from, notification, state, &self.server, effects);
            }
            Machine::Learning(learner) => {
                if from == learner.leader && learner.is_deserted(&notification, &self.server) {
                    self.server.has_seen_withdrawal |= learner.is_withdrawal(&notification);
                    self.election.defer(from, notification, &self.server);
                    return NextRole::Look;
                }
                let state = self.state();
                self.election
                    .answer(from, notification, state, &self.server, effects);
            }
        }
        NextRole::Stay
    }

    fn on_reachable(&mut self, peer: ServerId, connect_ms: u64, effects: &mut Vec<Effect>) {
        self.server.connectivity.on_reachable(peer, connect_ms);
        let state = self.state();
        if !matches!(self.machine, Machine::Draining { .. }) {
            self.election
                .on_reachable(peer, state, &self.server, effects);
        }
        self.reconsider(effects);
    }

    fn on_unreachable(&mut self, peer: ServerId, effects: &mut Vec<Effect>) {
        let server = &mut self.server;
        server.connectivity.on_unreachable(peer);
        if matches!(self.machine, Machine::Looking) && server.connectivity.sends_reports(peer) {
            // This may still get through, on the connection that the peer has opened.
            self.election
                .send(peer, PeerState::Looking, server, effects);
        }
        self.reconsider(effects);
    }

    fn reconsider(&mut self, effects: &mut Vec<Effect>) {
        if matches!(self.machine, Machine::Looking) {
            let elected = self.election.reconsider(&mut self.server, effects);
            self.on_elected(elected, effects);
        }
    }

    fn on_accepted(&mut self, link: LinkId, peer: ServerId, effects: &mut Vec<Effect>) -> NextRole {
        match &mut self.machine {
            Machine::Leading(leader) => leader.on_accepted(link, peer, &mut self.server, effects),
            // In a transfer, a learner's link can overtake the leader's message. Otherwise it's turned
            // away at the next heartbeat.
            Machine::Learning(learner)
                if learner.leader_kind == PeerKind::Apache
                    || learner.step != LearnerStage::Following =>
            {
                self.turn_away(link, peer, effects);
                NextRole::Stay
            }
            Machine::Draining { .. } | Machine::Looking | Machine::Learning(_) => {
                let is_older = |older: &mut EarlyLearner| older.peer == peer;
                for older in self.early_learners.extract_if(.., is_older) {
                    close(older.link, CloseReason::Replaced, effects);
                }
                self.early_learners.push(EarlyLearner {
                    link,
                    peer,
                    info: None,
                });
                NextRole::Stay
            }
        }
    }

    fn turn_away_early_learners(&mut self, effects: &mut Vec<Effect>) {
        for EarlyLearner { link, peer, .. } in core::mem::take(&mut self.early_learners) {
            self.turn_away(link, peer, effects);
        }
    }

    /// Refuses a learner because this server doesn't lead, and tells it which leader this server
    /// follows so that it doesn't retry here.
    fn turn_away(&self, link: LinkId, peer: ServerId, effects: &mut Vec<Effect>) {
        close(link, CloseReason::NotLeading, effects);
        self.election
            .send(peer, self.state(), &self.server, effects);
    }

    fn on_closed(&mut self, link: LinkId, effects: &mut Vec<Effect>) -> NextRole {
        self.early_learners.retain(|learner| learner.link != link);
        match &mut self.machine {
            Machine::Leading(leader) => leader.on_closed(link, &mut self.server, effects),
            Machine::Learning(learner) => learner.on_closed(link, &mut self.server),
            Machine::Draining { .. } | Machine::Looking => NextRole::Stay,
        }
    }

    fn on_received(
        &mut self,
        link: LinkId,
        message: Message,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        match &mut self.machine {
            Machine::Leading(leader) => {
                leader.on_received(link, message, &mut self.server, effects)
            }
            Machine::Learning(learner) if link == learner.link => {
                learner.on_received(link, message, &mut self.server, effects)
            }
            Machine::Draining { .. } | Machine::Looking | Machine::Learning(_) => {
                let mut learners = self.early_learners.iter_mut();
                if let Some(learner) = learners.find(|learner| learner.link == link) {
                    if learner.info.is_none() {
                        learner.info = Some(message);
                    } else {
                        close(link, CloseReason::UnexpectedPacket, effects);
                        self.early_learners.retain(|learner| learner.link != link);
                    }
                }
                NextRole::Stay
            }
        }
    }

    fn on_receiving(&mut self, link: LinkId, effects: &mut Vec<Effect>) {
        match &mut self.machine {
            Machine::Leading(leader) => leader.on_receiving(link, &self.server),
            Machine::Learning(learner) => learner.on_receiving(link, &self.server, effects),
            Machine::Draining { .. } | Machine::Looking => {}
        }
    }

    fn on_deadline(&mut self, effects: &mut Vec<Effect>) -> NextRole {
        match &mut self.machine {
            Machine::Draining { .. } => NextRole::Stay,
            Machine::Looking => {
                let elected = self.election.on_deadline(&mut self.server, effects);
                self.on_elected(elected, effects);
                NextRole::Stay
            }
            Machine::Leading(leader) => leader.on_deadline(&mut self.server, effects),
            Machine::Learning(learner) => {
                let next = learner.on_deadline(&mut self.server, effects);
                if next == NextRole::Stay {
                    self.turn_away_early_learners(effects);
                }
                next
            }
        }
    }

    /// Ends the current role if `next` says so.
    fn turn(&mut self, next: NextRole, effects: &mut Vec<Effect>) {
        let then = match next {
            NextRole::Stay => return,
            NextRole::Look => None,
            NextRole::Join(leader) => Some(leader),
        };
        match &mut self.machine {
            Machine::Leading(leader) => {
                let is_stuck = leader.is_stuck_candidate(&self.server);
                leader.close_all(effects);
                // Its learners would otherwise wait for it for as long as its disk hangs.
                if is_stuck {
                    leader.withdraw(&mut self.server);
                    self.election.send_all(&self.server, effects);
                }
            }
            Machine::Learning(learner) => learner.end(&mut self.server, effects),
            Machine::Draining { .. } | Machine::Looking => {}
        }
        self.server.announce(Role::Looking, effects);
        self.machine = Machine::Draining { then };
    }

    /// Starts the next role once all writes are durable: only then can this server report its
    /// history.
    fn settle(&mut self, effects: &mut Vec<Effect>) {
        let Machine::Draining { then } = self.machine else {
            return;
        };
        if !self.server.log.is_settled(self.server.rebreak) {
            return;
        }
        match then {
            None => {
                self.machine = Machine::Looking;
                let elected = self.election.start(&mut self.server, effects);
                self.on_elected(elected, effects);
            }
            Some(leader) => {
                let vote = Vote {
                    leader,
                    ..self.server.vote
                };
                let round = self.server.vote_round;
                self.on_elected(Some(ElectionResult { vote, round }), effects);
            }
        }
    }

    /// Becomes leader or learner if the election has a result.
    fn on_elected(&mut self, elected: Option<ElectionResult>, effects: &mut Vec<Effect>) {
        let Some(elected) = elected else {
            return;
        };
        self.election.stop();
        self.server.connectivity.on_elected();
        if self.server.log.is_forced && elected.vote == self.election.proposal {
            self.server.skip_epochs_after(elected.vote.peer_epoch);
        }
        self.server.vote = elected.vote;
        self.server.vote_round = elected.round;
        if elected.vote.leader != self.server.me() {
            let learner = Learner::new(elected.vote.leader, &mut self.server, effects);
            self.machine = Machine::Learning(learner);
            return self.turn_away_early_learners(effects);
        }
        if matches!(self.machine, Machine::Looking) {
            // A voter that only reaches this server can't see the quorum.
            for voter in self.server.membership.other_voters() {
                if self.server.connectivity.sends_reports(voter) {
                    self.election
                        .send(voter, PeerState::Leading, &self.server, effects);
                }
            }
        }
        let mut leader = Leader::new(&mut self.server, effects);
        let early_learners = core::mem::take(&mut self.early_learners);
        for EarlyLearner { link, peer, info } in early_learners {
            // `on_accepted` can't end the role here: the new leader still waits for its quorum.
            let _ = leader.on_accepted(link, peer, &mut self.server, effects);
            if let Some(info) = info {
                let _ = leader.on_received(link, info, &mut self.server, effects);
            }
        }
        self.machine = Machine::Leading(leader);
    }
}

fn close(link: LinkId, why: CloseReason, effects: &mut Vec<Effect>) {
    effects.push(Effect::Link(LinkEffect::Close { link, why }));
}
