//! `cargo xtask book`: builds the book into target/book and runs the examples on its pages.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::root;

/// The newest tested version. mdBook is installed as a program rather than as a dependency, because
/// it would add about a hundred crates and a licence that the product doesn't accept.
const MDBOOK: &str = "0.5.4";

/// Builds the book and tests its examples.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    build()?;
    let mut call = vec!["book".to_owned()];
    call.extend_from_slice(arguments);
    crate::interop(&call)
}

fn build() -> Result<()> {
    let program = mdbook()?.display().to_string();
    crate::run(&program, &["build", "docs/book"], &[])
}

/// Installs mdBook into target/tools once, without the features for serving and watching.
fn mdbook() -> Result<PathBuf> {
    let home = root().join("target/tools");
    let program = home.join("bin/mdbook");
    let version = Command::new(&program).arg("--version").output();
    let wanted = format!("mdbook v{MDBOOK}");
    if version.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).trim() == wanted) {
        return Ok(program);
    }
    let home = home.to_str().context("a path in UTF-8")?;
    let install = [
        "install",
        "mdbook",
        "--version",
        MDBOOK,
        "--locked",
        "--debug",
    ];
    let place = [
        "--quiet",
        "--no-default-features",
        "--root",
        home,
        "--force",
    ];
    let target = format!("{home}/build");
    crate::run(
        "cargo",
        &[&install[..], &place[..], &["--target-dir", &target]].concat(),
        &[],
    )?;
    Ok(program)
}
