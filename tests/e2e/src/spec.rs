//! `e2e spec`: checks the TLA+ specifications in `spec/` with TLC, and traces against them. See
//! docs/internals/specification.md.
//!
//! Reading order: `models` (what is checked), `trace` (recorded runs), `tlc` (the model checker).

mod models;
mod tlc;
pub(crate) mod trace;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use clap::Args;

use tlc::{Check, Outcome};
use trace::Trace;

/// Arguments of `e2e spec`.
#[derive(Args, Debug)]
pub(crate) struct SpecArgs {
    /// Check the large models instead of the small ones and the known bugs
    #[arg(long)]
    large: bool,
    /// Only validate the traces in this directory, from `cargo xtask sim --traces`
    #[arg(long, value_name = "DIR", conflicts_with = "large")]
    traces: Option<PathBuf>,
    /// Run only checks whose name contains this text
    #[arg(long)]
    only: Option<String>,
    /// Number of checks at a time [default: one per core]
    #[arg(long)]
    jobs: Option<usize>,
}

/// Runs the checks.
pub(crate) fn run(args: &SpecArgs) -> Result<()> {
    let mut checks = match &args.traces {
        Some(dir) => simulated(dir)?,
        None if args.large => models::large(),
        None => models::small()?,
    };
    checks.retain(|check| check.name.contains(args.only.as_deref().unwrap_or("")));
    ensure!(!checks.is_empty(), "there is nothing to check");
    let cores = thread::available_parallelism()?.get();
    let next = AtomicUsize::new(0);
    let failures = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..args.jobs.unwrap_or(cores).max(1) {
            scope.spawn(|| {
                while let Some(check) = checks.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if let Err(error) = check.run() {
                        println!("{error:#}");
                        failures.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let failures = failures.into_inner();
    ensure!(failures == 0, "{failures} checks have failed");
    Ok(())
}

/// The checks for the simulator's traces. Those whose names begin with `bug` must be rejected.
fn simulated(dir: &Path) -> Result<Vec<Check>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut traces = Vec::new();
    for entry in entries {
        traces.push(Trace::read(&entry?.path())?);
    }
    traces.sort_by(|a, b| (a.servers().len(), &a.name).cmp(&(b.servers().len(), &b.name)));
    let (bugs, seeds): (Vec<_>, Vec<_>) = traces
        .into_iter()
        .partition(|it| it.name.starts_with("bug"));
    // Starting TLC takes longer than validating a trace.
    let groups = seeds.chunk_by(|a, b| a.servers() == b.servers());
    let valid = groups.map(|group| trace::check(group, "none", Outcome::Holds));
    let invalid = bugs
        .chunks(1)
        .map(|bug| trace::check(bug, "none", Outcome::Rejected));
    Ok(valid.chain(invalid).collect())
}
