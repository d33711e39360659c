//! Leadership transfers: because an operator asks for one, because this server's disk can't keep
//! up, or because a follower has a higher priority. A newly elected server (a *candidate*) whose
//! disk hangs also withdraws here.
//!
//! A change of leader blocks all writes for a few disk syncs. So a leader only steps down for a
//! slow disk that has already caused a longer delay than that (ADR 0051).

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::effect::{Effect, Handover, Role};
use crate::message::{Message, PeerKind, RecoveryStatus, TransferReason};
use crate::server::Server;
use crate::sync_time::ELECTION_SYNCS;

/// How long the learners have to leave a leader that transfers its leadership.
const RETIRE_MS: u64 = 100;
/// How many heartbeat timeouts a candidate may spend on writing an epoch before it withdraws.
const STALL_TIMEOUTS: u64 = 2;
/// At each heartbeat, the estimate of a learner's latency falls by `1 / LATENCY_DECAY` of its
/// value.
const LATENCY_DECAY: u64 = 32;

/// How the leader's disk compares with its followers'. Times are in heartbeats.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskLag {
    /// The durable zxid at the last heartbeat.
    durable: Zxid,
    /// For how long a quorum of followers has been ahead of the disk, without a break.
    lagging_heartbeats: u64,
    /// For how long the disk has had work without completing any sync. It doesn't start again when a
    /// learner that waits for the disk reconnects.
    stalled_heartbeats: u64,
    /// For how long the election has been waiting for this disk alone.
    blocking_heartbeats: u64,
}

impl LearnerLink {
    /// Whether the learner waits for records from the leader's disk. Under another leader, it could
    /// complete a quorum.
    const fn awaits_log(&self) -> bool {
        self.progress.reading_upto().is_some()
    }

    /// How long an election would take if all disks were like this learner's, in ms.
    pub(super) const fn election_ms(&self) -> u64 {
        self.ack_latency_ms.saturating_mul(ELECTION_SYNCS)
    }
}

/// A transfer that waits until its target has shown that its process and its disk work.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    to: ServerId,
    reason: TransferReason,
    /// The round of pings that the target must answer.
    round: u64,
    /// The zxid that the target must acknowledge.
    zxid: Zxid,
    /// When the leader gives up, and goes on leading.
    deadline: Time,
}

impl Leader {
    /// Starts to transfer the leadership to `to`, if that server can lead.
    pub(crate) fn on_transfer(
        &mut self,
        to: ServerId,
        reason: TransferReason,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) {
        let Some(target) = self.successors(server).find(|it| it.peer == to) else {
            return;
        };
        let timeout_ms = target.timeout_ms(server);
        let timeout_ms = timeout_ms.unwrap_or(server.config.heartbeat_timeout_ms);
        // The last proposal may wait for the sync in progress, and then for its own.
        let timeout_ms = timeout_ms.saturating_add(target.ack_latency_ms.saturating_mul(2));
        self.ping_now(server, effects);
        self.transfer = Some(Transfer {
            to,
            reason,
            round: self.ping_round,
            zxid: server.log.last(),
            deadline: server.in_ms(timeout_ms),
        });
    }

    /// Whether a transfer is still waiting for its target.
    pub(crate) fn is_transferring(&self, server: &Server) -> bool {
        self.transfer.is_some_and(|it| it.deadline >= server.now)
    }

    /// The learners that could lead next. A server that can't be elected must not begin an epoch:
    /// if it failed halfway, it could be ahead of every candidate.
    fn successors<'a>(&'a self, server: &'a Server) -> impl Iterator<Item = &'a LearnerLink> {
        let is_established = self.stage == LeaderStage::Broadcasting;
        self.learners.values().filter(move |learner| {
            is_established
                && learner.is_synced_follower()
                && server.membership.may_lead(learner.peer)
        })
    }

    /// Steps down if the target of the transfer is ready. No write is lost: all proposals have been
    /// sent to the target, and it must complete discovery like any elected leader.
    pub(super) fn complete_transfer(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let Some(transfer) = self.transfer else {
            return;
        };
        let is_ready = |it: &LearnerLink| {
            it.peer == transfer.to
                && it.last_pong_round >= transfer.round
                && it.acked >= transfer.zxid
                && it.progress.sent >= server.log.last()
        };
        if transfer.deadline < server.now || !self.successors(server).any(is_ready) {
            return;
        }
        // The message only names the successor, and commits nothing. This leader's last zxid could
        // look like a gap to the learners: after a snapshot it can have counter 0, which no record
        // has.
        let (zxid, leader) = (Zxid::ZERO, transfer.to);
        let mut links = self.links_in_step(|step| matches!(step, LearnerStep::Synced));
        // Tell the successor first, so that it's ready when the others connect.
        links.sort_by_key(|link| self.learner(*link) != Some(leader));
        for link in links {
            // Apache's servers only know this message from reconfigurations. They ignore
            // the new leader, and hold an election when their link closes.
            let message = Message::CommitAndActivate {
                zxid,
                leader,
                reason: transfer.reason,
            };
            effects.push(Effect::Send { link, message });
        }
        self.stage = LeaderStage::Retiring { successor: leader };
        self.deadline = server.in_ms(RETIRE_MS);
        server.last_handover = Some(Handover {
            epoch: self.epoch,
            to: leader,
            reason: transfer.reason,
        });
        server.announce_role(Role::Looking, effects);
    }

    /// Whether the learners that satisfy `predicate` are a quorum without this server.
    fn has_quorum_of_others(
        &self,
        server: &Server,
        predicate: impl Fn(&LearnerLink) -> bool,
    ) -> bool {
        server
            .membership
            .has_quorum(|id| self.has_learner(id, &predicate))
    }

    /// Whether this server has been elected, but should withdraw because its disk may hang.
    ///
    /// The other disks may be no faster, and then candidates would withdraw in turn forever. So a
    /// server only withdraws if it has seen no other withdrawal, and has spent most of the time
    /// since its election on one write that is much slower than its recent ones.
    pub(crate) fn is_stuck_candidate(&self, server: &Server) -> bool {
        let waited_ms = server
            .config
            .heartbeats_ms(self.disk_lag.blocking_heartbeats);
        self.blocks_election(server)
            && waited_ms / STALL_TIMEOUTS >= server.config.heartbeat_timeout_ms
            && waited_ms >= server.now.millis_since(self.elected_at) / 4 * 3
            && waited_ms >= server.sync_time.election_ms(&server.config)
            && !server.has_seen_withdrawal
    }

    /// Records that this candidate withdraws, so that the next election chooses another server.
    pub(crate) fn withdraw(&self, server: &mut Server) {
        server.has_seen_withdrawal = true;
        server.connectivity.on_lost_quorum();
        // Without client writes, nothing else records that the disk is slow. If this server has the
        // highest priority, it would be handed the leadership and withdraw again, forever.
        server
            .sync_time
            .on_slow_epoch(self.disk_lag.blocking_heartbeats);
    }

    /// Whether the learners are a quorum by themselves, and only wait for this server to write an
    /// epoch.
    fn blocks_election(&self, server: &Server) -> bool {
        self.has_quorum_of_others(server, |it| match self.stage {
            LeaderStage::AwaitAcceptedEpoch => it.recovery_status == RecoveryStatus::Intact,
            LeaderStage::AwaitSyncQuorum => it.is_synced(),
            LeaderStage::AwaitEpochQuorum
            | LeaderStage::AwaitAckEpochQuorum
            | LeaderStage::AwaitCurrentEpoch
            | LeaderStage::Broadcasting
            | LeaderStage::Retiring { .. } => false,
        })
    }

    /// At each heartbeat: updates what is known about this server's disk and the learners'.
    pub(super) fn measure_disks(&mut self, server: &mut Server) {
        server.sync_time.on_heartbeat(&server.log);
        // A silent learner's disk hasn't become any faster.
        for learner in self
            .learners
            .values_mut()
            .filter(|it| it.is_responsive(server))
        {
            learner.ack_latency_ms -= learner.ack_latency_ms.div_ceil(LATENCY_DECAY);
        }
        let durable = server.log.durable.max(Zxid::new(self.epoch, 0));
        let is_behind =
            self.has_quorum_of_others(server, |it| it.acked > durable || it.awaits_log());
        let has_work = is_behind || durable < server.log.last();
        let before = self.disk_lag;
        let count = |continues: bool, count: u64| if continues { count + 1 } else { 0 };
        self.disk_lag = DiskLag {
            durable,
            lagging_heartbeats: count(is_behind, before.lagging_heartbeats),
            stalled_heartbeats: count(
                has_work && durable == before.durable,
                before.stalled_heartbeats,
            ),
            blocking_heartbeats: count(self.blocks_election(server), before.blocking_heartbeats),
        };
    }

    /// Whether a follower is so far ahead of this server's disk that it should lead instead: by
    /// half of the backlog at which commits stop, or by `syncLimit` while a learner waits for the
    /// log. And it must have been ahead for longer than an election would take.
    ///
    /// A hanging disk alone is no reason: this server couldn't follow, and would lose its clients.
    fn outpaces_disk(&self, learner: &LearnerLink, server: &Server) -> bool {
        let (lag, config) = (self.disk_lag, &server.config);
        let hangs = config.heartbeats_ms(lag.stalled_heartbeats) >= config.sync_timeout_ms()
            && self.learners.values().any(LearnerLink::awaits_log);
        let is_far_ahead = server
            .log
            .half_backlog_zxid(config)
            .is_some_and(|at| learner.acked >= at);
        let min_ms = learner.election_ms().max(config.heartbeat_timeout_ms);
        learner.is_responsive(server)
            && (is_far_ahead || (hangs && learner.acked > lag.durable))
            && config.heartbeats_ms(lag.lagging_heartbeats) >= min_ms
    }

    /// At each heartbeat: begins a transfer if another server would be a better leader.
    pub(super) fn consider_transfer(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        if self.is_transferring(server) {
            return;
        }
        let config = &server.config;
        // If a quorum needs this disk, it would need it under another leader, too.
        let is_faster = |it: &LearnerLink| self.outpaces_disk(it, server);
        let is_too_slow = self.has_quorum_of_others(server, |it| is_faster(it) || it.awaits_log());
        // A follower with a higher priority may just have handed over in order to shut down, so it
        // must follow for a while first. A leader with priority 0 waits less.
        let min_stable_ms = match config.priority {
            0 => config.heartbeat_timeout_ms,
            _ => server.ticks_ms(config.sync_limit),
        };
        // Apache's servers only follow a successor that already has a quorum. Without one, the transfer
        // would end in an election, which this server could win again and again.
        let can_succeed = || {
            let is_told = |id| self.has_learner(id, |it| it.kind() == PeerKind::RooKeeper);
            let membership = &server.membership;
            membership.has_quorum(|id| id == server.me() || is_told(id))
        };
        // A transfer for priority isn't urgent, so it waits until the target's disk is fast.
        let is_preferred = |it: &LearnerLink| {
            it.priority > config.priority
                && can_succeed()
                && it.election_ms() <= config.tick_ms.max(config.heartbeat_timeout_ms)
                && server.now.millis_since(it.stable_since) >= min_stable_ms
        };
        let is_suitable = |it: &&LearnerLink| {
            it.kind() == PeerKind::RooKeeper
                && it.is_responsive(server)
                && !server.connectivity.is_unreachable(it.peer)
                && (is_preferred(it) || (is_too_slow && is_faster(it)))
        };
        let suitable = self.successors(server).filter(is_suitable);
        let best = suitable.max_by_key(|it| (it.priority, it.acked));
        let Some(to) = best.map(|it| it.peer) else {
            return;
        };
        for learner in self.learners.values_mut().filter(|it| it.peer == to) {
            learner.stable_since = server.now;
        }
        let reason = if is_too_slow {
            TransferReason::SlowDisk
        } else {
            TransferReason::Priority
        };
        self.on_transfer(to, reason, server, effects);
    }
}
