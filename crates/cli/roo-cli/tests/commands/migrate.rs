//! `roo migrate`, on three servers that run RooKeeper already. Apache's servers are tested by the
//! book, which replaces three of them.

mod copy;

use std::fs;

use roo_testkit::cluster::Cluster;
use roo_testkit::servers::free_ports;
use roo_testkit::session::Session;
use roo_testkit::wire::{self, op};
use serde_json::Value;

use crate::support::Output;
use crate::support::ensemble::Ensemble;
use crate::support::process::{cluster, roo};

fn migrate(words: &[&str]) -> Output {
    Output::of(roo().arg("migrate").args(words))
}

#[test]
fn servers_with_the_same_data_pass_until_one_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let ensemble = Ensemble::start(dir.path());
    let one = ensemble.hosts.split(',').next().unwrap();
    let created = roo().args(["-s", one, "create", "/a", "x"]).status();
    assert!(created.unwrap().success());
    let output = migrate(&["verify", "-s", one]);
    let first = "Complete: all 3 servers run RooKeeper. All have the same data: ";
    output.assert_code(0);
    assert!(output.out.starts_with(first), "{output:?}");
    output.assert_out(" nodes are equal");
    let output = migrate(&["plan", "-s", one]);
    assert!(
        output.out.starts_with("All servers run RooKeeper already."),
        "{output:?}"
    );
    ensemble.roo(&["kill", "3"]);
    // It may have been the leader.
    ensemble.await_status(|output| output.code == Some(6) && output.out.contains("2 of 3"));
    let output = migrate(&["verify", "--json", "-s", one]);
    output.assert_code(6);
    let report: Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(report["go"], false);
    let findings = report["findings"].as_array().unwrap();
    let mut problems = findings.iter().filter_map(|it| it["problem"].as_str());
    let is_found = problems.any(|problem| problem.starts_with("server 3 is unreachable"));
    assert!(is_found, "{output:?}");
}

fn verify(servers: &Cluster, more: &[&str]) -> Output {
    let address = servers[0].address().to_string();
    migrate(&[&["verify", "--wait", "1m", "-s", &address], more].concat())
}

const NO_HASH: &str = "4lw.commands.whitelist=srvr,peer,mntr,conf";

#[test]
fn a_part_of_the_tree_does_not_pass_for_the_whole() {
    for (lines, code, first) in [
        (&[NO_HASH][..], 3, "Unknown: only 1 of "),
        (&[], 0, "All have the same data: their digests agree"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let servers = cluster(dir.path(), 3, lines);
        let address = servers[0].address();
        let create = [
            "-s",
            &address.to_string(),
            "create",
            "/a",
            "",
            "ip:192.0.2.1:r",
        ];
        Output::of(roo().args(create)).assert_code(0);
        let mut client = Session::open(address).unwrap();
        for _ in 0..130 {
            client.set("/", b"").unwrap();
        }
        let output = verify(&servers, &[]);
        output.assert_code(code).assert_out(first);
        output.assert_out("no permission to read /a");
        assert_eq!(output.out.contains("allow the word hash"), code == 3);
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "slow")]
fn a_large_tree_is_only_read_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let servers = cluster(dir.path(), 3, &[NO_HASH]);
    let address = servers[0].address().to_string();
    // Nobody may list the parent, which keeps the test short once the tree is read.
    let create = ["-s", &address, "create", "/a", "", "world:anyone:c"];
    Output::of(roo().args(create)).assert_code(0);
    let mut client = Session::open(servers[0].address()).unwrap();
    for batch in 0..10 {
        let paths = (0..5001).map(|it| format!("/a/{batch}-{it}"));
        let creates = Vec::from_iter(paths.map(|it| (op::CREATE, wire::create(&it, b"", 0))));
        client
            .call_ok("multi", op::MULTI, &wire::multi(&creates))
            .unwrap();
    }
    let large = "Unknown: the data wasn't compared";
    for output in [verify(&servers, &[]), migrate(&["check", "-s", &address])] {
        output.assert_all(3, &[large, "allow the word hash", "--read-all"]);
    }
    verify(&servers, &["--read-all"]).assert_all(3, &["Unknown: only 1 of 500"]);
}

#[test]
fn a_configuration_is_checked_before_anything_is_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(1).unwrap()[0];
    let file = dir.path().join("zoo.cfg");
    let lines = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={port}\n\
         authProvider.1=com.example.Ours\nserver.1=127.0.0.1:2888:3888\n\
         server.2=127.0.0.2:2888:3888\n",
        dir.path().display()
    );
    fs::write(&file, lines).unwrap();
    let file = file.to_str().unwrap();
    let nobody = format!("127.0.0.1:{port}");
    let output = migrate(&["check", file, "--id", "1", "-s", &nobody]);
    // Nobody answers.
    output.assert_code(3);
    assert!(output.out.starts_with("No-go: solve "), "{output:?}");
    assert!(output.out.contains("ERROR: ") && output.out.contains("authProvider.1"));
    migrate(&["check", "/nowhere/zoo.cfg"]).refused(2, "cannot read the configuration file");
    migrate(&["plan", "-s", &nobody]).refused(3, "`roo migrate check` says why");
}
