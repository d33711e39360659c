//! Two servers start empty and accept writes, and then the third returns with the old data.

use std::fs;
use std::path::{Path, PathBuf};

use roo_store::disk::OsDisk;
use roo_store::meta;
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::metric_of;
use roo_testkit::session::Session;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{Wait, await_true, await_value};

use super::data_directory::assert_has;
use crate::support::process::{cluster, configure};
use crate::support::{Output, command, file_names};

const SNAPSHOTS: &[&str] = &["forceSnapshotSync=true"];

fn write(member: &Member, prefix: &str, count: usize) {
    let mut client = Session::open_soon(member.address()).unwrap();
    for number in 0..count {
        client
            .create(&format!("/{prefix}{number}"), b"data")
            .unwrap();
    }
}

fn has(member: &Member, path: &str) -> bool {
    let exists = || Session::open(member.address())?.synced(|client| client.exists(path));
    Wait::DEFAULT.until_ok("an answer", exists).unwrap()
}

fn lost_dirs(member: &Member) -> Vec<PathBuf> {
    let names = file_names(member.data_dir()).into_iter();
    let lost = names.filter(|name| name.starts_with("version-2.lost-"));
    lost.map(|name| member.data_dir().join(name)).collect()
}

fn await_metric(member: &Member, value: &str) {
    let get = || metric_of::<String>(member.address(), "roo_lost_commits");
    await_value("the metric", get, |it| it.as_deref() == Some(value));
}

/// Servers 2 and 3 lose `removed` from their directories, and accept `writes` without server 1.
fn diverge(dir: &Path, lines: &[&str], removed: &str, writes: usize) -> Cluster {
    let mut cluster = cluster(&dir.join("cluster"), 3, lines);
    write(&cluster[0], "old", 10);
    for member in &cluster.members {
        let read = || {
            meta::Meta::read(&OsDisk, member.data_dir())
                .unwrap()
                .unwrap()
        };
        await_true("the history is settled", || read().cluster.id.is_settled);
    }
    cluster[0].stop().unwrap();
    cluster.kill_all().unwrap();
    for member in &mut cluster.members[1..] {
        fs::remove_dir_all(member.data_dir().join(removed)).unwrap();
        member.create_data_dir().unwrap();
        fs::write(member.data_dir().join("initialize"), "").unwrap();
        member.launch(&[]).unwrap();
    }
    write(&cluster[1], "new", writes);
    cluster.restart_all().unwrap();
    cluster
}

/// Returns the index of a server whose writes have lost, and the last of them. Either side can win.
fn await_loser(cluster: &Cluster, writes: usize) -> (usize, String) {
    let new = format!("/new{}", writes - 1);
    let (loser, lost, served) = if has(&cluster[0], "/old9") {
        (1, &*new, "/old9")
    } else {
        (0, "/old9", &*new)
    };
    await_metric(&cluster[loser], "1");
    for member in &cluster.members {
        assert!(has(member, served) && !has(member, lost));
    }
    (loser, lost.to_owned())
}

/// Moves the kept files away, which must end the alert, and starts a server with them.
fn release(member: &Member, dir: &Path, lost: &str) {
    fs::create_dir(dir.join("data")).unwrap();
    fs::rename(&lost_dirs(member)[0], dir.join("data/version-2")).unwrap();
    await_metric(member, "0");
    configure(dir, "");
    assert_has(dir, lost);
}

#[test]
fn histories_with_the_same_zxids_are_neither_mixed_nor_deleted() {
    for (removed, writes) in [("version-2", 30), ("", 30), ("version-2", 2)] {
        let dir = tempfile::tempdir().unwrap();
        let cluster = diverge(dir.path(), &[], removed, writes);
        let (loser, lost) = await_loser(&cluster, writes);
        release(&cluster[loser], dir.path(), &lost);
    }
}

#[test]
fn files_and_alert_outlast_restarts_and_snapshots_which_raise_none_themselves() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = diverge(dir.path(), SNAPSHOTS, "version-2", 30);
    let (loser, lost) = await_loser(&cluster, 30);
    for round in 0..4 {
        // The server misses an election, so that it moves its files aside again.
        cluster[loser].stop().unwrap();
        cluster[2].stop().unwrap();
        cluster[2].restart().unwrap();
        write(&cluster[2], &format!("round{round}-"), 1);
        cluster[loser].restart().unwrap();
        assert!(has(&cluster[loser], &format!("/round{round}-0")));
    }
    let member = &cluster[loser];
    assert_eq!(lost_dirs(member).len(), 1);
    assert!(lost_dirs(&cluster[1 - loser]).is_empty());
    await_metric(member, "1");
    assert_contains(
        member.output_since_restart(),
        "has lost acknowledged writes",
    );
    let status = || {
        Output::of(&mut command(
            &member.address().to_string(),
            dir.path(),
            &["status"],
        ))
    };
    await_value("the alert", status, |it| {
        it.code == Some(6) && it.out.contains("keeps them in version-2.lost-")
    });
    release(member, dir.path(), &lost);
}
