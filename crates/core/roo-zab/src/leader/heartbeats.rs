//! Heartbeats: the leader pings its learners, measures their round-trip times, and steps down if no
//! quorum answers.
//!
//! Silence is counted in this server's own heartbeats, not by the clock. So a server that is slow
//! itself, and may not have read what has arrived, doesn't mistake its peers for failed.

use alloc::vec::Vec;

use roo_proto::ids::Time;

use super::{Leader, LeaderStage, LearnerLink, LearnerStep};
use crate::PeerKind;
use crate::Zab;
use crate::effect::{CloseReason, Effect};
use crate::message::LinkId;
use crate::server::{NextRole, Server};

/// With each sample, the estimate of the round-trip time falls by at most `1 / RTT_DECAY` of its
/// value.
const RTT_DECAY: u64 = 16;

/// The failure detector of one link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailureDetector {
    /// The leader's heartbeats since the learner's last bytes.
    pub(super) missed_heartbeats: u64,
    /// The round of pings that is being timed, and when it began.
    probe: Option<(u64, Time)>,
    /// When the last probe that the learner has answered was sent.
    answered_probe_at: Option<Time>,
    /// The longest recent round-trip time in ms; `None` before the first pong.
    rtt_ms: Option<u64>,
}

impl FailureDetector {
    pub(super) fn on_pong(&mut self, round: u64, server: &Server) {
        if let Some((_, sent)) = self.probe.take_if(|(probed, _)| *probed <= round) {
            self.answered_probe_at = Some(sent);
            let previous_ms = self.rtt_ms.unwrap_or(0);
            // One long pause says little about the link.
            let sample = server.now.millis_since(sent);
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

    fn is_responsive_within(&self, grace_ms: u64, server: &Server) -> bool {
        let silent_ms = server.config.heartbeats_ms(self.detector.missed_heartbeats);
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
    /// Notes that a learner is sending. Its answers to pings may be queued after a large request.
    pub(crate) fn on_receiving(&mut self, link: LinkId, server: &Server) {
        if let Some(learner) = self.learners.get_mut(&link) {
            (learner.last_activity_at, learner.detector.missed_heartbeats) = (server.now, 0);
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
        let probe = (self.ping_round + 1, server.now);
        for learner in self.learners.values_mut().filter(|it| it.is_synced()) {
            learner.detector.missed_heartbeats += 1;
            learner.detector.probe.get_or_insert(probe);
        }
        let is_established = self.stage == LeaderStage::Broadcasting;
        // A proposed voter that still observes answers pings, but can't help to commit anything.
        // Only the next epoch can complete a change that depends on it.
        let can_commit = |it: &LearnerLink| {
            let election_ms = it
                .election_ms()
                .max(server.sync_time.election_ms(&server.config));
            it.is_synced_follower()
                && it.is_responsive_within(server.config.grace_ms(election_ms), server)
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
                | LearnerStep::ReadingLog(_)
                | LearnerStep::AwaitSpace { .. }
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
