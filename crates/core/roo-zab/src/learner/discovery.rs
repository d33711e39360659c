//! Discovery: the learner connects to the leader and accepts its epoch.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;

use super::{Learner, LearnerStage};
use crate::effect::{CloseReason, Effect, LinkEffect};
use crate::event::EpochKind;
use crate::message::{LinkId, Message, Notification, PeerKind, PeerState, Report, Standing};
use crate::server::{MAX_EPOCH, NextRole, Server};

impl Learner {
    pub(super) fn dial(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        self.link = server.new_link();
        self.retry_at = None;
        self.heard = server.now;
        effects.push(Effect::Link(LinkEffect::Open {
            link: self.link,
            to: self.leader,
        }));
    }

    /// Replaces the link with a new one to the same leader.
    pub(super) fn redial(
        &mut self,
        why: CloseReason,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        self.close(why, effects);
        self.step = LearnerStage::Dialling;
        self.dialling_since = server.now;
        self.dial(server, effects);
    }

    pub(crate) fn on_opened(&mut self, link: LinkId, server: &Server, effects: &mut Vec<Effect>) {
        if link != self.link || self.step != LearnerStage::Dialling || !self.has_link() {
            return;
        }
        self.heard = server.now;
        self.step = LearnerStage::AwaitLeaderInfo;
        // A leader that has sent TRUNC has admitted this server. A second admission would wait for
        // the epoch to be established, which may need this very server.
        let standing = if self.cannot_truncate {
            Standing::Intact
        } else {
            server.standing()
        };
        effects.push(Effect::Send {
            link,
            message: Message::FollowerInfo {
                accepted_epoch: server.latest_epoch(),
                config_version: server.membership.current.version,
                observer: self.observer,
                standing,
                listed: server.membership.listed.clone(),
                kind: PeerKind::RooKeeper,
                priority: server.config.priority,
            },
        });
    }

    pub(super) fn on_leader_info(
        &mut self,
        message: &Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Message::LeaderInfo {
            epoch,
            in_force,
            kind,
        } = message
        else {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        };
        let epoch = *epoch;
        // A recovering server was only admitted to the epoch in which it received TRUNC.
        if self.cannot_truncate && server.recovering().is_some() && epoch != self.epoch {
            return self.leave(CloseReason::RoleChanged, effects);
        }
        (self.epoch, self.leader_kind) = (epoch, *kind);
        let accepted = server.log.accepted_epoch;
        if epoch < accepted {
            if server.log.current_epoch > epoch {
                return self.leave(CloseReason::StaleEpoch, effects);
            }
            if !self.observer {
                self.observe(server, effects);
                return NextRole::Stay;
            }
        }
        let is_sound = |ensemble: &Ensemble| self.is_of_history(Zxid(ensemble.version));
        if epoch > MAX_EPOCH || !in_force.as_deref().is_none_or(is_sound) {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        }
        // A server with a history keeps its first ensemble until it has the leader's history: its
        // own may turn out to belong elsewhere, and its files must then be as they were.
        let is_needed = |ensemble: &&Arc<Ensemble>| ensemble.version > 0 || !server.has_history();
        if let Some(in_force) = in_force.as_ref().filter(is_needed) {
            // The leader's history may also contain a newer ensemble that is only proposed. After
            // adopting that history, this server needs quorums of both.
            server.membership.activate(in_force, effects);
        }
        if epoch <= accepted {
            self.promise(None, server, effects);
        } else {
            self.step = LearnerStage::AwaitAcceptedEpoch;
            server.log.persist(EpochKind::Accepted, epoch, effects);
        }
        NextRole::Stay
    }

    // Compat: C-61
    /// Reconnects as an observer, because this server has accepted a later epoch than its leader's.
    ///
    /// It has promised not to acknowledge anything in this epoch, and an observer doesn't. Only a
    /// server without a vote gets here: the leader refuses its voters earlier.
    fn observe(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        self.observer = true;
        self.redial(CloseReason::Reconfigured, server, effects);
    }

    /// Sends ACKEPOCH. `current_epoch` is `None` if this server had already accepted the epoch, or a
    /// later one: the acknowledgement then doesn't count.
    pub(super) fn promise(
        &mut self,
        current_epoch: Option<u32>,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        self.step = LearnerStage::AwaitSync;
        // An empty history is the only way to ask for a snapshot. A leader that counts this
        // acknowledgement towards a quorum must know the real one. That of an unrelated server is
        // empty, because it has none of the leader's records.
        self.cannot_truncate &= current_epoch.is_none();
        let last_zxid = if self.needs_snapshot(server) {
            Zxid::ZERO
        } else {
            server.log.last()
        };
        effects.push(Effect::Send {
            link: self.link,
            message: Message::AckEpoch {
                current_epoch,
                last_zxid,
            },
        });
    }

    /// Sends a candidate the records that it lacks, if its history is a prefix of this one and they
    /// are in memory.
    pub(super) fn on_fetch(
        &mut self,
        after: Zxid,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let (link, window) = (self.link, &server.log.window);
        // The first zxid of an epoch stands for the whole history before that epoch.
        let is_prefix = |common| common == after || (after.counter() == 0 && after > Zxid::ZERO);
        if self.is_unrelated || !window.at_or_before(after).is_some_and(is_prefix) {
            return self.leave(CloseReason::LearnerAhead, effects);
        }
        for record in window.after(after) {
            let message = Message::Proposal(record.clone());
            effects.push(Effect::Send { link, message });
        }
        self.promise(Some(server.log.current_epoch), server, effects);
        NextRole::Stay
    }

    /// Whether the elected server asks for another candidate before it has sent its epoch.
    pub(crate) fn is_withdrawal(&self, notification: &Notification) -> bool {
        self.epoch == 0 && notification.report.is_some_and(|it| it.is_cut_off)
    }

    /// Whether a notification shows that the elected server won't lead, because it is looking for a
    /// leader in a later round, is cut off, or follows another server. Or that it has stepped down,
    /// which its link may not show for a while.
    pub(crate) fn is_deserted(&self, notification: &Notification, server: &Server) -> bool {
        let is_waiting = matches!(
            self.step,
            LearnerStage::Dialling | LearnerStage::AwaitLeaderInfo
        );
        let has_turned = match notification.state {
            PeerState::Looking => {
                notification.round > server.vote_round
                    || notification.report.is_some_and(|it| it.is_cut_off)
            }
            PeerState::Following | PeerState::Observing => {
                notification.vote.leader != self.leader
                    && notification.vote.peer_epoch >= server.vote.peer_epoch
            }
            PeerState::Leading => false,
        };
        let has_led = |report: Report| report.position.epoch >= self.epoch;
        if is_waiting {
            has_turned
        } else {
            notification.state == PeerState::Looking && notification.report.is_some_and(has_led)
        }
    }
}
