//! Known bugs that can be injected, to prove that the tests catch them.
//!
//! This requires the feature `injected-bugs`. Without it, `InjectedBugs::has` is always false and
//! the compiler removes the buggy code.
//!
//! A *lineage* lists a history's epochs with a random token for each, which shows whether equal
//! zxids name the same records. A new *timeline* begins when an ensemble continues from a history
//! that may lack acknowledged writes, as after a restore.

/// A bug to inject. Those from Apache ZooKeeper's tracker are named after their numbers there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bug {
    /// The leader synchronises every caller, whether or not it's listed.
    UnprovenLearner,
    /// ZOOKEEPER-2355: after DIFF, the learner assumes that it has received everything up to the
    /// zxid in the packet. If the link breaks too early, the missing records never arrive.
    Zk2355,
    /// ZOOKEEPER-3023: after UPTODATE, the learner starts serving before it has applied the
    /// transactions committed during synchronisation.
    Zk3023,
    /// ZOOKEEPER-3104: after a snapshot, the leader sends NEWLEADER before the records that the
    /// snapshot doesn't contain, so the learner adopts the epoch without them.
    Zk3104,
    /// ZOOKEEPER-3642: a snapshot counts as received when its transfer starts. If the transfer is
    /// interrupted, the learner claims a history that it doesn't have.
    Zk3642,
    /// ZOOKEEPER-3911: the learner acknowledges NEWLEADER while the proposals from the
    /// synchronisation are only in memory. It doesn't log them until UPTODATE.
    Zk3911,
    /// ZOOKEEPER-4394: a COMMIT between NEWLEADER and UPTODATE makes the learner leave the leader.
    Zk4394,
    /// ZOOKEEPER-4643: `currentEpoch` is written before the history that belongs to it is durable.
    Zk4643,
    /// ZOOKEEPER-4646: NEWLEADER is acknowledged before the history is durable.
    Zk4646,
    /// ZOOKEEPER-4685: a proposal sent after NEWLEADER can be acknowledged before NEWLEADER.
    Zk4685,
    /// ZOOKEEPER-4712: a server starts an election before its appended records are durable, but
    /// votes as if they were.
    Zk4712,
    /// ZOOKEEPER-4785: NEWLEADER is acknowledged and `currentEpoch` is written before the history
    /// is durable.
    Zk4785,
    /// ZOOKEEPER-4925: the records from the synchronisation are missing in memory. If this server
    /// becomes leader, it sends a history with a gap, and learners don't check for gaps.
    Zk4925,
    /// ZOOKEEPER-5094: the result of an interrupted truncation is ignored, so memory stays ahead of
    /// the log.
    Zk5094,
    /// Apache ZooKeeper's behaviour: a server that has lost its history votes as if it had never
    /// had one.
    VotesAfterDataLoss,
    /// A server that has lost its history votes as soon as it has any notification from each voter,
    /// and not necessarily for the latest history.
    EarlyRecoveryVote,
    /// After a forced recovery, the servers go on without the one with the best history if it fails.
    ForgottenBestHistory,
    /// A server votes for a candidate that it can't connect to.
    UnreachableCandidate,
    /// A new leader counts the ACKEPOCH of a learner with a later history, without fetching its
    /// records.
    UnfetchedHistory,
    /// A server whose disk was rolled back ignores other voters' evidence that it once had more
    /// records.
    IgnoredWitness,
    /// A server votes in the ensemble that it remembers, without asking the servers in its zoo.cfg.
    IgnoredPendingList,
    /// A leader takes the server lists that `roo member` has replaced for requests.
    ObeyedOutdatedLists,
    /// A learner that can't truncate its log rejects a snapshot that is older than the zxid in
    /// TRUNC, and keeps asking for another one.
    RefusedSnapshot,
    /// A learner compares only zxids with its leader, and not the lineages.
    IgnoredLineage,
    /// A server that returns with a later epoch of an abandoned timeline stands for election.
    RevivedTimeline,
    /// A follower commits what its leader has on disk, without waiting for its own disk.
    CommitBeforeOwnSync,
    /// A leader sends DURABLE to followers that aren't a quorum together with it.
    DurableWithoutQuorum,
    /// A leader's read index lacks what its followers may have committed before it.
    StaleReadIndex,
    /// A leader answers a learner that is behind before it has sent the earlier commits.
    OvertakenCommits,
}

/// The server's bug, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedBugs {
    #[cfg(feature = "injected-bugs")]
    bug: Option<Bug>,
}

impl InjectedBugs {
    /// A server with `bug`.
    #[cfg(feature = "injected-bugs")]
    #[must_use]
    pub const fn with(bug: Bug) -> Self {
        Self { bug: Some(bug) }
    }

    /// Whether the server has this bug.
    #[cfg(feature = "injected-bugs")]
    pub(crate) fn has(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Without the feature, always false.
    #[cfg(not(feature = "injected-bugs"))]
    #[allow(clippy::unused_self)]
    pub(crate) const fn has(self, _bug: Bug) -> bool {
        false
    }
}
