//! A server whose files have valid checksums, but other data than the majority's.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use roo_history::snapshot::trailer;
use roo_proto::txn;
use roo_state::rules::Rules;
use roo_state::snapshot;
use roo_state::state::State;
use roo_store::disk::OsDisk;
use roo_store::file_name::Compression;
use roo_store::log::reader::FileReader;
use roo_store::log::record::encode_record;
use roo_store::log::{MAX_PAYLOAD, file_header};
use roo_store::snapshot_file::SnapshotWriter;
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::disk::files_by_zxid;
use roo_testkit::servers::hosts;
use roo_testkit::session::Session;
use roo_testkit::wait::{await_true, concurrently};

use crate::support::process::cluster;
use crate::support::{Output, command};

const RIGHT: &[u8] = b"the right value";
const WRONG: &[u8] = b"the wrong value";
const DIVERGED: &str = "cause=divergence";

/// Three servers with the same history, in which `/n` was created.
fn ensemble(dir: &Path) -> Cluster {
    ensemble_with(dir, &[])
}

/// The same, with these lines in `zoo.cfg`.
fn ensemble_with(dir: &Path, lines: &[&str]) -> Cluster {
    let mut ensemble = cluster(&dir.join("servers"), 3, lines);
    let mut client = Session::open_soon(ensemble[0].address()).unwrap();
    let created = client.create("/n", RIGHT).unwrap();
    client.close().unwrap();
    for member in &mut ensemble.members {
        let last = format!("Zxid: {:#x}\n", created + 1);
        member.server().unwrap().await_word("srvr", &last).unwrap();
    }
    ensemble
}

/// Stops the leader last, so that no server begins another epoch. Of servers with the same history,
/// the one with the highest id leads next.
fn stop_all(ensemble: &mut Cluster) {
    let leader = ensemble.await_leader().unwrap();
    for after in 1..=3 {
        ensemble[(leader + after) % 3].stop().unwrap();
    }
}

fn falsify(bytes: &mut [u8]) {
    if let Some(at) = bytes.windows(RIGHT.len()).position(|it| it == RIGHT) {
        bytes[at..at + RIGHT.len()].copy_from_slice(WRONG);
    }
}

fn payloads(log: &Path) -> Vec<Vec<u8>> {
    let mut reader = FileReader::open(&OsDisk, log, MAX_PAYLOAD).unwrap();
    let mut payloads = Vec::new();
    while let Some(record) = reader.next_record().unwrap() {
        payloads.push(record.payload.to_vec());
    }
    payloads
}

fn falsify_record(data_dir: &Path) {
    for log in files_by_zxid(data_dir, "log").unwrap() {
        let mut content = file_header().to_vec();
        for mut payload in payloads(&log) {
            falsify(&mut payload);
            encode_record(&mut content, &payload);
        }
        fs::write(log, content).unwrap();
    }
}

fn falsify_snapshot(data_dir: &Path) {
    write_wrong_snapshot(data_dir, false);
}

/// Writes a snapshot at the end of the log. If its digest fits its data, a start finds nothing.
fn write_wrong_snapshot(data_dir: &Path, digest_fits: bool) {
    let mut state = State::new(Rules::default(), 1);
    let logs = files_by_zxid(data_dir, "log").unwrap();
    for payload in logs.iter().flat_map(|log| payloads(log)) {
        let (header, txn, _) = txn::decode_record(&payload).unwrap();
        state.apply(&header, txn, &mut Vec::new());
    }
    let mut body = Vec::new();
    let id = state.begin_snapshot(&mut body).id;
    while !state.snapshot_slice(id, usize::MAX, usize::MAX, &mut body) {}
    falsify(&mut body);
    let wrong = snapshot::load(&mut &body[..], Rules::default(), 1).unwrap();
    let (zxid, dir) = (state.last_zxid(), data_dir.join("version-2"));
    let digest = if digest_fits { wrong } else { state }.digest();
    let disk = Arc::new(OsDisk);
    let mut file = SnapshotWriter::create(disk, &dir, zxid, Compression::Plain).unwrap();
    file.write(&body).unwrap();
    file.finish(trailer(zxid, Some(digest), true)).unwrap();
}

/// What the first client that a server accepts reads.
fn first_value(member: &Member) -> Vec<u8> {
    let mut client = Session::open_soon(member.address()).unwrap();
    client.get("/n").unwrap()
}

fn reports_mismatch(member: &Member) -> bool {
    member.metric("zk_roo_digest_mismatch").as_deref() == Some("1")
}

/// Checks that only this server has been repaired, and that all have the right value.
fn assert_repaired(ensemble: &Cluster, wrong: usize) {
    assert_eq!(first_value(&ensemble[wrong]), RIGHT);
    for (at, member) in ensemble.members.iter().enumerate() {
        assert_eq!(first_value(member), RIGHT);
        let output = member.output();
        assert_eq!(output.contains(DIVERGED), at == wrong, "{output}");
        await_true("it reports no mismatch", || !reports_mismatch(member));
    }
}

#[test]
fn a_follower_with_other_data_is_repaired_before_it_serves() {
    concurrently([falsify_record, falsify_snapshot], |falsify| {
        let dir = tempfile::tempdir().unwrap();
        let mut ensemble = ensemble(dir.path());
        let wrong = ensemble.find("follower").unwrap();
        let follower = &mut ensemble[wrong];
        follower.stop().unwrap();
        falsify(follower.data_dir());
        follower.restart().unwrap();
        assert_repaired(&ensemble, wrong);
    });
}

#[test]
fn the_next_leader_with_other_data_is_repaired_before_it_serves() {
    concurrently([falsify_record, falsify_snapshot], |falsify| {
        let dir = tempfile::tempdir().unwrap();
        let mut ensemble = ensemble(dir.path());
        stop_all(&mut ensemble);
        falsify(ensemble[2].data_dir());
        for member in ensemble.members.iter_mut().rev() {
            member.restart().unwrap();
        }
        assert_repaired(&ensemble, 2);
    });
}

#[test]
fn two_servers_that_disagree_keep_their_data_until_the_third_outvotes_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut ensemble = ensemble(dir.path());
    stop_all(&mut ensemble);
    let [third, follower, leader] = &mut ensemble.members[..] else {
        panic!("three servers");
    };
    write_wrong_snapshot(leader.data_dir(), true);
    leader.restart().unwrap();
    follower.restart().unwrap();
    leader.await_mode("leader").unwrap();
    for member in [&*leader, &*follower] {
        await_true("it reports a mismatch", || reports_mismatch(member));
    }
    assert!(Session::open(follower.address()).is_err());
    let hosts = hosts(&[leader.address(), follower.address()]);
    let status = Output::of(&mut command(&hosts, dir.path(), &["status"]));
    let problem = "server 2 has a digest mismatch";
    status.assert_out(problem);
    // Nothing shows yet which of the two is wrong, and writes go on.
    let mut client = Session::open(leader.address()).unwrap();
    assert_eq!(client.get("/n").unwrap(), WRONG);
    for number in 0..20 {
        client.create(&format!("/{number}"), b"").unwrap();
    }
    for member in [&*leader, &*follower] {
        let output = member.output();
        assert!(!output.contains(DIVERGED), "{output}");
        assert_eq!(output.matches("digests differ").count(), 1, "{output}");
    }

    third.restart().unwrap();
    let repairing = leader.server().unwrap();
    repairing.await_line(&[DIVERGED]).unwrap();
    assert_repaired(&ensemble, 2);
    let mut client = Session::open(ensemble[2].address()).unwrap();
    assert!(client.exists("/19").unwrap());
}

#[test]
fn migrate_check_and_verify_find_a_different_node_without_digests() {
    let dir = tempfile::tempdir().unwrap();
    let mut ensemble = ensemble_with(dir.path(), &["digest.enabled=false"]);
    let wrong = ensemble.find("follower").unwrap();
    let follower = &mut ensemble[wrong];
    let hosts = follower.address().to_string();
    follower.stop().unwrap();
    falsify_record(follower.data_dir());
    follower.restart().unwrap();
    ensemble.await_ready().unwrap();
    assert_eq!(first_value(&ensemble[wrong]), WRONG);
    let config = ensemble[wrong].config_file();
    for line in [
        &["migrate", "check", config.to_str().unwrap()][..],
        &["migrate", "verify"],
    ] {
        let output = Output::of(&mut command(&hosts, dir.path(), line));
        output.assert_all(6, &["have different data, for example at /n"]);
    }
}
