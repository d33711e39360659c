//! Faults of disks. Each begins and ends with a complete ensemble, so only one server at a time
//! has a fault from which it hasn't recovered.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use roo_testkit::disk::{Damage, HEADER, copy_dir, failing_library, files_by_zxid, used_length};
use roo_testkit::random::Random;

use super::{Ensemble, ServerFault};
use crate::scenario::roles::{RECOVERY_WAIT, Roles};

/// A disk is replaced after this many faults, since a server gives up after ten findings in an hour.
const FAULTS_PER_DISK: u32 = 4;

/// The extension of the file that stalls a disk while it exists.
const STALLED: &str = "stalled";

const SMALL_FILES: [&str; 4] = [
    "version-2/roo.state",
    "version-2/acceptedEpoch",
    "version-2/currentEpoch",
    "roo.meta",
];

/// The history of a server's disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    /// The number of faults since the disk was last emptied.
    pub(super) faults: u32,
    /// The parts of the log that were written while the disk had a fault.
    faulty_periods: Vec<Range<usize>>,
}

impl Disk {
    /// Whether it has ever had a fault.
    pub(crate) const fn has_failed(&self) -> bool {
        !self.faulty_periods.is_empty()
    }
}

impl Ensemble {
    /// Causes a fault at one of our servers, the leader in every second case, and waits until it has
    /// recovered. Until then, it may log errors.
    pub(super) fn at_disk(&mut self, fault: ServerFault) -> Result<()> {
        let Roles { leader, followers } = self.await_complete()?;
        let mut servers = followers;
        self.random.shuffle(&mut servers);
        let is_first = self.random.one_in(2);
        servers.insert(if is_first { 0 } else { servers.len() }, leader);
        let Some(server) = servers.into_iter().find(|it| self.cluster[*it].is_ours()) else {
            return Ok(());
        };
        if self.disks[server].faults >= FAULTS_PER_DISK && !self.keeps_processes {
            self.empty(server)?;
        }
        let log_start = self.cluster[server].output().len();
        fault(self, server)?;
        self.await_complete()?;
        let period = log_start..self.cluster[server].output().len();
        self.disks[server].faulty_periods.push(period);
        self.disks[server].faults += 1;
        Ok(())
    }

    /// Lets all servers start with a library that can stall their disks. It gets a directory of its
    /// own, because [`fill_disk`] compiles it again.
    pub(crate) fn prepare_stalls(&mut self) -> Result<()> {
        let dir = self.dir.join("stalls");
        fs::create_dir_all(&dir)?;
        let library = failing_library(&dir)?;
        for member in &mut self.cluster.members {
            let stalled = member.data_dir().with_extension(STALLED);
            member.environment.extend([
                ("LD_PRELOAD", library.clone().into()),
                ("FAULT", "stall".into()),
                ("FAULT_FROM", stalled.into()),
            ]);
        }
        Ok(())
    }

    /// A server's log without what it has written while its disk had a fault.
    pub(crate) fn log_without_disk_faults(&self, server: usize) -> String {
        let mut log = self.cluster[server].output();
        for period in self.disks[server].faulty_periods.iter().rev() {
            log.replace_range(period.clone(), "");
        }
        log
    }
}

/// A file that the next start reads.
fn a_needed_file(data_dir: &Path, random: &mut Random) -> Result<PathBuf> {
    let newest = match random.below(4) {
        0 | 1 => files_by_zxid(data_dir, "log")?.pop(),
        2 => files_by_zxid(data_dir, "snapshot")?.pop(),
        _ => Some(data_dir.join(random.pick(&SMALL_FILES))).filter(|path| path.exists()),
    };
    Ok(newest.unwrap_or_else(|| data_dir.join(SMALL_FILES[0])))
}

pub(super) fn damage_file(ensemble: &mut Ensemble, server: usize) -> Result<()> {
    ensemble.cluster[server].kill()?;
    let path = a_needed_file(ensemble.cluster[server].data_dir(), &mut ensemble.random)?;
    let length = used_length(&fs::read(&path)?);
    let at = ensemble.random.below(length);
    match ensemble.random.below(4) {
        0 if length > 0 => Damage::FlippedBit(at).apply(&path)?,
        1 => Damage::ZeroedBlock(at).apply(&path)?,
        2 => Damage::Cut(at).apply(&path)?,
        _ => fs::remove_file(&path)?,
    }
    ensemble.wait(0, 1_000);
    ensemble.cluster[server].restart()
}

/// Flips a bit in a finished file of a running server, whose scrubbing must move that file aside.
pub(super) fn flip_bit(ensemble: &mut Ensemble, server: usize) -> Result<()> {
    // Otherwise, the server might purge the file first.
    ensemble.cluster[server].freeze()?;
    let data_dir = ensemble.cluster[server].data_dir();
    let log = files_by_zxid(data_dir, "log")?.into_iter().nth_back(1);
    let snapshot = files_by_zxid(data_dir, "snapshot")?.pop();
    let path = log.filter(|_| ensemble.random.one_in(2)).or(snapshot);
    let path = path.context("the server has no snapshot")?;
    let length = used_length(&fs::read(&path)?);
    // Nothing depends on the version and database id in the header.
    let at = HEADER + ensemble.random.below(length.saturating_sub(HEADER));
    Damage::FlippedBit(at).apply(&path)?;
    ensemble.cluster[server].thaw()?;
    let what = format!("the damage at {at} of {} is found", path.display());
    RECOVERY_WAIT.until(&what, || ensemble.cluster.check().map(|()| !path.exists()))
}

pub(super) fn stall(ensemble: &mut Ensemble, server: usize) -> Result<()> {
    let stalled = ensemble.cluster[server].data_dir().with_extension(STALLED);
    fs::write(&stalled, "")?;
    ensemble.wait(500, 2_500);
    Ok(fs::remove_file(&stalled)?)
}

pub(super) fn restore_old_copy(ensemble: &mut Ensemble, server: usize) -> Result<()> {
    let data_dir = ensemble.cluster[server].data_dir().to_owned();
    let copy = data_dir.with_extension("copy");
    ensemble.cluster[server].freeze()?;
    copy_dir(&data_dir, &copy)?;
    ensemble.cluster[server].thaw()?;
    ensemble.wait(200, 2_000);
    ensemble.cluster[server].kill()?;
    fs::remove_dir_all(&data_dir)?;
    fs::rename(&copy, &data_dir)?;
    ensemble.cluster[server].restart()
}

/// Fills the disk of a running server, which must then end.
pub(super) fn fill_disk(ensemble: &mut Ensemble, server: usize) -> Result<()> {
    let data_dir = ensemble.cluster[server].data_dir().to_owned();
    let library = failing_library(data_dir.parent().context("no directory")?)?;
    let full = data_dir.with_extension("full");
    let environment = [
        ("LD_PRELOAD", library.into()),
        ("FAULT", "full".into()),
        ("FAULT_FROM", full.clone().into()),
        ("FAULT_PATH", data_dir.join("").into()),
    ];
    ensemble.cluster[server].kill()?;
    ensemble.cluster[server].restart_with(&environment)?;
    ensemble.await_complete()?;
    ensemble.wait(0, 500);
    fs::write(&full, "")?;
    let status = ensemble.cluster[server].server()?.await_end()?;
    ensemble.cluster[server].kill()?;
    ensure!(status.code() == Some(1), "it has ended with {status}");
    fs::remove_file(&full)?;
    ensemble.cluster[server].restart()
}
