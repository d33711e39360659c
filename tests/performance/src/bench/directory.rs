//! `directory`: fills a directory with very many children, lists and counts them, and deletes them.

use anyhow::Result;

use super::figures::Figures;
use super::goals::{COUNT, CREATE, CREATE_STEP, DELETE, DELETE_STEP, LIST};
use super::load::{self, Outcome};
use super::servers::{Kind, Server};
use super::{Run, streams};

const ROOT: &str = "/bench-directory";

/// Fills the directory in ten parts, to compare the first with the last.
pub(super) fn measure(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let row = "directory";
    let server = Server::start(run.args, kind, 1, &[])?;
    streams::warm_up(run, &server)?;
    let tenth = run.scaled(1_000_000) / 10;
    let parts = [(0, tenth), (tenth, 8 * tenth), (9 * tenth, tenth)];
    let step = |workload, (first, count)| part(run, &server, workload, first, count);
    let created = parts.map(|part| step("fill", part));
    let (first, last) = record(row, kind, CREATE, created, figures)?;
    figures.add(row, kind, CREATE_STEP, last / first);
    for (workload, figure) in [("list", LIST), ("count", COUNT)] {
        let seconds = run.args.seconds();
        let options = format!("{workload} -c 1 -d 1 --root {ROOT} --children 0 -t {seconds}");
        let outcome = load::run(run.args, &server, &options)?;
        figures.add(row, kind, figure, outcome.per_cpu()?);
    }
    let deleted = parts.map(|part| step("drain", part));
    let (first, last) = record(row, kind, DELETE, deleted, figures)?;
    figures.add(row, kind, DELETE_STEP, first / last);
    Ok(())
}

fn part(run: &Run<'_>, server: &Server, workload: &str, first: u32, count: u32) -> Result<Outcome> {
    let options = format!(
        "{workload} --flat --root {ROOT} -c 50 -d 10 --value-size 0 --first {first} -n {count}"
    );
    load::run(run.args, server, &options)
}

/// Records the requests per CPU-second, and how the CPU time per request grows from the first to
/// the last part.
fn record(
    row: &'static str,
    kind: Kind,
    figure: &'static str,
    parts: [Result<Outcome>; 3],
    figures: &mut Figures,
) -> Result<(f64, f64)> {
    let [first, middle, last] = parts;
    let (first, middle, last) = (first?, middle?, last?);
    let (mut requests, mut cpu) = (0.0, 0.0);
    for part in [&first, &middle, &last] {
        requests += part.field("/requests")?;
        cpu += part.cpu_seconds()?;
    }
    figures.add(row, kind, figure, requests / cpu.max(0.01));
    Ok((1.0 / first.per_cpu()?, 1.0 / last.per_cpu()?))
}
