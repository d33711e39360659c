//! `cargo xtask cross`: tests other platforms as far as that's possible on Linux on x86-64.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Result, bail, ensure};
use serde_json::Value;

use crate::build::{self, Features};
use crate::release::text;
use crate::tidy::{field, items};
use crate::tools::{self, ARM_COMPILER, ARM_LIBRARY, CROSS_LIBRARIES, PYTHON, Tool};

const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-msvc";
const ARM: &str = "aarch64-unknown-linux-gnu";

pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        ["check"] => check(),
        ["lints"] => compile("clippy", &["--all-targets"], &["--", "--deny", "warnings"]),
        ["arm"] => arm(),
        _ => bail!("cross takes one of these: check, lints, arm"),
    }
}

/// Checks the workspace for macOS, without its tests, and the client for Windows.
pub(crate) fn check() -> Result<()> {
    // With the examples, the procedural macros have the same features as in the other builds.
    compile("check", &["--lib", "--bins", "--examples"], &[])
}

fn compile(command: &str, targets: &[&str], last: &[&str]) -> Result<()> {
    require(&[&CROSS_LIBRARIES])?;
    let metadata = crate::tidy::metadata()?;
    let rustc = std::env::var("CROSS_RUSTC").ok();
    let variables: Vec<_> = rustc.iter().map(|path| ("RUSTC", path.as_str())).collect();
    let workspace = [&["--workspace"], Features::Full.arguments(), targets].concat();
    let client = vec!["--package=roo-client", "--all-features"];
    for (target, selection) in [(MACOS, workspace), (WINDOWS, client)] {
        let overrides = without_c(&metadata, target);
        let mut call = vec![command, "--target", target];
        call.extend(overrides.iter().map(String::as_str));
        crate::run("cargo", &[&call, &selection, last].concat(), &variables)?;
    }
    Ok(())
}

/// Cargo's arguments that replace the build scripts of AWS-LC by what they would tell the compiler.
/// The scripts need the target's C headers, and a check links nothing.
fn without_c(metadata: &Value, target: &str) -> Vec<String> {
    let argument = |package: &Value| {
        let flags = match field(package, "name") {
            "aws-lc-sys" => "'universal','aws_lc_has_native_private_seed'",
            "aws-lc-rs" => "",
            _ => return None,
        };
        let links = field(package, "links");
        Some(format!(
            "--config=target.{target}.{links}.rustc-cfg=[{flags}]"
        ))
    };
    items(metadata, "packages").filter_map(argument).collect()
}

/// Builds `roo` for Linux on ARM, and tests it in an emulator.
fn arm() -> Result<()> {
    require(&[&ARM_LIBRARY, &ARM_COMPILER, &PYTHON])?;
    let linker = "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER";
    let call = ["build", "--bin=roo", "--target", ARM];
    crate::run("cargo", &call, &[(linker, "aarch64-linux-gnu-gcc")])?;
    build::programs(Features::Default)?;

    let emulated = build::program(&format!("{ARM}/debug"), "roo.qemu");
    let script = "#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu \"${0%.qemu}\" \"$@\"\n";
    fs::write(&emulated, script)?;
    fs::set_permissions(&emulated, fs::Permissions::from_mode(0o755))?;
    let emulated = text(&emulated)?;
    for servers in ["ensemble", "tls"] {
        let clients = ["clients", "--only", "kazoo", "--server", servers];
        build::run_built("e2e", &clients, &[("ROO", emulated)])?;
    }
    // Servers of both architectures form an ensemble, and restart with each other's files.
    build::run_built("e2e", &["upgrade", "--old", emulated], &[])
}

fn require(needed: &[&Tool]) -> Result<()> {
    let needed = needed.iter().copied();
    let missing: Vec<&Tool> = needed.filter(|tool| !tool.is_installed()).collect();
    let commands = tools::how_to_install(&missing);
    ensure!(missing.is_empty(), "install this first:\n{commands}");
    Ok(())
}
