//! End-to-end tests with real processes, one subcommand each: beside Apache ZooKeeper, under other
//! systems and faults, and of the book and the console.
//! `cargo xtask e2e` runs them.
#![allow(clippy::print_stdout)] // The tests print their reports.

mod admission;
mod ageing;
mod api;
mod backup;
mod book;
mod certificates;
mod chaos;
mod chart;
mod clickhouse;
mod clients;
mod clouds;
mod console;
mod containers;
mod cost;
mod counter;
mod diff;
mod disk_faults;
mod dns_outage;
mod ensemble_errors;
mod exchange;
mod hosts;
mod kafka;
mod kerberos;
mod kubernetes;
mod leader_changes;
mod libraries;
mod logins;
mod minio;
mod mixed;
mod monitoring;
mod network;
mod ops;
mod outages;
mod pattern;
mod peer_tls;
mod pkits;
mod power_cuts;
mod quorums;
mod reads;
mod recipes;
mod reconfig;
mod scenario;
mod small_disk;
mod spec;
mod stores;
mod suites;
mod systems;
mod upgrade;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use roo_testkit::servers::recent_logs;

#[derive(Debug, Parser)]
#[command(name = "e2e")]
enum Command {
    /// Start strays and twins beside an ensemble, on hosts of their own, and check who gets its data.
    Admission(admission::AdmissionArgs),
    /// Let a secure ensemble live for ten years with a moved clock, and check that nothing grows.
    Ageing(ageing::AgeingArgs),
    /// Generate a client from the description of the HTTP API, and use it.
    Api(api::ApiArgs),
    /// Save the changes of an ensemble in MinIO, while both fail, and check the backup.
    Backup(backup::BackupArgs),
    /// Run the commands and programs in the documentation, and compare their output.
    Book(book::BookArgs),
    /// Test an ensemble of real processes under load and with faults.
    Chaos(chaos::ChaosArgs),
    /// Turn TLS between servers on and off, with the configurations of the Helm chart.
    Chart,
    /// Run ClickHouse's engine, which uses the extensions of ClickHouse Keeper.
    Clickhouse(clickhouse::ClickhouseArgs),
    /// Run our test programs with the client libraries of other languages.
    Clients(clients::ClientsArgs),
    /// Back up and restore with a stand-in for S3 that has faults, with MinIO, or with Azurite.
    Clouds(clouds::CloudsArgs),
    /// Follow the book's pages on containers with Docker and Compose, while a client writes; needs root.
    Compose(book::compose::ComposeArgs),
    /// Use the web console in a real browser, while servers die.
    Console(console::ConsoleArgs),
    /// Run our image as public projects run the images of Apache ZooKeeper; needs root and Podman.
    Containers(containers::ContainersArgs),
    /// Search for requests that cost a server too much memory or time.
    Cost(cost::CostArgs),
    /// Run random operations on RooKeeper and Apache ZooKeeper, and compare all replies.
    Diff(diff::DiffArgs),
    /// Damage each file of a server in each way, and check that no acknowledged write is lost.
    DiskFaults(disk_faults::DiskFaultsArgs),
    /// Start servers while DNS doesn't answer.
    DnsOutage,
    /// Misconfigure ensembles: the affected server must report it, and the others must go on.
    EnsembleErrors(ensemble_errors::ErrorsArgs),
    /// Open the same data directory with RooKeeper and Apache ZooKeeper in turn.
    Exchange(exchange::ExchangeArgs),
    /// Cut the power of emulated devices with ext4 and XFS. Needs root, libfuse3-dev and xfsprogs.
    PowerCuts,
    /// Follow the book's pages on `roo init` on hosts in network namespaces, under load.
    Hosts(hosts::HostsArgs),
    /// Run Kafka brokers with a password or a certificate, and check who owns their nodes.
    Kafka,
    /// Transfer and kill the leader while the clients of other languages write.
    LeaderChanges(leader_changes::LeaderChangesArgs),
    /// Protect nodes with the client libraries of HBase and Solr.
    Libraries,
    /// Log in with the clients of other languages, and check what their users may read.
    Logins,
    /// Log in with Kerberos, using a real KDC.
    Kerberos,
    /// Upgrade, scale and restore the Helm chart on a real Kubernetes; needs root.
    Kubernetes(kubernetes::KubernetesArgs),
    /// Test ensembles of Apache ZooKeeper's servers and ours together.
    Mixed(mixed::MixedArgs),
    /// Let a real Prometheus watch an ensemble while servers die.
    Monitoring,
    /// Compare the four-letter words of an ensemble with those of Apache ZooKeeper.
    Ops,
    /// Check that clients fare no worse than with Apache ZooKeeper when things fail or are slow.
    Outages(outages::OutagesArgs),
    /// Change a running ensemble to TLS between its servers, and to new certificates.
    PeerTls,
    /// Check certificate chains and revocation lists from NIST's test suite PKITS.
    Pkits,
    /// Test votes, groups and weights, and how many servers a quorum needs.
    Quorums(quorums::QuorumsArgs),
    /// Test in each readMode whether reads show the writes of other servers.
    Reads(reads::ReadsArgs),
    /// Use our recipes together with Curator's and kazoo's on the same nodes.
    Recipes(recipes::RecipesArgs),
    /// Reconfigure an ensemble while clients write.
    Reconfig(reconfig::ReconfigArgs),
    /// Check the TLA+ specifications with TLC, or validate traces against them.
    Spec(spec::SpecArgs),
    /// Read key stores made by keytool and openssl.
    Stores,
    /// Run the test suite of a client library, unchanged.
    Suites(suites::SuitesArgs),
    /// Run the commands that change data or members under ClickHouse, Curator, Kafka and Solr.
    Commands(systems::commands::CommandsArgs),
    /// Run Kafka and other systems that need ZooKeeper while servers die and are replaced.
    Systems(systems::SystemsArgs),
    /// Record such systems at an observer of Apache's ensemble, and run `roo migrate trial` on that.
    Trial(systems::migration::TrialArgs),
    /// Replace the servers of an ensemble by those of another build, and back, while clients write.
    Upgrade(upgrade::UpgradeArgs),
    /// Test our client and commands with older releases of Apache ZooKeeper.
    Versions(clients::versions::VersionsArgs),
}

fn run() -> Result<()> {
    match Command::parse() {
        Command::Admission(arguments) => admission::run(&arguments),
        Command::Ageing(arguments) => ageing::run(&arguments),
        Command::Api(arguments) => api::run(arguments),
        Command::Backup(arguments) => backup::run(&arguments),
        Command::Book(arguments) => book::run(&arguments),
        Command::Chaos(arguments) => chaos::run(&arguments),
        Command::Chart => chart::run(),
        Command::Clickhouse(arguments) => clickhouse::run(&arguments),
        Command::Clients(arguments) => clients::run(&arguments),
        Command::Clouds(arguments) => clouds::run(&arguments),
        Command::Compose(arguments) => book::compose::run(&arguments),
        Command::Console(arguments) => console::run(&arguments),
        Command::Containers(arguments) => containers::run(&arguments),
        Command::Cost(arguments) => cost::run(&arguments),
        Command::Diff(arguments) => diff::run(&arguments),
        Command::DiskFaults(arguments) => disk_faults::run(&arguments),
        Command::DnsOutage => dns_outage::run(),
        Command::EnsembleErrors(arguments) => ensemble_errors::run(&arguments),
        Command::PowerCuts => power_cuts::run(),
        Command::Exchange(arguments) => exchange::run(&arguments),
        Command::Hosts(arguments) => hosts::run(&arguments),
        Command::Kafka => kafka::run(),
        Command::LeaderChanges(arguments) => leader_changes::run(&arguments),
        Command::Libraries => libraries::run(),
        Command::Logins => logins::run(),
        Command::Kerberos => kerberos::run(),
        Command::Kubernetes(arguments) => kubernetes::run(&arguments),
        Command::Mixed(arguments) => mixed::run(&arguments),
        Command::Monitoring => monitoring::run(),
        Command::Ops => ops::run(),
        Command::Outages(arguments) => outages::run(&arguments),
        Command::PeerTls => peer_tls::run(),
        Command::Pkits => pkits::run(),
        Command::Quorums(arguments) => quorums::run(&arguments),
        Command::Reads(arguments) => reads::run(&arguments),
        Command::Recipes(arguments) => recipes::run(&arguments),
        Command::Reconfig(arguments) => reconfig::run(&arguments),
        Command::Spec(arguments) => spec::run(&arguments),
        Command::Stores => stores::run(),
        Command::Suites(arguments) => suites::run(&arguments),
        Command::Commands(arguments) => systems::commands::run(&arguments),
        Command::Systems(arguments) => systems::run(&arguments),
        Command::Trial(arguments) => systems::migration::run(&arguments),
        Command::Upgrade(arguments) => upgrade::run(&arguments),
        Command::Versions(arguments) => clients::versions::run(&arguments),
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}e2e: {error:#}", recent_logs());
            ExitCode::FAILURE
        }
    }
}
