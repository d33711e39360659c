//! The learner follows its leader into the next epoch, without an election and on the same link; see
//! `leader/next_epoch.rs`.

use alloc::vec::Vec;

use super::Learner;
use crate::effect::{CloseReason, Effect};
use crate::event::EpochKind;
use crate::message::Message;
use crate::server::{MAX_EPOCH, NextRole, Server};

impl Learner {
    /// Handles LEADERINFO on a live link: the leader is about to begin another epoch.
    pub(super) fn on_invitation(
        &mut self,
        epoch: u32,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if epoch <= self.epoch.max(self.next_epoch) || epoch > MAX_EPOCH {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        }
        self.next_epoch = epoch;
        if epoch > server.log.accepted_epoch {
            server.log.persist(EpochKind::Accepted, epoch, effects);
        } else {
            // Only an observer gets here, after it has accepted the epoch of another leader.
            self.accept_invitation(None, server, effects);
        }
        NextRole::Stay
    }

    /// Sends ACKEPOCH. This server still acknowledges proposals of the current epoch, because both
    /// epochs have the same leader.
    pub(super) fn accept_invitation(
        &self,
        current_epoch: Option<u32>,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        effects.push(Effect::Send {
            link: self.link,
            message: Message::AckEpoch {
                current_epoch,
                last_zxid: server.log.durable,
            },
        });
    }

    /// Handles NEWLEADER on a live link: the epoch begins. This server already has its whole initial
    /// history. The next records are written after `currentEpoch`.
    pub(super) fn on_later_epoch(
        &mut self,
        epoch: u32,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let is_invited = epoch == self.next_epoch && epoch > self.epoch;
        if !is_invited || server.log.delivered < server.log.last() {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        }
        self.epoch = epoch;
        server.vote.peer_epoch = epoch;
        server.log.persist(EpochKind::Current, epoch, effects);
        self.announce(server, effects);
        // A server that only observed because it had accepted this epoch can follow now.
        self.after_activation(self.leader, server, effects)
    }
}
