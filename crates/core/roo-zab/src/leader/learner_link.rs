//! What a leader knows about each connected learner (a follower or an observer): how far it has
//! come in joining, what it has acknowledged, and when it last answered. Java: `LearnerHandler`.

use alloc::sync::Arc;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};

use super::listing::Proof;
use super::progress::Progress;
use super::{Leader, LeaderStage};
use crate::failure_detector::{RoundTrip, Silence};
use crate::history::LearnerHistory;
use crate::message::{PeerKind, RecoveryStatus};
use crate::server::Server;

/// How far a learner has come in joining this leader.
#[derive(Clone, Debug)]
pub(super) enum LearnerStep {
    /// Waiting for FOLLOWERINFO or OBSERVERINFO.
    AwaitInfo,
    /// The learner waits for the leader to choose and persist the new epoch.
    AwaitEpoch,
    /// LEADERINFO has been sent; waiting for ACKEPOCH.
    AwaitAckEpoch,
    /// The learner has sent ACKEPOCH, and waits for the leader to complete discovery.
    Promised {
        /// Whether the ACKEPOCH counts towards the quorum. It doesn't if the learner had already
        /// accepted this epoch: it may have done so for another candidate that chose the same
        /// number, and both could then lead.
        counts: bool,
    },
    /// The learner has a later history, and is sending the records that the leader lacks. Only
    /// possible in `LeaderStage::AwaitAckEpochQuorum`.
    Fetching,
    /// The learner may have lost data, and is only synchronised after the other voters have
    /// answered the pings of `round`; see `admission.rs`.
    AwaitAdmission { round: u64 },
    /// The log is being searched for the last record that both servers have. `common` is the latest
    /// one so far.
    SearchingLog { common: Option<Zxid> },
    /// A snapshot is being sent.
    SendingSnapshot,
    /// The committed records that the learner lacks are being sent. `goal` was the last proposal
    /// when the current pass began.
    SendingRecords { goal: Zxid, is_last_pass: bool },
    /// Waiting for the ACK of NEWLEADER.
    AwaitNewLeaderAck,
    /// The learner is synchronised. It stays in this step until its link closes.
    Synced,
}

/// The leader's view of one connected learner.
#[derive(Clone, Debug)]
pub(super) struct LearnerLink {
    pub(super) peer: ServerId,
    pub(super) proof: Proof,
    pub(super) observer: bool,
    pub(super) recovery_status: RecoveryStatus,
    /// Whether this learner and all other voters had connected before the leader chose its epoch.
    pub(super) connected_before_epoch: bool,
    /// The ensemble in the learner's configuration.
    pub(super) configured: Option<Arc<Ensemble>>,
    /// The version of the leader's active ensemble when it sent LEADERINFO; `None` before that.
    pub(super) announced_version: Option<i64>,
    pub(super) step: LearnerStep,
    /// See [`crate::Config::priority`].
    pub(super) priority: u32,
    /// When the learner connected, became synchronised, or was last chosen for an automatic
    /// leadership transfer, whichever is latest.
    pub(super) stable_since: Time,
    pub(super) silence: Silence,
    pub(super) round_trip: RoundTrip,
    /// The current epoch in the learner's ACKEPOCH, or 0 if there was none.
    pub(super) current_epoch: u32,
    /// The accepted epoch in the learner's FOLLOWERINFO.
    pub(super) accepted_epoch: u32,
    /// The learner's history when it connected.
    pub(super) history: LearnerHistory,
    /// See [`crate::Message::FollowerInfo::is_resuming`].
    pub(super) is_resuming: bool,
    pub(super) progress: Progress,
    /// The last zxid that the learner has received as committed before NEWLEADER. Its ACK of NEWLEADER
    /// covers that.
    pub(super) synced_to: Zxid,
    /// The learner has the leader's history on disk up to this zxid. It's zero until the learner is
    /// synchronised, never decreases, and never exceeds the leader's history.
    pub(super) acked: Zxid,
    /// When the learner last acknowledged a proposal, or else when it connected.
    pub(super) acked_at: Time,
    /// The proposal whose acknowledgement is being timed, and when the wait began. Once it's
    /// acknowledged, timing continues with the newest proposal. Always after `acked`, and only set
    /// for a synchronised follower.
    pub(super) oldest_unacked: Option<(Zxid, Time)>,
    /// The longest recent time from a proposal to its acknowledgement, in ms.
    pub(super) ack_latency_ms: u64,
    /// The last ping round that the learner has answered. Never above the leader's last round, or
    /// the learner could confirm the leadership in advance.
    pub(super) last_pong_round: u64,
    /// When the learner last sent anything, or its synchronisation last advanced.
    pub(super) last_activity_at: Time,
}

impl LearnerLink {
    pub(super) fn new(peer: ServerId, proof: Proof, now: Time) -> Self {
        Self {
            peer,
            proof,
            observer: false,
            recovery_status: RecoveryStatus::Intact,
            connected_before_epoch: false,
            configured: None,
            announced_version: None,
            step: LearnerStep::AwaitInfo,
            priority: 0,
            stable_since: now,
            silence: Silence::default(),
            round_trip: RoundTrip::default(),
            current_epoch: 0,
            accepted_epoch: 0,
            history: LearnerHistory {
                last: Zxid::ZERO,
                kind: PeerKind::Apache,
                has_reconnected: false,
            },
            is_resuming: false,
            progress: Progress::default(),
            synced_to: Zxid::ZERO,
            acked: Zxid::ZERO,
            acked_at: now,
            oldest_unacked: None,
            ack_latency_ms: 0,
            last_pong_round: 0,
            last_activity_at: now,
        }
    }

    /// Which software the learner runs. It counts as Apache ZooKeeper until its FOLLOWERINFO
    /// arrives.
    pub(super) const fn kind(&self) -> PeerKind {
        self.history.kind
    }

    pub(super) const fn is_synced(&self) -> bool {
        matches!(self.step, LearnerStep::Synced)
    }

    /// Whether the learner is synchronised and acknowledges proposals.
    pub(super) const fn is_synced_follower(&self) -> bool {
        self.is_synced() && !self.observer
    }

    /// Whether the learner is being sent a snapshot or older records, ahead of NEWLEADER.
    pub(super) const fn is_catching_up(&self) -> bool {
        matches!(
            self.step,
            LearnerStep::SendingSnapshot
                | LearnerStep::SearchingLog { .. }
                | LearnerStep::SendingRecords { .. }
        )
    }

    /// Whether the learner is pinged. Apache's protocol has no place for pings before NEWLEADER.
    pub(super) fn gets_pings(&self) -> bool {
        self.receives_broadcasts() || (self.is_catching_up() && self.kind() == PeerKind::RooKeeper)
    }

    /// Whether the learner has been sent NEWLEADER, and so receives new proposals and commits.
    pub(super) const fn receives_broadcasts(&self) -> bool {
        matches!(
            self.step,
            LearnerStep::AwaitNewLeaderAck | LearnerStep::Synced
        )
    }

    /// Checks the invariants.
    pub(super) fn check(&self, leader: &Leader, server: &Server) {
        let (step, stage, acked) = (&self.step, leader.stage, self.acked);
        let was_sent_epoch = !matches!(step, LearnerStep::AwaitInfo | LearnerStep::AwaitEpoch);
        assert_eq!(
            self.announced_version.is_some(),
            was_sent_epoch,
            "the announced ensemble in {step:?}"
        );
        assert!(
            !was_sent_epoch || server.log.accepted_epoch == leader.epoch,
            "epoch {} was sent before it was durable",
            leader.epoch
        );
        assert!(
            self.progress.announced <= self.progress.sent,
            "announced an unsent record"
        );
        if matches!(step, LearnerStep::Fetching) {
            assert_eq!(
                stage,
                LeaderStage::AwaitAckEpochQuorum,
                "fetching outside discovery"
            );
        }
        // Before discovery is complete, a synchronisation could erase committed records.
        if self.is_catching_up() || self.receives_broadcasts() {
            let is_discovery_complete = matches!(
                stage,
                LeaderStage::AwaitSyncQuorum
                    | LeaderStage::Broadcasting
                    | LeaderStage::Retiring { .. }
            );
            assert!(is_discovery_complete, "{step:?} in {stage:?}");
        }
        let end = server.log.last().max(Zxid::new(leader.epoch, 0));
        assert!(acked <= end, "acknowledged {acked} beyond the end {end}");
        assert!(
            self.is_synced() || acked == Zxid::ZERO,
            "acknowledged {acked} in {step:?}"
        );
        if let Some((zxid, _)) = self.oldest_unacked {
            assert!(
                self.is_synced_follower() && zxid > acked,
                "waiting for an acknowledgement of {zxid} that won't come"
            );
        }
        assert!(
            self.last_pong_round <= leader.ping_round,
            "an answer to a future ping"
        );
    }
}
