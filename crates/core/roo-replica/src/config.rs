//! The settings of a replica, the state machine that orders and answers one server's requests.

use roo_proto::settings::ReadMode;
use roo_state::prepare::PrepareRules;

use crate::reaper::ReaperRules;
use crate::session_keys::SessionKeys;

/// The replica's settings. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct Config {
    /// ZooKeeper's basic time unit (`tickTime`).
    pub tick_ms: u64,
    pub min_session_timeout_ms: i32,
    pub max_session_timeout_ms: i32,
    /// The settings for validating writes and turning them into transactions.
    pub prepare: PrepareRules,
    /// The settings for deleting unused containers and expired TTL nodes.
    pub reaper: ReaperRules,
    /// A snapshot is due after at most this many log records (`snapCount`).
    pub snap_count: u64,
    /// Whether a large tree waits for more records than `snap_count` between two snapshots.
    pub scales_snap_count: bool,
    /// A snapshot is also due after at most this many bytes of log records; 0 disables this limit.
    pub snap_size_limit_bytes: u64,
    /// How long a request can wait in the queue before it's refused with THROTTLEDOP; 0 means no
    /// limit.
    pub throttled_op_wait_ms: u64,
    /// The longest string or buffer in a request, in bytes.
    pub max_field_bytes: usize,
    /// Creates ids and passwords for sessions.
    pub session_keys: SessionKeys,
    /// The seed for choosing when to take snapshots.
    pub seed: u64,
    pub read_mode: ReadMode,
    /// The smallest number of voters after a reconfiguration: 2 with `standaloneEnabled`, else 1.
    pub min_voters: usize,
    /// Whether a leader serves clients (`leaderServes`).
    pub leader_serves: bool,
    pub local_sessions: LocalSessions,
    /// How long a server looks for a leader before it serves reads without one
    /// (`readonlymode.enabled`). `None` means it never does.
    pub read_only_after_ms: Option<u64>,
    /// The most memory that one learner's unanswered requests may use at the leader, in bytes.
    pub learner_request_bytes: usize,
}

/// The use of local sessions, which only one server knows (`localSessionsEnabled`,
/// `localSessionsUpgradingEnabled`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum LocalSessions {
    /// All sessions are global.
    #[default]
    Off,
    /// New sessions are local and can't own ephemeral nodes.
    On,
    /// New sessions are local, and become global when they create an ephemeral node.
    Upgrading,
}
