//! The results that `cargo xtask release check` keeps between its runs, and its report of them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::steps::STEPS;
use crate::tidy::field;

/// The step that builds the program.
pub(super) const ARCHIVE: &str = "archive";

const FILE: &str = "results.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed,
    /// A program that the step needs is missing.
    Skipped,
    /// The step has passed, but without the parts that need a missing program.
    PartlySkipped,
}

impl Verdict {
    const fn text(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "FAILED",
            Self::Skipped => "skipped",
            Self::PartlySkipped => "partly skipped",
        }
    }
}

/// The saved results. They're locked for as long as this value lives, so that steps and checks that
/// run at the same time don't overwrite each other's.
pub(super) struct Results {
    dir: PathBuf,
    /// The commit that is being checked.
    commit: String,
    /// The latest result of each step, by its name.
    steps: BTreeMap<String, Value>,
    _lock: File,
}

impl Results {
    pub(super) fn load(dir: &Path, commit: &str) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let lock = File::create(dir.join("results.lock"))?;
        lock.lock()?;
        let file = dir.join(FILE);
        let mut steps = BTreeMap::new();
        if file.exists() {
            steps = serde_json::from_slice(&fs::read(&file)?)
                .with_context(|| format!("read {}", file.display()))?;
        }
        Ok(Self {
            dir: dir.to_owned(),
            commit: commit.to_owned(),
            steps,
            _lock: lock,
        })
    }

    /// Writes the results and the report. An interruption leaves the previous results intact.
    pub(super) fn save(&self, hashes: &str) -> Result<()> {
        let temporary = self.dir.join("results.tmp");
        fs::write(&temporary, serde_json::to_string_pretty(&self.steps)?)?;
        fs::rename(temporary, self.dir.join(FILE))?;
        Ok(fs::write(self.dir.join("report.md"), self.report(hashes))?)
    }

    /// Replaces a step's result, and returns how often the step has failed so far.
    pub(super) fn record(&mut self, name: &str, verdict: Verdict, seconds: u64) -> u64 {
        let result = self.steps.entry(name.to_owned()).or_default();
        let failures =
            result["failures"].as_u64().unwrap_or(0) + u64::from(verdict == Verdict::Failed);
        *result = json!({
            "verdict": verdict.text(),
            "commit": self.commit,
            "seconds": seconds,
            "failures": failures,
        });
        failures
    }

    /// Forgets the steps that build the release's files, since a new archive deletes all of those.
    pub(super) fn forget_files(&mut self) {
        self.steps
            .retain(|name, _| name != ARCHIVE && !name.starts_with("files "));
    }

    /// Whether the step's latest run has passed, at any commit.
    pub(super) fn has_passed(&self, name: &str) -> bool {
        self.steps
            .get(name)
            .is_some_and(|it| it["verdict"] == Verdict::Passed.text())
    }

    /// The commit from which the archive was built, if there is an archive.
    pub(super) fn archive_commit(&self) -> Option<&str> {
        self.has_passed(ARCHIVE)
            .then(|| field(&self.steps[ARCHIVE], "commit"))
    }

    /// The report in Markdown, with a row for every step.
    pub(super) fn report(&self, hashes: &str) -> String {
        let mut counts = BTreeMap::<String, usize>::new();
        let mut rows = String::new();
        for name in STEPS.iter().map(|step| step.name) {
            let (verdict, numbers) = match self.steps.get(name) {
                Some(it) => (
                    self.describe(it),
                    format!("{} | {}", it["seconds"], it["failures"]),
                ),
                None => ("never run".to_owned(), "- | -".to_owned()),
            };
            rows += &format!("| {name} | {verdict} | {numbers} |\n");
            *counts.entry(verdict).or_default() += 1;
        }
        let counts: Vec<_> = counts
            .iter()
            .map(|(text, count)| format!("{count} {text}"))
            .collect();
        let files = if let Some(commit) = self.archive_commit() {
            format!(
                "SHA-256 of the files, whose program was built from commit {commit}:\n\n```\n{hashes}```"
            )
        } else {
            "The files haven't been built.".to_owned()
        };
        format!(
            "# Release check of commit {}\n\nSteps: {}.\n\n{files}\n\n\
             | step | result | seconds | failures so far |\n|---|---|---|---|\n{rows}",
            self.commit,
            counts.join(", ")
        )
    }

    fn describe(&self, result: &Value) -> String {
        let (verdict, commit) = (field(result, "verdict"), field(result, "commit"));
        if commit == self.commit {
            return verdict.to_owned();
        }
        format!("{verdict} at earlier commit {commit:.12}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_that_are_saved_at_the_same_time_are_all_kept() {
        let dir = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for step in STEPS {
                scope.spawn(|| {
                    let mut results = Results::load(dir.path(), "new").unwrap();
                    results.record(step.name, Verdict::Passed, 1);
                    results.save("").unwrap();
                });
            }
        });
        let results = Results::load(dir.path(), "new").unwrap();
        assert!(STEPS.iter().all(|step| results.has_passed(step.name)));
    }

    #[test]
    fn the_report_shows_what_has_not_passed_at_this_commit() {
        let dir = tempfile::tempdir().unwrap();
        let mut results = Results::load(dir.path(), "old").unwrap();
        results.record("parity", Verdict::Passed, 9);
        results.record("faults 1", Verdict::Failed, 3);
        results.commit = "new".to_owned();
        assert!(!results.report("12ab  old.tar.gz\n").contains("12ab"));
        results.record(ARCHIVE, Verdict::Passed, 5);
        results.record("faults 1", Verdict::Passed, 7);
        results.record("faults 2", Verdict::Failed, 2);
        results.record("chart", Verdict::Skipped, 0);
        let report = results.report("34cd  new.tar.gz\n");
        for expected in [
            "# Release check of commit new\n\nSteps: 1 FAILED, ",
            " never run, 2 passed, 1 passed at earlier commit old, 1 skipped.",
            "from commit new:\n\n```\n34cd  new.tar.gz\n```",
            "| parity | passed at earlier commit old | 9 | 0 |",
            "| faults 1 | passed | 7 | 1 |",
            "| faults 2 | FAILED | 2 | 1 |",
            "| faults 3 | never run | - | - |",
            "| chart | skipped | 0 | 0 |",
        ] {
            assert!(report.contains(expected), "{expected} in {report}");
        }
    }
}
