//! Runs ClickHouse's own engine with a server, with an ensemble whose leader dies, and with one that
//! has a server of Apache's. Its transactions need the extensions of ClickHouse Keeper, and its tables
//! of type KeeperMap use them.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Stdio};

use anyhow::{Context, Result, ensure};
use roo_testkit::cluster::{Cluster, Role};
use roo_testkit::process::Process;
use roo_testkit::servers::{Kind, Server, empty_dir, root};
use roo_testkit::session::Session;
use roo_testkit::wire::{self, Client, ConnectRequest, code, op};

use crate::clients::programs;

mod compare;

/// Arguments of `e2e clickhouse`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ClickhouseArgs {
    /// Measure statements with and without the extensions instead
    #[arg(long)]
    compare: bool,
}

/// Statements and their results.
type Script = &'static [(&'static str, &'static str)];

const TABLE: Script = &[
    (
        "CREATE TABLE visits (page String, number UInt64) ENGINE = KeeperMap('/visits') PRIMARY KEY page",
        "",
    ),
    (
        "INSERT INTO visits SELECT toString(number), number FROM numbers(500)",
        "",
    ),
    ("SELECT count(), sum(number) FROM visits", "500,124750"),
    (
        "ALTER TABLE visits UPDATE number = 1000 WHERE page = '7'",
        "",
    ),
    (
        "SELECT number FROM visits WHERE page IN ('7', 'none')",
        "1000",
    ),
    ("DELETE FROM visits WHERE page = '8'", ""),
    ("SELECT count() FROM visits", "499"),
];

const TRANSACTION: Script = &[
    (
        "CREATE TABLE orders (id UInt64) ENGINE = MergeTree ORDER BY id",
        "",
    ),
    ("BEGIN TRANSACTION", ""),
    ("INSERT INTO orders VALUES (1), (2)", ""),
    ("COMMIT", ""),
    ("BEGIN TRANSACTION", ""),
    ("INSERT INTO orders VALUES (3)", ""),
    ("ROLLBACK", ""),
    ("SELECT count() FROM orders", "2"),
];

/// Settings for connections, each of which needs another wire format.
const FORMATS: &[&[&str]] = &[
    &["use_compression"],
    &["use_xid_64"],
    &["pass_opentelemetry_tracing_context"],
    &[
        "use_compression",
        "use_xid_64",
        "pass_opentelemetry_tracing_context",
    ],
];

const AFTER_FAILURE: Script = &[
    ("SELECT count() FROM visits", "499"),
    ("INSERT INTO visits VALUES ('late', 1)", ""),
    ("SELECT number FROM visits WHERE page = 'late'", "1"),
    ("DROP TABLE visits SYNC", ""),
];

/// Runs the engine with each kind of installation.
pub(crate) fn run(arguments: &ClickhouseArgs) -> Result<()> {
    let dir = root().join("target/e2e/clickhouse");
    empty_dir(&dir)?;
    if arguments.compare {
        compare::run(&dir)?;
        return Ok(());
    }
    let server = Server::start(Kind::Roo, &dir.join("alone"), &[])?;
    let mut engine = Engine::start(&dir.join("engine-of-one"), &[server.address], &[])?;
    for script in [TABLE, TRANSACTION, AFTER_FAILURE] {
        engine.run(script)?;
    }
    println!("one server: tables and transactions work");
    drop(engine);
    for (number, settings) in FORMATS.iter().enumerate() {
        let dir = dir.join(format!("engine-with-format-{number}"));
        let mut engine = Engine::start(&dir, &[server.address], settings)?;
        engine.run(TABLE)?;
        engine.run(AFTER_FAILURE)?;
    }
    println!("one server: all wire formats work");
    drop(server);
    let mut cluster = Cluster::builder(&dir.join("ensemble")).start()?;
    let mut engine = Engine::start(&dir.join("engine-of-three"), &cluster.addresses(), &[])?;
    engine.run(TABLE)?;
    engine.run(TRANSACTION)?;
    let leader = cluster.await_leader()?;
    cluster[leader].kill()?;
    engine.run(AFTER_FAILURE)?;
    cluster.check_logs()?;
    println!("three servers: the same while the leader dies");
    drop(engine);
    drop(cluster);
    check_mixed(&dir)?;
    println!("with a server of Apache's: the same while one of ours leads");
    Ok(())
}

/// Servers offer their extensions only while one of ours leads. A server of Apache's that follows has
/// the same data.
fn check_mixed(dir: &Path) -> Result<()> {
    let kinds = [Kind::Roo, Kind::Roo, Kind::Apache];
    let specs = kinds.map(|kind| (kind, Role::Participant));
    let mut cluster = Cluster::builder(&dir.join("mixed"))
        .members(&specs)
        .start()?;
    let apache = 2;
    let first = cluster.await_leader()?;
    if first != apache {
        // Ours start faster. The next leader is the one with the highest id, as all have the same data.
        cluster[first].kill()?;
        ensure!(cluster.await_leader()? == apache, "one of ours leads");
        cluster[first].restart()?;
        cluster.await_ready()?;
    }
    let servers = cluster.addresses();
    ensure!(!offers_extensions(servers[0])? && !offers_extensions(servers[1])?);
    cluster[apache].kill()?;
    cluster.await_leader()?;
    cluster.await_ready()?;
    ensure!(offers_extensions(servers[0])? && offers_extensions(servers[1])?);
    cluster[apache].restart()?;
    cluster.await_ready()?;
    let mut engine = Engine::start(&dir.join("engine-of-mixed"), &servers[..apache], &[])?;
    engine.run(TABLE)?;
    engine.run(TRANSACTION)?;
    let mut session = Session::open(servers[apache])?;
    let nodes = session.synced(|session| session.children("/tables/visits/data"))?;
    ensure!(nodes.len() == 499, "Apache's server lacks nodes");
    let mismatches = cluster[apache].metric("zk_digest_mismatches_count");
    ensure!(mismatches.as_deref() == Some("0"), "{mismatches:?}");
    Ok(())
}

fn offers_extensions(server: SocketAddr) -> Result<bool> {
    let mut client = Client::connect(server, &ConnectRequest::default())?;
    let flags = client.call(1, op::GET_DATA, &wire::read("/keeper/feature_flags"))?;
    Ok(flags.error == code::OK)
}

/// ClickHouse's engine in a process of its own.
struct Engine {
    _process: Process,
    statements: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Engine {
    fn start(dir: &Path, servers: &[SocketAddr], settings: &[&str]) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let node = |server: &SocketAddr| {
            let (host, port) = (server.ip(), server.port());
            format!("<node><host>{host}</host><port>{port}</port></node>")
        };
        let nodes: String = servers.iter().map(node).collect();
        let settings = settings.iter();
        let settings: String = settings.map(|name| format!("<{name}>1</{name}>")).collect();
        let configuration = dir.join("config.xml");
        let text = format!(
            "<clickhouse><zookeeper>{nodes}{settings}</zookeeper>\
             <keeper_map_path_prefix>/tables</keeper_map_path_prefix>\
             <allow_experimental_transactions>1</allow_experimental_transactions></clickhouse>"
        );
        fs::write(&configuration, text)?;
        let mut command = programs::clickhouse()?;
        command
            .arg(dir.join("data"))
            .arg(&configuration)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(dir.join("engine.log"))?);
        let mut process = Process::spawn(&mut command)?;
        let statements = process.stdin.take().context("the engine has no input")?;
        let output = process.stdout.take().context("the engine has no output")?;
        Ok(Self {
            _process: process,
            statements,
            output: BufReader::new(output),
        })
    }

    fn run(&mut self, script: Script) -> Result<()> {
        for (statement, expected) in script {
            let result = self.query(statement)?;
            ensure!(result == *expected, "{statement}: {result}");
        }
        Ok(())
    }

    fn query(&mut self, statement: &str) -> Result<String> {
        writeln!(self.statements, "{statement}")?;
        loop {
            let mut line = String::new();
            ensure!(
                self.output.read_line(&mut line)? > 0,
                "the engine has ended"
            );
            if let Some(result) = line.strip_prefix("result:") {
                return Ok(result.trim().to_owned());
            }
        }
    }
}
