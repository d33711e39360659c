//! Detects which server's tree has diverged; see "Digests" in docs/internals/protocol.md.
//!
//! A digest is a checksum of the whole tree, and log records carry the digest that the leader
//! expects. A mismatch only shows that either this server or the leader is wrong. So the leader
//! starts a *check*: it picks a zxid, each server reports its digest at that zxid, and the digest
//! that a quorum shares is taken as correct.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::knob::Knob;
use roo_state::state::State;
use roo_zab::effect::Role;
use roo_zab::message::LinkId;
use roo_zab::status::LinkStatus;
use roo_zab::{PeerKind, Zab};

use crate::peer_message::{PeerMessage, ToLeader, ToLearner, Verdict};
use crate::server::Server;

/// Ticks between regular checks.
pub(crate) const CHECK_INTERVAL_TICKS: Knob = Knob::new("digest interval", 30, 2);
/// The maximum number of open checks. Dropping one is harmless, because every later check covers
/// all servers again.
const MAX_CHECKS: Knob = Knob::new("open digest checks", 8, 2);

/// Whether this server's tree is suspected to be wrong, and the checks in progress.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    /// `digest.enabled`, copied from the state's rules.
    pub(crate) is_enabled: bool,
    /// The digest in the last applied record minus the tree's digest. A digest is a sum over all
    /// nodes, so the difference stays constant until a node that differs is changed.
    difference: Option<u64>,
    /// Set while the tree may be wrong: the zxid of the latest evidence.
    suspect_at: Option<Zxid>,
    /// Whether the current leader (during an election, the previous one) compares digests.
    leader_compares: bool,
    /// The link on which the last digest request arrived; `None` if this server made the request
    /// itself, as the leader.
    requester: Option<LinkId>,
    /// The zxids at which the digest is still to be reported.
    ///
    /// Invariant: has at most `MAX_CHECKS` entries.
    requests: VecDeque<Zxid>,
    /// The zxid of the most recent digest request.
    last_request: Zxid,
    /// Whether this learner has reported a mismatch since the last request.
    has_reported: bool,
    /// Whether [`Server::compare_digests`] has something new to consider.
    has_changed: bool,
    tally: Tally,
}

impl Digests {
    /// Checks the invariants.
    pub(crate) fn check(&self) {
        assert!(self.requests.len() <= MAX_CHECKS.get(), "too many requests");
        assert!(
            self.tally.checks.len() <= MAX_CHECKS.get(),
            "too many checks"
        );
    }

    /// Whether there is a mismatch that no quorum has resolved.
    pub(crate) const fn has_mismatch(&self) -> bool {
        self.suspect_at.is_some() || self.tally.is_disputed
    }

    /// Whether this server must refuse new clients because its tree may be wrong.
    ///
    /// This only applies under a leader that compares digests. No other leader could ever clear the
    /// suspicion, and Apache ZooKeeper's leaders sometimes log wrong digests.
    pub(crate) const fn refuses_clients(&self) -> bool {
        self.suspect_at.is_some() && self.leader_compares
    }

    /// Whether [`Server::compare_digests`] may have something to do.
    pub(crate) fn has_work(&self) -> bool {
        self.has_changed || !self.requests.is_empty()
    }

    /// Notes evidence that the tree was wrong at `zxid`.
    pub(crate) fn suspect(&mut self, zxid: Zxid) {
        self.suspect_at = self.suspect_at.max(Some(zxid));
        self.has_changed = true;
        // `on_record` skips an unchanged difference. Reset it, so that the next matching record
        // clears the suspicion.
        self.difference.take_if(|difference| *difference == 0);
    }

    /// Clears the suspicion, unless there is evidence from after `zxid`.
    fn confirm(&mut self, zxid: Zxid) {
        self.suspect_at.take_if(|at| *at <= zxid);
    }

    /// Handles the `difference` between an applied record's digest and the tree's.
    ///
    /// `is_own` means that this server proposed the record. A match then proves nothing, because
    /// the record's digest was computed from the same tree.
    pub(crate) fn on_record(&mut self, zxid: Zxid, difference: u64, is_own: bool) {
        if self.difference.replace(difference) == Some(difference) {
            return;
        }
        if difference != 0 {
            self.suspect(zxid);
        } else if !is_own {
            self.confirm(zxid);
        }
    }

    /// The leader's snapshot has replaced the tree.
    pub(crate) const fn on_installed(&mut self) {
        (self.suspect_at, self.difference) = (None, None);
    }

    /// The replica takes a new role.
    pub(crate) fn on_role(&mut self, role: Role) {
        self.difference = None;
        self.leader_compares = match role {
            Role::Looking => self.leader_compares,
            Role::Leading { .. } => self.is_enabled,
            // A leader that compares digests sends its first request before UPTODATE, so the
            // request has arrived by now.
            Role::Learning { link, .. } => self.requester == Some(link),
        };
    }

    /// Queues a request to report the digest once `zxid` has been applied.
    fn request(&mut self, requester: Option<LinkId>, zxid: Zxid) {
        if core::mem::replace(&mut self.requester, requester) != requester {
            self.requests.clear();
        }
        if self.requests.back() != Some(&zxid) && self.requests.len() < MAX_CHECKS.get() {
            self.requests.push_back(zxid);
        }
        self.last_request = zxid;
        self.has_reported = false;
    }

    /// Notes a learner's answer.
    pub(crate) fn on_answer(
        &mut self,
        link: LinkId,
        peer: ServerId,
        zxid: Zxid,
        digest: Option<u64>,
    ) {
        if let Some(check) = self.tally.find(zxid) {
            let answer = LearnerDigest {
                link,
                digest,
                verdict: None,
            };
            check.answers.insert(peer, answer);
            self.has_changed = true;
        }
    }

    /// Notes that a server has seen a mismatch.
    pub(crate) const fn on_mismatch(&mut self) {
        self.tally.is_check_requested = true;
        self.has_changed = true;
    }

    /// Schedules work if a check is due, or if a dispute may have ended because the learner that
    /// disagreed has disconnected.
    pub(crate) fn on_deadline(&mut self, now: Time) {
        self.has_changed |= self.tally.is_disputed || self.tally.is_due(now);
    }
}

impl Server {
    /// Zab has a new role, which the replica hasn't taken yet.
    pub(crate) fn on_zab_role(&mut self, role: Role) {
        let tally = &mut self.digests.tally;
        match role {
            Role::Leading { .. } => self.begin_check(),
            Role::Learning { .. } => tally.snapshot_recipients.clear(),
            Role::Looking => {
                *tally = Tally {
                    snapshot_recipients: core::mem::take(&mut tally.snapshot_recipients),
                    ..Tally::default()
                };
            }
        }
    }

    /// Notes that a learner gets a snapshot of `state`.
    pub(crate) fn on_snapshot_sent(&mut self, link: LinkId, state: &State) {
        if let Some(zab) = self.zab.as_deref().filter(|_| !state.is_untouched()) {
            let links = zab.status().links.into_iter();
            let peer = links.filter(|it| it.link == link).map(|it| it.peer);
            self.digests.tally.snapshot_recipients.extend(peer);
        }
    }

    /// If this server leads, asks all servers for their digests at its last proposed zxid. None of
    /// them can have applied more when the request arrives.
    pub(crate) fn begin_check(&mut self) {
        let Some(zab) = self.zab.as_deref().filter(|_| self.digests.is_enabled) else {
            return;
        };
        let Role::Leading { epoch } = zab.role() else {
            return;
        };
        let status = zab.status();
        // Until the first record of an epoch is applied, all servers are at that epoch's zxid with
        // counter 0.
        let zxid = status.last_proposed.max(Zxid::new(epoch, 0));
        let interval_ms = self
            .config
            .tick_ms
            .saturating_mul(CHECK_INTERVAL_TICKS.get() as u64);
        let tally = &mut self.digests.tally;
        tally.next_periodic_check = Some(Time(self.now.0.saturating_add(interval_ms)));
        tally.open(zxid);
        self.digests.request(None, zxid);
        for learner in status.links {
            if learner.synced && learner.kind == PeerKind::RooKeeper {
                let request = ToLearner::DigestRequest { zxid };
                self.send(learner.link, PeerMessage::ToLearner(request));
            }
        }
    }

    /// Handles the leader's digest request. The first request arrives during synchronisation,
    /// before this server has become a learner.
    pub(crate) fn on_digest_request(&mut self, link: LinkId, zxid: Zxid) {
        if self.zab.as_deref().and_then(Zab::dialled_link) == Some(link) {
            self.digests.request(Some(link), zxid);
        }
    }

    pub(crate) fn on_verdict(&mut self, link: LinkId, zxid: Zxid, verdict: Verdict) {
        if self.digests.is_enabled && self.zab.as_deref().and_then(Zab::leader_link) == Some(link) {
            self.accept_verdict(zxid, verdict);
        }
    }

    fn accept_verdict(&mut self, zxid: Zxid, verdict: Verdict) {
        match verdict {
            Verdict::Confirmed => self.digests.confirm(zxid),
            Verdict::Disputed => self.digests.suspect(zxid),
            Verdict::Diverged => {
                // The replica leaves its role later than Zab does. Refuse new clients in the
                // meantime.
                self.digests.suspect(zxid);
                self.zab_event(roo_zab::Event::Diverged);
            }
        }
    }

    /// Reports the digest if it was requested for the state's last zxid. Call this whenever the
    /// last zxid changes.
    #[inline]
    pub(crate) fn report_digest(&mut self, state: &State) {
        let last = state.last_zxid();
        while let Some(zxid) = self.digests.requests.pop_front_if(|zxid| *zxid <= last) {
            if zxid < last {
                continue;
            }
            let digest = state.rules.digest.then(|| state.digest());
            if let Some(link) = self.digests.requester {
                let answer = ToLeader::Digest { zxid, digest };
                self.send(link, PeerMessage::ToLeader(answer));
            } else if let Some(check) = self.digests.tally.find(zxid) {
                check.leader_digest = digest;
                self.digests.has_changed = true;
            }
        }
    }

    /// Acts on new requests, mismatches and answers. Zab may have effects afterwards.
    pub(crate) fn compare_digests(&mut self, state: &State) {
        self.report_digest(state);
        if !self.digests.has_changed {
            return;
        }
        let digests = &mut self.digests;
        let is_unchecked = digests.suspect_at > Some(digests.last_request);
        match self.zab.as_deref().map(Zab::role) {
            Some(Role::Leading { .. }) => {
                let tally = &mut digests.tally;
                tally.is_check_requested |= is_unchecked;
                if tally.is_due(self.now) {
                    if core::mem::take(&mut tally.is_check_requested) {
                        tally.not_before = Time(self.now.0.saturating_add(self.config.tick_ms));
                    }
                    self.begin_check();
                    self.report_digest(state);
                }
                self.send_verdicts();
            }
            Some(Role::Learning { link, .. }) => {
                if is_unchecked && digests.requester == Some(link) && !digests.has_reported {
                    digests.has_reported = true;
                    self.send(link, PeerMessage::ToLeader(ToLeader::DigestMismatch));
                }
            }
            Some(Role::Looking) | None => {}
        }
        self.digests.has_changed = false;
    }

    fn send_verdicts(&mut self) {
        let Some(zab) = self.zab.as_deref() else {
            return;
        };
        let Verdicts { learners, own } = self.digests.tally.compute_verdicts(zab);
        for (link, zxid, verdict) in learners {
            let message = ToLearner::DigestVerdict { zxid, verdict };
            self.send(link, PeerMessage::ToLearner(message));
        }
        // The leader's own verdict comes last, because `Diverged` closes the links.
        if let Some((zxid, verdict)) = own {
            self.accept_verdict(zxid, verdict);
        }
    }
}

/// A leader's checks.
#[derive(Debug, Default)]
struct Tally {
    /// The open checks, oldest first.
    ///
    /// Invariant: there are at most `MAX_CHECKS`.
    checks: VecDeque<Check>,
    /// The learners that got a snapshot from this server, and that no quorum has confirmed since.
    /// Their digests don't count: otherwise a corrupt leader could outvote healthy servers with
    /// copies of its own tree.
    snapshot_recipients: BTreeSet<ServerId>,
    /// Whether a connected learner's digest differs from this leader's.
    is_disputed: bool,
    /// When the next regular check begins.
    next_periodic_check: Option<Time>,
    /// Whether a mismatch calls for a check.
    is_check_requested: bool,
    /// The earliest time for the next check caused by a mismatch. Limits these to one per tick.
    not_before: Time,
}

/// The digests at one zxid.
#[derive(Debug)]
struct Check {
    zxid: Zxid,
    /// The leader's digest, once the leader has applied `zxid`.
    leader_digest: Option<u64>,
    answers: BTreeMap<ServerId, LearnerDigest>,
    /// The digest that a quorum shares, once there is one. It never changes afterwards.
    agreed: Option<u64>,
}

#[derive(Debug)]
struct LearnerDigest {
    link: LinkId,
    /// `None` if the learner computes no digests.
    digest: Option<u64>,
    /// The last verdict that was sent for this answer.
    verdict: Option<Verdict>,
}

/// The new verdicts, with the zxids of their checks.
#[derive(Default)]
struct Verdicts {
    learners: Vec<(LinkId, Zxid, Verdict)>,
    own: Option<(Zxid, Verdict)>,
}

impl Tally {
    fn is_due(&self, now: Time) -> bool {
        (self.is_check_requested && self.not_before <= now)
            || self.next_periodic_check.is_some_and(|at| at <= now)
    }

    fn find(&mut self, zxid: Zxid) -> Option<&mut Check> {
        self.checks.iter_mut().find(|check| check.zxid == zxid)
    }

    fn open(&mut self, zxid: Zxid) {
        if self.find(zxid).is_some() {
            return;
        }
        if self.checks.len() == MAX_CHECKS.get() {
            self.checks.pop_front();
        }
        self.checks.push_back(Check {
            zxid,
            leader_digest: None,
            answers: BTreeMap::new(),
            agreed: None,
        });
    }

    /// Computes the verdicts from the answers received so far, without waiting for the rest.
    fn compute_verdicts(&mut self, zab: &Zab) -> Verdicts {
        let status = zab.status();
        let mut verdicts = Verdicts::default();
        let Some(me) = status.leader else {
            return verdicts;
        };
        let may_repair = status
            .links
            .iter()
            .all(|link| link.kind == PeerKind::RooKeeper);
        let mut differs = BTreeMap::new();
        for check in &mut self.checks {
            let Some(own) = check.leader_digest else {
                continue;
            };
            check.agreed = check
                .agreed
                .or_else(|| check.quorum_digest(me, &self.snapshot_recipients, zab));
            let (zxid, agreed) = (check.zxid, check.agreed);
            let verdict_on = |digest| match agreed {
                _ if digest == agreed.unwrap_or(own) => Verdict::Confirmed,
                Some(_) if may_repair => Verdict::Diverged,
                Some(_) | None => Verdict::Disputed,
            };
            for (peer, answer) in &mut check.answers {
                let Some(digest) = answer.digest.filter(|_| zab.learner(answer.link).is_some())
                else {
                    continue;
                };
                differs.insert(*peer, digest != own);
                if agreed == Some(digest) {
                    self.snapshot_recipients.remove(peer);
                }
                let verdict = verdict_on(digest);
                if answer.verdict.replace(verdict) != Some(verdict) {
                    verdicts.learners.push((answer.link, zxid, verdict));
                }
            }
            if verdict_on(own) == Verdict::Diverged {
                verdicts.own = Some((zxid, Verdict::Diverged));
                break;
            }
            if check.is_uncontested(me, &status.links, zab) {
                verdicts.own = Some((zxid, Verdict::Confirmed));
            }
        }
        self.is_disputed = differs.into_values().any(|differs| differs);
        verdicts
    }
}

impl Check {
    /// Returns the digest that all voters share, or a quorum that excludes `snapshot_recipients`.
    fn quorum_digest(
        &self,
        me: ServerId,
        snapshot_recipients: &BTreeSet<ServerId>,
        zab: &Zab,
    ) -> Option<u64> {
        let digest_of = |id| match self.answers.get(&id) {
            _ if id == me => self.leader_digest,
            answer => answer?.digest,
        };
        let voters = || {
            zab.ensemble()
                .voters()
                .chain(zab.last_seen_ensemble().voters())
        };
        voters().filter_map(digest_of).find(|digest| {
            let has_digest = |id| digest_of(id) == Some(*digest);
            zab.is_quorum(|id| has_digest(id) && !snapshot_recipients.contains(&id))
                || voters().all(has_digest)
        })
    }

    /// Whether a quorum of servers either shares the leader's digest or reports no digests.
    fn is_uncontested(&self, me: ServerId, links: &[LinkStatus], zab: &Zab) -> bool {
        let agrees =
            |answer: &LearnerDigest| answer.digest.is_none() || answer.digest == self.leader_digest;
        zab.is_quorum(|id| {
            let abstains =
                |it: &LinkStatus| it.peer == id && it.synced && it.kind == PeerKind::Apache;
            id == me || self.answers.get(&id).is_some_and(agrees) || links.iter().any(abstains)
        })
    }
}
