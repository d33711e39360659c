//! Tests our recipes together with those of Curator and kazoo. A process in Rust (this one), one in
//! Java and one in Python use the same nodes concurrently, against Apache ZooKeeper and a RooKeeper
//! ensemble. Files that all processes share show whether mutual exclusion holds, and
//! fencing tokens show the order of the holders.

mod peers;
mod scenarios;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use roo_client::Client;

use crate::clients::{Fixture, ServerChoice, Setting};
use peers::Peer;
use roo_testkit::apache;
use roo_testkit::servers::{Kind, empty_dir, four_letter_word_within, root};

/// Lines of zoo.cfg.
const LINES: &[&str] = &["tickTime=500", "minSessionTimeout=1000"];

/// Timeout for one scenario.
pub(crate) const SCENARIO_TIMEOUT: Duration = Duration::from_secs(45);

/// Arguments of `e2e recipes`.
#[derive(Args, Debug)]
pub(crate) struct RecipesArgs {
    /// Servers to test
    #[arg(long, value_enum, default_value_t = ServerChoice::All)]
    server: ServerChoice,
    /// Test with this older release of Apache ZooKeeper, such as 3.5.10
    #[arg(long)]
    release: Option<String>,
    /// Run only this scenario
    #[arg(long)]
    only: Option<String>,
    /// Number of turns and items of each participant
    #[arg(long, default_value_t = 8)]
    rounds: usize,
}

/// The shared state of a scenario's participants.
#[derive(Clone, Debug)]
pub(crate) struct SharedState {
    /// The scenario's name, which is also that of its node and its files.
    pub(crate) name: &'static str,
    /// The directory with the files that the participants share.
    pub(crate) directory: PathBuf,
    /// The number of turns, items or members.
    pub(crate) number: usize,
    /// The servers' addresses, for four-letter words.
    pub(crate) servers: Vec<SocketAddr>,
}

/// Timeout for a four-letter word.
const WORD_TIMEOUT: Duration = Duration::from_secs(5);

impl SharedState {
    pub(crate) fn shared(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Appends a line to a shared log.
    pub(crate) fn append_log(&self, what: &str, line: &str) -> Result<()> {
        use std::io::Write as _;
        let path = self.shared(&format!("{what}-log"));
        let mut file = fs::File::options().create(true).append(true).open(path)?;
        file.write_all(format!("{line}\n").as_bytes())?;
        Ok(())
    }

    /// The lines of a shared log.
    pub(crate) fn read_log(&self, what: &str) -> Vec<String> {
        let text = fs::read_to_string(self.shared(&format!("{what}-log"))).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// The number of shared files with this prefix.
    pub(crate) fn count(&self, prefix: &str) -> Result<usize> {
        let mut count = 0;
        for entry in fs::read_dir(&self.directory)? {
            count += usize::from(entry?.file_name().to_string_lossy().starts_with(prefix));
        }
        Ok(count)
    }

    /// The number of sessions that watch this node.
    pub(crate) fn watchers(&self, path: &str) -> Result<usize> {
        let mut count = 0;
        for server in &self.servers {
            let await_result = four_letter_word_within(*server, "wchp", WORD_TIMEOUT)?;
            let behind = await_result
                .lines()
                .skip_while(|line| *line != path)
                .skip(1);
            count += behind.take_while(|line| line.starts_with('\t')).count();
        }
        Ok(count)
    }

    /// Runs `body` and fails if another participant is inside at the same time.
    pub(crate) fn alone(&self, what: &str, body: impl FnOnce() -> Result<()>) -> Result<()> {
        let path = self.shared(&format!("{what}-inside"));
        fs::File::create_new(&path).context("somebody else is inside")?;
        body()?;
        fs::remove_file(path)?;
        Ok(())
    }
}

/// A scenario that several programs run together.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// The other programs that participate.
    pub(crate) with: &'static [&'static str],
    /// The number of members, if the scenario doesn't depend on `--rounds`.
    pub(crate) number: Option<usize>,
    /// This process's part.
    pub(crate) ours: fn(Client, SharedState) -> scenarios::ScenarioFuture,
    /// Checks the result when all participants have finished.
    pub(crate) check: fn(&SharedState, usize) -> Result<()>,
}

/// Runs the scenarios against the chosen servers and prints a table.
pub(crate) fn run(arguments: &RecipesArgs) -> Result<()> {
    let work = root().join("target/e2e/recipes");
    fs::create_dir_all(&work)?;
    let settings = match &arguments.release {
        Some(version) => vec![Setting::Alone(Kind::Older(apache::older(version)?))],
        None => arguments.server.settings().to_vec(),
    };
    // The client's pings need their own thread, because waiting for another program blocks this one.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    for setting in settings {
        let fixture = Fixture::set(setting, "recipes", LINES)?;
        runtime.block_on(run_scenarios(setting, &fixture, &work, arguments))?;
    }
    Ok(())
}

async fn run_scenarios(
    setting: Setting,
    fixture: &Fixture,
    work: &Path,
    arguments: &RecipesArgs,
) -> Result<()> {
    let (setting, lacks, hosts) = (setting.name(), setting.lacks(), &fixture.all());
    let directory = work.join(format!("{setting}-meeting"));
    empty_dir(&directory)?;
    println!("\n== recipes against {setting} at {hosts}");
    let mut peers = BTreeMap::new();
    for name in ["java", "python"] {
        peers.insert(name, Peer::start(name, hosts, &directory, work, lacks)?);
    }
    let client = Client::connect(hosts, roo_client::Options::default()).await?;
    let only = arguments.only.as_deref();
    let mut ran = 0;
    for scenario in scenarios::ALL {
        if only.is_some_and(|only| only != scenario.name) {
            continue;
        }
        ran += 1;
        let began = Instant::now();
        let state = SharedState {
            name: scenario.name,
            directory: directory.clone(),
            number: scenario.number.unwrap_or(arguments.rounds),
            servers: fixture.addresses(),
        };
        let outcome = run_scenario(scenario, &client, &state, &mut peers).await;
        // After a failure, the other programs may still be busy with this scenario.
        outcome.with_context(|| format!("the scenario {} against {setting}", scenario.name))?;
        let with = scenario.with.join(" and ");
        let seconds = began.elapsed().as_secs_f64();
        println!("{:<9} with {with:<16} {seconds:>5.1} s  ok", scenario.name);
    }
    ensure!(
        ran > 0,
        "no scenario is called {}",
        only.unwrap_or_default()
    );
    client.close().await?;
    Ok(())
}

async fn run_scenario(
    scenario: &Scenario,
    client: &Client,
    state: &SharedState,
    peers: &mut BTreeMap<&str, Peer>,
) -> Result<()> {
    for name in scenario.with {
        let peer = peers.get_mut(name).context("no such program")?;
        peer.start_scenario(scenario.name, state.number)?;
    }
    let ours = tokio::time::timeout(
        SCENARIO_TIMEOUT,
        (scenario.ours)(client.clone(), state.clone()),
    );
    let ours = match ours.await {
        Ok(outcome) => outcome.context("rust"),
        Err(_) => Err(anyhow::anyhow!(
            "rust: not finished within {SCENARIO_TIMEOUT:?}"
        )),
    };
    // Wait for the result of every program, because one of them may show why another has failed.
    let mut outcomes = vec![ours];
    for name in scenario.with {
        if let Some(peer) = peers.get_mut(name) {
            outcomes.push(peer.await_result(scenario.name));
        }
    }
    outcomes.into_iter().collect::<Result<Vec<()>>>()?;
    (scenario.check)(state, scenario.with.len() + 1)
}
