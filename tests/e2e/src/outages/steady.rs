//! Checks that an ensemble holds no election while nothing fails.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use roo_testkit::servers::{Kind, pause};

use super::backlog::Readers;
use super::cluster::IsolatedCluster;
use super::load::{Failure, Load, Role, SHORTEST_TIMEOUT_MS};
use crate::network::delay;

/// The time between two writes at each server.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

const SETTINGS: &[&str] = &["4lw.commands.whitelist=*"];
const VOTERS: [u8; 3] = [1, 2, 3];
const OBSERVER: u8 = 4;

/// Each burst leaves the observer about 7 s behind, which is more than its shortest session.
const BURST_MEGABYTES: u32 = 20;
const BURST_INTERVAL: Duration = Duration::from_secs(60);

/// Runs three servers with a light load, and prints how many elections they hold.
pub(super) fn run(dir: &Path, length: Duration, delay_ms: Option<u64>) -> Result<()> {
    let mut cluster = IsolatedCluster::prepare(Kind::Roo, 3, 0, dir, SETTINGS)?;
    let delay = delay_ms.map(|ms| delay::start(&cluster.network, ms));
    let _delay = delay.transpose()?;
    cluster.start_all()?;
    watch(&mut cluster, delay_ms.unwrap_or_default(), |_| {
        pause(length);
        Ok(())
    })
}

/// Like [`run`], with bursts of writes and a distant observer whose clients only read.
pub(super) fn run_with_observer(dir: &Path, length: Duration) -> Result<()> {
    const DELAY_MS: u64 = 100;
    let mut cluster = IsolatedCluster::prepare(Kind::Roo, OBSERVER, 0, dir, SETTINGS)?;
    cluster.make_observer(OBSERVER)?;
    cluster.network.set_throttled_rate(10_000)?;
    cluster.throttle_links_of(OBSERVER)?;
    let _delay = delay::start_for(&cluster.network, &[OBSERVER], DELAY_MS, 0)?;
    let leader = cluster.start_all()?;
    watch(&mut cluster, DELAY_MS, |it| {
        write_bursts(it, leader, length)
    })
}

fn write_bursts(cluster: &IsolatedCluster, leader: u8, length: Duration) -> Result<()> {
    let ports = cluster.link_ports(OBSERVER, leader)?;
    let readers = Readers::start(cluster, OBSERVER)?;
    let (began, mut bursts) = (Instant::now(), 0);
    while began.elapsed() < length {
        bursts += 1;
        cluster.write_burst(leader, BURST_MEGABYTES)?;
        let has_caught_up = cluster.catches_up(OBSERVER, leader, BURST_INTERVAL)?;
        ensure!(
            has_caught_up,
            "the observer didn't catch up after burst {bursts}"
        );
        pause(
            length
                .min(BURST_INTERVAL * bursts)
                .saturating_sub(began.elapsed()),
        );
        let has_link = cluster.has_ports(OBSERVER, leader, &ports)?;
        ensure!(has_link, "the observer lost its link in minute {bursts}");
    }
    let reads = readers.finish()?;
    println!(
        "{bursts} bursts; at the observer: at most {:.1?} between two reads, {} disconnections, \
        {} expired sessions",
        reads.longest_gap, reads.dropped, reads.expired
    );
    ensure!(
        reads.dropped + reads.expired == 0,
        "the observer's clients were disturbed"
    );
    Ok(())
}

/// Writes at each voter while `work` runs, and fails if anything disturbs the ensemble.
fn watch(
    cluster: &mut IsolatedCluster,
    delay_ms: u64,
    work: impl FnOnce(&IsolatedCluster) -> Result<()>,
) -> Result<()> {
    let before = Counts::read(cluster)?;
    let mut load = Load::new(SHORTEST_TIMEOUT_MS);
    for server in VOTERS {
        load.add(cluster, server, Role::Writer(WRITE_INTERVAL))?;
    }
    let began = Instant::now();
    let worked = work(cluster);
    let length = began.elapsed();
    let (longest, _) = load.observations().longest_pause(began, Instant::now());
    let seen = load.finish()?;
    let after = Counts::read(cluster)?;
    let (elections, searches) = (after.epoch - before.epoch, after.searches - before.searches);
    let disconnections = seen.count(Failure::Disconnection, &cluster.ids());
    println!(
        "{length:.0?} with a delay of {delay_ms} ms: {elections} elections, {searches} times a server looked \
        for a leader, {} writes, at most {longest:.0?} between two, {disconnections} \
        disconnections, {} expired sessions",
        seen.acknowledgements.len(),
        seen.expired
    );
    worked?;
    ensure!(seen.lost_writes == 0, "writes were lost or repeated");
    ensure!(
        elections == 0 && searches == 0 && seen.failures.is_empty(),
        "the ensemble was disturbed although nothing failed"
    );
    Ok(())
}

struct Counts {
    epoch: u64,
    /// How often the servers have looked for a leader, in total.
    searches: u64,
}

impl Counts {
    fn read(cluster: &mut IsolatedCluster) -> Result<Self> {
        let leader = cluster.await_leader()?;
        let epoch = cluster.zxid(leader)? >> 32;
        let mut searches = 0;
        for id in cluster.ids() {
            searches += cluster.counter(id, "looking_count")?;
        }
        Ok(Self { epoch, searches })
    }
}
