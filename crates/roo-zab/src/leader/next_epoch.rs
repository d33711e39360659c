//! The next epoch without an election. An epoch has 2^32 zxids; before they run out, the leader
//! begins another one with the same learners, on the same links.
//!
//! ```text
//! L                              F
//! | acceptedEpoch durable        |
//! | LEADERINFO(next)         --> | acceptedEpoch durable
//! |                          <-- | ACKEPOCH
//! | a quorum, and everything is committed:
//! | currentEpoch, NEWLEADER(next), its first proposal
//! |                          --> | currentEpoch, then the proposal, in this order on the disk
//! ```
//!
//! As in discovery, a quorum accepts the epoch for this leader alone, so nobody else can begin it.
//! Until then, the learners continue to acknowledge proposals of the current epoch: its leader is
//! the same, and knows them all. The initial history is committed, and each learner has received all
//! of it before NEWLEADER. A learner that acknowledges the first proposal has adopted the
//! epoch, so NEWLEADER needs no acknowledgement of its own.
//!
//! If a learner can't do this, as Apache ZooKeeper and older versions, the leader gives up its role
//! when the epoch has no zxids left.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Leader, LeaderStage, LearnerStep};
use crate::effect::{CloseReason, Effect};
use crate::event::EpochKind;
use crate::message::{LinkId, Message};
use crate::rebreak::Bug;
use crate::server::{NextRole, Server};

/// The leader prepares the next epoch when this many zxids are left, and no learner is being
/// synchronised.
const EARLY: u32 = 1 << 28;
/// From here on, learners that are being synchronised or haven't answered have to start again.
const LATE: u32 = 1 << 24;

/// The epoch that a leader is preparing.
#[derive(Clone, Copy, Debug)]
pub(super) struct NextEpoch {
    epoch: u32,
    /// Whether this server has durably accepted it.
    is_accepted: bool,
}

/// The state of a learner's invitation to the next epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Invitation {
    None,
    /// The learner hasn't answered yet.
    Sent,
    /// The learner has answered. `counts` is false if it had accepted this epoch earlier.
    Answered {
        counts: bool,
    },
}

impl Leader {
    /// See [`crate::Zab::is_resting`].
    pub(crate) fn is_resting(&self) -> bool {
        self.is_draining && self.stage == LeaderStage::Broadcasting
    }

    // Compat: C-223
    /// Prepares the next epoch if few zxids are left, and begins it as soon as that is possible.
    pub(super) fn renew_epoch(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.is_draining = false;
        let Some(next) = self.next_epoch else {
            if self.must_renew(server)
                && let Some(epoch) = self.unused_epoch(server)
            {
                self.next_epoch = Some(NextEpoch {
                    epoch,
                    is_accepted: false,
                });
                server.log.persist(EpochKind::Accepted, epoch, effects);
            }
            return NextRole::Stay;
        };
        // Without zxids, requests have already been dropped, so an election must follow.
        if !next.is_accepted || self.next_zxid(server).is_none() {
            return NextRole::Stay;
        }
        self.invite(next.epoch, effects);
        if self.is_changing(server) || !self.is_accepted(server) {
            return NextRole::Stay;
        }
        if server.log.committed < server.log.last() {
            self.is_draining = true;
            return NextRole::Stay;
        }
        self.begin_epoch(next.epoch, server, effects)
    }

    fn must_renew(&self, server: &Server) -> bool {
        let (last, end) = (server.log.last(), server.config.last_counter);
        let left = zxids_left(server);
        if left == 0 || left > EARLY.min(end / 4) || last.epoch() != self.epoch {
            return false;
        }
        let is_late = is_late(server);
        let mut learners = self.learners.values();
        self.stage == LeaderStage::Broadcasting
            && !self.is_changing(server)
            && learners.all(|learner| match learner.step {
                LearnerStep::AwaitInfo => true,
                LearnerStep::Live => {
                    learner.knows_overflows && learner.invitation == Invitation::None
                }
                LearnerStep::AwaitEpoch
                | LearnerStep::AwaitAckEpoch
                | LearnerStep::Promised { .. }
                | LearnerStep::AwaitAdmission { .. }
                | LearnerStep::ReadingLog(_)
                | LearnerStep::SendingSnapshot
                | LearnerStep::AwaitNewLeaderAck => learner.knows_overflows && is_late,
            })
            && self.may_settle(server, super::LearnerLink::is_live)
    }

    /// Whether a quorum has accepted the next epoch for this leader. Slower learners get time to accept
    /// it, too: a learner that enters an epoch before its `acceptedEpoch` is durable could write a
    /// snapshot with which it can't start again.
    fn is_accepted(&self, server: &Server) -> bool {
        if server.rebreak.has(Bug::HastyEpoch) {
            return true;
        }
        let has_accepted = Invitation::Answered { counts: true };
        let mut learners = self.learners.values();
        (is_late(server) || !learners.any(|learner| learner.invitation == Invitation::Sent))
            && self.may_settle(server, |learner| learner.invitation == has_accepted)
    }

    /// Whether the ensemble is changing, so that different proposals need different quorums.
    const fn is_changing(&self, server: &Server) -> bool {
        server.membership.next.is_some() || self.outgoing.is_some()
    }

    /// This server has durably accepted the next epoch, so it can now invite its learners.
    pub(super) fn on_next_epoch_accepted(
        &mut self,
        epoch: u32,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if let Some(next) = &mut self.next_epoch {
            next.is_accepted |= next.epoch == epoch;
        }
        self.renew_epoch(server, effects)
    }

    fn invite(&mut self, epoch: u32, effects: &mut Vec<Effect>) {
        for (link, learner) in &mut self.learners {
            let is_able = learner.is_live() && learner.knows_overflows;
            if is_able && learner.invitation == Invitation::None {
                learner.invitation = Invitation::Sent;
                effects.push(Effect::Send {
                    link: *link,
                    message: Message::LeaderInfo {
                        epoch,
                        in_force: None,
                    },
                });
            }
        }
    }

    /// Handles a live learner's ACKEPOCH.
    pub(super) fn on_invitation_answered(
        &mut self,
        link: LinkId,
        counts: bool,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get_mut(&link) else {
            return NextRole::Stay;
        };
        if learner.invitation != Invitation::Sent {
            return self.drop_learner(link, CloseReason::UnexpectedPacket, server, effects);
        }
        learner.invitation = if self.next_epoch.is_some() {
            Invitation::Answered { counts }
        } else {
            // Only with `Bug::HastyEpoch`: the epoch has begun without waiting for this learner.
            Invitation::None
        };
        self.renew_epoch(server, effects)
    }

    fn begin_epoch(
        &mut self,
        epoch: u32,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.next_epoch = None;
        self.epoch = epoch;
        server.vote.peer_epoch = epoch;
        server.log.persist(EpochKind::Current, epoch, effects);
        self.announce(server, effects);
        let mut left_behind = Vec::new();
        let is_hasty = server.rebreak.has(Bug::HastyEpoch);
        for (link, learner) in &mut self.learners {
            let has_answered = matches!(learner.invitation, Invitation::Answered { .. });
            if has_answered || (is_hasty && learner.invitation == Invitation::Sent) {
                if has_answered {
                    learner.invitation = Invitation::None;
                }
                effects.push(Effect::Send {
                    link: *link,
                    message: Message::NewLeader {
                        epoch,
                        ensemble: Arc::clone(&server.membership.current),
                    },
                });
            } else if !matches!(learner.step, LearnerStep::AwaitInfo) {
                left_behind.push(*link);
            }
        }
        // They were promised the history of the previous epoch, or haven't accepted this one yet.
        let mut next = NextRole::Stay;
        for link in left_behind {
            next =
                next.then(|| self.drop_learner(link, CloseReason::Reconfigured, server, effects));
        }
        next
    }
}

fn zxids_left(server: &Server) -> u32 {
    let end = server.config.last_counter;
    end.saturating_sub(server.log.last().counter())
}

fn is_late(server: &Server) -> bool {
    zxids_left(server) <= LATE.min(server.config.last_counter / 16)
}
