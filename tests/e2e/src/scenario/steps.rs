//! What most tests need: a directory, and a report of their steps.

use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use roo_testkit::servers::{Kind, empty_dir, root};
use roo_testkit::wait::concurrently;

/// The values of `--server` for scenarios that compare the two servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Servers {
    /// Apache ZooKeeper first, then RooKeeper.
    Both,
    Apache,
    Roo,
}

impl Servers {
    pub(crate) const fn kinds(self) -> &'static [Kind] {
        match self {
            Self::Both => &[Kind::Apache, Kind::Roo],
            Self::Apache => &[Kind::Apache],
            Self::Roo => &[Kind::Roo],
        }
    }
}

/// Runs a scenario in a new directory, which stays only if the scenario fails.
pub(crate) fn in_work_dir(name: &str, scenario: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    in_work_dir_or_keep(name, false, scenario)
}

/// Like [`in_work_dir`], with the value of `--keep`.
pub(crate) fn in_work_dir_or_keep(
    name: &str,
    keep: bool,
    scenario: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let dir = root().join(format!("target/e2e/{name}-{}", std::process::id()));
    let hint = format!("logs and data are in {}", dir.display());
    empty_dir(&dir)?;
    scenario(&dir).context(hint.clone())?;
    if keep {
        println!("{hint}");
        return Ok(());
    }
    Ok(fs::remove_dir_all(&dir)?)
}

/// Runs one step and prints how long it took. `act` returns a remark for this line.
pub(crate) fn step<R: ReportDetail>(what: &str, act: impl FnOnce() -> Result<R>) -> Result<()> {
    let began = Instant::now();
    let remark = act().with_context(|| what.to_owned())?.text();
    println!("ok {what}{remark}: {} ms", began.elapsed().as_millis());
    Ok(())
}

/// What a step adds to its line in the report: a text, or nothing.
pub(crate) trait ReportDetail {
    fn text(self) -> String;
}

impl ReportDetail for String {
    fn text(self) -> String {
        self
    }
}

impl ReportDetail for () {
    fn text(self) -> String {
        String::new()
    }
}

/// Runs all cases, `jobs` of them at a time, and fails in the end if any of them has.
pub(crate) fn run_jobs<T: Sync>(
    cases: &[T],
    jobs: usize,
    run: impl Fn(&T) -> Result<()> + Sync,
) -> Result<()> {
    let (queue, failures) = (Mutex::new(cases.iter()), Mutex::new(Vec::new()));
    concurrently(0..jobs.max(1), |_| {
        while let Some(case) = queue.lock().ok().and_then(|mut queue| queue.next()) {
            if let (Err(error), Ok(mut failures)) = (run(case), failures.lock()) {
                println!("FAILED {error:#}");
                failures.push(error.to_string());
            }
        }
    });
    let failures = failures.into_inner()?;
    let (failed, all) = (failures.len(), cases.len());
    ensure!(failed == 0, "{failed} of {all} failed: {failures:?}");
    Ok(())
}
