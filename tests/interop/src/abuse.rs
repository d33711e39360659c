//! `interop abuse`: large numbers of misbehaving clients, each kind against a new server. Meanwhile
//! a normal client (the bystander) reads, writes and connects, and must be served in time. The
//! server must also stay below a memory limit and log no errors.
//!
//! The bystander's waits are compared with a control in the same run: the time that a server takes
//! to create many nodes. So the limits suit slow and fast machines, and debug and release builds.

mod bystander;
mod frames;
mod handshakes;
mod many_sessions;
mod memory;
mod readers;
mod work;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use roo_testkit::servers::{Kind, Server, empty_dir, free_port, root, status_of, value_of};
use roo_testkit::wait::Wait;
use roo_testkit::wire::{Client, ConnectRequest};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::certificates::Certificates;
use crate::scenario::run_jobs;
use bystander::Bystander;

/// Arguments of `interop abuse`.
#[derive(Args, Debug)]
pub(crate) struct AbuseArgs {
    /// Number of connections per attack, limited by the open files of one process
    #[arg(long, default_value_t = 10_000)]
    connections: usize,
    /// Run only attacks whose name contains this text
    #[arg(long)]
    only: Option<String>,
}

/// How long the bystander may wait for a reply or a handshake while thousands of clients connect,
/// as a multiple of the control.
const WAIT_AMONG_MANY: f64 = 6.0;

/// The same limit while a single client causes load.
const WAIT: f64 = 0.2;

/// The test says little with fewer connections than this; in CI (if `CI` is set) it fails.
const LEAST_CONNECTIONS: usize = 4_000;

/// Open files of this process besides the connections of an attack.
const OTHER_FILES: u64 = 200;

/// How long the server may take to reach an expected state.
const STATE_TIMEOUT: Duration = Duration::from_secs(90);
const STATE_WAIT: Wait = Wait::at_most(STATE_TIMEOUT);

/// Lines of zoo.cfg. The attackers' sessions send no pings, so they need a long timeout.
const LINES: &[&str] = &["maxSessionTimeout=600000", "logLevel=warn"];

/// The server's handshake timeout: long, so that slow connections don't fail, except in the test of
/// incomplete handshakes.
const HANDSHAKE_TIMEOUT: &str = "nio.sessionlessCnxnTimeout=600000";
const SHORT_HANDSHAKE_TIMEOUT: &str = "nio.sessionlessCnxnTimeout=5000";

/// A connect request for a session that sends no pings.
fn long_session() -> ConnectRequest {
    ConnectRequest {
        timeout: 600_000,
        ..ConnectRequest::default()
    }
}

/// The environment of an abuse.
struct Context<'a> {
    server: &'a Server,
    address: SocketAddr,
    /// The port with TLS.
    secure: SocketAddr,
    /// The file with the authority of the server's certificate.
    authority: &'a Path,
    /// The number of connections in an attack by many clients.
    connections: usize,
    bystander: &'a Bystander,
}

impl Context<'_> {
    /// Waits until the answer to the four-letter word `word` has a line `key` with an expected
    /// value.
    fn await_metric(&self, word: &str, key: &str, expected: impl Fn(u64) -> bool) -> Result<()> {
        STATE_WAIT.poll(&format!("{key} is as expected"), || {
            let value = value_of(&self.server.word(word)?, key)?.parse()?;
            Ok(expected(value).then_some(()).ok_or(value))
        })
    }
}

/// A kind of abuse.
struct Abuse {
    name: &'static str,
    /// Limit for the server's peak resident memory in MiB, as [`peak_mib`] counts it.
    memory_limit: u64,
    /// An additional line for zoo.cfg.
    line: &'static str,
    /// Limit for the bystander's longest wait, as a multiple of the control.
    wait_limit: f64,
    /// Runs the abuse, checks the server's replies, and returns a summary for the report.
    attack: Attack,
}

type Attack = fn(&Context<'_>) -> Result<String>;

/// An abuse by thousands of clients.
const fn by_many(name: &'static str, memory_limit: u64, attack: Attack) -> Abuse {
    Abuse {
        name,
        memory_limit,
        line: HANDSHAKE_TIMEOUT,
        wait_limit: WAIT_AMONG_MANY,
        attack,
    }
}

/// An abuse by a few clients.
const fn by_few(name: &'static str, memory_limit: u64, attack: Attack) -> Abuse {
    Abuse {
        wait_limit: WAIT,
        ..by_many(name, memory_limit, attack)
    }
}

const ABUSES: &[Abuse] = &[
    by_many("idle sessions", 128, many_sessions::idle),
    by_many("one node watched", 128, many_sessions::one_node_watched),
    by_many("100,000 watches", 128, many_sessions::many_nodes_watched),
    Abuse {
        line: SHORT_HANDSHAKE_TIMEOUT,
        ..by_many("half a frame", 64, frames::halves)
    },
    // The pages of a debug build alone take 45 MB.
    by_many("huge lengths", 80, frames::huge_lengths),
    by_many("byte by byte", 64, frames::byte_by_byte),
    by_many("never reading", 640, readers::never_reading),
    by_many("100,000 pipelined", 128, readers::pipelined),
    by_few("counting nodes", 192, work::counting),
    by_few("many ephemerals", 256, work::ephemerals),
    by_few("long ACLs", 128, work::long_acls),
    by_few("text in a quota", 64, work::quota_text),
    by_few("multiRead", 128, memory::multi_read),
    by_few("entries for auth", 128, memory::auth_entries),
    by_few("deaf to sasl", 256, memory::deaf_sasl),
    Abuse {
        line: "memoryLimitBytes=335544320",
        ..by_few("long watches", 192, memory::long_watches)
    },
    Abuse {
        line: SHORT_HANDSHAKE_TIMEOUT,
        ..by_few("half a TLS hello", 128, handshakes::halves)
    },
    by_few("TLS by the byte", 64, handshakes::byte_by_byte),
    by_few("TLS garbage", 64, handshakes::garbage),
    Abuse {
        line: "memoryLimitBytes=134217728",
        ..by_few("a full tree", 256, memory::full_tree)
    },
];

/// Runs every abuse and prints a table.
pub(crate) fn run(args: &AbuseArgs) -> Result<()> {
    let connections = allowed_connections(args.connections)?;
    let is_chosen = |abuse: &&Abuse| {
        let only = args.only.as_deref();
        only.is_none_or(|only| abuse.name.contains(only))
    };
    let chosen: Vec<&Abuse> = ABUSES.iter().filter(is_chosen).collect();
    ensure!(!chosen.is_empty(), "no abuse has that name");
    let control = measure_control()?;
    println!("control: {} nodes created in {control:.1?}", work::MANY);
    println!("abuse              seconds  slowest reply ms  handshake ms   peak MB  (limit)");
    run_jobs(&chosen, 1, |abuse| {
        println!(
            "{}",
            run_abuse(abuse, connections, control).context(abuse.name)?
        );
        Ok(())
    })
}

/// Raises the limit on open files. If the hard limit is too low, prints a warning and uses fewer
/// connections.
fn allowed_connections(wanted: usize) -> Result<usize> {
    let needed = wanted as u64 + OTHER_FILES;
    let maximum = getrlimit(Resource::Nofile).maximum;
    let target = maximum.map_or(needed, |maximum| maximum.min(needed));
    let limit = Rlimit {
        current: Some(target),
        maximum,
    };
    setrlimit(Resource::Nofile, limit).context("raise the limit of open files")?;
    if target == needed {
        return Ok(wanted);
    }
    let allowed = usize::try_from(target.saturating_sub(OTHER_FILES))?;
    println!(
        "WARNING: the hard limit of open files allows {allowed} connections instead of {wanted}"
    );
    ensure!(
        allowed >= LEAST_CONNECTIONS || std::env::var_os("CI").is_none(),
        "at least {LEAST_CONNECTIONS} connections are needed: raise the hard limit (ulimit -Hn)"
    );
    Ok(allowed)
}

/// How long a new server without other clients takes to create many nodes.
fn measure_control() -> Result<Duration> {
    let work = root().join("target/interop/abuse");
    empty_dir(&work)?;
    let server = Server::start(Kind::Roo, &work.join("data"), LINES)?;
    let mut client = Client::connect(server.address, &long_session())?;
    client.create("/control", b"")?;
    let began = Instant::now();
    work::fill(&mut client, "/control", work::MANY, 0)?;
    Ok(began.elapsed())
}

/// Runs one kind of abuse against a new server; returns its line of the table.
fn run_abuse(abuse: &Abuse, connections: usize, control: Duration) -> Result<String> {
    let work = root().join("target/interop/abuse");
    empty_dir(&work)?;
    let port = free_port()?;
    let certificates = Certificates::create(&work)?;
    let stores = certificates.lines("ssl");
    let tls = format!("{stores}secureClientPort={port}\nsecureClientPortAddress=127.0.0.1");
    let lines = [LINES, &[abuse.line], &tls.lines().collect::<Vec<_>>()].concat();
    let server = Server::start(Kind::Roo, &work.join("data"), &lines)?;
    let began = Instant::now();
    let bystander = Bystander::start(server.address)?;
    let context = Context {
        server: &server,
        address: server.address,
        secure: SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
        authority: &certificates.ca,
        connections,
        bystander: &bystander,
    };
    let measured = (abuse.attack)(&context);
    let latencies = bystander.stop();
    let output = server.output();
    let measured = measured.with_context(|| format!("the server says: {output}"))?;
    let latencies = latencies.context("the bystander")?;
    let peak = peak_mib(server.pid())?;
    ensure!(
        !output.contains("ERROR") && !output.contains("panicked"),
        "the server complains:\n{output}"
    );
    for (what, took) in [
        ("reply", latencies.slowest_reply),
        ("handshake", latencies.slowest_handshake),
    ] {
        let limit = control.mul_f64(abuse.wait_limit);
        ensure!(
            took < limit,
            "the bystander waited {took:?} for a {what}, and the limit is {limit:?}"
        );
    }
    ensure!(
        peak < abuse.memory_limit,
        "{peak} MB of memory, more than {}",
        abuse.memory_limit
    );
    Ok(format!(
        "{:<18} {:>7.1}  {:>16}  {:>12}  {peak:>8}  ({})  {measured}",
        abuse.name,
        began.elapsed().as_secs_f64(),
        latencies.slowest_reply.as_millis(),
        latencies.slowest_handshake.as_millis(),
        abuse.memory_limit
    ))
}

/// The peak resident memory, in which the program's own pages count as at most 42 MiB. Depending on
/// the page cache, an idle debug build has between 42 and 57 MiB of them mapped.
fn peak_mib(pid: u32) -> Result<u64> {
    const PROGRAM_MIB: u64 = 42;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mut words = status.split_whitespace().skip_while(|it| *it != "RssFile:");
    let mapped_kib: u64 = words.nth(1).unwrap_or("0").parse()?;
    let excess = (mapped_kib >> 10).saturating_sub(PROGRAM_MIB);
    Ok((status_of(pid)?.peak_resident_bytes >> 20).saturating_sub(excess))
}
