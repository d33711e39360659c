//! `cargo xtask ci`: runs the checks beyond `cargo test`, for developers and for CI.
//!
//! | call | runs |
//! |---|---|
//! | `cargo xtask ci` | the steps for every submission; `.ci/run` calls this |
//! | `cargo xtask ci --all` | the nightly run: every step, at full size and with all features |
//! | `cargo xtask ci [--all] STEP ...` | these steps |
//! | `cargo xtask ci [--all] --missing` | nothing; it prints the commands that install what the steps lack |
//!
//! [`steps`] lists the steps, and [`runner`] runs them side by side. [`release_check`] runs them,
//! and some more, with the program of a release.
//!
//! Some steps need other programs such as Java. If a program is missing, its steps are skipped and
//! listed at the end. With `CI=true` that's an error, so that CI cannot pass by testing less.
//!
//! On macOS, only the steps that compile, compute or run `cargo test` are chosen by default.
//!
//! Random tests have the same seeds every time, so that a rare fault, found by chance, doesn't stop
//! another change. Only the nightly step `search` uses new ones.

pub(crate) mod release_check;
mod results;
mod runner;
mod steps;

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use crate::tools::{self, Tool};
use runner::{Outcome, Runner};
use steps::{Group, STEPS, Step, Tier};

/// Runs the chosen steps and continues after a failure. Prints how long each step took and, at the
/// end, the last lines of the failed ones, since people read a long log from its end.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let (flags, names): (Vec<_>, Vec<_>) = arguments
        .iter()
        .partition(|text| matches!(text.as_str(), "--all" | "--missing"));
    let has_flag = |flag: &str| flags.iter().any(|it| *it == flag);
    let tier = if has_flag("--all") {
        Tier::Nightly
    } else {
        Tier::Submission
    };
    let mut steps = choose(&names, tier)?;
    let missing = missing_tools(&steps);
    if has_flag("--missing") {
        println!("{}", tools::install_commands(&missing).join("\n"));
        return Ok(());
    }
    let left_out = left_out(&steps, &missing);
    if std::env::var("CI").is_ok_and(|value| value == "true") && !left_out.is_empty() {
        bail!("CI=true allows no step to be left out\n{left_out}");
    }
    steps.retain(|step| !step.needs.iter().any(|tool| missing.contains(tool)));
    let began = Instant::now();
    let outcomes = Runner::new(tier)?.run(&steps, |_| {});
    let failed: Vec<&Outcome> = outcomes.iter().filter(|it| it.failure.is_some()).collect();
    for outcome in &failed {
        println!("\n{}", outcome.failure_summary());
    }
    println!("\nstep             start  seconds");
    for outcome in &outcomes {
        println!("{}", outcome.row(began));
    }
    println!("{:<22} {:>8.1}\n", "total", began.elapsed().as_secs_f64());
    let passed = outcomes.len() - failed.len();
    println!("{left_out}{passed} passed, {} failed", failed.len());
    let failed: Vec<&str> = failed.iter().map(|outcome| outcome.name).collect();
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// The named steps, or those of this tier. The build is included if a step uses it.
fn choose(names: &[&String], tier: Tier) -> Result<Vec<&'static Step>> {
    let chosen = names.iter().map(|name| find(name));
    let chosen: Vec<&Step> = chosen.collect::<Result<_>>()?;
    if let Some(step) = chosen.iter().find(|it| it.tier > tier.max(Tier::Nightly)) {
        bail!(
            "only `cargo xtask release check` runs the step {:?}",
            step.name
        );
    }
    let needs_build = chosen.iter().any(|step| step.needs_build()) || tier == Tier::Release;
    let is_chosen = |step: &&Step| {
        if names.is_empty() {
            return step.is_supported() && step.tier <= tier;
        }
        let is_build = step.group == Group::Build && step.tier <= tier;
        chosen.iter().any(|it| it.name == step.name) || (needs_build && is_build)
    };
    Ok(STEPS.iter().filter(is_chosen).collect())
}

fn find(name: &str) -> Result<&'static Step> {
    STEPS
        .iter()
        .find(|step| step.name == name)
        .with_context(|| {
            let all: Vec<_> = STEPS.iter().map(|step| step.name).collect();
            let all = all.join(", ");
            format!("no step is called {name:?}; the steps are: {all}")
        })
}

/// The programs that these steps need or use, and that aren't installed.
fn missing_tools(steps: &[&Step]) -> Vec<&'static Tool> {
    let mut tools = Vec::new();
    for tool in steps.iter().flat_map(|it| it.needs.iter().chain(it.uses)) {
        if !tools.contains(tool) {
            tools.push(*tool);
        }
    }
    tools.retain(|tool| !tool.is_installed());
    tools
}

/// Lists the steps that are skipped because of missing programs, and how to install these.
fn left_out(steps: &[&Step], missing: &[&'static Tool]) -> String {
    let mut lines = String::new();
    for tool in missing {
        let names: Vec<String> = steps
            .iter()
            .filter_map(|step| {
                let (is_needed, is_used) = (step.needs.contains(tool), step.uses.contains(tool));
                let name = step.name;
                (is_needed.then(|| name.to_owned()))
                    .or_else(|| is_used.then(|| format!("parts of {name}")))
            })
            .collect();
        lines.push_str(&format!("  {:<22} {}\n", tool.name, names.join(", ")));
    }
    if missing.is_empty() {
        return lines;
    }
    format!(
        "Left out, because a program is missing:\n{lines}To run everything, install them. On Debian:\n{}\n",
        tools::how_to_install(missing)
    )
}

/// Runs one step in this process.
pub(crate) fn step(arguments: &[String]) -> Result<()> {
    let (name, tier) = match arguments {
        [name] => (name, Tier::Submission),
        [name, flag] if flag == "--release" => (name, Tier::Release),
        [name, _] => (name, Tier::Nightly),
        _ => bail!("ci-step takes the name of a step"),
    };
    (find(name)?.run)(tier)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::{CLIPPY, CURL, GO};

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "most steps need Linux")]
    fn missing_programs_are_listed_with_the_steps_that_need_them() {
        let steps = ["lints", "book", "clients"].map(|name| find(name).unwrap());
        let text = left_out(&steps, &[&CLIPPY, &GO, &CURL]);
        assert_eq!(
            text,
            "Left out, because a program is missing:\n  \
             clippy                 lints\n  \
             Go 1.27                parts of book, parts of clients\n  \
             curl                   parts of book\n\
             To run everything, install them. On Debian:\n  \
             rustup component add clippy\n  \
             apt-get update -qq\n  \
             apt-get install --yes -qq --no-install-recommends curl\n  \
             mkdir -p ~/.rookeeper-tools/conda-meta\n  \
             micromamba install --yes --quiet --prefix ~/.rookeeper-tools --channel conda-forge go-nocgo=1.27\n  \
             PATH=~/.rookeeper-tools/bin:$PATH\n\n"
        );
        assert_eq!(left_out(&steps, &[]), "");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "most steps need Linux")]
    fn a_release_has_every_step_and_the_other_runs_only_some() {
        assert_eq!(choose(&[], Tier::Release).unwrap().len(), STEPS.len());
        assert!(choose(&[&"archive".to_owned()], Tier::Nightly).is_err());
        let steps = choose(&[], Tier::Submission).unwrap();
        let has = |name| steps.iter().any(|step| step.name == name);
        assert!(has("tests") && has("parity sample") && !has("parity"));
    }

    #[test]
    fn named_steps_get_the_build_only_if_they_use_it() {
        let chosen = |name: &str, tier| {
            let steps = choose(&[&name.to_owned()], tier).map_err(|error| error.to_string())?;
            Ok::<Vec<_>, String>(steps.iter().map(|step| step.name).collect())
        };
        assert_eq!(chosen("tidy", Tier::Submission).unwrap(), ["tidy"]);
        assert_eq!(
            chosen("kafka", Tier::Submission).unwrap(),
            ["build", "kafka"]
        );
        let error = chosen("nonsense", Tier::Submission).unwrap_err();
        assert!(error.contains("no step is called \"nonsense\""), "{error}");
    }
}
