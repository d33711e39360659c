//! *Scrubbing* checks the logs and snapshots of a running server, so that damage is found before
//! the files are needed.
//!
//! The server changes the files during the check, and that must never be reported as damage:
//!
//! - Records after the [`Baseline`] aren't read, because they may be half written.
//! - A file may be purged at any time. So the logs only have to continue from the snapshot that is
//!   the newest after they have been read.
//! - A truncation or a leader's snapshot makes the result meaningless:
//!   [`crate::store::Store::is_current`] says whether there was one.
//!
//! A routine pass reads the files that a restart may need, and only a few of the older ones, so that its
//! work doesn't grow with the files that nobody purges.

mod uncached_disk;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use roo_proto::ids::Zxid;

use crate::data_dir::DataDir;
use crate::disk::Disk;
use crate::error::{REPAIR, StoreError};
use crate::file_name::{LogFile, SnapshotFile, list_logs, list_snapshots};
use crate::log::reader::{FileEnd, FileReader};
use crate::metadata::predecessors::{Continuity, Predecessors};
use crate::purge::MIN_RETAINED;
use crate::snapshot_file::{ends_early, looks_complete};
pub use uncached_disk::UncachedDisk;

/// What the files contained when a check began; from [`crate::store::Store::baseline`].
#[derive(Clone, Debug)]
pub struct Baseline {
    /// How often the history had been truncated or replaced.
    pub(crate) revision: u64,
    /// The last zxid that was written.
    pub(crate) last: Zxid,
    pub(crate) predecessors: Predecessors,
    pub(crate) is_member: bool,
    /// The snapshots that existed at startup but weren't loaded. They may be incomplete without
    /// being damaged, because Apache's server leaves unfinished snapshots.
    pub(crate) unverified_snapshots: Vec<PathBuf>,
    pub(crate) max_payload: usize,
}

/// A callback that reads and verifies a whole snapshot. This crate can't parse the content itself.
pub type ReadSnapshot<'a> = dyn Fn(&dyn Disk, &SnapshotFile) -> Result<(), StoreError> + 'a;

/// How many of the files that no restart needs a routine pass reads.
const OLD_FILES_PER_PASS: usize = 32;

/// Which of the old files a pass reads: those before the newest [`MIN_RETAINED`] snapshots and their logs.
#[derive(Clone, Debug)]
pub enum OldFiles {
    /// The next `OLD_FILES_PER_PASS`, going back from this one, or else from the newest.
    Before(Option<(Zxid, PathBuf)>),
    All,
}

impl Default for OldFiles {
    fn default() -> Self {
        Self::Before(None)
    }
}

impl OldFiles {
    /// Chooses among `files`, and moves on to those for the next pass.
    fn select(&mut self, mut files: Vec<(Zxid, PathBuf)>) -> Vec<PathBuf> {
        files.sort_by(|a, b| b.cmp(a));
        if let Self::Before(Some(last)) = self {
            files.retain(|it| it < last);
        }
        let has_more = matches!(self, Self::Before(_)) && files.len() > OLD_FILES_PER_PASS;
        if has_more {
            files.truncate(OLD_FILES_PER_PASS);
        }
        *self = Self::Before(files.last().filter(|_| has_more).cloned());
        files.into_iter().map(|(_, path)| path).collect()
    }
}

/// The problems that a pass has found.
#[derive(Debug, Default)]
pub struct Findings {
    /// An error for each damaged file, or one for the directory if something is missing.
    pub damage: Vec<StoreError>,
    /// Old files that can't be read for another reason, such as a missing key or permission, or a record
    /// above `jute.maxbuffer`.
    pub skipped: Vec<StoreError>,
}

impl Findings {
    /// Fails if nothing is damaged, but a file that isn't `old` can't be read.
    fn classify(
        errors: Vec<(PathBuf, StoreError)>,
        old: &BTreeSet<PathBuf>,
    ) -> Result<Self, StoreError> {
        let (mut findings, mut failure) = (Self::default(), None);
        for (path, error) in errors {
            match error {
                error if error.is_damage() => findings.damage.push(error),
                error if error.is_missing() => {}
                error if old.contains(&path) => findings.skipped.push(error),
                error => failure = failure.or(Some(error)),
            }
        }
        match failure {
            Some(error) if findings.damage.is_empty() => Err(error),
            _ => Ok(findings),
        }
    }
}

/// Reads the newest logs and snapshots and some `old` ones, and advances `old` for the next pass.
///
/// # Errors
/// If there is no damage, but something else prevents reading a file that a restart may need.
pub fn check(
    disk: &Arc<dyn Disk>,
    dir: &DataDir,
    baseline: &Baseline,
    old: &mut OldFiles,
    read_snapshot: &ReadSnapshot<'_>,
) -> Result<Findings, StoreError> {
    let disk = disk.as_ref();
    let files = Selection::new(disk, dir, baseline, old)?;
    let Contents {
        errors,
        unfinished,
        runs,
    } = Contents::read(disk, &files, baseline, read_snapshot);
    let mut findings = Findings::classify(errors, &files.old)?;
    // Only look for gaps if no file is damaged: a repair writes a new snapshot, which covers them
    // too.
    if findings.damage.is_empty() {
        let mut snapshots = list_snapshots(disk, &dir.snapshots)?.into_iter();
        let newest = snapshots.find(|it| !it.temporary && !unfinished.contains(&it.path));
        let chain = check_chain(dir, baseline, newest.as_ref(), &runs);
        findings.damage.extend(chain.err());
    }
    Ok(findings)
}

/// The files that a pass reads.
struct Selection {
    /// Newest first.
    snapshots: Vec<SnapshotFile>,
    /// Oldest first.
    logs: Vec<LogFile>,
    /// Those of them that no restart needs.
    old: BTreeSet<PathBuf>,
}

impl Selection {
    fn new(
        disk: &dyn Disk,
        dir: &DataDir,
        baseline: &Baseline,
        old: &mut OldFiles,
    ) -> Result<Self, StoreError> {
        let mut snapshots = list_snapshots(disk, &dir.snapshots)?;
        snapshots.retain(|file| !file.temporary);
        let mut logs = list_logs(disk, &dir.logs)?;
        logs.retain(|log| log.zxid <= baseline.last);

        let is_complete = |file: &&SnapshotFile| matches!(looks_complete(disk, file), Ok(true));
        let oldest_needed = snapshots.iter().filter(is_complete).nth(MIN_RETAINED - 1);
        let oldest_needed = oldest_needed.map(|file| file.zxid);
        let first_needed = logs.partition_point(|log| Some(log.zxid) <= oldest_needed);
        let needed_logs = logs.split_off(first_needed.saturating_sub(1));
        let needed = snapshots.partition_point(|file| Some(file.zxid) >= oldest_needed);
        let (mut old_snapshots, mut old_logs) = (snapshots.split_off(needed), logs);

        let names = old_logs.iter().map(|it| (it.zxid, it.path.clone()));
        let names = names.chain(old_snapshots.iter().map(|it| (it.zxid, it.path.clone())));
        let old = BTreeSet::from_iter(old.select(names.collect()));
        old_snapshots.retain(|it| old.contains(&it.path));
        old_logs.retain(|it| old.contains(&it.path));
        Ok(Self {
            snapshots: [snapshots, old_snapshots].concat(),
            logs: [old_logs, needed_logs].concat(),
            old,
        })
    }
}

/// What reading the selected files has shown.
#[derive(Default)]
struct Contents {
    errors: Vec<(PathBuf, StoreError)>,
    /// The snapshots that Apache's server has left unfinished, which isn't damage.
    unfinished: Vec<PathBuf>,
    runs: Vec<Run>,
}

impl Contents {
    fn read(
        disk: &dyn Disk,
        files: &Selection,
        baseline: &Baseline,
        read_snapshot: &ReadSnapshot<'_>,
    ) -> Self {
        let mut contents = Self::default();
        for file in &files.snapshots {
            let Err(error) = read_snapshot(disk, file) else {
                continue;
            };
            if baseline.unverified_snapshots.contains(&file.path) && ends_early(disk, file) {
                contents.unfinished.push(file.path.clone());
            } else {
                contents.errors.push((file.path.clone(), error));
            }
        }
        for log in &files.logs {
            if let Err(error) = read_log(disk, log, baseline, &mut contents.runs) {
                contents.errors.push((log.path.clone(), error));
            }
        }
        contents
    }
}

/// Consecutive records of one epoch in one log.
struct Run {
    log: PathBuf,
    offset: u64,
    first: Zxid,
    last: Zxid,
}

fn read_log(
    disk: &dyn Disk,
    log: &LogFile,
    baseline: &Baseline,
    runs: &mut Vec<Run>,
) -> Result<(), StoreError> {
    let mut reader = FileReader::open(disk, &log.path, baseline.max_payload)?;
    if reader.ending() == Some(&FileEnd::Blank) {
        return Err(reader.bad_header());
    }
    let earlier = runs.len();
    while let Some(record) = reader.next_record()? {
        let zxid = record.zxid;
        match runs[earlier..].last_mut() {
            Some(run) if zxid == run.last || zxid == run.last.next() => run.last = zxid,
            _ => runs.push(Run {
                log: log.path.clone(),
                offset: record.offset,
                first: zxid,
                last: zxid,
            }),
        }
        if zxid >= baseline.last {
            break;
        }
    }
    Ok(())
}

/// Checks that `snapshot` and the log records in `runs` cover the history up to the baseline
/// without a gap, so that a restart would succeed.
fn check_chain(
    dir: &DataDir,
    baseline: &Baseline,
    snapshot: Option<&SnapshotFile>,
    runs: &[Run],
) -> Result<(), StoreError> {
    let Some(snapshot) = snapshot else {
        let what = "there is no snapshot";
        return Err(StoreError::layout(&dir.snapshots, what, REPAIR));
    };
    let predecessors = &baseline.predecessors;
    let mut reached = snapshot.zxid;
    for run in runs {
        if run.last <= reached {
            continue;
        }
        let begins_epoch = run.first.counter() <= 1
            && !matches!(predecessors.check(reached, run.first), Continuity::Gap(_));
        if run.first > reached.next() && !begins_epoch {
            break;
        }
        if baseline.is_member && predecessors.excludes(run.last) {
            let last = run.last;
            let what =
                format!("record {last} was removed from the history: the file is an old copy");
            return Err(StoreError::corrupt(&run.log, run.offset, what, REPAIR));
        }
        reached = run.last;
    }
    if reached < baseline.last {
        let what = format!("the changes after {reached} are missing from the logs");
        return Err(StoreError::layout(&dir.logs, what, REPAIR));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
