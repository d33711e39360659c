//! Commands for developing RooKeeper. `cargo xtask ci` runs the checks for a submission.
#![allow(clippy::print_stdout)]

mod book;
mod build;
mod ci;
mod cross;
mod documents;
mod fuzz;
mod packages;
mod previous_release;
mod public_api;
mod release;
mod scripts;
mod search;
mod simulator;
mod tidy;
mod tools;

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use roo_testkit::process::kill_at_exit;

use build::Features;

const HELP: &str = "cargo xtask COMMAND

  ci [--all] [STEP ...]    run the checks for a submission, or with --all, the nightly run
  fix                      format the code and apply the lints' fixes
  tidy                     check the rules that no lint knows
  gen [interface]          update everything that is generated: code, reference pages, tables and charts;
                           or only the lists of commands, JSON fields and ids, and the OpenAPI document
  sim [--seeds N] [--seed S] [--minutes M] [--injected-bugs [--check]]
                           simulate ensembles with faults (docs/internals/simulation.md)
  coverage                 measure which lines the simulator reaches (docs/internals/search.md)
  search [--minutes N] [PART ...]
                           run all random tests with new seeds, by default for an hour (docs/internals/search.md)
  fuzz [--minutes N] [TARGET ...]
                           feed random bytes to each decoder, by default for ten minutes (docs/internals/fuzzing.md)
  e2e KIND                 test with real servers and clients: `cargo xtask e2e --help`
  chaos [--minutes N] [--servers N | --kinds jjr] [--seed S]
                           test an ensemble of real processes with faults (docs/internals/chaos.md)
  spec [--large]           check the TLA+ specifications with TLC (docs/internals/specification.md)
  book [--only PAGE]       build the book into target/book and run its examples
  bench [--quick | --width] [--rows ROW,...] [--rounds N] [--write]
                           compare the performance with Apache ZooKeeper's (docs/internals/benchmarks.md)
  release [--program FILE] [--check] [PART ...]
                           build the packages into target/release-files (docs/internals/release.md)
  release check [--report] [STEP ...]
                           build the packages, run all tests and benchmarks with them, and write a report
  check-tag TAG            check that every package has the version of a tag
  publish WHAT             upload a part of the release
  packages [--program FILE]
                           build the wheel for Python and the jar for Java into target/packages
  cross check|lints|arm    compile for macOS and Windows, or run on an emulated ARM (docs/internals/ci.md)
  instructions [--update]  count the instructions per request, and compare with earlier counts
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if std::env::var_os(simulator::coverage::IS_WRAPPER).is_some() {
        return simulator::coverage::compile(&arguments);
    }
    let (command, rest) = match arguments.split_first() {
        Some((command, rest)) => (command.as_str(), rest),
        None => ("help", &[][..]),
    };
    let is_help = |it: &str| ["help", "--help", "-h"].contains(&it);
    let lacks_own_help = ["coverage", "fuzz", "search"].contains(&command);
    if is_help(command) || (lacks_own_help && rest.iter().any(|it| is_help(it))) {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }
    let done = match command {
        "ci" => ci::run(rest),
        // For internal use: `ci` starts a process for each step.
        "ci-step" => ci::step(rest),
        "cross" => cross::run(rest),
        "fix" => fix(),
        "gen" if rest == ["interface"] => generate_interface(),
        "gen" => generate(),
        "tidy" => tidy::run(),
        "e2e" => e2e(rest),
        "chaos" | "spec" => e2e(&arguments),
        "bench" | "instructions" => measure(&arguments),
        "fuzz" => fuzz::run(rest),
        "book" => book::run(rest),
        "release" if rest.first().is_some_and(|it| it == "check") => {
            ci::release_check::run(&rest[1..])
        }
        "release" => release::run(rest),
        "check-tag" => release::tag::check(rest),
        "publish" => release::publish::run(rest),
        "packages" => packages::run(rest),
        "sim" => simulator::run(rest),
        "coverage" if rest.is_empty() => simulator::coverage::measure(),
        "coverage" => Err(anyhow!("coverage takes no arguments")),
        "search" => search::run(rest, Features::Default),
        _ => Err(anyhow!(
            "no command is called {command:?}; `cargo xtask` lists them"
        )),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The root of the repository. It's read from Cargo's environment at run time, since the repository
/// may have been moved after the build.
pub(crate) fn root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR");
    let here = here.map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    here.parent().map(PathBuf::from).unwrap_or(here)
}

/// Runs a command in the root directory and fails if it fails.
pub(crate) fn run(program: &str, arguments: &[&str], variables: &[(&str, &str)]) -> Result<()> {
    println!("\n$ {program} {}", arguments.join(" "));
    let status = kill_at_exit(&mut Command::new(program))
        .args(arguments)
        .envs(variables.iter().copied())
        .current_dir(root())
        .status()
        .with_context(|| format!("start {program}"))?;
    if !status.success() {
        bail!("{program} {} failed: {status}", arguments.join(" "));
    }
    Ok(())
}

/// The output of a command, without the last line break.
pub(crate) fn output(program: &str, arguments: &[&str]) -> Result<String> {
    let call = Command::new(program)
        .args(arguments)
        .current_dir(root())
        .output();
    let output = call.with_context(|| format!("start {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let call = arguments.join(" ");
    ensure!(output.status.success(), "{program} {call}: {errors}");
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// Runs the generator of the code for `peer.proto`.
pub(crate) fn codegen(arguments: &[&str]) -> Result<()> {
    let call = ["run", "--quiet", "--package=codegen", "--"];
    run("cargo", &[&call, arguments].concat(), &[])
}

/// Updates all generated files. Most belong to a test whose name ends with `up_to_date`.
fn generate() -> Result<()> {
    codegen(&[])?;
    run(
        "cargo",
        &["run", "--quiet", "--package=performance", "--", "draw"],
        &[],
    )?;
    let update = [("UPDATE_EXPECT", "1")];
    run(
        "cargo",
        &[
            "test",
            "--quiet",
            "--workspace",
            "--lib",
            "--bins",
            "up_to_date",
        ],
        &update,
    )?;
    run(
        release::text(&std::env::current_exe()?)?,
        &["ci-step", "docs", "--all"],
        &update,
    )?;
    generate_interface()
}

/// Updates the lists in `crates/cli/roo-cli/interface`, and then the record of a release's promises.
fn generate_interface() -> Result<()> {
    let update = [("UPDATE_EXPECT", "1")];
    let tests = [
        "conventions::",
        "up_to_date",
        "a_data_directory_gives_the_writes",
        "a_feed_continues_on_other_servers",
        "an_operator_limits_an_application",
        "a_waiting_server_is_shown",
    ];
    let call = ["test", "--quiet", "--test=commands", "--"];
    run("cargo", &[&call[..], &tests].concat(), &update)?;
    run("node", &["tests/e2e/console/translations.js"], &update)?;
    tidy::promises::record()
}

fn fix() -> Result<()> {
    run(
        "cargo",
        &[
            "clippy",
            "--fix",
            "--allow-dirty",
            "--workspace",
            "--all-targets",
        ],
        &[],
    )?;
    run("cargo", &["fmt", "--all"], &[])
}

/// Builds the server and runs one kind of test against it.
pub(crate) fn e2e(arguments: &[impl AsRef<str>]) -> Result<()> {
    let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
    // These tests need object storage. The others share their build with `cargo test`.
    let features = match arguments.first() {
        Some(&("backup" | "clouds" | "kubernetes")) => Features::Full,
        _ => Features::Default,
    };
    build::programs(features)?;
    build::run_built("e2e", &arguments, &[])
}

/// Runs a benchmark with the program that packages contain, or with the one that `ROO` names.
fn measure(arguments: &[String]) -> Result<()> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    build::programs(Features::Default)?;
    run_benchmark(&arguments)
}

/// Like [`measure`], when the test programs have been built.
pub(crate) fn run_benchmark(arguments: &[&str]) -> Result<()> {
    let [roo, null_server] = ["roo", "null-server"].map(|name| build::program("release", name));
    let mut variables = Vec::new();
    if std::env::var_os("ROO").is_none() {
        run("cargo", build::RELEASE, &[])?;
        variables.push(("ROO", release::text(&roo)?));
    }
    if arguments.first() == Some(&"bench") && !arguments.contains(&"--width") {
        run(
            "cargo",
            &["build", "--release", "--package=null-server"],
            &[],
        )?;
        variables.push(("NULL_SERVER", release::text(&null_server)?));
    }
    build::run_built("performance", arguments, &variables)
}

/// Parses the value of `--minutes`.
pub(crate) fn parse_minutes(text: Option<&str>) -> Result<Duration> {
    let minutes = text.and_then(|text| text.parse::<u64>().ok());
    let minutes = minutes.filter(|n| (1..=100_000).contains(n));
    let minutes = minutes.context("--minutes takes a whole number from 1 to 100000")?;
    Ok(Duration::from_mins(minutes))
}
