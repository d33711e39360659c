//! Known bugs, put back into our code one at a time: the simulator can't rule out a bug that it
//! doesn't find. The results are in the table in docs/internals/simulation.md, which also records
//! the seed that reveals each bug.

pub mod table;

use roo_zab::rebreak::Bug;

#[cfg(feature = "rebreak")]
use roo_proto::ensemble::MemberRole;

#[cfg(feature = "rebreak")]
use crate::{invariants::Violation, options::Options, run::run};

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
    /// In how a server remembers its ensemble: at each start, it counts votes by its configuration.
    Ensembles,
    /// In how messages become Apache's packets: an ACK covers all proposals that have arrived,
    /// durable or not.
    Translation,
    /// In what a server does if it can't truncate its log: it exits.
    Truncations,
    /// In when snapshots are published: without waiting for the log.
    Publication,
    /// In how the log is read for a learner: whatever it has counts as complete.
    Histories,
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

/// All known bugs. `cargo xtask sim --rebreak` adds new ones to the table.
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
        place: BugLocation::Zab(Bug::BlankVotes),
    },
    KnownBug {
        name: "hasty blank voter",
        what: "a server that has lost its data helps to elect an Apache server that is behind",
        place: BugLocation::Zab(Bug::HastyBlank),
    },
    KnownBug {
        name: "unknown first ensemble",
        what: "a server that joins has data before it knows the ensemble, and later serves it alone",
        place: BugLocation::Zab(Bug::UnknownFirstEnsemble),
    },
    KnownBug {
        name: "forgotten firewalls",
        what: "two servers that can't be reached are elected in turns",
        place: BugLocation::Zab(Bug::ForgottenFirewall),
    },
    KnownBug {
        name: "deep truncation",
        what: "at TRUNC, a learner must go back before its only snapshot, and exits",
        place: BugLocation::Truncations,
    },
    KnownBug {
        name: "stranded epoch",
        what: "a first start never ends, because its only server with an epoch is now an observer",
        place: BugLocation::Zab(Bug::StrandedEpoch),
    },
    KnownBug {
        name: "hasty rounds",
        what: "a server with another list wins and gives up in every round, so no election ends",
        place: BugLocation::Zab(Bug::HastyRounds),
    },
    KnownBug {
        name: "hasty transfers",
        what: "a server that isn't a voter yet is made leader, fails, and is ahead of every candidate",
        place: BugLocation::Zab(Bug::HastyTransfer),
    },
    KnownBug {
        name: "hasty epochs",
        what: "a leader whose zxids run out begins the next epoch before a quorum has accepted it",
        place: BugLocation::Zab(Bug::HastyEpoch),
    },
    KnownBug {
        name: "change between epochs",
        what: "a change of the ensemble and the next epoch wait for each other",
        place: BugLocation::Zab(Bug::ChangeBetweenEpochs),
    },
    KnownBug {
        name: "rumoured ensembles",
        what: "a server leads in an ensemble that it only knows from votes",
        place: BugLocation::Zab(Bug::RumouredEnsemble),
    },
    KnownBug {
        name: "hasty syncs",
        what: "a sync is answered before the commits that arrive with the answer are applied",
        place: BugLocation::Syncs,
    },
    KnownBug {
        name: "late reads",
        what: "the leader's answer also counts for reads that arrived after the question",
        place: BugLocation::Answers,
    },
    KnownBug {
        name: "forgotten ensembles",
        what: "after a restart, a server counts quorums by the list in its configuration",
        place: BugLocation::Ensembles,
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
];

/// Finds a seed that fails with the bug and passes without it: `known` if it still does, otherwise
/// the first one from 1 to `limit`.
#[cfg(feature = "rebreak")]
pub fn hunt(place: BugLocation, known: Option<u64>, limit: u64) -> Option<(u64, Violation)> {
    known
        .into_iter()
        .chain(1..=limit)
        .find_map(|seed| Some((seed, violation(place, seed)?)))
}

/// The violation that a seed shows with the bug and not without it.
#[cfg(feature = "rebreak")]
fn violation(place: BugLocation, seed: u64) -> Option<Violation> {
    let sound = options(place, seed);
    let mut broken = sound.clone();
    broken.bug = Some(place);
    let violation = run(broken, false).violation?;
    run(sound, false).violation.is_none().then_some(violation)
}

/// The options of a seed, with what the bug needs.
#[cfg(feature = "rebreak")]
fn options(place: BugLocation, seed: u64) -> Options {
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
        BugLocation::Zab(Bug::BlankVotes) => Options {
            wipes: 1_000,
            crashes: 2_000,
            ..without_clients
        },
        BugLocation::Zab(Bug::HastyBlank) => Options {
            voters: 3,
            wipes: 1_000,
            crashes: 2_000,
            partitions: 1_000,
            apache_links: 1_000,
            leaders_trust_blanks: true,
            ..without_clients
        },
        // Too rare for any options but those of the seed that found it.
        BugLocation::Zab(
            Bug::UnknownFirstEnsemble
            | Bug::StrandedEpoch
            | Bug::HastyRounds
            | Bug::HastyTransfer
            | Bug::ChangeBetweenEpochs,
        )
        | BugLocation::Truncations => Options {
            snapshots_apart: false,
            ..Options::draw(seed)
        },
        BugLocation::Publication => with_clients,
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
        BugLocation::Zab(Bug::ForgottenFirewall) => Options {
            voters: 5,
            firewalls: 2,
            rot: 0,
            ..without_clients
        },
        BugLocation::Zab(Bug::RumouredEnsemble) => Options {
            reconfigurations: 3_000,
            spares: 2,
            wipes: 1_000,
            crashes: 2_000,
            ..without_clients
        },
        BugLocation::Zab(Bug::HastyEpoch) => Options {
            last_counter: 16,
            partitions: 3_000,
            ..without_clients
        },
        BugLocation::Zab(_) => without_clients,
        BugLocation::Snapshots => Options {
            snap_count: 10,
            ..with_clients
        },
        BugLocation::Answers => Options {
            quorum_reads: true,
            ..with_clients
        },
        BugLocation::Syncs => Options {
            batch_us: 10_000,
            ..with_clients
        },
        BugLocation::Ensembles => Options {
            relistings: 3_000,
            spares: 2,
            spare_role: Some(MemberRole::Voter),
            ..without_clients
        },
        BugLocation::Translation => Options {
            apache_links: 1_000,
            ..without_clients
        },
    }
}
