//! Synchronisation: the leader brings its learners' histories up to date, and a quorum adopts its
//! epoch.
//!
//! Each learner gets DIFF, TRUNC or a snapshot, then the records that it lacks, and then NEWLEADER.
//! Once a quorum has acknowledged NEWLEADER, the epoch is established, and UPTODATE lets the
//! learners serve clients.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ids::Zxid;

use super::progress::CommitPoint;
use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::effect::{CloseReason, Effect, HistoryPurpose};
use crate::event::History;
use crate::history::{self, Plan};
use crate::injected_bugs::Bug;
use crate::message::{LinkId, Message, PeerKind, RecoveryStatus};
use crate::proposal::Proposal;
use crate::server::{NextRole, Server};

impl LearnerLink {
    /// Whether the learner can serve in `epoch` before it catches up to `end`. It has the epoch's
    /// initial history, the active ensemble, and everything that it has ever acknowledged.
    fn may_resume(&self, epoch: u32, end: Zxid, server: &Server) -> bool {
        let last = self.history.last;
        self.is_resuming
            && self.recovery_status == RecoveryStatus::Intact
            && last > Zxid::new(epoch, 0)
            && (Zxid(server.membership.active.version)..end).contains(&last)
            && !server.config.force_snapshot_sync
    }

    /// Begins to send the records after `after`, which follow DIFF, TRUNC or a snapshot.
    fn begin_records(&mut self, after: Zxid, server: &Server) {
        self.progress.sent = after;
        self.step = LearnerStep::SendingRecords {
            goal: server.log.last(),
            is_last_pass: false,
        };
    }
}

impl Leader {
    /// Starts to synchronise the learners. This server's history is durable, and is the epoch's
    /// initial history.
    pub(super) fn begin_sync_stage(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        self.stage = LeaderStage::AwaitSyncQuorum;
        self.deadline = server.in_ticks(server.config.init_limit);
        // An ensemble from zoo.cfg has version 0. Give it a real version, so that all servers
        // replace their own copies with the leader's.
        if server.config.reconfig_enabled && server.membership.latest().version == 0 {
            let initial = server
                .membership
                .initial_ensemble(Zxid::new(self.epoch, 0).0);
            server.membership.propose(&Arc::new(initial), effects);
        }
        for link in self.links_in_step(|step| matches!(step, LearnerStep::Promised { .. })) {
            self.admit(link, server, effects);
        }
    }

    /// The end of the history that the learner on `link` receives as committed. Until the epoch is
    /// established, that's the leader's whole history, since learners must adopt all of it. Later, it
    /// includes what has been announced to that learner. If nothing has ever been committed, the result
    /// is the first zxid of the epoch, so that an empty learner gets a snapshot.
    fn sync_end(&self, link: LinkId, server: &Server) -> Zxid {
        if self.stage == LeaderStage::AwaitSyncQuorum {
            return server.log.last();
        }
        let announced = self.learners.get(&link).map(|it| self.announced.to(it));
        match server.log.committed.max(announced.unwrap_or_default()) {
            Zxid::ZERO => Zxid::new(self.epoch, 0),
            end => end,
        }
    }

    /// Chooses how to bring one learner up to date, and starts to do so.
    pub(super) fn begin_sync(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let end = self.sync_end(link, server);
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        if learner.kind() == PeerKind::RooKeeper {
            server.log.send_lineage(link, effects);
        }
        if learner.may_resume(self.epoch, end, server) {
            let upto = learner.history.last;
            learner.begin_records(upto, server);
            let message = Message::Diff { upto };
            effects.push(Effect::Send { link, message });
            return self.finish_sync(link, server, effects);
        }
        let (log, force_snapshot) = (&server.log, server.config.force_snapshot_sync);
        let plan = history::plan(
            &log.window,
            end,
            log.delivered,
            learner.history,
            force_snapshot,
        );
        self.execute_plan(plan, link, server, effects);
        self.replicate(link, server, effects);
    }

    /// Takes the first step of a synchronisation plan.
    fn execute_plan(
        &mut self,
        plan: Plan,
        link: LinkId,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        match plan {
            Plan::Diff { after } => {
                learner.begin_records(after, server);
                self.send_diff(link, after, server, effects);
            }
            Plan::Trunc { to } => {
                learner.begin_records(to, server);
                let message = Message::Trunc { to };
                effects.push(Effect::Send { link, message });
            }
            Plan::ReadLog => {
                let last = learner.history.last;
                (learner.step, learner.progress.sent) =
                    (LearnerStep::SearchingLog { common: None }, last);
                learner.read_log(link, last, HistoryPurpose::Begin, server, effects);
            }
            Plan::Snapshot => {
                learner.step = LearnerStep::SendingSnapshot;
                learner.progress.on_snapshot_begun(server.log.delivered);
                effects.push(Effect::SendSnapshot { link });
            }
        }
    }

    /// Sends DIFF with the last committed zxid that the learner will have afterwards.
    fn send_diff(&self, link: LinkId, after: Zxid, server: &Server, effects: &mut Vec<Effect>) {
        let end = self.sync_end(link, server);
        let records = server.log.window.after(after).map(|record| record.zxid);
        let upto = records.take_while(|zxid| *zxid <= end).last();
        let upto = upto.unwrap_or_else(|| after.max(server.log.window.base().min(end)));
        let message = Message::Diff { upto };
        effects.push(Effect::Send { link, message });
    }

    /// Handles records read from the log for a learner that needs more than memory holds.
    pub(crate) fn on_history(
        &mut self,
        link: LinkId,
        upto: Zxid,
        history: History,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let commit = CommitPoint::new(self.sync_end(link, server), server);
        if let Some(plan) = self.plan_from_log(link, &history, server) {
            self.execute_plan(plan, link, server, effects);
        }
        // A job goes on after a snapshot has replaced it. Its end must not end the next one.
        let learner = self.learners.get_mut(&link);
        let Some(learner) = learner.filter(|it| it.progress.reading_upto() == Some(upto)) else {
            return NextRole::Stay;
        };
        let History::Records { records, end } = history else {
            // It's too late for a snapshot on this link.
            return self.drop_learner(link, CloseReason::LogUnavailable, server, effects);
        };
        if learner.is_catching_up() {
            learner.last_activity_at = server.now;
        }
        for record in &records {
            if record.zxid > learner.progress.sent {
                learner.send_record(link, record, commit, server, effects);
            }
        }
        if end {
            learner.progress.on_log_read(upto);
            self.replicate(link, server, effects);
        }
        NextRole::Stay
    }

    /// Continues a search of the log, if there is one. Returns the plan once the log has shown where
    /// the two histories diverge.
    fn plan_from_log(&mut self, link: LinkId, history: &History, server: &Server) -> Option<Plan> {
        let sync_end = self.sync_end(link, server);
        let learner = self.learners.get_mut(&link)?;
        let LearnerStep::SearchingLog { common } = &mut learner.step else {
            return None;
        };
        let History::Records { records, end } = history else {
            return Some(Plan::Snapshot);
        };
        let is_known = |it: &Proposal| it.zxid <= learner.history.last;
        *common = records
            .iter()
            .rfind(|it| is_known(it))
            .map(|it| it.zxid)
            .or(*common);
        // Without a record at or before the learner's last one, the log may not reach back far
        // enough, and a DIFF could leave a gap in the learner's history.
        let plan = |common| history::from_common_point(learner.history, common, sync_end);
        (*end || !records.iter().all(is_known)).then(|| common.map_or(Plan::Snapshot, plan))
    }

    /// The snapshot is in the link's queue: send the records that it doesn't contain.
    pub(crate) fn on_snapshot_sent(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        if !matches!(learner.step, LearnerStep::SendingSnapshot) {
            return;
        }
        let delivered = learner.progress.sent;
        assert!(
            zxid >= delivered,
            "the snapshot {zxid} lies before {delivered}"
        );
        learner.last_activity_at = server.now;
        learner.begin_records(zxid, server);
        let connected_at = learner.stable_since;
        self.on_sync_progress(connected_at, server);
        if server.injected_bugs.has(Bug::Zk3104) {
            self.finish_sync(link, server, effects);
        }
        self.replicate(link, server, effects);
    }

    /// Sends more committed records, and NEWLEADER after the last one.
    ///
    /// If clients write faster than the link can carry, there is no last one. So a RooKeeper learner
    /// gets NEWLEADER after two passes: the records that it lacked, and those written in the meantime.
    pub(super) fn continue_sync(
        &mut self,
        link: LinkId,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let commit = CommitPoint::new(self.sync_end(link, server), server);
        let Some(learner) = self
            .learners
            .get_mut(&link)
            .filter(|it| it.progress.reading_upto().is_none())
        else {
            return;
        };
        if learner.kind() == PeerKind::RooKeeper
            && let LearnerStep::SendingRecords { goal, is_last_pass } = &mut learner.step
            && learner.progress.sent >= *goal
        {
            if *is_last_pass {
                return self.finish_sync(link, server, effects);
            }
            (*goal, *is_last_pass) = (server.log.last(), true);
        }
        learner.send_records(link, commit, server, effects);
        if !server
            .log
            .window
            .has_records_between(learner.progress.sent, commit.zxid)
        {
            self.finish_sync(link, server, effects);
        }
    }

    /// Sends NEWLEADER. A follower that has all committed records first gets the others, because it
    /// may have acknowledged them before it lost its data.
    fn finish_sync(&mut self, link: LinkId, server: &Server, effects: &mut Vec<Effect>) {
        let (window, commit) = (
            &server.log.window,
            CommitPoint::new(self.sync_end(link, server), server),
        );
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        let sent = learner.progress.sent;
        let is_behind = window.has_records_between(sent, commit.zxid);
        if is_behind {
            learner.progress.pause();
        } else if !learner.observer {
            window
                .after(sent)
                .for_each(|it| learner.send_record(link, it, commit, server, effects));
        }
        learner.synced_to = if is_behind { sent } else { commit.zxid };
        learner.step = LearnerStep::AwaitNewLeaderAck;
        // Compat: C-72 in differences.md: Apache's leader always announces the last proposed
        // ensemble. A reconfiguration that is proposed during the epoch isn't committed yet, but
        // the learner would activate an ensemble in NEWLEADER. It receives the new ensemble with
        // its proposal.
        let ensemble = if self.stage == LeaderStage::AwaitSyncQuorum {
            server.membership.latest()
        } else {
            &server.membership.active
        };
        let message = Message::NewLeader {
            epoch: self.epoch,
            ensemble: Arc::clone(ensemble),
        };
        effects.push(Effect::Send { link, message });
    }

    /// Handles a learner's first ACK: it has adopted the history and the epoch.
    pub(super) fn on_new_leader_ack(
        &mut self,
        link: LinkId,
        zxid: Zxid,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if zxid != Zxid::new(self.epoch, 0) {
            // ZOOKEEPER-4685: a proposal must not be acknowledged before the epoch is.
            return self.drop_learner(link, CloseReason::UnexpectedPacket, server, effects);
        }
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.step = LearnerStep::Synced;
            (learner.recovery_status, learner.stable_since) = (RecoveryStatus::Intact, server.now);
            learner.acked = learner.synced_to;
            learner.progress.resume();
            let last = server.log.last();
            let has_unacked = !learner.observer && last > learner.acked;
            learner.oldest_unacked = has_unacked.then_some((last, server.now));
        }
        match self.stage {
            LeaderStage::AwaitSyncQuorum => self.try_establish_epoch(server, effects),
            LeaderStage::Broadcasting => {
                // This commits the announced records, which the learner applies at UPTODATE.
                let next = self.advance(server, effects);
                effects.push(Effect::Send {
                    link,
                    message: Message::UpToDate,
                });
                self.replicate(link, server, effects);
                next
            }
            LeaderStage::AwaitEpochQuorum
            | LeaderStage::AwaitAcceptedEpoch
            | LeaderStage::AwaitAckEpochQuorum
            | LeaderStage::AwaitCurrentEpoch
            | LeaderStage::Retiring { .. } => NextRole::Stay,
        }
    }

    /// Establishes the epoch if this server and a quorum have adopted it. Its history is then
    /// committed.
    pub(super) fn try_establish_epoch(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        if server.log.current_epoch < self.epoch || !self.has_synced_quorum(server) {
            return NextRole::Stay;
        }
        self.stage = LeaderStage::Broadcasting;
        server.vote.peer_epoch = self.epoch;
        server.log.commit(server.log.last());
        let delivered_ensemble = server.log.deliver(effects);
        // NEWLEADER announced this ensemble, whether it came from a proposal or from votes.
        let announced = Arc::clone(server.membership.latest());
        for ensemble in delivered_ensemble.iter().chain([&announced]) {
            server.membership.activate(ensemble, effects);
        }
        self.announce_role(server, effects);
        for (link, learner) in &self.learners {
            if learner.is_synced() {
                effects.push(Effect::Send {
                    link: *link,
                    message: Message::UpToDate,
                });
            }
        }
        self.trim(server);
        if server.membership.is_voter(server.me()) {
            self.ping_for_admission(server, effects);
            NextRole::Stay
        } else {
            // The history contains a reconfiguration that removed this server's vote. It has
            // committed that, so it steps down.
            NextRole::Look
        }
    }
}
