//! Tests real, unmodified clients from package registries, and our own. Each runs a test program
//! from `tests/e2e/clients/` against Apache ZooKeeper (to validate the program), and against a RooKeeper
//! ensemble, where it gets a follower's address and the addresses of all servers. Some also connect over TLS. The shell's output is compared between the servers.

pub(crate) mod programs;
mod shell;
mod tls;
pub(crate) mod versions;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use roo_testkit::cluster::Cluster;
use roo_testkit::process::run_logged;
use roo_testkit::proxy::Proxy;
use roo_testkit::servers::{Kind, Server, empty_dir, hosts, root};

use crate::certificates::Certificates;
use programs::{PROGRAMS, directories};

/// Lines of zoo.cfg that the programs rely on: short session timeouts, TTL nodes, and frequent
/// deletion of expired nodes.
const LINES: &[&str] = &[
    "tickTime=500",
    "minSessionTimeout=1000",
    "extendedTypesEnabled=true",
    "znode.container.checkIntervalMs=500",
];

/// A user who may only set one watch, and the line of zoo.cfg that says so.
const LIMITED_USER: &str = "ann:secret";
const LIMIT_LINE: &str = "clientLimit.ann=watches=1 for digest:ann:7RJfAeIvrl4zdj6sS2fXrQHDvHM=";

/// Timeout for one client's program.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);

/// Which servers to run against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ServerChoice {
    /// The genuine server first, then an ensemble of RooKeeper, which demands more of a client than
    /// a single server.
    All,
    /// The genuine server.
    Apache,
    /// RooKeeper.
    Roo,
    /// Three servers of RooKeeper.
    Ensemble,
    /// RooKeeper, over TLS.
    Tls,
}

impl ServerChoice {
    pub(crate) const fn settings(self) -> &'static [Setting] {
        match self {
            Self::All => &[Setting::Alone(Kind::Apache), Setting::Ensemble],
            Self::Apache => &[Setting::Alone(Kind::Apache)],
            Self::Roo => &[Setting::Alone(Kind::Roo)],
            Self::Ensemble => &[Setting::Ensemble],
            Self::Tls => &[Setting::Tls],
        }
    }
}

/// The servers that a client is tested against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setting {
    Alone(Kind),
    Ensemble,
    Tls,
}

impl Setting {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Alone(Kind::Apache) => "apache",
            Self::Alone(Kind::Older(release)) => release.version,
            Self::Alone(Kind::Roo | Kind::OtherRoo(_)) => "roo",
            Self::Ensemble => "ensemble",
            Self::Tls => "tls",
        }
    }

    /// Features that the servers lack, as named in our program.
    pub(crate) const fn lacks(self) -> &'static [&'static str] {
        match self {
            Self::Alone(Kind::Older(release)) => release.lacks,
            _ => &[],
        }
    }
}

/// The running servers.
pub(crate) enum Fixture {
    Alone(Server),
    Ensemble(Cluster),
}

impl Fixture {
    /// Starts servers with empty directories and these lines in zoo.cfg.
    pub(crate) fn set(setting: Setting, client: &str, lines: &[&str]) -> Result<Self> {
        let work = root().join("target/e2e/clients/servers");
        let data = work.join(format!("{client}-{}", setting.name()));
        empty_dir(&data)?;
        Ok(match setting {
            Setting::Alone(kind) => Self::Alone(Server::start(kind, &data, lines)?),
            Setting::Tls => Self::Alone(Server::start(Kind::Roo, &data, lines)?),
            Setting::Ensemble => Self::Ensemble(Cluster::builder(&data).settings(lines).start()?),
        })
    }

    /// The server for all sessions that must see each other's writes immediately.
    fn one(&self) -> Result<SocketAddr> {
        match self {
            Self::Alone(server) => Ok(server.address),
            Self::Ensemble(cluster) => {
                let follower = cluster.find("follower").context("nobody follows")?;
                Ok(cluster.addresses()[follower])
            }
        }
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Alone(server) => vec![server.address],
            Self::Ensemble(cluster) => cluster.addresses(),
        }
    }

    /// The addresses of all servers as a connection string.
    pub(crate) fn all(&self) -> String {
        hosts(&self.addresses())
    }
}

/// Arguments of `e2e clients`.
#[derive(Args, Debug)]
pub(crate) struct ClientsArgs {
    /// Servers to test
    #[arg(long, value_enum, default_value_t = ServerChoice::All)]
    server: ServerChoice,
    /// Test only these clients: java, shell, curator, kazoo, c, go, node, rust, roo
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
}

/// The result of one client's program with one kind of server.
#[derive(Debug)]
struct Outcome {
    client: &'static str,
    setting: Setting,
    /// The number of passed test cases.
    passed: usize,
    /// The number of failed test cases, or why there are no results.
    failed: std::result::Result<usize, String>,
}

impl Outcome {
    fn is_good(&self) -> bool {
        self.passed > 0 && self.failed == Ok(0)
    }
}

/// Runs the clients against the chosen servers and prints a table.
pub(crate) fn run(arguments: &ClientsArgs) -> Result<()> {
    let settings = arguments.server.settings();
    let is_chosen = |name: &str| {
        arguments.only.is_empty() || arguments.only.iter().any(|chosen| chosen == name)
    };
    let mut outcomes = Vec::new();
    for setting in settings {
        main_matrix(*setting, is_chosen, &mut outcomes)?;
    }
    if is_chosen("shell") && arguments.server != ServerChoice::Tls {
        shell::run(settings, &mut outcomes)?;
    }
    ensure!(
        !outcomes.is_empty(),
        "no client is called {}",
        arguments.only.join(",")
    );
    print_table(&outcomes)
}

/// Prints all results. Fails if a test case has failed.
fn print_table(outcomes: &[Outcome]) -> Result<()> {
    println!("\nclient    server    passed  failed");
    for outcome in outcomes {
        let failed = match &outcome.failed {
            Ok(count) => count.to_string(),
            Err(why) => why.clone(),
        };
        let server = outcome.setting.name();
        println!(
            "{:<9} {server:<9} {:>6}  {failed}",
            outcome.client, outcome.passed
        );
    }
    let bad = outcomes.iter().filter(|outcome| !outcome.is_good()).count();
    ensure!(bad == 0, "{bad} programs failed");
    Ok(())
}

/// Runs the programs of the chosen clients.
fn main_matrix(
    setting: Setting,
    is_chosen: impl Fn(&str) -> bool,
    outcomes: &mut Vec<Outcome>,
) -> Result<()> {
    let certificates = match setting {
        Setting::Tls => Some(Certificates::create(
            &root().join("target/e2e/clients/tls"),
        )?),
        Setting::Alone(_) | Setting::Ensemble => None,
    };
    let tls_lines = certificates.as_ref().map(|it| it.lines("ssl") + tls::LINES);
    let mut lines = LINES.to_vec();
    lines.extend(tls_lines.iter().flat_map(|text| text.lines()));
    lines.extend((setting == Setting::Ensemble).then_some(LIMIT_LINE));
    let is_able = |client: &str| certificates.is_none() || tls::CLIENTS.contains(&client);
    let wanted = |client: &str| is_chosen(client) && is_able(client);
    for &(client, prepare) in PROGRAMS.iter().filter(|(client, _)| wanted(client)) {
        let fixture = Fixture::set(setting, client, &lines)?;
        let name = setting.name();
        println!("\n== {client} against {name} at {}", fixture.all());
        let (source, work) = directories(client)?;
        let printed = prepare(&source, &work).and_then(|mut command| {
            let transcript = work.join(format!("{name}.txt"));
            command.env("LACKS", setting.lacks().join(","));
            if setting == Setting::Ensemble {
                // Apache's server replays no events (C-330).
                command.env("REPLAYS", "true");
                // Nor can it limit a user's watches.
                command.env("LIMITED_USER", LIMITED_USER);
            }
            if let Some(certificates) = &certificates {
                certificates.equip(&mut command);
                if client == "java" {
                    certificates.check_identity(&fixture.all())?;
                }
            }
            run_program(command, &fixture, &transcript)
        });
        let (passed, failed) = match printed {
            Ok((passed, failed)) => (passed, Ok(failed)),
            Err(error) => {
                println!("{error:#}");
                let text = format!("{error:#}");
                (0, Err(text.lines().take(1).collect()))
            }
        };
        outcomes.push(Outcome {
            client,
            setting,
            passed,
            failed,
        });
    }
    Ok(())
}

/// Runs a program until it ends, and counts the test cases that have passed and failed.
fn run_program(
    mut command: Command,
    fixture: &Fixture,
    transcript: &Path,
) -> Result<(usize, usize)> {
    let one = fixture.one()?;
    let proxy = Proxy::start(one)?;
    let addresses = [one, proxy.address, proxy.control].map(|it| it.to_string());
    command.args(addresses).arg(fixture.all());
    let (status, printed) = run_logged(&mut command, transcript, RUN_TIMEOUT)?;
    let count = |start: &str| {
        printed
            .lines()
            .filter(|line| line.starts_with(start))
            .count()
    };
    let (passed, failed) = (count("ok "), count("FAIL "));
    if failed > 0 || !status.is_some_and(|status| status.success()) {
        println!("{printed}");
    }
    let status =
        status.with_context(|| format!("the program did not end within {RUN_TIMEOUT:?}"))?;
    ensure!(
        failed > 0 || status.success(),
        "the program ended with {status}"
    );
    Ok((passed, failed))
}
