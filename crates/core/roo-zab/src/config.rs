//! What Zab, the election and replication protocol, needs when a server starts: the operator's
//! settings, and the state recovered from disk.

use alloc::sync::Arc;
use alloc::vec::Vec;

use roo_proto::ensemble::Ensemble;
use roo_proto::ids::{ServerId, Zxid};
use roo_proto::lineage::Lineage;
use roo_proto::recovery::{Recovering, WitnessedZxids};

use crate::proposal::Proposal;

/// The operator's settings. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct Config {
    /// This server's id (`myid`).
    pub me: ServerId,
    /// Length of a tick (`tickTime`).
    pub tick_ms: u64,
    /// Ticks that discovery and synchronisation may take (`initLimit`).
    pub init_limit: u64,
    /// Ticks of silence after which a link is closed (`syncLimit`).
    pub sync_limit: u64,
    /// Time between the leader's pings (`peer.heartbeatIntervalMs`); at least 1.
    pub heartbeat_ms: u64,
    /// Silence after which a server is suspected (`peer.heartbeatTimeoutMs`). Each link adds an
    /// allowance for its round-trip time. This timeout doesn't apply to Apache's servers.
    pub heartbeat_timeout_ms: u64,
    /// A leader hands over to a follower with a higher number (`leaderPriority`).
    pub priority: u32,
    /// How long a server with a winning vote waits for a better one, unless all other voters agree
    /// or are unreachable. Java: `FastLeaderElection.finalizeWait`.
    pub finalize_wait_ms: u64,
    /// How long after its start a server that is a quorum alone waits before it leads. If its files
    /// are from before the ensemble grew, the other servers must have time to dial it.
    pub sole_voter_wait_ms: u64,
    /// Shortest interval between repeated notifications (`fastleader.minNotificationInterval`).
    pub min_notification_ms: u64,
    /// Longest interval between repeated notifications (`fastleader.maxNotificationInterval`).
    pub max_notification_ms: u64,
    /// Wait between attempts to connect to an elected leader that isn't leading yet
    /// (`leaderConnectDelayDuringRetryMs`).
    pub connect_retry_ms: u64,
    /// Committed proposals kept in memory for learners that reconnect (`commitLogCount`).
    pub commit_log_count: usize,
    /// Limit on the total size of the committed proposals in memory, in bytes.
    pub commit_log_bytes: usize,
    /// How many bytes of records a leader's commits may be ahead of its own disk. They wait in memory.
    pub max_unsynced_bytes: usize,
    /// How many bytes of records may wait for a learner's disk before it stops receiving more.
    pub max_backlog_bytes: usize,
    /// Whether every learner gets a snapshot (`forceSnapshotSync`).
    pub force_snapshot_sync: bool,
    /// Whether clients can change the ensemble at run time (`reconfigEnabled`).
    pub reconfig_enabled: bool,
    /// The highest counter of a zxid, after which a new epoch must begin. Lower than `u32::MAX`
    /// only in tests.
    pub last_counter: u32,
    /// Whether this server observes an ensemble of which it isn't a member. It never votes.
    pub is_unlisted_observer: bool,
}

impl Config {
    /// `syncLimit` in ms.
    #[must_use]
    pub const fn sync_timeout_ms(&self) -> u64 {
        self.tick_ms.saturating_mul(self.sync_limit)
    }

    /// How many bytes of records a leader adds to a link's queue before it waits for room.
    pub(crate) fn max_queued_bytes(&self) -> usize {
        (self.commit_log_bytes / 8).max(1)
    }

    /// How many bytes of records may stay in memory for a learner that is behind. It gets
    /// older records from the log.
    pub(crate) const fn max_pinned_bytes(&self) -> usize {
        self.commit_log_bytes.saturating_mul(2)
    }

    /// The heartbeat timeout for a peer whose answers take `delay_ms`.
    pub(crate) fn timeout_for_delay_ms(&self, delay_ms: u64) -> u64 {
        let extra_ms = delay_ms.saturating_mul(2).min(self.sync_timeout_ms());
        self.heartbeat_timeout_ms.saturating_add(extra_ms)
    }

    /// Converts a number of heartbeat intervals to ms.
    pub(crate) const fn heartbeats_ms(&self, count: u64) -> u64 {
        self.heartbeat_ms.saturating_mul(count)
    }
}

/// The state recovered from disk.
#[derive(Clone, Debug)]
pub struct RecoveredState {
    /// The highest epoch that this server has accepted from a prospective leader (`acceptedEpoch`).
    pub accepted_epoch: u32,
    /// The epoch whose leader's history this server has adopted (`currentEpoch`).
    pub current_epoch: u32,
    /// The zxid of the recovered state.
    pub applied: Zxid,
    /// The durable records after `applied`, which may not be committed.
    pub unapplied: Vec<Proposal>,
    /// The history is known to be committed up to here; at most `applied`.
    pub commit_mark: Zxid,
    /// The ancestry of the history.
    pub lineage: Lineage,
    /// The token of the epochs that this process leads. It must be a new random number at every
    /// start, because a server whose disk was rolled back can lead the same epoch again.
    pub epoch_token: u64,
    /// The active ensemble.
    pub ensemble: Arc<Ensemble>,
    /// An ensemble that was proposed and may not have been activated (`.dynamic.next`).
    pub next_ensemble: Option<Arc<Ensemble>>,
    /// Set if the files can't be trusted.
    pub recovering: Option<Recovering>,
    /// Whether an operator has ended a recovery with `roo recover`, and accepted that writes may be
    /// lost. Until it adopts an epoch, the server ignores other voters' evidence that it once had
    /// more.
    pub is_forced: bool,
    /// For each other voter, a committed zxid that it's known to have had on disk. This lets a
    /// voter detect that its disk was rolled back.
    pub witnessed: WitnessedZxids,
    /// The server list in the operator's configuration, unless clients can change the ensemble
    /// (`reconfigEnabled`).
    pub configured: Option<ConfiguredEnsemble>,
    /// The server list in zoo.cfg, if it has other quorums than `ensemble` and isn't known to be
    /// older. Either that change is still to come, or the files were restored from before it.
    pub pending_list: Option<Arc<Ensemble>>,
}

/// The server list in zoo.cfg. The ensemble in which this server last served stays active until
/// enough servers are configured with the same new one.
#[derive(Clone, Debug)]
pub struct ConfiguredEnsemble {
    /// The servers in zoo.cfg.
    pub ensemble: Arc<Ensemble>,
    /// Whether [`RecoveredState::ensemble`] is the ensemble in which this server last served. If
    /// not, the server has never served or has lost that information, and starts with the
    /// configured one.
    pub has_served: bool,
}
