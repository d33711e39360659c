use std::process::Stdio;

use roo_testkit::text::assert_contains;

use super::script;
use crate::support::process::roo;
use crate::support::{Fixture, Output};

#[test]
fn commands_of_zkcli_print_the_same_output() {
    let fixture = Fixture::new("");
    let made = fixture.ok(&["create", "/a", "one"]);
    assert_eq!((made.out.as_str(), made.err.as_str()), ("", "Created /a\n"));
    assert_eq!(fixture.ok(&["get", "/a"]).out, "one\n");
    assert_eq!(fixture.ok(&["ls", "/"]).out, "[a, zookeeper]\n");
    fixture.ok(&["create", "/a/none"]);
    assert_eq!(fixture.ok(&["get", "/a/none"]).out, "null\n");
    assert_eq!(fixture.ok(&["get", "-b", "/a"]).out, "b25l\n");
    let stat = fixture.ok(&["get", "-s", "/a"]).out;
    assert!(stat.starts_with("one\ncZxid = 0x"), "{stat}");
    assert!(
        stat.ends_with("dataLength = 3\nnumChildren = 1\n"),
        "{stat}"
    );
    fixture.ok(&["set", "-v", "0", "/a", "two"]);
    let output = fixture.roo(&["set", "-v", "0", "/a", "three"]);
    output.refused(1, "/a has version 1, not 0");
    fixture.fails(&["create", "/a"], 1, "/a already exists");
    assert_eq!(
        fixture.ok(&["getAcl", "/a"]).out,
        "'world,'anyone\n: cdrwa\n"
    );
    assert_eq!(fixture.ok(&["sync", "/a"]).out, "Sync is OK\n");
    assert_eq!(fixture.ok(&["getAllChildrenNumber", "/a"]).out, "1\n");
    assert_eq!(fixture.ok(&["ls", "-R", "/a"]).out, "/a\n/a/none\n");
    fixture.ok(&["deleteall", "/a"]);
    assert_eq!(fixture.ok(&["ls", "/"]).out, "[zookeeper]\n");
}

#[test]
fn servers_can_be_given_before_or_after_the_command_or_by_a_variable() {
    let fixture = Fixture::new("");
    let hosts = &fixture.hosts;
    let all: [&[&str]; 4] = [
        &["-s", hosts, "ls", "/"],
        &["ls", "/", "--server", hosts],
        &["tree", "-s", hosts],
        &["shell", "-server", hosts, "-timeout", "5000", "ls", "/"],
    ];
    for words in all {
        let output = Output::of(roo().args(words));
        assert_eq!(output.code, Some(0), "{words:?} {output:?}");
        assert!(output.out.contains("zookeeper"), "{words:?} {output:?}");
    }
    let output = Output::of(roo().args(["ls", "/"]).env("ROO_SERVERS", hosts));
    assert_eq!(output.out, "[zookeeper]\n");
}

#[test]
fn scripts_print_the_same_as_with_zkcli() {
    let fixture = Fixture::new("");
    let output = script(
        &fixture,
        "create /a \"some data\"\nget -w /a\nset /a 'it\"s'\nget /a\nredo 3\nls /none\n\
         addWatch /a\ncreate /a/b\nhistory\nclose\nls /\nfrobnicate\n",
    );
    let host = &fixture.hosts;
    let parts: Vec<&str> = output.out.split("[zk: ").skip(1).collect();
    let responses: Vec<&str> = parts
        .iter()
        .map(|part| part.split_once("] ").unwrap().1)
        .collect();
    assert!(
        parts[0].starts_with(&format!("{host}(CONNECTED) 0] ")),
        "{output:?}"
    );
    assert_eq!(responses[1], "some data\n");
    assert_contains(
        responses[2],
        "WatchedEvent state:SyncConnected type:NodeDataChanged path:/a zxid: ",
    );
    assert_eq!(responses[3], "it\"s\n");
    assert_eq!(responses[4], "it\"s\n");
    assert_contains(responses[7], "type:NodeCreated path:/a/b");
    assert!(
        responses[8].starts_with("0 - create /a \"some data\"\n"),
        "{output:?}"
    );
    assert_contains(responses[8], "4 - get /a\n");
    assert_contains(responses[9], "state:Closed type:None path:null zxid: -1");
    assert_eq!(responses[10], "Not connected\n");
    output.assert_err("Created /a\n");
    output.assert_err("Node does not exist: /none\n");
    assert!(
        output
            .err
            .ends_with("Command not found: Command not found frobnicate\n"),
        "{output:?}"
    );
    assert_eq!(output.code, Some(127));
}

#[test]
fn json_is_printed_by_every_command() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "/a", "caf\u{e9}"]);
    fixture.ok(&["set", "-b", "/a", "/wA="]);
    let json = |words: &[&str]| -> serde_json::Value {
        let output = fixture.ok(words);
        serde_json::from_str(&output.out)
            .unwrap_or_else(|error| panic!("{words:?} {output:?} {error}"))
    };
    assert_eq!(json(&["get", "--json", "/a"])["base64"], "/wA=");
    assert_eq!(json(&["ls", "/", "--json"])["children"][0], "a");
    assert_eq!(json(&["--json", "stat", "/a"])["stat"]["version"], 1);
    assert_eq!(
        json(&["getAcl", "/a", "--json"])["acl"][0],
        "world:anyone:cdrwa"
    );
    assert_eq!(json(&["tree", "--json", "/a"])["path"], "/a");
    assert_eq!(json(&["du", "--json", "/a"])["bytes"], 2);
    assert_eq!(json(&["find", "--json", "/a"])["stat"]["data_length"], 2);
    assert_eq!(json(&["whoami", "--json"])[0]["scheme"], "ip");
    let output = fixture.roo(&["get", "--json", "/none"]);
    let error: serde_json::Value = serde_json::from_str(&output.err).unwrap();
    assert_eq!(error["error"], "/none does not exist");
    assert_eq!(error["exit"], 1);
}

#[test]
fn ls_prints_one_child_per_line_if_asked() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "--parents", "/d/a, b", "data"]);
    fixture.ok(&["create", "/d/c", "", "digest:bob:x:cdrwa"]);
    assert_eq!(fixture.ok(&["ls", "/d"]).out, "[a, b, c]\n");
    assert_eq!(fixture.ok(&["ls", "-1", "/d"]).out, "a, b\nc\n");
    assert_eq!(fixture.ok(&["ls", "-1", "/d/a, b"]).out, "");

    let long = fixture.ok(&["ls", "-l", "/d"]).out;
    let rows = long.lines().map(|line| line.split_whitespace().collect());
    let rows: Vec<Vec<&str>> = rows.collect();
    assert_eq!(rows[0][..3], ["persistent", "4", "0"]);
    assert_eq!(rows[0][4..], ["a,", "b"]);
    // The session may not read this one.
    assert_eq!(rows[1..], [["?", "?", "?", "?", "c"]]);
    let json = fixture.ok(&["ls", "-l", "--json", "/d"]).out;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["children"], serde_json::json!(["a, b", "c"]));
    assert_eq!(json["stats"]["a, b"]["data_length"], 4);
    let below = fixture.ok(&["ls", "-lR", "/d/a, b"]).out;
    assert_eq!(below, fixture.ok(&["find", "-l", "/d/a, b"]).out);
}

#[test]
fn raw_data_is_printed_unchanged() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "--base64", "/a", "AP8KDQ=="]);
    let output = fixture.command(&["get", "--raw", "/a"]).output().unwrap();
    assert_eq!(output.stdout, [0, 0xFF, b'\n', b'\r']);
}

#[test]
fn watch_prints_changes_up_to_its_limit() {
    let fixture = Fixture::new("");
    fixture.ok(&["create", "/a"]);
    let mut command = fixture.command(&["watch", "--json", "--value", "--count", "2", "/a"]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // The test can only tell from the output that the watch is set, so keep creating nodes.
    let mut number = 0;
    while child.try_wait().unwrap().is_none() {
        fixture.ok(&["set", "/a", &number.to_string()]);
        number += 1;
    }
    let output = Output::from(&child.wait_with_output().unwrap());
    output.assert_code(0);
    let events: Vec<serde_json::Value> = output
        .out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(events.len(), 2, "{output:?}");
    for event in &events {
        assert_eq!(event["event"], "NodeDataChanged");
        assert_eq!(event["path"], "/a");
        assert!(event["zxid"].as_str().unwrap().starts_with("0x"));
        assert!(event["text"].is_string());
    }
}

#[test]
fn help_and_completions_know_every_command() {
    for words in [
        &["ls", "--help"] as &[&str],
        &["shell", "--help"],
        &["export", "--help"],
        &["help", "reconfig"],
    ] {
        let output = Output::of(roo().args(words));
        output.assert_code(0);
        assert!(output.out.contains("Examples:"), "{words:?}: {output:?}");
    }
    let output = Output::of(roo().args(["help", "--all"]));
    output.assert_out("List a node's children");
    output.assert_out("Show a subtree");
    for shell in ["bash", "zsh", "fish"] {
        let output = Output::of(roo().args(["completions", shell]));
        output.assert_code(0);
        assert!(output.out.contains("deleteall") && output.out.contains("export"));
    }
}
