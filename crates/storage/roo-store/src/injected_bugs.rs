//! Bugs that can be injected into the store, to prove that the simulator finds them.
//!
//! This requires the feature `injected-bugs`. Without it, the compiler removes the buggy code.

/// A bug of the store.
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
    /// A start relies on `roo.ensemble` without syncing its directory, so a power failure can bring
    /// back the previous file.
    UnsyncedEnsemble,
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
pub(crate) fn has(bug: Bug) -> bool {
    BUG.get() == Some(bug)
}

#[cfg(not(feature = "injected-bugs"))]
pub(crate) const fn has(_bug: Bug) -> bool {
    false
}
