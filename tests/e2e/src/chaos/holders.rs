//! `e2e chaos --holders`: real commands and the book's example hold a lock and a leadership,
//! while servers fail and zones are cut off together with their clients.
//!
//! Each holder appends its fencing token to a file for as long as it works. A token below an earlier
//! one therefore shows that two holders have overlapped, without any clock.

mod zones;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use roo_testkit::random::Random;
use roo_testkit::servers::pause;
use rustix::process::Signal;

use super::{ChaosArgs, LINES};
use crate::scenario::faults::{FAULTS, Fault};
use crate::scenario::roles::RECOVERY_WAIT;
use crate::scenario::{Ensemble, Links, Scenario};
use zones::{BUSY, RECORDS, Zones};

/// The faults of [`FAULTS`] after which a quorum is left. No job may be stopped because of them.
const ONE_SERVER: [&str; 7] = [
    "kill the leader",
    "kill a follower",
    "freeze the leader",
    "freeze a follower",
    "cut the leader off",
    "cut a follower off",
    "stall the leader's links",
];

/// The range of session timeouts while one server fails, in ms. Half of it must outlast an election,
/// and Apache's servers only begin one after `syncLimit`, which is 2 s here. If it fails, they
/// repeat it after `initLimit`, which is 3 s.
const LONG_TIMEOUTS: (u64, u64) = (18_000, 30_000);

/// The same for the other faults. The least is two ticks, and the servers grant no more than the most.
const SHORT_TIMEOUTS: (u64, u64) = (1_000, 4_000);

/// A fault that may stop jobs, which lasts for the given time.
type Outage = (
    &'static str,
    fn(&mut Ensemble, &Zones, Duration) -> Result<()>,
);

const OUTAGES: &[Outage] = &[
    ("cut the holders' zone off", |it, zones, time| {
        zones.cut_off(it, zones.of_holder().unwrap_or(0), time)
    }),
    ("cut the leader's zone off", |it, zones, time| {
        let leader = it.await_complete()?.leader;
        zones.cut_off(it, leader, time)
    }),
    ("cut any zone off", |it, zones, time| {
        let zone = it.random.below(it.cluster.size());
        zones.cut_off(it, zone, time)
    }),
    (
        "freeze the holders' server and cut its zone off",
        |it, zones, time| {
            let zone = zones.of_holder().unwrap_or(0);
            it.cluster[zone].freeze()?;
            zones.cut_off(it, zone, time)
        },
    ),
    ("kill all servers", |it, _, time| {
        it.cluster.kill_all()?;
        pause(time);
        it.heal()
    }),
    ("suspend roo", |_, zones, time| {
        zones.signal(Signal::STOP, time)
    }),
    ("kill roo", |_, zones, time| {
        zones.signal(Signal::KILL, time)
    }),
    ("terminate roo", |_, zones, time| {
        zones.signal(Signal::TERM, time)
    }),
];

pub(super) fn run(args: &ChaosArgs, seed: u64, dir: &Path) -> Result<()> {
    println!(
        "chaos: {}, {} minutes, --seed {seed}",
        args.ensemble(),
        args.minutes
    );
    let mut random = Random::new(seed);
    let length = Duration::from_secs_f64(args.minutes * 60.0);

    let mut run = Run::start(args, &dir.join("one-server"), LONG_TIMEOUTS, &mut random)?;
    let faults = FAULTS.iter().filter(|it| ONE_SERVER.contains(&it.0));
    let faults: Vec<&Fault> = faults.collect();
    ensure!(faults.len() == ONE_SERVER.len(), "a fault was renamed");
    run.repeat(length / 3, faults, |run, &(name, inject)| {
        run.during(name, |ensemble, _| inject(ensemble))?;
        let stops = run.zones.stops()?;
        ensure!(stops.is_empty(), "{name}: {stops:?}");
        Ok(())
    })?;
    println!("one server fails: {}; no job was stopped", run.finish()?);

    let mut run = Run::start(args, &dir.join("outages"), SHORT_TIMEOUTS, &mut random)?;
    run.repeat(
        length * 2 / 3,
        Vec::from_iter(OUTAGES),
        |run, &(name, inject)| {
            let time = run.ensemble.random.between(500, SHORT_TIMEOUTS.1 * 3 / 2);
            run.during(name, |ensemble, zones| {
                inject(ensemble, zones, Duration::from_millis(time))
            })
        },
    )?;
    let stops = run.zones.stops()?.len();
    println!(
        "outages: {}; {stops} jobs lost their session",
        run.finish()?
    );
    Ok(())
}

/// An ensemble with its holders.
struct Run {
    // The holders end before the servers.
    zones: Zones,
    ensemble: Ensemble,
    faults: usize,
    handovers_during_faults: usize,
}

impl Run {
    fn start(
        args: &ChaosArgs,
        dir: &Path,
        timeouts: (u64, u64),
        random: &mut Random,
    ) -> Result<Self> {
        let min = format!("minSessionTimeout={}", timeouts.0);
        let max = format!("maxSessionTimeout={}", timeouts.1);
        let scenario = Scenario::new()
            .roles(&args.servers()?)
            .links(Links::Proxies);
        let scenario = scenario
            .settings(LINES)
            .settings(&[&min, &max, "initLimit=6"]);
        let mut ensemble = scenario.seed(random.between(0, u64::MAX)).prepare(dir)?;
        ensemble.await_complete()?;
        Ok(Self {
            zones: Zones::start(&ensemble.cluster, dir, timeouts, random.branch())?,
            ensemble,
            faults: 0,
            handovers_during_faults: 0,
        })
    }

    /// Goes through the faults in random order until the time is over.
    fn repeat<F>(
        &mut self,
        length: Duration,
        mut faults: Vec<&F>,
        inject: impl Fn(&mut Self, &F) -> Result<()>,
    ) -> Result<()> {
        let end = Instant::now() + length;
        self.await_work()?;
        while Instant::now() < end {
            self.ensemble.random.shuffle(&mut faults);
            for fault in faults.iter().take_while(|_| Instant::now() < end) {
                inject(self, fault)?;
            }
        }
        Ok(())
    }

    /// Causes a fault, during which the lock is either kept by one holder or passed on all the time.
    fn during(
        &mut self,
        name: &str,
        inject: impl Fn(&mut Ensemble, &Zones) -> Result<()>,
    ) -> Result<()> {
        let (busy, before) = (self.zones.path(BUSY), self.check()?);
        if !self.ensemble.random.one_in(3) {
            fs::write(&busy, "")?;
            self.ensemble.wait(50, 300);
        }
        inject(&mut self.ensemble, &self.zones).context(name.to_owned())?;
        let handovers = self.check().context(name.to_owned())? - before;
        println!("{name:<48} {handovers} handovers");
        self.handovers_during_faults += handovers;
        self.faults += 1;
        // The file only exists in some rounds.
        let _ = fs::remove_file(busy);
        self.ensemble.await_complete()?;
        self.await_work().context(name.to_owned())
    }

    /// Waits until both the lock and the leadership have passed to a new holder.
    fn await_work(&mut self) -> Result<()> {
        let last = |name| anyhow::Ok(tokens(&self.zones.path(name))?.last().copied());
        for name in RECORDS {
            let before = last(name)?;
            RECOVERY_WAIT
                .every_ms(100)
                .until(&format!("{name} has a new holder"), || {
                    let has_passed = last(name)? != before;
                    if !has_passed && name != RECORDS[0] {
                        self.zones.ask_to_hand_over();
                    }
                    Ok(has_passed)
                })?;
        }
        Ok(())
    }

    /// Checks that no holders have overlapped, and returns how many there have been.
    fn check(&self) -> Result<usize> {
        let mut holders = 0;
        for name in RECORDS {
            let tokens = tokens(&self.zones.path(name))?;
            if let Some(&[later, earlier]) = tokens.windows(2).find(|pair| pair[1] < pair[0]) {
                bail!("two holders in {name}: {earlier} has worked after {later} began");
            }
            holders += BTreeSet::from_iter(tokens).len();
        }
        Ok(holders)
    }

    fn finish(self) -> Result<String> {
        let (all, during) = (self.check()?, self.handovers_during_faults);
        let faults = self.faults;
        Ok(format!(
            "{faults} faults, {all} handovers, {during} of them during a fault, no overlap"
        ))
    }
}

/// The tokens in the complete lines of a file, in order.
fn tokens(file: &Path) -> Result<Vec<i64>> {
    let text = fs::read_to_string(file)?;
    let lines = text
        .split_inclusive('\n')
        .filter_map(|it| it.strip_suffix('\n'));
    let tokens = lines.filter_map(|line| line.strip_prefix("working in term "));
    Ok(tokens.map(str::parse).collect::<Result<_, _>>()?)
}
