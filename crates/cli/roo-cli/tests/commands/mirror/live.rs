//! Mirrors with `--follow`: changes on one host reach the others.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use roo_client::subtree::Follower;
use roo_client::{Client, Multi, MultiRead, Options, ReadResult, Version};
use roo_testkit::wait::{WAIT_TIMEOUT, await_value};

use super::{files, host, save};
use crate::support::{Background, Fixture, args};

/// Files that must change together. Their depths differ, so they're read at different times.
const SET: [&str; 2] = ["a", "p/q/r/s/t/u/b"];

/// Three hosts: one pushes and two pull.
struct Hosts {
    first: PathBuf,
    others: [PathBuf; 2],
    _push: Background,
    pulls: [Background; 2],
}

impl Hosts {
    fn start(fixture: &Fixture) -> Self {
        let first = host(fixture, "one");
        save(&first, "app.conf", "0");
        let follow = |words: &[&str]| {
            let rest = ["--follow", "--delete"];
            Background::start(fixture.command(&[&["mirror"], words, &rest].concat()))
        };
        let push = follow(&["push", "one", "/app"]);
        push.await_out("in sync");
        let pulls = [
            follow(&["pull", "/app", "two"]),
            follow(&["pull", "/app", "three", "--plain"]),
        ];
        for pull in &pulls {
            pull.await_out("in sync");
        }
        Self {
            first,
            others: [host(fixture, "two"), host(fixture, "three")],
            _push: push,
            pulls,
        }
    }

    /// Waits until both pulling hosts have reported the last change, and compares all three.
    fn await_change(&self, line: &str) {
        for pull in &self.pulls {
            pull.await_out(line);
            pull.await_out("in sync");
        }
        for other in &self.others {
            assert_eq!(files(other), files(&self.first));
        }
    }
}

#[test]
fn a_file_saved_on_one_host_reaches_the_others_while_the_server_restarts() {
    let mut fixture = Fixture::new("");
    let hosts = Hosts::start(&fixture);
    save(&hosts.first, "app.conf", "10");
    hosts.await_change("change  app.conf  2 bytes");
    save(&hosts.first, "sub/new", "1");
    hosts.await_change("create  sub/new");

    fixture.stop();
    save(&hosts.first, "app.conf", "200");
    fixture.start();
    hosts.await_change("change  app.conf  3 bytes");

    fs::remove_file(hosts.first.join("sub/new")).unwrap();
    hosts.await_change("delete  sub/new");
    assert!(!hosts.others[1].join("sub").exists());
}

#[test]
fn a_reader_never_sees_half_of_a_set() {
    const ROUNDS: usize = 200;
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    for name in SET {
        save(&here, name, "0");
    }
    fixture.ok(&["mirror", "push", "here", "/app"]);
    let words = ["mirror", "pull", "/app", "there", "--follow"];
    let pull = Background::start(fixture.command(&words));
    pull.await_out("in sync");
    let there = host(&fixture, "there");
    // The first set has been read before the second one is written.
    let mut set = read_set(&there).unwrap();
    let reader = std::thread::spawn(move || {
        let began = Instant::now();
        assert_eq!(set, ["0", "0"]);
        while set[0] != ROUNDS.to_string() {
            assert!(began.elapsed() < WAIT_TIMEOUT, "the last set is {set:?}");
            set = read_set(&there).unwrap_or(set);
            assert_eq!(set[0], set[1], "half of a set");
        }
    });
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = Client::connect(&fixture.hosts, Options::default());
        let client = client.await.unwrap();
        for round in 1..=ROUNDS {
            let set = SET.iter().fold(Multi::new(), |multi, name| {
                multi.set(&format!("/app/{name}"), round.to_string(), Version::Any)
            });
            client.multi(set).await.unwrap();
        }
    });
    reader.join().unwrap();
}

#[test]
fn sets_are_delivered_complete_during_constant_writes() {
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    for name in SET {
        save(&here, name, "0");
    }
    fixture.ok(&["mirror", "push", "here", "/app"]);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let client = runtime.block_on(Client::connect(&fixture.hosts, Options::default()));
    let client = client.unwrap();
    // Several writers, so that there's always a write in progress.
    for writer in 0..4 {
        let client = client.clone();
        runtime.spawn(async move {
            for round in 0.. {
                let value = format!("{writer}-{round}");
                let set = SET.iter().fold(Multi::new(), |multi, name| {
                    multi.set(&format!("/app/{name}"), &value, Version::Any)
                });
                if client.multi(set).await.is_err() {
                    return;
                }
            }
        });
    }
    let mut seen = std::collections::BTreeSet::new();
    let pull = || {
        fixture.ok(&["mirror", "pull", "/app", "there"]);
        let set = read_set(&fixture.path().join("there")).unwrap();
        assert!(set.iter().all(|text| *text == set[0]), "{set:?}");
        seen.insert(set[0].clone());
        seen.len()
    };
    await_value("five different sets", pull, |sets| *sets == 5);
}

#[test]
fn a_reader_of_the_subtree_never_sees_half_of_a_set() {
    const ROUNDS: usize = 10;
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    let push = |round: usize| {
        for name in ["a", "b", "c/d"] {
            save(&here, name, &round.to_string());
        }
        fixture.ok(&["mirror", "push", "here", "/app"]);
    };
    push(0);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let client = runtime
        .block_on(Client::connect(&fixture.hosts, Options::default()))
        .unwrap();
    let (has_read, first_read) = std::sync::mpsc::sync_channel(1);
    let reader = runtime.spawn(async move {
        loop {
            let nodes = MultiRead::new().get("/app/a").get("/app/b").get("/app/c/d");
            let read = client.multi_read(nodes).await.unwrap();
            let data = read.into_iter().map(|node| match node.unwrap() {
                ReadResult::Node(node) => node.data,
                other => panic!("{other:?}"),
            });
            let set: Vec<_> = data.collect();
            assert!(set.iter().all(|data| *data == set[0]), "{set:?}");
            let _ = has_read.try_send(());
            if *set[0] == *ROUNDS.to_string().as_bytes() {
                return;
            }
        }
    });
    first_read.recv().unwrap();
    for round in 1..=ROUNDS {
        push(round);
    }
    runtime.block_on(reader).unwrap();
}

/// Reads the current set as a careful program does: it resolves the link first. Returns `None` if
/// two newer sets have replaced it meanwhile.
fn read_set(dir: &Path) -> Option<Vec<String>> {
    let set = fs::canonicalize(dir.join("..data")).ok()?;
    let names = SET.iter();
    names
        .map(|name| fs::read_to_string(set.join(name)).ok())
        .collect()
}

#[test]
fn two_hosts_that_push_and_pull_converge_and_report_conflicts() {
    let fixture = Fixture::new("");
    let (one, two) = (host(&fixture, "one"), host(&fixture, "two"));
    save(&one, "a", "1");
    let follow = |words: &[&str]| {
        let command = fixture.command(&[&["mirror"], words, &["--follow"]].concat());
        Background::start(command)
    };
    let push_one = follow(&["push", "one", "/app"]);
    push_one.await_out("in sync");
    let pull_two = follow(&["pull", "/app", "two", "--plain"]);
    pull_two.await_out("in sync");
    let push_two = follow(&["push", "two", "/app"]);
    push_two.await_out("in sync");
    let pull_one = follow(&["pull", "/app", "one", "--plain"]);
    pull_one.await_out("in sync");
    save(&two, "a", "22");
    pull_one.await_out("change  a  2 bytes");
    save(&one, "b", "from one");
    pull_two.await_out("create  b");
    assert_eq!(fs::read_to_string(one.join("a")).unwrap(), "22");
    assert_eq!(fs::read_to_string(two.join("b")).unwrap(), "from one");
    drop((push_one, pull_one));

    save(&one, "a", "one's");
    save(&two, "a", "two's");
    push_two.await_out("change  a  5 bytes");
    let output = fixture.roo(&["mirror", "push", "one", "/app"]);
    output.refused(1, "nothing was changed because of conflicts in 1 file");
    assert_eq!(fixture.ok(&["get", "/app/a"]).out.trim(), "two's");
}

#[test]
fn pulls_wait_for_a_missing_subtree() {
    let fixture = Fixture::new("");
    let words = [
        "mirror", "pull", "/late", "there", "--follow", "--exec", "echo ran",
    ];
    let pull = Background::start(fixture.command(&words));
    pull.await_err("roo: /late does not exist yet");
    fixture.ok(&["create", "/late", ""]);
    fixture.ok(&["create", "/late/a", "1"]);
    pull.await_out("create  a");
    pull.await_out("ran");
}

#[test]
fn a_watch_does_not_miss_nodes_that_become_readable() {
    let fixture = Fixture::new("changeHistoryBytes=0\n");
    let as_ann = |line: &str| fixture.ok(&args(&format!("--auth digest:ann:x {line}")));
    as_ann("create /app");
    as_ann("create /app/old 1");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(Client::connect(&fixture.hosts, Options::default()));
    let client = client.unwrap();
    let follower = runtime.block_on(Follower::start(&client, "/app", |_, _| false));
    let mut follower = follower.unwrap();
    let mut read = |path: &str| {
        runtime
            .block_on(follower.look_for_missed_changes())
            .unwrap();
        runtime.block_on(follower.update(|_| Ok(()))).unwrap();
        follower.nodes().get(path).map(|it| it.data.to_vec())
    };
    assert_eq!(read("/app/old").unwrap(), b"1");
    as_ann("create /app/new 2 auth::cdrwa");
    assert_eq!(read("/app/new"), None);
    as_ann("setAcl /app/new world:anyone:cdrwa");
    assert_eq!(read("/app/new").unwrap(), b"2");
    as_ann("setAcl /app/old auth::cdrwa");
    as_ann("set /app/old 3");
    assert_eq!(read("/app/old").unwrap(), b"1");
    as_ann("setAcl /app/old world:anyone:cdrwa");
    assert_eq!(read("/app/old").unwrap(), b"3");
    as_ann("setAcl /app/old auth::cdrwa");
    as_ann("delete /app/old");
    assert_eq!(read("/app/old"), None);
}
