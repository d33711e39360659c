//! The types that describe a *recovering* server: one whose files may have lost data that it had
//! acknowledged. `roo-zab` and `roo-store` both use them. See docs/internals/protocol.md.
//!
//! A *lineage* lists a history's epochs with a random token for each, which shows whether equal
//! zxids name the same records. A new *timeline* begins when an ensemble continues from a history
//! that may lack acknowledged writes, as after a restore.

use alloc::collections::BTreeMap;
use core::fmt;

use crate::ids::{ServerId, Zxid};

/// How up to date a server's transaction history is, ordered by epoch and then by zxid. A history
/// at a higher position contains every committed transaction of one at a lower position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The epoch whose initial history the server has adopted (`currentEpoch`).
    pub epoch: u32,
    /// The last zxid.
    pub zxid: Zxid,
}

impl Position {
    /// The earliest position of a history that contains `zxid`.
    #[must_use]
    pub const fn of(zxid: Zxid) -> Self {
        Self {
            epoch: zxid.epoch(),
            zxid,
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in epoch {}", self.zxid, self.epoch)
    }
}

/// The state of a server that can't prove that it has everything that it has acknowledged and
/// promised. It follows a leader, but doesn't count towards a quorum until it has adopted that
/// leader's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Recovering {
    /// The most serious reason.
    pub cause: Cause,
    /// The highest position that the server is known to have reached.
    pub highest_known_position: Position,
}

impl Recovering {
    /// The state of a server without any data, which may be new or may have lost its files.
    pub const EMPTY: Self = Self {
        cause: Cause::Empty,
        highest_known_position: Position::of(Zxid::ZERO),
    };

    /// The state of a server that has given up its history for a snapshot from another timeline.
    pub const OTHER_TIMELINE: Self = Self {
        cause: Cause::OldSnapshot,
        ..Self::EMPTY
    };

    /// Merges this state with an earlier one, keeping the more serious cause and the higher
    /// position.
    #[must_use]
    pub fn merged_with(self, earlier: Option<Self>) -> Self {
        earlier.map_or(self, |earlier| Self {
            cause: self.cause.max(earlier.cause),
            highest_known_position: self
                .highest_known_position
                .max(earlier.highest_known_position),
        })
    }
}

/// Why a server is recovering, from the least to the most serious cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// The server has no data, and isn't marked as new.
    Empty,
    /// The server has installed a snapshot that may lack a part of its previous history; see
    /// [`snapshot_may_lose_records`].
    OldSnapshot,
    /// Another program or a standalone server has used the data directory, or the file `roo.state`
    /// is an old copy.
    Outdated,
    /// The data directory is a copy, which may be outdated.
    Copy,
    /// At startup, the tree didn't match the digest in the server's files.
    Mismatch,
    /// Another voter knows that this server once had a higher zxid on disk than it has now.
    Rollback,
    /// A file is damaged, unreadable, missing or old.
    Damage,
    /// The log may have a gap: the record of which zxid precedes each epoch has been lost.
    Unverified,
    /// The server's tree differs from the one that a quorum agrees on.
    Divergence,
    /// The ensemble has committed writes on another timeline. It's only kept in memory: after a
    /// restart, the leader's lineage shows it again.
    Abandoned,
}

impl Cause {
    const ALL: [Self; 10] = [
        Self::Empty,
        Self::OldSnapshot,
        Self::Outdated,
        Self::Copy,
        Self::Mismatch,
        Self::Rollback,
        Self::Damage,
        Self::Unverified,
        Self::Divergence,
        Self::Abandoned,
    ];

    /// The name in files, logs and the server's status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::OldSnapshot => "old-snapshot",
            Self::Outdated => "outdated",
            Self::Copy => "copy",
            Self::Mismatch => "mismatch",
            Self::Rollback => "rollback",
            Self::Damage => "damage",
            Self::Unverified => "unverified",
            Self::Divergence => "divergence",
            Self::Abandoned => "abandoned",
        }
    }

    /// The cause with this [`Self::name`].
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.name() == name)
    }

    /// Whether data is known to be lost or wrong. The other causes are only suspicions.
    #[must_use]
    pub const fn is_fault(self) -> bool {
        matches!(self, Self::Rollback | Self::Damage) || self.needs_snapshot()
    }

    /// Whether the server's data may be wrong rather than just outdated, so that a snapshot from
    /// the leader must replace it.
    #[must_use]
    pub const fn needs_snapshot(self) -> bool {
        matches!(self, Self::Unverified | Self::Divergence | Self::Abandoned)
    }
}

/// Whether installing a snapshot at `zxid` may discard records that the server has acknowledged. If
/// so, the server is recovering until it adopts the leader's epoch.
///
/// That's the case if its log, which ends at `last`, goes beyond the snapshot, or if it has logged
/// a pending reconfiguration, whose version is `proposed`: only the leader can tell whether the
/// snapshot includes that record.
#[must_use]
pub fn snapshot_may_lose_records(zxid: Zxid, last: Zxid, proposed: Option<i64>) -> bool {
    zxid < last || proposed.is_some_and(|version| Zxid(version).counter() > 0)
}

/// For each voter, a committed zxid that it is known to have had on disk.
pub type WitnessedZxids = BTreeMap<ServerId, Zxid>;

/// Identifies the cluster that a server's data belongs to. Servers compare it in their handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterId {
    /// A random number.
    pub id: u64,
    /// Whether the id is final: all later leaders of this cluster will use it.
    pub is_settled: bool,
    /// Whether the id was chosen while the cluster had no data. If so, it distinguishes this
    /// cluster from all others even before it's final, unlike an id that was assigned to existing
    /// data.
    pub is_original: bool,
    /// Set in a clone, an ensemble started from a copy of another's files: the
    /// [fingerprint](crate::ensemble::fingerprint) of the original's backup location, or 0 if it
    /// had none. Both have the same id, so the clone must not save backups there.
    pub original_backup: Option<u64>,
}

impl ClusterId {
    /// Whether two servers with these ids must refuse to connect to each other.
    #[must_use]
    pub const fn conflicts_with(self, other: Self) -> bool {
        self.is_settled && other.is_settled && self.id != other.id
    }
}
