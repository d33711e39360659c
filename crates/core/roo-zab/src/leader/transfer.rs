//! Transfers of the leadership: because an operator asks for one, because this server's disk can't
//! keep up, or because a follower has a higher priority.
//!
//! An election stops all writes for a few syncs, so a leader only causes one that costs less than
//! what it cures (ADR 0051).

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Time, Zxid};

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::effect::{Effect, Role};
use crate::message::{Message, PeerKind, Standing};
use crate::server::Server;
use crate::sync_time::ELECTION_SYNCS;

/// How long the learners have to leave a leader that transfers its leadership.
const RETIRE_MS: u64 = 100;
/// The first candidate may take this many heartbeat timeouts to write an epoch.
const STALL_TIMEOUTS: u64 = 2;
/// At each heartbeat, the estimate of a learner's latency falls by one part in this many.
const LATENCY_DECAY: u64 = 32;

/// How the leader's disk compares with its followers'. Times are in heartbeats.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskLag {
    /// The durable zxid at the last heartbeat.
    durable: Zxid,
    /// For how long a quorum of followers has been ahead of the disk, without a break.
    behind: u64,
    /// For how much of that time the disk has finished nothing.
    stalled: u64,
    /// For how long the election has been waiting for this disk alone.
    blocking: u64,
}

impl LearnerLink {
    /// Whether the learner waits for records from the leader's disk. Under another leader, it could
    /// complete a quorum.
    const fn awaits_log(&self) -> bool {
        matches!(self.step, LearnerStep::ReadingLog(_))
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
    /// The target must answer this round of pings, and acknowledge this zxid.
    round: u64,
    zxid: Zxid,
    /// When the leader gives up, and goes on leading.
    deadline: Time,
}

impl Leader {
    /// Begins to let another voter lead.
    pub(crate) fn on_transfer(
        &mut self,
        to: ServerId,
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
            round: self.ping_round,
            zxid: server.log.last(),
            deadline: server.in_ms(timeout_ms),
        });
    }

    /// Whether a transfer is still waiting for its target.
    pub(crate) fn is_transferring(&self, server: &Server) -> bool {
        self.transfer.is_some_and(|it| it.deadline >= server.now)
    }

    /// The learners that could lead next. A server that can't be elected must not begin an epoch: if
    /// it failed halfway, it could be ahead of every candidate.
    fn successors<'a>(&'a self, server: &'a Server) -> impl Iterator<Item = &'a LearnerLink> {
        let is_established = self.stage == LeaderStage::Broadcasting;
        self.learners.values().filter(move |learner| {
            is_established && learner.follows() && server.membership.may_lead(learner.peer)
        })
    }

    /// Steps down if the target is ready. Everything that this server has proposed is on its way to
    /// it, and a leader that lacks something can't collect a quorum, so nothing is lost.
    pub(super) fn complete_transfer(&mut self, server: &mut Server, effects: &mut Vec<Effect>) {
        let Some(transfer) = self.transfer else {
            return;
        };
        let is_ready = |it: &LearnerLink| {
            it.peer == transfer.to && it.pong >= transfer.round && it.acked >= transfer.zxid
        };
        if transfer.deadline < server.now || !self.successors(server).any(is_ready) {
            return;
        }
        // The learners already know what is committed. They may not have this leader's last zxid: if
        // its history is from a snapshot, that can be the first of an epoch, which no record has.
        let (zxid, leader) = (Zxid::ZERO, transfer.to);
        let mut links = self.links_at(|step| matches!(step, LearnerStep::Live));
        links.sort_by_key(|link| self.learner(*link) != Some(leader));
        for link in links {
            // Apache's servers only know this message from reconfigurations. They ignore
            // the new leader, and hold an election when their link closes.
            let message = Message::CommitAndActivate { zxid, leader };
            effects.push(Effect::Send { link, message });
        }
        self.stage = LeaderStage::Retiring { successor: leader };
        self.deadline = server.in_ms(RETIRE_MS);
        server.announce(Role::Looking, effects);
    }

    /// Whether the learners that fulfil a condition are a quorum without this server.
    fn has_quorum_of_others(
        &self,
        server: &Server,
        fulfils: impl Fn(&LearnerLink) -> bool,
    ) -> bool {
        server
            .membership
            .has_quorum(|id| self.has_learner(id, &fulfils))
    }

    /// Whether this server has been elected, but should let another one try because its disk may hang.
    ///
    /// The other disks may be no faster. So only the first candidate gives way, and only if most of its
    /// election has been spent on one write that is much slower than its recent ones. That wastes less
    /// than one of its syncs.
    pub(crate) fn is_stuck_candidate(&self, server: &Server) -> bool {
        let waited_ms = server.config.heartbeats_ms(self.disk_lag.blocking);
        self.blocks_election(server)
            && waited_ms / STALL_TIMEOUTS >= server.config.heartbeat_timeout_ms
            && waited_ms >= server.now.millis_since(self.elected_at) / 4 * 3
            && waited_ms >= server.sync_time.election_ms(&server.config)
            && !server.has_seen_withdrawal
    }

    /// Notes that this candidate gives way.
    pub(crate) fn withdraw(&self, server: &mut Server) {
        server.has_seen_withdrawal = true;
        server.connectivity.on_lost_quorum();
        // Without writes, nothing else shows that the disk is slow. A server with a higher priority
        // would be named and give way again for ever.
        server.sync_time.on_slow_epoch(self.disk_lag.blocking);
    }

    /// Whether learners that could do without this server only wait for it to write an epoch.
    fn blocks_election(&self, server: &Server) -> bool {
        self.has_quorum_of_others(server, |it| match self.stage {
            LeaderStage::AwaitAcceptedEpoch => it.standing == Standing::Intact,
            LeaderStage::AwaitSyncQuorum => it.is_live(),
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
        // A silent learner's estimate decides how long to wait for it.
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
        let before = self.disk_lag;
        let count = |goes_on: bool, count: u64| if goes_on { count + 1 } else { 0 };
        self.disk_lag = DiskLag {
            durable,
            behind: count(is_behind, before.behind),
            stalled: count(is_behind && durable == before.durable, before.stalled),
            blocking: count(self.blocks_election(server), before.blocking),
        };
    }

    /// Whether a follower is so far ahead of this server's disk that it should lead instead: by half
    /// of the backlog at which commits stop, or by `syncLimit` while a learner waits for the log.
    /// And it must have been ahead for longer than an election would take.
    ///
    /// A hanging disk alone is no reason: this server couldn't follow, and would lose its clients.
    fn outpaces_disk(&self, learner: &LearnerLink, server: &Server) -> bool {
        let (lag, config) = (self.disk_lag, &server.config);
        let hangs = config.heartbeats_ms(lag.stalled) >= config.sync_timeout_ms()
            && self.learners.values().any(LearnerLink::awaits_log);
        let is_far_ahead = server
            .log
            .half_backlog()
            .is_some_and(|at| learner.acked >= at);
        let min_ms = learner.election_ms().max(config.heartbeat_timeout_ms);
        learner.is_responsive(server)
            && (is_far_ahead || (hangs && learner.acked > lag.durable))
            && config.heartbeats_ms(lag.behind) >= min_ms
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
        // A server that has just handed over may be about to stop.
        let steady_ms = match config.priority {
            0 => config.heartbeat_timeout_ms,
            _ => server.ticks_ms(config.sync_limit),
        };
        // A preference can wait until the disks are fast again.
        let is_preferred = |it: &LearnerLink| {
            it.priority > config.priority
                && it.election_ms() <= config.tick_ms.max(config.heartbeat_timeout_ms)
                && server.now.millis_since(it.steady_since) >= steady_ms
        };
        let is_able = |it: &&LearnerLink| {
            it.kind() == PeerKind::RooKeeper
                && it.is_responsive(server)
                && !server.connectivity.is_unreachable(it.peer)
                && (is_preferred(it) || (is_too_slow && is_faster(it)))
        };
        let able = self.successors(server).filter(is_able);
        let best = able.max_by_key(|it| (it.priority, it.acked));
        let Some(to) = best.map(|it| it.peer) else {
            return;
        };
        for learner in self.learners.values_mut().filter(|it| it.peer == to) {
            learner.steady_since = server.now;
        }
        self.on_transfer(to, server, effects);
    }
}
