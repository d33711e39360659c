//! Servers with data that join servers with other data or with none.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use roo_proto::lineage::MAX_EPOCHS;
use roo_proto::recovery::Recovering;
use roo_store::disk::OsDisk;
use roo_store::metadata::state_file::StoredState;
use roo_testkit::disk::copy_dir;
use roo_testkit::servers::{await_mode, free_ports, output_of};
use roo_testkit::session::Session;
use roo_testkit::wait::await_true;

use super::data_directory::{assert_has, create};
use super::slow_disk::prepare;
use crate::support::file_names;
use crate::support::process::{Server, configure, roo, signal};

/// The lines of three servers with free ports.
pub(crate) fn list() -> String {
    let ports = free_ports(6).unwrap();
    let lines = ports.chunks(2).zip(1..).map(|(ports, id)| {
        format!(
            "server.{id}=127.0.0.1:{}:{}:participant\n",
            ports[0], ports[1]
        )
    });
    lines.collect()
}

/// Starts servers 2 and 3 without data.
fn new_ensemble(dir: &Path, list: &str) -> [Server; 2] {
    let servers = ["2", "3"].map(|id| {
        let dir = dir.join(id);
        prepare(&dir, id.parse().unwrap(), list);
        fs::write(dir.join("data/initialize"), "").unwrap();
        Server::of(&dir)
    });
    for server in &servers {
        await_mode(server.address, "");
    }
    servers
}

fn has(server: &Server, path: &str) -> bool {
    let mut client = server.session();
    client.exists(path).unwrap()
}

/// Creates data with a standalone server, for use by server 1.
fn own_data(dir: &Path) -> PathBuf {
    let one = dir.join("1");
    fs::create_dir(&one).unwrap();
    configure(&one, "");
    create(&one, "/a");
    one
}

#[test]
fn a_server_with_its_own_data_does_not_adopt_that_of_an_ensemble() {
    let dir = tempfile::tempdir().unwrap();
    let (one, list) = (own_data(dir.path()), list());
    let others = new_ensemble(dir.path(), &list);
    prepare(&one, 1, &list);
    let ended = Server::of(&one).ended();
    ended.assert_code(3);
    for words in [
        "a different history",
        "roo recover zoo.cfg --rejoin",
        "start this one first",
    ] {
        ended.assert_err(words);
    }
    for other in &others {
        assert!(!has(other, "/a"));
    }
    configure(&one, "");
    assert_has(&one, "/a");
}

#[test]
fn data_that_may_belong_to_the_ensemble_is_replaced_and_backed_up() {
    let dir = tempfile::tempdir().unwrap();
    let (one, list) = (own_data(dir.path()), list());
    // Apache ZooKeeper doesn't create these files.
    fs::remove_file(one.join("data/version-2/roo.state")).unwrap();
    fs::remove_file(one.join("data/roo.meta")).unwrap();
    let _others = new_ensemble(dir.path(), &list);
    prepare(&one, 1, &list);
    let server = Server::of(&one);
    await_mode(server.address, "follower");
    assert!(!has(&server, "/a"));
    let ended = server.stop();
    ended.assert_err("from the old files in");
    let identity = fs::read_to_string(one.join("data/roo.meta")).unwrap();
    assert!(!identity.contains("found="), "{identity}");
    let entries = fs::read_dir(one.join("data")).unwrap();
    let mut kept = entries.map(|entry| entry.unwrap().path()).filter(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with("version-2.lost-")
    });
    let kept = kept.next().unwrap();
    // A server starts from the old data.
    let again = dir.path().join("again");
    fs::create_dir_all(again.join("data")).unwrap();
    fs::rename(kept, again.join("data/version-2")).unwrap();
    configure(&again, "");
    assert_has(&again, "/a");
}

/// Runs servers 2 and 3 for so many epochs that they can't prove to have the data of the earlier ones.
fn outlive_lineage(dir: &Path, list: &str) {
    const WRITES_PER_EPOCH: u32 = 16;
    let short_epochs = format!("testing.initialZxid={}", u32::MAX - WRITES_PER_EPOCH);
    let hurried = list
        .replace("snapCount=2", &short_epochs)
        .replace("forceSnapshotSync=true", "");
    let home = |id: usize| dir.join(id.to_string());
    let servers = [2, 3].map(|id| {
        prepare(&home(id), id, &hurried);
        Server::of(&home(id))
    });
    for _ in 0..=MAX_EPOCHS {
        let mut client = Session::open_soon(servers[0].address).unwrap();
        // The end of the epoch may interrupt the writes.
        let _ = (0..WRITES_PER_EPOCH).try_for_each(|_| client.set("/", b"").map(drop));
    }
    drop(servers.map(Server::stop));
    for id in [2, 3] {
        prepare(&home(id), id, list);
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "slow")]
fn replaced_files_are_purged_before_they_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let lines = "snapCount=2\npreAllocSize=64\nautopurge.purgeInterval=1\nforceSnapshotSync=true\n";
    let (one, list) = (dir.path().join("1"), list() + lines);
    let others = new_ensemble(dir.path(), &list);
    prepare(&one, 1, &list);
    let server = Server::of(&one);
    await_mode(server.address, "");
    let names = |dir: &Path, prefix: &str| {
        let names = file_names(dir).into_iter();
        Vec::from_iter(names.filter(|name| name.starts_with(prefix)))
    };
    let (data, mut client) = (one.join("data"), server.session());
    let mut written = 0;
    while names(&data.join("version-2"), "snapshot.").len() < 10 {
        client.create(&format!("/{written}"), b"data").unwrap();
        written += 1;
    }
    // Two more old copies than the server keeps; one of them cannot be deleted.
    let oldest = "version-2.replaced-2000-01-01T000000Z";
    fs::create_dir(one.join("data").join(oldest)).unwrap();
    for day in 1..=3 {
        let earlier = format!("data/version-2.replaced-2001-01-0{day}T000000Z/notes");
        fs::create_dir_all(one.join(earlier)).unwrap();
    }
    signal(server.id(), "STOP");
    drop(others.map(Server::stop));
    outlive_lineage(dir.path(), &list);
    let others = ["2", "3"].map(|id| Server::of(&dir.path().join(id)));
    await_mode(others[0].address, "");
    let mut client = others[0].session();
    client.create("/later", b"").unwrap();
    signal(server.id(), "CONT");
    await_true("it has caught up", || {
        let found = Session::open(server.address).and_then(|mut client| client.exists("/later"));
        found.unwrap_or(false)
    });
    let ended = server.stop();
    let removal = format!("{oldest}, because only the newest are kept");
    ended.assert_err(&removal);
    let earlier = "cannot remove files that were put aside earlier";
    ended.assert_err(earlier);
    let kept = data.join(&names(&data, "version-2.replaced-202")[0]);
    // Three remain. One that was being written, and one that was due, may have joined them.
    let snapshots = names(&kept, "snapshot.");
    assert!((3..=5).contains(&snapshots.len()), "{snapshots:?}");
    let again = dir.path().join("again");
    fs::create_dir_all(again.join("data")).unwrap();
    fs::rename(kept, again.join("data/version-2")).unwrap();
    configure(&again, "");
    assert_has(&again, &format!("/{}", written - 1));
}

#[test]
fn one_server_grows_to_three() {
    let dir = tempfile::tempdir().unwrap();
    let (one, list) = (own_data(dir.path()), list());
    prepare(&one, 1, &list);
    let first = Server::of(&one);
    let others = ["2", "3"].map(|id| {
        let dir = dir.path().join(id);
        prepare(&dir, id.parse().unwrap(), &list);
        Server::of(&dir)
    });
    for server in others.iter().chain([&first]) {
        await_mode(server.address, "");
        assert!(has(server, "/a"));
    }
}

#[test]
fn a_restored_member_that_has_run_standalone_is_not_trusted_but_can_found_an_ensemble() {
    let dir = tempfile::tempdir().unwrap();
    let (one, list) = (dir.path().join("1"), list());
    let [two, three] = new_ensemble(dir.path(), &list);
    prepare(&one, 1, &list);
    let first = Server::of(&one);
    await_mode(first.address, "follower");
    first.session().create("/a", b"data").unwrap();
    first.stop();
    let (backup, clone) = (dir.path().join("backup"), dir.path().join("clone"));
    copy_dir(&one.join("data"), &backup).unwrap();
    // Only servers 1 and 2 get this write.
    let first = Server::of(&one);
    await_mode(first.address, "follower");
    three.stop();
    let mut client = Session::open_soon(first.address).unwrap();
    client.create("/acknowledged", b"").unwrap();
    drop([first, two]);

    fs::remove_dir_all(one.join("data")).unwrap();
    copy_dir(&backup, &one.join("data")).unwrap();
    configure(&one, "");
    assert_has(&one, "/a");
    prepare(&one, 1, &list);
    let (first, _three) = (Server::of(&one), Server::of(&dir.path().join("3")));
    first.await_log("a standalone server has used it since");
    let _two = Server::of(&dir.path().join("2"));
    await_mode(first.address, "follower");
    assert!(has(&first, "/acknowledged"));

    let (one, list) = (clone.join("1"), self::list());
    fs::create_dir_all(&one).unwrap();
    copy_dir(&backup, &one.join("data")).unwrap();
    configure(&one, "");
    create(&one, "/b");
    let servers = [1, 2, 3].map(|id| {
        prepare(&clone.join(id.to_string()), id, &list);
        Server::of(&clone.join(id.to_string()))
    });
    for server in &servers {
        await_mode(server.address, "");
        assert!(has(server, "/a") && has(server, "/b"));
    }
}

#[test]
fn an_empty_standalone_server_does_not_vote_like_an_intact_member() {
    let dir = tempfile::tempdir().unwrap();
    let (one, list) = (dir.path().join("1"), list());
    fs::create_dir(&one).unwrap();
    configure(&one, "");
    let server = Server::of(&one);
    server.session().close().unwrap();
    server.stop();
    prepare(&one, 1, &list);
    let first = Server::of(&one);
    let state = StoredState::read(&OsDisk, &one.join("data/version-2"));
    assert_eq!(
        state.unwrap().unwrap().health.recovering,
        Some(Recovering::EMPTY)
    );
    let others = [2, 3].map(|id| {
        prepare(&dir.path().join(id.to_string()), id, &list);
        Server::of(&dir.path().join(id.to_string()))
    });
    for server in others.iter().chain([&first]) {
        await_mode(server.address, "");
    }
}

#[test]
fn a_server_whose_only_snapshot_is_ahead_of_its_leader_gets_a_new_one() {
    rejoin_an_earlier_leader(&list());
}

#[test]
fn an_observer_without_a_log_that_is_ahead_of_its_leader_gets_a_new_snapshot() {
    let list = list().replacen("participant", "observer", 1);
    rejoin_an_earlier_leader(&format!("{list}syncEnabled=false\n"));
}

/// Server 1 copies its leader's data, and then joins a leader that lacks the end of it.
fn rejoin_an_earlier_leader(list: &str) {
    let dir = tempfile::tempdir().unwrap();
    let one = dir.path().join("1");
    let serves = |server: &Server| await_mode(server.address, "");
    let write = |server: &Server, path| {
        serves(server);
        let mut client = server.session();
        client.create(path, b"").unwrap();
        client.close().unwrap();
    };
    let start = |name: &str| ["2", "3"].map(|id| Server::of(&dir.path().join(name).join(id)));
    let others = new_ensemble(&dir.path().join("later"), list);
    write(&others[0], "/a");
    drop(others.map(Server::stop));
    let mut copy = Command::new("cp");
    copy.args(["-a", "later", "earlier"]).current_dir(&dir);
    output_of(&mut copy).unwrap();
    let others = start("later");
    others.iter().for_each(serves);
    write(&others[0], "/b");
    prepare(&one, 1, list);
    let server = Server::of(&one);
    serves(&server);
    server.stop();
    drop(others.map(Server::stop));
    // The copies lack /b, like a leader that has never received it.
    for id in [2, 3] {
        prepare(&dir.path().join(format!("earlier/{id}")), id, list);
    }
    let _others = start("earlier");
    // Copies don't start without the third voter, unless an operator insists.
    if !list.contains("observer") {
        let config = dir.path().join("earlier/2/zoo.cfg");
        output_of(roo().args(["recover", "--accept-data-loss"]).arg(config)).unwrap();
    }
    let server = Server::of(&one);
    serves(&server);
    assert!(has(&server, "/a") && !has(&server, "/b"));
    let ended = server.stop();
    // It knows that /b was committed if a heartbeat arrived before it stopped.
    let reasons = [
        "this server needs a snapshot",
        "lacks writes that this server",
    ];
    let logs = |words: &str| ended.err.contains(words);
    let is_explained = reasons.into_iter().any(logs);
    assert!(
        is_explained && logs("from the old files in"),
        "{}",
        ended.err
    );
}
