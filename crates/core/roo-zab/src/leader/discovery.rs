//! Discovery: the leader learns which epochs a quorum has accepted, chooses a higher one, and
//! collects a quorum of acknowledgements for it. They also show whether a learner's history is
//! ahead of the leader's.

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::effect::{CloseReason, Effect};
use crate::event::EpochKind;
use crate::message::{LinkId, Message, PeerKind, Standing};
use crate::rebreak::Bug;
use crate::server::{MAX_EPOCH, MAX_EPOCH_LEAD, NextRole, Server};

impl Leader {
    /// FOLLOWERINFO or OBSERVERINFO.
    pub(super) fn on_info(
        &mut self,
        link: LinkId,
        config_version: i64,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get_mut(&link) else {
            return NextRole::Stay;
        };
        let refused = if config_version > server.membership.current.version {
            Some(CloseReason::ConfigAhead)
        } else if learner.accepted_epoch > highest_claim(server) {
            Some(CloseReason::EpochAhead)
        } else {
            None
        };
        if let Some(why) = refused {
            return self.drop_learner(link, why, server, effects);
        }
        // Compat: C-61 a voter that has accepted a later epoch must refuse this one. It can only
        // join after another election, which takes its accepted epoch into account. The same
        // goes for a server that is listed to become a voter, and for any recovering member:
        // damage may have raised its current epoch, too, and then it can't even observe this one.
        let is_late = !matches!(
            self.stage,
            LeaderStage::AwaitEpochQuorum | LeaderStage::Retiring { .. }
        );
        let (membership, peer) = (&server.membership, learner.peer);
        let is_listed = membership
            .listed
            .as_ref()
            .is_some_and(|it| it.is_voter(peer));
        let is_recovering = learner.standing != Standing::Intact && membership.knows(peer);
        let needs_epoch = membership.current.is_voter(peer) || is_listed || is_recovering;
        if is_late && learner.accepted_epoch > self.epoch && needs_epoch {
            return self.on_later_promise(link, server, effects);
        }
        learner.step = LearnerStep::AwaitEpoch;
        match self.stage {
            LeaderStage::AwaitEpochQuorum => self.settle_epoch(server, effects),
            LeaderStage::AwaitAcceptedEpoch => {}
            LeaderStage::AwaitAckEpochQuorum
            | LeaderStage::AwaitCurrentEpoch
            | LeaderStage::AwaitSyncQuorum
            | LeaderStage::Broadcasting
            | LeaderStage::Retiring { .. } => self.send_epoch(link, server, effects),
        }
        NextRole::Stay
    }

    /// Handles a learner's claim that it has accepted a later epoch than this leader's. A single
    /// packet isn't enough to make the leader step down: the learner must repeat its claim for
    /// `syncLimit`. The next epoch will then be higher than the claimed one.
    fn on_later_promise(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get(&link) else {
            return NextRole::Stay;
        };
        let (peer, epoch) = (learner.peer, learner.accepted_epoch);
        let timeout_ms = server.config.sync_timeout_ms();
        // With short ticks, the learner's attempts can be further apart than that.
        let silence_ms = timeout_ms.max(server.ticks_ms(server.config.init_limit));
        let silence_ms = silence_ms.saturating_add(server.config.connect_retry_ms);
        let fresh = (server.now, server.now);
        let (since, heard) = self.insisting.entry(peer).or_insert(fresh);
        if server.now.millis_since(*heard) > silence_ms {
            *since = server.now;
        }
        *heard = server.now;
        if server.now.millis_since(*since) < timeout_ms {
            return self.drop_learner(link, CloseReason::EpochAhead, server, effects);
        }
        server.claimed_epoch = server.claimed_epoch.max(epoch);
        NextRole::Look
    }

    /// Chooses the new epoch when a quorum has connected: one more than the highest accepted epoch.
    pub(super) fn settle_epoch(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let has_come = |step: &LearnerStep| !matches!(step, LearnerStep::AwaitInfo);
        if !self.may_settle(server, |learner| has_come(&learner.step)) {
            return;
        }
        let Some(epoch) = self.unused_epoch(server) else {
            return;
        };
        if self.has_all_voters(server, |learner| has_come(&learner.step)) {
            for learner in self.learners.values_mut() {
                learner.is_early = has_come(&learner.step);
            }
        }
        (self.epoch, self.gives_up_at) = (epoch, None);
        self.stage = LeaderStage::AwaitAcceptedEpoch;
        server.log.persist(EpochKind::Accepted, epoch, effects);
    }

    /// One more than the highest epoch that this server or a learner has accepted; `None` if the
    /// epoch files can't hold that.
    fn unused_epoch(&self, server: &Server) -> Option<u32> {
        let accepted = self.learners.values().map(|learner| learner.accepted_epoch);
        let highest = accepted.max().unwrap_or(0);
        let highest = highest.max(server.latest_epoch()).max(server.claimed_epoch);
        (highest < MAX_EPOCH).then(|| highest + 1)
    }

    /// This server has durably accepted the new epoch, so it can now send it to the learners
    /// (LEADERINFO).
    pub(super) fn on_promise_durable(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.stage = LeaderStage::AwaitAckEpochQuorum;
        // No promise can be older than LEADERINFO, so the time for which promises count starts here.
        self.deadline = server.in_ticks(server.config.init_limit);
        for link in self.links_at(|step| matches!(step, LearnerStep::AwaitEpoch)) {
            self.send_epoch(link, server, effects);
        }
        self.settle_promises(server, effects);
        NextRole::Stay
    }

    fn send_epoch(&mut self, link: LinkId, server: &Server, effects: &mut Vec<Effect>) {
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.step = LearnerStep::AwaitAckEpoch;
            learner.told_version = Some(server.membership.current.version);
            effects.push(Effect::Send {
                link,
                message: Message::LeaderInfo {
                    epoch: self.epoch,
                    in_force: server.membership.confirmed(),
                    kind: PeerKind::RooKeeper,
                },
            });
        }
    }

    /// Handles ACKEPOCH. While this server still collects its quorum, it must not lead a learner
    /// whose history is ahead without fetching its records. Later, the learner's extra records can't
    /// be committed any more.
    pub(super) fn on_ack_epoch(
        &mut self,
        link: LinkId,
        current_epoch: Option<u32>,
        last: Zxid,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get_mut(&link) else {
            return NextRole::Stay;
        };
        (learner.current_epoch, learner.history.last) = (current_epoch.unwrap_or(0), last);
        learner.history.has_reconnected = current_epoch.is_none();
        let is_collecting = self.stage == LeaderStage::AwaitAckEpochQuorum;
        if is_collecting && current_epoch.is_some() && learner.is_ahead(self.history_epoch, server)
        {
            if is_stranded(learner.peer, last, server) {
                learner.standing = Standing::Recovering;
            } else if !learner.can_provide(server) {
                return self.drop_learner(link, CloseReason::LearnerAhead, server, effects);
            }
        }
        if last < Zxid::ZERO {
            return self.drop_learner(link, CloseReason::UnexpectedPacket, server, effects);
        }
        // Apache's servers don't say if they are recovering. One that has accepted an epoch, but
        // has never adopted one, may have lost the leader while it received the history.
        let is_unfinished = learner.accepted_epoch > 0 && current_epoch == Some(0);
        if is_unfinished && learner.kind() == PeerKind::Apache {
            learner.standing = Standing::Recovering;
        }
        learner.step = LearnerStep::Promised {
            counts: current_epoch.is_some(),
        };
        match self.stage {
            LeaderStage::AwaitAckEpochQuorum => self.settle_promises(server, effects),
            LeaderStage::AwaitSyncQuorum | LeaderStage::Broadcasting => {
                self.admit(link, server, effects);
            }
            LeaderStage::AwaitEpochQuorum
            | LeaderStage::AwaitAcceptedEpoch
            | LeaderStage::AwaitCurrentEpoch
            | LeaderStage::Retiring { .. } => {}
        }
        NextRole::Stay
    }

    pub(super) fn settle_promises(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let counts =
            |learner: &LearnerLink| matches!(learner.step, LearnerStep::Promised { counts: true });
        // A paused process may get here before it notices its deadline. Recovering voters rely on it.
        if server.now >= self.deadline || !self.may_settle(server, counts) {
            return;
        }
        if !server.rebreak.has(Bug::UnfetchedHistory) && !self.catch_up(server, effects) {
            return;
        }
        if self.has_all_voters(server, counts) {
            // A rival would have accepted its own epoch first. So there is none that could count a
            // promise from before the voters answered: before all had connected, or so long ago that
            // this server hadn't sent its epoch yet.
            let are_early = self.has_all_voters(server, |learner| learner.is_early);
            for learner in self.learners.values_mut() {
                let has_expired = learner.standing == Standing::Recovering && counts(learner);
                if has_expired || (are_early && learner.is_early) {
                    learner.standing = Standing::Intact;
                }
            }
        }
        self.stage = LeaderStage::AwaitCurrentEpoch;
        self.deadline = server.in_ticks(server.config.init_limit);
        let had_proposed_ensemble = server.membership.written_next().is_some();
        server.membership.forget_beyond(server.log.last(), effects);
        server.membership.confirm(effects);
        server.log.persist(EpochKind::Current, self.epoch, effects);
        // Learners write the epoch at the same time, which saves the election a sync. But if this
        // server's writes also end a recovery or change its ensembles, a crash could leave it unable
        // to lead, and behind a learner that can't be elected either.
        let changes_ensembles = had_proposed_ensemble || server.membership.next.is_some();
        if server.log.recovering.is_none() && !changes_ensembles {
            self.begin_sync_stage(server, effects);
        }
    }
}

/// The highest plausible accepted epoch of a learner.
fn highest_claim(server: &Server) -> u32 {
    let plausible = server.latest_epoch().saturating_add(MAX_EPOCH_LEAD);
    plausible.min(MAX_EPOCH - 1)
}

impl LearnerLink {
    /// Whether a learner's history is ahead of this server's, which is of `own_epoch`.
    ///
    /// A zxid with counter 0 in an epoch that this server has adopted stands for a history that this
    /// server has. A longer history in the same epoch matters only if the learner votes in the ensemble
    /// in force, because nothing is committed without a quorum of that ensemble. (A learner that has a
    /// later ensemble in force is refused earlier, with [`CloseReason::ConfigAhead`].) If this server
    /// has never served in the ensemble in force, the voters of all ensembles that it knows matter.
    pub(super) fn is_ahead(&self, own_epoch: u32, server: &Server) -> bool {
        let (epoch, last) = (self.current_epoch, self.history.last);
        let is_beginning = last.counter() == 0 && last.epoch() <= own_epoch;
        let is_longer =
            last > server.log.last() && !is_beginning && server.membership.decides(self.peer);
        epoch > own_epoch || (epoch == own_epoch && is_longer)
    }
}

/// Whether a learner is ahead only by its epoch, in an ensemble without data, and can't be elected.
/// That happens if a first start is interrupted and the lists change. Nobody could ever lead such
/// a learner, so it counts as recovering.
fn is_stranded(peer: ServerId, last: Zxid, server: &Server) -> bool {
    let is_empty = last == Zxid::ZERO && server.log.last() == Zxid::ZERO;
    is_empty && !server.membership.may_lead(peer)
}
