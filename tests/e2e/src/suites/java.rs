//! The test suites of Apache ZooKeeper's Java client and of Curator, from their test jars.
//!
//! These tests start a server in their own process. A system property replaces it by
//! `ExternalServer`, which starts a separate process. Classes that set this property themselves
//! cannot be tested this way.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{Fixture, Kind, Verdict, Verdicts, sources};
use roo_testkit::apache;
use roo_testkit::servers::{empty_dir, output_of, root};

/// Time limit for the tests of one class. It's generous, since the machine may be busy.
const RUN_TIMEOUT: Duration = Duration::from_secs(3600);

const ZOOKEEPER: &[&str] = &[
    "GetAllChildrenNumberTest",
    "GetEphemeralsTest",
    "RemoveWatchesTest",
    "ZooKeeperTest",
    "server.CreateContainerTest",
    "server.CreateTTLTest",
    "test.ACLCountTest",
    "test.ACLRootTest",
    "test.AsyncOpsTest",
    "test.AuthTest",
    "test.ChrootAsyncTest",
    "test.ChrootClientTest",
    "test.ChrootTest",
    "test.ClientRetryTest",
    "test.ClientSkipACLTest",
    "test.ClientTest",
    "test.CreateTest",
    "test.DigestAuthDisabledTest",
    "test.DisconnectedWatcherTest",
    "test.EnforceQuotaTest",
    "test.FourLetterWordsTest",
    "test.GetChildren2Test",
    "test.KeyAuthClientTest",
    "test.MaxCnxnsTest",
    "test.MultiAsyncTransactionTest",
    "test.MultiOperationTest",
    "test.NullDataTest",
    "test.PersistentRecursiveWatcherTest",
    "test.PersistentWatcherACLTest",
    "test.PersistentWatcherTest",
    "test.SessionInvalidationTest",
    "test.SessionTest",
    "test.SessionTimeoutTest",
    "test.StandaloneTest",
    "test.StatTest",
    "test.SyncCallTest",
    "test.UnsupportedAddWatcherTest",
    "test.WatcherFuncTest",
    "test.WatcherTest",
    "test.ZooKeeperQuotaTest",
];

/// Test classes that need only one server and finish within minutes.
const CURATOR: &[&str] = &[
    "framework.imps.TestBlockUntilConnected",
    "framework.imps.TestCleanState",
    "framework.imps.TestCompression",
    "framework.imps.TestCreate",
    "framework.imps.TestDelete",
    "framework.imps.TestExistsBuilder",
    "framework.imps.TestSetData",
    "framework.imps.TestTransactionsNew",
    "framework.imps.TestTtlNodes",
    "framework.imps.TestWatchesBuilder",
    "framework.recipes.atomic.TestDistributedAtomicLong",
    "framework.recipes.barriers.TestDistributedBarrier",
    "framework.recipes.cache.TestCuratorCache",
    "framework.recipes.leader.TestLeaderSelector",
    "framework.recipes.locks.TestInterProcessMutex",
    "framework.recipes.nodes.TestPersistentTtlNode",
    "framework.recipes.queue.TestSimpleDistributedQueue",
    "framework.recipes.shared.TestSharedCount",
    "framework.recipes.watch.TestPersistentWatcher",
];

/// Apache's own tests of the client and the server.
pub(super) fn zookeeper(fixture: &Fixture) -> Result<Verdicts> {
    let pom = fs::read_to_string(sources().join("pom-zookeeper.xml"))?;
    let both = ["ExternalServer.java", "JMXEnv.java"];
    run(fixture, &pom, &both, "org.apache.zookeeper", ZOOKEEPER)
}

/// Curator's tests of its framework and recipes.
pub(super) fn curator(fixture: &Fixture) -> Result<Verdicts> {
    let pom = fs::read_to_string(sources().join("pom-curator.xml"))?;
    run(
        fixture,
        &pom,
        &["ExternalServer.java"],
        "org.apache.curator",
        CURATOR,
    )
}

fn run(
    fixture: &Fixture,
    pom: &str,
    replaced: &[&str],
    package: &str,
    names: &[&str],
) -> Result<Verdicts> {
    let lib = apache::libraries(&fixture.work.join("maven"), pom)?;
    let compiled = fixture.work.join("classes");
    output_of(
        Command::new("javac")
            .arg("-cp")
            .arg(lib.join("*"))
            .arg("-d")
            .arg(&compiled)
            .args(replaced.iter().map(|file| sources().join(file))),
    )?;
    fs::copy(
        root().join("tests/e2e/clients/curator/logback.xml"),
        compiled.join("logback-test.xml"),
    )?;
    let mut class_path = OsString::from(&compiled);
    class_path.push(":");
    class_path.push(lib.join("*"));
    let mut verdicts = Verdicts::new();
    let chosen = |name: &&&str| {
        fixture
            .class
            .as_ref()
            .is_none_or(|part| name.contains(&**part))
    };
    for name in names.iter().filter(chosen) {
        let output = run_class(fixture, &class_path, &format!("{package}.{name}"))?;
        verdicts.extend(output.lines().filter_map(verdict));
    }
    Ok(verdicts)
}

/// Runs each class in a separate process, as both projects' builds do.
fn run_class(fixture: &Fixture, class_path: &OsString, class: &str) -> Result<String> {
    let data = fixture.bin().join("data");
    empty_dir(&data)?;
    let servers = fixture.bin().join(format!("{class}.servers.txt"));
    fs::write(&servers, "")?;
    let property = |key: &str, value: &Path| format!("-D{key}={}", value.display());
    // The tests choose their ports based on this number, so that concurrent processes don't
    // conflict.
    let number = match fixture.kind {
        Kind::Apache | Kind::Older(_) => 5,
        Kind::Roo | Kind::OtherRoo(_) => 2,
    };
    let mut command = Command::new("java");
    command
        .arg("-Xmx512m")
        .arg("-cp")
        .arg(class_path)
        .arg("-Dzookeeper.serverCnxnFactory=ExternalServer")
        .arg("-Dzookeeper.admin.enableServer=false")
        .arg("-Dzookeeper.4lw.commands.whitelist=*")
        .arg("-Dtest.junit.threads=8")
        .arg(format!("-Dzookeeper.junit.threadid={number}"))
        .arg(property("e2e.serve", &fixture.serve))
        .arg(property("e2e.log", &servers))
        .arg(property("build.test.dir", &data))
        .arg(property("java.io.tmpdir", &data))
        .args(["org.junit.platform.console.ConsoleLauncher", "execute"])
        .args([
            "--disable-banner",
            "--disable-ansi-colors",
            "--details=testfeed",
        ])
        .args(["--select-class", class]);
    let output = fixture.run_program(&mut command, class, RUN_TIMEOUT)?;
    ensure!(output.contains(" :: "), "{class} ran no test:\n{output}");
    let started = fs::metadata(&servers).context("the servers' output")?.len();
    ensure!(
        fixture.kind == Kind::Apache || started > 0,
        "{class} did not use the server that is tested"
    );
    Ok(output)
}

/// Parses `JUnit Jupiter > Class > test() :: SUCCESSFUL`.
fn verdict(line: &str) -> Option<(String, Verdict)> {
    let (test, outcome) = line.strip_prefix("JUnit ")?.split_once(" :: ")?;
    let (_, test) = test.split_once(" > ")?;
    let verdict = match outcome {
        "SUCCESSFUL" => Verdict::Passed,
        "FAILED" => Verdict::Failed,
        _ if outcome.starts_with("SKIPPED") || outcome.starts_with("ABORTED") => Verdict::Skipped,
        _ => return None,
    };
    Some((test.to_owned(), verdict))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_console_is_a_verdict() {
        assert_eq!(
            verdict("JUnit Jupiter > ATest > testB() :: FAILED"),
            Some(("ATest > testB()".to_owned(), Verdict::Failed))
        );
        assert_eq!(verdict("JUnit Jupiter > ATest > testB() :: STARTED"), None);
        assert_eq!(verdict("\tat org.example :: FAILED"), None);
    }
}
