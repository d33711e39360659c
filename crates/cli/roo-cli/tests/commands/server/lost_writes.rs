//! Servers are emptied or restored and accept writes, and then another returns with the old data.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use roo_store::disk::OsDisk;
use roo_store::metadata::meta_file;
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::servers::{metric_of, output_of};
use roo_testkit::session::Session;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{Wait, await_true, await_value};

use super::data_directory::assert_has;
use crate::support::process::{self, cluster, configure};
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

/// Servers 2 and 3 lose `removed` from their directories, and accept `writes` without server 1. Before
/// that, `restarts` raise the epoch of the old data.
fn diverge(dir: &Path, lines: &[&str], removed: &str, writes: usize, restarts: usize) -> Cluster {
    let mut cluster = cluster(&dir.join("cluster"), 3, lines);
    for _ in 0..restarts {
        assert!(has(&cluster[0], "/"));
        cluster.kill_all().unwrap();
        cluster.restart_all().unwrap();
    }
    write(&cluster[0], "old", 10);
    for member in &cluster.members {
        let read = || {
            meta_file::Meta::read(&OsDisk, member.data_dir())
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

fn roo(member: &Member, arguments: &[&str]) -> Output {
    Output::of(&mut command(
        &member.address().to_string(),
        member.data_dir(),
        arguments,
    ))
}

/// Checks that server 1 reports the loss of exactly `/old0` to `/old9`, and that all serve `/new0`.
fn await_loss(cluster: &Cluster) {
    await_metric(&cluster[0], "1");
    for member in &cluster.members {
        assert!(has(member, "/new0") && !has(member, "/old0"));
        await_value(
            "the alert",
            || roo(member, &["status"]),
            |it| it.code == Some(6) && it.out.contains("keeps them in version-2.lost-"),
        );
    }
    let mut list = process::roo();
    list.args(["log", "lost", "--data-dir"])
        .arg(cluster[0].data_dir());
    let lost = Output::of(&mut list).out;
    assert_eq!(lost.matches("/old").count(), 10, "{lost}");
    assert!(
        !lost.contains("/shared") && !lost.contains("/new"),
        "{lost}"
    );
}

/// Moves the kept files away, which must end the alert, and starts a server with them.
fn release(member: &Member, dir: &Path, lost: &str) {
    fs::create_dir(dir.join("data")).unwrap();
    fs::rename(&lost_dirs(member)[0], dir.join("data/version-2")).unwrap();
    await_metric(member, "0");
    let mut list = process::roo();
    list.args(["log", "lost", "--data-dir"])
        .arg(dir.join("data/version-2"));
    assert_contains(Output::of(&mut list).out, lost);
    configure(dir, "");
    assert_has(dir, lost);
}

#[test]
fn histories_with_the_same_zxids_are_neither_mixed_nor_deleted() {
    // In the other tests, the servers keep the files beside `version-2`.
    for (writes, restarts) in [(30, 0), (2, 2)] {
        let dir = tempfile::tempdir().unwrap();
        // A server with a later epoch than the leader's must wait for `syncLimit` until it can join.
        let cluster = diverge(dir.path(), &["syncLimit=3"], "", writes, restarts);
        await_loss(&cluster);
        release(&cluster[0], dir.path(), "/old9");
    }
}

#[test]
fn files_and_alert_outlast_restarts_and_snapshots_which_raise_none_themselves() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = diverge(dir.path(), SNAPSHOTS, "version-2", 30, 0);
    await_loss(&cluster);
    for round in 0..4 {
        // The server misses an election, and gets another snapshot.
        cluster[0].stop().unwrap();
        cluster[2].stop().unwrap();
        cluster[2].restart().unwrap();
        write(&cluster[2], &format!("round{round}-"), 1);
        cluster[0].restart().unwrap();
        assert!(has(&cluster[0], &format!("/round{round}-0")));
    }
    let member = &cluster[0];
    assert_eq!(lost_dirs(member).len(), 1);
    assert!(lost_dirs(&cluster[1]).is_empty());
    await_metric(member, "1");
    assert_contains(
        member.output_since_restart(),
        "has lost acknowledged writes",
    );
    release(member, dir.path(), "/old9");
}

#[test]
fn a_directory_from_before_a_restore_of_all_servers_reports_exactly_the_undone_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster(&dir.path().join("cluster"), 3, SNAPSHOTS);
    let beside = |member: &Member, name| member.data_dir().with_extension(name);
    let exchange = |member: &Member, aside, with| {
        fs::rename(member.data_dir(), beside(member, aside)).unwrap();
        fs::rename(beside(member, with), member.data_dir()).unwrap();
    };
    write(&cluster[0], "shared", 3);
    cluster.kill_all().unwrap();
    for member in &cluster.members {
        output_of(
            Command::new("cp")
                .arg("-a")
                .arg(member.data_dir())
                .arg(beside(member, "backup")),
        )
        .unwrap();
    }
    cluster.restart_all().unwrap();
    write(&cluster[0], "old", 10);
    cluster[0].stop().unwrap();
    cluster.kill_all().unwrap();
    for member in &cluster.members {
        exchange(member, "undone", "backup");
    }
    cluster.restart_all().unwrap();
    write(&cluster[1], "new", 30);
    assert!(has(&cluster[2], "/new0"));
    await_value(
        "the new timeline",
        || roo(&cluster[1], &["status"]).out,
        |it| it.contains("epoch 10") && it.contains("because all servers were restored"),
    );
    cluster[0].stop().unwrap();
    exchange(&cluster[0], "restored", "undone");
    cluster[0].restart().unwrap();
    await_loss(&cluster);
}

#[test]
fn lost_snapshots_are_not_restored_without_their_logs() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = diverge(dir.path(), &[], "version-2", 2, 0);
    await_loss(&cluster);
    let lost = &lost_dirs(&cluster[0])[0];
    for name in file_names(lost)
        .iter()
        .filter(|it| !it.starts_with("snapshot."))
    {
        fs::remove_file(lost.join(name)).unwrap();
    }
    let restore = |dir: &str| roo(&cluster[0], &["restore", dir, "/", "--dry-run"]);
    let lost = lost.to_str().unwrap();
    restore(lost).refused(1, "add --logs");
    let retired = lost.replace(".lost-", ".retired-");
    fs::rename(lost, &retired).unwrap();
    restore(&retired).refused(1, "add --logs");
}
