//! Known bugs, put back into our code one at a time: the simulator can't rule out a bug that it
//! doesn't find. [`table`] records the seed that reveals each bug.

pub mod table;

use roo_store::injected_bugs::Bug as StoreBug;
use roo_zab::injected_bugs::Bug;

#[cfg(feature = "injected-bugs")]
use roo_proto::ensemble::MemberRole;

#[cfg(feature = "injected-bugs")]
use crate::{
    damage::Damage, invariants::Violation, lost_majority, members, options::Options, run::run,
};

/// Where a bug is put back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BugLocation {
    /// In roo-zab.
    Zab(Bug),
    /// In how snapshots are taken: they have the zxid at which they began but the content at which
    /// they ended.
    Snapshots,
    /// In how read indexes are used: they also count for reads that arrived after the request.
    Answers,
    /// In the order in which a learner handles messages: answers to `sync` come first.
    Syncs,
    /// In what a learner does with the verdict on its digest: nothing.
    Verdicts,
    /// In how messages become Apache's packets: an ACK covers all proposals that have arrived,
    /// durable or not.
    Translation,
    /// In what a server does when its lease lapses: nothing.
    Leases,
    /// In what a learner does when its leader reports the end of a session: nothing.
    SessionEnds,
    /// In roo-store or roo-persistence.
    Store(StoreBug),
    /// In when snapshots are published: without waiting for the log.
    Publication,
    /// In how the log is read for a learner: whatever it has counts as complete.
    Histories,
    /// In how a name with two addresses is dialled: whichever process answers is the member.
    Twins,
}

/// A bug that can be put back.
#[derive(Clone, Copy, Debug)]
pub struct KnownBug {
    /// Its number in ZooKeeper's tracker, or a short name.
    pub name: &'static str,
    /// What the code does wrong.
    pub what: &'static str,
    pub place: BugLocation,
}

/// All known bugs. `cargo xtask sim --injected-bugs` adds new ones to the table.
pub const BUGS: &[KnownBug] = &[
    KnownBug {
        name: "ZOOKEEPER-2355",
        what: "at DIFF the learner counts everything up to the packet's zxid as received",
        place: BugLocation::Zab(Bug::Zk2355),
    },
    KnownBug {
        name: "ZOOKEEPER-2418",
        what: "a leader whose snapshot was ahead of its log sends a learner that log, with its gap",
        place: BugLocation::Histories,
    },
    KnownBug {
        name: "ZOOKEEPER-3023",
        what: "at UPTODATE the learner serves before it has applied the committed transactions",
        place: BugLocation::Zab(Bug::Zk3023),
    },
    KnownBug {
        name: "ZOOKEEPER-3104",
        what: "NEWLEADER is sent before the transactions that the snapshot lacks",
        place: BugLocation::Zab(Bug::Zk3104),
    },
    KnownBug {
        name: "ZOOKEEPER-3144",
        what: "a snapshot carries the zxid of its start and the content of its end",
        place: BugLocation::Snapshots,
    },
    KnownBug {
        name: "ZOOKEEPER-3642",
        what: "a snapshot counts as received as soon as it begins",
        place: BugLocation::Zab(Bug::Zk3642),
    },
    KnownBug {
        name: "ZOOKEEPER-3911",
        what: "proposals received during synchronisation are acknowledged from memory",
        place: BugLocation::Zab(Bug::Zk3911),
    },
    KnownBug {
        name: "ZOOKEEPER-4394",
        what: "a COMMIT between NEWLEADER and UPTODATE makes the learner give up",
        place: BugLocation::Zab(Bug::Zk4394),
    },
    KnownBug {
        name: "ZOOKEEPER-4643",
        what: "currentEpoch is written before the history is durable",
        place: BugLocation::Zab(Bug::Zk4643),
    },
    KnownBug {
        name: "ZOOKEEPER-4646",
        what: "NEWLEADER is acknowledged before the history is durable",
        place: BugLocation::Zab(Bug::Zk4646),
    },
    KnownBug {
        name: "ZOOKEEPER-4685",
        what: "a proposal may be acknowledged before NEWLEADER",
        place: BugLocation::Zab(Bug::Zk4685),
    },
    KnownBug {
        name: "ZOOKEEPER-4712",
        what: "a server joins an election before its log is durable",
        place: BugLocation::Zab(Bug::Zk4712),
    },
    KnownBug {
        name: "ZOOKEEPER-4785",
        what: "NEWLEADER is acknowledged and currentEpoch written too early",
        place: BugLocation::Zab(Bug::Zk4785),
    },
    KnownBug {
        name: "ZOOKEEPER-4925",
        what: "proposals received during synchronisation are missing in memory, and learners accept the gap",
        place: BugLocation::Zab(Bug::Zk4925),
    },
    KnownBug {
        name: "ZOOKEEPER-5094",
        what: "an interrupted truncation is forgotten",
        place: BugLocation::Zab(Bug::Zk5094),
    },
    KnownBug {
        name: "blank voter",
        what: "a server that has lost its data votes as if it had never had any",
        place: BugLocation::Zab(Bug::VotesAfterDataLoss),
    },
    KnownBug {
        name: "hasty blank voter",
        what: "a server that has lost its data helps to elect an Apache server that is behind",
        place: BugLocation::Zab(Bug::EarlyRecoveryVote),
    },
    KnownBug {
        name: "unreachable candidate",
        what: "a server that nobody can connect to wins every election",
        place: BugLocation::Zab(Bug::UnreachableCandidate),
    },
    KnownBug {
        name: "unfetched history",
        what: "a candidate counts the promise of a server that is ahead, without fetching its records",
        place: BugLocation::Zab(Bug::UnfetchedHistory),
    },
    KnownBug {
        name: "endless lease",
        what: "a server that is cut off keeps its clients",
        place: BugLocation::Leases,
    },
    KnownBug {
        name: "hasty syncs",
        what: "a sync is answered before the commits that arrive with the answer are applied",
        place: BugLocation::Syncs,
    },
    KnownBug {
        name: "ignored mismatch",
        what: "a learner whose digest differs from a quorum's keeps its tree",
        place: BugLocation::Verdicts,
    },
    KnownBug {
        name: "late reads",
        what: "the leader's answer also counts for reads that arrived after the question",
        place: BugLocation::Answers,
    },
    KnownBug {
        name: "forgotten ensembles",
        what: "after a restart, a server counts quorums by the list in its configuration",
        place: BugLocation::Store(StoreBug::ForgottenEnsemble),
    },
    KnownBug {
        name: "hasty ACKs",
        what: "on links with Apache's packets, an ACK also covers proposals that aren't durable",
        place: BugLocation::Translation,
    },
    KnownBug {
        name: "early snapshots",
        what: "a snapshot is published before the log is durable up to it",
        place: BugLocation::Publication,
    },
    KnownBug {
        name: "ignored witness",
        what: "a server whose disk was rolled back ignores what the others have witnessed",
        place: BugLocation::Zab(Bug::IgnoredWitness),
    },
    KnownBug {
        name: "ignored list",
        what: "a server restored from before a growth votes without asking the servers in its zoo.cfg",
        place: BugLocation::Zab(Bug::IgnoredPendingList),
    },
    KnownBug {
        name: "outdated lists",
        what: "unedited zoo.cfg files undo `roo member`",
        place: BugLocation::Zab(Bug::ObeyedOutdatedLists),
    },
    KnownBug {
        name: "forgotten best history",
        what: "after `roo recover`, the others go on without the server with the best history if it restarts",
        place: BugLocation::Zab(Bug::ForgottenBestHistory),
    },
    KnownBug {
        name: "refused snapshot",
        what: "a learner that can't truncate refuses an old snapshot, and asks again for ever",
        place: BugLocation::Zab(Bug::RefusedSnapshot),
    },
    KnownBug {
        name: "unchained epochs",
        what: "the first record of an epoch may follow any other, so a lost log isn't noticed",
        place: BugLocation::Store(StoreBug::UnchainedEpochs),
    },
    KnownBug {
        name: "unverified epochs",
        what: "the same if `roo.state` is lost, too",
        place: BugLocation::Store(StoreBug::UnverifiedEpochs),
    },
    KnownBug {
        name: "no durable mark",
        what: "a log that has lost its end looks complete",
        place: BugLocation::Store(StoreBug::NoDurableMark),
    },
    KnownBug {
        name: "trusted copy",
        what: "an old copy of a directory counts like the original",
        place: BugLocation::Store(StoreBug::TrustedCopy),
    },
    KnownBug {
        name: "refused reordering",
        what: "a write of which only a later sector has survived a power failure counts as damage",
        place: BugLocation::Store(StoreBug::RefusedReordering),
    },
    KnownBug {
        name: "revived changes",
        what: "truncated records come back with an old copy of their file",
        place: BugLocation::Store(StoreBug::RevivedChanges),
    },
    KnownBug {
        name: "ignored staged file",
        what: "a start ignores a metadata file whose rename a power failure has undone",
        place: BugLocation::Store(StoreBug::IgnoredStagedFile),
    },
    KnownBug {
        name: "late cluster id",
        what: "the current epoch is stored before the cluster id in `roo.meta`",
        place: BugLocation::Store(StoreBug::LateClusterId),
    },
    KnownBug {
        name: "late dynamic configuration",
        what: "`roo.meta` is written before the dynamic configuration",
        place: BugLocation::Store(StoreBug::LateDynamicConfig),
    },
    KnownBug {
        name: "discarded files",
        what: "a leader's snapshot deletes the files that it should move aside",
        place: BugLocation::Store(StoreBug::DiscardedFiles),
    },
    KnownBug {
        name: "ignored lineage",
        what: "a learner compares only zxids, which servers that were rolled back have used again",
        place: BugLocation::Zab(Bug::IgnoredLineage),
    },
    KnownBug {
        name: "revived timeline",
        what: "a server that returns with a later epoch replaces the history that the ensemble serves",
        place: BugLocation::Zab(Bug::RevivedTimeline),
    },
    KnownBug {
        name: "overtaken proposals",
        what: "any message overtakes the proposals that wait for a shared sync",
        place: BugLocation::Store(StoreBug::OvertakenProposals),
    },
    KnownBug {
        name: "skipped cluster id",
        what: "a learner that loses its link just after NEWLEADER stores the epoch without the cluster id",
        place: BugLocation::Store(StoreBug::SkippedClusterId),
    },
    KnownBug {
        name: "attached clone",
        what: "a copy that is configured with other addresses contacts the original's ensemble",
        place: BugLocation::Store(StoreBug::AttachedClone),
    },
    KnownBug {
        name: "commit before own sync",
        what: "a follower commits at DURABLE without waiting for its own disk",
        place: BugLocation::Zab(Bug::CommitBeforeOwnSync),
    },
    KnownBug {
        name: "DURABLE without a quorum",
        what: "a leader sends DURABLE to followers that aren't a quorum together with it",
        place: BugLocation::Zab(Bug::DurableWithoutQuorum),
    },
    KnownBug {
        name: "stale read index",
        what: "the read index lacks the writes that followers have committed before the leader",
        place: BugLocation::Zab(Bug::StaleReadIndex),
    },
    KnownBug {
        name: "overtaken commits",
        what: "a learner that is behind gets an answer before the commits that precede it",
        place: BugLocation::Zab(Bug::OvertakenCommits),
    },
    KnownBug {
        name: "ignored session end",
        what: "a learner that is behind renews its lease for a session that has ended",
        place: BugLocation::SessionEnds,
    },
    KnownBug {
        name: "unproven learner",
        what: "the leader sends its data to any server that connects",
        place: BugLocation::Zab(Bug::UnprovenLearner),
    },
    KnownBug {
        name: "twins",
        what: "of two processes at one name, whichever answers is taken for the member",
        place: BugLocation::Twins,
    },
];

/// Finds a seed that fails with the bug and passes without it: `known` if it still does, otherwise
/// the first one from 1 to `limit`.
#[cfg(feature = "injected-bugs")]
pub fn hunt(place: BugLocation, known: Option<u64>, limit: u64) -> Option<(u64, Violation)> {
    known
        .into_iter()
        .chain(1..=limit)
        .find_map(|seed| Some((seed, violation(place, seed)?)))
}

/// The violation that a seed shows with the bug and not without it.
#[cfg(feature = "injected-bugs")]
fn violation(place: BugLocation, seed: u64) -> Option<Violation> {
    let sound = options(place, seed);
    let run = match place {
        BugLocation::Zab(Bug::IgnoredPendingList | Bug::ObeyedOutdatedLists) => members::run,
        BugLocation::Store(StoreBug::DiscardedFiles)
        | BugLocation::Zab(Bug::IgnoredLineage | Bug::RevivedTimeline) => lost_majority::run,
        BugLocation::Zab(Bug::ForgottenBestHistory) => crate::forced_recovery::run,
        BugLocation::Zab(Bug::UnprovenLearner) | BugLocation::Twins => crate::twins::run,
        _ => run,
    };
    let mut broken = sound.clone();
    broken.bug = Some(place);
    let violation = run(broken, false).violation?;
    run(sound, false).violation.is_none().then_some(violation)
}

/// The options of a seed, with what the bug needs.
#[cfg(feature = "injected-bugs")]
pub(crate) fn options(place: BugLocation, seed: u64) -> Options {
    let plain = Options::draw(seed).plain();
    let without_clients = Options {
        clients: 0,
        ..plain.clone()
    };
    let with_clients = Options {
        clients: 3,
        ..plain
    };
    match place {
        BugLocation::Zab(bug @ (Bug::VotesAfterDataLoss | Bug::EarlyRecoveryVote)) => {
            wipe_options(bug, without_clients)
        }
        BugLocation::Zab(Bug::IgnoredPendingList | Bug::ObeyedOutdatedLists) => {
            members::options(seed)
        }
        BugLocation::Zab(Bug::ForgottenBestHistory) => crate::forced_recovery::options(seed),
        BugLocation::Zab(Bug::UnprovenLearner) | BugLocation::Twins => crate::twins::options(seed),
        BugLocation::Histories => Options {
            voters: 5,
            early_snapshots: true,
            force_snapshot_sync: false,
            snapshots: 20_000,
            sync_stall: 200,
            crashes: 2_000,
            crash_all: 500,
            rot: 0,
            ..without_clients
        },
        BugLocation::Zab(Bug::UnreachableCandidate) => Options {
            voters: 5,
            firewalls: 2,
            rot: 0,
            ..without_clients
        },
        BugLocation::Zab(Bug::UnfetchedHistory) => Options {
            voters: 3,
            firewalls: 1,
            crashes: 2_000,
            partitions: 3_000,
            ..without_clients
        },
        BugLocation::Leases
        | BugLocation::Syncs
        | BugLocation::SessionEnds
        | BugLocation::Zab(Bug::StaleReadIndex | Bug::OvertakenCommits) => {
            link_options(place, with_clients)
        }
        BugLocation::Zab(_) | BugLocation::Store(_) => storage_options(place, without_clients),
        BugLocation::Snapshots => Options {
            snap_count: 10,
            ..with_clients
        },
        BugLocation::Answers => Options {
            read_mode: roo_proto::settings::ReadMode::Quorum,
            clients: 5,
            batch_us: 10_000,
            ..with_clients
        },
        BugLocation::Publication => with_clients,
        BugLocation::Verdicts => Options {
            wrong_trees: 1_000,
            ..with_clients
        },
        BugLocation::Translation => Options {
            apache_links: 1_000,
            ..without_clients
        },
    }
}

/// The options for a bug in how a server votes after it has lost its disk.
#[cfg(feature = "injected-bugs")]
fn wipe_options(bug: Bug, plain: Options) -> Options {
    let wiped = Options {
        wipes: 1_000,
        crashes: 2_000,
        ..plain
    };
    if bug == Bug::VotesAfterDataLoss {
        return wiped;
    }
    Options {
        voters: 3,
        partitions: 1_000,
        apache_links: 1_000,
        leaders_trust_blanks: true,
        connection_stalls: 10_000,
        ..wiped
    }
}

/// The options for a bug that clients only notice if messages are delayed or lost.
#[cfg(feature = "injected-bugs")]
fn link_options(place: BugLocation, plain: Options) -> Options {
    let busy = Options {
        voters: 3,
        clients: 5,
        proposals: 40_000,
        crashes: 0,
        partitions: 0,
        resets: 0,
        slow_links: 600,
        ..plain.clone()
    };
    match place {
        BugLocation::Leases => Options {
            partitions: 1_000,
            partition_max_ms: 4_000,
            has_idle_clients: true,
            skews: 0,
            ..plain
        },
        BugLocation::Syncs => Options {
            batch_us: 10_000,
            ..plain
        },
        BugLocation::SessionEnds => Options {
            observers: 2,
            client_sleeps: 10,
            ..busy
        },
        BugLocation::Zab(Bug::StaleReadIndex) => Options {
            read_mode: roo_proto::settings::ReadMode::Quorum,
            connection_stalls: 10_000,
            ..busy
        },
        _ => Options {
            commit_log_bytes: 500,
            ..busy
        },
    }
}

/// The options for a bug that needs certain faults of disks, or a fault during a short write.
#[cfg(feature = "injected-bugs")]
fn storage_options(place: BugLocation, plain: Options) -> Options {
    let restless = restless(plain.clone());
    let damaged = |damage| Options {
        rot: 3_000,
        only_damage: Some(damage),
        crashes: 2_000,
        ..plain.clone()
    };
    match place {
        BugLocation::Store(StoreBug::UnchainedEpochs | StoreBug::UnverifiedEpochs) => {
            damaged(Damage::LostFile)
        }
        BugLocation::Store(StoreBug::NoDurableMark) => damaged(Damage::CutFile),
        BugLocation::Store(StoreBug::TrustedCopy) => damaged(Damage::OldDirectory),
        BugLocation::Store(StoreBug::RevivedChanges) => Options {
            rot: 10_000,
            only_damage: Some(Damage::OldFile),
            partitions: 3_000,
            kills: 1_000,
            segment_bytes: 0,
            ..restless
        },
        BugLocation::Store(StoreBug::IgnoredStagedFile) => Options {
            reconfigurations: 3_000,
            disk_failures: 800,
            crashes: 4_000,
            kills: 500,
            ..restless
        },
        BugLocation::Store(StoreBug::RefusedReordering) => Options {
            burst: 30,
            crashes: 3_000,
            ..restless
        },
        BugLocation::Zab(Bug::IgnoredWitness) => damaged(Damage::Rollback),
        BugLocation::Zab(Bug::Zk4643) => Options {
            resets: 10_000,
            crashes: 5_000,
            crash_all: 300,
            ..restless
        },
        BugLocation::Zab(Bug::Zk4712 | Bug::Zk5094) => Options {
            resets: 10_000,
            partitions: 3_000,
            sync_stall: 200,
            ..restless
        },
        BugLocation::Zab(Bug::RefusedSnapshot) => Options {
            duration_ms: 1_500,
            proposals: 30_000,
            has_lasting_faults: true,
            max_unapplied_bytes: 100,
            crashes: 8_000,
            crash_all: 300,
            partitions: 3_000,
            ..restless
        },
        BugLocation::Zab(Bug::IgnoredLineage | Bug::RevivedTimeline) => {
            lost_majority::options(plain.seed)
        }
        BugLocation::Store(bug) => node_options(bug, plain),
        _ => plain,
    }
}

/// The options for a bug in roo-persistence.
#[cfg(feature = "injected-bugs")]
fn node_options(bug: StoreBug, plain: Options) -> Options {
    match bug {
        StoreBug::ForgottenEnsemble => Options {
            relistings: 3_000,
            spares: 2,
            spare_role: Some(MemberRole::Voter),
            ..plain
        },
        StoreBug::LateDynamicConfig => Options {
            reconfigurations: 3_000,
            disk_failures: 800,
            ..plain
        },
        StoreBug::DiscardedFiles => Options {
            force_snapshot_sync: true,
            ..lost_majority::options(plain.seed)
        },
        StoreBug::SkippedClusterId => Options {
            clients: 2,
            batch_us: 10_000,
            duration_ms: 1_000,
            resets: 50_000,
            crashes: 20_000,
            ..plain
        },
        StoreBug::AttachedClone => Options {
            rot: 300,
            relistings: 1_000,
            spares: 1,
            spare_role: Some(MemberRole::Voter),
            ..plain
        },
        StoreBug::OvertakenProposals => Options {
            max_hold_us: 10_000,
            clients: 5,
            transfers: 2_000,
            ..plain
        },
        _ => plain,
    }
}

/// Three voters with short timeouts and slow disks, so that many elections fit into a run.
#[cfg(feature = "injected-bugs")]
const fn restless(plain: Options) -> Options {
    Options {
        voters: 3,
        observers: 0,
        duration_ms: 6_000,
        proposals: 10_000,
        burst: 3,
        tick_ms: 24,
        init_limit: 10,
        sync_limit: 2,
        finalize_wait_ms: 10,
        min_notification_ms: 20,
        max_notification_ms: 200,
        connect_retry_ms: 10,
        commit_log_count: 500,
        force_snapshot_sync: false,
        snapshots: 0,
        delay_min_us: 200,
        delay_max_us: 3_000,
        sync_min_us: 1_000,
        sync_max_us: 10_000,
        down_max_ms: 200,
        partition_max_ms: 300,
        kills: 0,
        ..plain
    }
}
