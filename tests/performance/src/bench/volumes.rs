//! What writes cost a disk. `volumes-...`: sets on emulated cloud volumes. `disk-bytes`: the bytes that
//! a set causes in a large tree.

use std::fs;

use anyhow::{Context as _, Result};

use super::figures::Figures;
use super::goals::DISK_BYTES;
use super::hardware::Hardware;
use super::servers::{Kind, Server};
use super::{Run, load, streams};

/// Each load, and its length in multiples of `--seconds`.
const LOADS: [(&str, f64); 2] = [
    ("-c 50 -d 1", 8.0),
    ("-c 50 -d 10 --rate 1000 --poisson", 24.0),
];

/// The rows of these loads, with direct links and with 1 ms between the servers.
pub(super) const ROWS: &[&str] = &["volumes-50x1", "volumes-random"];
pub(super) const LINK_ROWS: &[&str] = &["volumes-links-50x1", "volumes-links-random"];

fn start_warm(run: &Run<'_>, kind: Kind, hardware: Hardware) -> Result<Server> {
    let count = if kind == Kind::Floor { 1 } else { 3 };
    let server = Server::start_on(hardware, run.args, kind, count, &[])?;
    streams::warm_up_compiler(run, &server)?;
    // A server adapts its files to the load.
    load::run(
        run.args,
        &server,
        &format!("write -c 50 -t {}", 3.0 * run.args.warm_up),
    )?;
    Ok(server)
}

pub(super) fn measure(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let server = start_warm(run, kind, Hardware::VOLUMES)?;
    run_loads(run, &server, ROWS, figures)
}

pub(super) fn with_links(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let server = start_warm(run, kind, Hardware::VOLUMES.with_slow_links())?;
    run_loads(run, &server, LINK_ROWS, figures)
}

fn run_loads(
    run: &Run<'_>,
    server: &Server,
    rows: &[&'static str],
    figures: &mut Figures,
) -> Result<()> {
    for (row, (options, length)) in rows.iter().zip(LOADS).filter(|it| run.wants(it.0)) {
        let options = format!("write {options} -t {}", length * run.args.seconds);
        load::run(run.args, server, &options)?.record(row, server.kind, figures)?;
    }
    Ok(())
}

pub(super) fn disk_bytes(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let (server, znodes) = (
        Server::start(run.args, kind, 1, &[])?,
        run.scaled(1_000_000),
    );
    let load = |options: String| load::run(run.args, &server, &format!("{options} -c 50 -d 10"));
    load(format!(
        "fill -n {znodes} --value-size 46 --tables --root /clickhouse"
    ))?;
    // The paths have 115 bytes, like the others.
    let sets = |count: u32| {
        load(format!(
            "write -n {count} --value-size 100 --root /{:x<103}",
            ""
        ))
    };
    let written = || -> Result<f64> {
        let io = fs::read_to_string(format!("/proc/{}/io", server.pids()))?;
        let all = io
            .lines()
            .find_map(|it| it.strip_prefix("write_bytes: "))
            .context("no write_bytes")?;
        Ok(all.parse()?)
    };
    sets(znodes / 2)?;
    // This spans about three snapshots.
    let (before, count) = (written()?, 3 * znodes);
    sets(count)?.record("disk-bytes", kind, figures)?;
    let per_set = (written()? - before) / f64::from(count);
    figures.add("disk-bytes", kind, DISK_BYTES, per_set);
    Ok(())
}
