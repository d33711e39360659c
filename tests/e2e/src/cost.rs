//! `e2e cost`: a fuzzer that searches for valid requests that cost a server too much.
//!
//! Each [`program`] runs against a new server with a small memory limit. For each operation and API, the
//! search keeps the programs with the most CPU time and memory per byte sent, the highest peak and the
//! longest wait of another client, and mutates them. Virtual machines rarely count instructions, so
//! CPU time stands in for them.

pub(crate) mod client;
pub(crate) mod program;
pub(crate) mod requests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use roo_testkit::random::{Random, fresh_seed};
use roo_testkit::servers::{
    Kind, Server, cpu_time, empty_dir, free_port, output_of, pause, root, status_of,
};
use roo_testkit::session::Session;

use self::client::Target;
use self::program::Program;

/// The memory of a small container, and the limit that RooKeeper derives from it. Apache ZooKeeper
/// ignores the setting.
pub(crate) const CONTAINER_MB: u64 = 256;
pub(crate) const SMALL_MEMORY: &str = "memoryLimitBytes=204800000";

/// The CPU time that the server may use while another client waits for one write. Unlike the wait itself,
/// it doesn't depend on what else the machine does.
const MAX_WAIT_MS: u64 = 1000;

/// The end of a session may take this many times as long.
const SESSION_END_FACTOR: u64 = 3;

const STEP_TIME: Duration = Duration::from_millis(700);

/// A program runs again with this much time if memory has grown by [`NOTABLE_GROWTH_MB`], and by twice as
/// much as ever before with that operation and API. That shows whether the growth ends.
const LONG_STEP_TIME: Duration = Duration::from_secs(12);
const NOTABLE_GROWTH_MB: u64 = 5;

/// Steps count as at least this long, or the noise of a tiny one would win.
const MIN_STEP_BYTES: u64 = 100_000;

/// Arguments of `e2e cost`.
#[derive(Args, Debug)]
pub(crate) struct CostArgs {
    /// How long to search
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// The seed of the first programs; by default a new one
    #[arg(long)]
    seed: Option<u64>,
    /// Run only this program, as printed with a finding
    #[arg(long, value_name = "JSON")]
    replay: Option<String>,
    /// Send it to this running server, below the node `--top`
    #[arg(long, hide = true, requires = "replay")]
    against: Option<SocketAddr>,
    #[arg(long, hide = true, default_value = "/t")]
    top: String,
}

/// What one step has cost the server.
#[derive(Clone, Copy, Debug)]
struct Cost {
    sent_bytes: u64,
    cpu_ms: u64,
    /// The peak of the resident memory afterwards, and how much the step has raised it.
    peak_mb: u64,
    growth_mb: u64,
    /// See [`MAX_WAIT_MS`].
    wait_ms: u64,
}

impl Cost {
    fn scores(&self) -> [u64; 4] {
        let per_byte = |amount: u64| (amount << 30) / self.sent_bytes.max(MIN_STEP_BYTES);
        [
            per_byte(self.cpu_ms),
            per_byte(self.growth_mb),
            self.growth_mb * self.peak_mb,
            self.wait_ms,
        ]
    }

    const fn is_excessive(&self) -> bool {
        self.peak_mb > CONTAINER_MB || self.wait_ms > MAX_WAIT_MS
    }
}

/// Searches, and fails if any program has cost too much.
pub(crate) fn run(args: &CostArgs) -> Result<()> {
    if let (Some(clients), Some(text)) = (args.against, &args.replay) {
        let target = Target {
            clients,
            http: (clients.ip(), 8080).into(),
            yields_cpu: true,
        };
        return client::run(
            &serde_json::from_str(text)?,
            target,
            &args.top,
            Duration::from_secs(2),
            drop,
        );
    }
    let dir = root().join(format!("target/e2e/cost-{}", std::process::id()));
    let findings = match &args.replay {
        Some(text) => {
            let costs = measure(&serde_json::from_str(text)?, &dir, LONG_STEP_TIME)?;
            costs
                .iter()
                .inspect(|it| println!("{it:?}"))
                .filter(|it| it.is_excessive())
                .count()
        }
        None => search(args, &dir)?,
    };
    std::fs::remove_dir_all(dir)?;
    ensure!(findings == 0, "{findings} steps cost too much");
    Ok(())
}

/// Runs a program against a running server, below the node `top`. It gets a process of its own, because
/// its busy threads would delay this one's other clients.
pub(crate) fn attack(program: &Program, server: SocketAddr, top: &str) -> Result<()> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["cost", "--replay", &program.text()]);
    output_of(command.args([format!("--against={server}"), format!("--top={top}")])).map(drop)
}

/// Returns the number of findings.
fn search(args: &CostArgs, dir: &Path) -> Result<usize> {
    let (began, seed) = (Instant::now(), args.seed.unwrap_or_else(fresh_seed));
    let mut random = Random::new(seed);
    let mut best: BTreeMap<_, (u64, Program)> = BTreeMap::new();
    let (mut runs, mut findings, mut peak_mb, mut wait_ms) = (0, 0, 0, 0);
    let (mut extremes, mut growths) = (Program::extremes(), BTreeMap::new());
    while began.elapsed().as_secs() < args.seconds {
        // Of a few candidates, the best by one score becomes the parent.
        let index = random.below(4);
        let elite = Vec::from_iter(
            best.iter()
                .filter(|((_, it), _)| *it == index)
                .map(|(_, it)| it),
        );
        let parent = (0..3)
            .filter_map(|_| elite.get(random.below(elite.len())))
            .max_by_key(|it| it.0);
        let program =
            extremes
                .next()
                .unwrap_or_else(|| match parent.filter(|_| !random.one_in(3)) {
                    Some((_, parent)) => parent.clone().mutated(&mut random),
                    None => Program::random(&mut random),
                });
        runs += 1;
        let mut costs = measure(&program, dir, STEP_TIME)?;
        let mut has_grown = false;
        for (step, cost) in program.steps.iter().zip(&costs) {
            let threshold = growths
                .entry((step.op, step.api))
                .or_insert(NOTABLE_GROWTH_MB);
            if cost.growth_mb >= *threshold {
                (*threshold, has_grown) = (2 * cost.growth_mb, true);
            }
        }
        if has_grown && !costs.iter().any(Cost::is_excessive) {
            costs = measure(&program, dir, LONG_STEP_TIME)?;
        }
        for (number, cost) in costs.into_iter().enumerate() {
            let kind = program.steps.get(number).map(|it| (it.op, it.api));
            (peak_mb, wait_ms) = (peak_mb.max(cost.peak_mb), wait_ms.max(cost.wait_ms));
            if cost.is_excessive() {
                findings += 1;
                println!(
                    "{:.0?}: step {number}, {kind:?}: {cost:?}\n  --replay '{}'",
                    began.elapsed(),
                    program.text()
                );
                // Mutations would only find the same again.
                best.retain(|(other, _), _| *other != kind);
                break;
            }
            for (index, score) in cost.scores().into_iter().enumerate() {
                if best.get(&(kind, index)).is_none_or(|it| score > it.0) {
                    best.insert((kind, index), (score, program.clone()));
                }
            }
        }
    }
    println!(
        "seed {seed}: {runs} programs, a peak of {peak_mb} MB, a wait for {wait_ms} ms of CPU time"
    );
    Ok(findings)
}

/// Runs a program on a new server. Returns the cost of each step, and then that of the session's end.
fn measure(program: &Program, dir: &Path, step_time: Duration) -> Result<Vec<Cost>> {
    empty_dir(dir)?;
    let port = free_port()?;
    let admin = format!("admin.serverPort={port}");
    let lines = [
        SMALL_MEMORY,
        "enforceQuota=true",
        "forceSync=no",
        "admin.enableServer=true",
        &admin,
    ];
    let mut server = Server::start(Kind::Roo, &dir.join("data"), &lines)?;
    let (pid, clients) = (server.pid(), server.address);
    let target = Target {
        clients,
        http: (clients.ip(), port).into(),
        yields_cpu: false,
    };
    let cpu_ms = || cpu_time(pid).map_or(0, |it| u64::try_from(it.as_millis()).unwrap_or(0));
    let mut bystander = Session::open(clients)?;
    let (is_over, wait_ms) = (AtomicBool::new(false), AtomicU64::new(0));
    let waiting_since = AtomicU64::new(u64::MAX);
    let (mut costs, mut before) = (Vec::new(), None);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::SeqCst) {
                waiting_since.store(cpu_ms(), Ordering::SeqCst);
                let end = bystander.set("/", b"").map_or(u64::MAX, |_| cpu_ms());
                wait_ms.fetch_max(
                    end.saturating_sub(waiting_since.swap(u64::MAX, Ordering::SeqCst)),
                    Ordering::SeqCst,
                );
                pause(Duration::from_millis(10));
            }
        });
        let result = client::run(program, target, "/t", step_time, |sent_bytes| {
            let (cpu, peak_mb) = (
                cpu_ms(),
                status_of(pid).map_or(0, |it| it.peak_resident_bytes / 1_000_000),
            );
            let still_waiting = cpu.saturating_sub(waiting_since.load(Ordering::SeqCst));
            if let Some((cpu_before, peak_before)) = before.replace((cpu, peak_mb)) {
                costs.push(Cost {
                    sent_bytes: sent_bytes as u64,
                    cpu_ms: cpu.saturating_sub(cpu_before),
                    peak_mb,
                    growth_mb: peak_mb.saturating_sub(peak_before),
                    wait_ms: wait_ms.swap(0, Ordering::SeqCst).max(still_waiting),
                });
            }
        });
        is_over.store(true, Ordering::SeqCst);
        result.and(server.check()).and(server.kill())
    })
    .map_err(|error| error.context(program.text()))?;
    // The end of a session takes as long as it has nodes, and others must wait for it.
    if let Some(end) = costs.last_mut() {
        end.wait_ms /= SESSION_END_FACTOR;
    }
    Ok(costs)
}
