//! Bugs that can be injected into the store and into `roo-persistence`, to prove that the simulator finds them.
//!
//! This requires the feature `injected-bugs`. Without it, the compiler removes the buggy code.
//!
//! The *durable mark* in `roo.state` is the zxid up to which the log is known to be synced.

/// A bug in the code between the replica and the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The first record of an epoch is accepted after any record, so a log that has lost the end of
    /// the previous epoch looks complete.
    UnchainedEpochs,
    /// After `roo.state` is lost, the log is trusted although gaps between epochs can't be
    /// detected.
    UnverifiedEpochs,
    /// A log that has lost its end looks complete.
    NoDurableMark,
    /// An old copy of the data directory is trusted like the original.
    TrustedCopy,
    /// If a power failure keeps a later sector of an unsynced write but loses an earlier one, the
    /// log is reported as damaged instead of being truncated.
    RefusedReordering,
    /// Records that a leader has truncated are accepted again if an old copy of their file
    /// reappears.
    RevivedChanges,
    /// A start ignores a metadata file whose rename a power failure has undone.
    IgnoredStagedFile,
    /// A start ignores the remembered ensemble, and counts quorums by the configured one.
    ForgottenEnsemble,
    /// The current epoch is stored before the leader's cluster id.
    LateClusterId,
    /// `roo.meta` is written before the dynamic configuration.
    LateDynamicConfig,
    /// The files that a leader's history replaces are always deleted instead of being moved aside.
    DiscardedFiles,
    /// Any message may overtake the proposals that are held back for a shared sync.
    OvertakenProposals,
    /// A copy of a data directory keeps the addresses of the ensemble that it was copied from.
    AttachedClone,
    /// A learner that has just lost its link stores the leader's epoch without its cluster id.
    SkippedClusterId,
}

#[cfg(feature = "injected-bugs")]
thread_local! {
    static BUG: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Sets the bug of all stores that this thread uses.
#[cfg(feature = "injected-bugs")]
pub fn set(bug: Option<Bug>) {
    BUG.set(bug);
}

/// Whether `bug` is injected on this thread.
#[cfg(feature = "injected-bugs")]
#[must_use]
pub fn has(bug: Bug) -> bool {
    BUG.get() == Some(bug)
}

#[cfg(not(feature = "injected-bugs"))]
#[inline]
#[must_use]
pub const fn has(_bug: Bug) -> bool {
    false
}
