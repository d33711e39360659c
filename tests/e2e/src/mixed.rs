//! `e2e mixed`: ensembles in which some servers are Apache ZooKeeper's and the others RooKeeper.
//!
//! `--kinds jjj` runs the test against Apache ZooKeeper alone, to validate it and to compare times.
//! With `ZOOKEEPER_LOG=INFO`, Apache's servers log more.

mod identities;
mod joins;
mod kinds;
mod leaders;
mod local_sessions;
mod masters;
mod observer;
mod operations;
mod ports;
mod quotas;
mod reconfigurations;
mod replacement;
mod restores;
mod roles;
mod security;
mod syncs;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_testkit::apache::{self, NEWEST};
use roo_testkit::random::fresh_seed;
use roo_testkit::servers::Kind;
use roo_testkit::writers::SessionMode;

use crate::network::profile::NetworkArgs;
use crate::scenario::{AllowedErrors, Ensemble, Links, Scenario, in_work_dir};
use crate::{diff, quorums};
use kinds::ServerSpec;

pub(crate) use kinds::Kinds;

/// Arguments of `e2e mixed`.
#[derive(Args, Debug)]
pub(crate) struct MixedArgs {
    /// The servers: j for Apache ZooKeeper, r for RooKeeper, and jo and ro for observers
    #[arg(long)]
    kinds: Kinds,
    /// The release of Apache ZooKeeper
    #[arg(long, default_value = NEWEST.version)]
    release: String,
    /// Only scenarios whose name contains this text
    #[arg(long, default_value = "")]
    only: String,
    /// Random operations per configuration, to compare with an ensemble of Apache ZooKeeper
    #[arg(long, default_value_t = 200)]
    ops: u64,
    /// Seed for these operations; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// How often to replace all servers, and return
    #[arg(long, default_value_t = 1)]
    rounds: u32,
    #[command(flatten)]
    network: NetworkArgs,
}

/// Lines of every zoo.cfg. Learners get the log unless it's larger than a snapshot.
const LINES: &[&str] = &[
    "tickTime=500",
    "maxSessionTimeout=60000",
    "extendedTypesEnabled=true",
    "snapshotSizeFactor=1",
    "znode.container.checkIntervalMs=1000",
];

const LOAD: &[SessionMode] = &[SessionMode::LongLived; 3];

/// What the scenarios need to know.
struct Parameters<'a> {
    arguments: &'a MixedArgs,
    /// Apache's servers.
    java: Kind,
    dir: &'a Path,
    scenario: Scenario,
}

type Case = (&'static str, fn(&Parameters<'_>) -> Result<()>);

const SCENARIOS: &[Case] = &[
    ("joins", |it| it.run(joins::scenario)),
    ("operations", |it| {
        let scenario = it.scenario.clone().allow(AllowedErrors::None);
        scenario.run_in(it.dir, operations::scenario)
    }),
    ("differences", |it| {
        let seed = it.arguments.seed.unwrap_or_else(fresh_seed);
        diff::compare_with_apache(&it.arguments.kinds, it.arguments.ops, seed)
    }),
    ("leaders", |it| it.run(leaders::scenario)),
    ("observer", |it| it.run(observer::scenario)),
    ("syncs", |it| it.run(syncs::scenario)),
    ("replacement", |it| {
        let apache = it.with_servers(Kinds::all);
        let servers = it.arguments.kinds.servers(it.java);
        apache.run(|ensemble| replacement::scenario(ensemble, &servers, it.arguments.rounds))
    }),
    ("tls", |it| it.run(security::tls)),
    ("sasl", |it| it.run(security::sasl)),
    ("kerberos", |it| it.run(security::kerberos)),
    ("addresses", |it| it.run(security::addresses)),
    ("reconfigurations", |it| {
        let five = it.with_servers(Kinds::five_voters);
        five.with_lines(reconfigurations::LINES)
            .run(reconfigurations::scenario)
    }),
    ("ports", |it| {
        // Earlier releases can't read a line with a port for TLS.
        if it.java != Kind::Apache {
            println!("skipped: this needs release {}", NEWEST.version);
            return Ok(());
        }
        ports::run(it)
    }),
    ("groups", |it| {
        let five = it.with_servers(Kinds::five_voters);
        five.with_lines(quorums::GROUPS).run(|ensemble| {
            quorums::lose_groups(ensemble)?;
            ensemble.cluster.restart_all()
        })
    }),
    ("local sessions", |it| {
        let mut variants = local_sessions::VARIANTS.into_iter();
        variants.try_for_each(|(lines, scenario)| it.with_lines(lines).run(scenario))
    }),
    ("masters of observers", |it| {
        it.with_servers(Kinds::with_observers)
            .run(masters::scenario)
    }),
    ("restores", |it| it.run(restores::scenario)),
    ("quotas", |it| {
        it.with_lines(quotas::LINES).run(quotas::scenario)
    }),
];

/// The scenarios that don't rely on loopback addresses, and so can run on a slow network.
const ON_HOSTS: [&str; 3] = ["leaders", "observer", "replacement"];

impl Parameters<'_> {
    fn with_servers(&self, choose: fn(&Kinds, Kind) -> Vec<ServerSpec>) -> Self {
        let servers = choose(&self.arguments.kinds, self.java);
        let scenario = self.scenario.clone().roles(&servers);
        Self { scenario, ..*self }
    }

    fn with_lines(&self, lines: &[&str]) -> Self {
        let scenario = self.scenario.clone().settings(lines);
        Self { scenario, ..*self }
    }

    fn run(&self, script: impl FnOnce(&mut Ensemble) -> Result<()>) -> Result<()> {
        self.scenario.run_in(self.dir, |ensemble| {
            script(ensemble)?;
            ensure!(
                ensemble.servers().eq(ensemble.members()),
                "a server is left out"
            );
            ensemble.settle().map(drop)
        })
    }
}

/// Runs the test.
pub(crate) fn run(arguments: &MixedArgs) -> Result<()> {
    let java = match arguments.release.as_str() {
        version if version == NEWEST.version => Kind::Apache,
        version => Kind::Older(apache::older(version)?),
    };
    let kinds = &arguments.kinds;
    let mut scenario = Scenario::new().roles(&kinds.servers(java)).settings(LINES);
    let has_hosts = arguments.network.profile().is_some();
    if has_hosts {
        scenario = scenario.links(Links::Hosts(arguments.network.profile()));
        // Nothing can be downloaded in the namespace.
        java.release().map(apache::class_path_of).transpose()?;
        crate::network::isolate_process()?;
    }
    let is_chosen = |(name, _): &&Case| {
        name.contains(&arguments.only) && (!has_hosts || ON_HOSTS.contains(name))
    };
    let chosen: Vec<&Case> = SCENARIOS.iter().filter(is_chosen).collect();
    ensure!(!chosen.is_empty(), "no scenario has that name");
    for (name, case) in chosen {
        println!("{name} with {kinds}, release {}", arguments.release);
        let outcome = in_work_dir("mixed", |dir| {
            case(&Parameters {
                arguments,
                java,
                dir,
                scenario: scenario.clone(),
            })
        });
        outcome.with_context(|| format!("{name} with {kinds}"))?;
    }
    Ok(())
}
