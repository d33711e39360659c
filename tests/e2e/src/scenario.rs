//! The scenario runner. A scenario has four parts:
//!
//! | part | where |
//! |---|---|
//! | servers | [`Scenario`] describes them, and starts them as an [`Ensemble`] |
//! | load | [`Ensemble::under_load`] runs clients, and [`Ensemble::write_at`] makes single writes |
//! | faults | the scenario's script causes them, or takes them from [`faults`] |
//! | checks | [`Ensemble::verify`] follows the script in [`Scenario::run`] |

mod checks;
pub(crate) mod digests;
mod ensemble;
pub(crate) mod faults;
mod ledger;
mod logs;
pub(crate) mod roles;
mod steps;
pub(crate) mod trees;

use std::path::Path;

use anyhow::Result;
use roo_testkit::cluster::{Cluster, Role};
use roo_testkit::random::Random;
use roo_testkit::servers::Kind;

use crate::network::Network;
use crate::network::profile::Profile;

pub(crate) use ensemble::{Ensemble, SETTLE_WAIT, USUAL_LOAD};
pub(crate) use ledger::Ledger;
pub(crate) use logs::AllowedErrors;
pub(crate) use steps::{Servers, in_work_dir, in_work_dir_or_keep, run_jobs, step};

/// How the servers reach each other.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Links {
    Direct,
    /// Through proxies, which can close or stall connections.
    Proxies,
    /// From hosts of their own, through a router that can drop packets, and that delays them if there is
    /// a profile. The process must be [isolated](crate::network::isolate_process).
    Hosts(Option<Profile>),
}

/// The servers of a scenario, and what they may log.
#[derive(Clone, Debug)]
#[must_use]
pub(crate) struct Scenario {
    servers: Vec<(Kind, Role)>,
    settings: Vec<String>,
    links: Links,
    errors: AllowedErrors,
    is_started: bool,
    seed: u64,
}

impl Scenario {
    /// Three voters of RooKeeper with direct links.
    pub(crate) fn new() -> Self {
        Self {
            servers: vec![(Kind::Roo, Role::Participant); 3],
            settings: Vec::new(),
            links: Links::Direct,
            errors: AllowedErrors::AfterFaults,
            is_started: true,
            seed: 1,
        }
    }

    /// Uses `count` voters of one kind.
    pub(crate) fn servers(self, kind: Kind, count: usize) -> Self {
        self.roles(&vec![(kind, Role::Participant); count])
    }

    /// Uses servers of these kinds and roles.
    pub(crate) fn roles(mut self, servers: &[(Kind, Role)]) -> Self {
        self.servers = servers.to_vec();
        self
    }

    /// Adds lines to every zoo.cfg.
    pub(crate) fn settings(mut self, lines: &[&str]) -> Self {
        self.settings.extend(lines.iter().map(ToString::to_string));
        self
    }

    pub(crate) const fn links(mut self, links: Links) -> Self {
        self.links = links;
        self
    }

    pub(crate) const fn allow(mut self, errors: AllowedErrors) -> Self {
        self.errors = errors;
        self
    }

    /// Leaves it to the script to start the servers.
    pub(crate) const fn stopped(mut self) -> Self {
        self.is_started = false;
        self
    }

    /// Seeds [`Ensemble::random`].
    pub(crate) const fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Runs a script and the checks in a new directory, which stays only after a failure.
    pub(crate) fn run(
        &self,
        name: &str,
        script: impl FnOnce(&mut Ensemble) -> Result<()>,
    ) -> Result<()> {
        in_work_dir(name, |dir| self.run_in(dir, script))
    }

    /// Like [`Scenario::run`], in a directory of the caller's.
    pub(crate) fn run_in(
        &self,
        dir: &Path,
        script: impl FnOnce(&mut Ensemble) -> Result<()>,
    ) -> Result<()> {
        let mut ensemble = self.prepare(dir)?;
        let result = script(&mut ensemble);
        ensemble.verify_after(result).map(drop)
    }

    /// Sets the servers up in `dir/hosts`, for a caller that runs the checks itself.
    pub(crate) fn prepare(&self, dir: &Path) -> Result<Ensemble> {
        let settings = Vec::from_iter(self.settings.iter().map(String::as_str));
        let builder = Cluster::builder(&dir.join("hosts")).members(&self.servers);
        let builder = builder.settings(&settings);
        let (cluster, network) = match self.links {
            Links::Direct => (builder.prepare()?, None),
            Links::Proxies => (builder.proxies().prepare()?, None),
            Links::Hosts(_) => {
                let network = Network::create(self.servers.len().try_into()?, dir)?;
                (network.prepare(builder)?, Some(network))
            }
        };
        let mut ensemble = Ensemble {
            disks: vec![faults::Disk::default(); cluster.size()],
            cluster,
            delay: None,
            network,
            dir: dir.to_owned(),
            random: Random::new(self.seed),
            ledger: Ledger::default(),
            excused: Vec::new(),
            errors: self.errors,
            keeps_processes: false,
        };
        if let Links::Hosts(Some(profile)) = self.links {
            ensemble.delay_packets(profile)?;
        }
        if self.is_started {
            ensemble.cluster.launch(&[])?;
            ensemble.cluster.await_ready()?;
        }
        Ok(ensemble)
    }
}
