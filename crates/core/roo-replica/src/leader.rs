//! The replica's leader role: handles learners' forwarded writes, syncs and read-index requests,
//! and grants leases (see [`crate::lease`]). Replication itself is in `roo_zab`.
//!
//! The *read index* is the zxid that a linearizable read must see. A *lease* is the time for which
//! a server may keep serving its clients without hearing from a leader. To confirm that it still
//! leads, the leader sends a numbered *round* of pings, and waits for a quorum to answer.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};

use roo_proto::acl::Id;
use roo_proto::ensemble::Ensemble;
use roo_proto::error_code::ErrorCode;
use roo_proto::ids::{ServerId, SessionId, Time, Zxid};
use roo_proto::knob::Knob;
use roo_proto::op_code;
use roo_proto::request;
use roo_proto::settings::ReadMode;
use roo_proto::txn::{Txn, TxnHeader};
use roo_state::prepare::PreparedTxn;
use roo_state::state::State;
use roo_zab::effect::{CloseReason, LinkEffect};
use roo_zab::message::LinkId;
use roo_zab::{MemberChange, MemberStep, Zab};

use crate::config::LocalSessions;
use crate::effect::Effect;
use crate::lease::LeaseHolder;
use crate::local_sessions::creates_ephemeral;
use crate::peer_message::{ForwardedRequest, PeerMessage, ToLeader, ToLearner, ensemble_of};
use crate::proposer::{Proposer, refusal};
use crate::requests::{REQUEST_BYTES, UnansweredRequests, request_size};
use crate::rounds::Requester;
use crate::server::{InFlight, Origin, Server};
use crate::session_keys::creator;
use crate::sessions::{Owner, TrackedSession};

/// The maximum number of queued lease renewals. Further ones are dropped, which is harmless because
/// servers ask again at each heartbeat.
const MAX_RENEWALS: Knob = Knob::new("waiting renewals", 4096, 4);

/// A request for a lease, which waits until a quorum has answered a round of pings.
#[derive(Debug)]
struct Renewal {
    /// The first round of pings that is sent after the request arrived.
    round: u64,
    /// The learner's link; `None` for the leader's own lease.
    link: Option<LinkId>,
    /// When the lease was requested, by the requester's clock. The lease begins at this time.
    at: Time,
}

/// The answers to a learner that wait until its link has the commits before them.
#[derive(Debug)]
struct PendingAnswers {
    peer: ServerId,
    /// Each answer with the last commit that must precede it, oldest first.
    answers: VecDeque<(Zxid, ToLearner)>,
}

/// The state of a leader.
#[derive(Debug)]
pub(crate) struct Leader {
    /// When this leader last heard from no quorum.
    pub(crate) lacked_quorum_at: Option<Time>,
    pub(crate) epoch: u32,
    pub(crate) proposer: Proposer,
    /// The size of each learner's unanswered requests.
    unanswered: UnansweredRequests,
    /// Read-index requests that wait until a quorum confirms this leader, each with the read
    /// index when it arrived.
    ///
    /// Zab confirms them in order, one for each `ConfirmLeadership` event.
    read_indexes: VecDeque<(Requester, Zxid)>,
    /// The confirmed round of this server's own reads, while its index isn't committed here.
    confirmed_round: Option<(u64, Zxid)>,
    /// Invariant: the answers' requests still count in `unanswered`, which bounds them.
    pending_answers: BTreeMap<LinkId, PendingAnswers>,
    /// Requests for leases, oldest first.
    ///
    /// Invariant: has at most `MAX_RENEWALS` entries.
    renewals: VecDeque<Renewal>,
    /// The learners that have asked for leases. Entries outlive their links, because a learner that
    /// is cut off keeps serving its clients until its lease ends.
    lease_holders: BTreeMap<ServerId, LeaseHolder>,
    /// Why the last attempt to propose the servers' configured ensemble failed, if it did.
    pub(crate) ensemble_change_error: Option<ErrorCode>,
}

impl Leader {
    pub(crate) fn new(epoch: u32, proposer: Proposer) -> Self {
        Self {
            lacked_quorum_at: None,
            epoch,
            renewals: VecDeque::new(),
            lease_holders: BTreeMap::new(),
            proposer,
            unanswered: UnansweredRequests::default(),
            read_indexes: VecDeque::new(),
            confirmed_round: None,
            pending_answers: BTreeMap::new(),
            ensemble_change_error: None,
        }
    }

    /// Checks the invariants.
    pub(crate) fn check(&self) {
        self.proposer.check();
        assert!(
            self.renewals.len() <= MAX_RENEWALS.get(),
            "too many renewals"
        );
    }

    pub(crate) fn on_message(
        &mut self,
        link: LinkId,
        message: ToLeader,
        state: &State,
        server: &mut Server,
    ) {
        let bytes = request_size(&message);
        let Some(peer) = self.admit(link, bytes, server) else {
            return;
        };
        match message {
            ToLeader::Request(request) => {
                let (session, cxid) = (request.session, request.cxid);
                // The write counts as activity. Otherwise, if the learner replied and then crashed
                // before reporting the activity, the session would expire too early.
                server.sessions.touch(server.now, session);
                let Some(header) = self.proposer.next_header(session, cxid, server) else {
                    return;
                };
                let prepared = self.prepare(peer, &header, &request, state, server);
                let origin = Origin::Learner { peer, bytes };
                self.proposer.propose(header, prepared, origin, server);
            }
            ToLeader::Sync => {
                let is_confirmed = is_confirmed_by(link, server);
                let round = if is_confirmed {
                    0
                } else {
                    self.join_round(server)
                };
                let sync = InFlight::LearnerSync { link, peer, round };
                server.in_flight.push_back(sync);
            }
            ToLeader::Revalidate {
                session,
                timeout_ms,
            } => {
                let notified_upto = server
                    .sessions
                    .find(session)
                    .and_then(|it| it.notified_upto);
                let origin = Origin::Revalidation {
                    link,
                    peer,
                    notified_upto,
                };
                let owner = Owner::Learner(peer);
                self.proposer
                    .resume_session((session, timeout_ms), owner, origin, state, server);
            }
            ToLeader::WatchesEnded { session, zxid } => {
                server
                    .sessions
                    .set_notified_upto(session, Owner::Learner(peer), zxid);
            }
            ToLeader::Renew { at } => self.on_renew(link, peer, at, server),
            ToLeader::Touched { sessions } => {
                for (session, _) in sessions {
                    server.sessions.touch(server.now, session);
                    // Tell the learner again that the session has ended: the first message may have
                    // been lost with an earlier link.
                    if server.sessions.has_ended(session)
                        && server
                            .zab
                            .as_deref()
                            .is_some_and(|zab| zab.rookeeper_learners().any(|it| it.0 == link))
                    {
                        server.send(
                            link,
                            PeerMessage::ToLearner(ToLearner::SessionEnded { session }),
                        );
                    }
                }
            }
            ToLeader::ReadIndex { id } => {
                self.on_read_index(Requester::Learner { link, peer, id }, server);
            }
            ToLeader::Digest { zxid, digest } => server.digests.on_answer(link, peer, zxid, digest),
            ToLeader::DigestMismatch => server.digests.on_mismatch(),
        }
    }

    fn on_renew(&mut self, link: LinkId, peer: ServerId, at: Time, server: &mut Server) {
        server.zab_event(roo_zab::Event::KeepAlive { link });
        // A learner reports its clients' activity before it answers a ping.
        let pinged_at = server
            .zab
            .as_deref()
            .and_then(|zab| zab.answered_ping_at(link));
        let holder = LeaseHolder {
            link,
            renewed_at: server.now,
            reported_until: pinged_at.unwrap_or(Time(0)),
        };
        let previous = self.lease_holders.insert(peer, holder);
        if is_confirmed_by(link, server) {
            return server.send(link, PeerMessage::ToLearner(ToLearner::Renewed { at }));
        }
        self.queue_renewal(Some(link), at, server);
        // This is the first request on this link. After an election the learner's lease is nearly
        // over, and waiting for the next heartbeat could make it drop its clients.
        if previous.is_none_or(|it| it.link != link) {
            server.zab_event(roo_zab::Event::PingNow);
        }
    }

    /// Until when a learner's lease keeps a session from expiring.
    pub(crate) fn leased_until(&self, session: &TrackedSession) -> Option<Time> {
        let owners = self
            .lease_holders
            .iter()
            .filter(|(peer, _)| session.may_be_at(**peer));
        owners
            .filter_map(|(_, it)| it.protects_until(session))
            .max()
    }

    /// Requests a renewal of this server's own lease. A leader that forms a quorum by itself can't
    /// be replaced, so its lease never ends.
    pub(crate) fn renew_own_lease(&mut self, server: &mut Server) {
        let zab = server.zab.as_deref();
        if zab.is_some_and(|zab| zab.is_confirmed(u64::MAX)) {
            server.lease.since = Time(u64::MAX);
            return;
        }
        server.lease.since = server.lease.since.min(server.now);
        self.queue_renewal(None, server.now, server);
    }

    fn queue_renewal(&mut self, link: Option<LinkId>, at: Time, server: &Server) {
        if let Some(round) = server.zab.as_deref().and_then(Zab::next_ping_round)
            && self.renewals.len() < MAX_RENEWALS.get()
        {
            self.renewals.push_back(Renewal { round, link, at });
        }
    }

    /// Grants the leases whose rounds a quorum has answered.
    pub(crate) fn grant_leases(&mut self, server: &mut Server) {
        while let Some(Renewal { link, at, .. }) = self.renewals.pop_front_if(|renewal| {
            let zab = server.zab.as_deref();
            zab.is_some_and(|zab| zab.is_confirmed(renewal.round))
        }) {
            match link {
                Some(link) => server.send(link, PeerMessage::ToLearner(ToLearner::Renewed { at })),
                None => server.renew_lease(at),
            }
        }
    }

    /// Charges a message of `bytes` to its learner's memory limit, and returns the learner's id.
    /// Returns `None` if the learner isn't synchronised, or if it exceeds the limit, which also
    /// closes its link.
    fn admit(&mut self, link: LinkId, bytes: usize, server: &mut Server) -> Option<ServerId> {
        let limit = server.config.learner_request_bytes;
        let learner = server.zab.as_ref()?.learner(link)?;
        if bytes == 0 || self.unanswered.try_reserve(learner, bytes, limit) {
            return Some(learner);
        }
        let why = CloseReason::TooManyRequests;
        server
            .effects
            .push(Effect::Link(LinkEffect::Close { link, why }));
        server.zab_event(roo_zab::Event::LinkClosed { link });
        None
    }

    /// Releases the memory that an answered request was charged to its learner.
    pub(crate) fn release_request_bytes(&mut self, learner: ServerId, bytes: usize) {
        self.unanswered.answered(learner, bytes);
    }

    /// Prepares exactly one transaction for a learner's request, because the learner waits for one.
    /// A refusal is a transaction too.
    fn prepare(
        &mut self,
        peer: ServerId,
        header: &TxnHeader,
        forwarded: &ForwardedRequest,
        state: &State,
        server: &mut Server,
    ) -> PreparedTxn {
        let (session, op, body) = (forwarded.session, forwarded.op, &forwarded.body);
        if op == op_code::CREATE_SESSION {
            let Some(timeout) = body.first_chunk::<4>() else {
                return refusal(ErrorCode::MARSHALLING_ERROR);
            };
            let timeout_ms = i32::from_be_bytes(*timeout);
            let owner = Some(Owner::Learner(peer));
            server
                .sessions
                .track(server.now, session, timeout_ms, owner);
            return self.proposer.prepare_session(timeout_ms, state);
        }
        let refused = session_error(peer, forwarded, server);
        if op == op_code::CLOSE_SESSION {
            server.sessions.close(session);
        }
        let decoded = request::decode(op, body, server.config.max_field_bytes);
        match (refused, decoded) {
            (Some(code), _) => refusal(code),
            (None, Ok(request)) => {
                let ids = &forwarded.ids;
                self.proposer
                    .prepare(header, ids, body, &request, state, server)
            }
            (None, Err(_)) => refusal(ErrorCode::MARSHALLING_ERROR),
        }
    }

    /// Proposes the configured ensemble if it differs from the active one, and enough servers have
    /// it in their configuration files. The change is an ordinary reconfig transaction.
    // Compat: C-100 in differences.md: Apache's servers each use their configured ensemble without
    // agreeing on it.
    pub(crate) fn change_ensemble(&mut self, state: &State, server: &mut Server) {
        if let Some(next) = server.zab.as_deref().and_then(Zab::desired_ensemble) {
            self.propose_ensemble(next, state, server);
        }
    }

    /// Proposes the next step of an operator's change, if one is due.
    pub(crate) fn change_members(
        &mut self,
        change: &MemberChange,
        state: &State,
        server: &mut Server,
    ) {
        if let Some((id, line)) = change.add.clone() {
            let line = Box::new(line);
            server.zab_event(roo_zab::Event::MemberExpected { id, line });
        }
        let plan = |zab: &Zab| zab.plan_member_change(change, server.config.min_voters);
        if let Some(MemberStep::Propose(next)) = server.zab.as_deref().map(plan) {
            self.propose_ensemble(next, state, server);
        }
    }

    fn propose_ensemble(&mut self, mut next: Ensemble, state: &State, server: &mut Server) {
        let Some(header) = self.proposer.next_header(SessionId(0), 0, server) else {
            return;
        };
        next.version = header.zxid.0;
        let ids = [Id::new("super", "")];
        let prepared = self
            .proposer
            .prepare_reconfig(&header, &ids, &next, state, server);
        self.ensemble_change_error = if let Txn::Error(code) = prepared.txn {
            Some(code)
        } else {
            None
        };
        if ensemble_of(&prepared.txn).is_some() {
            self.proposer
                .propose(header, prepared, Origin::Elsewhere, server);
        }
    }

    /// Adds a read to the next read-index round, and returns the round's number. Starts the round
    /// unless an earlier one is still unanswered.
    pub(crate) fn join_round(&mut self, server: &mut Server) -> u64 {
        let (round, is_due) = server.rounds.join();
        if is_due {
            self.begin_round(server);
        }
        round
    }

    /// Starts a round for this server's own reads.
    fn begin_round(&mut self, server: &mut Server) {
        let round = server.rounds.begin();
        self.on_read_index(Requester::Round(round), server);
    }

    /// Handles a request for the read index. If the request itself proves that a quorum still
    /// follows this leader, it's answered immediately.
    fn on_read_index(&mut self, requester: Requester, server: &mut Server) {
        let index = server
            .zab
            .as_deref()
            .map_or(Zxid::ZERO, Zab::read_index)
            .max(self.proposer.committed);
        // A leader that hears from no quorum may have been replaced long ago.
        let skips_quorum = server.config.read_mode == ReadMode::Leader
            && !server.zab.as_deref().is_some_and(Zab::has_suspicion);
        if let Requester::Learner { link, .. } = requester
            && (skips_quorum || is_confirmed_by(link, server))
        {
            self.answer_read_index(requester, index);
            return;
        }
        self.read_indexes.push_back((requester, index));
        server.zab_event(roo_zab::Event::ConfirmLeadership);
    }

    /// Answers the oldest read-index request, now that a quorum has confirmed this leader.
    pub(crate) fn on_confirmed(&mut self) {
        if let Some((requester, index)) = self.read_indexes.pop_front() {
            self.answer_read_index(requester, index);
        }
    }

    fn answer_read_index(&mut self, requester: Requester, index: Zxid) {
        match requester {
            Requester::Learner { link, peer, id } => {
                let answer = ToLearner::ReadIndexed { id, zxid: index };
                self.queue_answer(index, (link, peer), answer);
            }
            Requester::Round(round) => self.confirmed_round = Some((round, index)),
        }
    }

    /// Answers a learner's request once its link has the commit of `zxid`.
    pub(crate) fn queue_answer(
        &mut self,
        zxid: Zxid,
        (link, peer): (LinkId, ServerId),
        answer: ToLearner,
    ) {
        let pending = self
            .pending_answers
            .entry(link)
            .or_insert_with(|| PendingAnswers {
                peer,
                answers: VecDeque::new(),
            });
        pending.answers.push_back((zxid, answer));
    }

    /// Sends the answers that no longer wait for a commit. Zab's effects must have been executed.
    pub(crate) fn send_answers(&mut self, server: &mut Server) {
        self.pending_answers.retain(|&link, pending| {
            while let Some((_, answer)) = pending.answers.pop_front_if(|(zxid, _)| {
                !server
                    .zab
                    .as_deref()
                    .is_some_and(|zab| zab.is_commit_unsent(link, *zxid))
            }) {
                self.unanswered.answered(pending.peer, REQUEST_BYTES);
                // On a link that has closed, the commits were never sent.
                if server
                    .zab
                    .as_deref()
                    .is_some_and(|zab| zab.learner(link).is_some())
                {
                    server.send(link, PeerMessage::ToLearner(answer));
                }
            }
            !pending.answers.is_empty()
        });
        let committed = self.proposer.committed;
        if let Some((round, index)) = self.confirmed_round.take_if(|it| it.1 <= committed)
            && server.rounds.answer(round, index)
        {
            self.begin_round(server);
        }
    }
}

impl Server {
    /// If this server leads, tells the learners that may serve a session that it has ended.
    pub(crate) fn announce_session_end(&mut self, session: SessionId, tracked: &TrackedSession) {
        for (link, peer) in self.zab.iter().flat_map(|zab| zab.rookeeper_learners()) {
            if tracked.may_be_at(peer) {
                let message = PeerMessage::ToLearner(ToLearner::SessionEnded { session });
                self.effects.push(Effect::Send { link, message });
            }
        }
    }
}

/// Returns the error for a forwarded request whose session has expired or moved. Closing a session
/// is always allowed. Java: `SessionTrackerImpl.checkSession`.
fn session_error(
    peer: ServerId,
    forwarded: &ForwardedRequest,
    server: &Server,
) -> Option<ErrorCode> {
    let (session, op, body) = (forwarded.session, forwarded.op, &forwarded.body);
    if op == op_code::CLOSE_SESSION {
        return None;
    }
    let config = &server.config;
    // Java: `LeaderSessionTracker.checkSession`. The learner needn't be the creator of a local
    // session, since an Apache follower also forwards the requests of its observers. A learner with
    // an id above 255 can create sessions that look like the leader's.
    let was_created_here = || {
        let zab = server.zab.as_deref();
        zab.is_some_and(|zab| zab.me() == creator(session) && zab.me().0 != peer.0 & 0xff)
    };
    match server.sessions.find(session) {
        // An unknown session may be a local session of the learner. That's ruled out if the learner
        // says so, if it's a global one that ended recently, if this server created it, or if the
        // request creates an ephemeral node, which would never be deleted without a global session.
        None if config.local_sessions != LocalSessions::Off
            && !forwarded.is_global
            && !server.sessions.has_ended(session)
            && !was_created_here()
            && !creates_ephemeral(op, body, config.max_field_bytes) =>
        {
            None
        }
        None => Some(ErrorCode::SESSION_EXPIRED),
        Some(tracked) if tracked.closing => Some(ErrorCode::SESSION_EXPIRED),
        Some(tracked) => match tracked.owner {
            Some(Owner::Learner(owner)) if owner == peer => None,
            Some(Owner::Inherited) => None,
            // The client has moved to another server since it sent this request.
            None | Some(Owner::Learner(_) | Owner::Connection(_)) => Some(ErrorCode::SESSION_MOVED),
        },
    }
}

/// Whether a packet on this link proves by itself that a quorum still follows this leader.
fn is_confirmed_by(link: LinkId, server: &Server) -> bool {
    let zab = server.zab.as_deref();
    zab.is_some_and(|zab| zab.is_confirmed_by(link))
}
