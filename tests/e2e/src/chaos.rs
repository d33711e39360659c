//! `e2e chaos`: runs an ensemble of real processes under load while faults are injected. All
//! replies are recorded; they're checked during the run and again at the end.
//!
//! Reading order: `workers` (the load), `ledger` (the checks), `recipes` (load through the real
//! client). The faults are those of [`crate::scenario::faults`]. `holders` tests
//! `roo lock` and its relatives instead, `verdicts` what the servers say about their health, and
//! `recovery` is a measurement.

mod ephemerals;
mod holders;
mod ledger;
mod production;
mod recipes;
mod recovery;
mod soak;
mod verdicts;
mod watchers;
mod workers;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use roo_client::Options;
use roo_testkit::cluster::{Member, Role};
use roo_testkit::random::fresh_seed;
use roo_testkit::servers::hosts;
use roo_testkit::servers::{Kind, pause};
use roo_testkit::wire;
use roo_testkit::wire::op;

use crate::mixed::Kinds;
use crate::network::profile::Profile;
use crate::scenario::faults::{self, FAULTS, STALL_DISK};
use crate::scenario::roles::RECOVERY_WAIT;
use crate::scenario::{Ensemble, Links, Scenario, digests, in_work_dir_or_keep};
use crate::spec::trace;
use ledger::Ledger;
use recipes::RecipeLedger;
use soak::{Access, Soak};
use workers::Context;

/// Arguments of `e2e chaos`.
#[derive(Args, Debug)]
pub(crate) struct ChaosArgs {
    /// Duration of the faults
    #[arg(long, default_value_t = 2.0)]
    minutes: f64,
    /// Number of servers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..))]
    servers: u16,
    /// Also test Apache ZooKeeper's servers: j for each of them, and r for each of ours
    #[arg(long, conflicts_with = "servers")]
    kinds: Option<Kinds>,
    /// Seed for the faults, their times and the load; the timing of threads and processes still
    /// varies
    #[arg(long)]
    seed: Option<u64>,
    /// Cause only faults whose name contains this text
    #[arg(long)]
    only: Option<String>,
    /// Turn on every feature, cause a fault a minute, and check that memory, files, disk use and
    /// latency level off
    #[arg(long, conflicts_with = "kinds")]
    soak: bool,
    /// Create the ensemble with `roo init` in network namespaces, and add an operator and a hostile tenant
    #[arg(long, conflicts_with_all = ["kinds", "soak", "trace"])]
    production: bool,
    /// Instead of the usual load, run `roo lock`, `roo elect` and the book's election, and check that
    /// their jobs never overlap
    #[arg(long, conflicts_with_all = ["soak", "production", "trace", "only", "recovery"])]
    holders: bool,
    /// Instead of the usual load, check what `roo status`, `roo doctor`, the console and the alerts say
    /// about the faults, and follow their advice. With --production, the ensemble is a secure one
    #[arg(long, conflicts_with_all = ["kinds", "soak", "trace", "holders", "recovery", "network"])]
    verdicts: bool,
    /// Only measure how a follower rejoins an ensemble with this many znodes
    #[arg(long, value_name = "ZNODES", num_args = 0..=1, default_missing_value = "1000000")]
    recovery: Option<u64>,
    /// Let the servers log their steps, and validate them against the specification with TLC
    #[arg(long, conflicts_with_all = ["kinds", "soak"])]
    trace: bool,
    /// Keep logs and data directories after a successful run, too
    #[arg(long)]
    keep: bool,
    /// Give each server a network namespace, and draw the delay, jitter and loss of the packets between
    /// them from the seed
    #[arg(long, conflicts_with_all = ["soak", "holders", "recovery"])]
    network: bool,
}

impl ChaosArgs {
    /// Whether the run is meant to last for hours, with a light load.
    const fn is_long(&self) -> bool {
        self.soak || self.production
    }

    /// The arguments that choose the servers.
    fn ensemble(&self) -> String {
        let mode = match (self.holders, self.verdicts) {
            (true, _) => "--holders ",
            (_, true) => "--verdicts ",
            _ => "",
        };
        let network = if self.network { " --network" } else { "" };
        match &self.kinds {
            Some(kinds) => format!("{mode}--kinds {kinds}{network}"),
            None if self.production => {
                format!("{mode}--production --servers {}{network}", self.servers)
            }
            None => format!("{mode}--servers {}{network}", self.servers),
        }
    }

    fn servers(&self) -> Result<Vec<(Kind, Role)>> {
        let Some(kinds) = &self.kinds else {
            return Ok(vec![(Kind::Roo, Role::Participant); self.servers.into()]);
        };
        let servers = kinds.servers(Kind::Apache);
        let all_vote = servers.iter().all(|it| it.1 == Role::Participant);
        ensure!(all_vote, "this test has no observers");
        Ok(servers)
    }
}

/// Lines of zoo.cfg: ticks are short, and snapshots and scrubbing are frequent.
const LINES: &[&str] = &[
    "tickTime=500",
    "initLimit=20",
    "maxSessionTimeout=60000",
    "snapCount=2000",
    "commitLogCount=300",
    "preAllocSize=1024",
    "scrub.intervalMs=3000",
];

/// Time between two faults of a long run.
const FAULT_INTERVAL: Duration = Duration::from_secs(60);
/// The longest pause between two steps of a worker, and the same in a long run.
const SHORT_PAUSE_MS: u64 = 6;
const LONG_PAUSE_MS: u64 = 120;
/// The last node that's created before a backup is compared.
const LAST: &str = "/chaos/last";

/// Runs the test.
pub(crate) fn run(args: &ChaosArgs) -> Result<()> {
    if args.network && args.kinds.is_some() {
        // Nothing can be downloaded in the namespace.
        roo_testkit::apache::class_path()?;
    }
    if args.production || args.network || args.verdicts {
        crate::network::isolate_process()?;
    }
    let seed = args.seed.unwrap_or_else(fresh_seed);
    let outcome = in_work_dir_or_keep("chaos", args.keep, |dir| match args.recovery {
        Some(nodes) => recovery::measure(dir, nodes, seed),
        None if args.holders => holders::run(args, seed, dir),
        None if args.verdicts => verdicts::run(args, seed, dir),
        None => Campaign::new(args, seed, dir)?.run(args),
    });
    outcome.with_context(|| format!("chaos {} --seed {seed}", args.ensemble()))
}

struct Campaign {
    ensemble: Ensemble,
    soak: Option<Soak>,
    context: Arc<Context>,
    began: Instant,
}

impl Campaign {
    /// Prepares servers with a zoo.cfg of their own, which are connected through proxies or a network.
    fn configure(
        args: &ChaosArgs,
        dir: &Path,
        seed: u64,
    ) -> Result<(Ensemble, Access, Option<Soak>)> {
        // On a slow network, a server needs several round trips within `syncLimit`.
        let (links, sync_limit) = if args.network {
            (Links::Hosts(None), "syncLimit=20")
        } else {
            (Links::Proxies, "syncLimit=4")
        };
        let scenario = Scenario::new().roles(&args.servers()?).links(links);
        let scenario = scenario.settings(LINES).settings(&[sync_limit]);
        let mut ensemble = scenario.seed(seed).stopped().prepare(dir)?;
        let cluster = &mut ensemble.cluster;
        let (soak, access) = if args.soak {
            let (soak, access) = Soak::prepare(dir, cluster)?;
            (Some(soak), access)
        } else {
            let (hosts, options) = (hosts(&cluster.addresses()), Options::default());
            (None, Access { hosts, options })
        };
        let level = format!("logLevel={}", trace::LOG_LEVEL);
        for member in &cluster.members {
            member.create_data_dir()?;
            member.configure(args.trace.then_some(level.as_str()).as_slice())?;
        }
        if args.soak {
            ensemble.prepare_stalls()?;
        }
        Ok((ensemble, access, soak))
    }

    fn new(args: &ChaosArgs, seed: u64, dir: &Path) -> Result<Self> {
        let (servers, minutes) = (args.ensemble(), args.minutes);
        println!("chaos: {servers}, {minutes} minutes, --seed {seed}");
        let (mut ensemble, access, soak) = if args.production {
            let (ensemble, access) = production::start(dir, args.servers.try_into()?, seed)?;
            (ensemble, access, None)
        } else {
            Self::configure(args, dir, seed)?
        };
        if args.network {
            ensemble.delay_packets(Profile::draw(seed))?;
        }
        let context = Arc::new(Context {
            clients: ensemble.cluster.addresses(),
            is_mixed: ensemble.cluster.is_mixed(),
            has_hostile_tenant: args.production,
            ledger: Ledger::default(),
            recipes: RecipeLedger::default(),
            over: AtomicBool::new(false),
            access,
            pause_ms: if args.is_long() {
                LONG_PAUSE_MS
            } else {
                SHORT_PAUSE_MS
            },
        });
        Ok(Self {
            ensemble,
            soak,
            context,
            began: Instant::now(),
        })
    }

    fn run(mut self, args: &ChaosArgs) -> Result<()> {
        self.ensemble.cluster.restart_all()?;
        self.ensemble.await_complete()?;
        workers::create_nodes(&self.context, &mut self.ensemble.random)?;
        if let Some(soak) = &self.soak {
            soak.start(&self.context, &mut self.ensemble.random)?;
        }
        let mut threads = workers::start(&self.context, &mut self.ensemble.random);
        if args.production {
            threads.push(production::start_hostile_tenant(
                &mut self.ensemble,
                Arc::clone(&self.context),
            ));
        }
        let outages = self.inject_faults(args);
        // Even if a fault has failed, the workers must end and the final checks must run.
        let healed = self.ensemble.heal();
        let whole = self.ensemble.await_complete();
        self.context.over.store(true, Ordering::SeqCst);
        for thread in threads {
            thread
                .join()
                .map_err(|_| anyhow!("a worker has panicked"))?;
        }
        self.check_violations()?;
        let outages = outages?;
        healed?;
        whole?;
        self.context.verify(&self.ensemble.verify()?)?;
        // The runner would excuse the servers that have got a snapshot beside Apache's.
        digests::agree(&self.context.clients, 0)?;
        let (faults, load) = (outages.len(), self.context.ledger.summary());
        let slowest = outages.iter().max().map_or(0, Duration::as_millis);
        println!(
            "{faults} faults; {load}; slowest return to service {slowest} ms; nothing lost, no \
             session lost"
        );
        println!("{}", self.context.recipes.summary());
        if args.trace {
            let logs = self.ensemble.cluster.members.iter().map(Member::output);
            trace::validate_logs(&logs.collect::<Vec<_>>())?;
        }
        let Some(soak) = &self.soak else {
            return Ok(());
        };
        let mut session = self.context.session(&mut self.ensemble.random);
        session.ensure_node(LAST)?;
        session.close()?;
        soak.restore(&self.context, LAST)?;
        soak.verify()
    }

    /// Returns how long each fault has interrupted the service.
    fn inject_faults(&mut self, args: &ChaosArgs) -> Result<Vec<Duration>> {
        let mut outages = Vec::new();
        let length = Duration::from_secs_f64(args.minutes * 60.0);
        let (end, last_restart) = (Instant::now() + length, Instant::now() + length / 4);
        let only = args.only.as_deref().unwrap_or_default();
        let faults = FAULTS.iter().chain(args.is_long().then_some(&STALL_DISK));
        let faults = faults.chain(production::ACTIONS.iter().filter(|_| args.production));
        let mut faults: Vec<_> = faults.filter(|it| it.0.contains(only)).collect();
        ensure!(!faults.is_empty(), "no fault has that name");
        loop {
            self.ensemble.random.shuffle(&mut faults);
            for &&(name, inject) in &faults {
                if Instant::now() > end {
                    return Ok(outages);
                }
                // Memory can only be compared in processes that have been running for a while.
                self.ensemble.keeps_processes = args.soak && Instant::now() > last_restart;
                if self.ensemble.keeps_processes && faults::ends_processes(name) {
                    continue;
                }
                let at = self.began.elapsed().as_secs_f64();
                inject(&mut self.ensemble).context(name)?;
                let took = self.await_service().context(name)?;
                println!(
                    "{at:>7.1} s  {name:<46} serves after {} ms",
                    took.as_millis()
                );
                outages.push(took);
                self.check_violations()?;
                if let Some(soak) = &mut self.soak {
                    pause(FAULT_INTERVAL.min(length / 40));
                    soak.measure(&mut self.ensemble, &self.context)?;
                } else if args.production {
                    pause((FAULT_INTERVAL / 6).min(length / 400));
                }
            }
        }
    }

    /// Waits for an acknowledged write and returns how long that took.
    fn await_service(&mut self) -> Result<Duration> {
        // An older session might have expired: some faults last long.
        let mut probe = self.context.session(&mut self.ensemble.random);
        let began = Instant::now();
        let write = wire::set("/chaos", b"served");
        let reply = RECOVERY_WAIT
            .every_ms(0)
            .until_some("a write succeeds", || {
                self.check_violations()?;
                probe.try_call(op::SET_DATA, &write)
            })?;
        ensure!(reply.error == 0, "the probe gets error {}", reply.error);
        self.ensemble.cluster.check()?;
        let took = began.elapsed();
        probe.close()?;
        Ok(took)
    }

    fn check_violations(&self) -> Result<()> {
        let violations = self.context.ledger.violations();
        ensure!(violations.is_empty(), "{}", violations.join("\n"));
        Ok(())
    }
}
