//! `roo watch --list` and `--since`.

use roo_testkit::random::Random;
use roo_testkit::session::Session;
use roo_testkit::wait::await_true;
use roo_testkit::wire::{Encoder, op};
use serde_json::Value;

use crate::support::ensemble::Ensemble;
use crate::support::process::{Server, server_command, standalone};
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

/// Makes `/a` and `/b`, and then changes `/a` more often than fits into memory or between two snapshots.
fn with_long_history(settings: &str) -> (tempfile::TempDir, Server, i64) {
    let (dir, server) = standalone(&format!(
        "changeHistoryBytes=16000\nsnapCount=200\n{settings}"
    ));
    let mut session = server.session();
    let since = session.create("/a", b"").unwrap();
    session.create("/b", b"").unwrap();
    for number in 0..500 {
        session
            .set("/a", format!("value {number:0200}").as_bytes())
            .unwrap();
    }
    (dir, server, since)
}

fn follow(server: &Server, dir: &tempfile::TempDir, since: i64) -> Output {
    let words = [
        "watch",
        "--value",
        "--count",
        "500",
        "--since",
        &format!("{since:#x}"),
        "/a",
    ];
    Output::of(&mut command(
        &server.address.to_string(),
        dir.path(),
        &words,
    ))
}

#[test]
fn feeds_and_replays_reach_back_beyond_memory_and_a_restart() {
    let (dir, server, since) = with_long_history("");
    server.stop();
    let server = Server::start(server_command(dir.path()));
    let output = follow(&server, &dir, since);
    let values = output
        .out
        .lines()
        .filter_map(|it| it.strip_prefix("value ")?.parse::<i32>().ok());
    assert!(values.eq(0..500), "{}", output.err);

    let mut session = Session::reconnecting(vec![server.address], 30_000, Random::new(1));
    let watches = Encoder::new()
        .long(since)
        .int(0)
        .int(0)
        .int(0)
        .int(0)
        .int(1)
        .text("/b");
    session
        .call_ok("setWatches2", op::SET_WATCHES2, &watches.0)
        .unwrap();
    assert_eq!(session.events.len(), 1);

    server.stop();
    std::fs::write(dir.path().join("data/changes/1.data"), "damaged").unwrap();
    let server = Server::start(server_command(dir.path()));
    follow(&server, &dir, since)
        .assert_code(1)
        .assert_err("--list");
}

#[test]
fn large_values_are_written_once_and_their_logs_are_kept() {
    let (dir, server) =
        standalone("changeHistoryBytes=64000\nsnapCount=20\nautopurge.purgeInterval=10ms\n");
    let mut session = server.session();
    let since = session.create("/a", b"").unwrap();
    let values = (0..500).map(|it| format!("value {it:0width$}", width = it * 7 % 2000));
    for value in values.clone() {
        session.set("/a", value.as_bytes()).unwrap();
    }
    let files = |name| std::fs::read_dir(dir.path().join(name)).unwrap().flatten();
    let named = |prefix| {
        files("data/version-2")
            .filter(move |it| it.file_name().to_string_lossy().starts_with(prefix))
    };
    await_true("old snapshots are purged", || {
        named("snapshot.").count() <= 3
    });
    server.stop();
    let saved: u64 = files("data/changes")
        .map(|it| it.metadata().unwrap().len())
        .sum();
    assert!(
        saved < values.clone().map(|it| it.len() as u64).sum::<u64>() / 4,
        "{saved}"
    );

    let server = Server::start(server_command(dir.path()));
    let output = follow(&server, &dir, since);
    assert!(
        output
            .out
            .lines()
            .filter(|it| it.starts_with("value "))
            .eq(values),
        "{}",
        output.err
    );
    server.stop();

    let server = Server::start(server_command(dir.path()));
    named("log.").for_each(|it| drop(std::fs::remove_file(it.path())));
    follow(&server, &dir, since)
        .assert_code(1)
        .assert_err("--list");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn a_feed_does_not_keep_the_log_that_it_skips_in_memory() {
    let (dir, server) = standalone("changeHistoryBytes=400000\n");
    let (mut session, long) = (server.session(), format!("/{:x<2000}", ""));
    session.create(&long, b"").unwrap();
    let since = session.create("/a", b"").unwrap();
    let header = |op, is_last| {
        [
            Encoder::new().int(op).0,
            vec![is_last],
            Encoder::new().int(-1).0,
        ]
        .concat()
    };
    let check = [header(op::CHECK, 0), Encoder::new().text(&long).int(-1).0].concat();
    let checks = [check.repeat(450), header(-1, 1)].concat();
    for number in 0..500 {
        session.set("/a", &[b'v'; 1000]).unwrap();
        if number == 60 {
            // 54 MB of log in the second segment, the first that refers to the log.
            for _ in 0..60 {
                session.call_ok("multi", op::MULTI, &checks).unwrap();
            }
        }
    }
    let peak = || {
        roo_testkit::servers::status_of(server.id())
            .unwrap()
            .peak_resident_bytes
    };
    let before = peak();
    follow(&server, &dir, since).assert_code(0);
    assert!(
        peak() < before + 30_000_000,
        "{before} before, {} now",
        peak()
    );
}

#[test]
fn the_history_on_disk_keeps_its_limits() {
    for setting in ["changeHistoryDiskBytes=20000\n", "changeHistoryAgeMs=1\n"] {
        let (dir, server, since) = with_long_history(setting);
        await_true("old changes are gone", || {
            follow(&server, &dir, since).code == Some(1)
        });
        server.stop();
        assert!(!dir.path().join("data/changes/1.data").exists());
    }
}
