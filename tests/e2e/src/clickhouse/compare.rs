//! Runs the same statements with and without the extensions, and prints what each needs: requests, CPU
//! time of the server, and time.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use roo_testkit::servers::{Kind, Server, cpu_time, value_of};

use super::Engine;

/// How often each statement is measured. It has run once before.
const TIMES: u32 = 20;

/// Names of statements, and the statements. `{n}` stands for a number that is different each time.
const CASES: &[(&str, &str)] = &[
    (
        "insert 500 keys",
        "INSERT INTO visits SELECT concat('{n}-', toString(number)), number FROM numbers(500)",
    ),
    (
        "read 100 keys",
        "SELECT count() FROM visits WHERE page IN \
         (SELECT concat('1-', toString(number)) FROM numbers(100))",
    ),
    ("read a table of 500 keys", "SELECT sum(number) FROM small"),
    (
        "create a table",
        "CREATE TABLE table{n} (page String) ENGINE = KeeperMap('/table{n}') PRIMARY KEY page",
    ),
];

const PREPARE: &[&str] = &[
    "CREATE TABLE visits (page String, number UInt64) ENGINE = KeeperMap('/visits') PRIMARY KEY page",
    "CREATE TABLE small (page String, number UInt64) ENGINE = KeeperMap('/small') PRIMARY KEY page",
    "INSERT INTO small SELECT toString(number), number FROM numbers(500)",
];

pub(super) fn run(dir: &Path) -> Result<()> {
    for extensions in [false, true] {
        println!("keeperExtensions={extensions}");
        let line = format!("keeperExtensions={extensions}");
        let dir = dir.join(format!("extensions-{extensions}"));
        let server = Server::start(Kind::Roo, &dir, &[&line])?;
        let mut engine = Engine::start(&dir.join("engine"), &[server.address], &[])?;
        for statement in PREPARE {
            let result = engine.query(statement)?;
            ensure!(result.is_empty(), "{statement}: {result}");
        }
        for (name, statement) in CASES {
            engine.query(&statement.replace("{n}", "0"))?;
            let before = Usage::by(&server)?;
            for number in 1..=TIMES {
                let result = engine.query(&statement.replace("{n}", &number.to_string()))?;
                ensure!(!result.starts_with('!'), "{statement}: {result}");
            }
            let after = Usage::by(&server)?;
            println!(
                "  {name:<26}{:>5} requests{:>9.2?} of CPU time{:>9.1?}",
                // The question itself is one, too.
                (after.requests - before.requests - 1) / u64::from(TIMES),
                (after.cpu - before.cpu) / TIMES,
                (after.at - before.at) / TIMES,
            );
        }
    }
    Ok(())
}

/// What a server has used since its start.
struct Usage {
    at: Instant,
    cpu: Duration,
    requests: u64,
}

impl Usage {
    fn by(server: &Server) -> Result<Self> {
        let metrics = server.word("mntr")?;
        Ok(Self {
            at: Instant::now(),
            cpu: cpu_time(server.pid())?,
            requests: value_of(&metrics, "zk_packets_received\t")?.parse()?,
        })
    }
}
