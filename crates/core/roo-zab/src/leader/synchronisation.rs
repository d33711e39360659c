//! Synchronisation: the leader brings its learners' histories up to date, and a quorum adopts its
//! epoch.
//!
//! Each learner gets DIFF, TRUNC or a snapshot, then the records that it lacks, and then NEWLEADER.
//! Once a quorum has acknowledged NEWLEADER, the epoch is established, and UPTODATE lets the
//! learners serve clients.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ids::Zxid;

use super::{Leader, LeaderStage, LearnerStep, LogProgress};
use crate::effect::{CloseReason, Effect, HistoryJob, HistoryPurpose};
use crate::event::History;
use crate::history::{self, Plan};
use crate::injected_bugs::Bug;
use crate::message::{LinkId, Message, PeerKind, Proposal, RecoveryStatus};
use crate::server::{NextRole, Server};

/// The overhead of a record's PROPOSAL and COMMIT in a link's queue, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 128;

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

    /// The end of the history that learners receive as committed. Until the epoch is established,
    /// that's the leader's whole history, since learners must adopt all of it. If nothing has ever
    /// been committed, the result is the first zxid of the epoch, so that an empty learner gets a
    /// snapshot.
    fn sync_end(&self, server: &Server) -> Zxid {
        if self.stage == LeaderStage::AwaitSyncQuorum {
            server.log.last()
        } else if server.log.committed == Zxid::ZERO {
            Zxid::new(self.epoch, 0)
        } else {
            server.log.committed
        }
    }

    /// Chooses how to bring one learner up to date, and starts to do so.
    pub(super) fn begin_sync(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get(&link) else {
            return;
        };
        if learner.kind() == PeerKind::RooKeeper {
            server.log.send_lineage(link, effects);
        }
        let plan = history::plan(
            &server.log.window,
            self.sync_end(server),
            server.log.delivered,
            learner.history,
            server.config.force_snapshot_sync,
        );
        if plan != Plan::ReadLog {
            return self.execute_plan(plan, link, server, effects);
        }
        let learner_last = learner.history.last;
        self.read_log(link, learner_last, HistoryPurpose::Begin, server, effects);
    }

    /// Requests the records after `learner_last` that are no longer in memory from the log on disk.
    fn read_log(
        &mut self,
        link: LinkId,
        learner_last: Zxid,
        purpose: HistoryPurpose,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        let (window, has_sent_sync_header) =
            (&server.log.window, purpose == HistoryPurpose::Continue);
        let from = if has_sent_sync_header {
            window.log_read_start(learner_last)
        } else {
            learner_last
        };
        let upto = window.base();
        learner.pinned_after = Some(upto);
        learner.step = LearnerStep::ReadingLog(LogProgress {
            common_zxid: None,
            has_sent_sync_header,
            learner_last,
        });
        effects.push(Effect::ReadHistory(HistoryJob {
            link,
            from,
            upto,
            purpose,
        }));
    }

    /// Executes a synchronisation plan, up to and including NEWLEADER unless a snapshot must be
    /// sent first.
    fn execute_plan(
        &mut self,
        plan: Plan,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        match plan {
            Plan::Diff { after } => {
                self.send_diff(link, after, server, effects);
                self.send_records(link, after, server, effects);
            }
            Plan::Trunc { to } => {
                let message = Message::Trunc { to };
                effects.push(Effect::Send { link, message });
                self.send_records(link, to, server, effects);
            }
            Plan::ReadLog | Plan::Snapshot => {
                if let Some(learner) = self.learners.get_mut(&link) {
                    learner.pinned_after = Some(server.log.delivered);
                    learner.step = LearnerStep::SendingSnapshot;
                    effects.push(Effect::SendSnapshot { link });
                }
            }
        }
    }

    /// Sends DIFF with the last committed zxid that the learner will have afterwards.
    fn send_diff(&self, link: LinkId, after: Zxid, server: &Server, effects: &mut Vec<Effect>) {
        let end = self.sync_end(server);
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
        history: History,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        let Some(learner) = self.learners.get_mut(&link) else {
            return NextRole::Stay;
        };
        learner.last_activity_at = server.now;
        if let LearnerStep::AwaitSpace { sent } = learner.step {
            self.send_records(link, sent, server, effects);
            return NextRole::Stay;
        }
        let LearnerStep::ReadingLog(progress) = learner.step else {
            return NextRole::Stay;
        };
        match history {
            History::Unavailable if progress.has_sent_sync_header => {
                // Some of the records have already been sent, so the learner must reconnect and
                // start again.
                return self.drop_learner(link, CloseReason::LogUnavailable, server, effects);
            }
            History::Unavailable => self.execute_plan(Plan::Snapshot, link, server, effects),
            History::Records { records, end } => {
                self.on_records(link, progress, records, end, server, effects);
            }
        }
        NextRole::Stay
    }

    /// Sends a batch of records from the log to a learner, preceded by DIFF or TRUNC once the point
    /// where the histories diverge is known. `is_last_batch` is true if no more batches follow.
    fn on_records(
        &mut self,
        link: LinkId,
        mut progress: LogProgress,
        records: Vec<Proposal>,
        is_last_batch: bool,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get(&link) else {
            return;
        };
        let (history, last) = (learner.history, progress.learner_last);
        let base = learner.pinned_after.unwrap_or(server.log.window.base());
        let zxids = || records.iter().map(|record| record.zxid);
        progress.common_zxid = zxids().rfind(|zxid| *zxid <= last).or(progress.common_zxid);
        if !progress.has_sent_sync_header {
            if !is_last_batch && zxids().all(|zxid| zxid <= last) {
                return self.save_log_progress(link, progress);
            }
            let end = self.sync_end(server);
            // Without a record at or before the learner's last one, the log may not reach back far
            // enough, and a DIFF could leave a gap in the learner's history.
            let plan = progress.common_zxid.map_or(Plan::Snapshot, |common| {
                history::from_common_point(history, common, end)
            });
            match plan {
                Plan::Diff { after } => self.send_diff(link, after, server, effects),
                Plan::Trunc { to } => effects.push(Effect::Send {
                    link,
                    message: Message::Trunc { to },
                }),
                Plan::ReadLog | Plan::Snapshot => {
                    return self.execute_plan(Plan::Snapshot, link, server, effects);
                }
            }
            progress.has_sent_sync_header = true;
        }
        for record in records.into_iter().filter(|record| record.zxid > last) {
            send_committed(link, record, effects);
        }
        if is_last_batch {
            self.send_records(link, base, server, effects);
        } else {
            self.save_log_progress(link, progress);
        }
    }

    fn save_log_progress(&mut self, link: LinkId, progress: LogProgress) {
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.step = LearnerStep::ReadingLog(progress);
        }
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
        let pinned_after = learner.pinned_after.unwrap_or(zxid);
        assert!(
            zxid >= pinned_after,
            "the snapshot {zxid} lies before {pinned_after}"
        );
        learner.last_activity_at = server.now;
        let connected_at = learner.stable_since;
        self.on_sync_progress(connected_at, server);
        self.send_records(link, zxid, server, effects);
    }

    /// Sends the records after `after`. If there are many, it sends one batch, and continues when
    /// the link has room. A learner may load a snapshot for minutes while clients write, and
    /// sending everything at once would overflow the link's queue.
    fn send_records(
        &mut self,
        link: LinkId,
        after: Zxid,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let (window, end) = (&server.log.window, self.sync_end(server));
        if after < window.base() && window.log_read_start(after) <= window.base() {
            return self.read_log(link, after, HistoryPurpose::Continue, server, effects);
        }
        let committed = || window.after(after).take_while(|record| record.zxid <= end);
        let mut bytes = 0;
        let Some(count) = committed().position(|record| {
            let is_full = bytes > server.config.sync_batch_bytes();
            bytes += record.txn.len() + RECORD_OVERHEAD_BYTES;
            is_full
        }) else {
            return self.finish_sync(link, after, server, effects);
        };
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        let mut sent = after;
        for record in committed().take(count) {
            sent = record.zxid;
            send_committed(link, record.clone(), effects);
        }
        learner.pinned_after = Some(sent);
        learner.step = LearnerStep::AwaitSpace { sent };
        let (from, upto, purpose) = (sent, sent, HistoryPurpose::AwaitSpace);
        effects.push(Effect::ReadHistory(HistoryJob {
            link,
            from,
            upto,
            purpose,
        }));
        self.trim(server);
    }

    /// Sends the records after `after`, then NEWLEADER. From here on, the learner also receives new
    /// proposals.
    fn finish_sync(
        &mut self,
        link: LinkId,
        after: Zxid,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let end = self.sync_end(server);
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        // Compat: C-72 Apache's leader always announces the last proposed ensemble.
        // A reconfiguration that is proposed during the epoch isn't committed yet, but the learner
        // would activate an ensemble in NEWLEADER. It receives the new ensemble with its proposal.
        let ensemble = if self.stage == LeaderStage::AwaitSyncQuorum {
            server.membership.latest()
        } else {
            &server.membership.active
        };
        let new_leader = Effect::Send {
            link,
            message: Message::NewLeader {
                epoch: self.epoch,
                ensemble: Arc::clone(ensemble),
            },
        };
        // NEWLEADER must follow the records, or the learner would adopt the epoch without its
        // history.
        let sends_new_leader_first = server.injected_bugs.has(Bug::Zk3104)
            && matches!(learner.step, LearnerStep::SendingSnapshot);
        if sends_new_leader_first {
            effects.push(new_leader.clone());
        }
        for proposal in server.log.window.after(after) {
            if proposal.zxid <= end {
                send_committed(link, proposal.clone(), effects);
            } else if !learner.observer {
                effects.push(Effect::Send {
                    link,
                    message: Message::Proposal(proposal.clone().into()),
                });
            }
        }
        if !sends_new_leader_first {
            effects.push(new_leader);
        }
        learner.pinned_after = None;
        learner.synced_to = end;
        learner.step = LearnerStep::AwaitNewLeaderAck;
        self.trim(server);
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
            let last = server.log.last();
            let has_unacked = !learner.observer && last > learner.acked;
            learner.oldest_unacked = has_unacked.then_some((last, server.now));
        }
        match self.stage {
            LeaderStage::AwaitSyncQuorum => self.try_establish_epoch(server, effects),
            LeaderStage::Broadcasting => {
                effects.push(Effect::Send {
                    link,
                    message: Message::UpToDate,
                });
                self.advance(server, effects)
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

fn send_committed(link: LinkId, proposal: Proposal, effects: &mut Vec<Effect>) {
    let zxid = proposal.zxid;
    for message in [Message::Proposal(proposal.into()), Message::Commit { zxid }] {
        effects.push(Effect::Send { link, message });
    }
}
