//! The whole test suite of kazoo, from its source distribution. The tests start ensembles of three
//! with `java`, and some log in with TLS, a password or Kerberos.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use roo_testkit::apache;
use roo_testkit::cache::prepare_once;
use roo_testkit::kdc::Kdc;
use roo_testkit::servers::empty_dir;

use super::packages::pytest_verdict;
use super::{Fixture, Verdicts, sources};
use crate::clients::programs::environment;

const RUN_TIMEOUT: Duration = Duration::from_hours(1);

pub(super) fn prepare(work: &Path) -> Result<()> {
    let packages = sources().join("requirements-kazoo.txt");
    prepare_once(
        &work.join("complete"),
        &fs::read_to_string(&packages)?,
        || {
            let options = ["--no-deps", "--requirement", &packages.to_string_lossy()];
            environment(&work.join("venv"), &options).map(drop)
        },
    )
}

pub(super) fn run(fixture: &Fixture) -> Result<Verdicts> {
    let realm = fixture.bin().join("kerberos");
    empty_dir(&realm)?;
    let kdc = Kdc::start_realm(&realm, "KAZOOTEST.ORG")?;
    kdc.keytab("server.keytab", &["zookeeper/127.0.0.1"])?;
    kdc.keytab("client.keytab", &["client"])?;
    let mut command = Command::new(fixture.work.join("venv/bin/python3"));
    command
        .args(["-m", "pytest", "-v", "--tb=short", "-p", "no:cacheprovider"])
        .args(["--color=no", "--timeout=180", "--pyargs", "kazoo.tests"])
        .args(fixture.class.iter().flat_map(|class| ["-k", class]))
        .env("PATH", fixture.path_with_java()?)
        // Some tests only run in CI.
        .env("CI", "true")
        .env("ZOOKEEPER_VERSION", apache::NEWEST.version)
        .env("ZOOKEEPER_CLASSPATH", "unused")
        .env("KRB5_TEST_ENV", &realm)
        .env("KRB5_CONFIG", kdc.krb5_conf())
        .env("KRB5CCNAME", realm.join("tickets"))
        .current_dir(&fixture.work);
    let printed = fixture.run_program(&mut command, "kazoo", RUN_TIMEOUT)?;
    // The names of the failed tests, and their errors.
    let is_error = |line: &&str| line.starts_with("___") || line.starts_with("E  ");
    for line in printed.lines().filter(is_error) {
        println!("{line}");
    }
    Ok(printed.lines().filter_map(pytest_verdict).collect())
}
