//! Broadcast: a proposal is committed once it is durable on a quorum of every relevant ensemble and
//! all earlier proposals are committed.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Zxid};
use roo_proto::recovery::WitnessedZxids;

use super::{Leader, LeaderStage, LearnerLink};
use crate::effect::{CloseReason, Effect, LinkEffect, Role};
use crate::message::{LinkId, Message, Proposal};
use crate::quorum::is_quorum;
use crate::server::{NextRole, Server};

impl Leader {
    /// The zxid of the next proposal; `None` while this server may not propose.
    pub(crate) fn next_zxid(&self, server: &Server) -> Option<Zxid> {
        if self.stage != LeaderStage::Broadcasting {
            return None;
        }
        let last = server.log.last();
        if last.epoch() < self.epoch {
            return Some(Zxid::new(self.epoch, 1));
        }
        (last.counter() < server.config.last_counter).then(|| last.next())
    }

    /// Logs a proposal and sends it to the followers.
    pub(crate) fn on_propose(
        &mut self,
        proposal: Proposal,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let expected = self.next_zxid(server);
        assert_eq!(Some(proposal.zxid), expected, "the zxid of a proposal");
        if proposal.ensemble.is_some() {
            assert!(
                server.membership.next.is_none(),
                "a reconfiguration while another is under way"
            );
            self.drop_outdated(server, effects);
        }
        server.append(proposal.clone(), effects);
        for (link, learner) in &mut self.learners {
            if learner.observer || !learner.is_forwarding() {
                continue;
            }
            if learner.is_live() && learner.owed.is_none() {
                learner.owed = Some((proposal.zxid, server.now));
            }
            effects.push(Effect::Send {
                link: *link,
                message: Message::Proposal(proposal.clone()),
            });
        }
    }

    /// Before a change of the ensemble: closes the links of learners that don't have the previous one
    /// in force, which they'd only do at UPTODATE. With the new record, their files would have the
    /// ensembles before and after it, whose quorums needn't overlap with its own.
    fn drop_outdated(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let in_force = server.membership.current.version;
        self.learners.retain(|link, learner| {
            let is_outdated = learner.told_version.is_some_and(|told| told < in_force);
            let stays = learner.is_live() || !is_outdated;
            if !stays {
                let (link, why) = (*link, CloseReason::Reconfigured);
                effects.push(Effect::Link(LinkEffect::Close { link, why }));
            }
            stays
        });
        self.trim(server);
    }

    /// Handles a learner's acknowledgement.
    pub(super) fn on_ack(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if zxid.counter() == 0 {
            // This is the acknowledgement of UPTODATE.
            return NextRole::Stay;
        }
        let last = server.log.last();
        if zxid > last {
            return self.drop_learner(link, CloseReason::UnexpectedPacket, server, effects);
        }
        let Some(learner) = self.learners.get_mut(&link) else {
            return NextRole::Stay;
        };
        if learner.observer || zxid <= learner.acked {
            return NextRole::Stay;
        }
        (learner.acked, learner.acked_at) = (zxid, server.now);
        if let Some((_, since)) = learner.owed.filter(|(oldest, _)| *oldest <= zxid) {
            learner.ack_latency_ms = learner.ack_latency_ms.max(server.now.millis_since(since));
            learner.owed = (last > zxid).then_some((last, server.now));
        }
        self.advance(server, effects)
    }

    /// Commits all proposals that have their quorums, in order.
    pub(crate) fn advance(&mut self, server: &mut Server, effects: &mut Vec<Effect>) -> NextRole {
        while self.stage == LeaderStage::Broadcasting {
            let Some(proposal) = server.log.window.after(server.log.committed).next() else {
                break;
            };
            // Clients would otherwise fill the memory with what the followers commit without this disk.
            let must_wait = server.log.is_backlogged() && server.log.durable < proposal.zxid;
            if must_wait || !self.is_acknowledged(proposal.zxid, server) {
                break;
            }
            let proposal = proposal.clone();
            self.commit(&proposal, server, effects);
        }
        self.trim(server);
        self.complete_transfer(server, effects);
        self.leave_if_exhausted(server)
    }

    // Compat: C-223
    /// Ends this role if the epoch has no zxids left, so that an election begins a new one.
    fn leave_if_exhausted(&self, server: &Server) -> NextRole {
        let is_committed = server.log.committed == server.log.last();
        if self.stage == LeaderStage::Broadcasting
            && is_committed
            && self.next_zxid(server).is_none()
        {
            NextRole::Look
        } else {
            NextRole::Stay
        }
    }

    fn is_acknowledged(&self, zxid: Zxid, server: &Server) -> bool {
        let acked = |learner: &LearnerLink| learner.follows() && learner.acked >= zxid;
        let has = |id: ServerId| {
            if id == server.me() {
                server.log.durable >= zxid
            } else {
                self.has_learner(id, acked)
            }
        };
        let outgoing = self.outgoing.as_ref().filter(|(_, upto)| zxid <= *upto);
        outgoing.is_none_or(|(ensemble, _)| is_quorum(ensemble, has))
            && server.membership.has_quorum(has)
    }

    fn commit(&mut self, proposal: &Proposal, server: &mut Server, effects: &mut Vec<Effect>) {
        let successor = proposal
            .ensemble
            .as_ref()
            .map(|ensemble| self.designated(ensemble, proposal.zxid, server));
        server.log.commit(proposal.zxid);
        for (link, learner) in &self.learners {
            if learner.is_forwarding() {
                effects.push(Effect::Send {
                    link: *link,
                    message: commit_message(learner, proposal, successor),
                });
            }
        }
        if self
            .outgoing
            .as_ref()
            .is_some_and(|(_, upto)| proposal.zxid >= *upto)
        {
            self.outgoing = None;
        }
        let newest = server.log.deliver(effects);
        if let Some(ensemble) = newest {
            // Servers may acknowledge the proposals that are already under way without knowing that
            // the new ensemble is in force. The old ensemble could then still elect a leader, so a
            // quorum of it must have these proposals too.
            if server.log.last() > proposal.zxid {
                let old = Arc::clone(&server.membership.current);
                self.outgoing = Some((old, server.log.last()));
            }
            server.membership.activate(&ensemble, effects);
        }
        if let Some(successor) = successor
            && successor != server.me()
        {
            self.stage = LeaderStage::Retiring { successor };
            self.deadline = server.in_ticks(1);
            server.announce(Role::Looking, effects);
        }
    }

    /// The leader after a reconfiguration: this server if it's still a voter with the same address,
    /// otherwise the voter of the new ensemble that has acknowledged the most. Java:
    /// `Leader.getDesignatedLeader`.
    fn designated(&self, ensemble: &Ensemble, zxid: Zxid, server: &Server) -> ServerId {
        let me = server.me();
        let address = |of: &Ensemble| of.members.get(&me).map(|member| member.addresses.clone());
        // If the ensemble comes from configuration files, this server listens on the address in its
        // own file, so a changed address doesn't matter.
        let stays = server.membership.listed.is_some()
            || address(ensemble) == address(&server.membership.current);
        if ensemble.is_voter(me) && stays {
            return me;
        }
        self.learners
            .values()
            .filter(|learner| ensemble.is_voter(learner.peer) && learner.acked >= zxid)
            .max_by_key(|learner| (learner.acked, learner.peer))
            .map_or(me, |learner| learner.peer)
    }

    /// The last committed record that this leader and each of its followers have on disk.
    pub(super) fn witnessed(&self, server: &Server) -> WitnessedZxids {
        let followers = self.learners.values().filter(|learner| learner.follows());
        followers
            .map(|learner| (learner.peer, learner.acked))
            .chain([(server.me(), server.log.durable)])
            .map(|(id, durable)| (id, durable.min(server.log.commit_mark)))
            .filter(|(id, _)| server.membership.is_voter(*id))
            .collect()
    }

    /// Sends a ping to every learner.
    pub(super) fn ping(
        &mut self,
        witnessed: &WitnessedZxids,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        self.ping_round += 1;
        for (link, learner) in &self.learners {
            if learner.is_forwarding() {
                effects.push(Effect::Send {
                    link: *link,
                    message: Message::Ping {
                        round: self.ping_round,
                        zxid: server.log.last().max(Zxid::new(self.epoch, 0)),
                        witnessed: witnessed.clone(),
                        timeout_ms: learner.timeout_ms(server),
                    },
                });
            }
        }
    }

    pub(super) fn on_pong(
        &mut self,
        link: LinkId,
        round: u64,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.pong = learner.pong.max(round.min(self.ping_round));
            learner.detector.on_pong(learner.pong, server);
        }
        self.conclude_confirmation(server, effects);
        self.admit_waiting(server, effects);
        self.complete_transfer(server, effects);
        NextRole::Stay
    }

    /// The number of the next round of pings.
    pub(crate) const fn next_round(&self) -> u64 {
        self.ping_round + 1
    }

    /// Whether a quorum has answered a round of pings, or a later one.
    pub(crate) fn is_confirmed(&self, round: u64, server: &Server) -> bool {
        let has_answered = |learner: &LearnerLink| learner.is_live() && learner.pong >= round;
        self.stage == LeaderStage::Broadcasting && self.has_quorum(server, has_answered)
    }

    /// Begins a round of pings before it's due.
    pub(crate) fn ping_now(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        self.ping(&WitnessedZxids::new(), server, effects);
    }

    /// Confirms that this server still leads. A request needs a ping round that starts after it.
    /// Requests that arrive during a round share the next one.
    pub(crate) fn on_confirm(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        if self.stage != LeaderStage::Broadcasting {
            return;
        }
        self.confirmation.waiting += 1;
        if self.confirmation.asking.is_none() {
            self.ask(server, effects);
        }
    }

    /// Whether this server and the learner of a link form a quorum.
    pub(crate) fn is_confirmed_by(&self, link: LinkId, server: &Server) -> bool {
        let Some(witness) = self.learners.get(&link) else {
            return false;
        };
        let is_witness = |learner: &LearnerLink| learner.peer == witness.peer;
        self.stage == LeaderStage::Broadcasting
            && witness.is_live()
            && self.has_quorum(server, is_witness)
    }

    fn ask(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        let count = core::mem::take(&mut self.confirmation.waiting);
        self.ping_now(server, effects);
        self.confirmation.asking = Some((self.ping_round, count));
        self.conclude_confirmation(server, effects);
    }

    /// Answers the requests of the current ping round if a quorum has replied.
    pub(super) fn conclude_confirmation(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        let Some((round, count)) = self.confirmation.asking else {
            return;
        };
        if !self.is_confirmed(round, server) {
            return;
        }
        self.confirmation.asking = None;
        effects.push(Effect::LeadershipConfirmed { count });
        if self.confirmation.waiting > 0 {
            self.ask(server, effects);
        }
    }
}

fn commit_message(
    learner: &LearnerLink,
    proposal: &Proposal,
    successor: Option<ServerId>,
) -> Message {
    let zxid = proposal.zxid;
    match (learner.observer, successor) {
        (false, None) => Message::Commit { zxid },
        (false, Some(leader)) => Message::CommitAndActivate { zxid, leader },
        (true, None) => Message::Inform(proposal.clone()),
        (true, Some(leader)) => Message::InformAndActivate {
            proposal: proposal.clone(),
            leader,
        },
    }
}
