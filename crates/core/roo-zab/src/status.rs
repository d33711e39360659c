//! The status for `srvr`, `mntr`, logs and tests. The protocol itself doesn't use it.

use alloc::vec::Vec;

use roo_proto::ids::{ServerId, Zxid};
use roo_proto::recovery::{Position, Recovering};

use crate::leader::{Leader, LeaderStage};
use crate::learner::{Learner, LearnerStage};
use crate::message::{LinkId, PeerKind, PeerState, Vote};

/// What a server is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The previous role's writes to be durable.
    AwaitDurable,
    AwaitVotes,
    /// Leader: a quorum to report its accepted epochs.
    AwaitEpochQuorum,
    /// Leader: its own accepted epoch to be durable.
    AwaitAcceptedEpoch,
    /// Leader: a quorum to accept the new epoch.
    AwaitAckEpochQuorum,
    /// Leader or learner: its own current epoch to be durable.
    AwaitCurrentEpoch,
    /// Leader: a quorum to adopt its history.
    AwaitSyncQuorum,
    /// Leader: nothing, it is established.
    Broadcasting,
    /// Leader: its learners to leave for the next leader.
    Retiring,
    /// Learner: the link to the leader.
    Dialling,
    /// Learner: LEADERINFO.
    AwaitLeaderInfo,
    /// Learner: its accepted epoch to be durable.
    AwaitPromise,
    /// Learner: DIFF, TRUNC or SNAP.
    AwaitSync,
    /// Learner: its log to be truncated.
    AwaitTruncated,
    /// Learner: the snapshot to be installed.
    AwaitSnapshot,
    /// Learner: the rest of the history, up to NEWLEADER.
    Syncing,
    /// Learner: the history to be durable.
    AwaitHistory,
    /// Learner: UPTODATE.
    AwaitUpToDate,
    /// Learner: nothing, it is synchronised.
    Following,
}

/// A learner's link, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LinkStatus {
    pub link: LinkId,
    /// The learner.
    pub peer: ServerId,
    /// Whether the learner is an observer.
    pub observer: bool,
    /// Whether the learner has adopted the epoch.
    pub synced: bool,
    /// Whether it's synchronised, but has sent nothing for the heartbeat timeout.
    pub silent: bool,
    /// The last zxid that the learner has acknowledged.
    pub acked: Zxid,
    /// What the learner runs.
    pub kind: PeerKind,
    /// See [`crate::Config::priority`].
    pub priority: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The server's state: `Leading` even before the leader is established.
    pub state: PeerState,
    /// What the server is waiting for.
    pub phase: Phase,
    /// The leader that the server follows, or the server itself if it leads.
    pub leader: Option<ServerId>,
    /// The epoch of that leader, or the server's current epoch if the leader's isn't known yet.
    pub epoch: u32,
    /// The election round.
    pub round: u64,
    /// The server's vote, or the result of the last election.
    pub vote: Vote,
    /// Leader: its learners.
    pub links: Vec<LinkStatus>,
    /// Leader: synchronised followers, including non-voting ones. Java: `synced_followers`.
    pub synced_followers: usize,
    /// Leader: synchronised observers. Java: `synced_observers`.
    pub synced_observers: usize,
    /// Leader: learners that aren't synchronised yet.
    pub syncing: usize,
    /// Leader: whether a transfer of the leadership is waiting for its target.
    pub transferring: bool,
    /// Number of voters in the ensemble in force. Java: `quorum_size`.
    pub quorum_size: usize,
    /// Whether a reconfiguration is in progress, so that no other can be proposed.
    pub reconfiguring: bool,
    /// Set while the server can't trust its files.
    pub recovering: Option<Recovering>,
    /// During an election: the voters that haven't taken part yet.
    pub missing_voters: Vec<ServerId>,
    /// During an election: the other voters that are recovering, and how far they had come.
    pub recovering_voters: Vec<(ServerId, Position)>,
    /// During an election: how far the histories of this server and the other voters go.
    pub positions: Vec<(ServerId, Position)>,
    /// During an election: whether an operator has forced the recovery of any of them.
    pub is_forced: bool,
    /// The last zxid in the log.
    pub last_proposed: Zxid,
    /// The last zxid known to be committed.
    pub committed: Zxid,
    /// The last durable zxid.
    pub durable: Zxid,
    /// The last zxid delivered to the state.
    pub delivered: Zxid,
}

pub(crate) const fn leader_phase(leader: &Leader) -> Phase {
    match leader.stage {
        LeaderStage::AwaitEpochQuorum => Phase::AwaitEpochQuorum,
        LeaderStage::AwaitAcceptedEpoch => Phase::AwaitAcceptedEpoch,
        LeaderStage::AwaitAckEpochQuorum => Phase::AwaitAckEpochQuorum,
        LeaderStage::AwaitCurrentEpoch => Phase::AwaitCurrentEpoch,
        LeaderStage::AwaitSyncQuorum => Phase::AwaitSyncQuorum,
        LeaderStage::Broadcasting => Phase::Broadcasting,
        LeaderStage::Retiring { .. } => Phase::Retiring,
    }
}

pub(crate) const fn learner_phase(learner: &Learner) -> Phase {
    match learner.step {
        LearnerStage::Dialling => Phase::Dialling,
        LearnerStage::AwaitLeaderInfo => Phase::AwaitLeaderInfo,
        LearnerStage::AwaitAcceptedEpoch => Phase::AwaitPromise,
        LearnerStage::AwaitSync => Phase::AwaitSync,
        LearnerStage::AwaitTruncated => Phase::AwaitTruncated,
        LearnerStage::AwaitSnapshot => Phase::AwaitSnapshot,
        LearnerStage::Syncing => Phase::Syncing,
        LearnerStage::AwaitHistory { .. } => Phase::AwaitHistory,
        LearnerStage::AwaitCurrentEpoch => Phase::AwaitCurrentEpoch,
        LearnerStage::AwaitUpToDate => Phase::AwaitUpToDate,
        LearnerStage::Following => Phase::Following,
    }
}
