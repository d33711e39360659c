//! The platform that a release is built on and for, and the program for it.

use std::env::consts::{ARCH, OS};
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::text;
use crate::{build, output, root};

pub(super) const IS_LINUX: bool = cfg!(target_os = "linux");

/// The platform in the names of files, such as `x86_64-linux`.
pub(super) fn name() -> String {
    format!("{ARCH}-{OS}")
}

/// The platform as Rust calls it.
pub(super) fn target() -> Result<String> {
    output("rustc", &["--print", "host-tuple"])
}

/// Builds the program. For Linux it's static, so that it runs on every distribution, and in an image
/// without one.
pub(super) fn build() -> Result<PathBuf> {
    let home = std::env::var("CARGO_HOME").or_else(|_| {
        let home = std::env::var("HOME");
        home.map(|home| format!("{home}/.cargo"))
    })?;
    let mut flags = format!(
        "--remap-path-prefix={}=rookeeper --remap-path-prefix={home}=cargo",
        root().display()
    );
    if IS_LINUX {
        let object = build::program("", "static.o");
        let object = text(&object)?;
        let compile = ["-c", "-O2", "-fPIE", "packaging/static.c", "-o", object];
        crate::run("cc", &compile, &[])?;
        flags += &format!(" -C target-feature=+crt-static -C link-arg={object}");
    }
    // The build date is the commit's.
    let commit = output("git", &["rev-parse", "HEAD"]).unwrap_or_default();
    // With a target, the flags don't apply to build scripts and macros.
    let target = target()?;
    // The names of functions stay, but their lines would make the program four times as large.
    let strip = "--config=profile.release.strip='debuginfo'";
    crate::run(
        "cargo",
        &[build::RELEASE, &["--locked", "--target", &target, strip]].concat(),
        &[("RUSTFLAGS", &flags), ("ROO_COMMIT", &commit)],
    )?;
    let program = build::program(&format!("{target}/release"), "roo");
    if IS_LINUX {
        let sections = output("readelf", &["--sections", text(&program)?])?;
        anyhow::ensure!(
            !sections.contains(".debug_info"),
            "the program wasn't stripped"
        );
    }
    Ok(program)
}

/// The files that Linux loads with a program: none if it's static.
pub(super) fn shared_libraries(program: &Path) -> Result<Vec<String>> {
    let program = text(program)?;
    if !output("readelf", &["--program-headers", program])?.contains("INTERP") {
        return Ok(Vec::new());
    }
    let list = output("ldd", &[program])?;
    let paths = list.split_whitespace().filter(|word| word.starts_with('/'));
    Ok(paths.map(str::to_owned).collect())
}
