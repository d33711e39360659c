//! A small file system in memory.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use roo_testkit::servers::output_of;

/// A mounted file system, which disappears when this is dropped.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Fails if this user may not mount one.
    pub(crate) fn mount(dir: &Path, bytes: u64) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let options = ["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"];
        output_of(Command::new("mount").args(options).arg(dir))?;
        Ok(Self(dir.into()))
    }

    /// Fills it with a file, and returns the file's path.
    pub(crate) fn fill(&self) -> Result<PathBuf> {
        let path = self.0.join("filler");
        let mut file = File::create(&path)?;
        let zeros = vec![0; 1 << 16];
        while file.write_all(&zeros).is_ok() {}
        // The last bytes, too.
        while file.write_all(&[0]).is_ok() {}
        Ok(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The servers on it may not have ended completely.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
