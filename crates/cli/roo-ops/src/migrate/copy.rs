//! `roo migrate copy`: copies all nodes of one service to another, and follows changes until the
//! clients have moved. Both may be anything that speaks ZooKeeper's protocol.
//!
//! Nothing is kept between two runs: each compares both sides ([`tree`]) and writes what differs
//! ([`writer`]). So a copy can be interrupted at any time, and a run that finds no difference has
//! verified it. [`changes`] collects what the source reports in the meantime.

mod changes;
mod tree;
mod writer;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use roo_client::internals::hosts;
use roo_command::connect::ConnectArguments;
use roo_command::failure::{Exit, Failure};
use roo_command::output::Output;
use roo_command::terminal;
use serde_json::json;

use changes::ChangeFeed;
use writer::{Chroots, Copier};

/// The maximum number of compare-and-copy rounds with `--once`, if the source keeps changing.
const ROUNDS_MAX: u32 = 10;

/// The minimum time between two progress messages while following changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// What to copy, and where.
#[derive(Args, Debug)]
pub(super) struct CopyArguments {
    /// The servers to copy from, as HOST:PORT,HOST:PORT/CHROOT
    #[arg(value_name = "SOURCE")]
    source: String,
    /// The servers to copy to; without a chroot, all nodes keep their paths
    #[arg(value_name = "TARGET")]
    target: String,
    /// Stop as soon as everything is equal, instead of following changes
    #[arg(long)]
    once: bool,
    /// Delete nodes of the target that the source doesn't have
    #[arg(long)]
    delete: bool,
    /// Options for connecting to the source only, as for --client-configuration
    #[arg(long, value_name = "FILE")]
    source_configuration: Option<PathBuf>,
    /// Options for connecting to the target only
    #[arg(long, value_name = "FILE")]
    target_configuration: Option<PathBuf>,
}

/// Copies until source and target are equal. Without `--once`, then keeps copying new changes.
pub(super) async fn run(
    arguments: CopyArguments,
    connect: ConnectArguments,
    out: &mut Output,
) -> Result<(), Failure> {
    if connect.server.is_some() {
        let text = "the servers are arguments of this command: roo migrate copy SOURCE TARGET";
        return Err(Failure::usage(text));
    }
    let task = Task::new(arguments, &connect)?;
    let mut has_copied_once = false;
    loop {
        match task.attempt(&mut has_copied_once, out).await {
            Err(failure) if has_copied_once && !task.once && is_temporary(&failure) => {
                terminal::print_stderr(format_args!("roo: {failure}; trying again"));
            }
            result => return result,
        }
    }
}

/// Whether the failure is a connection problem. A retry needs no delay, because connecting already
/// waits for the servers.
fn is_temporary(failure: &Failure) -> bool {
    matches!(failure.exit, Exit::Lost | Exit::NoConnection)
}

struct Task {
    source: ConnectArguments,
    target: ConnectArguments,
    chroots: Chroots,
    once: bool,
    delete: bool,
}

impl Task {
    fn new(arguments: CopyArguments, connect: &ConnectArguments) -> Result<Self, Failure> {
        let read =
            |text: &str| hosts::parse(text).map_err(|error| Failure::usage(error.to_string()));
        let (source, target) = (read(&arguments.source)?, read(&arguments.target)?);
        let side = |server: String, configuration: Option<PathBuf>| {
            let mut side = connect.clone();
            side.server = Some(server);
            let file = &mut side.security.client_configuration;
            *file = configuration.or_else(|| file.take());
            side
        };
        Ok(Self {
            chroots: Chroots {
                source: source.chroot,
                target: target.chroot,
            },
            source: side(arguments.source, arguments.source_configuration),
            target: side(arguments.target, arguments.target_configuration),
            once: arguments.once,
            delete: arguments.delete,
        })
    }

    /// Copies until the connection to one of the sides is lost, or everything is done.
    async fn attempt(&self, has_copied_once: &mut bool, out: &mut Output) -> Result<(), Failure> {
        let source = self.source.connect().await?;
        let target = self.target.connect().await?;
        writer::create_chroot(&source, &target).await?;
        let feed = if self.once {
            None
        } else {
            Some(ChangeFeed::start(&source, self.chroots.source.is_empty()).await?)
        };
        let mut copier = Copier::new(source, target, self.chroots.clone()).await?;
        copier.require_distinct_trees().await?;
        // `--delete` only applies to the first round. After a reconnection, a node may be missing
        // from the source because the source has lost its data.
        let mut round = copier.run_round(self.delete && !*has_copied_once).await?;
        *has_copied_once = true;
        if let Some(feed) = feed {
            let text = format!("{round}. Following changes; stop with Ctrl-C.");
            out.result(text, &round.to_json())?;
            return follow(&mut copier, feed, out).await;
        }
        for _ in 1..ROUNDS_MAX {
            if round.changed == 0 {
                break;
            }
            if out.is_json() {
                terminal::print_json(&round.to_json())?;
            } else {
                terminal::print_stderr(format_args!("{round}; comparing again"));
            }
            round = copier.run_round(false).await?;
        }
        copier.close().await;
        finish(&round, out)
    }
}

/// Copies what changes. Never returns without an error.
async fn follow(copier: &mut Copier, feed: ChangeFeed, out: &mut Output) -> Result<(), Failure> {
    let (mut copied, mut reported) = (0, Instant::now());
    loop {
        copied += match feed.next().await? {
            Some(paths) => copier.copy_changed(paths).await?,
            None => copier.run_round(false).await?.changed,
        };
        if copied > 0 && reported.elapsed() >= REPORT_INTERVAL {
            let text = format!("Copied {} more", roo_units::count(copied, "node"));
            out.result(text, &json!({ "copied": copied }))?;
            (copied, reported) = (0, Instant::now());
        }
    }
}

fn finish(round: &writer::Round, out: &mut Output) -> Result<(), Failure> {
    if round.changed > 0 {
        let text = "the source changes faster than it can be copied; stop the clients that write to \
                    it, and run this command again";
        return Err(Failure::failed(text));
    }
    out.result(format_args!("{round}."), &round.to_json())
}
