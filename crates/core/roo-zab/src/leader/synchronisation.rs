//! Synchronisation: the leader brings its learners' histories up to date, and a quorum adopts its
//! epoch.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ids::Zxid;

use super::{Leader, LeaderStage, LearnerStep, LogProgress};
use crate::effect::{CloseReason, Effect, HistoryJob, HistoryPurpose};
use crate::event::History;
use crate::history::{self, Plan};
use crate::message::{LinkId, Message, Proposal, Standing};
use crate::rebreak::Bug;
use crate::server::{NextRole, Server};

/// What the two messages for a committed record take in a link's queue, besides the record.
const MESSAGE_BYTES: usize = 128;

impl Leader {
    /// Starts to synchronise the learners. This server's history is durable, and is the epoch's initial
    /// history.
    pub(super) fn begin_sync_stage(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        self.stage = LeaderStage::AwaitSyncQuorum;
        self.deadline = server.in_ticks(server.config.init_limit);
        if server.config.reconfig_enabled && server.membership.latest().version == 0 {
            let first = server.membership.first(Zxid::new(self.epoch, 0).0);
            server.membership.propose(&Arc::new(first), effects);
        }
        for link in self.links_at(|step| matches!(step, LearnerStep::Promised { .. })) {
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

    pub(super) fn begin_sync(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get(&link) else {
            return;
        };
        let plan = history::plan(
            &server.log.window,
            self.sync_end(server),
            server.log.delivered,
            learner.history,
            server.config.force_snapshot_sync,
        );
        if plan != Plan::ReadLog {
            return self.carry_out(plan, link, server, effects);
        }
        let known = learner.history.last;
        self.read_log(link, known, HistoryPurpose::Begin, server, effects);
    }

    /// Reads the records after `known` that are no longer in memory.
    fn read_log(
        &mut self,
        link: LinkId,
        known: Zxid,
        purpose: HistoryPurpose,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        let (window, opened) = (&server.log.window, purpose == HistoryPurpose::Continue);
        let from = if opened {
            window.logged_from(known)
        } else {
            known
        };
        let upto = window.base();
        learner.pin = Some(upto);
        learner.step = LearnerStep::ReadingLog(LogProgress {
            anchor: None,
            opened,
            known,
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
    fn carry_out(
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
                    learner.pin = Some(server.log.delivered);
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
        learner.heard = server.now;
        if let LearnerStep::AwaitSpace { sent } = learner.step {
            self.send_records(link, sent, server, effects);
            return NextRole::Stay;
        }
        let LearnerStep::ReadingLog(progress) = learner.step else {
            return NextRole::Stay;
        };
        match history {
            History::Unavailable if progress.opened => {
                // Some of the records have already been sent, so the learner must reconnect and
                // start again.
                return self.drop_learner(link, CloseReason::Gap, server, effects);
            }
            History::Unavailable => self.carry_out(Plan::Snapshot, link, server, effects),
            History::Records { records, end } => {
                self.on_records(link, progress, records, end, server, effects);
            }
        }
        NextRole::Stay
    }

    /// `is_end`: these are the last records.
    fn on_records(
        &mut self,
        link: LinkId,
        mut progress: LogProgress,
        records: Vec<Proposal>,
        is_end: bool,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get(&link) else {
            return;
        };
        let (history, last) = (learner.history, progress.known);
        let base = learner.pin.unwrap_or(server.log.window.base());
        let zxids = || records.iter().map(|record| record.zxid);
        progress.anchor = zxids().rfind(|zxid| *zxid <= last).or(progress.anchor);
        if !progress.opened {
            if !is_end && zxids().all(|zxid| zxid <= last) {
                return self.read_on(link, progress);
            }
            let end = self.sync_end(server);
            let plan = progress.anchor.map_or(Plan::Snapshot, |common| {
                history::from_common_point(history, common, end)
            });
            match plan {
                Plan::Diff { after } => self.send_diff(link, after, server, effects),
                Plan::Trunc { to } => effects.push(Effect::Send {
                    link,
                    message: Message::Trunc { to },
                }),
                Plan::ReadLog | Plan::Snapshot => {
                    return self.carry_out(Plan::Snapshot, link, server, effects);
                }
            }
            progress.opened = true;
        }
        for record in records.into_iter().filter(|record| record.zxid > last) {
            send_committed(link, record, effects);
        }
        if is_end {
            self.send_records(link, base, server, effects);
        } else {
            self.read_on(link, progress);
        }
    }

    fn read_on(&mut self, link: LinkId, progress: LogProgress) {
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
        let pin = learner.pin.unwrap_or(zxid);
        assert!(zxid >= pin, "the snapshot {zxid} lies before {pin}");
        learner.heard = server.now;
        let connected = learner.steady_since;
        self.on_sync_progress(connected, server);
        self.send_records(link, zxid, server, effects);
    }

    /// Sends the records after `after`. If they are many, it sends only the first ones, and goes on
    /// when the learner has read them: it may be loading a snapshot for minutes, while clients write.
    fn send_records(
        &mut self,
        link: LinkId,
        after: Zxid,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let (window, end) = (&server.log.window, self.sync_end(server));
        if after < window.base() && window.logged_from(after) <= window.base() {
            return self.read_log(link, after, HistoryPurpose::Continue, server, effects);
        }
        let committed = || window.after(after).take_while(|record| record.zxid <= end);
        let mut bytes = 0;
        let Some(count) = committed().position(|record| {
            let is_full = bytes > server.config.part_bytes();
            bytes += record.txn.len() + MESSAGE_BYTES;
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
        learner.pin = Some(sent);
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
        // Compat: C-72
        // A reconfiguration that is proposed during the epoch isn't committed yet, but the learner
        // would activate an ensemble in NEWLEADER. It receives the new ensemble with its proposal.
        let ensemble = if self.stage == LeaderStage::AwaitSyncQuorum {
            server.membership.latest()
        } else {
            &server.membership.current
        };
        let new_leader = Effect::Send {
            link,
            message: Message::NewLeader {
                epoch: self.epoch,
                ensemble: Arc::clone(ensemble),
            },
        };
        let is_early =
            server.rebreak.has(Bug::Zk3104) && matches!(learner.step, LearnerStep::SendingSnapshot);
        if is_early {
            effects.push(new_leader.clone());
        }
        for proposal in server.log.window.after(after) {
            if proposal.zxid <= end {
                send_committed(link, proposal.clone(), effects);
            } else if !learner.observer {
                effects.push(Effect::Send {
                    link,
                    message: Message::Proposal(proposal.clone()),
                });
            }
        }
        if !is_early {
            effects.push(new_leader);
        }
        learner.pin = None;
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
            learner.step = LearnerStep::Live;
            (learner.standing, learner.steady_since) = (Standing::Intact, server.now);
            learner.acked = learner.synced_to;
            let last = server.log.last();
            let owes = !learner.observer && last > learner.acked;
            learner.owed = owes.then_some((last, server.now));
        }
        match self.stage {
            LeaderStage::AwaitSyncQuorum => self.settle_sync(server, effects),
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

    /// Establishes the epoch if this server and a quorum have adopted it. Its history is then committed.
    pub(super) fn settle_sync(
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
        let in_history = server.log.deliver(effects);
        // NEWLEADER announced this ensemble, whether it came from a proposal or from votes.
        let announced = Arc::clone(server.membership.latest());
        for ensemble in in_history.iter().chain([&announced]) {
            server.membership.activate(ensemble, effects);
        }
        self.announce(server, effects);
        for (link, learner) in &self.learners {
            if learner.is_live() {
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
    for message in [Message::Proposal(proposal), Message::Commit { zxid }] {
        effects.push(Effect::Send { link, message });
    }
}
