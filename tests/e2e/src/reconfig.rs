//! `e2e reconfig`: reconfigures an ensemble of real processes while a client writes. Servers
//! are added, removed, and change their roles, and no acknowledged write may be lost. Servers also
//! restart with the files that they have rewritten. The test also triggers every error that a
//! reconfiguration can return.
//!
//! `--server apache` runs the same test against Apache ZooKeeper, to validate it.

pub(crate) mod members;
pub(crate) mod refusals;

use std::path::Path;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use roo_testkit::cluster::{Cluster, Role};
use roo_testkit::servers::Kind;
use roo_testkit::writers::{SessionMode, Writers};

use crate::mixed::logs::{self, Faults};
use crate::scenario::{in_work_dir, step};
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
    in_work_dir("reconfig", |dir| {
        for round in 1..=arguments.rounds {
            println!("round {round} against {kind:?}");
            change_everything(kind, dir)?;
            refusals::ask_for_all(kind, dir)?;
        }
        Ok(())
    })
}

fn change_everything(kind: Kind, dir: &Path) -> Result<()> {
    let mut fixture = Fixture::first(kind, dir)?;
    let servers = fixture.cluster.addresses();
    let writes = Writers::run(&servers, &[SessionMode::ShortLived], |_| {
        fixture.run_scenario()
    })?;
    println!("{}", writes.verify(&servers, None)?);
    logs::check_logs(&fixture.cluster, Faults::Yes).map(drop)
}

/// An ensemble that grows from one server to five.
struct Fixture {
    cluster: Cluster,
    members: Members,
}

impl Fixture {
    /// Starts with a single server.
    fn first(kind: Kind, dir: &Path) -> Result<Self> {
        let builder = Cluster::builder(dir).servers(kind, SERVERS);
        let mut cluster = builder.settings(LINES).prepare()?;
        let mut roles = vec![None; SERVERS];
        roles[0] = Some(Role::Participant);
        let members = Members::new(roles);
        members.launch(&mut cluster, 0)?;
        cluster[0].await_mode("leader")?;
        Ok(Self { cluster, members })
    }

    fn run_scenario(&mut self) -> Result<()> {
        self.step("growth from 1 to 2", |s| s.join(&[1]))?;
        // With two voters, the returning server is needed for a quorum, so it must be in sync.
        self.step("a follower is removed and added again as it runs", |s| {
            for role in [Role::Participant, Role::Observer] {
                s.add(1, role)?;
                s.members.remove(&s.cluster, 1)?;
                s.add(1, Role::Participant)?;
            }
            s.members.await_agreement(&s.cluster)
        })?;
        self.step("growth to 3", |s| s.join(&[2]))?;
        self.step("growth to 5 at once", |s| s.join(&[3, 4]))?;
        for mode in ["follower", "leader"] {
            self.step(&format!("a {mode} becomes an observer"), |s| {
                let server = s.find(mode)?;
                s.add(server, Role::Observer)
            })?;
            self.step("it votes again", |s| {
                let server = s.find("observer")?;
                s.add(server, Role::Participant)
            })?;
        }
        for mode in ["follower", "leader"] {
            self.step(&format!("a {mode} is removed and comes back"), |s| {
                let server = s.find(mode)?;
                s.remove_and_return(server)
            })?;
        }
        for servers in [&[0, 2, 4][..], &[0, 1, 2, 3, 4]] {
            self.step(&format!("a list of {} members", servers.len()), |s| {
                s.members.replace(&s.cluster, servers, &[])
            })?;
        }
        self.step("one after the other restarts", Self::restart_in_turn)?;
        self.step("all restart at once", Self::restart_together)
    }

    fn step(&mut self, what: &str, change: impl FnOnce(&mut Self) -> Result<String>) -> Result<()> {
        step(what, || change(self))
    }

    /// A server in this mode, as soon as there is one.
    fn find(&self, mode: &str) -> Result<usize> {
        self.cluster.await_leader()?;
        let found = self.cluster.find(mode);
        found.with_context(|| format!("no {mode}"))
    }

    fn join(&mut self, servers: &[usize]) -> Result<String> {
        self.members.join(&mut self.cluster, servers)
    }

    fn add(&mut self, server: usize, role: Role) -> Result<String> {
        self.members.add(&self.cluster, &[server], role)
    }

    /// Removes a server, restarts it, and adds it again.
    fn remove_and_return(&mut self, server: usize) -> Result<String> {
        self.members.remove(&self.cluster, server)?;
        let member = &mut self.cluster[server];
        member.stop()?;
        if !member.is_ours() {
            // An Apache server doesn't start unless its own file lists it.
            return self.join(&[server]);
        }
        member.restart()?;
        self.add(server, Role::Participant)
    }

    fn restart_in_turn(&mut self) -> Result<String> {
        for server in 0..self.cluster.size() {
            self.cluster[server].stop()?;
            self.cluster[server].restart()?;
            self.members.await_agreement(&self.cluster)?;
        }
        self.members.await_agreement(&self.cluster)
    }

    fn restart_together(&mut self) -> Result<String> {
        self.cluster.kill_all()?;
        self.cluster.restart_all()?;
        self.members.await_agreement(&self.cluster)
    }
}
