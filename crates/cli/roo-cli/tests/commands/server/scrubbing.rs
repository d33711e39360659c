//! Files are damaged while their server runs.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use roo_testkit::disk::{Damage, files_by_zxid};
use roo_testkit::servers::{Server, metric_of};
use roo_testkit::session::Session;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::await_true;

use crate::support::process::{cluster, kind};

const OFTEN: &str = "scrub.intervalMs=20";
const FOUND: &str = "repairs its files";
const REPAIRED: &str = "the damage is repaired";

/// Creates nodes. A log's last block is written again and again, so they fill several.
fn write(address: SocketAddr, prefix: &str, count: usize) {
    let mut client = Session::open_soon(address).unwrap();
    for number in 0..count {
        let path = format!("/{prefix}{number}");
        client.create(&path, &[7; 1000]).unwrap();
    }
    client.close().unwrap();
}

fn nodes(address: SocketAddr) -> usize {
    let mut client = Session::open_soon(address).unwrap();
    client.sync().unwrap();
    client.children("/").unwrap().len() - 1
}

fn metric(server: &Server, name: &str) -> Option<u64> {
    metric_of(server.address, name)
}

/// Flips a bit in the newest log or snapshot, once that is long enough.
fn damage_newest(data_dir: &Path, kind: &str) {
    let newest = || files_by_zxid(data_dir, kind).unwrap().pop();
    await_true("the file has been written", || {
        let content = newest().map(|file| fs::read(file).unwrap());
        content.is_some_and(|content| content.iter().filter(|byte| **byte == 7).count() > 9000)
    });
    Damage::FlippedBit(2000).apply(&newest().unwrap()).unwrap();
}

fn await_repairs(server: &Server, count: usize) {
    await_true("the server has repaired its files", || {
        server.output().matches(REPAIRED).count() == count
    });
    // The server may log a repair before it updates the metric.
    await_true("the metric has counted each finding once", || {
        metric(server, "roo_damage_findings") == Some(count as u64)
    });
}

/// The names of the files that have been moved aside, in alphabetical order.
fn kept(data_dir: &Path) -> Vec<String> {
    let entries = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let name = |entry: &fs::DirEntry| entry.file_name().into_string().unwrap();
    let dirs = entries(data_dir).filter(|dir| name(dir).starts_with("version-2.damaged-"));
    let files = dirs.flat_map(|dir| entries(&dir.path()));
    let mut names: Vec<String> = files.map(|file| name(&file)).collect();
    names.sort();
    names
}

#[test]
fn a_standalone_server_repairs_each_kind_of_file() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let server = Server::start(kind(), &data, &[OFTEN]).unwrap();
    write(server.address, "a", 20);
    damage_newest(&data, "log");
    await_repairs(&server, 1);
    assert_eq!(kept(&data), ["log.1", "snapshot.0"]);
    write(server.address, "b", 20);
    damage_newest(&data, "snapshot");
    await_repairs(&server, 2);
    let state = data.join("version-2/roo.state");
    Damage::FlippedBit(1050).apply(&state).unwrap();
    await_repairs(&server, 3);
    fs::remove_file(data.join("roo.meta")).unwrap();
    await_repairs(&server, 4);
    write(server.address, "c", 20);
    fs::remove_file(files_by_zxid(&data, "log").unwrap().pop().unwrap()).unwrap();
    await_repairs(&server, 5);
    server.kill().unwrap();

    let server = Server::start(kind(), &data, &[]).unwrap();
    assert_eq!(nodes(server.address), 60);
    assert_eq!(metric(&server, "roo_damage_findings"), Some(5));
}

#[test]
fn a_leader_and_a_follower_repair_their_logs_without_a_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let mut ensemble = cluster(dir.path(), 3, &[OFTEN]);
    let leader = ensemble.await_leader().unwrap();
    let address = ensemble[leader].address();
    write(address, "a", 20);
    let damaged = [(leader + 1) % 3, leader];
    for index in damaged {
        let member = &mut ensemble[index];
        damage_newest(member.data_dir(), "log");
        await_repairs(member.server().unwrap(), 1);
        let kept = kept(member.data_dir());
        assert_eq!(kept.iter().filter(|it| it.starts_with("log.")).count(), 1);
        let snapshots = files_by_zxid(member.data_dir(), "snapshot").unwrap();
        assert_eq!(snapshots.len(), 1);
    }
    write(address, "b", 5);
    for member in &mut ensemble.members {
        member.kill().unwrap();
    }
    // They are a quorum only if neither is recovering.
    for index in damaged {
        ensemble[index].restart().unwrap();
    }
    assert_eq!(nodes(address), 25);
    for index in damaged {
        let output = ensemble[index].output();
        assert!(!output.contains("is recovering"), "{output}");
    }
}

#[test]
fn a_damaged_log_is_not_sent_to_a_follower_and_is_repaired_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let lines = ["scrub.intervalMs=0", "forceSync=no"];
    let mut ensemble = cluster(dir.path(), 3, &lines);
    let leader = ensemble.await_leader().unwrap();
    let follower = (leader + 1) % 3;
    let address = ensemble[leader].address();
    write(address, "a", 1);
    assert_eq!(nodes(ensemble[follower].address()), 1);
    ensemble[follower].stop().unwrap();
    // More than the leader keeps in memory.
    write(address, "b", 520);
    damage_newest(ensemble[leader].data_dir(), "log");
    ensemble[follower].restart().unwrap();
    assert_eq!(nodes(ensemble[follower].address()), 521);
    let output = ensemble[follower].output();
    assert_contains(&output, "snapshot is installed");
    await_repairs(ensemble[leader].server().unwrap(), 1);
}

#[test]
fn writes_snapshots_purges_and_elections_raise_no_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let lines = [
        "scrub.intervalMs=10",
        "scrub.bytesPerSecond=100000000",
        "preAllocSize=16",
        "snapCount=20",
        "autopurge.purgeInterval=20ms",
    ];
    let mut ensemble = cluster(dir.path(), 3, &lines);
    for round in ["a", "b"] {
        let leader = ensemble.await_leader().unwrap();
        let other = ensemble[(leader + 1) % 3].address();
        write(other, &format!("{round}-before"), 60);
        ensemble[leader].kill().unwrap();
        ensemble.await_leader().unwrap();
        write(other, &format!("{round}-after"), 60);
        ensemble[leader].restart().unwrap();
        ensemble.await_ready().unwrap();
    }
    for member in &mut ensemble.members {
        let server = member.server().unwrap();
        await_true("a pass is complete", || {
            metric(server, "roo_last_scrub_seconds").is_some()
        });
        assert!(metric(server, "roo_scrubbed_bytes") > Some(0));
        let output = server.output();
        assert!(!output.contains(FOUND), "{output}");
        assert!(!output.contains("cannot check"), "{output}");
    }
}

#[test]
fn a_slow_pass_neither_delays_a_stop_nor_takes_it_for_damage() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let server = Server::start(kind(), &data, &[]).unwrap();
    write(server.address, "a", 1);
    server.stop().unwrap();
    // The pause after the log's first chunk of 64 KiB takes 64 s.
    let server = Server::start(kind(), &data, &[OFTEN, "scrub.bytesPerSecond=1024"]).unwrap();
    await_true("it reads the log", || {
        metric(&server, "roo_scrubbed_bytes") > Some(50_000)
    });
    assert_eq!(metric(&server, "roo_last_scrub_seconds"), None);
    let began = Instant::now();
    server.stop().unwrap();
    assert!(began.elapsed().as_secs() < 55, "it waited for the pause");
    let server = Server::start(kind(), &data, &[]).unwrap();
    assert_eq!(metric(&server, "roo_damage_findings"), Some(0));
}
