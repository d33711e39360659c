//! Slows the disks, links and processes of an ensemble down, without breaking anything.

use std::ffi::OsString;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use roo_testkit::cluster::Member;
use roo_testkit::disk::{failing_library, slow_library};
use roo_testkit::servers::pause;
use rustix::process::Signal;

use super::cluster::IsolatedCluster;

/// The period of a CPU quota, as in Linux's scheduler, and how often it's enforced.
const QUOTA_PERIOD_MS: u128 = 100;
const QUOTA_STEP: Duration = Duration::from_millis(5);

/// Compiles the libraries that control a server's syncs, and returns the value for `LD_PRELOAD`.
pub(super) fn compile_disk_libraries(dir: &Path) -> Result<String> {
    let (slow, failing) = (dir.join("slow.so"), dir.join("failing.so"));
    fs::rename(slow_library(dir)?, &slow)?;
    fs::rename(failing_library(dir)?, &failing)?;
    Ok(format!("{}:{}", slow.display(), failing.display()))
}

/// The environment variables with which a server uses these libraries.
pub(super) fn disk_environment(member: &Member, preload: &str) -> Vec<(&'static str, OsString)> {
    vec![
        ("LD_PRELOAD", preload.into()),
        ("SYNC_RANGE_FILE", range_file(member).into()),
        ("FAULT", "stall".into()),
        ("FAULT_FROM", stall_file(member).into()),
    ]
}

fn range_file(member: &Member) -> PathBuf {
    member.data_dir().with_extension("slow")
}

fn stall_file(member: &Member) -> PathBuf {
    member.data_dir().with_extension("stall")
}

impl IsolatedCluster {
    /// Lets each sync of these servers take a random time in this range.
    pub(super) fn slow_syncs(&self, ids: &[u8], ms: RangeInclusive<u64>) -> Result<()> {
        let range = format!("{} {}", ms.start() * 1000, ms.end() * 1000);
        ids.iter()
            .try_for_each(|id| Ok(fs::write(range_file(self.member(*id)), &range)?))
    }

    /// Lets the syncs of these servers hang.
    pub(super) fn stall_syncs(&self, ids: &[u8]) -> Result<()> {
        ids.iter()
            .try_for_each(|id| Ok(fs::write(stall_file(self.member(*id)), "")?))
    }

    /// Stops these processes for a while.
    pub(super) fn pause(&self, ids: &[u8], length: Duration) -> Result<()> {
        self.limit_cpu(&Vec::from_iter(ids.iter().map(|id| (*id, 0))), length)
    }

    /// For a while, lets each of these servers run for only a percentage of each period, like a
    /// container that uses up its quota. Unlike cgroups, signals need no privileges.
    pub(super) fn limit_cpu(&self, percentages: &[(u8, u8)], length: Duration) -> Result<()> {
        let began = Instant::now();
        let mut signals = vec![Signal::CONT; percentages.len()];
        while began.elapsed() < length {
            for (&(id, percent), last) in percentages.iter().zip(&mut signals) {
                // The periods of different machines aren't in step.
                let ms = began.elapsed().as_millis() + u128::from(id) * QUOTA_PERIOD_MS / 3;
                let may_run = ms % QUOTA_PERIOD_MS < u128::from(percent) * QUOTA_PERIOD_MS / 100;
                let signal = if may_run { Signal::CONT } else { Signal::STOP };
                if std::mem::replace(last, signal) != signal {
                    self.member(id).running()?.signal(signal)?;
                }
            }
            pause(QUOTA_STEP);
        }
        percentages
            .iter()
            .try_for_each(|(id, _)| self.member(*id).thaw())
    }

    /// Repairs disks and links, and lets frozen servers continue. Killed servers stay away.
    pub(super) fn heal(&self) -> Result<()> {
        for member in self.servers.running() {
            let files = [range_file(member), stall_file(member)];
            files
                .iter()
                .filter(|it| it.exists())
                .try_for_each(fs::remove_file)?;
            if member.running()?.is_frozen() {
                member.thaw()?;
            }
        }
        self.network.heal()
    }
}
