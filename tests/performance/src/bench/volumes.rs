//! What writes cost a disk. `volumes-...`: sets on emulated cloud volumes. `disk-bytes`: the bytes that
//! a set causes in a large tree.

use std::fs;

use anyhow::{Context as _, Result};

use super::figures::Figures;
use super::goals::{DISK_BYTES, RSS_PER_SERVER};
use super::hardware::Hardware;
use super::servers::{Kind, Server};
use super::{Run, load, streams};

/// Each load, and its least duration in seconds.
const LOADS: [(&str, f64); 2] = [
    ("-c 50 -d 1", 10.0),
    ("-c 50 -d 10 --rate 1000 --poisson", 30.0),
];

/// The rows of these loads, with direct links and with 1 ms between the servers.
pub(super) const ROWS: &[&str] = &["volumes-50x1", "volumes-random", CURVE];
pub(super) const LINK_ROWS: &[&str] = &["volumes-links-50x1", "volumes-links-random"];

/// The latency at each of the [`CURVE_RATES`], up to the first one that the servers don't sustain.
pub(super) const CURVE: &str = "volumes-curve";
pub(super) const CURVE_RATES: [u32; 6] = [2_000, 4_000, 8_000, 16_000, 32_000, 64_000];

/// Servers are saturated if they answer less than this share of the offered requests.
const SUSTAINED_SHARE: f64 = 0.95;

/// A long run at a moderate rate, with snapshots of a large tree.
pub(super) const MILLION: &str = "volumes-million";
/// Its duration, in multiples of `--seconds`.
const MILLION_ROUNDS: f64 = 20.0;
const OFFERED_RATE: &str = "offered per second";

/// The name under which a figure of one point of the [`CURVE`] is recorded.
pub(super) fn at_rate(figure: &str, rate: u32) -> String {
    format!("{figure} at {rate} a second")
}

fn start_warm(run: &Run<'_>, kind: Kind, hardware: Hardware, settings: &[&str]) -> Result<Server> {
    let count = if kind == Kind::Floor { 1 } else { 3 };
    let server = Server::start_on(hardware, run.args, kind, count, settings)?;
    streams::warm_up_compiler(run, &server)?;
    // A server adapts its files to the load.
    let options = format!("write -c 50 -t {}", run.args.warm_up);
    load::run(run.args, &server, &options)?;
    Ok(server)
}

pub(super) fn measure(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let has_loads = kind != Kind::Etcd && ROWS.iter().any(|it| *it != CURVE && run.wants(it));
    let has_curve = kind != Kind::Floor && run.wants(CURVE);
    if !has_loads && !has_curve {
        return Ok(());
    }
    let server = start_warm(run, kind, Hardware::VOLUMES, &[])?;
    if has_loads {
        run_loads(run, &server, ROWS, figures)?;
    }
    if has_curve {
        curve(run, &server, figures)?;
    }
    Ok(())
}

pub(super) fn with_links(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    let server = start_warm(run, kind, Hardware::VOLUMES.with_slow_links(), &[])?;
    run_loads(run, &server, LINK_ROWS, figures)
}

fn run_loads(
    run: &Run<'_>,
    server: &Server,
    rows: &[&'static str],
    figures: &mut Figures,
) -> Result<()> {
    for (row, (options, least)) in rows.iter().zip(LOADS).filter(|it| run.wants(it.0)) {
        let options = format!("write {options} -t {}", run.args.seconds().max(least));
        load::run(run.args, server, &options)?.record(row, server.kind, figures)?;
    }
    Ok(())
}

fn curve(run: &Run<'_>, server: &Server, figures: &mut Figures) -> Result<()> {
    for rate in CURVE_RATES {
        let seconds = run.args.seconds();
        let options = format!("write -c 50 -d 20 --rate {rate} --poisson -t {seconds}");
        let outcome = load::run(run.args, server, &options)?;
        for (figure, value) in outcome.figures()? {
            figures.add(CURVE, server.kind, &at_rate(figure, rate), value);
        }
        if outcome.field("/per_second")? < SUSTAINED_SHARE * f64::from(rate) {
            break;
        }
    }
    Ok(())
}

/// Apache ZooKeeper runs first. Half of what 50 clients with one request each get from it is the rate for all.
pub(super) fn million(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    // Otherwise, Apache ZooKeeper fills the volume of 4 GiB.
    let purges = ["autopurge.purgeInterval=30s"];
    let server = start_warm(run, kind, Hardware::VOLUMES, &purges)?;
    let load = |options: String| load::run(run.args, &server, &options);
    let (znodes, seconds) = (run.scaled(1_000_000), run.args.seconds());
    load(format!("fill -n {znodes} --value-size 100 -c 50 -d 20"))?;
    let rate = match figures.of(MILLION, Kind::Apache, OFFERED_RATE) {
        [rate, ..] => *rate,
        [] => load(format!("write -c 50 -t {seconds}"))?.field("/per_second")? / 2.0,
    };
    figures.add(MILLION, kind, OFFERED_RATE, rate);
    let seconds = MILLION_ROUNDS * seconds;
    load(format!(
        "write -c 50 -d 20 --rate {rate:.0} --poisson -t {seconds}"
    ))?
    .record(MILLION, kind, figures)?;
    figures.add(
        MILLION,
        kind,
        RSS_PER_SERVER,
        server.resident_bytes()? / 3e6,
    );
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
