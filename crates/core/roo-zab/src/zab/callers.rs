//! Learners that have connected, but that the leader doesn't know of yet: this server doesn't lead,
//! or the *caller* hasn't proved that it's the server that it claims to be.
//!
//! A caller without credentials is *proven* if its id is listed, and a listed address vouches for it
//! (see [`crate::instances`]). An unproven one gets no data, and nothing that it sends counts. But it
//! must learn who leads, or two servers with an outdated list could elect a second leader. So it gets
//! LEADERINFO, and its link is closed a moment later. Its next link is judged afresh.

use alloc::vec::Vec;

use roo_proto::ensemble::Member;
use roo_proto::ids::{ServerId, Time};

use super::{RoleState, Zab};
use crate::effect::{Applicant, CloseReason, Effect, LinkEffect};
use crate::injected_bugs::Bug;
use crate::leader::listing::Proof;
use crate::learner::LearnerStage;
use crate::message::{LinkId, Message, PeerKind};
use crate::server::NextRole;

#[derive(Clone, Debug)]
pub(super) struct Caller {
    link: LinkId,
    peer: ServerId,
    /// A learner sends one packet, then waits for the answer.
    first_packet: Option<Message>,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Waiting for [`crate::Event::LinkVerified`].
    Pending,
    /// It waits for the end of an election or a transfer. At most one caller per peer has this
    /// verdict, and none while this server leads.
    Proven(Proof),
    Unproven {
        since: Time,
        has_leader_info: bool,
    },
}

impl Caller {
    pub(super) const fn is_proven(&self) -> bool {
        matches!(self.verdict, Verdict::Proven(_))
    }

    fn applicant(&self) -> Applicant {
        let Some(Message::FollowerInfo {
            observer,
            configured,
            ..
        }) = &self.first_packet
        else {
            return Applicant::default();
        };
        Applicant::new(self.peer, *observer, configured.as_deref())
    }
}

impl Zab {
    /// Handles [`crate::Event::LinkClaimed`].
    pub(super) fn on_claimed(
        &mut self,
        link: LinkId,
        peer: ServerId,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        // Apache's `reconfig` needs a new server to be in sync before anybody lists it.
        let is_open = self.server.config.reconfig_enabled
            || self.server.injected_bugs.has(Bug::UnprovenLearner);
        if is_open || self.refuses_learners() {
            return self.on_accepted(link, peer, Proof::Credentials, effects);
        }
        self.callers.push(Caller {
            link,
            peer,
            first_packet: None,
            verdict: Verdict::Pending,
        });
        let mut lines: Vec<Member> = self.server.membership.listed_lines(peer).collect();
        if let Some(leader) = self.leader() {
            lines.extend(leader.listed_lines(peer, &self.server));
        }
        if lines.is_empty() {
            return self.on_verified(link, false, effects);
        }
        effects.push(Effect::Link(LinkEffect::Verify { link, lines }));
        NextRole::Stay
    }

    /// Handles [`crate::Event::LinkVerified`].
    pub(super) fn on_verified(
        &mut self,
        link: LinkId,
        is_vouched: bool,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let is_meant = |it: &Caller| it.link == link && it.verdict == Verdict::Pending;
        let Some(at) = self.callers.iter().position(is_meant) else {
            return NextRole::Stay;
        };
        if is_vouched {
            let caller = self.callers.remove(at);
            return self.admit(caller, Proof::Address, effects);
        }
        self.callers[at].verdict = Verdict::Unproven {
            since: self.server.now,
            has_leader_info: false,
        };
        self.review_callers(effects)
    }

    fn admit(&mut self, caller: Caller, proof: Proof, effects: &mut Vec<Effect>) -> NextRole {
        let next = self.on_accepted(caller.link, caller.peer, proof, effects);
        next.then(|| match caller.first_packet {
            Some(message) => self.on_received(caller.link, message, effects),
            None => NextRole::Stay,
        })
    }

    /// Whether this server can't become the leader of a learner that connects now. A synchronised
    /// learner of a RooKeeper leader keeps the link until its next heartbeat: the message that makes it
    /// the next leader may still be in flight.
    fn refuses_learners(&self) -> bool {
        matches!(&self.role_state, RoleState::Learning(it)
            if it.leader_kind == PeerKind::Apache || it.stage != LearnerStage::Following)
    }

    pub(super) fn on_accepted(
        &mut self,
        link: LinkId,
        peer: ServerId,
        proof: Proof,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if let RoleState::Leading(leader) = &mut self.role_state {
            return leader.on_accepted(link, (peer, proof), &mut self.server, effects);
        }
        if self.refuses_learners() {
            self.reject_learner(link, peer, effects);
            return NextRole::Stay;
        }
        let is_older = |older: &mut Caller| older.peer == peer && older.is_proven();
        for older in self.callers.extract_if(.., is_older) {
            close(older.link, CloseReason::Replaced, effects);
        }
        self.callers.push(Caller {
            link,
            peer,
            first_packet: None,
            verdict: Verdict::Proven(proof),
        });
        NextRole::Stay
    }

    /// Passes the proven callers to this server's new role as the leader.
    pub(super) fn admit_proven_callers(&mut self, effects: &mut Vec<Effect>) {
        let proven: Vec<_> = self.callers.extract_if(.., |it| it.is_proven()).collect();
        for caller in proven {
            if let Verdict::Proven(proof) = caller.verdict {
                // This can't end the role: the new leader still waits for its quorum.
                let _ = self.admit(caller, proof, effects);
            }
        }
    }

    /// Keeps a caller's first packet. Returns the packet if it isn't from a caller.
    pub(super) fn keep_packet(
        &mut self,
        link: LinkId,
        message: Message,
        effects: &mut Vec<Effect>,
    ) -> Option<Message> {
        let Some(at) = self.callers.iter().position(|it| it.link == link) else {
            return Some(message);
        };
        let caller = &mut self.callers[at];
        if caller.first_packet.is_none() {
            caller.first_packet = Some(message);
        } else if !matches!(caller.verdict, Verdict::Unproven { .. }) {
            self.callers.remove(at);
            close(link, CloseReason::UnexpectedPacket, effects);
        }
        None
    }

    pub(super) fn forget_caller(&mut self, link: LinkId) {
        self.callers.retain(|it| it.link != link);
    }

    /// On a leader, deals with the unproven callers, and drops the learners that are no longer listed.
    pub(super) fn review_callers(&mut self, effects: &mut Vec<Effect>) -> NextRole {
        let (RoleState::Leading(leader), server) = (&mut self.role_state, &mut self.server) else {
            return NextRole::Stay;
        };
        if leader.has_apache_member(server) {
            return self.tolerate_callers(effects);
        }
        self.callers.retain_mut(|caller| {
            let Verdict::Unproven {
                since,
                has_leader_info,
            } = &mut caller.verdict
            else {
                return true;
            };
            let (link, first) = (caller.link, caller.first_packet.as_ref());
            if !*has_leader_info
                && let Some(message) = first.and_then(|it| leader.answer_unproven(it, server))
            {
                *has_leader_info = true;
                effects.push(Effect::Send { link, message });
            }
            let hold_ms = match first {
                Some(_) => server.config.tick_ms / 2,
                None => server.ticks_ms(server.config.init_limit),
            };
            let is_due = server.now.millis_since(*since) >= hold_ms;
            if is_due {
                close(link, CloseReason::Unproven(caller.applicant()), effects);
            }
            !is_due
        });
        leader.drop_unlisted(server, effects)
    }

    /// Lets the unproven callers follow.
    fn tolerate_callers(&mut self, effects: &mut Vec<Effect>) -> NextRole {
        let is_unproven = |it: &mut Caller| matches!(it.verdict, Verdict::Unproven { .. });
        let mut next = NextRole::Stay;
        for caller in Vec::from_iter(self.callers.extract_if(.., is_unproven)) {
            let has_begun = matches!(caller.verdict, Verdict::Unproven { has_leader_info, .. } if has_leader_info);
            if has_begun || next != NextRole::Stay {
                close(caller.link, CloseReason::Reconfigured, effects);
            } else {
                next = self.admit(caller, Proof::None, effects);
            }
        }
        next
    }

    /// Closes the links of all callers.
    pub(super) fn close_callers(&mut self, why: CloseReason, effects: &mut Vec<Effect>) {
        for caller in core::mem::take(&mut self.callers) {
            close(caller.link, why, effects);
        }
    }

    pub(super) fn reject_callers(&mut self, effects: &mut Vec<Effect>) {
        for Caller { link, peer, .. } in core::mem::take(&mut self.callers) {
            self.reject_learner(link, peer, effects);
        }
    }

    /// Refuses a learner because this server doesn't lead, and tells it which leader this server
    /// follows so that it doesn't retry here.
    fn reject_learner(&self, link: LinkId, peer: ServerId, effects: &mut Vec<Effect>) {
        close(link, CloseReason::NotLeading, effects);
        self.election
            .send(peer, self.state(), &self.server, effects);
    }
}

fn close(link: LinkId, why: CloseReason, effects: &mut Vec<Effect>) {
    effects.push(Effect::Link(LinkEffect::Close { link, why }));
}
