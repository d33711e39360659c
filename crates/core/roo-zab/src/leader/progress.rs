//! Flow control for the records that a leader sends to its learners (followers and observers). The
//! leader tracks the last zxid sent to each, and only queues a bounded number of bytes for it. A
//! learner with a slow connection falls behind, and later gets its records from memory or from the
//! log (ADR 0067).

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::Zab;
use crate::batch::Batch;
use crate::effect::{Effect, HistoryJob, HistoryPurpose, LinkEffect};
use crate::injected_bugs::Bug;
use crate::message::{LinkId, Message, PeerKind, TransferReason};
use crate::proposal::Proposal;
use crate::server::Server;

/// The overhead of a record's PROPOSAL and COMMIT in a link's queue, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// How much of the leader's history has been sent to a learner.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// The learner has the records up to here, or will get them from its link.
    ///
    /// Invariant: the link also tells it which of these are committed.
    pub(super) sent: Zxid,
    /// The zxid in the last DURABLE on this link; at most `sent`.
    pub(super) announced: Zxid,
    state: ProgressState,
    /// The bytes from memory that may still be in the link's queue.
    queued_bytes: usize,
    /// The part of `queued_bytes` from before the pending [`LinkEffect::AwaitSpace`], if there is one.
    awaited_bytes: Option<usize>,
}

/// Where a learner's next records come from. The limit on its queue applies in addition.
///
/// ```text
/// ReadingLog <--> Replicating <--> Paused
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ProgressState {
    /// They are sent from memory.
    #[default]
    Replicating,
    /// They are no longer in memory, and are being read from the log. `upto` is the last of them.
    ReadingLog { upto: Zxid },
    /// None are sent. A learner that is behind is paused between NEWLEADER and UPTODATE, so that
    /// UPTODATE doesn't wait behind its backlog.
    Paused,
}

impl Progress {
    /// The last of the records that are being read from the log, if any are.
    pub(super) const fn reading_upto(&self) -> Option<Zxid> {
        match self.state {
            ProgressState::ReadingLog { upto } => Some(upto),
            ProgressState::Replicating | ProgressState::Paused => None,
        }
    }

    /// Continues from memory, after the log has provided the records up to `upto`.
    pub(super) fn on_log_read(&mut self, upto: Zxid) {
        (self.state, self.sent) = (ProgressState::Replicating, self.sent.max(upto));
    }

    /// Continues after a snapshot that reaches at least `zxid`, and ignores the rest of the log.
    pub(super) const fn on_snapshot_begun(&mut self, zxid: Zxid) {
        (self.state, self.sent) = (ProgressState::Replicating, zxid);
    }

    pub(super) fn pause(&mut self) {
        debug_assert_eq!(self.state, ProgressState::Replicating);
        self.state = ProgressState::Paused;
    }

    /// Ends a pause. A learner that wasn't paused may have fallen behind since NEWLEADER, and keeps
    /// reading the log.
    pub(super) fn resume(&mut self) {
        if self.state == ProgressState::Paused {
            self.state = ProgressState::Replicating;
        }
    }
}

/// How far a history is committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommitPoint {
    pub(super) zxid: Zxid,
    /// The leader after the record `zxid`.
    pub(super) leader: ServerId,
}

impl CommitPoint {
    /// A commit point after which this server still leads.
    pub(super) const fn new(zxid: Zxid, server: &Server) -> Self {
        Self {
            zxid,
            leader: server.me(),
        }
    }
}

impl LearnerLink {
    /// The learner still needs the records after this zxid, so the leader tries to keep them in memory.
    pub(super) fn pinned_after(&self) -> Option<Zxid> {
        let progress = &self.progress;
        (self.is_catching_up() || self.receives_broadcasts())
            .then(|| progress.reading_upto().unwrap_or(progress.sent))
    }

    /// Apache's learners can't fall behind after NEWLEADER, because they need the leader's other
    /// packets at the right place among the commits.
    fn has_flow_control(&self) -> bool {
        self.kind() == PeerKind::RooKeeper || self.is_catching_up()
    }

    fn may_send(&self, server: &Server) -> bool {
        let progress = &self.progress;
        let has_room = progress.queued_bytes < server.config.max_queued_bytes();
        progress.state == ProgressState::Replicating && (has_room || !self.has_flow_control())
    }

    /// Asks to be told when the link's queue is short again. Asking at half of the limit keeps a
    /// fast link from running out of records.
    fn await_space_if_due(&mut self, link: LinkId, server: &Server, effects: &mut Vec<Effect>) {
        let Progress {
            queued_bytes,
            awaited_bytes,
            ..
        } = self.progress;
        if awaited_bytes.is_none()
            && queued_bytes > server.config.max_queued_bytes() / 2
            && self.has_flow_control()
        {
            self.progress.awaited_bytes = Some(queued_bytes);
            effects.push(Effect::Link(LinkEffect::AwaitSpace { link }));
        }
    }

    /// Sends a follower the new batch that comes after `previous`, unless it has fallen behind.
    pub(super) fn send_batch(
        &mut self,
        link: LinkId,
        previous: Zxid,
        batch: &Batch,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        if self.progress.sent >= previous && self.may_send(server) {
            self.progress.sent = batch.last();
            self.progress.queued_bytes += batch.bytes() + batch.count() * RECORD_OVERHEAD_BYTES;
            let message = Message::Proposal(batch.clone());
            effects.push(Effect::Send { link, message });
            self.await_space_if_due(link, server, effects);
        }
    }

    /// Sends the records that the learner lacks, as far as its link has room. Only a follower that
    /// has been sent NEWLEADER gets uncommitted ones.
    pub(super) fn send_records(
        &mut self,
        link: LinkId,
        commit: CommitPoint,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let window = &server.log.window;
        if self.progress.sent < window.base() && self.may_send(server) {
            let from = window.log_read_start(self.progress.sent);
            if from <= window.base() {
                return self.read_log(link, from, HistoryPurpose::Continue, server, effects);
            }
            // The base has counter 0, so it's no record.
            self.progress.sent = window.base();
        }
        let gets_proposals = !self.observer && self.receives_broadcasts();
        for record in window.after(self.progress.sent) {
            if !self.may_send(server) || (record.zxid > commit.zxid && !gets_proposals) {
                break;
            }
            self.progress.queued_bytes += record.txn.len() + RECORD_OVERHEAD_BYTES;
            self.send_record(link, record, commit, server, effects);
        }
        self.await_space_if_due(link, server, effects);
    }

    /// Sends the next record, with its commit if it has one.
    pub(super) fn send_record(
        &mut self,
        link: LinkId,
        record: &Proposal,
        commit: CommitPoint,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let zxid = record.zxid;
        self.progress.sent = zxid;
        let mut send = |message| effects.push(Effect::Send { link, message });
        if !self.observer || self.is_catching_up() {
            send(Message::Proposal(record.clone().into()));
        }
        if zxid > commit.zxid {
            return;
        }
        if self.is_catching_up() {
            return send(Message::Commit { zxid });
        }
        let leader = if zxid == commit.zxid {
            commit.leader
        } else {
            server.me()
        };
        send(self.commit_message(record, leader));
    }

    /// Tells a follower that the records up to `last`, as far as it has them, are about to be
    /// committed. Only `last` can be a reconfiguration, and `leader` leads after it.
    pub(super) fn send_commits(
        &self,
        link: LinkId,
        last: &Proposal,
        leader: ServerId,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let mut send = |message| effects.push(Effect::Send { link, message });
        let (log, zxid) = (&server.log, self.progress.sent.min(last.zxid));
        // The follower needs no COMMIT for what it has received as committed before NEWLEADER, or
        // commits by itself.
        let by_itself = self.acked.min(self.progress.announced);
        let known = log.committed.max(self.synced_to).max(by_itself);
        if self.kind() == PeerKind::Apache {
            let earlier = log.window.after(known).take_while(|it| it.zxid < zxid);
            earlier.for_each(|it| send(Message::Commit { zxid: it.zxid }));
        }
        if zxid > known && zxid.counter() > 0 {
            send(if zxid == last.zxid {
                self.commit_message(last, leader)
            } else {
                Message::Commit { zxid }
            });
        }
    }

    fn commit_message(&self, record: &Proposal, leader: ServerId) -> Message {
        let (zxid, reason) = (record.zxid, TransferReason::Reconfiguration);
        match (self.observer, &record.ensemble) {
            (false, None) => Message::Commit { zxid },
            (false, Some(_)) => Message::CommitAndActivate {
                zxid,
                leader,
                reason,
            },
            (true, None) => Message::Inform(record.clone()),
            (true, Some(_)) => Message::InformAndActivate {
                proposal: record.clone(),
                leader,
            },
        }
    }

    /// Requests the records that are no longer in memory from the log. The reader paces itself.
    pub(super) fn read_log(
        &mut self,
        link: LinkId,
        from: Zxid,
        purpose: HistoryPurpose,
        server: &Server,
        effects: &mut Vec<Effect>,
    ) {
        let upto = server.log.window.base();
        self.progress.state = ProgressState::ReadingLog { upto };
        effects.push(Effect::ReadHistory(HistoryJob {
            link,
            from,
            upto,
            purpose,
        }));
    }
}

impl Leader {
    /// Handles [`crate::Event::LinkHasSpace`].
    pub(crate) fn on_space(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        learner.progress.queued_bytes -= learner.progress.awaited_bytes.take().unwrap_or(0);
        if learner.is_catching_up() {
            learner.last_activity_at = server.now;
        }
        self.replicate(link, server, effects);
    }

    /// Continues to send records to a learner that has had to wait.
    pub(super) fn replicate(
        &mut self,
        link: LinkId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        if matches!(learner.step, LearnerStep::SendingRecords { .. }) {
            self.continue_sync(link, server, effects);
        } else if learner.receives_broadcasts() && self.stage == LeaderStage::Broadcasting {
            let commit = CommitPoint::new(server.log.committed, server);
            learner.send_records(link, commit, server, effects);
        }
        self.trim(server);
    }
}

impl Zab {
    /// This leader's synchronised learners that run RooKeeper, and so may be behind.
    pub fn rookeeper_learners(&self) -> impl Iterator<Item = (LinkId, ServerId)> {
        let learners = self
            .leader()
            .into_iter()
            .flat_map(|leader| &leader.learners);
        let learners =
            learners.filter(|(_, it)| it.is_synced() && it.kind() == PeerKind::RooKeeper);
        learners.map(|(link, it)| (*link, it.peer))
    }

    /// Whether a message on this leader's `link` could still overtake the commit of `zxid`.
    #[must_use]
    pub fn is_commit_unsent(&self, link: LinkId, zxid: Zxid) -> bool {
        let learner = self.leader().and_then(|leader| leader.learners.get(&link));
        let is_unsent = |it: &LearnerLink| zxid > it.progress.sent.min(self.server.log.committed);
        zxid.counter() > 0
            && learner.is_some_and(is_unsent)
            && !self.server.injected_bugs.has(Bug::OvertakenCommits)
    }

    /// This leader's learners still need the records after this zxid, so the logs should keep them.
    #[must_use]
    pub fn slowest_learner_zxid(&self) -> Option<Zxid> {
        let learners = self.leader()?.learners.values();
        learners
            .filter(|it| it.pinned_after().is_some())
            .map(|it| it.progress.sent)
            .min()
    }
}
