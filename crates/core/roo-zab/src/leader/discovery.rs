//! Discovery: the leader learns which epochs a quorum has accepted, chooses a higher one, and
//! collects a quorum of acknowledgements for it. They also show whether a learner's history is
//! ahead of the leader's. This is the first phase after an election. A *rival* is another server
//! that is trying to become leader at the same time.
//!
//! Such an acknowledgement (ACKEPOCH) is a *promise* to acknowledge nothing in an earlier epoch. A
//! *recovering* server may have lost records or forgotten promises; any other is *intact*.
//!
//! A *lineage* lists a history's epochs with a random token for each, which shows whether equal
//! zxids name the same records. A new *timeline* begins when an ensemble continues from a history
//! that may lack acknowledged writes, as after a restore.

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};
use roo_proto::lineage::{Branch, EpochStart};
use roo_proto::recovery::{Cause, Position};

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::effect::{CloseReason, Effect};
use crate::epoch::{EpochKind, MAX_EPOCH, MAX_EPOCH_LEAD};
use crate::injected_bugs::Bug;
use crate::message::{LinkId, Message, PeerKind, RecoveryStatus};
use crate::server::{NextRole, Server};

impl Leader {
    /// Handles a learner's first packet, FOLLOWERINFO or OBSERVERINFO.
    pub(super) fn on_follower_info(
        &mut self,
        link: LinkId,
        config_version: i64,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get_mut(&link) else {
            return NextRole::Stay;
        };
        let rejection = if config_version > server.membership.active.version {
            // This server has missed a committed reconfiguration, and would count obsolete quorums.
            Some(CloseReason::ConfigAhead)
        } else if learner.accepted_epoch > max_plausible_epoch(server) {
            // The next epoch must exceed the claim, so one false claim could use up all epochs.
            Some(CloseReason::EpochAhead)
        } else {
            None
        };
        if let Some(why) = rejection {
            return self.drop_learner(link, why, server, effects);
        }
        // Compat: C-61 in differences.md: a voter that has accepted a later epoch must reject this
        // one, and Apache's leader leaves it out for as long as it leads. It can only join after
        // another election. That also applies to a server that is configured to become a voter, and
        // to any recovering member: damage may have raised its current epoch, too, and then it
        // can't even observe.
        let has_chosen_epoch = !matches!(
            self.stage,
            LeaderStage::AwaitEpochQuorum | LeaderStage::Retiring { .. }
        );
        let (membership, peer) = (&server.membership, learner.peer);
        let is_configured_voter = membership
            .configured
            .as_ref()
            .is_some_and(|it| it.is_voter(peer));
        let is_recovering =
            learner.recovery_status != RecoveryStatus::Intact && membership.knows_address(peer);
        let needs_epoch = membership.active.is_voter(peer) || is_configured_voter || is_recovering;
        if has_chosen_epoch && learner.accepted_epoch > self.epoch && needs_epoch {
            return self.on_later_epoch_claim(link, server, effects);
        }
        learner.step = LearnerStep::AwaitEpoch;
        match self.stage {
            LeaderStage::AwaitEpochQuorum => self.try_choose_epoch(server, effects),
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
    fn on_later_epoch_claim(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get(&link) else {
            return NextRole::Stay;
        };
        if self.stage == LeaderStage::Broadcasting && learner.kind() == PeerKind::RooKeeper {
            server.log.send_lineage(link, effects);
        }
        let (peer, epoch) = (learner.peer, learner.accepted_epoch);
        let timeout_ms = server.config.sync_timeout_ms();
        // A long gap between two claims restarts the wait. With short ticks, even consecutive
        // attempts can be more than `syncLimit` apart, and the learner would never get its
        // election.
        let max_gap_ms = timeout_ms.max(server.ticks_ms(server.config.init_limit));
        let max_gap_ms = max_gap_ms.saturating_add(server.config.connect_retry_ms);
        let fresh = (server.now, server.now);
        let (first_claim_at, last_claim_at) = self.later_epoch_claims.entry(peer).or_insert(fresh);
        if server.now.millis_since(*last_claim_at) > max_gap_ms {
            *first_claim_at = server.now;
        }
        *last_claim_at = server.now;
        if server.now.millis_since(*first_claim_at) < timeout_ms {
            return self.drop_learner(link, CloseReason::EpochAhead, server, effects);
        }
        server.claimed_epoch = server.claimed_epoch.max(epoch);
        NextRole::Look
    }

    /// Chooses the new epoch when a quorum has connected: one more than the highest accepted epoch.
    pub(super) fn try_choose_epoch(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let has_sent_info = |step: &LearnerStep| !matches!(step, LearnerStep::AwaitInfo);
        if !self.has_discovery_quorum(server, |learner| has_sent_info(&learner.step)) {
            return;
        }
        self.branch = self.find_branch(server);
        // Skip epochs after a restore. Clients may have seen higher zxids before it, and can't
        // connect to a server that is behind them.
        if self.branch == Some(Branch::Restore) {
            server.skip_epochs_after(server.log.current_epoch);
        }
        let Some(epoch) = self.unused_epoch(server) else {
            return;
        };
        if self.has_all_voters(server, |learner| has_sent_info(&learner.step)) {
            for learner in self.learners.values_mut() {
                learner.connected_before_epoch = has_sent_info(&learner.step);
            }
        }
        (self.epoch, self.gives_up_at) = (epoch, None);
        self.stage = LeaderStage::AwaitAcceptedEpoch;
        server
            .log
            .persist_epoch(EpochKind::Accepted, epoch, effects);
    }

    /// Why an epoch with the connected learners begins a new timeline, if it does.
    fn find_branch(&self, server: &Server) -> Option<Branch> {
        let has_doubtful_files = server
            .recovering()
            .is_some_and(|it| it.cause > Cause::OldSnapshot);
        let is_recovering = |it: &LearnerLink| it.recovery_status != RecoveryStatus::Intact;
        if server.log.is_forced || server.connectivity.forced_voters().next().is_some() {
            Some(Branch::ForcedRecovery)
        } else if server.log.position() == Position::default() {
            Some(Branch::FirstStart)
        } else {
            (has_doubtful_files && self.has_all_voters(server, is_recovering))
                .then_some(Branch::Restore)
        }
    }

    /// Adds the new epoch to the lineage, now that its initial history is complete.
    fn extend_lineage(&self, server: &mut Server, effects: &mut Vec<Effect>) {
        // If a voter with `initialize` was emptied, an absent one may have the only copy of a commit.
        let needs_empty_voter = self.history_epoch > 0
            && !self.has_all_voters(server, has_promised)
            && !server.membership.has_quorum(|id| {
                (id == server.me() && server.log.current_epoch > 0)
                    || self.has_learner(id, |it| has_promised(it) && it.current_epoch > 0)
            });
        let mut lineage = server.log.lineage.clone();
        lineage.push(EpochStart {
            epoch: self.epoch,
            token: server.epoch_token,
            predecessor: server.log.last(),
            // An empty candidate may have fetched a history since it chose the epoch.
            branch: self
                .branch
                .filter(|it| *it != Branch::FirstStart || self.history_epoch == 0)
                .or(needs_empty_voter.then_some(Branch::EmptyVoter)),
        });
        server.log.continue_with(lineage, effects);
    }

    /// One more than the highest epoch that this server or a learner has accepted; `None` if the
    /// epoch files can't hold that.
    fn unused_epoch(&self, server: &Server) -> Option<u32> {
        let accepted = self.learners.values().map(|learner| learner.accepted_epoch);
        let highest = accepted.max().unwrap_or(0);
        let highest = highest.max(server.latest_epoch()).max(server.claimed_epoch);
        // Learners refuse an ensemble from a later epoch than their leader's. This server may have
        // learned one from a forced recovery whose order it has missed.
        let of_ensemble = Zxid(server.membership.latest().version.max(0)).epoch();
        let highest = highest.max(of_ensemble.min(max_plausible_epoch(server)));
        (highest < MAX_EPOCH).then(|| highest + 1)
    }

    /// This server has durably accepted the new epoch, so it can now send it to the learners
    /// (LEADERINFO).
    pub(super) fn on_accepted_epoch_durable(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.stage = LeaderStage::AwaitAckEpochQuorum;
        // No promise can be older than LEADERINFO, so the time for which promises count starts
        // here.
        self.deadline = server.in_ticks(server.config.init_limit);
        for link in self.links_in_step(|step| matches!(step, LearnerStep::AwaitEpoch)) {
            self.send_epoch(link, server, effects);
        }
        self.try_finish_discovery(server, effects);
        NextRole::Stay
    }

    fn send_epoch(&mut self, link: LinkId, server: &Server, effects: &mut Vec<Effect>) {
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.step = LearnerStep::AwaitAckEpoch;
            learner.announced_version = Some(server.membership.active.version);
            let message = self.leader_info(server);
            effects.push(Effect::Send { link, message });
        }
    }

    pub(super) fn leader_info(&self, server: &Server) -> Message {
        Message::LeaderInfo {
            epoch: self.epoch,
            active: server.membership.confirmed(),
            proposed: server.membership.pending_reconfiguration().cloned(),
            kind: PeerKind::RooKeeper,
        }
    }

    /// Handles ACKEPOCH.
    ///
    /// During discovery, a learner with a later history may have committed records that this server
    /// lacks, and synchronising it would erase them. So this server must fetch them or drop the
    /// learner. After discovery, a quorum has shown that such extra records were never committed.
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
            if is_empty_and_unelectable(learner.peer, last, server) {
                learner.recovery_status = RecoveryStatus::Recovering;
            } else if !learner.is_fetch_source(server) {
                return self.drop_learner(link, CloseReason::LearnerAhead, server, effects);
            }
        }
        if last < Zxid::ZERO {
            return self.drop_learner(link, CloseReason::UnexpectedPacket, server, effects);
        }
        // Apache's servers don't say if they are recovering. One that has accepted an epoch, but
        // has never adopted one, may have lost the leader while it received the history.
        let never_adopted_epoch = learner.accepted_epoch > 0 && current_epoch == Some(0);
        if never_adopted_epoch && learner.kind() == PeerKind::Apache {
            learner.recovery_status = RecoveryStatus::Recovering;
        }
        learner.step = LearnerStep::Promised {
            counts: current_epoch.is_some(),
        };
        match self.stage {
            LeaderStage::AwaitAckEpochQuorum => self.try_finish_discovery(server, effects),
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

    /// Ends discovery if enough voters have promised, and none of them has a later history. This
    /// server then adopts the new epoch.
    pub(super) fn try_finish_discovery(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        // A paused process may get here before its timer fires. It must not count promises after
        // the deadline: a voter that has lost its data assumes that its old promises have expired
        // by then.
        if server.now >= self.deadline || !self.has_discovery_quorum(server, has_promised) {
            return;
        }
        if !server.injected_bugs.has(Bug::UnfetchedHistory)
            && !self.fetch_if_behind(server, effects)
        {
            return;
        }
        if self.has_all_voters(server, has_promised) {
            // Recovering voters normally wait until the epoch is established (see `admission.rs`),
            // which would deadlock if the quorum needs them. They needn't wait if no rival
            // candidate can hold a promise that they have forgotten.
            //
            // A rival accepts its own epoch first, so no voter was a rival with a later epoch when
            // it promised this one. That covers all forgotten promises if every voter had connected
            // before the epoch was chosen. It also suffices for a learner with the status
            // `Recovering`, which has run for so long that its old promises have expired.
            let all_connected_before_epoch =
                self.has_all_voters(server, |learner| learner.connected_before_epoch);
            for learner in self.learners.values_mut() {
                let old_promises_expired =
                    learner.recovery_status == RecoveryStatus::Recovering && has_promised(learner);
                if old_promises_expired
                    || (all_connected_before_epoch && learner.connected_before_epoch)
                {
                    learner.recovery_status = RecoveryStatus::Intact;
                }
            }
        }
        self.stage = LeaderStage::AwaitCurrentEpoch;
        self.deadline = server.in_ticks(server.config.init_limit);
        let had_proposed_ensemble = server.membership.persisted_proposed().is_some();
        server
            .membership
            .forget_proposed_after(server.log.last(), effects);
        server.membership.persist_active_as_proposed(effects);
        self.extend_lineage(server, effects);
        server
            .log
            .persist_epoch(EpochKind::Current, self.epoch, effects);
        // Learners write the epoch at the same time, which saves the election a sync. But if this
        // server's writes also end a recovery or change its ensembles, a crash could leave it
        // unable to lead, and behind a learner that can't be elected either.
        let changes_ensembles = had_proposed_ensemble || server.membership.proposed.is_some();
        if server.log.recovering.is_none() && !changes_ensembles {
            self.begin_sync_stage(server, effects);
        }
    }
}

const fn has_promised(learner: &LearnerLink) -> bool {
    matches!(learner.step, LearnerStep::Promised { counts: true })
}

/// The highest plausible accepted epoch of a learner.
fn max_plausible_epoch(server: &Server) -> u32 {
    let plausible = server.latest_epoch().saturating_add(MAX_EPOCH_LEAD);
    plausible.min(MAX_EPOCH - 1)
}

impl LearnerLink {
    /// Whether the learner's history is later than this server's, which belongs to `own_epoch`.
    ///
    /// A zxid with counter 0 isn't a record, but stands for the history before its epoch. This
    /// server has that history if it has adopted that epoch or a later one.
    ///
    /// A longer history in the same epoch matters only if commits can depend on the learner. A
    /// non-voter can't be elected, so its uncommitted records would otherwise block every
    /// candidate.
    pub(super) fn is_ahead(&self, own_epoch: u32, server: &Server) -> bool {
        let (epoch, last) = (self.current_epoch, self.history.last);
        let is_epoch_start = last.counter() == 0 && last.epoch() <= own_epoch;
        let is_longer = last > server.log.last()
            && !is_epoch_start
            && server.membership.counts_for_commits(self.peer);
        epoch > own_epoch || (epoch == own_epoch && is_longer)
    }
}

/// Whether neither this server nor the learner has any records, and the learner can't be elected.
///
/// Such a learner can still have a later epoch, if an ensemble's first start was interrupted and
/// the configurations were then changed. Every candidate would reject it for being ahead, so it's
/// treated as recovering instead.
fn is_empty_and_unelectable(peer: ServerId, last: Zxid, server: &Server) -> bool {
    let is_empty = last == Zxid::ZERO && server.log.last() == Zxid::ZERO;
    is_empty && !server.membership.may_lead(peer)
}
