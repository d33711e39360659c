//! Runs steps side by side, each in a process of its own and with its output in `target/ci`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use roo_testkit::process::Process;
use roo_testkit::wait::Wait;

use super::steps::{Group, Step, Tier};
use crate::release::candidate;
use crate::root;

/// How many lines of a failed step's output are repeated at the end.
const LAST_LINES: usize = 60;

/// A step that takes longer is taken to hang. It's ended, so that its output gets printed.
const fn step_timeout(tier: Tier) -> Duration {
    match tier {
        Tier::Submission => Duration::from_mins(40),
        Tier::Nightly => Duration::from_hours(3),
        Tier::Release => Duration::from_hours(6),
    }
}

/// The result of a step.
pub(super) struct Outcome {
    pub(super) name: &'static str,
    /// Why the step has failed, if it has.
    pub(super) failure: Option<String>,
    began: Instant,
    pub(super) took: Duration,
    pub(super) log: PathBuf,
}

impl Outcome {
    /// The step's row in the table of a run that began at `start`.
    pub(super) fn row(&self, start: Instant) -> String {
        let mark = self.failure.as_ref().map_or("ok", |_| "FAILED");
        let began = (self.began - start).as_secs();
        let took = self.took.as_secs_f64();
        format!("{:<16} {began:>5} {took:>8.1}  {mark}", self.name)
    }

    /// Why the step has failed, and the end of its output.
    pub(super) fn failure_summary(&self) -> String {
        let output = self.output();
        let lines: Vec<&str> = output.lines().collect();
        format!(
            "{} failed: {}. The end of {}:\n{}",
            self.name,
            self.failure.as_deref().unwrap_or_default(),
            self.log.display(),
            lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
        )
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }
}

pub(super) struct Runner {
    tier: Tier,
    /// This program, which runs each step.
    xtask: PathBuf,
    logs: PathBuf,
    /// How many steps of [`Group::Parallel`] run at a time.
    jobs: usize,
}

impl Runner {
    pub(super) fn new(tier: Tier) -> Result<Self> {
        let logs = match tier {
            Tier::Submission | Tier::Nightly => root().join("target/ci"),
            Tier::Release => candidate::dir().join("logs"),
        };
        fs::create_dir_all(&logs).with_context(|| format!("create {}", logs.display()))?;
        Ok(Self {
            tier,
            // The build may replace the program's file, so get its path now.
            xtask: std::env::current_exe()?,
            logs,
            jobs: thread::available_parallelism()?.get() + 1,
        })
    }

    /// Runs the steps, and returns their outcomes in the order in which they began. `on_end` gets
    /// each outcome as soon as its step ends.
    pub(super) fn run(&self, steps: &[&Step], on_end: impl Fn(&Outcome) + Sync) -> Vec<Outcome> {
        schedule(steps, self.jobs, |step| {
            let outcome = self.run_step(step);
            on_end(&outcome);
            outcome
        })
    }

    fn run_step(&self, step: &Step) -> Outcome {
        let name = step.name;
        let log = self.logs.join(format!("{}.log", name.replace(' ', "-")));
        println!("{name}: started");
        let began = Instant::now();
        let result = self
            .spawn(step, &log)
            .and_then(|it| wait(it, step_timeout(self.tier)));
        let outcome = Outcome {
            name,
            failure: result.err().map(|error| format!("{error:#}")),
            began,
            took: began.elapsed(),
            log,
        };
        let took = outcome.took.as_secs_f64();
        match outcome.failure {
            None => println!("{name}: ok after {took:.1} s"),
            Some(_) => println!("{}\n{name}: FAILED after {took:.1} s", outcome.output()),
        }
        outcome
    }

    fn spawn(&self, step: &Step, log: &Path) -> Result<Process> {
        let output = File::create(log).with_context(|| format!("create {}", log.display()))?;
        let niceness = if step.group == Group::Background {
            "19"
        } else {
            "0"
        };
        let mut command = Command::new("nice");
        command
            .args(["-n", niceness])
            .arg(&self.xtask)
            .args(["ci-step", step.name])
            .args((self.tier == Tier::Nightly).then_some("--all"))
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        if self.tier == Tier::Release {
            command.arg("--release").env("ROO", self.tier.program());
        }
        Process::spawn(&mut command)
    }
}

fn wait(mut step: Process, timeout: Duration) -> Result<()> {
    let wait = Wait::at_most(timeout).every_ms(200);
    let status = wait.until_some("the step ends", || Ok(step.try_wait()?))?;
    ensure!(status.success(), "{status}");
    Ok(())
}

/// Calls `run` for each step when its [`Group`] allows. Nothing runs after a failed build.
fn schedule(steps: &[&Step], jobs: usize, run: impl Fn(&Step) -> Outcome + Sync) -> Vec<Outcome> {
    let is_taken: Vec<_> = steps.iter().map(|_| AtomicBool::new(false)).collect();
    let run_group = |group: Group, jobs: usize| {
        let (sender, outcomes) = channel();
        thread::scope(|scope| {
            for _ in 0..jobs {
                scope.spawn(|| {
                    for (step, is_taken) in steps.iter().zip(&is_taken) {
                        if step.group == group && !is_taken.swap(true, Ordering::Relaxed) {
                            // The receiver outlives the threads.
                            let _ = sender.send(run(step));
                        }
                    }
                });
            }
        });
        outcomes.try_iter().collect::<Vec<_>>()
    };
    let mut outcomes = run_group(Group::Build, 1);
    if outcomes.iter().any(|outcome| outcome.failure.is_some()) {
        return outcomes;
    }
    let mut background = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| background = run_group(Group::Background, 1));
        outcomes.extend(run_group(Group::Parallel, jobs));
        // A single build often leaves a core idle.
        outcomes.extend(run_group(Group::Background, 1));
    });
    outcomes.extend(background);
    outcomes.extend(run_group(Group::Exclusive, 1));
    outcomes.sort_by_key(|outcome| outcome.began);
    outcomes
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, Mutex};

    use super::super::find;
    use super::*;

    fn outcome(step: &Step, is_ok: bool) -> Outcome {
        Outcome {
            name: step.name,
            failure: (!is_ok).then(String::new),
            began: Instant::now(),
            took: Duration::ZERO,
            log: PathBuf::new(),
        }
    }

    fn steps() -> [&'static Step; 5] {
        ["parity", "tests", "lints", "chaos", "build"].map(|name| find(name).unwrap())
    }

    #[test]
    fn steps_run_side_by_side_between_the_build_and_the_exclusive_ones() {
        let side_by_side = Barrier::new(3);
        let events = Mutex::new(Vec::new());
        let outcomes = schedule(&steps(), 2, |step| {
            events.lock().unwrap().push(step.name);
            if matches!(step.group, Group::Parallel | Group::Background) {
                side_by_side.wait();
            }
            events.lock().unwrap().push(step.name);
            outcome(step, step.name != "tests")
        });
        let events = events.into_inner().unwrap();
        assert_eq!(events[..2], ["build", "build"]);
        assert_eq!(events[8..], ["parity", "parity"]);
        assert_eq!(outcomes.len(), 5);
    }

    #[test]
    fn nothing_runs_after_a_failed_build() {
        let outcomes = schedule(&steps(), 2, |step| outcome(step, false));
        let names: Vec<&str> = outcomes.iter().map(|outcome| outcome.name).collect();
        assert_eq!(names, ["build"]);
    }
}
