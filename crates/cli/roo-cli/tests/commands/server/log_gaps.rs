//! A snapshot that is ahead of its server's log leaves a gap in that log after a crash. No server may
//! publish such a snapshot, and one that finds a gap in its directory must not pass it on.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use roo_testkit::servers::await_mode;
use roo_testkit::session::Session;
use roo_testkit::wait::await_true;

use super::slow_disk::leader_of_an_observer;
use crate::support::process::{Server, server_command};

const LINES: &str = "snapCount=10\nautopurge.purgeInterval=0\n";
/// Enough for a snapshot to be due.
const WRITES: usize = 15;

/// The files of a server whose names are `prefix` and a zxid.
fn files(server: &Path, prefix: &str) -> Vec<(i64, PathBuf)> {
    let entries = fs::read_dir(server.join("data/version-2")).unwrap();
    let named = |path: PathBuf| {
        let zxid = path.file_name()?.to_str()?.strip_prefix(prefix)?;
        Some((i64::from_str_radix(zxid, 16).ok()?, path))
    };
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter_map(named).collect()
}

fn has_file_after(server: &Path, prefix: &str, zxid: i64) -> bool {
    files(server, prefix).iter().any(|file| file.0 > zxid)
}

fn serving(server: Server) -> Server {
    await_mode(server.address, "");
    server
}

/// Creates nodes whose names begin with `prefix`, and returns their zxids.
fn write(address: SocketAddr, prefix: &str) -> Vec<i64> {
    let mut client = Session::open(address).unwrap();
    let create = |number| client.create(&format!("/{prefix}{number}"), b"").unwrap();
    (0..WRITES).map(create).collect()
}

fn names(address: SocketAddr) -> Vec<String> {
    let mut client = Session::open(address).unwrap();
    client.sync().unwrap();
    let mut names = client.children("/").unwrap();
    names.sort();
    names
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_snapshot_waits_for_a_stalled_log() {
    assert_snapshot_waits(LINES);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn a_snapshot_syncs_a_log_that_is_otherwise_never_synced() {
    assert_snapshot_waits(&format!("{LINES}forceSync=no\n"));
}

fn assert_snapshot_waits(lines: &str) {
    let dir = tempfile::tempdir().unwrap();
    let leader = serving(leader_of_an_observer(dir.path(), lines));
    let (two, stall) = (dir.path().join("2"), dir.path().join("stall"));
    let observer = serving(Server::with_fault(
        server_command(&two),
        "stall logs",
        &stall,
    ));

    fs::write(&stall, "").unwrap();
    let unlogged = write(leader.address, "a")[0];
    let is_published = || has_file_after(&two, "snapshot.", unlogged);
    await_true("it writes a snapshot", || {
        has_file_after(&two, "roo-tmp-snapshot.", unlogged) || is_published()
    });
    write(leader.address, "b");
    assert_eq!(names(observer.address), names(leader.address));
    assert!(!is_published(), "a snapshot is ahead of the log");

    fs::remove_file(&stall).unwrap();
    await_true("it publishes the snapshot", is_published);
}

#[test]
fn a_leader_with_a_gap_between_two_epochs_sends_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let [one, two] = ["1", "2"].map(|id| dir.path().join(id));
    let leader = serving(leader_of_an_observer(dir.path(), LINES));
    let observer = serving(Server::of(&two));
    write(leader.address, "a");
    assert_eq!(names(observer.address), names(leader.address));
    observer.stop();
    leader.stop();
    let [lost, _] = ["b", "c"].map(|prefix| {
        let leader = serving(Server::of(&one));
        let first = write(leader.address, prefix)[0];
        await_true("it has a snapshot", || {
            has_file_after(&one, "snapshot.", first)
        });
        leader.stop();
        first >> 32
    });
    // As if the log had never caught up with the snapshots of that epoch.
    for (zxid, path) in files(&one, "log.") {
        if zxid >> 32 == lost {
            fs::remove_file(path).unwrap();
        }
    }

    let leader = serving(Server::of(&one));
    let observer = serving(Server::of(&two));
    let expected = names(leader.address);
    assert_eq!(expected.len(), 3 * WRITES + 1);
    assert_eq!(names(observer.address), expected);
}
