//! `roo watch --list` and `--since`.

use serde_json::Value;

use crate::support::ensemble::Ensemble;
use crate::support::{Background, Fixture, Output, command};

#[test]
fn a_feed_continues_on_other_servers_after_the_leader_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let servers = dir.path().join("servers");
    let ensemble = Ensemble::start(&servers);
    let run = |hosts: &str, words: &[&str]| {
        let output = Output::of(&mut command(hosts, dir.path(), words));
        output.assert_code(0);
        output.out
    };
    let field = |out: &str, name: &str| -> Vec<String> {
        let lines = out.lines().map(|it| serde_json::from_str(it).unwrap());
        let values = lines.filter_map(|it: Value| Some(it[name].as_str()?.to_owned()));
        values.collect()
    };
    let all = ensemble.hosts.as_str();
    let leader = ensemble.leader();
    run(all, &["create", "/a", "0"]);
    let listing = run(all, &["watch", "--json", "--list", "--count", "0", "/a"]);
    let since = field(&listing, "position").remove(0);
    let watch = [
        "watch", "--json", "--value", "--count", "2", "--since", &since, "/a",
    ];
    let live = Background::start(command(all, dir.path(), &watch));
    run(all, &["set", "/a", "1"]);
    assert_eq!(field(&live.line(), "text"), ["1"]);
    assert_eq!(ensemble.roo(&["kill", &leader]).code, Some(0));
    ensemble.await_status(|it| it.out.contains("2 of 3 voters are in sync"));
    run(all, &["set", "/a", "2"]);
    assert_eq!(field(&live.ended().out, "text"), ["2"]);
    assert_eq!(field(&run(all, &watch), "text"), ["1", "2"]);
}

#[test]
fn watch_says_why_there_is_no_feed() {
    let output = Fixture::new("").roo(&["watch", "--since", "0x7700000000", "/a"]);
    output.assert_code(1).assert_err("--list");
    let output = Fixture::new("changeHistoryBytes=0\n").roo(&["watch", "--list", "/a"]);
    output.assert_code(1).assert_err("changeHistoryBytes");
}
