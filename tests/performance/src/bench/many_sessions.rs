//! Rows with many clients: idle sessions, watches, and a change that many clients watch.
//!
//! Memory is measured as the growth of a new server. It must not get any load before: afterwards, a
//! Java heap would have room for the sessions without using more resident memory. So Apache
//! ZooKeeper's result includes what the JVM needs for compiling, but with so many sessions that's
//! the smaller part.

use anyhow::{Context as _, Result};

use super::figures::Figures;
use super::goals::{CPU_OF_PINGS, CPU_PER_CHANGE, P50, P99, RSS_PER_SESSION, RSS_PER_WATCH};
use super::servers::{Kind, Server};
use super::{Run, load, streams};

/// Each address has enough ports for about 28,000 connections.
pub(super) const LOCAL_ADDRESSES: &str = "127.0.0.2,127.0.0.3,127.0.0.4,127.0.0.5,127.0.0.6";
/// Sessions send a ping after a third of their timeout, so all of them send pings during the
/// measurement.
const TIMEOUT_MS: &str = "15000";
/// Time for three pings per session.
const HOLD_SECONDS: f64 = 15.0;
/// Open files of a server besides the connections.
const OTHER_FILES: u64 = 500;
const WATCHERS: u32 = 100;

/// 10,000 idle sessions.
pub(super) fn sessions_10k(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    sessions(run, "sessions-10k", 10_000, kind, figures)
}

/// 100,000 idle sessions.
pub(super) fn sessions_100k(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    sessions(run, "sessions-100k", 100_000, kind, figures)
}

fn sessions(
    run: &Run<'_>,
    row: &'static str,
    count: u32,
    kind: Kind,
    figures: &mut Figures,
) -> Result<()> {
    let count = possible(run, row, count, figures);
    let server = Server::start(run.args, kind, 1, &[])?;
    let options = format!(
        "sessions -n {count} -t {HOLD_SECONDS} --session-timeout-ms {TIMEOUT_MS} \
         --from {LOCAL_ADDRESSES}"
    );
    let outcome = load::run(run.args, &server, &options)?;
    let bytes = outcome.field("/extra/rss_bytes_per_session")?;
    let percent = outcome.field("/extra/server_cpu_percent_while_idle")?;
    figures.add(row, kind, RSS_PER_SESSION, bytes);
    figures.add(row, kind, CPU_OF_PINGS, percent);
    Ok(())
}

/// How many sessions a row can have here: `wanted`, or as many as a process can have files.
pub(super) fn possible(
    run: &Run<'_>,
    row: &'static str,
    wanted: u32,
    figures: &mut Figures,
) -> u32 {
    let wanted = run.scaled(wanted);
    let allowed = run.file_limit.saturating_sub(OTHER_FILES);
    let count = wanted.min(u32::try_from(allowed).unwrap_or(u32::MAX));
    if count < wanted {
        figures.note(format!(
            "{row}: only {count} sessions, because a process can have at most {} open files here.",
            run.file_limit
        ));
    }
    count
}

/// Watches set by 100 sessions.
pub(super) fn watches(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let server = Server::start(run.args, kind, 1, &[])?;
    let keys = run.scaled(1_000_000) / WATCHERS;
    let options = format!("watches -c {WATCHERS} -d 10 --keys {keys} --value-size 10");
    let outcome = load::run(run.args, &server, &options)?;
    let bytes = outcome.field("/extra/rss_bytes_per_watch")?;
    figures.add("watches", kind, RSS_PER_WATCH, bytes);
    Ok(())
}

/// Repeated changes of a node that 1,000 sessions watch.
pub(super) fn fanout(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let server = Server::start(run.args, kind, 1, &[])?;
    streams::warm_up(run, &server)?;
    let options = format!("watch-fanout -c 1000 -t {}", run.args.seconds());
    let outcome = load::run(run.args, &server, &options).context("fanout")?;
    figures.add("fanout", kind, P50, outcome.field("/latency/p50_us")?);
    figures.add("fanout", kind, P99, outcome.field("/latency/p99_us")?);
    figures.add("fanout", kind, CPU_PER_CHANGE, 1e6 / outcome.per_cpu()?);
    Ok(())
}
