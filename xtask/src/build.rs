//! How the other commands build the workspace and find its programs.
//!
//! Cargo chooses the features of a dependency from all selected packages, so with `--package`, many
//! crates would be compiled again. [`WORKSPACE`] shares its build with `cargo run` and `cargo test`.

use std::path::PathBuf;

use anyhow::Result;

use crate::release::text;
use crate::root;

/// Cargo's arguments that select the product and its test programs. They leave out this program, which
/// is built already, and the code generator, which would turn on more features of libraries.
pub(crate) const WORKSPACE: &[&str] = &["--workspace", "--exclude=xtask", "--exclude=codegen"];

/// Which optional parts of `roo` a build contains.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Features {
    /// None, as in `cargo run` and `cargo test`.
    Default,
    /// All of them, as in packages.
    Full,
}

impl Features {
    /// The arguments that select them in Cargo.
    pub(crate) const fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::Default => &[],
            Self::Full => &["--features=roo-cli/full"],
        }
    }
}

/// Cargo's arguments for the program in packages and benchmarks.
pub(crate) const RELEASE: &[&str] = &["build", "--release", "--features=roo-cli/full"];

/// Runs a command of Cargo on [`WORKSPACE`].
pub(crate) fn cargo(
    command: &str,
    features: Features,
    arguments: &[&str],
    variables: &[(&str, &str)],
) -> Result<()> {
    let call = [&[command], WORKSPACE, features.arguments(), arguments].concat();
    crate::run("cargo", &call, variables)
}

/// Builds all programs for debugging: the server, the test programs and the examples.
pub(crate) fn programs(features: Features) -> Result<()> {
    cargo("build", features, &["--bins", "--examples"], &[])
}

/// The path of a program in a subdirectory of Cargo's target directory, such as `debug`.
pub(crate) fn program(directory: &str, name: &str) -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    root().join(target).join(directory).join(name)
}

/// Runs a program that has been built for debugging. Unlike `cargo run`, this doesn't wait for other
/// builds.
pub(crate) fn run_built(name: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Result<()> {
    crate::run(text(&program("debug", name))?, arguments, variables)
}
