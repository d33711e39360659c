//! Discovery: the learner connects to the leader and accepts its epoch.
//!
//! The learner sends FOLLOWERINFO, receives the epoch in LEADERINFO, persists it, and answers with
//! ACKEPOCH. That answer is a promise to acknowledge nothing in an earlier epoch.
//!
//! A *recovering* server may have lost data, and counts towards no quorum until it has a leader's
//! history.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::Zxid;

use super::{Learner, LearnerStage};
use crate::effect::{CloseReason, Effect, LinkEffect};
use crate::epoch::{EpochKind, MAX_EPOCH};
use crate::message::{LinkId, Message, Notification, PeerKind, PeerState, RecoveryStatus, Report};
use crate::server::{NextRole, Server};

impl Learner {
    pub(super) fn dial(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        self.link = server.new_link();
        self.retry_at = None;
        // The leader may have been emptied or synchronised since the last link.
        (self.leader_lineage, self.has_unrelated_history) = (None, false);
        (self.leader_commit_mark, self.has_unrelated_id) = (Zxid::ZERO, false);
        self.last_activity_at = server.now;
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
        self.stage = LearnerStage::Dialling;
        self.dialling_since = server.now;
        self.dial(server, effects);
    }

    /// Sends FOLLOWERINFO on the link that has just opened.
    pub(crate) fn on_opened(&mut self, link: LinkId, server: &Server, effects: &mut Vec<Effect>) {
        if link != self.link || self.stage != LearnerStage::Dialling || !self.has_link() {
            return;
        }
        self.last_activity_at = server.now;
        self.stage = LearnerStage::AwaitLeaderInfo;
        // A leader makes a recovering voter wait before it synchronises it (`leader/admission.rs`).
        // A server that reconnects after TRUNC has already passed that check. A second one would
        // wait for the epoch to be established, which may need this very server.
        let recovery_status = if self.cannot_truncate {
            RecoveryStatus::Intact
        } else {
            server.recovery_status()
        };
        effects.push(Effect::Send {
            link,
            message: Message::FollowerInfo {
                accepted_epoch: server.latest_epoch(),
                config_version: server.membership.active.version,
                observer: self.observer,
                recovery_status,
                configured: server.membership.configured.clone(),
                kind: PeerKind::RooKeeper,
                priority: server.config.priority,
                is_resuming: server.now < server.resumes_until
                    && server.followed_epoch == Some(server.log.last().epoch()),
            },
        });
    }

    /// Handles LEADERINFO: validates the leader's epoch, and accepts it.
    pub(super) fn on_leader_info(
        &mut self,
        message: &Message,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Message::LeaderInfo {
            epoch,
            active,
            proposed,
            kind,
        } = message
        else {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        };
        let epoch = *epoch;
        // This server has claimed to be intact, which only holds for the epoch in which it received
        // TRUNC. In another epoch, the leader would wrongly count it towards a quorum.
        if self.cannot_truncate && server.recovering().is_some() && epoch != self.epoch {
            return self.leave(CloseReason::RoleChanged, effects);
        }
        (self.epoch, self.leader_kind) = (epoch, *kind);
        let accepted = server.log.accepted_epoch;
        if epoch < accepted {
            // A leader older than this server's history could roll back committed records.
            if server.log.current_epoch > epoch {
                return self.leave(CloseReason::StaleEpoch, effects);
            }
            if !self.observer {
                self.reconnect_as_observer(server, effects);
                return NextRole::Stay;
            }
        }
        // An impossible epoch or version would be persisted, and block the next start or later
        // leaders.
        let has_plausible_version =
            |ensemble: &Ensemble| self.is_plausible_zxid(Zxid(ensemble.version));
        if epoch > MAX_EPOCH || !active.as_deref().is_none_or(has_plausible_version) {
            return self.leave(CloseReason::UnexpectedPacket, effects);
        }
        self.leader_proposed.clone_from(proposed);
        // A server with data doesn't take over an initial ensemble (version 0) yet. Its data may
        // turn out to belong to another cluster, and its files must then be unchanged.
        let is_needed = |ensemble: &&Arc<Ensemble>| ensemble.version > 0 || !server.has_history();
        if let Some(active) = active.as_ref().filter(is_needed) {
            // The leader's history may also contain a newer ensemble that is only proposed. After
            // adopting that history, this server needs quorums of both.
            server.membership.activate(active, effects);
        }
        if epoch <= accepted {
            self.send_ack_epoch(None, server, effects);
        } else {
            self.stage = LearnerStage::AwaitAcceptedEpoch;
            server
                .log
                .persist_epoch(EpochKind::Accepted, epoch, effects);
        }
        NextRole::Stay
    }

    // Compat: C-61 in differences.md: with Apache ZooKeeper, such a server can't join until the
    // leader stops.
    /// Reconnects as an observer, because this server has accepted a later epoch than its leader's.
    ///
    /// It has promised not to acknowledge anything in this epoch, and an observer doesn't. Only a
    /// server without a vote gets here: the leader refuses its voters earlier.
    fn reconnect_as_observer(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        self.observer = true;
        self.redial(CloseReason::Reconfigured, server, effects);
    }

    /// Sends ACKEPOCH. `current_epoch` is `None` if this server had already accepted the epoch, or
    /// a later one: the acknowledgement then doesn't count.
    pub(super) fn send_ack_epoch(
        &mut self,
        current_epoch: Option<u32>,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        self.stage = LearnerStage::AwaitSync;
        // Reporting an empty history is the only way to ask for a snapshot. But if the leader
        // counts this acknowledgement, hiding records could let it begin an epoch without committed
        // writes. A server with an unrelated history hides nothing: it has none of this ensemble's
        // records.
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

    /// Handles FETCH: sends the new leader the records that it lacks, if its history is a prefix of
    /// this server's and the records are in memory.
    pub(super) fn on_fetch(
        &mut self,
        after: Zxid,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let (link, window) = (self.link, &server.log.window);
        // A zxid with counter 0 stands for the whole history before its epoch.
        let is_prefix = |common| common == after || (after.counter() == 0 && after > Zxid::ZERO);
        // The candidate keeps its own cluster id, although others may have settled on this server's.
        if self.has_unrelated_id
            || self.has_branched_before(after, server)
            || !window.at_or_before(after).is_some_and(is_prefix)
        {
            return self.leave(CloseReason::LearnerAhead, effects);
        }
        server.log.send_lineage(link, effects);
        for record in window.after(after) {
            let message = Message::Proposal(record.clone().into());
            effects.push(Effect::Send { link, message });
        }
        self.send_ack_epoch(Some(server.log.current_epoch), server, effects);
        NextRole::Stay
    }

    /// Whether a notification from the elected server withdraws its candidacy before it has sent
    /// its epoch.
    pub(crate) fn is_withdrawal(&self, notification: &Notification) -> bool {
        self.epoch == 0 && notification.report.is_some_and(|it| it.is_cut_off)
    }

    /// Whether a notification from the elected server shows that it doesn't lead.
    ///
    /// Before LEADERINFO, that is so if it's looking in a later round, votes for a better candidate, can't be reached by a
    /// quorum, or follows another server. Afterwards, it must be looking and have adopted this
    /// epoch, which rules out a delayed notification from its election. Its link may stay open for
    /// a while in either case.
    pub(crate) fn is_leader_gone(&self, notification: &Notification, server: &Server) -> bool {
        let is_waiting = matches!(
            self.stage,
            LearnerStage::Dialling | LearnerStage::AwaitLeaderInfo
        );
        let has_given_up = match notification.state {
            PeerState::Looking => {
                // Within a round, a server never returns to a lower vote.
                let prefers_other = notification.round == server.vote_round
                    && notification.vote > server.vote
                    && server.connectivity.is_eligible(notification.vote.leader);
                prefers_other
                    || notification.round > server.vote_round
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
            has_given_up
        } else {
            notification.state == PeerState::Looking && notification.report.is_some_and(has_led)
        }
    }
}
