//! The test suites of go-zookeeper/zk (from its Go module) and aiozk (from its Python package).

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roo_testkit::servers::{Server, empty_dir};

use super::{Fixture, Verdict, Verdicts, write_script};
use crate::clients::programs::{command_line, environment};

const RUN_TIMEOUT: Duration = Duration::from_secs(1200);

/// The Go client's tests that need a server.
const GO_TESTS: &str = "Integration";
/// Those that need an ensemble.
const GO_ENSEMBLES: &str = "BasicCluster|ClientClusterFailover|NoQuorum|RecurringReAuthHang|\
                            DNSHostProviderReconnect|IncrementalReconfig|_Reconfig";

/// The tests start their servers with `zkServer.sh start-foreground ZOO.CFG`.
pub(super) fn go(fixture: &Fixture) -> Result<Verdicts> {
    write_script(
        &fixture.bin().join("zkServer.sh"),
        &format!(
            "config=$2\nset -- $SERVER_JVMFLAGS\nexec '{}' \"$config\" \"$@\"\n",
            fixture.serve.display()
        ),
    )?;
    let module = module(fixture)?;
    let mut command = Command::new("go");
    command
        .args(["test", "-count=1", "-v", "-timeout=15m", "-run", GO_TESTS])
        .args(["-skip", GO_ENSEMBLES, "."])
        .env("ZOOKEEPER_BIN_PATH", fixture.bin())
        .current_dir(&module);
    let printed = fixture.run_program(&mut command, "go", RUN_TIMEOUT)?;
    Ok(printed.lines().filter_map(go_verdict).collect())
}

/// Copies the module and changes its parser for `srvr`, which the tests use to wait for their
/// server: it only supports the date format of servers before 3.6.
fn module(fixture: &Fixture) -> Result<PathBuf> {
    let mut download = command_line("go mod download -json github.com/go-zookeeper/zk@v1.0.4");
    let output = download.current_dir(&fixture.work).output()?;
    let described: serde_json::Value =
        serde_json::from_slice(&output.stdout).context("go mod download")?;
    let original = described["Dir"]
        .as_str()
        .context("go mod download gives no Dir")?;
    let copy = fixture.work.join("module");
    fs::create_dir_all(&copy)?;
    for entry in fs::read_dir(original)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let mut text = fs::read_to_string(entry.path())?;
            if entry.file_name() == "flw.go" {
                text = with_dates_of_today(&text)?;
            }
            fs::write(copy.join(entry.file_name()), text)?;
        }
    }
    Ok(copy)
}

fn with_dates_of_today(flw: &str) -> Result<String> {
    let pattern = flw.replace(r"\d\d/\d\d/\d\d\d\d", r"\d\d\d\d-\d\d-\d\d");
    let both = pattern.replace("01/02/2006", "2006-01-02");
    ensure!(
        pattern != flw && both != pattern,
        "flw.go is not as expected"
    );
    Ok(both)
}

/// Parses `--- PASS: TestName (0.00s)`; subtests aren't counted separately.
fn go_verdict(line: &str) -> Option<(String, Verdict)> {
    let (verdict, rest) = line.strip_prefix("--- ")?.split_once(": ")?;
    let verdict = match verdict {
        "PASS" => Verdict::Passed,
        "FAIL" => Verdict::Failed,
        "SKIP" => Verdict::Skipped,
        _ => return None,
    };
    Some((rest.split_whitespace().next()?.to_owned(), verdict))
}

/// The wheel contains the tests, which need a running server.
pub(super) fn aiozk(fixture: &Fixture) -> Result<Verdicts> {
    let packages = "aiozk==0.32.0 pytest==9.2.0 pytest-timeout==2.4.0 pytest-asyncio pytest-mock";
    let (packages, venv) = (
        Vec::from_iter(packages.split(' ')),
        fixture.work.join("venv"),
    );
    let python = environment(&venv, &packages)?;
    let data = fixture.bin().join("data");
    empty_dir(&data)?;
    let server = Server::start(fixture.kind, &data, &[])?;
    let mut command = Command::new(python);
    command
        .args(["-m", "pytest", "-v", "--tb=short", "-p", "no:cacheprovider"])
        .args(["-o", "asyncio_mode=auto", "--timeout=60"])
        .args(["--pyargs", "aiozk.test"])
        .env("ZK_HOST", server.address.ip().to_string())
        .env("ZK_PORT", server.address.port().to_string())
        .current_dir(&fixture.work);
    let printed = fixture.run_program(&mut command, "aiozk", RUN_TIMEOUT)?;
    server.stop()?;
    Ok(printed.lines().filter_map(pytest_verdict).collect())
}

/// Parses `path/test_file.py::Class::test PASSED [ 1%]`.
pub(super) fn pytest_verdict(line: &str) -> Option<(String, Verdict)> {
    let (test, rest) = line.split_once(' ')?;
    let (path, test) = test.split_once(".py::")?;
    let file = path.rsplit('/').next()?;
    let verdict = match rest.split_whitespace().next()? {
        "PASSED" => Verdict::Passed,
        "FAILED" | "ERROR" => Verdict::Failed,
        "SKIPPED" => Verdict::Skipped,
        _ => return None,
    };
    Some((format!("{file}::{test}"), verdict))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_the_runners_are_verdicts() {
        let passed = |name: &str| Some((name.to_owned(), Verdict::Passed));
        assert_eq!(go_verdict("--- PASS: TestA (0.10s)"), passed("TestA"));
        assert_eq!(go_verdict("    --- PASS: TestA/part (0.10s)"), None);
        assert_eq!(go_verdict("=== RUN   TestA"), None);
        assert_eq!(
            pytest_verdict("lib/kazoo/tests/test_a.py::B::test_c PASSED [  1%]"),
            passed("test_a::B::test_c")
        );
        assert_eq!(
            pytest_verdict("lib/kazoo/tests/test_a.py::B::test_c SKIPPED (why) [  1%]"),
            Some(("test_a::B::test_c".to_owned(), Verdict::Skipped))
        );
        assert_eq!(pytest_verdict("collected 5 items"), None);
    }
}
