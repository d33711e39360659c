//! The test suite of Apache ZooKeeper's multi-threaded C client, from Debian's source package. The
//! tests run Apache's scripts, which start the servers with `java`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use roo_testkit::apache;
use roo_testkit::cache::prepare_once;
use roo_testkit::servers::{empty_dir, log_end, output_of};

use super::{Fixture, Verdict, Verdicts, sources};

/// Time limit for the tests of one class.
const RUN_TIMEOUT: Duration = Duration::from_mins(30);

pub(super) fn prepare(work: &Path) -> Result<()> {
    let (script, class_path) = (sources().join("build-c.sh"), apache::class_path()?);
    prepare_once(
        &work.join("complete"),
        &fs::read_to_string(&script)?,
        || {
            let mut build = Command::new(&script);
            output_of(build.env("CLASSPATH", class_path).current_dir(work)).map(drop)
        },
    )
}

/// Runs each class in its own process. Some leave no server for the next one, and an assertion in a
/// callback ends the process.
pub(super) fn run(fixture: &Fixture) -> Result<Verdicts> {
    let source = fixture.work.join("source");
    let client = source.join("zookeeper-client/zookeeper-client-c");
    // The configurations and data of the ensembles.
    empty_dir(&source.join("build"))?;
    let report = client.join("tests.xml");
    let mut classes = classes(&client.join("tests"))?;
    classes.retain(|class| {
        fixture
            .class
            .as_ref()
            .is_none_or(|part| class.contains(part))
    });
    let mut all = Verdicts::new();
    for class in classes {
        fs::write(&report, "")?;
        let mut command = Command::new(client.join("zktest-mt"));
        command
            .arg(&class)
            .env("PATH", fixture.path_with_java()?)
            .env_remove("JAVA_HOME")
            // The scripts ask the servers with Apache's Java client, and call keytool at each start.
            .env("CLASSPATH", apache::class_path()?)
            .env("JAVA_TOOL_OPTIONS", apache::JVM_OPTIONS.join(" "))
            .env("ZKROOT", &source)
            .current_dir(&client);
        let printed = fixture.run_program(&mut command, &class, RUN_TIMEOUT)?;
        let verdicts = verdicts(&fs::read_to_string(&report)?);
        let verdicts = verdicts.unwrap_or_else(|| [(class, Verdict::Failed)].into());
        if verdicts.values().any(|verdict| *verdict == Verdict::Failed) {
            println!("{}", log_end(&printed));
        }
        all.extend(verdicts);
    }
    Ok(all)
}

/// The test classes that the files in a directory register.
fn classes(dir: &Path) -> Result<BTreeSet<String>> {
    let mut classes = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        for line in fs::read_to_string(entry?.path())?.lines() {
            let rest = line.strip_prefix("CPPUNIT_TEST_SUITE_REGISTRATION(");
            classes.extend(rest.map(|it| it.trim_end_matches([')', ';']).to_owned()));
        }
    }
    Ok(classes)
}

/// Parses CppUnit's report, in which the failed tests come first.
fn verdicts(report: &str) -> Option<Verdicts> {
    let (failed, passed) = report.split_once("<SuccessfulTests")?;
    let mut verdicts = Verdicts::new();
    for (part, verdict) in [(passed, Verdict::Passed), (failed, Verdict::Failed)] {
        for element in part.split("<Name>").skip(1) {
            verdicts.insert(element.split_once("</Name>")?.0.to_owned(), verdict);
        }
    }
    Some(verdicts)
}
