//! `roo watch --list` and `--since`.

use roo_testkit::random::Random;
use roo_testkit::servers::metric_of;
use roo_testkit::session::Session;
use roo_testkit::wire::{Encoder, op};
use serde_json::Value;
use tempfile::TempDir;

use crate::interface::assert_fields;
use crate::support::ensemble::Ensemble;
use crate::support::process::{Server, standalone};
use crate::support::{Background, Fixture, Output, args, command};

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
    let replayed = run(all, &watch);
    assert_eq!(field(&replayed, "text"), ["1", "2"]);
    assert_fields("watch", &(listing + &replayed));
}

#[test]
fn watch_says_why_there_is_no_feed() {
    let output = Fixture::new("").roo(&["watch", "--since", "0x7700000000", "/a"]);
    output.assert_code(1).assert_err("--list");
    let output = Fixture::new("changeHistoryBytes=0\n").roo(&["watch", "--list", "/a"]);
    output.assert_code(1).assert_err("changeHistoryBytes");
}

/// Runs `roo watch` until it has one change of `/a` after `since`.
fn follow(server: &Server, dir: &TempDir, since: i64) -> Output {
    let line = format!("watch --value --count 1 --since {since:#x} /a");
    Output::of(&mut command(
        &server.address.to_string(),
        dir.path(),
        &args(&line),
    ))
}

/// A new session that has restored a recursive watch on `/a` from the zxid `since`.
fn restore_watch(server: &Server, since: i64) -> Session {
    let mut session = Session::reconnecting(vec![server.address], 30_000, Random::new(1));
    let no_other_watches = Encoder::new().long(since).int(0).int(0).int(0).int(0);
    let watches = no_other_watches.int(1).text("/a");
    session
        .call_ok("setWatches2", op::SET_WATCHES2, &watches.0)
        .unwrap();
    session
}

/// Sets `/a` twice, and restarts the server. Also returns the zxids before and after these changes.
fn restarted(settings: &str) -> (TempDir, Server, [i64; 2]) {
    let (dir, server) = standalone(settings);
    let mut session = server.session();
    let since = session.create("/a", b"").unwrap();
    session.set("/a", b"old password").unwrap();
    let last = session.set("/a", b"new password").unwrap();
    server.stop();
    let server = Server::of(dir.path());
    (dir, server, [since, last])
}

#[test]
fn a_restart_reads_the_latest_changes_from_the_log_again() {
    let (dir, server, [since, _]) = restarted("");
    follow(&server, &dir, since).assert_out("old password");
    assert_eq!(restore_watch(&server, since).events.len(), 1);
}

#[test]
fn a_restart_does_not_bring_back_expired_changes() {
    let (dir, server, [since, last]) =
        restarted("changeHistoryAgeMs=1\n4lw.commands.whitelist=mntr\n");
    let output = follow(&server, &dir, since);
    output.assert_code(1).assert_err("--list");
    assert!(!output.out.contains("password"), "{}", output.out);
    let gaps = || metric_of::<u64>(server.address, "roo_change_history").unwrap();
    let before = gaps();
    assert!(restore_watch(&server, since).events.is_empty());
    assert_eq!(gaps(), before + 1);

    let mut up_to_date = restore_watch(&server, last);
    up_to_date.set("/a", b"").unwrap();
    assert_eq!((up_to_date.events.len(), gaps()), (1, before + 1));
}
