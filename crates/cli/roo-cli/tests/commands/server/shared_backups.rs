//! Servers that find their continuous backup in use, or as an earlier process has left it.

use std::fs;
use std::path::Path;

use roo_store::disk::OsDisk;
use roo_store::metadata::meta_file::Meta;
use roo_testkit::cluster::Cluster;
use roo_testkit::disk::copy_dir;
use roo_testkit::session::Session;
use roo_testkit::wait::{Wait, await_true};

use crate::support::process::{Server, cluster, cluster_builder, configure, configured, roo};
use crate::support::{Output, contents, copy, file_names};

fn settings(backup: &Path) -> String {
    format!("backup.url={}\nbackup.intervalMs=100\n", backup.display())
}

/// The name of the server's directory in the backup.
fn history(data_dir: &Path) -> String {
    let meta = Meta::read(&OsDisk, data_dir).unwrap().unwrap();
    format!("{:016x}", meta.cluster.id.id)
}

fn show(backup: &Path, words: &[&str]) -> Output {
    Output::of(roo().args(["backup", "show"]).arg(backup).args(words))
}

/// Creates a node, and waits until it's in the server's part of the backup.
fn save(mut client: Session, data_dir: &Path, backup: &Path, path: &str) {
    client.create(path, b"").unwrap();
    await_true("the node is saved", || {
        show(backup, &[path, "--ensemble", &history(data_dir)]).code == Some(0)
    });
}

#[test]
fn a_snapshot_that_is_saved_into_a_continuous_backup_does_not_hide_it() {
    let backup = tempfile::tempdir().unwrap();
    let (backup, home) = (backup.path(), configured(&settings(backup.path())));
    let (server, data) = (Server::of(home.path()), home.path().join("data"));
    save(server.session(), &data, backup, "/before");
    fs::copy(data.join("version-2/snapshot.0"), backup.join("snapshot.0")).unwrap();
    save(server.session(), &data, backup, "/after");
    show(backup, &["/after"]).assert_code(0);
}

/// Two standalone servers' directories with the same history, and the same `backup.url`.
fn twins(backup: &Path) -> [tempfile::TempDir; 2] {
    let dirs = [configured(""), configured("")];
    let server = Server::of(dirs[0].path());
    server.session().create("/shared", b"").unwrap();
    server.stop();
    // A copy keeps its cluster id as long as it has no backup. After one start, it looks like a snapshot of
    // the volume: nothing shows that it's a copy.
    copy(&dirs[0].path().join("data"), &dirs[1].path().join("data"));
    Server::of(dirs[1].path()).stop();
    for dir in &dirs {
        configure(dir.path(), &settings(backup));
    }
    dirs
}

#[test]
fn a_snapshot_of_a_quiet_standalone_servers_volume_gets_a_backup_of_its_own() {
    let backup = tempfile::tempdir().unwrap();
    let (backup, dirs) = (backup.path(), twins(backup.path()));
    let [own, other] = dirs.each_ref().map(|dir| dir.path().join("data"));
    let original = history(&own);
    assert_eq!(history(&other), original);
    // A long lease, so that it doesn't expire on a busy machine.
    configure(dirs[0].path(), &settings(backup).replace("=100", "=2000"));
    let production = Server::of(dirs[0].path());
    await_true("the backup has begun", || {
        show(backup, &["/shared"]).code == Some(0)
    });
    let clone = Server::of(dirs[1].path());
    save(clone.session(), &other, backup, "/test");
    show(backup, &["/test", "--ensemble", &original]).refused(1, "does not exist");
    show(backup, &["/test"]).refused(1, "--ensemble");
    save(production.session(), &own, backup, "/real");
    assert_eq!(history(&own), original);
}

#[test]
fn a_standalone_server_that_has_gone_back_in_time_begins_a_new_backup() {
    let backup = tempfile::tempdir().unwrap();
    let (backup, dirs) = (backup.path(), twins(backup.path()));
    let [newer, older] = dirs.each_ref().map(|dir| dir.path().join("data"));
    let server = Server::of(dirs[0].path());
    save(server.session(), &newer, backup, "/undone");
    server.stop();
    let before = contents(&backup.join(history(&newer)));
    let server = Server::of(dirs[1].path());
    let mut client = server.session();
    for number in 0..5 {
        client.create(&format!("/{number}"), b"").unwrap();
    }
    save(client, &older, backup, "/later");
    assert!(contents(&backup.join(history(&newer))) == before);
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "slow")]
fn a_standalone_server_continues_its_backup_after_a_stop_a_crash_and_as_an_ensemble() {
    let dir = tempfile::tempdir().unwrap();
    let (backup, home) = (dir.path().join("backup"), dir.path().join("alone"));
    fs::create_dir(&home).unwrap();
    configure(&home, &settings(&backup));
    let data = home.join("data");
    let server = Server::of(&home);
    save(server.session(), &data, &backup, "/first");
    let original = history(&data);
    server.stop();
    for path in ["/stopped", "/crashed"] {
        let server = Server::of(&home);
        save(server.session(), &data, &backup, path);
    }
    // Versions up to 0.6.0 have written the same objects, but no leases.
    fs::remove_dir_all(backup.join(&original).join("leases")).unwrap();
    let server = Server::of(&home);
    save(server.session(), &data, &backup, "/upgraded");
    server.stop();

    let lines = settings(&backup);
    let builder = cluster_builder(&dir.path().join("grown"), 3);
    let mut grown = builder
        .settings(&Vec::from_iter(lines.lines()))
        .prepare()
        .unwrap();
    // Otherwise the new servers get the file `initialize`, and may elect a leader without the data.
    for server in 0..3 {
        grown[server].create_data_dir().unwrap();
    }
    for name in ["version-2", "roo.meta"] {
        fs::rename(data.join(name), grown[0].data_dir().join(name)).unwrap();
    }
    grown.launch(&[]).unwrap();
    grown.settle(Wait::DEFAULT).unwrap();
    let client = Session::open_soon(grown[0].address()).unwrap();
    save(client, grown[0].data_dir(), &backup, "/grown");
    assert_eq!(history(grown[0].data_dir()), original);
}

/// Whether the backup has leases, and all are from the last epoch of this server.
fn has_only_lease(data: &Path, backup: &Path) -> bool {
    let state = fs::read_to_string(data.join("version-2/roo.state")).unwrap();
    let epoch = state.lines().rfind(|it| it.starts_with("lineage="));
    let token = format!("lease.{:0>16}.", epoch.unwrap().split(' ').nth(1).unwrap());
    let leases = backup.join(history(data)).join("leases");
    if !leases.exists() {
        return false;
    }
    // A name with `#` is an upload that hasn't finished, and never will if its server was killed.
    let mut names = file_names(&leases);
    names.retain(|it| !it.contains('#'));
    !names.is_empty() && names.iter().all(|it| it.starts_with(&token))
}

#[test]
fn an_ensemble_keeps_its_lease_under_a_new_leader() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let lines = settings(&backup);
    let mut servers = cluster(dir.path(), 3, &Vec::from_iter(lines.lines()));
    for _ in 0..2 {
        await_true("only the leader's term has a lease", || {
            let leader = servers.settle(Wait::DEFAULT).unwrap();
            has_only_lease(servers[leader].data_dir(), &backup)
        });
        let leader = servers.await_leader().unwrap();
        servers[leader].kill().unwrap();
        servers.await_leader().unwrap();
        servers[leader].launch(&[]).unwrap();
    }
}

#[test]
#[cfg_attr(not(feature = "full"), ignore = "slow")]
fn a_clone_of_a_clone_recognises_productions_backup_under_another_name() {
    let dir = tempfile::tempdir().unwrap();
    let [backup, own, alias] = ["backup", "own", "alias"].map(|it| dir.path().join(it));
    let start = |name: &str, from: Option<&Path>, backup: &Path| {
        let lines = settings(backup) + "standaloneEnabled=false";
        let builder = cluster_builder(&dir.path().join(name), 1);
        let mut servers = builder
            .settings(&Vec::from_iter(lines.lines()))
            .prepare()
            .unwrap();
        if let Some(from) = from {
            copy_dir(from, servers[0].data_dir()).unwrap();
        }
        servers.launch(&[]).unwrap();
        servers
    };
    let save_and_stop = |servers: &mut Cluster, backup: &Path, path| {
        let client = Session::open_soon(servers[0].address()).unwrap();
        save(client, servers[0].data_dir(), backup, path);
        servers[0].stop().unwrap();
    };
    let mut production = start("production", None, &backup);
    save_and_stop(&mut production, &backup, "/real");
    let mut clone = start("clone", Some(production[0].data_dir()), &own);
    save_and_stop(&mut clone, &own, "/test");
    std::os::unix::fs::symlink(&backup, &alias).unwrap();
    let before = contents(&backup);
    for (name, from, url) in [
        ("second", &clone, &backup),
        ("aliased", &production, &alias),
    ] {
        let servers = start(name, Some(from[0].data_dir()), url);
        await_true("the clone says why it saves nothing", || {
            servers[0].output().contains("belongs to other servers")
        });
        assert!(contents(&backup) == before);
    }
}
