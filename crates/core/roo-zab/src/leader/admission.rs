//! When a leader may synchronise a recovering voter, which is one that may have lost data. Once
//! synchronised, the voter counts towards quorums again.
//!
//! The voter may have accepted a later epoch from a rival candidate, and forgotten that promise. If
//! it then acknowledged this leader's writes, the rival could still use the promise to begin an
//! epoch without them. So the leader first needs a round of pings to show that no such rival
//! exists. See "Forgotten promises" in docs/internals/protocol.md.

use alloc::vec::Vec;

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::effect::Effect;
use crate::message::{LinkId, RecoveryStatus};
use crate::server::Server;

impl Leader {
    /// Synchronises a learner that has accepted the epoch. A recovering voter must first wait for
    /// the next round of pings.
    pub(super) fn admit(&mut self, link: LinkId, server: &mut Server, effects: &mut Vec<Effect>) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        let is_voter = server
            .membership
            .other_weighted_voters()
            .any(|id| id == learner.peer);
        if learner.recovery_status == RecoveryStatus::Intact || !is_voter {
            return self.begin_sync(link, server, effects);
        }
        let round = self.ping_round + 1;
        learner.step = LearnerStep::AwaitAdmission { round };
        self.ping_for_admission(server, effects);
    }

    /// Begins a round of pings if a learner waits for one and the epoch is established.
    pub(super) fn ping_for_admission(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        if self.stage == LeaderStage::Broadcasting && self.learners.values().any(is_waiting) {
            self.ping_now(server, effects);
            self.admit_waiting(server, effects);
        }
    }

    /// Synchronises the waiting learners whose round of pings enough voters have answered.
    pub(super) fn admit_waiting(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        if self.stage != LeaderStage::Broadcasting {
            return;
        }
        let learners = self.learners.iter();
        let admitted = learners.filter(|(_, learner)| self.may_admit(learner, server));
        for link in admitted.map(|(link, _)| *link).collect::<Vec<_>>() {
            self.begin_sync(link, server, effects);
        }
    }

    /// Whether a waiting learner can be synchronised. Answers from a quorum suffice if its
    /// forgotten promises have expired. Otherwise every voter must be ruled out as a rival.
    fn may_admit(&self, learner: &LearnerLink, server: &Server) -> bool {
        let LearnerStep::AwaitAdmission { round } = learner.step else {
            return false;
        };
        let has_answered =
            |other: &LearnerLink| other.is_synced() && other.last_pong_round >= round;
        // Two recovering voters must not wait for each other. Neither can be a successful rival: a
        // recovering candidate needs the promises of all voters, including this leader.
        let is_no_rival = |other: &LearnerLink| has_answered(other) || is_waiting(other);
        self.is_confirmed(round, server)
            && (learner.recovery_status != RecoveryStatus::MayHavePromised
                // A rival would need the promise of a leader that is a quorum by itself.
                || server.membership.is_sole_voter()
                || self.has_all_voters(server, is_no_rival))
    }
}

const fn is_waiting(learner: &LearnerLink) -> bool {
    matches!(learner.step, LearnerStep::AwaitAdmission { .. })
}
