//! `roo observe`, on an ensemble of RooKeeper servers. `e2e mixed` tests it with Apache's.

use std::path::Path;
use std::process::Command;

use roo_testkit::text::assert_contains;

use crate::support::Output;
use crate::support::ensemble::Ensemble;
use crate::support::process::{Server, roo};

fn observe(ensemble: &Ensemble<'_>, dir: &Path) -> Command {
    let secret = dir.join("ensemble/1/roo.secret");
    let mut command = roo();
    command.arg("observe").arg(&ensemble.hosts);
    command.arg("--data-dir").arg(dir.join("observer"));
    command.args(["--client-port", "0", "-DclientPortAddress=127.0.0.1"]);
    command.arg(format!("-Dpeer.secretFile={}", secret.display()));
    command
}

fn run(server: &str, words: &[&str]) -> Output {
    Output::of(roo().args(words).args(["--server", server]))
}

#[test]
fn an_observer_serves_and_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("ensemble");
    let ensemble = Ensemble::start(&folder);
    let observer = Server::start(observe(&ensemble, dir.path()));
    let output = run(&observer.address.to_string(), &["create", "/a", "x"]);
    output.assert_code(0);
    assert_eq!(run(&ensemble.hosts, &["get", "/a"]).out, "x\n");
    drop(observer);
    assert_eq!(run(&ensemble.hosts, &["set", "/a", "y"]).code, Some(0));
    let observer = Server::start(observe(&ensemble, dir.path()));
    let address = observer.address.to_string();
    assert_eq!(run(&address, &["sync", "/a"]).code, Some(0));
    assert_eq!(run(&address, &["get", "/a"]).out, "y\n");
    let shown = run(&address, &["status"]).out;
    assert_contains(&shown, "  observer  ");

    let mut other = observe(&ensemble, dir.path());
    Output::of(other.args(["--id", "77"])).refused(2, "belongs to observer");
}
