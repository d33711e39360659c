//! Broadcast: the learner logs and acknowledges the leader's proposals, and delivers them once they
//! are committed.

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::Learner;
use crate::effect::{CloseReason, Effect};
use crate::message::Message;
use crate::server::{NextRole, Server};

impl Learner {
    pub(super) fn on_live_packet(
        &mut self,
        message: Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        match message {
            Message::Proposal(proposal) => self.on_proposal(proposal, server, effects),
            Message::Commit { zxid } => self.on_commit(zxid, self.leader, server, effects),
            Message::CommitAndActivate { zxid, leader } => {
                self.on_commit(zxid, leader, server, effects)
            }
            Message::Inform(proposal) => {
                let zxid = proposal.zxid;
                self.on_proposal(proposal, server, effects)
                    .then(|| self.on_commit(zxid, self.leader, server, effects))
            }
            Message::InformAndActivate { proposal, leader } => {
                let zxid = proposal.zxid;
                self.on_proposal(proposal, server, effects)
                    .then(|| self.on_commit(zxid, leader, server, effects))
            }
            Message::Ping {
                round,
                witnessed,
                timeout_ms,
                ..
            } => {
                self.timeout_ms = timeout_ms;
                if !witnessed.is_empty() {
                    let stays = |id| id != server.me() && witnessed.contains_key(&id);
                    self.is_dispensable = server.membership.has_quorum(stays);
                }
                server.record_progress(&witnessed, effects);
                self.pong(round, server, effects);
                NextRole::Stay
            }
            Message::LeaderInfo { .. }
            | Message::NewLeader { .. }
            | Message::FollowerInfo { .. }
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
        let newest = server.log.deliver(effects);
        server.log.trim(&server.config, None);
        match newest {
            Some(ensemble) => {
                server.membership.activate(&ensemble, effects);
                self.after_activation(leader, server, effects)
            }
            // An operator has transferred the leadership.
            None if leader != self.leader => {
                self.close(CloseReason::Reconfigured, effects);
                NextRole::Join(leader)
            }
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
        let has_turned = self.must_observe(server) != self.observer;
        if leader == self.leader && !has_turned {
            return NextRole::Stay;
        }
        self.close(CloseReason::Reconfigured, effects);
        NextRole::Join(leader)
    }

    /// Whether this server may only observe its leader. One that has accepted a later epoch does so
    /// until it gets a vote. Then the leader must start a new epoch.
    fn must_observe(&self, server: &Server) -> bool {
        let has_promised = server.log.accepted_epoch > self.epoch;
        let is_voter = server.membership.current.is_voter(server.me());
        server.membership.learns_only() || (has_promised && !is_voter)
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
