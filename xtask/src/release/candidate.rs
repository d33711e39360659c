//! The files that `cargo xtask release check` tests. They're built one part at a time, so that a part
//! that fails doesn't stop the others.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use super::{PARTS, Release, VERSION, check, checksums, empty_dir, platform};
use crate::root;

/// The directory for the files, logs and results of this version.
pub(crate) fn dir() -> PathBuf {
    root().join("target/release-check").join(VERSION)
}

/// The program from the archive. The parity suite takes the kind of build from its directory's name.
pub(crate) fn program() -> PathBuf {
    dir().join("release/roo")
}

fn out_dir() -> PathBuf {
    dir().join("files")
}

/// The SHA-256 of each file that has been built.
pub(crate) fn hashes() -> String {
    fs::read_to_string(out_dir().join("SHA256SUMS")).unwrap_or_default()
}

/// Deletes the files of an earlier build, builds the archive, and takes [`program`] out of it.
pub(crate) fn build() -> Result<()> {
    empty_dir(&out_dir())?;
    empty_dir(&program().with_file_name(""))?;
    let release = Release::adding_to(&platform::build()?, &out_dir())?;
    release.archive()?;
    check::archive(&release)?;
    let unpacked = release.work.join(release.name());
    fs::rename(unpacked.join("bin/roo"), program())?;
    checksums(&release.out)
}

/// Builds another part with the archive's program, and tests it.
pub(crate) fn add(name: &str) -> Result<()> {
    let part = PARTS.iter().find(|part| part.0 == name);
    let (_, (build, _), check) = part.with_context(|| format!("a release has no part {name}"))?;
    let release = Release::adding_to(&program(), &out_dir())?;
    build(&release)?;
    checksums(&release.out)?;
    check.map_or(Ok(()), |(check, _)| check(&release))
}
