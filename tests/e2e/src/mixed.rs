//! `e2e mixed`: ensembles in which some servers are Apache ZooKeeper's and the others RooKeeper.
//!
//! Each scenario starts its own ensemble. At its end, all servers must have the same data, and no
//! server may have logged an error. `--kinds jjj` runs the test against Apache ZooKeeper alone, to
//! validate it and to compare times. With `ZOOKEEPER_LOG=INFO`, Apache's servers log more.

mod fixture;
mod identities;
mod joins;
mod kinds;
mod leaders;
mod local_sessions;
pub(crate) mod logs;
mod masters;
mod observer;
mod operations;
mod ports;
mod quotas;
mod reconfigurations;
mod replacement;
mod restores;
mod security;
mod syncs;
pub(crate) mod trees;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_testkit::apache::{self, NEWEST};
use roo_testkit::random::fresh_seed;
use roo_testkit::servers::Kind;

use crate::network::profile::NetworkArgs;
use crate::scenario::in_work_dir;
use crate::{diff, quorums};
use fixture::Fixture;
use kinds::ServerSpec;
use logs::Faults;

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

/// What the scenarios need to know.
#[derive(Clone)]
struct Parameters<'a> {
    arguments: &'a MixedArgs,
    /// Apache's servers.
    java: Kind,
    dir: &'a Path,
    servers: Vec<ServerSpec>,
    /// Additional lines of every zoo.cfg.
    lines: &'a [&'a str],
    faults: Faults,
}

type Scenario = (&'static str, fn(&Parameters<'_>) -> Result<()>);

const SCENARIOS: &[Scenario] = &[
    ("joins", |it| it.run(joins::scenario)),
    ("operations", |it| {
        let faults = Faults::No;
        Fixture::run(
            &Parameters {
                faults,
                ..it.clone()
            },
            operations::scenario,
        )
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
        apache.run(|fixture| replacement::scenario(fixture, &it.servers, it.arguments.rounds))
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
        five.with_lines(quorums::GROUPS).run(|fixture| {
            quorums::lose_groups(&mut fixture.cluster)?;
            fixture.cluster.restart_all()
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

impl<'a> Parameters<'a> {
    fn with_servers(&self, choose: fn(&Kinds, Kind) -> Vec<ServerSpec>) -> Self {
        let mut changed = self.clone();
        changed.servers = choose(&self.arguments.kinds, self.java);
        changed
    }

    fn with_lines(&self, lines: &'a [&'a str]) -> Self {
        let mut changed = self.clone();
        changed.lines = lines;
        changed
    }

    fn run(&self, scenario: impl FnOnce(&mut Fixture) -> Result<()>) -> Result<()> {
        Fixture::run(self, scenario)
    }
}

/// Runs the test.
pub(crate) fn run(arguments: &MixedArgs) -> Result<()> {
    let java = match arguments.release.as_str() {
        version if version == NEWEST.version => Kind::Apache,
        version => Kind::Older(apache::older(version)?),
    };
    let kinds = &arguments.kinds;
    let has_hosts = arguments.network.profile().is_some();
    if has_hosts {
        // Nothing can be downloaded in the namespace.
        java.release().map(apache::class_path_of).transpose()?;
        crate::network::isolate_process()?;
    }
    let is_chosen = |(name, _): &&Scenario| {
        name.contains(&arguments.only) && (!has_hosts || ON_HOSTS.contains(name))
    };
    let chosen: Vec<&Scenario> = SCENARIOS.iter().filter(is_chosen).collect();
    ensure!(!chosen.is_empty(), "no scenario has that name");
    for (name, scenario) in chosen {
        println!("{name} with {kinds}, release {}", arguments.release);
        let outcome = in_work_dir("mixed", |dir| {
            scenario(&Parameters {
                arguments,
                java,
                dir,
                servers: kinds.servers(java),
                lines: &[],
                faults: Faults::Yes,
            })
        });
        outcome.with_context(|| format!("{name} with {kinds}"))?;
    }
    Ok(())
}
