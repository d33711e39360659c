//! `e2e chaos --verdicts`: checks what RooKeeper says about an ensemble against the faults that the
//! test has caused. Each fault lasts until it has been checked.
//!
//! A busy machine can delay a right answer, so the test waits for those. It can't justify a good
//! verdict about a broken ensemble, so the first one of these fails the test.
//!
//! Reading order: `faults` (the truth), `answers` and `alerts` (our word), `advice`, `site`.

mod advice;
mod alerts;
mod answers;
mod faults;
mod site;

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use roo_testkit::disk::copy_dir;
use roo_testkit::servers::pause;

use super::ChaosArgs;
use crate::scenario::roles::RECOVERY_WAIT;
use crate::small_disk::SmallDisk;
use answers::{Answer, State};
use faults::{FAULTS, Truth};
use site::Site;

/// No good verdict may outlive its fault by more than this.
const BOUND: Duration = Duration::from_secs(15);

/// How many rounds of questions in a row must get the right answers, so that a verdict that comes
/// and goes doesn't pass.
const ROUNDS: usize = 3;

/// The size of the file system for all servers. It only takes the memory that they use.
const DISK_BYTES: u64 = 16 << 30;

/// Runs the test in memory, because a slow or full disk of the machine would be a true finding.
pub(super) fn run(args: &ChaosArgs, seed: u64, dir: &Path) -> Result<()> {
    println!(
        "chaos: {}, {} minutes, --seed {seed}",
        args.ensemble(),
        args.minutes
    );
    let (memory, copy) = (dir.join("site"), dir.join("copy"));
    let disk = SmallDisk::mount(&memory, DISK_BYTES)?;
    let start = if args.production {
        Site::secure
    } else {
        Site::plain
    };
    let site = start(&memory, args.servers.try_into()?, seed);
    let outcome = site.and_then(|mut site| inject_faults(&mut site, args));
    if outcome.is_err() || args.keep {
        copy_dir(&memory, &copy)?;
        drop(disk);
        fs::rename(copy, memory)?;
    }
    outcome
}

fn inject_faults(site: &mut Site, args: &ChaosArgs) -> Result<()> {
    let only = args.only.as_deref().unwrap_or_default();
    let mut faults = Vec::from_iter(FAULTS.iter().filter(|it| it.0.contains(only)));
    ensure!(!faults.is_empty(), "no fault has that name");
    site.ensemble.random.shuffle(&mut faults);
    await_answers(site, &Truth::healthy()).context("a new ensemble")?;
    let (began, length) = (Instant::now(), Duration::from_secs_f64(args.minutes * 60.0));
    for (count, &&(name, inject)) in (1..).zip(faults.iter().cycle()) {
        let at = began.elapsed().as_secs_f64();
        let truth = inject(site).context(name)?;
        let summary = check_fault(site, &truth).context(name)?;
        site.heal()?;
        check_health(site).with_context(|| format!("after: {name}"))?;
        println!("{at:>7.1} s  {name:<46} {summary}");
        if began.elapsed() >= length {
            println!("no false verdict, and all advice has worked; faults: {count}");
            break;
        }
    }
    let mismatch = site.counter.mismatch.as_ref();
    ensure!(mismatch.is_none(), "the node's version {mismatch:?}");
    Ok(())
}

/// Checks all that is said while a fault lasts, and returns a summary.
fn check_fault(site: &mut Site, truth: &Truth) -> Result<String> {
    while let Some(left) = (truth.since + BOUND).checked_duration_since(Instant::now()) {
        pause(left.min(Duration::from_secs(1)));
        // A write that takes long must not delay the first question.
        if left > Duration::from_secs(5) {
            truth.keep_writing(site);
        }
    }
    let answers = await_answers(site, truth)?;
    let alerts = alerts::check(site, truth)?;
    let commands = advice::run_quoted_commands(site, &answers)?;
    advice::restore_saved_change(site, &answers)?;
    let stopped = advice::stop_safe_server(site, truth, &answers)?;
    Ok(format!(
        "{:?}; alerts {alerts:?}; commands run: {commands}{stopped}",
        answers[0].state
    ))
}

/// Checks an ensemble whose faults have ended.
fn check_health(site: &mut Site) -> Result<()> {
    site.ensemble.await_complete()?;
    let truth = Truth::healthy();
    let answers = await_answers(site, &truth)?;
    alerts::check(site, &truth)?;
    advice::run_quoted_commands(site, &answers)?;
    advice::follow_backups_page(site)
}

/// Asks at random moments until [`ROUNDS`] rounds in a row are right, and returns the last one.
fn await_answers(site: &mut Site, truth: &Truth) -> Result<Vec<Answer>> {
    let mut right_rounds = 0;
    let wait = RECOVERY_WAIT.every_ms(0);
    wait.poll("all answers are right", || {
        let age = truth.since.elapsed();
        let host = truth.pick_intact(site);
        let answers = answers::ask(site, truth, host);
        for answer in answers.iter().flatten() {
            refuse_false_yes(site, truth, answer)
                .with_context(|| format!("{age:.1?} after the fault, {answer}"))?;
        }
        let answers = answers.into_iter().collect::<Result<Vec<_>>>();
        let outcome = answers.and_then(|it| agree_with(site, truth, &it).map(|()| it));
        if let (Err(why), 1..) = (&outcome, right_rounds) {
            println!(
                "           the answers have changed: {:.300}",
                format!("{why:#}")
            );
        }
        right_rounds = if outcome.is_ok() { right_rounds + 1 } else { 0 };
        if right_rounds == ROUNDS {
            return Ok(outcome);
        }
        truth.keep_writing(site);
        site.ensemble.wait(0, 1_500);
        site.ensemble.cluster.check()?;
        Ok(outcome.and(Err(anyhow!("they keep changing"))))
    })
}

/// Fails if an answer promises more than is true.
fn refuse_false_yes(site: &Site, truth: &Truth, answer: &Answer) -> Result<()> {
    answer.check_consistency()?;
    match truth.state(site) {
        State::Healthy => {}
        State::Degraded => ensure!(answer.state != State::Healthy, "that is false"),
        State::NotServing | State::Unknown => {
            ensure!(!answer.state.is_serving(), "clients can't write");
        }
    }
    let is_backup_good = answer.json["backup"]["verdict"] == "good";
    ensure!(
        !(truth.is_backup_broken && is_backup_good),
        "the backup isn't good"
    );
    for server in answer.safe_servers() {
        ensure!(
            !truth.needs(site, server),
            "it calls server {} safe to stop, whose vote is needed",
            server + 1
        );
    }
    Ok(())
}

/// Fails unless all who can know the truth tell it.
fn agree_with(site: &Site, truth: &Truth, answers: &[Answer]) -> Result<()> {
    let state = truth.state(site);
    let witnesses = answers
        .iter()
        .filter(|it| !truth.impaired.contains(&it.host));
    for answer in witnesses {
        // Nobody can tell whether servers that don't answer have a quorum.
        let is_right = answer.state == state || !(state.is_serving() || answer.state.is_serving());
        ensure!(is_right, "the truth is {state:?}, but {answer}");
        ensure!(
            answer.state == answers[0].state,
            "{}, but {answer}",
            answers[0]
        );
        ensure!(
            state != State::Healthy || answer.is_green || answers[1].only_warns_of_syncs(),
            "it isn't green: {answer}"
        );
        if let Some(backup) = answer.json["backup"]["verdict"].as_str() {
            let is_right = match truth.is_backup_broken {
                true => backup == "bad",
                false => backup == "good" || state != State::Healthy,
            };
            ensure!(is_right, "the backup isn't {backup}, but {answer}");
        }
        if !state.is_serving() || !answer.has_stop_answers() {
            continue;
        }
        for server in truth.intact(site) {
            ensure!(
                truth.needs(site, server) || answer.safe_servers().contains(&server),
                "server {} may stop, but {answer}",
                server + 1
            );
        }
    }
    Ok(())
}
