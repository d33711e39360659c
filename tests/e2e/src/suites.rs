//! `e2e suites`: runs the unmodified test suites of client packages against both servers. The
//! suites start their servers themselves, so we replace the programs that they start: with a `java`
//! or `zkServer.sh` at the front of `PATH`, or through `tests/e2e/suites/ExternalServer.java`.
//!
//! Every test must pass with RooKeeper, unless `tests/e2e/suites/known.txt` explains why it
//! doesn't. If both servers are tested, the tests that don't pass with Apache's are excused, too.

mod c;
mod java;
mod kazoo;
mod packages;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use roo_testkit::apache;
use roo_testkit::process::run_logged;
use roo_testkit::servers::{Kind, empty_dir, output_of, roo_binary, root};

use crate::clients::programs::command_line;
use crate::network::isolate_process;
use crate::scenario::Servers;

/// Arguments of `e2e suites`.
#[derive(Args, Debug)]
pub(crate) struct SuitesArgs {
    /// The suite to run
    #[arg(value_parser = PossibleValuesParser::new(SUITES.iter().map(|suite| suite.name)))]
    suite: String,
    /// Servers to test
    #[arg(long, value_enum, default_value_t = Servers::Both)]
    server: Servers,
    /// Run only the test classes whose name contains this text
    #[arg(long)]
    class: Option<String>,
}

/// The result of a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Passed,
    Failed,
    Skipped,
}

/// Results by test name.
type Verdicts = BTreeMap<String, Verdict>;

/// The environment of a suite.
struct Fixture {
    kind: Kind,
    /// The suite's working directory.
    work: PathBuf,
    /// The program that starts the server: `serve ZOO.CFG -DKEY=VALUE...`.
    serve: PathBuf,
    /// Run only classes whose names contain this.
    class: Option<String>,
}

struct Suite {
    name: &'static str,
    /// A run with fewer results has ended early, or hasn't found all tests.
    min_tests: usize,
    /// Only for a suite with fixed ports and paths, which therefore runs in namespaces of its own:
    /// downloads everything to its working directory before the network is gone.
    prepare: Option<fn(&Path) -> Result<()>>,
    run: fn(&Fixture) -> Result<Verdicts>,
}

impl Suite {
    const fn new(name: &'static str, run: fn(&Fixture) -> Result<Verdicts>) -> Self {
        Self {
            name,
            min_tests: 1,
            prepare: None,
            run,
        }
    }
}

const SUITES: &[Suite] = &[
    Suite {
        min_tests: 493,
        prepare: Some(kazoo::prepare),
        ..Suite::new("kazoo", kazoo::run)
    },
    Suite {
        min_tests: 89,
        prepare: Some(c::prepare),
        ..Suite::new("c", c::run)
    },
    Suite::new("go", packages::go),
    Suite::new("aiozk", packages::aiozk),
    Suite::new("zookeeper", java::zookeeper),
    Suite::new("curator", java::curator),
];

/// Tests that don't pass with RooKeeper: suite, test, and reason.
const KNOWN: &str = include_str!("../suites/known.txt");

/// Runs a suite and prints the results.
pub(crate) fn run(args: &SuitesArgs) -> Result<()> {
    let suite = SUITES.iter().find(|suite| suite.name == args.suite);
    let suite = suite.context("unknown suite")?;
    let name = suite.name;
    let work = root().join("target/e2e/suites").join(name);
    let fixture = |kind: &Kind| Fixture::new(&work, *kind, args.class.clone());
    let fixtures: Result<Vec<Fixture>> = args.server.kinds().iter().map(fixture).collect();
    let fixtures = fixtures?;
    if let Some(prepare) = suite.prepare {
        prepare(&work)?;
        isolate(&work.join("tmp"))?;
    }
    let min_tests = args.class.as_ref().map_or(suite.min_tests, |_| 1);
    let (mut apache, mut failures) = (Verdicts::new(), 0);
    for fixture in fixtures {
        let (kind, logs) = (fixture.kind, fixture.bin().display());
        let verdicts = (suite.run)(&fixture).with_context(|| format!("{name} with {kind:?}"))?;
        let count = |verdict| verdicts.values().filter(|it| **it == verdict).count();
        let (passed, failed) = (count(Verdict::Passed), count(Verdict::Failed));
        let skipped = count(Verdict::Skipped);
        println!("{kind:?}: {passed} passed, {failed} failed, {skipped} skipped; see {logs}");
        ensure!(
            verdicts.len() >= min_tests && passed + failed > 0,
            "too few tests have run: expected at least {min_tests}"
        );
        match kind {
            Kind::Apache | Kind::Older(_) => apache = verdicts,
            Kind::Roo | Kind::OtherRoo(_) => failures = judge(name, &apache, &verdicts),
        }
    }
    ensure!(failures == 0, "{failures} tests don't pass with RooKeeper");
    Ok(())
}

/// Leaves this process only a loopback interface, and the directory `tmp` in place of `/tmp`.
fn isolate(tmp: &Path) -> Result<()> {
    isolate_process()?;
    output_of(&mut command_line("ip link set lo up"))?;
    empty_dir(tmp)?;
    let mount = |from: &Path, to: &Path| output_of(command_line("mount --rbind").args([from, to]));
    // These must stay visible, even if they are in /tmp.
    for dir in [root(), roo_binary().with_file_name("")] {
        if let Ok(inner) = dir.strip_prefix("/tmp") {
            fs::create_dir_all(tmp.join(inner))?;
            mount(&dir, &tmp.join(inner))?;
        }
    }
    mount(tmp, Path::new("/tmp")).map(drop)
}

/// Prints the tests that haven't passed with RooKeeper, and returns how many of them have no excuse.
/// `apache` is empty if that server wasn't tested.
fn judge(suite: &str, apache: &Verdicts, roo: &Verdicts) -> usize {
    let known: BTreeSet<&str> = KNOWN
        .lines()
        .filter_map(|line| known_test(suite, line))
        .collect();
    let mut failures = 0;
    for test in BTreeSet::from_iter(apache.keys().chain(roo.keys())) {
        let is_known = known.contains(test.as_str());
        let remark = match (roo.get(test), apache.get(test)) {
            (Some(Verdict::Passed), _) if is_known => "passes, although known.txt lists it",
            (Some(Verdict::Passed), _) => continue,
            (_, Some(Verdict::Failed | Verdict::Skipped)) => "doesn't pass with Apache either",
            _ if is_known => "doesn't pass, as known.txt explains",
            (ours, _) => {
                failures += 1;
                match ours {
                    Some(Verdict::Skipped) => "WAS SKIPPED",
                    Some(_) => "FAILED",
                    None => "DIDN'T RUN",
                }
            }
        };
        println!("{test}: {remark}");
    }
    failures
}

/// The test on this line of the list, if it belongs to this suite.
fn known_test<'a>(suite: &str, line: &'a str) -> Option<&'a str> {
    let (test, _why) = line
        .strip_prefix(suite)?
        .strip_prefix(' ')?
        .split_once(": ")?;
    Some(test)
}

impl Fixture {
    fn new(work: &Path, kind: Kind, class: Option<String>) -> Result<Self> {
        let bin = work.join(format!("{kind:?}").to_lowercase());
        fs::create_dir_all(&bin)?;
        let serve = bin.join("serve");
        let script = match kind.release() {
            None => format!("exec '{}' server \"$@\"\n", roo_binary().display()),
            // In FIPS mode, the default, the server refuses DIGEST-MD5.
            Some(release) => format!(
                "config=$1\nshift\n\
                 exec '{}' {} -cp '{}' -Xmx512m -Dzookeeper.forceSync=no \
                 -Dzookeeper.admin.enableServer=false -Dzookeeper.fips-mode=false \"$@\" \
                 org.apache.zookeeper.server.quorum.QuorumPeerMain \"$config\"\n",
                on_path("java")?.display(),
                apache::JVM_OPTIONS.join(" "),
                apache::class_path_of(release)?.display(),
            ),
        };
        write_script(&serve, &script)?;
        Ok(Self {
            kind,
            work: work.to_owned(),
            serve,
            class,
        })
    }

    /// The directory of `serve`, which also contains the programs for the front of `PATH`.
    fn bin(&self) -> &Path {
        self.serve.parent().unwrap_or(&self.work)
    }

    /// Returns a `PATH` whose `java` starts the server under test in place of Apache's. It passes other
    /// main classes to the real Java.
    fn path_with_java(&self) -> Result<OsString> {
        let script = format!(
            r#"case "$*" in
*.QuorumPeerMain\ * | *.ZooKeeperServerMain\ *) ;;
*) PATH=${{PATH#*:}} exec java "$@" ;;
esac
for word; do
  shift
  case $word in
  -Dzookeeper.*=* | -Dznode.* | -Dreadonlymode.* | -Djava.security.*) set -- "$@" "$word" ;;
  esac
done
exec '{}' "$word" "$@"
"#,
            self.serve.display()
        );
        write_script(&self.bin().join("java"), &script)?;
        let old = std::env::var_os("PATH").unwrap_or_default();
        let dirs = std::iter::once(self.bin().to_path_buf()).chain(std::env::split_paths(&old));
        Ok(std::env::join_paths(dirs)?)
    }

    /// Runs a program until it ends or reaches its time limit, and returns its output.
    fn run_program(&self, command: &mut Command, name: &str, limit: Duration) -> Result<String> {
        let transcript = self.bin().join(format!("{name}.txt"));
        let (status, output) = run_logged(command, &transcript, limit)?;
        if status.is_none() {
            println!("{name} does not end: stopped after {limit:?}");
        }
        Ok(output)
    }
}

/// The directory with our adapters and lists of packages.
fn sources() -> PathBuf {
    root().join("tests/e2e/suites")
}

fn write_script(path: &Path, body: &str) -> Result<()> {
    fs::write(path, format!("#!/bin/sh\n{body}"))?;
    fs::set_permissions(path, Permissions::from_mode(0o755))?;
    Ok(())
}

/// The real path of a program, which a script in our own directory may replace.
fn on_path(program: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .map(|dir| dir.join(program))
        .find(|file| file.is_file())
        .with_context(|| format!("{program} is not installed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_test_is_of_its_suite_and_has_a_reason() {
        assert_eq!(known_test("go", "go TestX: because"), Some("TestX"));
        assert_eq!(known_test("go", "kazoo TestX: because"), None);
        assert_eq!(known_test("go", "go TestX"), None);
        for line in KNOWN.lines().filter(|line| !line.starts_with('#')) {
            assert!(
                SUITES
                    .iter()
                    .any(|suite| known_test(suite.name, line).is_some()),
                "{line}"
            );
        }
    }

    #[test]
    fn a_test_must_pass_unless_it_does_not_with_apache() {
        let verdicts = |pairs: &[(&str, Verdict)]| -> Verdicts {
            pairs
                .iter()
                .map(|(name, v)| ((*name).to_owned(), *v))
                .collect()
        };
        let apache = verdicts(&[
            ("a", Verdict::Passed),
            ("b", Verdict::Passed),
            ("c", Verdict::Failed),
            ("d", Verdict::Skipped),
            ("e", Verdict::Passed),
        ]);
        let roo = verdicts(&[
            ("a", Verdict::Passed),
            ("b", Verdict::Failed),
            ("c", Verdict::Failed),
            ("d", Verdict::Skipped),
        ]);
        assert_eq!(judge("no such suite", &apache, &roo), 2);
        assert_eq!(judge("no such suite", &Verdicts::new(), &roo), 3);
    }
}
