//! Apache ZooKeeper and RooKeeper take turns on the same data directory. Each server gets random
//! requests and is killed (SIGKILL) during further writes. The next one must find the same data,
//! including all acknowledged writes. In between, the tools of both check the files.

mod ledger;
mod tools;

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use roo_testkit::servers::{Kind, Server, root, value_of};
use roo_testkit::session::Session;
use roo_testkit::wire::{Client, ConnectRequest};

use crate::diff::exclusions::Purpose;
use crate::diff::generate::Generator;
use crate::diff::steps::Step;
use crate::scenario::trees::{self, Tree};
use ledger::Ledger;

/// Arguments of `e2e exchange`.
#[derive(Args, Debug)]
pub(crate) struct ExchangeArgs {
    /// Number of times that the other server opens the directory
    #[arg(long, default_value_t = 8)]
    rounds: u32,
    /// Seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// All snapshot compressions.
const COMPRESSIONS: &[&str] = &[
    "",
    "snapshot.compression.method=gz",
    "snapshot.compression.method=snappy",
];

/// Random steps before a server is killed.
const STEPS: u64 = 400;

/// Runs the test.
pub(crate) fn run(args: &ExchangeArgs) -> Result<()> {
    let dir = root().join("target/e2e/exchange/data");
    // An earlier run may have left these files.
    let _ = std::fs::remove_dir_all(&dir);
    let _ = std::fs::remove_file(dir.with_extension("log"));
    let mut ledger = Ledger::default();
    let mut left: Option<Tree> = None;
    for round in 0..args.rounds {
        let server = open(&dir, round)?;
        let found = verify(&server, left.clone(), &mut ledger)?;
        work(&server, args.seed + u64::from(round))?;
        let mut session = Session::open(server.address)?;
        session.ensure_node(&format!("/{}", ledger::NAME))?;
        session.close()?;
        let now = nodes(&server)?;
        let kind = server.kind;
        let in_flight = ledger.write_and_kill(server, round)?;
        println!(
            "{kind:?}: {found} nodes found, {} left; {} writes acknowledged so far, killed with \
             {in_flight} in flight",
            now.len(),
            ledger.acknowledged()
        );
        // Check the files of each server only once, since Apache's tools are slow.
        if round + 2 >= args.rounds {
            tools::agree(&dir.join("version-2"))?;
        }
        left = Some(now);
    }
    // Both servers must be able to read the files of the last round.
    for round in [args.rounds, args.rounds + 1] {
        let server = open(&dir, round)?;
        let found = verify(&server, left.clone(), &mut ledger)?;
        println!("{:?}: {found} nodes found at the end", server.kind);
        server.kill()?;
    }
    Ok(())
}

/// Starts Apache ZooKeeper in even rounds and RooKeeper in odd ones.
fn open(dir: &Path, round: u32) -> Result<Server> {
    let kind = if round.is_multiple_of(2) {
        Kind::Apache
    } else {
        Kind::Roo
    };
    let compression = COMPRESSIONS[round as usize % COMPRESSIONS.len()];
    let lines = [
        "snapCount=60",
        "skipACL=yes",
        "extendedTypesEnabled=true",
        "znode.container.checkIntervalMs=3600000",
        "maxSessionTimeout=600000",
        compression,
    ];
    Server::start(kind, dir, &lines)
}

/// Compares a server's data with what the previous server had. Returns the number of nodes.
fn verify(server: &Server, left: Option<Tree>, ledger: &mut Ledger) -> Result<usize> {
    let kind = server.kind;
    let zxid = figure(server, "srvr", "Zxid: 0x", 16)?;
    ensure!(
        zxid >= ledger.last_zxid(),
        "{kind:?} is at 0x{zxid:x}, before 0x{:x}, which was acknowledged",
        ledger.last_zxid()
    );
    // Both servers check the digest of every record that they replay.
    let mismatches = figure(server, "mntr", "zk_digest_mismatches_count", 10)?;
    ensure!(
        mismatches == 0,
        "{kind:?} finds {mismatches} wrong digests:\n{}",
        server.output()
    );
    let found = nodes(server)?;
    let count = found.len();
    if let Some(left) = left
        && let Some(difference) = trees::difference(&[(1, left), (2, found)])
    {
        bail!("{kind:?} is server 2, and the one before was server 1: {difference}");
    }
    ledger
        .verify(server.address)
        .with_context(|| format!("{kind:?}"))?;
    Ok(count)
}

/// The number after `key` in the answer to a four-letter word.
fn figure(server: &Server, word: &str, key: &str, radix: u32) -> Result<i64> {
    Ok(i64::from_str_radix(
        value_of(&server.word(word)?, key)?,
        radix,
    )?)
}

/// Sends random requests. The session outlives the server, so that its ephemeral nodes remain.
fn work(server: &Server, seed: u64) -> Result<()> {
    let hello = ConnectRequest {
        timeout: 600_000,
        ..ConnectRequest::default()
    };
    let mut client = Client::connect(server.address, &hello)?;
    let mut generator = Generator::new(seed, Purpose::Exchange);
    let mut xid = 0;
    for _ in 0..STEPS {
        let Step::Requests {
            requests,
            ends: false,
            ..
        } = generator.next_step(1)
        else {
            continue;
        };
        for (op, body) in requests {
            xid += 1;
            client.send(xid, op, &body)?;
            client.receive_until(if op == 11 { -2 } else { xid })?;
            ensure!(!client.closed, "the server has closed the connection");
        }
    }
    Ok(())
}

/// All nodes, except those that are written while the server is killed.
fn nodes(server: &Server) -> Result<Tree> {
    let mut nodes = trees::walk(server.address)?;
    nodes.retain(|path, _| !path.starts_with(&format!("/{}", ledger::NAME)));
    Ok(nodes)
}
