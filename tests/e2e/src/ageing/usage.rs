//! What the three servers use together at an anniversary.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use anyhow::{Result, ensure};
use roo_testkit::servers::{cpu_time, pause, status_of, value_of};

use super::hosts::{Host, Hosts, WAIT};

const SAMPLES: usize = 5;
/// A sample of the idle cost has this many health probes for each server, a tenth of a second apart.
const PROBES: usize = 10;

/// Figures by their names.
pub(super) struct Usage(BTreeMap<&'static str, u64>);

fn sum(hosts: &Hosts, figure: impl Fn(&Host) -> Result<u64>) -> Result<u64> {
    hosts.all.iter().map(figure).sum()
}

fn from_proc(host: &Host, file: &str, key: &str) -> Result<u64> {
    let text = fs::read_to_string(format!("/proc/{}/{file}", host.pid()?))?;
    Ok(value_of(&text, key)?.trim_end_matches(" kB").parse()?)
}

/// The number of files at or below `path`, and their bytes. Files may be deleted meanwhile.
fn files(path: &Path) -> [u64; 2] {
    let Ok(entries) = fs::read_dir(path) else {
        return fs::metadata(path).map_or([0, 0], |it| [1, it.len()]);
    };
    let each = entries.flatten().map(|it| files(&it.path()));
    each.fold([0, 0], |sum, it| [sum[0] + it[0], sum[1] + it[1]])
}

/// The CPU time in microseconds, and the bytes written. `None` if a thread has ended, and its time is unknown.
fn idle_cost(hosts: &Hosts) -> Result<Option<[u64; 2]>> {
    let threads = || sum(hosts, |it| Ok(status_of(it.pid()?)?.threads));
    let used = || {
        let cpu = sum(hosts, |it| {
            Ok(cpu_time(it.pid()?)?.as_micros().try_into()?)
        })?;
        anyhow::Ok([cpu, sum(hosts, |it| from_proc(it, "io", "write_bytes:"))?])
    };
    let (threads_before, before) = (threads()?, used()?);
    for _ in 0..PROBES {
        hosts.all.iter().try_for_each(Host::probe)?;
        pause(Duration::from_millis(100));
    }
    let after = used()?;
    let cost = [0, 1].map(|at| after[at].saturating_sub(before[at]));
    Ok((threads()? == threads_before).then_some(cost))
}

impl Usage {
    /// Measures the running servers.
    pub(super) fn of_processes(hosts: &Hosts) -> Result<Self> {
        let mut usage = Self(BTreeMap::new());
        for _ in 0..SAMPLES {
            let [cpu, written] = WAIT.until_some("no thread ends", || idle_cost(hosts))?;
            usage.add("us of CPU time per idle second", cpu);
            usage.add("bytes written per idle second", written);
            usage.add(
                "kB of memory",
                sum(hosts, |it| from_proc(it, "status", "RssAnon:"))?,
            );
        }
        Ok(usage)
    }

    /// Keeps the least sample of each figure, because other programs and unfinished work can only add to it.
    fn add(&mut self, name: &'static str, sample: u64) {
        let least = self.0.entry(name).or_insert(sample);
        *least = sample.min(*least);
    }

    pub(super) fn add_start(&mut self, time: Duration) {
        self.add(
            "ms to start",
            time.as_millis().try_into().unwrap_or(u64::MAX),
        );
    }

    pub(super) fn add_files(&mut self, hosts: &Hosts) {
        let own = |at: usize| hosts.all.iter().map(|it| files(&it.dir)[at]).sum::<u64>();
        self.add("files", own(0));
        self.add("kB of files", own(1) / 1024);
        self.add("kB of backup", files(&hosts.dir.join("backup"))[1] / 1024);
    }

    /// The median of each figure. A single year's memory differs from the next by up to a quarter.
    pub(super) fn median(years: &[Self; 3]) -> Self {
        let median = |name| {
            let mut values = years.each_ref().map(|year| year.0[name]);
            values.sort_unstable();
            (name, values[1])
        };
        Self(years[0].0.keys().copied().map(median).collect())
    }

    /// Fails if a figure has grown by more than a fifth.
    pub(super) fn check_against(&self, young: &Self) -> Result<()> {
        for ((name, old), young) in self.0.iter().zip(young.0.values()) {
            ensure!(
                *old <= young + young / 5,
                "{young} {name} have become {old}"
            );
        }
        Ok(())
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts = self.0.iter().map(|(name, value)| format!("{value} {name}"));
        f.write_str(&Vec::from_iter(texts).join(", "))
    }
}
