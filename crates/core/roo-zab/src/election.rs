//! Fast leader election: servers exchange votes until a quorum agrees on a leader.
//!
//! The election doesn't decide what is committed. That's up to discovery, which rejects a leader
//! whose history is behind a learner's. So if this module acts early on a hint, the worst result is
//! a delay. Java: `FastLeaderElection`.

mod recovery;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::recovery::Position;

use crate::effect::{Effect, LinkEffect};
use crate::message::{NO_VOTE, Notification, PeerState, Vote};
use crate::quorum::is_quorum;
use crate::rebreak::Bug;
use crate::server::{MAX_ROUND, Server};

/// How many servers outside the ensemble can have a stored notification, or get an answer, at a
/// time.
const MAX_STRANGERS: usize = 64;

/// A vote that another server sent.
#[derive(Clone, Copy, Debug)]
struct Ballot {
    vote: Vote,
    round: u64,
    state: PeerState,
}

impl Ballot {
    /// Whether both votes are for the same leader. While either server is looking, the whole vote
    /// and the round must match. Two servers that have a leader may have voted before and after the
    /// election, so their zxids and rounds can differ.
    fn agrees(&self, other: &Self) -> bool {
        if self.state == PeerState::Looking || other.state == PeerState::Looking {
            self.vote == other.vote && self.round == other.round
        } else {
            self.vote.leader == other.vote.leader && self.vote.peer_epoch == other.vote.peer_epoch
        }
    }
}

/// The result of an election.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionResult {
    pub(crate) vote: Vote,
    pub(crate) round: u64,
}

/// The state of an election. Between elections, it stores the notifications of servers that are
/// looking for a leader.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    /// Java: `logicalclock`.
    pub(crate) round: u64,
    /// The vote of this server.
    pub(crate) proposal: Vote,
    /// Votes of the current round.
    received: BTreeMap<ServerId, Ballot>,
    /// Votes of servers that already have a leader. Java: `outofelection`.
    outside: BTreeMap<ServerId, Ballot>,
    /// The ensemble in force at each leader.
    leaders: BTreeMap<ServerId, Arc<Ensemble>>,
    /// The ensembles that known servers have named.
    announced: BTreeMap<ServerId, Arc<Ensemble>>,
    /// Notifications that arrived from looking servers while this server wasn't looking. They are
    /// kept because their senders won't repeat them soon.
    asked: BTreeMap<ServerId, Notification>,
    /// The last vote of each voter that is looking for a leader, in any round of this election,
    /// and its [`Notification::had`].
    heard: BTreeMap<ServerId, (Vote, Option<Position>)>,
    /// The latest position of each former voter that is looking for a leader. These servers vote in
    /// the ensemble in this server's files, but not in the one that it has adopted from a vote.
    former_voters: BTreeMap<ServerId, Position>,
    /// Non-voters that were answered since the last broadcast of votes.
    answered: BTreeSet<ServerId>,
    /// Whether the last broadcast of votes said that this server is cut off.
    was_cut_off: bool,
    interval_ms: u64,
    resend_at: Option<Time>,
    finish_at: Option<Time>,
    /// When [`Self::on_overdue`] is called, in whichever round.
    overdue_at: Option<Time>,
}

impl Election {
    pub(crate) const fn new() -> Self {
        Self {
            round: 0,
            proposal: Vote {
                peer_epoch: 0,
                zxid: Zxid::ZERO,
                leader: NO_VOTE,
            },
            received: BTreeMap::new(),
            outside: BTreeMap::new(),
            leaders: BTreeMap::new(),
            announced: BTreeMap::new(),
            asked: BTreeMap::new(),
            heard: BTreeMap::new(),
            former_voters: BTreeMap::new(),
            answered: BTreeSet::new(),
            was_cut_off: false,
            interval_ms: 0,
            resend_at: None,
            finish_at: None,
            overdue_at: None,
        }
    }

    pub(crate) fn next_deadline(&self, server: &Server) -> Option<Time> {
        let all = [
            self.resend_at,
            self.finish_at,
            self.overdue_at,
            server.connectivity.next_deadline(),
        ];
        all.into_iter().flatten().min()
    }

    /// Starts a new round.
    pub(crate) fn start(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> Option<ElectionResult> {
        server.membership.doubt(server.now, effects);
        self.round = self.round.saturating_add(1).min(MAX_ROUND);
        self.heard.clear();
        self.former_voters.clear();
        self.proposal = self.initial_vote(server);
        self.received.clear();
        self.outside.clear();
        self.leaders.clear();
        self.announced.clear();
        self.interval_ms = server.config.min_notification_ms;
        self.finish_at = None;
        self.overdue_at.get_or_insert(next_overdue(server));
        server.update_connectivity();
        self.send_all(server, effects);
        let mut elected = self.conclude(server);
        for (from, notification) in core::mem::take(&mut self.asked) {
            if elected.is_none() {
                elected = self.on_notification(from, notification, server, effects);
            } else {
                self.asked.insert(from, notification);
            }
        }
        elected
    }

    /// Stops the timers of the election.
    pub(crate) const fn stop(&mut self) {
        self.overdue_at = None;
        self.resend_at = None;
        self.finish_at = None;
    }

    /// Handles a notification while looking for a leader.
    pub(crate) fn on_notification(
        &mut self,
        from: ServerId,
        notification: Notification,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> Option<ElectionResult> {
        if server.membership.is_voter(from) {
            server
                .connectivity
                .on_report(from, notification.report, server.now);
        }
        if self.note_history(from, &notification, server) && server.recovering().is_some() {
            self.resend_soon(server);
        }
        let has_other_voters = self.adopt_ensemble(from, &notification, server, effects);
        if (has_other_voters || self.must_withdraw(server))
            && let Some(elected) = self.start(server, effects)
        {
            return Some(elected);
        }
        let ballot = Ballot {
            vote: notification.vote,
            round: notification.round.min(MAX_ROUND),
            state: notification.state,
        };
        if server.membership.listed.is_some() {
            if notification.state == PeerState::Leading && server.membership.knows(from) {
                let ensemble = Arc::clone(&notification.ensemble);
                self.leaders.insert(from, ensemble);
                self.ask_followers(&notification.ensemble, server, effects);
            }
            if let Some(elected) = self.join(from, ballot, server) {
                return Some(elected);
            }
            self.ask_leader(ballot, server, effects);
        }
        if !server.membership.is_voter(from) {
            // Two servers that don't know each other must not answer each other's answers forever.
            let is_known = self.answered.contains(&from) || self.answered.len() >= MAX_STRANGERS;
            if !is_known {
                self.answered.insert(from);
                self.send(from, PeerState::Looking, server, effects);
            }
            return None;
        }
        self.improve_vote(server, effects);
        match notification.state {
            PeerState::Leading if self.trusts(from, &notification, server) => {
                self.round = ballot.round;
                Some(decided(ballot))
            }
            PeerState::Looking => self.on_looking(from, ballot, server, effects),
            // Votes for this server from before its restart may still be going round.
            PeerState::Following if self.is_unwanted(ballot, server) => {
                self.round = self.round.max(ballot.round);
                self.start(server, effects)
            }
            PeerState::Following | PeerState::Leading => self.on_decided(from, ballot, server),
            PeerState::Observing => None,
        }
    }

    /// Answers a looking server with the result of the last election. This server isn't looking.
    pub(crate) fn answer(
        &mut self,
        from: ServerId,
        notification: Notification,
        state: PeerState,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        if notification.state != PeerState::Looking {
            self.asked.remove(&from);
            return;
        }
        self.remember(from, notification, server);
        self.send(from, state, server, effects);
    }

    /// Stores a notification for the next election; this server can't answer before its log is
    /// durable.
    pub(crate) fn defer(&mut self, from: ServerId, notification: Notification, server: &Server) {
        self.remember(from, notification, server);
    }

    /// Stores a notification for the next election. The limit on unknown servers bounds the memory.
    fn remember(&mut self, from: ServerId, notification: Notification, server: &Server) {
        let is_member = |id| server.membership.current.members.contains_key(id);
        let strangers = || self.asked.keys().filter(|id| !is_member(id)).count();
        if is_member(&from) || self.asked.contains_key(&from) || strangers() < MAX_STRANGERS {
            self.asked.insert(from, notification);
        }
    }

    /// The connection to a peer's election port has opened.
    pub(crate) fn on_reachable(
        &mut self,
        peer: ServerId,
        state: PeerState,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let looks = state == PeerState::Looking && server.membership.is_voter(peer);
        if looks || self.asked.contains_key(&peer) {
            self.send(peer, state, server, effects);
        }
    }

    /// Whether this server may adopt a vote.
    fn may_support(&self, vote: Vote, server: &Server) -> bool {
        server.membership.may_lead(vote.leader)
            && is_eligible(vote.leader, server)
            && self.may_cast(vote, server)
    }

    /// Whether this server's candidate has turned out to be out of reach, or to lose more than a
    /// forced recovery must. Within a round, votes for others only rise, so taking one back needs a
    /// new round.
    fn must_withdraw(&self, server: &Server) -> bool {
        let candidate = self.proposal.leader;
        let is_forced = server.log.is_forced && candidate != NO_VOTE;
        (candidate != server.me() && !is_eligible(candidate, server))
            || (is_forced && !recovery::is_best(self.proposal, server))
    }

    /// Votes again after a change of who can reach whom.
    pub(crate) fn reconsider(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> Option<ElectionResult> {
        if self.must_withdraw(server) {
            return self.start(server, effects);
        }
        self.improve_vote(server, effects);
        self.conclude(server)
    }

    /// Adopts the best vote of this round that this server may support by now, and tells the others
    /// if that or its report has changed.
    fn improve_vote(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        server.update_connectivity();
        let votes = self.looking_votes().chain([own_vote(server)]);
        let best = votes.filter(|vote| self.is_better(*vote, server)).max();
        if let Some(best) = best {
            self.propose(best);
        }
        if best.is_some() || self.was_cut_off != server.connectivity.is_cut_off() {
            self.send_all(server, effects);
        }
    }

    /// Whether to follow a leader without knowing that a quorum does. A server that is cut off can't
    /// know that, so it follows any leader that it can reach. One that has voted for it needn't know.
    fn trusts(&self, from: ServerId, notification: &Notification, server: &Server) -> bool {
        let (theirs, ours) = (&notification.ensemble, &server.membership.current);
        let is_awaited = (notification.vote, notification.round) == (self.proposal, self.round);
        let is_peer = notification.report.is_some()
            && theirs.version == ours.version
            && theirs.counts_like(ours);
        let connectivity = &server.connectivity;
        let is_needed =
            is_awaited || (connectivity.is_cut_off() && !connectivity.is_unreachable(from));
        notification.vote.leader == from
            && ((is_awaited && self.finish_at.is_some()) || (is_peer && is_needed))
    }

    /// The votes of this round from servers that are looking for a leader.
    fn looking_votes(&self) -> impl Iterator<Item = Vote> {
        let looks = |ballot: &&Ballot| ballot.state == PeerState::Looking;
        self.received
            .values()
            .filter(looks)
            .map(|ballot| ballot.vote)
    }

    pub(crate) fn on_deadline(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> Option<ElectionResult> {
        if self.finish_at.is_some_and(|at| at <= server.now) {
            return Some(self.elected());
        }
        if server.membership.doubt(server.now, effects) {
            return self.start(server, effects);
        }
        if self.overdue_at.is_some_and(|at| at <= server.now) {
            return self.on_overdue(server, effects);
        }
        if server
            .connectivity
            .next_deadline()
            .is_some_and(|at| at <= server.now)
        {
            return self.reconsider(server, effects);
        }
        if self.resend_at.is_some_and(|at| at <= server.now) {
            let doubled = self.interval_ms.saturating_mul(2);
            self.interval_ms = doubled.min(server.config.max_notification_ms).max(1);
            self.send_all(server, effects);
            return self.reconsider(server, effects);
        }
        None
    }

    /// Handles an election that takes too long, because what a server knows may be out of date. An
    /// observer may have become a voter. And a server without reports never takes back its vote for a
    /// candidate that is gone, unless a new round makes it.
    fn on_overdue(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> Option<ElectionResult> {
        self.overdue_at = Some(next_overdue(server));
        for to in server.membership.observers() {
            self.send(to, PeerState::Looking, server, effects);
        }
        let is_stale = |(from, ballot): (&ServerId, &Ballot)| {
            !server.connectivity.sends_reports(*from) && !is_eligible(ballot.vote.leader, server)
        };
        if self.finish_at.is_none() && self.received.iter().any(is_stale) {
            return self.start(server, effects);
        }
        None
    }

    /// Ends the election if a quorum agrees with this server's vote.
    pub(crate) fn conclude(&mut self, server: &Server) -> Option<ElectionResult> {
        let own = Ballot {
            vote: self.proposal,
            round: self.round,
            state: PeerState::Looking,
        };
        let agrees = |id| {
            id == server.me()
                || self
                    .received
                    .get(&id)
                    .is_some_and(|ballot| ballot.agrees(&own))
        };
        let is_candidate = server.membership.may_lead(self.proposal.leader)
            && server.membership.is_covered_by(self.proposal.zxid);
        if !is_candidate || !server.membership.has_quorum(agrees) {
            self.finish_at = None;
            return None;
        }
        let mut others = server.membership.other_voters().into_iter();
        if others.all(|id| agrees(id) || server.connectivity.is_absent(id)) {
            return Some(self.elected());
        }
        if self.finish_at.is_none() {
            self.finish_at = Some(server.in_ms(server.config.finalize_wait_ms));
        }
        None
    }

    const fn elected(&self) -> ElectionResult {
        ElectionResult {
            vote: self.proposal,
            round: self.round,
        }
    }

    fn on_looking(
        &mut self,
        from: ServerId,
        ballot: Ballot,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) -> Option<ElectionResult> {
        if ballot.round < self.round {
            self.send(from, PeerState::Looking, server, effects);
            return self.conclude(server);
        }
        // A server that can't lead and doesn't know a candidate yet has no vote, but its round
        // still counts.
        let is_for_someone =
            server.membership.is_voter(ballot.vote.leader) && ballot.vote.zxid >= Zxid::ZERO;
        let is_later = ballot.round > self.round;
        if is_later {
            self.round = ballot.round;
            self.received.clear();
            self.propose(self.initial_vote(server));
        }
        let is_better = is_for_someone && self.is_better(ballot.vote, server);
        if is_better {
            self.propose(ballot.vote);
        }
        if is_later || is_better {
            self.send_all(server, effects);
        }
        if is_for_someone {
            self.received.insert(from, ballot);
        } else {
            self.received.remove(&from);
        }
        self.conclude(server)
    }

    /// The others may be about to elect a leader without this server's vote. It only learns of that
    /// when it asks again.
    fn resend_soon(&mut self, server: &Server) {
        self.interval_ms = server.config.min_notification_ms;
        let soon = server.in_ms(self.interval_ms);
        self.resend_at = self.resend_at.map(|at| at.min(soon));
    }

    /// The first vote of a round: for this server itself, or for nobody if it can't lead or can't
    /// vote yet.
    fn initial_vote(&self, server: &Server) -> Vote {
        let own = own_vote(server);
        if self.may_cast(own, server) {
            own
        } else {
            NOBODY
        }
    }

    /// Whether a vote is better than this server's own. A vote for a server that can't lead never
    /// is. A server that is cut off gives way to any candidate that could fetch its records.
    fn is_better(&self, vote: Vote, server: &Server) -> bool {
        let gives_way = self.proposal.leader == server.me()
            && server.connectivity.is_cut_off()
            && server.connectivity.sends_reports(vote.leader);
        self.may_support(vote, server)
            && (vote > self.proposal
                || gives_way
                || !server.membership.may_lead(self.proposal.leader))
    }

    fn propose(&mut self, vote: Vote) {
        self.proposal = vote;
        self.finish_at = None;
    }

    /// Handles the vote of a server that already has a leader. This server joins that leader if a
    /// quorum follows it and the leader itself confirms that it leads.
    fn on_decided(
        &mut self,
        from: ServerId,
        ballot: Ballot,
        server: &Server,
    ) -> Option<ElectionResult> {
        let leader = ballot.vote.leader;
        if !server.membership.is_voter(leader) {
            return None;
        }
        if ballot.round == self.round {
            self.received.insert(from, ballot);
            if self.is_decided(&self.received, ballot, server) {
                return Some(decided(ballot));
            }
        }
        self.outside.insert(from, ballot);
        if self.is_decided(&self.outside, ballot, server) {
            self.round = ballot.round;
            return Some(decided(ballot));
        }
        self.conclude(server)
    }

    /// Joins a leader that has a quorum of its own ensemble, even if this server knows a different
    /// ensemble. Following the leader is safe, and it shows which ensemble is in force. But this
    /// server must already know the leader: otherwise anyone could announce an ensemble with their
    /// own address and replace the history of the servers that follow.
    fn join(&mut self, from: ServerId, ballot: Ballot, server: &Server) -> Option<ElectionResult> {
        let leader = ballot.vote.leader;
        let has_elected = matches!(ballot.state, PeerState::Following | PeerState::Leading);
        if !has_elected || leader == server.me() || !server.membership.knows(leader) {
            return None;
        }
        let strangers = || {
            let is_stranger = |id: &&ServerId| !server.membership.knows(**id);
            self.outside.keys().filter(is_stranger).count()
        };
        let is_welcome = server.membership.knows(from)
            || self.outside.contains_key(&from)
            || strangers() < MAX_STRANGERS;
        if is_welcome {
            self.outside.insert(from, ballot);
        }
        let follows = |id| {
            let said = self.outside.get(&id);
            said.is_some_and(|said| said.agrees(&ballot))
        };
        if !is_quorum(self.leaders.get(&leader)?, follows) {
            return None;
        }
        self.round = ballot.round;
        Some(decided(ballot))
    }

    /// Asks a leader for the ensemble in force. This is needed if a server follows a leader that
    /// isn't a voter in the ensemble known here.
    fn ask_leader(&mut self, ballot: Ballot, server: &Server, effects: &mut Vec<Effect>) {
        let leader = ballot.vote.leader;
        let is_followed = ballot.state == PeerState::Following;
        let is_asked = self.leaders.contains_key(&leader) || server.membership.is_voter(leader);
        if is_followed
            && !is_asked
            && server.membership.knows(leader)
            && self.answered.insert(leader)
        {
            self.send(leader, PeerState::Looking, server, effects);
        }
    }

    /// Asks the voters of a leader's ensemble whom they follow, if neither the ensemble known here
    /// nor this server's own list names them as voters.
    fn ask_followers(&mut self, ensemble: &Ensemble, server: &Server, effects: &mut Vec<Effect>) {
        let asked = server.membership.other_voters_and_listed();
        for id in ensemble.voters() {
            if !asked.contains(&id) && server.membership.knows(id) && self.answered.insert(id) {
                self.send(id, PeerState::Looking, server, effects);
            }
        }
    }

    fn is_decided(
        &self,
        ballots: &BTreeMap<ServerId, Ballot>,
        ballot: Ballot,
        server: &Server,
    ) -> bool {
        let leads = |said: &Ballot| said.state == PeerState::Leading;
        let leader = ballot.vote.leader;
        let confirmed = if leader == server.me() {
            self.round == ballot.round && !self.is_unwanted(ballot, server)
        } else {
            ballots.get(&leader).is_some_and(leads)
        };
        // Only the ensemble in force counts here. In a proposed ensemble, the missing vote may be
        // this server's own.
        confirmed
            && is_quorum(&server.membership.current, |id| {
                ballots.get(&id).is_some_and(|said| said.agrees(&ballot))
            })
    }

    /// Adopts a newer ensemble from a notification, or the first one that leads a new server to its
    /// leader. Returns whether the election must restart because the voters differ.
    fn adopt_ensemble(
        &mut self,
        from: ServerId,
        notification: &Notification,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let ensemble = &notification.ensemble;
        let current = Arc::clone(&server.membership.current);
        let is_trusted = server.config.reconfig_enabled || server.membership.expects(ensemble);
        let is_newer = is_trusted && ensemble.version > current.version;
        let is_first = server.membership.may_have_begun(ensemble);
        if !is_newer && !is_first && !self.introduces(from, notification, server) {
            return false;
        }
        let until = server.in_ticks(server.config.init_limit);
        server.membership.hear(ensemble, until, effects);
        ensemble.members != current.members || ensemble.voting != current.voting
    }

    /// Whether this server must learn from a notification who the voters are. Neither the last
    /// ensemble that it knows nor its own list may name them, if the former lacks a change and the
    /// latter is already the next one.
    ///
    /// A false leader could replace this server's data. So if it has any, a quorum of the servers
    /// that it knows must name the same ensemble.
    fn introduces(&mut self, from: ServerId, notification: &Notification, server: &Server) -> bool {
        let ensemble = &notification.ensemble;
        let membership = &server.membership;
        let Some(listed) = &membership.listed else {
            return false;
        };
        if !membership.knows(from) {
            return false;
        }
        self.announced.insert(from, Arc::clone(ensemble));
        let is_newer = ensemble.version > membership.current.version;
        if !membership.has_served && !server.has_history() {
            // Servers that know different ensembles must not make this one switch back and forth.
            return notification.state != PeerState::Looking
                && ensemble.voters().any(|id| !membership.knows(id))
                && (is_newer || membership.unconfirmed.is_none());
        }
        let names_it = |id| {
            let named = self.announced.get(&id).filter(|_| id != server.me());
            named.is_some_and(|it| it.version == ensemble.version && it.counts_like(ensemble))
        };
        let known = [membership.written(), listed];
        is_newer && known.into_iter().any(|known| is_quorum(known, names_it))
    }

    pub(crate) fn send_all(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        self.answered.clear();
        self.was_cut_off = server.connectivity.is_cut_off();
        for to in server.membership.other_voters_and_listed() {
            self.send(to, PeerState::Looking, server, effects);
        }
        let most_ms = server.connectivity.max_interval_ms(&server.config);
        self.resend_at = Some(server.in_ms(self.interval_ms.min(most_ms).max(1)));
    }

    /// Sends this server's vote, or the result of the last election if it isn't looking.
    pub(crate) fn send(
        &self,
        to: ServerId,
        state: PeerState,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        if to == server.me() {
            return;
        }
        let (vote, round) = if state == PeerState::Looking {
            (self.proposal, self.round)
        } else if server.membership.is_voter(to) {
            (server.vote, server.vote_round)
        } else {
            (server.vote, self.round)
        };
        effects.push(Effect::Link(LinkEffect::Notify {
            to,
            notification: Notification {
                vote,
                round,
                state,
                ensemble: Arc::clone(server.membership.named(state)),
                had: server.recovering().map(|it| it.had),
                witnessed: server.witnessed.get(&to).copied().unwrap_or_default(),
                report: Some(server.connectivity.report_to(to, &server.log)),
            },
        }));
    }
}

/// Whether a quorum, and this server, could connect to a candidate.
fn is_eligible(candidate: ServerId, server: &Server) -> bool {
    let connectivity = &server.connectivity;
    if candidate == server.me() {
        !connectivity.is_cut_off()
    } else {
        connectivity.is_eligible(candidate) || server.rebreak.has(Bug::UnreachableCandidate)
    }
}

fn next_overdue(server: &Server) -> Time {
    let limit = server.in_ticks(server.config.init_limit);
    Time(limit.0.saturating_add(server.config.finalize_wait_ms))
}

const fn decided(ballot: Ballot) -> ElectionResult {
    ElectionResult {
        vote: ballot.vote,
        round: ballot.round,
    }
}

/// The vote of a server that has no candidate.
const NOBODY: Vote = Vote {
    peer_epoch: 0,
    zxid: Zxid(i64::MIN),
    leader: NO_VOTE,
};

fn own_vote(server: &Server) -> Vote {
    if server.membership.is_observer() {
        return NOBODY;
    }
    Vote {
        peer_epoch: server.log.current_epoch,
        zxid: server.log.last(),
        leader: if server.membership.current.is_voter(server.me()) {
            server.me()
        } else {
            NO_VOTE
        },
    }
}
