//! The messages between servers: election notifications, and the packets of Zab 1.0 on the link
//! between a learner and its leader. The transport defines their encoding.
//!
//! A *position* is a server's current epoch and last zxid, by which elections compare servers. A
//! *recovering* server may have lost writes that it had acknowledged, so it counts towards no
//! quorum until a leader has brought it up to date.

use alloc::sync::Arc;
use core::fmt;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Time, Zxid};
use roo_proto::lineage::Lineage;
use roo_proto::recovery::{Position, WitnessedZxids};

use crate::batch::Batch;
use crate::proposal::Proposal;

/// The id of an ordered stream of messages to a peer. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// The state of a server. Java: `QuorumPeer.ServerState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PeerState {
    /// The server is looking for a leader.
    Looking,
    Following,
    Leading,
    /// The server receives committed transactions, but doesn't vote.
    Observing,
}

/// A vote. Votes are compared by `peer_epoch`, then `zxid`, then `leader`; the highest one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote {
    /// The proposed leader's `currentEpoch`.
    pub peer_epoch: u32,
    /// The proposed leader's last zxid.
    pub zxid: Zxid,
    /// The proposed leader, or `NO_VOTE`.
    pub leader: ServerId,
}

impl Vote {
    /// The position of the proposed leader.
    #[must_use]
    pub const fn position(self) -> Position {
        Position {
            epoch: self.peer_epoch,
            zxid: self.zxid,
        }
    }
}

/// The leader in the vote of a server without a candidate (Java: `Long.MIN_VALUE`).
pub const NO_VOTE: ServerId = ServerId(i64::MIN);

/// An election message. Java: `FastLeaderElection.Notification`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// The sender's vote, or the result of its last election.
    pub vote: Vote,
    /// The round of that election (the logical clock).
    pub round: u64,
    /// The sender's state.
    pub state: PeerState,
    /// The active ensemble at the sender.
    pub ensemble: Arc<Ensemble>,
    /// Set if the sender is recovering from a possible loss of data: the highest position that it's
    /// known to have reached before.
    pub highest_known_position: Option<Position>,
    /// A committed zxid that the receiver is known to have had on disk, or zero. A receiver whose
    /// history ends earlier learns from this that its disk was rolled back.
    pub witnessed: Zxid,
    /// The sender's own position and connectivity; `None` from Apache's servers.
    pub report: Option<Report>,
}

/// The software at the other end of a link. It isn't sent: the link's protocol determines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PeerKind {
    /// Apache ZooKeeper, or any server on a link with Apache's protocol.
    Apache,
    /// RooKeeper. Unlike Apache ZooKeeper, it applies only committed records and so can truncate
    /// any others. It also compares digests, sends heartbeats, grants leases, answers
    /// [`Message::Fetch`], and continues the numbers of sequential nodes after an overflow.
    RooKeeper,
}

/// What a server says about itself in a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The sender's current epoch and last zxid. Its vote may be for a server with an older
    /// history.
    pub position: Position,
    /// Whether the sender can connect to the receiver.
    pub reaches_receiver: bool,
    /// Whether no quorum can connect to the sender, so that nobody should vote for it.
    pub is_cut_off: bool,
    /// Whether an operator has run `roo recover` on the sender, accepting that writes may be lost.
    pub is_forced: bool,
    /// Set if the sender still has a leader, but suspects that it has failed.
    pub suspicion: Option<Suspicion>,
    /// The epoch that the sender has just left because a quorum had given up on its leader, or 0.
    pub failed_epoch: u32,
}

/// A server's suspicion that its leader has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// The leader's epoch.
    pub epoch: u32,
    /// When the suspicion began, by the sender's clock. It only serves as an id.
    pub since: Time,
    /// The `since` of the receiver's suspicion, if the sender knows of one.
    pub confirms: Option<Time>,
}

/// Whether a learner may have lost data, which decides whether it counts towards a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RecoveryStatus {
    /// The learner has every record that it has acknowledged, and remembers every epoch that it has
    /// accepted.
    Intact,
    /// The learner may have lost acknowledged records, or forgotten that it accepted an epoch.
    Recovering,
    /// The learner is recovering, and started so recently that another candidate may still count an
    /// ACKEPOCH that the learner sent before it lost its data.
    MayHavePromised,
}

/// A packet between a learner and its leader. The names are Java's, and each description begins
/// with the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Learner: the first packet.
    FollowerInfo {
        accepted_epoch: u32,
        /// The version of the active ensemble at the learner.
        config_version: i64,
        /// Whether this is OBSERVERINFO rather than FOLLOWERINFO.
        observer: bool,
        recovery_status: RecoveryStatus,
        /// The server list in the learner's configuration, unless clients can change the ensemble.
        configured: Option<Arc<Ensemble>>,
        /// Which software the learner runs.
        kind: PeerKind,
        /// See [`crate::Config::priority`].
        priority: u32,
        /// Whether the learner served clients until it lost its link a moment ago. It would rather
        /// serve them again at once than catch up first.
        is_resuming: bool,
    },
    /// Leader: its epoch.
    LeaderInfo {
        epoch: u32,
        /// The active ensemble at the leader. A new server needs it before it receives any data.
        active: Option<Arc<Ensemble>>,
        /// The ensemble of a reconfiguration in the leader's log that isn't active yet. A snapshot may
        /// include that transaction, and then the learner never sees its record.
        proposed: Option<Arc<Ensemble>>,
        /// Which software the leader runs.
        kind: PeerKind,
    },
    /// Learner: it has accepted the leader's epoch.
    AckEpoch {
        /// The learner's current epoch. `None` if it had already accepted the leader's epoch, so
        /// that this acknowledgement doesn't count.
        current_epoch: Option<u32>,
        /// The learner's last zxid.
        last_zxid: Zxid,
    },
    /// Both, if they run RooKeeper: the ancestry of the sender's history. It precedes DIFF, TRUNC,
    /// SNAP, FETCH, the answer to FETCH, and the refusal of a learner with a later epoch.
    Lineage {
        lineage: Lineage,
        /// The sender's history is known to be committed up to here.
        commit_mark: Zxid,
    },
    /// Leader: the learner is ahead, and must send its records after `after` as proposals, followed
    /// by another ACKEPOCH.
    Fetch { after: Zxid },
    /// Leader: the learner's history is a prefix of the leader's. The missing records up to `upto`
    /// follow.
    Diff {
        /// The last committed zxid when the synchronisation began.
        upto: Zxid,
    },
    /// Leader: the learner must remove all records after `to`.
    Trunc {
        /// The last zxid to keep.
        to: Zxid,
    },
    /// Leader: a snapshot of the state at `zxid` follows, outside these packets.
    Snap { zxid: Zxid },
    /// Leader: transactions that the follower must log and acknowledge.
    Proposal(Batch),
    /// Learner: all records up to `zxid` are durable. `epoch << 32` acknowledges NEWLEADER.
    Ack {
        /// Covers all earlier records too.
        zxid: Zxid,
    },
    /// Leader, to a RooKeeper follower that is a quorum together with it: the leader's log is durable
    /// up to `zxid`. These records are committed as soon as they're durable at the follower, too.
    Durable { zxid: Zxid },
    /// Leader: everything up to `zxid` is committed.
    Commit {
        /// Covers all earlier proposals too.
        zxid: Zxid,
    },
    /// Leader: everything up to `zxid` is committed, and another server may lead now, because of a
    /// reconfiguration or an operator.
    CommitAndActivate {
        /// The reconfiguration's zxid, if there is one.
        zxid: Zxid,
        /// The leader from now on.
        leader: ServerId,
        /// Why the leader changes, if it does. Only used for logging.
        reason: TransferReason,
    },
    /// Leader to observers: a committed transaction.
    Inform(Proposal),
    /// Leader to observers: a committed reconfiguration.
    InformAndActivate {
        proposal: Proposal,
        /// The leader after the reconfiguration.
        leader: ServerId,
    },
    /// Leader: the learner now has the leader's whole history, and a later epoch begins.
    NewLeader {
        epoch: u32,
        /// The newest ensemble in that history.
        ensemble: Arc<Ensemble>,
    },
    /// Leader: a quorum has adopted the history; the learner may serve.
    UpToDate,
    /// Leader: a check that the learner is still there.
    Ping {
        /// The number of the ping round.
        round: u64,
        /// The last committed zxid; in Apache's protocol, the last proposed one.
        zxid: Zxid,
        /// The last committed zxid that each synchronised voter has on disk. Only the pings at
        /// heartbeats carry this; it's empty in the others.
        witnessed: WitnessedZxids,
        /// After how many ms of silence the learner should suspect the leader; `None` for never.
        timeout_ms: Option<u64>,
        /// Whether the leader has had no answers from a quorum for their links' timeouts.
        lacks_quorum: bool,
    },
    /// Learner: the answer to a ping.
    Pong {
        /// The round of the ping; 0 from a learner that hasn't adopted the epoch yet.
        round: u64,
    },
}

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferReason {
    Reconfiguration,
    Requested,
    Shutdown,
    SlowDisk,
    Priority,
}

impl fmt::Display for TransferReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reconfiguration => "the membership has changed",
            Self::Requested => "a leadership transfer was requested",
            Self::Shutdown => "it is shutting down",
            Self::SlowDisk => "its disk is slow or has stalled",
            Self::Priority => "another server has a higher leaderPriority",
        })
    }
}
