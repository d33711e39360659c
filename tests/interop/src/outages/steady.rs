//! Checks that an ensemble holds no election while nothing fails.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use roo_testkit::servers::{Kind, four_letter_word, pause, value_of};

use super::cluster::IsolatedCluster;
use super::delay;
use super::load::{Failure, Load, Role, SHORTEST_TIMEOUT_MS};

/// The time between two writes at each server.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs three servers with a light load, and prints how many elections they hold.
pub(super) fn run(dir: &Path, length: Duration, delay_ms: Option<u64>) -> Result<()> {
    let mut cluster =
        IsolatedCluster::prepare(Kind::Roo, 3, 0, dir, &["4lw.commands.whitelist=*"])?;
    let delay = delay_ms.map(|ms| delay::start(&cluster.network, ms));
    let _delay = delay.transpose()?;
    cluster.start_all()?;
    let before = Counts::read(&mut cluster)?;
    let mut load = Load::new(SHORTEST_TIMEOUT_MS);
    for server in cluster.ids() {
        load.add(&cluster, server, Role::Writer(WRITE_INTERVAL))?;
    }
    let began = Instant::now();
    pause(length);
    let (longest, _) = load.observations().longest_pause(began, Instant::now());
    let seen = load.finish()?;
    let after = Counts::read(&mut cluster)?;
    let (elections, searches) = (after.epoch - before.epoch, after.searches - before.searches);
    let disconnections = seen.count(Failure::Disconnection, &cluster.ids());
    println!(
        "{length:?} with a delay of {} ms: {elections} elections, {searches} times a server looked \
        for a leader, {} writes, at most {longest:.0?} between two, {disconnections} \
        disconnections, {} expired sessions",
        delay_ms.unwrap_or_default(),
        seen.acknowledgements.len(),
        seen.expired
    );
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
        let value = |id: u8, word: &str, name: &str| -> Result<String> {
            let response = four_letter_word(cluster.member(id).address(), word)?;
            Ok(value_of(&response, name)?.to_owned())
        };
        let epoch = u64::from_str_radix(&value(leader, "srvr", "Zxid: 0x")?, 16)? >> 32;
        let mut searches = 0;
        for id in cluster.ids() {
            searches += value(id, "mntr", "zk_looking_count")?.parse::<u64>()?;
        }
        Ok(Self { epoch, searches })
    }
}
