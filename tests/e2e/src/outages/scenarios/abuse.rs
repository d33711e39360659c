//! Clients attack a standalone server. The other clients must be served in time, and the server must
//! stay below a memory limit and log no errors.
//!
//! Waits are compared with a control: the time that a server takes to create many nodes. So the
//! limits suit slow and fast machines, and debug and release builds.

mod frames;
mod handshakes;
mod many_sessions;
mod memory;
mod readers;
mod work;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use roo_testkit::servers::{Kind, Server, four_letter_word, status_of, value_of};
use roo_testkit::wait::Wait;
use roo_testkit::wire::{Client, ConnectRequest};
use rustix::process::{Resource, getrlimit, setrlimit};

use super::Scenario;
use super::operator::{ALL_WORDS, data_dir, stop};
use crate::certificates::Certificates;
use crate::outages::load::Load;
use crate::outages::trial::Trial;
use crate::outages::verdict::NOISE_MS;

/// How long other clients may wait for a reply or a handshake while thousands of clients connect,
/// as a multiple of the control.
const AMONG_MANY: f64 = 6.0;

/// The same limit while a few clients cause load.
const AMONG_FEW: f64 = 0.2;

/// The connections in an attack by many clients: if possible, and at least.
const CONNECTIONS: u64 = 10_000;
const LEAST_CONNECTIONS: u64 = 4_000;

/// Open files of this process besides the connections of an attack.
const OTHER_FILES: u64 = 200;

/// How long the server may take to reach an expected state.
const STATE_TIMEOUT: Duration = Duration::from_secs(90);
const STATE_WAIT: Wait = Wait::at_most(STATE_TIMEOUT);

/// The attackers' sessions send no pings, so they need a long timeout.
const LINES: &[&str] = &[
    "maxSessionTimeout=600000",
    "maxClientCnxns=0",
    "admin.enableServer=false",
    "logLevel=warn",
    ALL_WORDS,
];

/// The server's handshake timeout: long, so that slow connections don't fail, except in the tests of
/// incomplete handshakes.
const LONG_HANDSHAKES: &str = "nio.sessionlessCnxnTimeout=600000";
const SHORT_HANDSHAKES: &str = "nio.sessionlessCnxnTimeout=5000";

const SECURE_PORT: u16 = 2281;

const ABUSE: Scenario = Scenario {
    servers: 1,
    settings: &[LONG_HANDSHAKES],
    session_ms: 60_000,
    is_precise: true,
    is_in_apache: false,
    ..Scenario::HARMLESS
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "idle-sessions",
        description: "10,000 sessions connect, idle and disconnect",
        script: |trial| abuse(trial, many_sessions::idle, AMONG_MANY, 128),
        ..ABUSE
    },
    Scenario {
        name: "one-node-watched",
        description: "10,000 sessions watch a node that changes",
        script: |trial| abuse(trial, many_sessions::one_node_watched, AMONG_MANY, 128),
        ..ABUSE
    },
    Scenario {
        name: "all-nodes-watched",
        description: "100 sessions watch 1,000 nodes that all change",
        script: |trial| abuse(trial, many_sessions::many_nodes_watched, AMONG_MANY, 128),
        ..ABUSE
    },
    Scenario {
        name: "half-packets",
        description: "2,000 connections stop before or within a packet",
        script: |trial| abuse(trial, frames::halves, AMONG_MANY, 64),
        settings: &[SHORT_HANDSHAKES],
        ..ABUSE
    },
    Scenario {
        name: "false-lengths",
        description: "7,000 connections send negative or huge lengths",
        // The pages of a debug build alone take 45 MB.
        script: |trial| abuse(trial, frames::huge_lengths, AMONG_MANY, 80),
        ..ABUSE
    },
    Scenario {
        name: "byte-by-byte",
        description: "500 connections send one byte at a time",
        script: |trial| abuse(trial, frames::byte_by_byte, AMONG_MANY, 64),
        ..ABUSE
    },
    Scenario {
        name: "never-reading",
        description: "16 clients ask for 300 MB each, and don't read them",
        script: |trial| abuse(trial, readers::never_reading, AMONG_MANY, 640),
        ..ABUSE
    },
    Scenario {
        name: "pipelined",
        description: "a client sends 100,000 requests before it reads a reply",
        script: |trial| abuse(trial, readers::pipelined, AMONG_MANY, 128),
        ..ABUSE
    },
    Scenario {
        name: "counting",
        description: "a client counts 200,000 nodes 2,500 times",
        script: |trial| abuse(trial, work::counting, AMONG_FEW, 192),
        ..ABUSE
    },
    Scenario {
        name: "ephemeral-searches",
        description: "a client searches its 200,000 ephemerals 250 times, and 50,000 others end",
        script: |trial| abuse(trial, work::ephemerals, AMONG_FEW, 256),
        ..ABUSE
    },
    Scenario {
        name: "acl-checks",
        description: "500 identities are checked against 10,000 ACL entries 2,500 times",
        script: |trial| abuse(trial, work::long_acls, AMONG_FEW, 128),
        ..ABUSE
    },
    Scenario {
        name: "quota-text",
        description: "200 nodes are created below a quota with 660 KB of counts",
        script: |trial| abuse(trial, work::quota_text, AMONG_FEW, 64),
        ..ABUSE
    },
    Scenario {
        name: "huge-multi-read",
        description: "a multiRead asks for 8 GB",
        script: |trial| abuse(trial, memory::multi_read, AMONG_FEW, 128),
        ..ABUSE
    },
    Scenario {
        name: "auth-entries",
        description: "a client with 1,400 identities sends an ACL with 50,000 `auth` entries",
        script: |trial| abuse(trial, memory::auth_entries, AMONG_FEW, 128),
        ..ABUSE
    },
    Scenario {
        name: "unread-sasl",
        description: "four clients send SASL packets, and don't read the replies",
        script: |trial| abuse(trial, memory::deaf_sasl, AMONG_FEW, 256),
        ..ABUSE
    },
    Scenario {
        name: "long-watches",
        description: "a client watches 1,000 paths of 1 MB",
        script: |trial| abuse(trial, memory::long_watches, AMONG_FEW, 192),
        settings: &["memoryLimitBytes=335544320"],
        ..ABUSE
    },
    Scenario {
        name: "no-room",
        description: "a client fills the tree, and then makes room",
        script: |trial| abuse(trial, memory::full_tree, AMONG_FEW, 256),
        settings: &["memoryLimitBytes=134217728"],
        ..ABUSE
    },
    Scenario {
        name: "tls-halves",
        description: "2,000 TLS handshakes stop half-way",
        script: |trial| abuse(trial, handshakes::halves, AMONG_FEW, 128),
        settings: &[SHORT_HANDSHAKES],
        ..ABUSE
    },
    Scenario {
        name: "tls-byte-by-byte",
        description: "50 TLS handshakes arrive one byte at a time",
        script: |trial| abuse(trial, handshakes::byte_by_byte, AMONG_FEW, 64),
        ..ABUSE
    },
    Scenario {
        name: "tls-garbage",
        description: "1,500 connections to the TLS port send something else",
        script: |trial| abuse(trial, handshakes::garbage, AMONG_FEW, 64),
        ..ABUSE
    },
];

/// A connect request for a session that sends no pings.
fn long_session() -> ConnectRequest {
    ConnectRequest {
        timeout: 600_000,
        ..ConnectRequest::default()
    }
}

/// What an attack works with.
struct Context<'a> {
    address: SocketAddr,
    /// The port with TLS.
    secure: SocketAddr,
    /// The file with the authority of the server's certificate.
    authority: &'a Path,
    /// The number of connections in an attack by many clients.
    connections: usize,
    load: &'a Load,
}

impl Context<'_> {
    /// The value in the line `key` of the answer to a four-letter word.
    fn metric(&self, word: &str, key: &str) -> Result<u64> {
        Ok(value_of(&four_letter_word(self.address, word)?, key)?.parse()?)
    }

    fn await_metric(&self, word: &str, key: &str, expected: impl Fn(u64) -> bool) -> Result<()> {
        STATE_WAIT.poll(&format!("{key} is as expected"), || {
            let value = self.metric(word, key)?;
            Ok(expected(value).then_some(()).ok_or(value))
        })
    }

    /// Waits until the other clients have got this many more replies.
    fn await_replies(&self, more: usize) -> Result<()> {
        let replies = || self.load.observations().latencies.len();
        let goal = replies() + more;
        STATE_WAIT.until("other clients are served", || Ok(replies() >= goal))
    }
}

/// Runs an attack against a new server. `max_wait` is a multiple of the control, and `max_mib` limits
/// [`peak_mib`].
fn abuse(
    trial: &mut Trial,
    attack: fn(&Context<'_>) -> Result<()>,
    max_wait: f64,
    max_mib: u64,
) -> Result<()> {
    let connections = allow_connections()?;
    stop(trial, &[1])?;
    let control = measure_control(&data_dir(trial, 1).with_file_name("control"))?;
    let certificates = Certificates::create(&data_dir(trial, 1).with_file_name("tls"))?;
    let tls = format!(
        "{}secureClientPort={SECURE_PORT}",
        certificates.lines("ssl")
    );
    let lines = [LINES, &Vec::from_iter(tls.lines())].concat();
    trial.cluster.member(1).configure(&lines)?;
    trial.cluster.start_all()?;
    let address = trial.address(1);
    trial.begin()?;
    trial.load.add_visitor(address)?;
    attack(&Context {
        address,
        secure: (address.ip(), SECURE_PORT).into(),
        authority: &certificates.ca,
        connections,
        load: &trial.load,
    })?;
    trial.end()?;
    trial.cluster.servers.check_logs()?;
    let longest = trial.load.observations().latencies.iter().copied().max();
    let longest = longest.unwrap_or_default();
    let noise = Duration::from_millis(NOISE_MS);
    let limit = control.mul_f64(max_wait).max(noise);
    trial.require(longest < limit, format!("a wait of over {limit:.1?}"));
    let peak = peak_mib(trial.cluster.member(1).running()?.pid())?;
    trial.require(peak < max_mib, format!("over {max_mib} MiB of memory"));
    let ms = longest.as_millis();
    trial.note(format!("a wait of {ms} ms; a peak of {peak} MiB"));
    Ok(())
}

/// Raises the limit on open files, and returns how many connections it allows.
fn allow_connections() -> Result<usize> {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = CONNECTIONS + OTHER_FILES;
    let files = limit.maximum.map_or(wanted, |it| it.min(wanted));
    ensure!(
        files >= LEAST_CONNECTIONS + OTHER_FILES,
        "at least {LEAST_CONNECTIONS} connections are needed: raise the hard limit (ulimit -Hn)"
    );
    limit.current = limit.current.map(|it| it.max(files));
    setrlimit(Resource::Nofile, limit).context("cannot raise the limit on open files")?;
    Ok(usize::try_from(files - OTHER_FILES)?)
}

/// How long a new server without other clients takes to create many nodes.
fn measure_control(dir: &Path) -> Result<Duration> {
    let server = Server::start(Kind::Roo, dir, LINES)?;
    let mut client = Client::connect(server.address, &long_session())?;
    client.create("/control", b"")?;
    let began = Instant::now();
    work::fill(&mut client, "/control", work::MANY, 0)?;
    Ok(began.elapsed())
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
