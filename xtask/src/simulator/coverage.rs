//! `cargo xtask coverage`: measures which lines of the simulated crates the nightly run's fixed seeds
//! reach. See docs/internals/search.md.

use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};

use super::MODES;
use crate::release::text;
use crate::{build, output, run};

/// The directories below `crates` that are measured.
const CRATES: &[&str] = &[
    "core/roo-apache",
    "core/roo-proto",
    "core/roo-replica",
    "core/roo-state",
    "core/roo-zab",
    "server/roo-persistence",
    "storage/roo-store",
];

/// Set while Cargo calls this program in place of the compiler, for the workspace's crates only.
pub(crate) const IS_WRAPPER: &str = "XTASK_INSTRUMENTS_COVERAGE";

/// Runs the compiler, which is the first argument, with instrumentation. The simulator needs that, too,
/// because generic and inlined functions are compiled with their callers. Dependencies don't.
pub(crate) fn compile(arguments: &[String]) -> ExitCode {
    let Some((compiler, arguments)) = arguments.split_first() else {
        return ExitCode::FAILURE;
    };
    let mut command = Command::new(compiler);
    match command
        .args(arguments)
        .arg("-Cinstrument-coverage")
        .status()
    {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Prints the coverage of each crate, and writes its sources with their counts to target/coverage.
pub(crate) fn measure() -> Result<()> {
    let (profdata, cov) = (llvm_tool("llvm-profdata")?, llvm_tool("llvm-cov")?);
    let dir = build::program("coverage", "report");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    let xtask = std::env::current_exe()?;
    let wrapper = [
        ("RUSTC_WORKSPACE_WRAPPER", text(&xtask)?),
        (IS_WRAPPER, "1"),
    ];
    run(
        "cargo",
        &["build", "--profile=sim", "--package=roo-sim"],
        &wrapper,
    )?;
    let program = build::program("sim", "roo-sim");
    let (raw, merged) = (dir.join("raw"), dir.join("merged.profdata"));
    for mode in MODES {
        // Threads would share the counters, which is slow and loses counts.
        let seeds = ["--jobs", "1", "--seed", "1", "--seeds", mode.nightly_seeds];
        let file = raw.join("%p.profraw");
        let variables = [("LLVM_PROFILE_FILE", text(&file)?)];
        run(text(&program)?, &[mode.flags, &seeds].concat(), &variables)?;
    }
    run(
        &profdata,
        &["merge", "-sparse", text(&raw)?, "-o", text(&merged)?],
        &[],
    )?;
    println!("\ncrate            lines  reached");
    for name in CRATES {
        let sources = format!("crates/{name}");
        let inputs = [text(&program)?, "-instr-profile", text(&merged)?, &sources];
        let name = Path::new(name).file_name().unwrap_or_default();
        let lines = output(&cov, &[&["show"], &inputs[..]].concat())?;
        fs::write(dir.join(name).with_extension("txt"), lines)?;
        let summary = output(&cov, &[&["export", "-summary-only"], &inputs[..]].concat())?;
        let summary: serde_json::Value = serde_json::from_str(&summary)?;
        let lines = &summary["data"][0]["totals"]["lines"];
        let (count, percent) = (lines["count"].as_u64(), lines["percent"].as_f64());
        let (count, percent) = count.zip(percent).context("llvm-cov printed no totals")?;
        println!("{:<14} {count:>7}  {percent:>5.1} %", name.display());
    }
    println!("\nThe counts of all lines are in {}", dir.display());
    Ok(())
}

/// Finds a tool of the same version of LLVM as the compiler's, from rustup or from Debian.
fn llvm_tool(name: &str) -> Result<String> {
    let about = output("rustc", &["-vV"])?;
    let version = about
        .lines()
        .find_map(|it| it.strip_prefix("LLVM version: "));
    let major = version.and_then(|it| it.split('.').next());
    let major = major.context("rustc -vV names no version of LLVM")?;
    let libraries = output("rustc", &["--print", "target-libdir"])?;
    let candidates = [
        format!("{libraries}/../bin/{name}"),
        format!("{name}-{major}"),
    ];
    let found = candidates
        .into_iter()
        .find(|it| output(it, &["--version"]).is_ok());
    found.with_context(|| {
        format!(
            "cannot find {name} {major}: run `rustup component add llvm-tools`, or install \
             Debian's package llvm-{major}"
        )
    })
}
