//! The two epochs that a server stores, and the limits of their numbers.

/// The two epoch files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EpochKind {
    /// `acceptedEpoch`: the highest epoch that this server has accepted.
    Accepted,
    /// `currentEpoch`: the epoch whose leader's history this server has adopted.
    Current,
}

/// The highest epoch that a leader may start. Zxids and epoch files use signed numbers.
pub(crate) const MAX_EPOCH: u32 = i32::MAX.unsigned_abs() - 1;

/// How far a learner's accepted epoch may be ahead of the leader's. Each failed election raises an
/// honest server's accepted epoch by one. The limit prevents a false claim from using up all
/// epochs.
pub(crate) const MAX_EPOCH_LEAD: u32 = 1 << 20;

/// How many epochs are skipped after `roo recover`, or a restore of all servers.
pub(crate) const FORCED_RECOVERY_EPOCH_GAP: u32 = 1_000;
