//! What the servers use during a long run, and the verdict on whether that levels off.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use roo_testkit::cluster::Member;
use roo_testkit::servers::{status_of, value_of};

/// A server keeps at most this many directories of replaced, cut and damaged files.
const MAX_OLD_DIRS: u64 = 3 + 8 + 3;

/// What one server uses at a moment without faults.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    /// Heaps and stacks.
    anonymous_kb: u64,
    /// Pages of the program and its libraries, which the system loads and evicts as it likes.
    mapped_kb: u64,
    threads: u64,
    files: u64,
    /// The data directory without the old files.
    disk_kb: u64,
    /// The directories `version-2.*`. There can be more after each fault, up to a limit.
    old_dirs: u64,
    old_kb: u64,
    nodes: u64,
    sessions: u64,
    watches: u64,
}

/// A figure's name, its value, and by how much it may grow per server, if it's judged.
type Figure = (&'static str, Value, Option<u64>);
type Value = fn(&Usage) -> u64;

const FIGURES: [Figure; 10] = [
    ("anonymous kB", |it| it.anonymous_kb, Some(1_000)),
    ("mapped kB", |it| it.mapped_kb, None),
    ("threads", |it| it.threads, Some(4)),
    ("open files", |it| it.files, Some(5)),
    ("disk kB", |it| it.disk_kb, Some(4_000)),
    ("old directories", |it| it.old_dirs, None),
    ("old files kB", |it| it.old_kb, None),
    ("znodes", |it| it.nodes, Some(150)),
    ("sessions", |it| it.sessions, Some(10)),
    ("watches", |it| it.watches, Some(10)),
];

impl Usage {
    pub(super) fn of(member: &Member) -> Result<Self> {
        let server = member.running()?;
        let pid = server.pid();
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let kb = |key| anyhow::Ok(value_of(&status, key)?.trim_end_matches(" kB").parse()?);
        // `mntr` leaves out what a busy thread doesn't report at once. Medians ignore that.
        let metrics = server.word("mntr")?;
        let metric = |key| value_of(&metrics, key).map_or(Ok(0), whole_number);
        let mut usage = Self {
            anonymous_kb: kb("RssAnon:")?,
            mapped_kb: kb("RssFile:")?,
            threads: status_of(pid)?.threads,
            files: fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64,
            nodes: metric("zk_znode_count\t")?,
            sessions: metric("zk_global_sessions\t")?,
            watches: metric("zk_watch_count\t")?,
            ..Self::default()
        };
        for entry in fs::read_dir(member.data_dir())? {
            let entry = entry?;
            let kb = size_of(&entry.path()) / 1024;
            if entry
                .file_name()
                .to_string_lossy()
                .starts_with("version-2.")
            {
                usage.old_dirs += 1;
                usage.old_kb += kb;
            } else {
                usage.disk_kb += kb;
            }
        }
        Ok(usage)
    }
}

/// With a provider for Prometheus, `mntr` shows numbers as `7.0`.
fn whole_number(text: &str) -> Result<u64> {
    Ok(text.trim_end_matches(".0").parse()?)
}

/// The size of a file or a directory, while files may be deleted.
fn size_of(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|it| size_of(&it.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |it| it.len()),
    }
}

/// All servers at one moment.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) servers: Vec<Usage>,
    /// The median latency of sets.
    pub(super) set_us: u64,
}

impl Sample {
    /// Each figure of each server, in one line.
    pub(super) fn line(&self) -> String {
        let figures = FIGURES.map(|(name, figure, _)| {
            let values: Vec<u64> = self.servers.iter().map(figure).collect();
            format!("{name} {values:?}")
        });
        format!("{}, set {} us", figures.join(", "), self.set_us)
    }
}

/// The median of a figure's sum over all servers.
fn median(samples: &[Sample], figure: Value) -> u64 {
    let sum = |sample: &Sample| sample.servers.iter().map(figure).sum();
    let mut sums: Vec<u64> = samples.iter().map(sum).collect();
    sums.sort_unstable();
    sums[sums.len() / 2]
}

/// Prints the course of each figure, and compares the last quarter of the run with the one before.
pub(super) fn verify(samples: &[Sample]) -> Result<()> {
    let quarter = samples.len() / 4;
    ensure!(quarter > 0, "the run was too short to compare its parts");
    let (before, last) = samples[2 * quarter..].split_at(quarter);
    let servers = samples[0].servers.len() as u64;
    let mut problems = Vec::new();
    println!("medians of all servers together: in each eighth; in the last two quarters");
    for (name, figure, growth) in FIGURES {
        let eighths = samples.chunks(samples.len().div_ceil(8));
        let course: Vec<u64> = eighths.map(|part| median(part, figure)).collect();
        let (before, after) = (median(before, figure), median(last, figure));
        println!("{name}: {course:?}; {before}, {after}");
        if growth.is_some_and(|growth| after > before + servers * growth) {
            problems.push(format!("{name}: grown from {before} to {after}"));
        }
    }
    let all = samples.iter().flat_map(|sample| &sample.servers);
    let old_dirs = all.map(|it| it.old_dirs).max().unwrap_or(0);
    if old_dirs > MAX_OLD_DIRS {
        problems.push(format!("a server has kept {old_dirs} old directories"));
    }
    // Other programs on the machine slow down some samples; a server that ages slows down all.
    let best = |samples: &[Sample]| samples.iter().map(|it| it.set_us).min().unwrap_or(0);
    let (before, after) = (best(before), best(last));
    println!("lowest latency of sets in us: {before}, {after}");
    if after > 2 * before + 2_000 {
        problems.push(format!("latency: grown from {before} to {after} us"));
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on three servers that change like this in the last quarter.
    fn verdict(change: fn(&mut Usage)) -> Result<()> {
        let sample = |at| {
            let mut usage = Usage {
                anonymous_kb: 27_000,
                ..Usage::default()
            };
            if at >= 6 {
                change(&mut usage);
            }
            let (servers, set_us) = (vec![usage; 3], 1_000);
            Sample { servers, set_us }
        };
        verify(&Vec::from_iter((0..8).map(sample)))
    }

    #[test]
    fn only_growth_without_a_limit_fails() {
        verdict(|it| (it.mapped_kb, it.old_dirs, it.old_kb) = (9_000, 6, 30_000)).unwrap();
        verdict(|it| it.anonymous_kb += 900).unwrap();
        verdict(|it| it.anonymous_kb += 1_100).unwrap_err();
        verdict(|it| it.disk_kb += 5_000).unwrap_err();
        verdict(|it| it.files += 6).unwrap_err();
        verdict(|it| it.old_dirs = 15).unwrap_err();
    }
}
