//! `e2e reconfig`: reconfigures an ensemble of real processes while a client writes. Servers
//! are added, removed, and change their roles, and no acknowledged write may be lost. Servers also
//! restart with the files that they have rewritten. The test also triggers every error that a
//! reconfiguration can return.
//!
//! `--server apache` runs the same test against Apache ZooKeeper, to validate it.

pub(crate) mod members;
pub(crate) mod refusals;

use anyhow::Result;
use clap::{Args, ValueEnum};
use roo_testkit::cluster::Role;
use roo_testkit::servers::Kind;
use roo_testkit::writers::{SessionMode, Writers};

use crate::scenario::{Ensemble, Scenario, in_work_dir};
use members::Members;

/// Which servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ServerChoice {
    /// The genuine server.
    Apache,
    /// RooKeeper.
    Roo,
}

impl ServerChoice {
    /// The servers to start.
    pub(crate) const fn kind(self) -> Kind {
        match self {
            Self::Apache => Kind::Apache,
            Self::Roo => Kind::Roo,
        }
    }
}

/// Arguments of `e2e reconfig`.
#[derive(Args, Debug)]
pub(crate) struct ReconfigArgs {
    /// Servers to test
    #[arg(long, value_enum, default_value_t = ServerChoice::Roo)]
    server: ServerChoice,
    /// Number of rounds, each with all changes and a new ensemble
    #[arg(long, default_value_t = 1)]
    rounds: u32,
}

/// The total number of servers.
const SERVERS: usize = 5;

/// The superuser's password, which allows reconfigurations, is `test`.
pub(crate) const SUPER: &str =
    "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// Lines of every server's zoo.cfg.
const LINES: &[&str] = &[
    SUPER,
    "reconfigEnabled=true",
    "standaloneEnabled=false",
    "tickTime=1000",
];

/// Runs the test.
pub(crate) fn run(arguments: &ReconfigArgs) -> Result<()> {
    let kind = arguments.server.kind();
    let scenario = Scenario::new().servers(kind, SERVERS).settings(LINES);
    let scenario = scenario.stopped();
    for round in 1..=arguments.rounds {
        println!("round {round} against {kind:?}");
        scenario.run("reconfig", |ensemble| {
            let mut roles = vec![None; SERVERS];
            roles[0] = Some(Role::Participant);
            let members = &mut Members::new(roles);
            members.launch(&mut ensemble.cluster, 0)?;
            ensemble.cluster[0].await_mode("leader")?;
            ensemble.under_load(&[SessionMode::ShortLived], |ensemble, load| {
                grow(ensemble, members)?;
                change_members(ensemble, members)?;
                restart(ensemble, members, load)
            })
        })?;
        in_work_dir("refusals", |dir| refusals::ask_for_all(kind, dir))?;
    }
    Ok(())
}

/// Grows the ensemble from one server to five.
fn grow(ensemble: &mut Ensemble, members: &mut Members) -> Result<()> {
    ensemble.step("growth from 1 to 2", |it| {
        members.join(&mut it.cluster, &[1])
    })?;
    // With two voters, the returning server is needed for a quorum, so it must be in sync.
    ensemble.step("a follower is removed and added again as it runs", |it| {
        for role in [Role::Participant, Role::Observer] {
            members.add(&it.cluster, &[1], role)?;
            members.remove(&it.cluster, 1)?;
            members.add(&it.cluster, &[1], Role::Participant)?;
        }
        members.await_agreement(&it.cluster)
    })?;
    ensemble.step("growth to 3", |it| members.join(&mut it.cluster, &[2]))?;
    ensemble.step("growth to 5 at once", |it| {
        members.join(&mut it.cluster, &[3, 4])
    })
}

fn change_members(ensemble: &mut Ensemble, members: &mut Members) -> Result<()> {
    for mode in ["follower", "leader"] {
        let server = ensemble.cluster.await_mode(mode)?;
        ensemble.step(
            &format!("a {mode} becomes an observer, and votes again"),
            |it| {
                members.add(&it.cluster, &[server], Role::Observer)?;
                members.add(&it.cluster, &[server], Role::Participant)
            },
        )?;
    }
    for mode in ["follower", "leader"] {
        let server = ensemble.cluster.await_mode(mode)?;
        ensemble.step(&format!("a {mode} is removed and comes back"), |it| {
            members.remove(&it.cluster, server)?;
            it.cluster[server].stop()?;
            if !it.cluster[server].is_ours() {
                // An Apache server doesn't start unless its own file lists it.
                return members.join(&mut it.cluster, &[server]);
            }
            it.cluster[server].restart()?;
            members.add(&it.cluster, &[server], Role::Participant)
        })?;
    }
    for servers in [&[0, 2, 4][..], &[0, 1, 2, 3, 4]] {
        let what = format!("a list of {} members", servers.len());
        ensemble.step(&what, |it| members.replace(&it.cluster, servers, &[]))?;
    }
    Ok(())
}

/// Restarts the servers with the files that they have rewritten.
fn restart(ensemble: &mut Ensemble, members: &Members, load: &Writers) -> Result<()> {
    ensemble.step("one after the other restarts", |it| {
        it.restart_in_turn(load, |it, server| {
            it.cluster[server].stop()?;
            it.cluster[server].restart()?;
            members.await_agreement(&it.cluster).map(drop)
        })
    })?;
    ensemble.step("all restart at once", |it| {
        it.cluster.kill_all()?;
        it.cluster.restart_all()?;
        members.await_agreement(&it.cluster)
    })
}
