//! A real file system on an emulated device; see `device.c`. It needs root, loop devices and the headers
//! of libfuse 3.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::servers::{output_of, root};

/// Commands that make a file system with a journal.
pub const EXT4: &[&str] = &[
    "mkfs.ext4",
    "-N4096",
    "-Enodiscard,lazy_itable_init=0,lazy_journal_init=1",
];
pub const XFS: &[&str] = &["mkfs.xfs", "-K"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Device {
    /// 2 ms per write, and 125 MB/s.
    Cloud,
    /// Fast, but a power cut loses some of the sectors that weren't flushed.
    Cached,
}

/// A mounted file system, which disappears when this is dropped.
pub struct Volume {
    dir: PathBuf,
    fuse_dir: PathBuf,
    loop_device: String,
}

impl Volume {
    /// Mounts a new file system at `dir`. Its helper files are beside that.
    pub fn new(dir: &Path, device: Device, mkfs: &[&str]) -> Result<Self> {
        let (program, fuse_dir) = (dir.with_extension("emulator"), dir.with_extension("fuse"));
        [dir, &fuse_dir].iter().try_for_each(fs::create_dir_all)?;
        let source = root().join("tests/roo-testkit/src/disk/device.c");
        output_of(
            super::c_compiler()
                .arg(source)
                .args(["-O2", "-I/usr/include/fuse3", "-lfuse3", "-o"])
                .arg(&program),
        )
        .context("is libfuse3-dev installed?")?;
        // A real device doesn't wait for the CPU. The program goes into the background until it's unmounted.
        output_of(
            Command::new("nice")
                .arg("-n-10")
                .args([&program, &fuse_dir])
                .envs((device == Device::Cached).then_some(("HAS_CACHE", "1"))),
        )?;
        let mut this = Self {
            dir: dir.into(),
            fuse_dir,
            loop_device: String::new(),
        };
        this.loop_device = output_of(
            Command::new("losetup")
                .args(["-f", "--show", "--direct-io=on"])
                .arg(this.fuse_dir.join("device")),
        )?
        .trim()
        .into();
        output_of(
            Command::new(mkfs[0])
                .args(&mkfs[1..])
                .arg(&this.loop_device),
        )?;
        this.mount()?;
        Ok(this)
    }

    fn mount(&self) -> Result<()> {
        output_of(Command::new("mount").arg(&self.loop_device).arg(&self.dir)).map(drop)
    }

    fn set_mode(&self, mode: u32) -> Result<()> {
        Ok(fs::set_permissions(
            self.fuse_dir.join("device"),
            Permissions::from_mode(mode),
        )?)
    }

    /// Makes all further writes fail.
    pub fn cut_power(&self) -> Result<()> {
        self.set_mode(0)
    }

    /// Mounts what a power cut has left. No process may use the file system.
    pub fn reboot(&self) -> Result<()> {
        output_of(Command::new("umount").arg(&self.dir))?;
        self.set_mode(0o600)?;
        self.mount()
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = output_of(Command::new("umount").arg("--lazy").arg(&self.dir));
        let _ = output_of(Command::new("losetup").args(["--detach", &self.loop_device]));
        let _ = output_of(Command::new("umount").arg("--lazy").arg(&self.fuse_dir));
    }
}
