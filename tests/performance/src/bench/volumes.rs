//! What writes cost a disk. `volumes-...`: sets on emulated cloud volumes. `disk-bytes`: the bytes that
//! a set causes in a large tree.

use std::fs;

use anyhow::{Context as _, Result};

use super::figures::Figures;
use super::goals::DISK_BYTES;
use super::hardware::Hardware;
use super::servers::{Kind, Server};
use super::{Run, load, streams};

/// Each row's name, load, and length in multiples of `--seconds`.
const LOADS: [(&str, &str, f64); 2] = [
    ("volumes-50x1", "-c 50 -d 1", 8.0),
    ("volumes-random", "-c 50 -d 10 --rate 1000 --poisson", 24.0),
];

pub(super) const ROWS: &[&str] = &[LOADS[0].0, LOADS[1].0];

fn start_warm(run: &Run<'_>, kind: Kind) -> Result<Server> {
    let count = if kind == Kind::Floor { 1 } else { 3 };
    let server = Server::start_on(Hardware::VOLUMES, run.args, kind, count, &[])?;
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
    let server = start_warm(run, kind)?;
    for (row, options, length) in LOADS.into_iter().filter(|it| run.wants(it.0)) {
        let options = format!("write {options} -t {}", length * run.args.seconds);
        load::run(run.args, &server, &options)?.record(row, kind, figures)?;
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
