//! Which servers a leader regards as *listed*, and so lets follow it without credentials. The server's
//! own files list some ([`crate::membership::Membership::listed_lines`]); a leader knows further lists.

use alloc::vec::Vec;

use roo_proto::ensemble::Member;
use roo_proto::ids::ServerId;

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::effect::{Applicant, CloseReason, Effect};
use crate::message::{Message, PeerKind};
use crate::server::{NextRole, Server};

/// Why a learner gets the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// It has a secret, a certificate or a login, or needs none.
    Credentials,
    /// A listed address has vouched for it.
    Address,
    /// It only follows while [`Leader::has_apache_member`].
    None,
}

impl Leader {
    /// The lines for server `id` that only a leader knows: in the zoo.cfg of the members, in a waiting
    /// `roo member`, and in an ensemble whose acknowledgements it still needs.
    pub(crate) fn listed_lines(
        &self,
        id: ServerId,
        server: &Server,
    ) -> impl Iterator<Item = Member> {
        let lists = self.proven_members(server);
        let lists = lists.filter_map(|it| it.configured.as_deref());
        let configured = lists.filter_map(move |it| server.membership.corrected_line(id, it));
        let previous = self.previous_ensemble.as_ref();
        let previous = previous.and_then(|(it, _)| it.members.get(&id));
        let expected = self.expected.get(&id).filter(|it| it.1 > server.now);
        configured.chain(
            previous
                .into_iter()
                .chain(expected.map(|it| &it.0))
                .cloned(),
        )
    }

    /// Handles [`crate::Event::MemberExpected`].
    pub(crate) fn expect_member(&mut self, id: ServerId, line: Member, server: &Server) {
        self.expected.retain(|_, (_, until)| *until > server.now);
        let until = server.in_ticks(server.config.init_limit);
        self.expected.insert(id, (line, until));
    }

    fn proven_members(&self, server: &Server) -> impl Iterator<Item = &LearnerLink> {
        let members = &server.membership.persisted().members;
        self.learners.values().filter(|it| {
            let has_sent_info = !matches!(it.step, LearnerStep::AwaitInfo);
            has_sent_info && it.proof != Proof::None && members.contains_key(&it.peer)
        })
    }

    /// Whether a member that runs Apache ZooKeeper is connected. It would give anybody the data as soon
    /// as it leads, so keeping callers waiting would only break `roo observe` during a migration.
    pub(crate) fn has_apache_member(&self, server: &Server) -> bool {
        let mut members = self.proven_members(server);
        members.any(|it| it.kind() == PeerKind::Apache)
    }

    /// The answer to an unproven caller's first packet, once the epoch is established.
    pub(crate) fn answer_unproven(&self, first: &Message, server: &Server) -> Option<Message> {
        let is_behind = matches!(first, Message::FollowerInfo { config_version, .. }
            if *config_version <= server.membership.active.version);
        (is_behind && self.stage == LeaderStage::Broadcasting).then(|| self.leader_info(server))
    }

    /// Drops the learners without credentials that nobody lists any more.
    pub(crate) fn drop_unlisted(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let is_listed = |id| {
            server.membership.persisted().members.contains_key(&id)
                || server.membership.listed_lines(id).next().is_some()
                || self.listed_lines(id, server).next().is_some()
        };
        let unlisted = self.learners.iter().filter(|(_, it)| match it.proof {
            Proof::Credentials => false,
            Proof::Address => !is_listed(it.peer),
            Proof::None => true,
        });
        let applicant =
            |it: &LearnerLink| Applicant::new(it.peer, it.observer, it.configured.as_deref());
        let mut next = NextRole::Stay;
        for (link, applicant) in Vec::from_iter(unlisted.map(|(link, it)| (*link, applicant(it)))) {
            let after = self.drop_learner(link, CloseReason::Unproven(applicant), server, effects);
            next = next.then(|| after);
        }
        next
    }
}
