//! `sync-...`: how much longer than a single client several clients wait for a
//! disk with syncs of 2 ms.

use anyhow::{Context as _, Result};

use super::figures::{Figures, Spread};
use super::goals::{P50_OF_8, P50_OF_50};
use super::hardware::Hardware;
use super::servers::{Kind, Server};
use super::{Run, load, streams};

/// A row's name, its number of servers, and their hardware.
#[rustfmt::skip]
const SETUPS: [(&str, usize, Hardware); 3] = [
    ("sync-single", 1, Hardware::SLOW_DISK),
    ("sync-ensemble", 3, Hardware::SLOW_DISK),
    ("sync-links", 3, Hardware::SLOW_DISK.with_slow_links()),
];

#[rustfmt::skip]
pub(super) const ROWS: &[&str] =
    &[SETUPS[0].0, SETUPS[1].0, SETUPS[2].0];

/// The medians themselves, which are only in results.json.
const P50_US: [&str; 3] = ["1 x 1: p50, us", "8 x 1: p50, us", "50 x 1: p50, us"];

/// On average, two writes arrive during a sync.
const RANDOM_WRITES: &str = "-c 50 -d 10 --rate 1000 --poisson";

pub(super) fn measure(run: &Run<'_>, kind: Kind, figures: &mut Figures) -> Result<()> {
    for (row, count, hardware) in SETUPS.into_iter().filter(|setup| run.wants(setup.0)) {
        let server = Server::start_on(hardware, run.args, kind, count, &[])?;
        streams::warm_up(run, &server)?;
        let latency = |addresses: &str, options: &str| {
            let options = format!("write {options} -t {}", run.args.seconds());
            load::run_at(run.args, &server, addresses, &options, &[])
                .with_context(|| format!("{row} on {kind}"))?
                .field("/latency/p50_us")
        };

        // A single client is faster at the leader than at a follower. Most of the others are at
        // followers, so they are compared with the median of all servers.
        let mut alone = Vec::new();
        for address in server.cluster.addresses() {
            alone.push(latency(&address.to_string(), "-c 1 --warm-up 0.1")?);
        }
        let alone = Spread::of(&alone).context("no servers")?.median;
        figures.add(row, kind, P50_US[0], alone);

        let all = server.address();
        for (options, name, ratio) in [
            ("-c 8", P50_US[1], P50_OF_8),
            ("-c 50", P50_US[2], P50_OF_50),
        ] {
            let p50 = latency(&all, options)?;
            figures.add(row, kind, name, p50);
            figures.add(row, kind, ratio, p50 / alone);
        }

        // A p99 needs more samples than a median.
        let options = format!("write {RANDOM_WRITES} -t {}", run.args.seconds().max(10.0));
        load::run(run.args, &server, &options)?.record(row, kind, figures)?;
    }
    Ok(())
}
