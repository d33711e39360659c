//! Disks and links that are slower than the machine's, in the same way for all servers.
//!
//! Another process makes and delays the syncs. Messages between servers pass through proxies in this
//! process, which need no privileges, unlike netem. The CPU time of both doesn't count as the servers',
//! but they share the cores.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use roo_testkit::disk::{launcher, slow_disk};

/// How slow the disks and the links are. The default changes nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, clap::Args)]
pub(super) struct Hardware {
    /// Let every sync take at least this long, except in rows that name their own disk
    #[arg(long, value_name = "MS", default_value = "0", value_parser = parse_ms)]
    pub(super) sync_ms: Duration,
    /// Give each server ext4 on an emulated cloud volume (needs root and libfuse3-dev)
    #[arg(long)]
    pub(super) volumes: bool,
    /// Delay messages between servers by this time in each direction
    #[arg(long, value_name = "MS", default_value = "0", value_parser = parse_ms)]
    pub(super) link_ms: Duration,
}

impl Hardware {
    /// A sync takes 2 ms, and waits for the previous one.
    pub(super) const SLOW_DISK: Self = Self {
        sync_ms: Duration::from_millis(2),
        volumes: false,
        link_ms: Duration::ZERO,
    };

    /// The device is slow, instead of the system call.
    pub(super) const VOLUMES: Self = Self {
        volumes: true,
        sync_ms: Duration::ZERO,
        ..Self::SLOW_DISK
    };

    /// The same disk, with 1 ms in each direction between the servers.
    pub(super) const fn with_slow_links(mut self) -> Self {
        self.link_ms = Duration::from_millis(1);
        self
    }

    /// The program that starts a server. The static `roo` of packages needs a launcher for slow syncs, so all
    /// servers get one and have the same overhead.
    pub(super) fn program(self, server: PathBuf) -> Result<PathBuf> {
        if self.sync_ms.is_zero() {
            return Ok(server);
        }
        launcher(&server)
    }

    /// The environment variables for a server. A library may be compiled in `dir`.
    pub(super) fn environment(self, dir: &Path) -> Result<Vec<(&'static str, OsString)>> {
        if self.sync_ms.is_zero() {
            return Ok(Vec::new());
        }
        slow_disk(dir, self.sync_ms)
    }
}

fn parse_ms(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse::<f64>()? / 1e3)?)
}
