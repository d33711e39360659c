//! `roo migrate copy`: copies all nodes of one service to another, and follows changes until the
//! clients have moved. Both may be anything that speaks ZooKeeper's protocol.
//!
//! Nothing is kept between two runs: each begins by comparing both sides, so a copy can be interrupted
//! at any time. [`changes`] collects what the source reports from then on, and the later [`passes`]
//! only look at that. [`tree`] decides what a node needs, and [`writer`] writes it.

mod changes;
mod chroots;
mod passes;
mod quotas;
mod side;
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
use tokio::signal::unix::{Signal, SignalKind, signal};

use changes::{ChangeFeed, POLL_INTERVAL};
use passes::{Copier, Summary};
use side::Side;

/// The maximum number of last passes, if the source keeps changing.
const PASSES_MAX: u32 = 10;

/// The minimum time between two progress messages while following changes.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// What to copy, and where.
#[derive(Args, Debug)]
pub(super) struct CopyArguments {
    /// The servers to copy from, as HOST:PORT,HOST:PORT/CHROOT
    #[arg(value_name = "SOURCE")]
    source: String,
    /// The servers to copy to; to keep the paths, add the same CHROOT
    #[arg(value_name = "TARGET")]
    target: String,
    /// Stop as soon as everything is equal, instead of following changes
    #[arg(long)]
    once: bool,
    /// Delete nodes of the target that the source doesn't have
    #[arg(long)]
    delete: bool,
    /// After Ctrl-C, don't look at every node for new ACLs, which Apache ZooKeeper doesn't report;
    /// only safe if no ACL changes during the copy, and you may read all new nodes
    #[arg(long, conflicts_with = "once")]
    no_acl_check: bool,
    /// Options for connecting to the source only, as for --client-configuration
    #[arg(long, value_name = "FILE")]
    source_configuration: Option<PathBuf>,
    /// Options for connecting to the target only
    #[arg(long, value_name = "FILE")]
    target_configuration: Option<PathBuf>,
}

/// Copies until source and target are equal. Without `--once`, keeps copying new changes until Ctrl-C.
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
    let (mut copier, mut feed, mut changed) = task.begin(task.delete, out).await?;
    if task.once {
        return task.finish(&mut copier, &feed, Some(changed), out).await;
    }
    let interrupts = signal(SignalKind::interrupt());
    let interrupts = &mut interrupts.map_err(Failure::context("cannot handle Ctrl-C"))?;
    while let Err(mut failure) = follow(&mut copier, &feed, changed, interrupts, out).await {
        (copier, feed, changed) = loop {
            if !is_temporary(&failure) {
                return Err(failure);
            }
            terminal::print_stderr(format_args!("roo: {failure}; trying again"));
            // By now, a node may be missing from the source because the source has lost its data.
            let delete = false;
            match unless_interrupted(interrupts, task.begin(delete, out)).await {
                Ok(begun) => break begun,
                Err(next) => failure = next,
            }
        };
    }
    unless_interrupted(interrupts, task.finish(&mut copier, &feed, None, out)).await
}

/// Runs `work`, and fails at Ctrl-C.
async fn unless_interrupted<T>(
    interrupts: &mut Signal,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let text = "interrupted before the copy was complete; run it again";
    tokio::select! {
        result = Box::pin(work) => result,
        _ = interrupts.recv() => Err(Failure::new(Exit::Interrupted, text)),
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
    once: bool,
    delete: bool,
    checks_acls: bool,
}

impl Task {
    fn new(arguments: CopyArguments, connect: &ConnectArguments) -> Result<Self, Failure> {
        for servers in [&arguments.source, &arguments.target] {
            hosts::parse(servers).map_err(|error| Failure::usage(error.to_string()))?;
        }
        let side = |server: String, configuration: Option<PathBuf>| {
            let mut side = connect.clone();
            side.server = Some(server);
            let file = &mut side.security.client_configuration;
            *file = configuration.or_else(|| file.take());
            side
        };
        Ok(Self {
            source: side(arguments.source, arguments.source_configuration),
            target: side(arguments.target, arguments.target_configuration),
            once: arguments.once,
            delete: arguments.delete,
            checks_acls: !arguments.no_acl_check,
        })
    }

    /// Connects, and makes the first pass. Also returns how many nodes differed.
    async fn begin(
        &self,
        delete: bool,
        out: &Output,
    ) -> Result<(Copier, ChangeFeed, usize), Failure> {
        let source = Side::new("source", self.source.connect().await?).await?;
        let target = Side::new("target", self.target.connect().await?).await?;
        chroots::create(&source, &target).await?;
        chroots::require_distinct(&source.client, &target).await?;
        // A watch wouldn't save a single run from looking at every node again.
        let feed = match self.once && !source.support.has_extension {
            true => ChangeFeed::Polled,
            false => ChangeFeed::start(&source).await?,
        };
        if !self.once && matches!(feed, ChangeFeed::Polled) {
            let seconds = POLL_INTERVAL.as_secs();
            terminal::print_stderr(format_args!(
                "roo: the source can't report changes, so all its nodes are checked every {seconds} s"
            ));
        }
        // A single run has only just compared the target when it ends.
        let target_feed = match self.once {
            true => None,
            false => Some(ChangeFeed::start(&target).await?),
        };
        let mut copier = Copier::new(source, target, target_feed);
        let changed = Box::pin(copier.copy_all(delete, out)).await?;
        Ok((copier, feed, changed))
    }

    /// Makes passes until one finds no difference. `changed` is the result of the previous pass, if
    /// that has only just ended.
    async fn finish(
        &self,
        copier: &mut Copier,
        feed: &ChangeFeed,
        mut changed: Option<usize>,
        out: &mut Output,
    ) -> Result<(), Failure> {
        for _ in 0..PASSES_MAX {
            match changed {
                Some(0) => break,
                Some(changed) => report_pass(&copier.summary(changed), out)?,
                None => {}
            }
            changed = Some(Box::pin(self.last_pass(copier, feed, out)).await?);
        }
        copier.close().await;
        if changed != Some(0) {
            let text = "the source changes faster than it can be copied; stop the clients that write \
                        to it, and run this command again";
            return Err(Failure::failed(text));
        }
        let summary = copier.summary(0);
        out.result(format_args!("{summary}."), &summary.to_json())
    }

    /// Copies what the source has reported. If there is nothing, looks for what it may have left out.
    async fn last_pass(
        &self,
        copier: &mut Copier,
        feed: &ChangeFeed,
        out: &Output,
    ) -> Result<usize, Failure> {
        let paths = feed.catch_up().await?;
        let reads_all = paths.is_none();
        let changed = copier.copy_rest(paths, out).await?;
        let may_miss = feed.may_hide_changes() && self.checks_acls || copier.has_deep_nodes;
        match changed == 0 && may_miss && !reads_all {
            true => copier.copy_rest(None, out).await,
            false => Ok(changed),
        }
    }
}

fn report_pass(summary: &Summary, out: &Output) -> Result<(), Failure> {
    if out.is_json() {
        return terminal::print_json(&summary.to_json());
    }
    terminal::print_stderr(format_args!("{summary}; comparing again"));
    Ok(())
}

/// Reports the first pass, in which `changed` nodes differed, and copies what changes until Ctrl-C.
async fn follow(
    copier: &mut Copier,
    feed: &ChangeFeed,
    changed: usize,
    interrupts: &mut Signal,
    out: &mut Output,
) -> Result<(), Failure> {
    let summary = copier.summary(changed);
    let text = format!("{summary}. Following changes; stop the clients, and finish with Ctrl-C.");
    out.result(text, &summary.to_json())?;
    let (mut copied, mut reported) = (0, Instant::now());
    loop {
        let is_unsettled = copier.has_unsettled_nodes();
        let paths = tokio::select! {
            biased;
            _ = interrupts.recv() => return Ok(()),
            paths = feed.next_soon(), if is_unsettled => paths?,
            paths = feed.next(), if !is_unsettled => paths?,
        };
        copied += Box::pin(copier.copy_changed(paths, out)).await?;
        if copied > 0 && reported.elapsed() >= REPORT_INTERVAL {
            let text = format!("Copied {} more", roo_units::count(copied, "node"));
            out.result(text, &json!({ "copied": copied }))?;
            (copied, reported) = (0, Instant::now());
        }
    }
}
