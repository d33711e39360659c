//! Synchronisation: the learner adopts the leader's history. It appends proposals as they arrive,
//! and acknowledges NEWLEADER only after first the history and then the current epoch are durable
//! (ZOOKEEPER-4643, -4646, -4785). It delivers nothing before UPTODATE.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Zxid};

use super::{Learner, LearnerStage};
use crate::effect::{CloseReason, Effect, Role};
use crate::event::EpochKind;
use crate::history::follows;
use crate::message::{LinkId, Message, PeerKind, Proposal};
use crate::rebreak::Bug;
use crate::server::{NextRole, Server};

impl Learner {
    /// Handles DIFF, TRUNC or SNAP.
    pub(super) fn on_first_packet(
        &mut self,
        message: &Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if let Message::Fetch { after } = *message {
            return self.on_fetch(after, server, effects);
        }
        if [Bug::Zk4643, Bug::Zk4785]
            .iter()
            .any(|bug| server.rebreak.has(*bug))
        {
            server.log.persist(EpochKind::Current, self.epoch, effects);
        }
        let refused_below = server
            .rebreak
            .has(Bug::RefusedSnapshot)
            .then_some(self.sync_point);
        let is_snapshot = matches!(*message, Message::Snap { zxid } if Some(zxid) >= refused_below);
        if self.needs_snapshot(server) && !is_snapshot {
            return self.leave(CloseReason::NeedsSnapshot, effects);
        }
        match *message {
            Message::Diff { upto } if self.is_of_history(upto) => {
                self.sync_point = upto;
                self.step = LearnerStage::Syncing;
            }
            Message::Trunc { to } => {
                if to > server.log.last() || to < Zxid::ZERO {
                    return self.leave(CloseReason::Gap, effects);
                }
                self.truncate(to, server, effects);
            }
            Message::Snap { zxid } if self.is_of_history(zxid) => {
                self.sync_point = zxid;
                self.step = LearnerStage::AwaitSnapshot;
                server.log.install(self.link, zxid, effects);
                if server.rebreak.has(Bug::Zk3642) {
                    server.log.restart_at(zxid);
                }
            }
            Message::Diff { .. }
            | Message::Snap { .. }
            | Message::FollowerInfo { .. }
            | Message::LeaderInfo { .. }
            | Message::AckEpoch { .. }
            | Message::Fetch { .. }
            | Message::Proposal(_)
            | Message::Ack { .. }
            | Message::Commit { .. }
            | Message::CommitAndActivate { .. }
            | Message::Inform(_)
            | Message::InformAndActivate { .. }
            | Message::NewLeader { .. }
            | Message::UpToDate
            | Message::Ping { .. }
            | Message::Pong { .. } => return self.leave(CloseReason::UnexpectedPacket, effects),
        }
        NextRole::Stay
    }

    // Compat: C-232
    /// Handles TRUNC. Reconnects to ask for a snapshot if the history can't end with `to`.
    fn truncate(&mut self, to: Zxid, server: &mut Server, effects: &mut Vec<Effect>) {
        let point = server.log.truncation_point(to);
        self.sync_point = point.unwrap_or(to);
        // A learner that returns to its leader has only that leader's proposals, and is about to get
        // them again. Truncating them would take several syncs, for nothing.
        let has_returned =
            server.followed_epoch == Some(self.epoch) && server.log.recovering.is_none();
        match point {
            Some(point) if point == server.log.last() || has_returned => {
                self.step = LearnerStage::Syncing
            }
            Some(point) => {
                self.step = LearnerStage::AwaitTruncated;
                server.log.truncate(point, effects);
            }
            None => {
                // The first zxid of an epoch doesn't show where the history before it ends.
                let mark = server.log.commit_mark;
                let why = if to < mark && mark.counter() > 0 {
                    CloseReason::LostCommits
                } else {
                    CloseReason::NeedsSnapshot
                };
                self.cannot_truncate = true;
                self.deadline = server.in_ticks(server.config.init_limit);
                self.redial(why, server, effects);
            }
        }
    }

    /// Continues after the log has been truncated.
    pub(crate) fn on_truncated(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.step != LearnerStage::AwaitTruncated {
            return NextRole::Stay;
        }
        self.resume(server, effects)
    }

    /// Continues after the snapshot has been installed.
    pub(crate) fn on_installed(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.step != LearnerStage::AwaitSnapshot || link != self.link {
            return NextRole::Stay;
        }
        self.is_unrelated = false;
        self.resume(server, effects)
    }

    pub(crate) fn on_install_failed(
        &mut self,
        link: LinkId,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if self.step != LearnerStage::AwaitSnapshot || link != self.link {
            return NextRole::Stay;
        }
        self.leave(CloseReason::RoleChanged, effects)
    }

    /// Processes the packets that arrived in the meantime.
    fn resume(&mut self, server: &mut Server, effects: &mut Vec<Effect>) -> NextRole {
        self.step = LearnerStage::Syncing;
        self.report_sync_progress(server, effects);
        for message in core::mem::take(&mut self.held) {
            let next = self.on_sync_packet(message, server, effects);
            if next != NextRole::Stay {
                return next;
            }
        }
        NextRole::Stay
    }

    /// Handles a packet after DIFF, TRUNC or SNAP, up to and including UPTODATE.
    pub(super) fn on_sync_packet(
        &mut self,
        message: Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        match message {
            Message::Proposal(proposal) => self.on_proposal(proposal, server, effects),
            Message::Inform(proposal) => {
                let zxid = proposal.zxid;
                self.on_proposal(proposal, server, effects)
                    .then(|| self.note(zxid, server, effects))
            }
            Message::Commit { zxid } => self.note(zxid, server, effects),
            Message::CommitAndActivate { zxid, leader } => {
                self.note_activation(zxid, leader, server, effects)
            }
            Message::InformAndActivate { proposal, leader } => {
                let zxid = proposal.zxid;
                self.on_proposal(proposal, server, effects)
                    .then(|| self.note_activation(zxid, leader, server, effects))
            }
            Message::NewLeader { epoch, ensemble } if self.step == LearnerStage::Syncing => {
                self.ensemble = Some(ensemble);
                self.on_new_leader(epoch, server, effects)
            }
            Message::UpToDate if self.step == LearnerStage::AwaitUpToDate => {
                self.on_up_to_date(server, effects)
            }
            Message::Ping { .. } => {
                // The leader may be waiting for a slower learner. Round 0 confirms nothing.
                if self.leader_kind == PeerKind::RooKeeper
                    && self.step == LearnerStage::AwaitUpToDate
                {
                    self.pong(0, server, effects);
                }
                NextRole::Stay
            }
            Message::NewLeader { .. }
            | Message::UpToDate
            | Message::FollowerInfo { .. }
            | Message::LeaderInfo { .. }
            | Message::AckEpoch { .. }
            | Message::Fetch { .. }
            | Message::Diff { .. }
            | Message::Trunc { .. }
            | Message::Snap { .. }
            | Message::Ack { .. }
            | Message::Pong { .. } => self.leave(CloseReason::UnexpectedPacket, effects),
        }
    }

    /// Whether a zxid is possible in the history of this epoch's leader. Accepting a later one
    /// would leave epoch files on disk that contradict the history.
    pub(super) const fn is_of_history(&self, zxid: Zxid) -> bool {
        zxid.0 >= 0 && zxid.epoch() <= self.epoch
    }

    /// The last zxid received, logged or not.
    fn last(&self, server: &Server) -> Zxid {
        let unlogged = self.unlogged.last().map(|proposal| proposal.zxid);
        unlogged.unwrap_or_else(|| server.log.last())
    }

    /// Appends a proposal unless there is a gap before it.
    pub(super) fn on_proposal(
        &mut self,
        proposal: Proposal,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let last = self.last(server);
        if proposal.zxid <= last {
            // A duplicate.
            return NextRole::Stay;
        }
        let ensemble = proposal.ensemble.as_ref();
        let is_sound = |ensemble: &Arc<Ensemble>| self.is_of_history(Zxid(ensemble.version));
        if !self.is_of_history(proposal.zxid) || !ensemble.is_none_or(is_sound) {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        }
        let is_blind = server.rebreak.has(Bug::Zk4925);
        if !follows(last, proposal.zxid) && !is_blind {
            return self.leave(CloseReason::Gap, effects);
        }
        if server.rebreak.has(Bug::Zk3911) && self.step != LearnerStage::Following {
            self.unlogged.push(proposal);
            return NextRole::Stay;
        }
        if is_blind && self.step != LearnerStage::Following {
            self.unseen.push(proposal.zxid);
        }
        server.append(proposal, effects);
        NextRole::Stay
    }

    /// Notes that everything up to `zxid` is committed. It's delivered at UPTODATE.
    fn note(&mut self, zxid: Zxid, server: &Server, effects: &mut Vec<Effect>) -> NextRole {
        if zxid > self.last(server) {
            return self.leave(CloseReason::Gap, effects);
        }
        if server.rebreak.has(Bug::Zk4394) && self.step != LearnerStage::Syncing {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        }
        self.noted = self.noted.max(zxid);
        NextRole::Stay
    }

    /// Notes that a reconfiguration is committed. If it changes the leader, synchronises with the
    /// new one instead.
    fn note_activation(
        &mut self,
        zxid: Zxid,
        leader: ServerId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let next = self.note(zxid, server, effects);
        if next != NextRole::Stay || leader == self.leader {
            return next;
        }
        if let Some(ensemble) = server.log.ensemble_at(zxid) {
            server.membership.activate(&ensemble, effects);
        }
        self.close(CloseReason::Reconfigured, effects);
        NextRole::Join(leader)
    }

    /// Handles NEWLEADER: the learner now has the leader's whole history, and adopts it together
    /// with the epoch.
    fn on_new_leader(
        &mut self,
        epoch: u32,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if epoch != self.epoch {
            return self.leave(CloseReason::StaleEpoch, effects);
        }
        let ensemble = self.ensemble.as_ref();
        if ensemble.is_some_and(|ensemble| !self.is_of_history(Zxid(ensemble.version))) {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        }
        let last = self.last(server);
        if self.sync_point > last {
            if self.sync_point.counter() != 0 {
                return self.leave(CloseReason::Gap, effects);
            }
            // No record has the first zxid of an epoch: the leader's history ends with a record of
            // an earlier epoch.
            self.sync_point = last;
        }
        if let Some(ensemble) = &self.ensemble {
            server
                .membership
                .forget_unadopted(self.epoch, ensemble, effects);
            server.membership.propose(ensemble, effects);
        }
        self.noted = self.noted.max(self.sync_point);
        self.acked = self.noted;
        let is_hasty = [Bug::Zk4646, Bug::Zk4785, Bug::Zk3911]
            .iter()
            .any(|bug| server.rebreak.has(*bug));
        if is_hasty {
            server.log.persist(EpochKind::Current, self.epoch, effects);
            self.acknowledge_epoch(server, effects);
            return NextRole::Stay;
        }
        self.step = LearnerStage::AwaitHistory { end: last };
        if server.log.durable >= last {
            self.adopt_epoch(server, effects);
        }
        NextRole::Stay
    }

    /// Writes the current epoch, which also ends a recovery, now that the history is durable.
    pub(super) fn adopt_epoch(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        if server.log.current_epoch == self.epoch && server.log.recovering.is_none() {
            self.acknowledge_epoch(server, effects);
        } else {
            self.step = LearnerStage::AwaitCurrentEpoch;
            server.log.persist(EpochKind::Current, self.epoch, effects);
        }
    }

    /// Acknowledges NEWLEADER, now that the history and the current epoch are durable.
    pub(super) fn acknowledge_epoch(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        self.step = LearnerStage::AwaitUpToDate;
        self.heard = server.now;
        self.send_ack(Zxid::new(self.epoch, 0), effects);
    }

    pub(super) fn send_ack(&self, zxid: Zxid, effects: &mut Vec<Effect>) {
        effects.push(Effect::Send {
            link: self.link,
            message: Message::Ack { zxid },
        });
    }

    /// Handles UPTODATE: delivers what is committed, and only then starts serving (ZOOKEEPER-3023).
    fn on_up_to_date(&mut self, server: &mut Server, effects: &mut Vec<Effect>) -> NextRole {
        self.step = LearnerStage::Following;
        server.vote.peer_epoch = self.epoch;
        server.followed_epoch = Some(self.epoch);
        for proposal in core::mem::take(&mut self.unlogged) {
            server.append(proposal, effects);
        }
        if !server.rebreak.has(Bug::Zk3023) {
            server.log.commit(self.noted);
        }
        let in_history = server.log.deliver(effects);
        server.log.window.punch(&core::mem::take(&mut self.unseen));
        let announced = self.ensemble.take().filter(|ensemble| {
            // A Java leader also announces ensembles that it has proposed but not committed.
            let at = Zxid(ensemble.version);
            at <= self.noted || at.counter() == 0
        });
        for ensemble in in_history.iter().chain(&announced) {
            server.membership.activate(ensemble, effects);
        }
        self.announce(server, effects);
        self.send_ack(Zxid::new(self.epoch, 0), effects);
        self.acknowledge(server, effects);
        server.log.trim(&server.config, None);
        self.after_activation(self.leader, server, effects)
    }

    pub(super) fn announce(&self, server: &mut Server, effects: &mut Vec<Effect>) {
        let role = Role::Learning {
            leader: self.leader,
            link: self.link,
            epoch: self.epoch,
            observer: self.observer,
        };
        server.announce(role, effects);
    }

    /// With `Bug::Zk4685`, acknowledges later proposals before NEWLEADER.
    pub(super) fn acknowledge_too_early(&mut self, server: &Server, effects: &mut Vec<Effect>) {
        if server.rebreak.has(Bug::Zk4685) && matches!(self.step, LearnerStage::AwaitCurrentEpoch) {
            self.acknowledge(server, effects);
        }
    }
}
