//! The normal operation of a learner (a follower or an observer) once it has caught up with its
//! leader: Zab's broadcast phase. The learner logs and acknowledges the leader's proposals. Once
//! they are committed, it *delivers* them: it passes them on to be applied to the tree.

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::Learner;
use crate::effect::{CloseReason, Effect};
use crate::injected_bugs::Bug;
use crate::message::Message;
use crate::server::{NextRole, Server};

impl Learner {
    /// Handles a packet from the leader after UPTODATE.
    pub(super) fn on_broadcast_packet(
        &mut self,
        message: Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        match message {
            Message::Proposal(batch) => self.on_proposal(batch, server, effects),
            Message::Commit { zxid } => self.on_commit(zxid, self.leader, server, effects),
            Message::CommitAndActivate {
                zxid,
                leader,
                reason,
            } => {
                self.transfer_reason = reason;
                self.on_commit(zxid, leader, server, effects)
            }
            Message::Inform(proposal) => {
                let zxid = proposal.zxid;
                self.on_proposal(proposal.into(), server, effects)
                    .then(|| self.on_commit(zxid, self.leader, server, effects))
            }
            Message::InformAndActivate { proposal, leader } => {
                let zxid = proposal.zxid;
                self.on_proposal(proposal.into(), server, effects)
                    .then(|| self.on_commit(zxid, leader, server, effects))
            }
            Message::Durable { zxid } if zxid > server.log.last() => {
                self.leave(CloseReason::Gap, effects)
            }
            Message::Durable { zxid } => {
                self.leader_durable = zxid;
                self.commit_durable(server, effects)
            }
            Message::Ping { .. }
            | Message::LeaderInfo { .. }
            | Message::NewLeader { .. }
            | Message::FollowerInfo { .. }
            | Message::Lineage { .. }
            | Message::Fetch { .. }
            | Message::AckEpoch { .. }
            | Message::Diff { .. }
            | Message::Trunc { .. }
            | Message::Snap { .. }
            | Message::Ack { .. }
            | Message::UpToDate
            | Message::Pong { .. } => self.leave(CloseReason::UnexpectedPacket, effects),
        }
    }

    /// Commits the records that this server and its leader both have on disk.
    pub(super) fn commit_durable(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let zxid = if server.injected_bugs.has(Bug::CommitBeforeOwnSync) {
            self.leader_durable
        } else {
            self.leader_durable.min(self.acked)
        };
        if zxid <= server.log.committed {
            return NextRole::Stay;
        }
        self.on_commit(zxid, self.leader, server, effects)
    }

    /// Delivers everything up to `zxid`. `leader` is the leader after that commit.
    fn on_commit(
        &mut self,
        zxid: Zxid,
        leader: ServerId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if zxid > server.log.last() {
            return self.leave(CloseReason::Gap, effects);
        }
        server.log.commit(zxid);
        let delivered_ensemble = server.log.deliver(effects);
        server.log.trim(&server.config, None);
        match delivered_ensemble {
            Some(ensemble) => {
                server.membership.activate(&ensemble, effects);
                self.after_activation(leader, server, effects)
            }
            // The leader is handing over.
            None if leader != self.leader => self.rejoin(leader, effects),
            None => NextRole::Stay,
        }
    }

    /// Reconnects if a new ensemble changes the leader or this server's role. An observer that has
    /// been removed reconnects as a follower. It may be about to be added as a voter, and the
    /// leader only proposes an ensemble whose voters it sees following.
    pub(super) fn after_activation(
        &mut self,
        leader: ServerId,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let role_changed = self.must_observe(server) != self.observer;
        if leader == self.leader && !role_changed {
            return NextRole::Stay;
        }
        self.rejoin(leader, effects)
    }

    /// Closes the link in order to join `leader`: a successor, or the same leader in another role.
    pub(super) fn rejoin(&mut self, leader: ServerId, effects: &mut Vec<Effect>) -> NextRole {
        let why = if leader == self.leader {
            CloseReason::Reconfigured
        } else {
            CloseReason::SteppingDown(self.transfer_reason)
        };
        self.close(why, effects);
        NextRole::Join(leader)
    }

    /// Whether this server must connect as an observer. That includes a non-voter that has accepted
    /// a later epoch than the leader's, and so must not acknowledge proposals. If it becomes a
    /// voter, it reconnects as a follower, which makes the leader start a new epoch.
    fn must_observe(&self, server: &Server) -> bool {
        let accepted_later_epoch = server.log.accepted_epoch > self.epoch;
        let is_voter = server.membership.active.is_voter(server.me());
        server.membership.joins_as_observer() || (accepted_later_epoch && !is_voter)
    }

    /// Acknowledges records that have become durable.
    pub(super) fn acknowledge(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        let durable = server.log.durable;
        if !self.observer && durable > self.acked {
            self.acked = durable;
            self.send_ack(durable, effects);
        }
    }
}
