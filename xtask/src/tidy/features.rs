//! Checks that `cargo test` and the tools can reuse the build of `cargo run`.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::{build, output};

/// Reports the libraries of `roo` for which a test or a tool turns on another feature.
pub(super) fn check(errors: &mut Vec<String>) -> Result<()> {
    let program = libraries(&["--edges=normal,build"])?;
    let with_tests = libraries(build::WORKSPACE)?;
    errors.extend(program.difference(&with_tests).map(|library| {
        format!(
            "`cargo test` would compile this again, because a test or a tool turns on another of \
             its features; do without that feature, or turn it on for roo, too: {library}"
        )
    }));
    Ok(())
}

/// The selected packages and their dependencies, each with its features.
fn libraries(selection: &[&str]) -> Result<BTreeSet<String>> {
    let tree = ["tree", "--prefix=none", "--format={p} [{f}]"];
    let lines = output("cargo", &[&tree, selection].concat())?;
    let lines = lines
        .lines()
        .map(|it| it.trim_end_matches(" (*)").to_owned());
    Ok(lines.collect())
}
