//! `cargo xtask fuzz`: builds the targets in `fuzz/` with libFuzzer and runs them, one on each
//! core.
//!
//! The instrumentation is part of LLVM, so it works with the stable compiler. libFuzzer itself is
//! written in C++ and comes with the crate libfuzzer-sys. If cargo-fuzz is installed, it also works
//! with `fuzz/`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roo_testkit::process::Process;
use roo_testkit::random::fresh_seed;

use crate::root;

/// Compiler flags for the instrumentation that libFuzzer needs: coverage and compared values.
const INSTRUMENTATION: &str = "-Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares \
    -Ccodegen-units=1 --cfg fuzzing";

/// An input that takes longer is a bug. The limit is generous, since the machine may be busy.
const TIMEOUT_SECONDS: u32 = 60;
/// A target that needs more memory has a bug.
const MEMORY_MB: u32 = 2048;

/// A bug that a target has found.
pub(crate) struct Crash {
    pub(crate) target: String,
    /// A command that runs the target with the failing input.
    pub(crate) repeat: String,
}

/// Runs all targets, or the given ones, for a number of minutes each.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let (time, targets) = parse_options(arguments)?;
    let crashes = run_targets(&targets, time)?;
    let commands: Vec<&str> = crashes.iter().map(|it| it.repeat.as_str()).collect();
    ensure!(
        crashes.is_empty(),
        "these inputs reveal bugs. Fix each, and put its input into fuzz/corpus, where cargo test \
         runs it:\n{}",
        commands.join("\n")
    );
    Ok(())
}

/// Shares `time` among all targets.
pub(crate) fn run_all_within(time: Duration) -> Result<Vec<Crash>> {
    let targets = known()?;
    let turns = targets
        .len()
        .div_ceil(thread::available_parallelism()?.get());
    run_targets(&targets, time / u32::try_from(turns)?)
}

fn run_targets(targets: &[String], time: Duration) -> Result<Vec<Crash>> {
    let programs = build()?;
    // For libFuzzer, 0 means no limit.
    let seconds = time.as_secs().max(1);
    let log_of = |target: &str| root().join(format!("fuzz/target/{target}.log"));
    let mut crashes = Vec::new();
    let mut table = String::from(
        "\ntarget              executions    per second  edges  features  inputs  verdict\n",
    );
    for turn in targets.chunks(thread::available_parallelism()?.get()) {
        let start = |it: &String| start(&programs.join(it), it, seconds, &log_of(it));
        let running: Vec<Process> = turn.iter().map(start).collect::<Result<_>>()?;
        for (target, mut process) in turn.iter().zip(running) {
            let is_sound = process.wait()?.success();
            let log = String::from_utf8_lossy(&fs::read(log_of(target))?).into_owned();
            table.push_str(&line(target, &log, is_sound));
            if !is_sound {
                eprintln!("{target}: see {}", log_of(target).display());
                let input = log
                    .lines()
                    .find_map(|it| it.split_once("Test unit written to "));
                let input = input.map_or("", |(_, path)| path);
                crashes.push(Crash {
                    target: target.clone(),
                    repeat: format!("{} {input}", programs.join(target).display()),
                });
            }
        }
    }
    println!("{table}");
    Ok(crashes)
}

fn known() -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(root().join("fuzz/fuzz_targets"))? {
        let path = entry?.path();
        names.extend(
            path.file_stem()
                .map(|name| name.to_string_lossy().into_owned()),
        );
    }
    names.sort();
    Ok(names)
}

fn parse_options(arguments: &[String]) -> Result<(Duration, Vec<String>)> {
    let known = known()?;
    let mut time = Duration::from_mins(10);
    let mut targets = Vec::new();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        if argument == "--minutes" {
            time = crate::parse_minutes(arguments.next().map(String::as_str))?;
        } else {
            ensure!(
                known.contains(argument),
                "no target {argument}; there are: {}",
                known.join(", ")
            );
            targets.push(argument.clone());
        }
    }
    if targets.is_empty() {
        targets = known;
    }
    Ok((time, targets))
}

/// Builds all targets and returns the directory with the programs.
fn build() -> Result<PathBuf> {
    let version = crate::output("rustc", &["-vV"])?;
    let host = version
        .lines()
        .find_map(|line| line.strip_prefix("host: "))
        .context("rustc -vV names no host")?;
    // With `--target`, build scripts and macros aren't instrumented.
    let arguments = [
        "build",
        "--release",
        "--manifest-path",
        "fuzz/Cargo.toml",
        "--target-dir",
        "fuzz/target",
        "--target",
        host,
    ];
    crate::run("cargo", &arguments, &[("RUSTFLAGS", INSTRUMENTATION)])?;
    Ok(root().join("fuzz/target").join(host).join("release"))
}

/// Starts a target with a new seed. It exits with an error if it finds a bug.
fn start(program: &Path, target: &str, seconds: u64, log: &Path) -> Result<Process> {
    let found = root().join("fuzz/target/corpus").join(target);
    let seeds = root().join("fuzz/corpus").join(target);
    let artifacts = root().join("fuzz/artifacts").join(target);
    for dir in [&found, &artifacts] {
        fs::create_dir_all(dir)?;
    }
    // libFuzzer's seeds have 32 bits, and 0 means a random one.
    let seed = fresh_seed() % u64::from(i32::MAX.unsigned_abs()) + 1;
    println!("{target}: {seconds} s, seed {seed}");
    // New inputs go to the first directory; the seeds stay unchanged.
    let mut command = Command::new(program);
    command
        .args([&found, &seeds])
        .arg(format!("-max_total_time={seconds}"))
        .arg(format!("-seed={seed}"))
        .arg(format!("-timeout={TIMEOUT_SECONDS}"))
        .arg(format!("-rss_limit_mb={MEMORY_MB}"))
        .arg("-print_final_stats=1")
        .arg(format!("-artifact_prefix={}/", artifacts.display()))
        .stderr(File::create(log)?);
    Process::spawn(&mut command)
}

/// A line of the table, from libFuzzer's last status line.
fn line(target: &str, log: &str, sound: bool) -> String {
    let stat = |name: &str| {
        let line = log.lines().rfind(|line| line.contains(name));
        let value = line.and_then(|line| line.rsplit(' ').next());
        value.unwrap_or("?").to_owned()
    };
    let last = log.lines().rfind(|line| line.contains(" cov: "));
    let field = |name: &str| {
        let mut words = last.unwrap_or_default().split(' ');
        words
            .find(|word| *word == name)
            .and_then(|_| words.next())
            .unwrap_or("?")
            .to_owned()
    };
    let corpus = field("corp:");
    format!(
        "{target:<18} {:>11} {:>13} {:>6} {:>9} {:>7}  {}\n",
        stat("stat::number_of_executed_units"),
        stat("stat::average_exec_per_sec"),
        field("cov:"),
        field("ft:"),
        corpus.split('/').next().unwrap_or("?"),
        if sound { "no defect" } else { "DEFECT" }
    )
}
