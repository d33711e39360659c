//! Feeds and caches that follow while the servers go back to copies of their files.

use std::path::Path;

use roo_client::feed::Feed;
use roo_client::recipes::{ConfigCache, ConfigWatcher};
use roo_client::{Client, ErrorKind, Options};
use roo_testkit::cluster::Cluster;
use roo_testkit::disk::copy_dir;
use roo_testkit::session::Session;
use roo_testkit::wait::{LONG_TIMEOUT, WAIT_TIMEOUT};
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::support::process::cluster;
use crate::support::{Output, args, command};

/// Servers with the node `/conf/app`.
fn servers(dir: &Path, size: usize, lines: &[&str]) -> Cluster {
    let cluster = cluster(&dir.join("servers"), size, lines);
    let mut session = session(&cluster);
    session.create("/conf", b"").unwrap();
    session.create("/conf/app", b"good").unwrap();
    cluster
}

fn session(cluster: &Cluster) -> Session {
    Session::open_soon(cluster[0].address()).unwrap()
}

/// Takes a backup, and then makes the change that the restore will undo.
fn back_up_and_break(cluster: &Cluster) {
    cluster.running().for_each(|it| it.freeze().unwrap());
    for dir in cluster.running().map(|it| it.data_dir()) {
        copy_dir(dir, &dir.with_extension("saved")).unwrap();
    }
    cluster.running().for_each(|it| it.thaw().unwrap());
    session(cluster).set("/conf/app", b"bad").unwrap();
}

fn restore(cluster: &mut Cluster) {
    cluster.kill_all().unwrap();
    for dir in cluster.members.iter().map(|it| it.data_dir()) {
        copy_dir(&dir.with_extension("saved"), dir).unwrap();
    }
    cluster.restart_all().unwrap();
    cluster.await_ready().unwrap();
}

/// Writes outside of `/conf`, to raise the zxid.
fn write_elsewhere(cluster: &Cluster, count: usize) {
    let mut session = session(cluster);
    for _ in 0..count {
        session.set("/", b"").unwrap();
    }
}

fn run(cluster: &Cluster, dir: &Path, line: &str) -> Output {
    let hosts = cluster[0].address().to_string();
    Output::of(&mut command(&hosts, dir, &args(line)))
}

/// The command that prints the next change from now on.
fn watch_from_now(cluster: &Cluster, dir: &Path) -> String {
    let listing = run(cluster, dir, "watch --list --count 0 /conf");
    let position = listing.out.split_whitespace().last().unwrap();
    format!("watch --since {position} --count 1 --value /conf")
}

#[test]
fn a_position_is_valid_on_a_server_that_loaded_a_snapshot_and_has_no_digests() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = servers(dir.path(), 3, &[]);
    run(&cluster, dir.path(), "delete /conf/app").assert_code(0);
    write_elsewhere(&cluster, 3);
    cluster[0].stop().unwrap();
    cluster[0].wipe().unwrap();
    cluster[0].launch(&["digest.enabled=false"]).unwrap();
    cluster.await_ready().unwrap();
    let watch = watch_from_now(&cluster, dir.path());
    session(&cluster).set("/conf", b"next").unwrap();
    let other = cluster[1].address().to_string();
    Output::of(&mut command(&other, dir.path(), &args(&watch))).assert_out("next");
}

#[test]
fn caches_get_the_restored_data_in_the_same_session() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = servers(dir.path(), 1, &["maxSessionTimeout=600000"]);
    let hosts = cluster[0].address().to_string();
    let scenario = async {
        let options = Options::default().with_session_timeout(LONG_TIMEOUT);
        let client = Client::connect(&hosts, options).await.unwrap();
        back_up_and_break(&cluster);
        let mut cache = ConfigCache::open(&client, "/conf").await.unwrap();
        let mut watcher = ConfigWatcher::new(&client, "/conf/app");
        assert_eq!(watcher.next().await.unwrap().unwrap().data, "bad");
        let mut feed = Feed::from_now(&client, "/conf").await.unwrap();
        restore(&mut cluster);
        write_elsewhere(&cluster, 50);
        let error = feed.next().await.unwrap_err();
        assert_eq!(*error.kind(), ErrorKind::HistoryGone);
        assert_eq!(cache.changed().await.unwrap().len(), 1);
        assert_eq!(cache.tree().data("/conf/app").unwrap()[..], *b"good");
        assert_eq!(watcher.next().await.unwrap().unwrap().data, "good");
    };
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(WAIT_TIMEOUT, scenario).await.unwrap() });
}
