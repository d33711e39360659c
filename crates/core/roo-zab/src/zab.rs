//! The state machine: it passes events to the current role, and switches roles.
//!
//! ```text
//!            +------------- a role ends --------------+
//!            v                                        |
//! Draining -> Looking -> Leading   (leader.rs)  ------+
//!        |        +----> Learning  (learner.rs) ------+
//!        +-- a reconfiguration named the leader --^
//! ```
//!
//! A *recovering* server may have lost data, and counts towards no quorum until it has a leader's
//! history.

mod callers;
mod forcing;
mod monitoring;
mod queries;
mod suspicion;

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::{Cause, Position, Recovering};

use self::callers::Caller;
use crate::config::{Config, RecoveredState};
use crate::connectivity::Connectivity;
use crate::durable::Log;
use crate::effect::{CloseReason, Effect, Role};
use crate::election::{Election, ElectionResult};
use crate::epoch::EpochKind;
use crate::event::Event;
use crate::failure_detector::FailureDetector;
use crate::injected_bugs::{Bug, InjectedBugs};
use crate::leader::Leader;
use crate::leader::listing::Proof;
use crate::leader::rivals::is_announcement;
use crate::learner::{Learner, LearnerStage};
use crate::membership::Membership;
use crate::message::{LinkId, Message, NO_VOTE, Notification, PeerState, Vote};
use crate::server::{NextRole, Server};
use crate::sync_time::SyncTime;
use crate::trace::{PriorState, Step, Trace};

/// One server's side of the Zab protocol.
#[derive(Clone, Debug)]
pub struct Zab {
    pub(crate) server: Server,
    election: Election,
    role_state: RoleState,
    callers: Vec<Caller>,
    trace: Option<Trace>,
}

/// The current role, with the state that only this role needs.
#[derive(Clone, Debug)]
enum RoleState {
    /// The previous role's writes must be durable before this server reports its history. Then it
    /// starts an election, or joins the leader that a reconfiguration named.
    Draining {
        next_leader: Option<ServerId>,
    },
    Looking,
    Leading(Leader),
    Learning(Learner),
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
        let epoch_floor = Zxid(recovered.ensemble.version.max(0)).epoch();
        let membership = Membership::new(&config, &recovered);
        Self {
            server: Server {
                config,
                now,
                membership,
                log,
                vote,
                vote_round: 0,
                epoch_token: recovered.epoch_token,
                started_at: now,
                has_refusal: false,
                last_recorded_progress: (recovered.commit_mark, now),
                witnessed: recovered.witnessed,
                role: Role::Looking,
                injected_bugs: InjectedBugs::default(),
                epoch_floor,
                forced_position: Position::default(),
                claimed_epoch: 0,
                has_seen_withdrawal: false,
                last_handover: None,
                followed_epoch: None,
                resumes_until: Time(0),
                sync_time: SyncTime::default(),
                connectivity: Connectivity::default(),
                detector: FailureDetector::default(),
                last_link: 0,
            },
            election: Election::new(),
            role_state: RoleState::Draining { next_leader: None },
            callers: Vec::new(),
            trace: None,
        }
    }

    /// Enables a known bug; see [`crate::injected_bugs`].
    #[cfg(feature = "injected-bugs")]
    pub const fn set_injected_bugs(&mut self, injected_bugs: InjectedBugs) {
        self.server.injected_bugs = injected_bugs;
    }

    /// For tests: jump to a zxid that would take too long to reach.
    #[cfg(test)]
    pub(crate) fn skip_to_zxid(&mut self, last: Zxid) {
        self.server.log.restart_at(last);
    }

    /// Makes a voter record its steps; see [`crate::trace`]. Call it before [`Self::start`].
    pub fn enable_trace(&mut self) {
        let is_voter = self.server.membership.is_voter(self.server.me());
        self.trace = is_voter.then(|| Trace::new(self));
    }

    /// The steps since the last call. The caller must report them before it executes their effects.
    pub fn take_steps(&mut self) -> Vec<Step> {
        let steps = self.trace.as_mut().map(|trace| &mut trace.steps);
        steps.map(core::mem::take).unwrap_or_default()
    }

    /// Sets how much memory the records that wait for the disk may use beyond
    /// [`Config::max_unsynced_bytes`].
    pub const fn set_spare_bytes(&mut self, bytes: usize) {
        self.server.log.spare_bytes = bytes;
    }

    /// Starts the first election.
    pub fn start(&mut self, now: Time, effects: &mut Vec<Effect>) {
        (self.server.now, self.server.started_at) = (now, now);
        self.server.forget_unlogged_ensemble(effects);
        self.start_role_if_drained(effects);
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
        self.apply_next_role(next, effects);
        self.start_role_if_drained(effects);
        self.server.log.check();
        if cfg!(debug_assertions) {
            self.check();
        }
    }

    /// Checks the invariants of the membership, the election and the current role. They hold
    /// between events, whatever peers send.
    fn check(&self) {
        let server = &self.server;
        // Injected bugs break invariants on purpose, and tests must find them by their
        // consequences.
        if server.injected_bugs != InjectedBugs::default() {
            return;
        }
        server.membership.check();
        self.election
            .check(server, matches!(self.role_state, RoleState::Looking));
        match &self.role_state {
            RoleState::Draining { .. } | RoleState::Looking => {
                assert_eq!(server.role, Role::Looking, "serving without a leader");
            }
            RoleState::Leading(leader) => {
                let has_proven = self.callers.iter().any(Caller::is_proven);
                assert!(!has_proven, "a leader ignores a learner");
                leader.check(server);
            }
            RoleState::Learning(learner) => learner.check(server),
        }
    }

    #[cold]
    fn handle_traced(&mut self, now: Time, event: Event, effects: &mut Vec<Effect>) {
        let (mut trace, first_new_effect) = (self.trace.take(), effects.len());
        let before = PriorState::new(self, &event);
        self.handle(now, event, effects);
        if let Some(trace) = &mut trace {
            trace.record(&before, self, &effects[first_new_effect..]);
        }
        self.trace = trace;
    }

    /// Frees the spare capacity that remains after a large batch of records.
    pub fn shrink_buffers(&mut self) {
        self.server.log.window.shrink();
    }

    /// When the caller must send [`Event::DeadlineReached`], if at all.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        match &self.role_state {
            RoleState::Draining { .. } => None,
            RoleState::Looking => self.election.next_deadline(&self.server),
            RoleState::Leading(leader) => Some(leader.next_deadline()),
            RoleState::Learning(learner) => learner.next_deadline(&self.server),
        }
    }

    fn dispatch(&mut self, event: Event, effects: &mut Vec<Effect>) -> NextRole {
        match event {
            Event::Reachable { peer, connect_ms } => self.on_reachable(peer, connect_ms, effects),
            Event::Refused { peer } => self.on_refused(peer),
            Event::Unreachable { peer } => self.on_unreachable(peer, effects),
            Event::Notified { from, notification } => {
                return self.on_notified(from, notification, effects);
            }
            Event::LinkAccepted { link, peer } => {
                return self.on_accepted(link, peer, Proof::Credentials, effects);
            }
            Event::LinkClaimed { link, peer } => return self.on_claimed(link, peer, effects),
            Event::LinkVerified { link, is_vouched } => {
                return self.on_verified(link, is_vouched, effects);
            }
            Event::LinkClosed { link } => return self.on_closed(link, effects),
            Event::Received { link, message } => return self.on_received(link, message, effects),
            Event::LinkOpened { link }
            | Event::Receiving { link, .. }
            | Event::KeepAlive { link }
            | Event::LinkHasSpace { link } => self.on_link_activity(link, &event, effects),
            Event::Propose { batch } => {
                let RoleState::Leading(leader) = &mut self.role_state else {
                    panic!(
                        "a proposal {} to a server that does not lead",
                        batch.first()
                    );
                };
                leader.on_propose(batch, &mut self.server, effects);
            }
            Event::ConfirmLeadership
            | Event::PingNow
            | Event::TransferLeadership { .. }
            | Event::MemberExpected { .. } => self.on_leader_request(&event, effects),
            Event::ForceRecovery(order) => self.on_force_recovery(&order, effects),
            Event::DeadlineReached => return self.on_deadline(effects),
            Event::ProcessPaused => self.extend_deadlines(),
            Event::LogDurable { upto } => return self.on_log_durable(upto, effects),
            Event::EpochDurable { which, epoch } => {
                return self.on_epoch_durable(which, epoch, effects);
            }
            Event::Truncated { last } => return self.on_truncated(last, effects),
            Event::UnrelatedHistory { link } => self.on_unrelated_history(link),
            Event::Diverged => {
                let position = self.server.log.position();
                return self.begin_recovery(Cause::Divergence, position, effects);
            }
            Event::SnapshotInstalled {
                link,
                zxid,
                proposed,
            } => return self.on_installed(link, zxid, proposed, effects),
            Event::SnapshotFailed { link } => return self.on_install_failed(link, effects),
            Event::SnapshotSent { link, zxid } => {
                if let RoleState::Leading(leader) = &mut self.role_state {
                    leader.on_snapshot_sent(link, zxid, &mut self.server, effects);
                }
            }
            Event::HistoryRead {
                link,
                upto,
                history,
            } => {
                if let RoleState::Leading(leader) = &mut self.role_state {
                    return leader.on_history(link, upto, history, &mut self.server, effects);
                }
            }
        }
        NextRole::Stay
    }

    fn extend_deadlines(&mut self) {
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.extend_deadlines(&self.server),
            RoleState::Learning(learner) => learner.extend_deadlines(&self.server),
            RoleState::Draining { .. } | RoleState::Looking => {}
        }
    }

    fn on_install_failed(&mut self, link: LinkId, effects: &mut Vec<Effect>) -> NextRole {
        self.server.log.on_install_failed();
        self.server.forget_unlogged_ensemble(effects);
        match &mut self.role_state {
            RoleState::Learning(learner) => learner.on_install_failed(link, effects),
            RoleState::Draining { .. } | RoleState::Looking | RoleState::Leading(_) => {
                NextRole::Stay
            }
        }
    }

    fn on_refused(&mut self, peer: ServerId) {
        self.server.has_refusal |= self.server.membership.is_voter(peer);
    }

    /// Handles a request that only a leader can fulfil.
    fn on_leader_request(&mut self, event: &Event, effects: &mut Vec<Effect>) {
        let (RoleState::Leading(leader), server) = (&mut self.role_state, &mut self.server) else {
            return;
        };
        if let Event::TransferLeadership { to, reason } = event {
            leader.on_transfer(*to, *reason, server, effects);
        } else if let Event::MemberExpected { id, line } = event {
            leader.expect_member(*id, (**line).clone(), server);
        } else if matches!(event, Event::PingNow) {
            leader.ping_now(server, effects);
        } else {
            leader.on_confirm(server, effects);
        }
    }

    fn on_log_durable(&mut self, upto: Zxid, effects: &mut Vec<Effect>) -> NextRole {
        let server = &mut self.server;
        server.log.on_durable(upto);
        match &mut self.role_state {
            RoleState::Leading(leader) => return leader.on_log_durable(server, effects),
            RoleState::Learning(learner) => return learner.on_log_durable(server, effects),
            RoleState::Draining { .. } | RoleState::Looking => {}
        }
        NextRole::Stay
    }

    fn on_epoch_durable(
        &mut self,
        which: EpochKind,
        epoch: u32,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if which == EpochKind::Current {
            self.discard_handshakes(effects);
        }
        let server = &mut self.server;
        server.log.on_epoch_durable(which, epoch);
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.on_epoch_durable(which, epoch, server, effects),
            RoleState::Learning(learner) => learner.on_epoch_durable(which, epoch, server, effects),
            RoleState::Draining { .. } | RoleState::Looking => NextRole::Stay,
        }
    }

    fn on_installed(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        revealed: Option<Arc<Ensemble>>,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.discard_handshakes(effects);
        let server = &mut self.server;
        if let Some(ensemble) = revealed {
            server.membership.propose(&ensemble, effects);
        }
        let proposed = server.membership.persisted_proposed();
        server.log.on_installed(zxid, proposed.map(|it| it.version));
        server.forget_unlogged_ensemble(effects);
        match &mut self.role_state {
            RoleState::Learning(learner) => learner.on_installed(link, server, effects),
            RoleState::Draining { .. } | RoleState::Looking | RoleState::Leading(_) => {
                NextRole::Stay
            }
        }
    }

    fn on_truncated(&mut self, last: Zxid, effects: &mut Vec<Effect>) -> NextRole {
        let Self {
            server, role_state, ..
        } = self;
        if server.injected_bugs.has(Bug::Zk5094) && !matches!(role_state, RoleState::Learning(_)) {
            server.log.forget_truncation();
            return NextRole::Stay;
        }
        server.log.on_truncated(last);
        server.forget_unlogged_ensemble(effects);
        match role_state {
            RoleState::Learning(learner) => learner.on_truncated(server, effects),
            RoleState::Draining { .. } | RoleState::Looking | RoleState::Leading(_) => {
                NextRole::Stay
            }
        }
    }

    /// Makes a learner ask for a snapshot if its leader's history began independently of its own.
    /// Equal zxids then name different records, so a DIFF would mix the two histories.
    fn on_unrelated_history(&mut self, link: LinkId) {
        if let RoleState::Learning(learner) = &mut self.role_state
            && learner.link == link
            && learner.stage == LearnerStage::Dialling
        {
            learner.has_unrelated_id = true;
            learner.has_unrelated_history = self.server.log.last() > Zxid::ZERO;
        }
    }

    /// Marks this server as recovering, and ends its role, which relied on an intact history.
    fn begin_recovery(
        &mut self,
        cause: Cause,
        highest_known_position: Position,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.server.log.begin_recovery(
            Recovering {
                cause,
                highest_known_position,
            },
            effects,
        );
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
        let (server, ensemble) = (&mut self.server, &notification.ensemble);
        if matches!(self.role_state, RoleState::Looking) && server.has_forgotten(ensemble) {
            let until = server.in_ticks(server.config.init_limit);
            server
                .membership
                .adopt_unconfirmed(ensemble, until, effects);
            let position = Position::of(Zxid(ensemble.version));
            return self.begin_recovery(Cause::Rollback, position, effects);
        }
        if is_announcement(&notification) {
            if let RoleState::Leading(leader) = &mut self.role_state {
                leader.on_announcement(from, self.server.now);
            }
            return self.detect_failure(Some((from, &notification)), effects);
        }
        let membership = &mut self.server.membership;
        membership.learn_own_addresses(from, &notification.ensemble);
        // An Apache server may be joining with the id of a RooKeeper server that was removed.
        let has_report = notification.report.is_some();
        if membership.is_voter(from) || !has_report {
            self.server.connectivity.on_notified(from, has_report);
        }
        // A disk that was rolled back looks consistent, so only another voter can reveal the loss.
        // Check that before the vote counts, or this server could help to elect a leader that lacks
        // acknowledged writes.
        let witnessed = notification.witnessed;
        // If this server is in sync with a leader, the whole quorum lacks those writes. Recovering
        // them would undo the ones since then, so the sender keeps them aside instead.
        let is_serving =
            self.server.role != Role::Looking && self.server.log.last_commit().counter() > 0;
        if membership.is_voter(from)
            && !is_serving
            && self.server.log.is_rolled_back(witnessed)
            && !self.server.injected_bugs.has(Bug::IgnoredWitness)
        {
            self.election.defer(from, notification, &self.server);
            return self.begin_recovery(Cause::Rollback, Position::of(witnessed), effects);
        }
        if self.detect_failure(Some((from, &notification)), effects) == NextRole::Look {
            self.election.defer(from, notification, &self.server);
            return NextRole::Look;
        }
        self.pass_to_role(from, notification, effects)
    }

    fn pass_to_role(
        &mut self,
        from: ServerId,
        notification: Notification,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        match &mut self.role_state {
            RoleState::Draining { .. } => {
                self.election.defer(from, notification, &self.server);
            }
            RoleState::Looking => {
                let server = &mut self.server;
                let elected = self
                    .election
                    .on_notification(from, notification, server, effects);
                self.on_elected(elected, effects);
            }
            RoleState::Leading(leader) => {
                leader.on_notification(from, &notification, &self.server);
                let state = PeerState::Leading;
                self.election
                    .answer(from, notification, state, &self.server, effects);
            }
            RoleState::Learning(learner) => {
                // Without this, the learner would wait until its timeout for a server that won't
                // lead.
                if from == learner.leader && learner.is_leader_gone(&notification, &self.server) {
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
        // Announce the leadership before sending the vote. The transport may only send the latest
        // notification, and that must be the vote.
        if let RoleState::Leading(leader) = &self.role_state {
            leader.on_reachable(peer, &self.server, effects);
        }
        let state = self.state();
        if !matches!(self.role_state, RoleState::Draining { .. }) {
            self.election
                .on_reachable(peer, state, &self.server, effects);
        }
        self.reconsider(effects);
    }

    fn on_unreachable(&mut self, peer: ServerId, effects: &mut Vec<Effect>) {
        let server = &mut self.server;
        server.connectivity.on_unreachable(peer);
        if matches!(self.role_state, RoleState::Looking) && server.connectivity.sends_reports(peer)
        {
            // Tell the peer that it can't be reached, so that it can give up its candidacy. The
            // notification may still get through on the connection that the peer has opened.
            self.election
                .send(peer, PeerState::Looking, server, effects);
        }
        self.reconsider(effects);
    }

    fn reconsider(&mut self, effects: &mut Vec<Effect>) {
        if matches!(self.role_state, RoleState::Looking) {
            let elected = self.election.reconsider(&mut self.server, effects);
            self.on_elected(elected, effects);
        }
    }

    /// Makes the callers connect again, because a leader's snapshot or epoch may have changed this
    /// server's cluster id. If it were elected, they would adopt the old id from their handshakes.
    fn discard_handshakes(&mut self, effects: &mut Vec<Effect>) {
        if self.leader().is_none() {
            self.close_callers(CloseReason::NotLeading, effects);
        }
    }

    fn on_closed(&mut self, link: LinkId, effects: &mut Vec<Effect>) -> NextRole {
        self.forget_caller(link);
        match &mut self.role_state {
            RoleState::Leading(leader) => leader.on_closed(link, &mut self.server, effects),
            RoleState::Learning(learner) => learner.on_closed(link, &mut self.server),
            RoleState::Draining { .. } | RoleState::Looking => NextRole::Stay,
        }
    }

    fn on_received(
        &mut self,
        link: LinkId,
        message: Message,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(message) = self.keep_packet(link, message, effects) else {
            return NextRole::Stay;
        };
        match &mut self.role_state {
            RoleState::Leading(leader) => {
                leader.on_received(link, message, &mut self.server, effects)
            }
            RoleState::Learning(learner) if link == learner.link => {
                learner.on_received(link, message, &mut self.server, effects)
            }
            RoleState::Draining { .. } | RoleState::Looking | RoleState::Learning(_) => {
                NextRole::Stay
            }
        }
    }

    fn on_link_activity(&mut self, link: LinkId, event: &Event, effects: &mut Vec<Effect>) {
        use RoleState::{Leading, Learning};
        let server = &mut self.server;
        match (&mut self.role_state, event) {
            (Leading(it), Event::Receiving { bytes, .. }) => it.on_receiving(link, *bytes, server),
            (Leading(it), Event::KeepAlive { .. }) => it.on_keep_alive(link, server),
            (Leading(it), Event::LinkHasSpace { .. }) => it.on_space(link, server, effects),
            (Learning(it), _) if it.link != link => {}
            (Learning(it), Event::LinkOpened { .. }) => it.on_opened(link, server, effects),
            (Learning(it), Event::Receiving { bytes, .. }) => it.on_receiving(*bytes, server),
            (Learning(it), Event::KeepAlive { .. }) => it.on_keep_alive(server),
            _ => {}
        }
    }

    fn on_deadline(&mut self, effects: &mut Vec<Effect>) -> NextRole {
        match &mut self.role_state {
            RoleState::Draining { .. } => NextRole::Stay,
            RoleState::Looking => {
                let elected = self.election.on_deadline(&mut self.server, effects);
                self.on_elected(elected, effects);
                NextRole::Stay
            }
            RoleState::Leading(leader) => {
                let next = leader.on_deadline(&mut self.server, effects);
                if next == NextRole::Stay {
                    leader.announce(&self.server, effects);
                }
                next.then(|| self.review_callers(effects))
                    .then(|| self.detect_failure(None, effects))
            }
            RoleState::Learning(learner) => {
                let next = learner.on_deadline(&mut self.server, effects);
                let next = next.then(|| self.detect_failure(None, effects));
                if next == NextRole::Stay {
                    self.reject_callers(effects);
                }
                next
            }
        }
    }

    /// Ends the current role if `next` says so.
    fn apply_next_role(&mut self, next: NextRole, effects: &mut Vec<Effect>) {
        let next_leader = match next {
            NextRole::Stay => return,
            NextRole::Look => None,
            NextRole::Join(leader) => Some(leader),
        };
        self.server.detector.on_role_ended();
        match &mut self.role_state {
            RoleState::Leading(leader) => {
                let is_stuck = leader.is_stuck_candidate(&self.server);
                leader.close_all(effects);
                // The next election only starts once the disk has caught up. Announce the
                // withdrawal now, or the learners would wait for as long as the disk hangs.
                if is_stuck {
                    leader.withdraw(&mut self.server);
                    self.election.broadcast_vote(&self.server, effects);
                }
                self.close_callers(CloseReason::RoleChanged, effects);
            }
            RoleState::Learning(learner) => learner.end(&mut self.server, effects),
            RoleState::Draining { .. } | RoleState::Looking => {}
        }
        self.server.announce_role(Role::Looking, effects);
        self.role_state = RoleState::Draining { next_leader };
    }

    /// Starts the next role once all writes are durable. An earlier vote could claim records that a
    /// crash then loses (ZOOKEEPER-4712), or that are being truncated (ZOOKEEPER-5094).
    fn start_role_if_drained(&mut self, effects: &mut Vec<Effect>) {
        let RoleState::Draining { next_leader } = self.role_state else {
            return;
        };
        if !self.server.log.is_drained(self.server.injected_bugs) {
            return;
        }
        match next_leader {
            None => {
                self.role_state = RoleState::Looking;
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
        // Absent servers may have used epochs that no server in this election remembers.
        if self.server.log.is_forced && elected.vote == self.election.vote {
            self.server.skip_epochs_after(elected.vote.peer_epoch);
        }
        self.server.vote = elected.vote;
        self.server.vote_round = elected.round;
        let is_named = !matches!(self.role_state, RoleState::Looking);
        if elected.vote.leader != self.server.me() {
            let learner = Learner::new(elected.vote.leader, is_named, &mut self.server, effects);
            self.role_state = RoleState::Learning(learner);
            return self.reject_callers(effects);
        }
        if !is_named {
            // A voter that can only reach this server doesn't see the quorum of votes, and would
            // keep looking.
            for voter in self.server.membership.other_voters() {
                if self.server.connectivity.sends_reports(voter) {
                    self.election
                        .send(voter, PeerState::Leading, &self.server, effects);
                }
            }
        }
        self.role_state = RoleState::Leading(Leader::new(&mut self.server, effects));
        self.admit_proven_callers(effects);
    }
}
