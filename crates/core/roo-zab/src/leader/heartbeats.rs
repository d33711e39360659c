//! Heartbeats: the leader pings its learners, measures their round-trip times, and steps down if no
//! quorum answers.

use alloc::vec::Vec;

use roo_proto::ids::Time;

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::PeerKind;
use crate::Zab;
use crate::effect::{CloseReason, Effect};
use crate::message::LinkId;
use crate::server::{NextRole, Server};
use crate::silence::Silence;

/// With each sample, the estimate of the round-trip time falls by at most `1 / RTT_DECAY` of its
/// value.
const RTT_DECAY: u64 = 16;

/// The slowest link for which a leader waits: 64 kbit/s.
const MIN_BYTES_PER_MS: u64 = 8;

/// The failure detector of one link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailureDetector {
    silence: Silence,
    /// Set when the learner's own data holds up a pong, until one comes within the heartbeat timeout.
    pub(super) is_congested: bool,
    /// The round of pings that is being timed, and when it began.
    probe: Option<(u64, Time)>,
    /// When the last probe that the learner has answered was sent.
    answered_probe_at: Option<Time>,
    /// The longest recent round-trip time in ms; `None` before the first pong.
    rtt_ms: Option<u64>,
}

impl FailureDetector {
    /// Call this before sending the pings of `round`, so that they can tell the learner of a
    /// congestion. Later pings may be too late: TCP stops sending if it gets no acknowledgement for
    /// two heartbeats.
    fn on_heartbeat(&mut self, round: u64, now: Time) {
        self.is_congested |= self.silence.has_only_data();
        self.silence.on_own_heartbeat();
        self.probe.get_or_insert((round, now));
    }

    pub(super) fn on_pong(&mut self, round: u64, server: &Server) {
        self.silence.on_peer_heartbeat();
        if let Some((_, sent)) = self.probe.take_if(|(probed, _)| *probed <= round) {
            self.answered_probe_at = Some(sent);
            let previous_ms = self.rtt_ms.unwrap_or(0);
            let sample = server.now.millis_since(sent);
            self.is_congested &= sample > server.config.heartbeat_timeout_ms;
            // Cap the sample, so that one long pause doesn't inflate the link's timeout.
            let sample = sample.min(server.config.timeout_for_delay_ms(previous_ms));
            self.rtt_ms = Some(sample.max(previous_ms - previous_ms.div_ceil(RTT_DECAY)));
        }
    }
}

impl LearnerLink {
    /// After how many ms of silence the leader and the learner consider each other failed. `None`
    /// if only `syncLimit` applies.
    pub(super) fn timeout_ms(&self, server: &Server) -> Option<u64> {
        let rtt_ms = self
            .detector
            .rtt_ms
            .filter(|_| self.kind() == PeerKind::RooKeeper);
        rtt_ms.map(|rtt_ms| server.config.timeout_for_delay_ms(rtt_ms))
    }

    /// Whether the learner is synchronised, and hasn't been silent for its timeout.
    pub(super) fn is_responsive(&self, server: &Server) -> bool {
        self.is_responsive_within(0, server)
    }

    /// Whether a very slow link would still be carrying the proposals that precede the unanswered pings.
    fn may_be_receiving(&self, server: &Server) -> bool {
        let silent_ms = self.detector.silence.ms(&server.config);
        let mut bytes = 0;
        silent_ms < server.config.sync_timeout_ms() / 2
            && server.log.window.after(self.acked).any(|record| {
                bytes += record.txn.len() as u64;
                bytes / MIN_BYTES_PER_MS > silent_ms
            })
    }

    fn is_responsive_within(&self, grace_ms: u64, server: &Server) -> bool {
        let silent_ms = self.detector.silence.ms(&server.config);
        let silent_ms = silent_ms.saturating_sub(grace_ms);
        self.is_synced() && self.timeout_ms(server).is_none_or(|ms| silent_ms < ms)
    }
}

impl Zab {
    /// The number of this leader's next round of pings.
    #[must_use]
    pub fn next_ping_round(&self) -> Option<u64> {
        self.leader().map(Leader::next_ping_round)
    }

    /// Whether a quorum has answered the pings of `round`, which proves that this server still led
    /// when that round began.
    #[must_use]
    pub fn is_confirmed(&self, round: u64) -> bool {
        self.leader()
            .is_some_and(|leader| leader.is_confirmed(round, &self.server))
    }

    /// When this leader sent a recent ping that a learner has answered.
    #[must_use]
    pub fn answered_ping_at(&self, link: LinkId) -> Option<Time> {
        self.leader()?.answered_ping_at(link)
    }
}

impl Leader {
    /// Handles [`crate::Event::Receiving`].
    pub(crate) fn on_receiving(&mut self, link: LinkId, bytes: usize, server: &Server) {
        let Some(learner) = self.learners.get_mut(&link) else {
            return;
        };
        learner.last_activity_at = server.now;
        learner.detector.silence.on_data(bytes);
    }

    /// Whether a follower's writes fill a queue on the way to this server. TCP's acknowledgements of the
    /// pings wait there too, so TCP is about to hold back the pings, perhaps those for all learners.
    pub(super) fn is_congested(&self, server: &Server) -> bool {
        self.learners
            .values()
            .filter(|it| it.kind() == PeerKind::RooKeeper && !it.observer)
            .any(|it| it.detector.is_congested && it.is_responsive(server))
    }

    /// Handles [`crate::Event::KeepAlive`].
    pub(crate) fn on_keep_alive(&mut self, link: LinkId, server: &Server) {
        if let Some(learner) = self.learners.get_mut(&link) {
            learner.last_activity_at = server.now;
            learner.detector.silence.on_peer_heartbeat();
        }
    }

    /// Steps down if no quorum is responsive. Otherwise drops silent learners, pings the rest, and
    /// considers a leadership transfer.
    pub(super) fn on_heartbeat(
        &mut self,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> NextRole {
        self.ping_at = server.in_ms(server.config.heartbeat_ms);
        for learner in self.learners.values_mut().filter(|it| it.is_synced()) {
            learner
                .detector
                .on_heartbeat(self.ping_round + 1, server.now);
        }
        let is_established = self.stage == LeaderStage::Broadcasting;
        // A proposed voter that still observes answers pings, but can't help to commit anything.
        // Only the next epoch can complete a change that depends on it.
        let can_commit = |it: &LearnerLink| {
            let election_ms = it
                .election_ms()
                .max(server.sync_time.election_ms(&server.config));
            it.is_synced_follower()
                && (it.is_responsive_within(server.config.grace_ms(election_ms), server)
                    || it.may_be_receiving(server))
        };
        if is_established && !self.has_quorum(server, can_commit) {
            server.connectivity.on_lost_quorum();
            return NextRole::Look;
        }
        self.drop_silent(server, effects).then(|| {
            let witnessed = self.witnessed(server);
            server.record_progress(&witnessed, effects);
            self.ping(&witnessed, server, effects);
            self.measure_disks(server);
            self.consider_transfer(server, effects);
            if self.is_stuck_candidate(server) || self.has_lost_initial_quorum(server) {
                NextRole::Look
            } else {
                NextRole::Stay
            }
        })
    }

    /// See [`crate::Zab::answered_ping_at`].
    pub(crate) fn answered_ping_at(&self, link: LinkId) -> Option<Time> {
        self.learners.get(&link)?.detector.answered_probe_at
    }

    /// After a pause of this process, gives learners at least one more tick to acknowledge
    /// proposals. Their acknowledgements may have arrived, but not been read yet.
    pub(crate) fn extend_deadlines(&mut self, server: &Server) {
        let spare_ticks = server.config.sync_limit.saturating_sub(1);
        let earliest = Time(server.now.0.saturating_sub(server.ticks_ms(spare_ticks)));
        for learner in self.learners.values_mut() {
            if let Some((_, since)) = &mut learner.oldest_unacked {
                *since = earliest.max(*since);
            }
        }
    }

    /// Closes the links of learners that have been silent for `syncLimit`, or have acknowledged
    /// none of their outstanding proposals for that long. After a shorter silence, a learner can
    /// continue without a new synchronisation.
    fn drop_silent(&mut self, server: &mut Server, effects: &mut Vec<Effect>) -> NextRole {
        let timeout_ms = server.ticks_ms(server.config.sync_limit);
        let joining_timeout_ms =
            timeout_ms.saturating_add(server.ticks_ms(server.config.init_limit));
        let mut lost = Vec::new();
        for (link, learner) in &self.learners {
            let limit = match learner.step {
                // The caller monitors snapshot transfers; their progress isn't visible here.
                LearnerStep::SendingSnapshot => u64::MAX,
                LearnerStep::Synced => timeout_ms,
                LearnerStep::AwaitInfo
                | LearnerStep::AwaitEpoch
                | LearnerStep::AwaitAckEpoch
                | LearnerStep::Promised { .. }
                | LearnerStep::Fetching
                | LearnerStep::AwaitAdmission { .. }
                | LearnerStep::SearchingLog { .. }
                | LearnerStep::SendingRecords { .. }
                | LearnerStep::AwaitNewLeaderAck => joining_timeout_ms,
            };
            let is_late =
                |(_, since)| server.now.millis_since(learner.acked_at.max(since)) > timeout_ms;
            if server.now.millis_since(learner.last_activity_at) > limit {
                lost.push((*link, CloseReason::Silent));
            } else if learner.oldest_unacked.is_some_and(is_late) {
                lost.push((*link, CloseReason::SlowAck));
            }
        }
        let mut next = NextRole::Stay;
        for (link, why) in lost {
            let after = self.drop_learner(link, why, server, effects);
            next = next.then(|| after);
        }
        next
    }
}
