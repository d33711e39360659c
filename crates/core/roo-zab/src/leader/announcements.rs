//! Commits at followers. If the leader and one follower are a quorum, a record is committed once both
//! have it on disk. The leader therefore *announces* its durable zxid in DURABLE, and the follower
//! commits without waiting for COMMIT. That saves its clients two trips.
//!
//! The leader doesn't know how far such a follower has got, so the invariant is: **what the leader has
//! announced to a follower counts as committed for that follower**, also on its later links, in either
//! protocol, and whatever change of the ensemble is proposed afterwards. The follower is synchronised
//! up to there, and its acknowledgement alone commits that much.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::{Leader, LeaderStage, LearnerLink};
use crate::effect::Effect;
use crate::injected_bugs::Bug;
use crate::message::{Message, PeerKind};
use crate::server::Server;

/// The last zxid that this leader has announced to each follower, on any link.
///
/// Invariant: the uncommitted records up to each are durable on the leader, and change no ensemble.
#[derive(Clone, Debug, Default)]
pub(crate) struct Announcements(BTreeMap<ServerId, Zxid>);

impl Announcements {
    /// How far a learner may have committed by itself. An observer's acknowledgement can't commit
    /// anything, even if that server has been a follower before.
    pub(super) fn to(&self, learner: &LearnerLink) -> Zxid {
        let announced = self.0.get(&learner.peer).filter(|_| !learner.observer);
        announced.copied().unwrap_or_default()
    }

    /// How far any follower may have committed by itself.
    pub(crate) fn highest(&self) -> Zxid {
        self.0.values().copied().max().unwrap_or_default()
    }
}

impl Leader {
    /// Sends DURABLE to the followers whose acknowledgement alone would commit more.
    pub(super) fn announce_durable(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        if !self.may_announce(server) {
            return;
        }
        let (log, membership) = (&server.log, &server.membership);
        for (&link, learner) in &mut self.learners {
            let zxid = log.durable.min(learner.progress.sent);
            if zxid > log.committed.max(learner.progress.announced)
                && zxid.counter() > 0
                && learner.is_synced_follower()
                && learner.kind() == PeerKind::RooKeeper
                && (membership.has_quorum(|id| id == server.me() || id == learner.peer)
                    || server.injected_bugs.has(Bug::DurableWithoutQuorum))
            {
                learner.progress.announced = zxid;
                let highest = self.announced.0.entry(learner.peer).or_default();
                *highest = zxid.max(*highest);
                let message = Message::Durable { zxid };
                effects.push(Effect::Send { link, message });
            }
        }
    }

    // Compat: C-370 in differences.md: Apache's leader always commits first.
    fn may_announce(&self, server: &Server) -> bool {
        let membership = &server.membership;
        let has_one_ensemble = membership.proposed.is_none() && self.previous_ensemble.is_none();
        // Observers would learn of a write two trips after its client. Applications that read there
        // without `sync` would nearly always miss it, but hardly ever do with Apache ZooKeeper.
        let has_observers = membership.active.voters().count() < membership.active.members.len()
            || self.learners.values().any(|it| it.observer);
        self.stage == LeaderStage::Broadcasting && has_one_ensemble && !has_observers
    }

    /// The last announced record that its follower has acknowledged, and so commits by itself.
    pub(super) fn committed_at_followers(&self) -> Zxid {
        let followers = self.learners.values();
        let committed = followers.map(|it| it.acked.min(self.announced.to(it)));
        committed.max().unwrap_or_default()
    }
}
