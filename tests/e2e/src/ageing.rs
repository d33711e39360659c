//! `e2e ageing`: an ensemble of `roo init` with a continuous backup lives for years, while the wall clock
//! jumps by a week at a time.
//!
//! Each week has writes, changes of the leader and restarts. Each month, all clients renew their certificates,
//! and each year a host is replaced. Every year ends with the same data, so nothing that the servers use may
//! grow from the second anniversary to the last.

mod hosts;
mod usage;
mod workload;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Args;
use roo_testkit::disk::preload_library;
use roo_testkit::random::{Random, fresh_seed};
use roo_testkit::servers::{roo_binary, root};

use self::hosts::{Hosts, WAIT};
use self::usage::Usage;
use self::workload::Workload;
use crate::scenario::in_work_dir;

/// Names the file that `clock.c` reads.
const OFFSET_VARIABLE: &str = "CLOCK_OFFSET_FILE";
const WEEK_SECONDS: i64 = 7 * 86_400;
const WEEKS: u32 = 52;
/// The last weeks of each year have the same data, for longer than the backup keeps snapshots.
const CALM_WEEKS: u32 = 8;
const CLIENTS: usize = 20;

/// Arguments of `e2e ageing`.
#[derive(Args, Debug)]
pub(crate) struct AgeingArgs {
    /// How long the ensemble lives
    #[arg(long, default_value_t = 10)]
    years: u32,
    /// Decides the workload and the faults [default: a new one]
    #[arg(long)]
    seed: Option<u64>,
    /// Create the ensemble with this `roo` of the previous version, and upgrade it server by server
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
}

struct Life {
    hosts: Hosts,
    workload: Workload,
    random: Random,
    offset_file: File,
    offset: i64,
}

/// Runs the test.
pub(crate) fn run(arguments: &AgeingArgs) -> Result<()> {
    if let Some(file) = std::env::var_os(OFFSET_VARIABLE).map(PathBuf::from) {
        return age(arguments, file.parent().unwrap_or(&file), &file);
    }
    // This program checks certificates, too, so it needs the same clock.
    in_work_dir("ageing", |dir| {
        let (source, file) = ("tests/e2e/src/ageing/clock.c", dir.join("offset"));
        fs::write(&file, 0_i64.to_ne_bytes())?;
        let status = Command::new(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .env("LD_PRELOAD", preload_library(dir, &root().join(source))?)
            .env(OFFSET_VARIABLE, file)
            .status()?;
        ensure!(status.success(), "the ensemble has aged badly");
        Ok(())
    })
}

fn age(arguments: &AgeingArgs, dir: &Path, offset_file: &Path) -> Result<()> {
    let (seed, began) = (arguments.seed.unwrap_or_else(fresh_seed), Instant::now());
    println!("seed {seed}");
    let old = arguments.old.as_ref().map(fs::canonicalize).transpose()?;
    let mut life = Life {
        hosts: Hosts::create(dir, old.unwrap_or_else(roo_binary))?,
        workload: Workload::new()?,
        random: Random::new(seed),
        offset_file: File::options().write(true).open(offset_file)?,
        offset: 0,
    };
    for name in client_names().chain(["leaked".into()]) {
        life.hosts.roo(&format!("cert client {name}"))?;
    }
    life.hosts.roo("cert revoke leaked")?;
    life.hosts.upgrade()?;
    life.check_logins()?;
    let mut anniversaries = Vec::new();
    for year in 1..=arguments.years {
        let usage = life.year(year)?;
        let (seconds, counts) = (began.elapsed().as_secs(), life.hosts.counts());
        println!("year {year} after {seconds} s, {counts}: {usage}");
        anniversaries.push(usage);
    }
    match (anniversaries.first_chunk(), anniversaries.last_chunk()) {
        (Some(young), Some(old)) if anniversaries.len() >= young.len() + old.len() => {
            Usage::median(old).check_against(&Usage::median(young))
        }
        _ => {
            println!("growth wasn't checked, because that takes at least six years");
            Ok(())
        }
    }
}

/// Adds a week to the `offset` in seconds.
fn move_clock(file: &File, offset: &mut i64) -> Result<()> {
    *offset += WEEK_SECONDS;
    Ok(file.write_all_at(&offset.to_ne_bytes(), 0)?)
}

fn client_names() -> impl Iterator<Item = String> {
    (0..CLIENTS).map(|number| format!("app{number}"))
}

impl Life {
    fn year(&mut self, year: u32) -> Result<Usage> {
        for week in 0..WEEKS - CALM_WEEKS {
            self.begin_week(year, week)?;
            self.workload.change(&self.hosts, week, &mut self.random)?;
            (0..3).try_for_each(|_| self.hosts.transfer_leadership())?;
            // The first host doesn't restart, so that its process ages, too.
            for index in 1..3 {
                self.hosts.restart(index, self.random.one_in(2))?;
            }
        }
        self.workload.settle(&self.hosts)?;
        let mut usage = Usage::of_processes(&self.hosts)?;
        for week in WEEKS - CALM_WEEKS..WEEKS {
            // A process only saves one snapshot in each hour of its monotonic clock.
            self.hosts.stop_all()?;
            move_clock(&self.offset_file, &mut self.offset)?;
            let snapshot = self.hosts.latest_backup()?;
            usage.add_start(self.hosts.start_all()?);
            self.renew_if_due(week)?;
            self.workload.settle(&self.hosts)?;
            WAIT.until("the backup has a new snapshot", || {
                Ok(self.hosts.latest_backup()? != snapshot)
            })?;
            // The files vary with the random lengths of the last few logs.
            usage.add_files(&self.hosts);
        }
        self.check_data()?;
        usage.add_files(&self.hosts);
        Ok(usage)
    }

    fn begin_week(&mut self, year: u32, week: u32) -> Result<()> {
        move_clock(&self.offset_file, &mut self.offset)?;
        self.hosts.await_ready()?;
        if week == 1 {
            self.hosts.replace(self.random.below(3))?;
        }
        // The last new CA is old enough for a whole year of certificates to accumulate again.
        let replaces_ca = week == 4 && year.is_multiple_of(4);
        if replaces_ca {
            self.hosts.roo("cert rotate begin")?;
        }
        self.renew_if_due(week)?;
        if replaces_ca {
            self.hosts.roo("cert rotate finish --force")?;
            for server in (0..3).map(|index| self.hosts.address(index)) {
                let operator = self.hosts.all[0].dir.join("client.cfg");
                let line = format!(
                    "--client-configuration {} -s {server} --connect-timeout=1s ls /",
                    operator.display()
                );
                WAIT.until_ok("the server uses the new CA", || self.hosts.roo(&line))?;
            }
        }
        Ok(())
    }

    fn renew_if_due(&mut self, week: u32) -> Result<()> {
        if !week.is_multiple_of(4) {
            return Ok(());
        }
        let files = Vec::from_iter(client_names().map(|name| format!("client-{name}.pem")));
        self.hosts.roo(&format!("cert renew {}", files.join(" ")))?;
        self.hosts.roo("token create")?;
        let name = format!("temporary{}", self.offset);
        self.hosts.roo(&format!("cert client {name} --days 30"))?;
        if self.random.one_in(2) {
            self.hosts.roo(&format!("cert revoke {name}"))?;
        }
        self.check_logins()
    }

    fn check_logins(&mut self) -> Result<()> {
        let name = format!("app{}", self.random.below(CLIENTS));
        let server = self.hosts.address(self.random.below(3));
        let login = |name| format!("--client-configuration client-{name}.cfg -s {server} whoami");
        self.hosts.roo(&login(name.as_str()))?;
        let leaked = format!("--connect-timeout=200ms {}", login("leaked"));
        ensure!(self.hosts.roo(&leaked).is_err(), "a revoked client got in");
        Ok(())
    }

    fn check_data(&self) -> Result<()> {
        let backup = "backup diff backup";
        WAIT.every_ms(500)
            .until_ok("the backup has every change", || self.hosts.roo(backup))?;
        self.workload.verify(&self.hosts)?;
        self.hosts.roo("backup check backup")?;
        self.hosts
            .roo("restore backup --new-ensemble restored --ids 1")?;
        self.hosts.roo("backup diff restored/1")?;
        Ok(fs::remove_dir_all(self.hosts.dir.join("restored"))?)
    }
}
