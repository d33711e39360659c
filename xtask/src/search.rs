//! `cargo xtask search`: looks for unknown faults, by running every random test with new seeds.
//!
//! Submissions keep their fixed seeds, so that a rare fault doesn't stop an unrelated change.
//! See docs/internals/search.md.

mod findings;
mod properties;

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use roo_testkit::process::run_logged;
use roo_testkit::random::fresh_seed;

use crate::build::{self, Features};
use crate::{fuzz, root, simulator};
use findings::Findings;

/// A tool that runs this much longer than it was told to is taken to hang.
const OVERTIME: Duration = Duration::from_mins(15);
/// Chaos stops at its first failure, so it runs in rounds of at most this time.
const CHAOS_ROUND: Duration = Duration::from_mins(2);

/// A random test.
struct Part {
    name: &'static str,
    /// Its share of the time, relative to the other chosen parts.
    weight: u32,
    /// Builds what the part needs, and then searches for the given time.
    run: fn(&mut Search, Duration) -> Result<()>,
}

const PARTS: &[Part] = &[
    Part {
        name: "sim",
        weight: 10,
        run: Search::simulate,
    },
    Part {
        name: "chaos",
        weight: 2,
        run: Search::chaos,
    },
    Part {
        name: "diff",
        weight: 2,
        run: Search::compare_with_apache,
    },
    Part {
        name: "properties",
        weight: 1,
        run: Search::test_properties,
    },
    Part {
        name: "fuzz",
        weight: 5,
        run: Search::fuzz,
    },
];

/// Runs the command. `features` are those of the `roo` that the parts with real servers build.
pub(crate) fn run(arguments: &[impl AsRef<str>], features: Features) -> Result<()> {
    let (time, parts) = parse_options(arguments)?;
    let mut search = Search {
        features,
        findings: Findings::default(),
    };
    let total: u32 = parts.iter().map(|part| part.weight).sum();
    for part in parts {
        if let Err(error) = (part.run)(&mut search, time * part.weight / total) {
            let repeat = format!("cargo xtask search --minutes 1 {}", part.name);
            let what = format!("cannot run: {error:#}");
            search.findings.add(part.name, &what, repeat);
        }
    }
    println!("\n{}", search.findings.report());
    ensure!(
        search.findings.is_empty(),
        "the search has found faults, or a part couldn't run; the logs are in target/search"
    );
    Ok(())
}

fn parse_options(arguments: &[impl AsRef<str>]) -> Result<(Duration, Vec<&'static Part>)> {
    let (mut time, mut parts) = (Duration::from_hours(1), Vec::new());
    let mut arguments = arguments.iter().map(AsRef::as_ref);
    while let Some(argument) = arguments.next() {
        if argument == "--minutes" {
            time = crate::parse_minutes(arguments.next())?;
        } else if let Some(part) = PARTS.iter().find(|part| part.name == argument) {
            parts.push(part);
        } else {
            let names: Vec<&str> = PARTS.iter().map(|part| part.name).collect();
            bail!(
                "no part is called {argument:?}; the parts are: {}",
                names.join(", ")
            );
        }
    }
    if parts.is_empty() {
        parts.extend(PARTS);
    }
    Ok((time, parts))
}

struct Search {
    features: Features,
    findings: Findings,
}

impl Search {
    /// Gives half of the time to the simulator's default mode, and shares the rest among the others.
    fn simulate(&mut self, time: Duration) -> Result<()> {
        let program = simulator::build()?;
        let others = u32::try_from(simulator::MODES.len())? - 1;
        for mode in simulator::MODES {
            let time = time / 2 / if mode.flags.is_empty() { 1 } else { others };
            let (seed, minutes) = (fresh_seed().to_string(), minutes(time));
            let arguments = [mode.flags, &["--seed", &seed, "--minutes", &minutes]].concat();
            let repeat = format!("cargo xtask sim {}", arguments.join(" "));
            self.run_tool("sim", Command::new(&program).args(arguments), &repeat, time)?;
        }
        Ok(())
    }

    fn chaos(&mut self, time: Duration) -> Result<()> {
        build::programs(self.features)?;
        for (round, left) in rounds(time).enumerate() {
            let variant = ["--servers=3", "--holders", "--servers=5", "--servers=3"][round % 4];
            self.run_e2e(&["chaos", variant], left.min(CHAOS_ROUND))?;
        }
        Ok(())
    }

    fn compare_with_apache(&mut self, time: Duration) -> Result<()> {
        build::programs(self.features)?;
        let diff = ["diff", "--keep-going", "--shrink-minutes", "0"];
        self.run_e2e(&diff, time * 2 / 3)?;
        let ensembles = ["--ensemble", "3", "--ours", "3", "--round", "250"];
        self.run_e2e(&[&diff[..], &ensembles].concat(), time / 3)
    }

    fn run_e2e(&mut self, arguments: &[&str], time: Duration) -> Result<()> {
        let (seed, minutes) = (fresh_seed().to_string(), minutes(time));
        let arguments = [arguments, &["--seed", &seed, "--minutes", &minutes]].concat();
        let repeat = format!("cargo xtask e2e {}", arguments.join(" "));
        let mut command = Command::new(build::program("debug", "e2e"));
        self.run_tool(arguments[0], command.args(&arguments), &repeat, time)
    }

    fn test_properties(&mut self, time: Duration) -> Result<()> {
        let names = properties::names()?;
        build::cargo("test", self.features, &["--lib", "--no-run"], &[])?;
        for _ in rounds(time) {
            let seed = fresh_seed().to_string();
            println!("property tests: PROPTEST_RNG_SEED={seed}");
            let mut command = Command::new("cargo");
            command
                .arg("test")
                .args([build::WORKSPACE, self.features.arguments()].concat())
                .args(["--lib", "--no-fail-fast", "--"])
                .args(&names)
                .env("PROPTEST_RNG_SEED", &seed)
                .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
            let (has_passed, output) = run_with_log("properties", &mut command, OVERTIME)?;
            let passed = properties::with_result(&output, "ok").len();
            let failed = properties::with_result(&output, "FAILED");
            println!("  {passed} passed, {} failed", failed.len());
            ensure!(
                passed > 0 && has_passed == failed.is_empty(),
                "cargo test didn't finish with the seed {seed}"
            );
            for name in failed {
                let repeat = format!("PROPTEST_RNG_SEED={seed} cargo test --lib {name}");
                self.findings.add("properties", name, repeat);
            }
        }
        Ok(())
    }

    fn fuzz(&mut self, time: Duration) -> Result<()> {
        for crash in fuzz::run_all_within(time)? {
            self.findings.add("fuzz", &crash.target, crash.repeat);
        }
        Ok(())
    }

    /// Runs a tool that stops by itself after `time`, and collects its failures.
    fn run_tool(
        &mut self,
        part: &str,
        command: &mut Command,
        repeat: &str,
        time: Duration,
    ) -> Result<()> {
        println!("{repeat}");
        let (has_passed, output) = run_with_log(part, command, time + OVERTIME)?;
        println!("  {}", findings::last_line(&output));
        if !has_passed {
            self.findings.add_from_output(part, &output, repeat);
        }
        Ok(())
    }
}

/// Runs a command, and returns whether it has succeeded, and its output. If it fails or hangs, its log
/// is kept.
fn run_with_log(part: &str, command: &mut Command, timeout: Duration) -> Result<(bool, String)> {
    let dir = root().join("target/search");
    fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
    let log = dir.join(format!("{part}-{}.log", fresh_seed()));
    let (status, mut output) = run_logged(command.current_dir(root()), &log, timeout)?;
    let has_passed = status.is_some_and(|it| it.success());
    if has_passed {
        fs::remove_file(&log)?;
    } else {
        println!("  FAILED: see {}", log.display());
    }
    if status.is_none() {
        output.push_str("\ndidn't end in time");
    }
    Ok((has_passed, output))
}

/// Yields the remaining time before each round, until less than a tenth of `time` is left.
fn rounds(time: Duration) -> impl Iterator<Item = Duration> {
    let began = Instant::now();
    std::iter::from_fn(move || time.checked_sub(began.elapsed()))
        .take_while(move |left| *left > time / 10)
}

fn minutes(time: Duration) -> String {
    format!("{:.2}", time.as_secs_f64() / 60.0)
}
