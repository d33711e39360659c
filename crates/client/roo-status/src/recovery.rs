//! What a server reports about damage to its data, and about its recovery.
//!
//! A server that may have lost acknowledged writes is *recovering*: it counts towards no quorum
//! until it has the leader's data, or an operator accepts the loss with `roo recover`.

use roo_proto::recovery::Cause;
use roo_units::message;
use roo_units::message::Message;
use serde::{Deserialize, Serialize};

/// The part of [`crate::status::ServerStatus`] about data integrity. The status needs no login, so
/// file names omit the path of the data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthStatus {
    /// The [`Cause::name`], while the server is recovering.
    pub recovering: Option<String>,
    /// The most recently found damage, oldest first.
    pub findings: Vec<Damage>,
    /// The directories to which files have been moved since the last finding.
    pub old_files: Vec<String>,
    /// Whether damage recurs so often that the disk is probably failing.
    pub is_failing: bool,
    /// How long the log has been waiting for the disk, if that counts as stalled.
    pub stalled_ms: Option<u64>,
    /// How long ago `roo recover` forced the server to continue with its remaining data.
    pub forced_ago_ms: Option<u64>,
    /// The directories with acknowledged writes that the ensemble has lost.
    pub lost_files: Vec<String>,
    /// Whether the server's data digest differs from another server's, and no majority has decided
    /// which is right.
    pub has_digest_mismatch: bool,
}

/// Damage that a server has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Damage {
    /// In ms since 1970.
    pub at_ms: i64,
    pub ago_ms: u64,
    /// A description of the damage.
    pub what: String,
}

impl HealthStatus {
    /// Why the server is recovering; `None` if it isn't, or if this version doesn't know the cause.
    #[must_use]
    pub fn cause(&self) -> Option<Cause> {
        Cause::from_name(self.recovering.as_deref()?)
    }

    /// Whether the server is recovering, and not just because it's empty, as new servers are.
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.recovering.is_some() && self.cause() != Some(Cause::Empty)
    }
}

/// Describes a cause of recovery for operators.
#[must_use]
pub fn explain(cause: Cause) -> Message {
    match cause {
        Cause::Empty => message!("cause.empty", "it has no data"),
        Cause::OldSnapshot => message!(
            "cause.old_snapshot",
            "it was interrupted while receiving a leader's snapshot"
        ),
        Cause::Outdated => {
            message!(
                "cause.outdated",
                "another program or a standalone server has used its directory, or a file in it is \
                 old"
            )
        }
        Cause::Copy => message!("cause.copy", "its directory is a copy, which may be old"),
        Cause::Mismatch => message!(
            "cause.mismatch",
            "its data doesn't match the digest in its files"
        ),
        Cause::Rollback => message!(
            "cause.rollback",
            "its files were rolled back to an earlier state"
        ),
        Cause::Damage => message!("cause.damage", "its files are damaged"),
        Cause::Unverified => message!(
            "cause.unverified",
            "it can't verify that its log has no gap"
        ),
        Cause::Divergence => message!(
            "cause.divergence",
            "its data differs from that of most other servers"
        ),
        Cause::Abandoned => message!(
            "cause.abandoned",
            "the ensemble has continued without its latest writes"
        ),
    }
}
