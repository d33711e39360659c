//! Data directories that are missing, copied, or readable by other users.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::origins::list;
use super::slow_disk::prepare;
use super::starting::assert_refused;
use crate::support::process::{Server, configure, configured, roo};
use crate::support::{Output, command, copy, file_names, paths_below};

/// Starts the server, creates a node, and stops the server.
pub(crate) fn create(dir: &Path, path: &str) {
    let server = Server::of(dir);
    let mut client = server.session();
    client.create(path, b"data").unwrap();
    drop(client);
    assert_eq!(server.stop().code, Some(0));
}

pub(crate) fn assert_has(dir: &Path, path: &str) {
    let server = Server::of(dir);
    let mut client = server.session();
    assert_eq!(client.get(path).unwrap(), b"data");
}

#[test]
fn an_unmounted_log_disk_prevents_the_start_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().join("logs");
    configure(dir.path(), &format!("dataLogDir={}\n", logs.display()));
    create(dir.path(), "/a");
    // The disk isn't mounted, but its mount point exists.
    let unmounted = dir.path().join("unmounted");
    for mount in [logs.clone(), logs.join("version-2")] {
        fs::rename(&mount, &unmounted).unwrap();
        fs::create_dir(&mount).unwrap();
        let words = ["logs", "are missing", "is the disk mounted?", "roo recover"];
        assert_refused(dir.path(), &words);
        fs::remove_dir_all(&mount).unwrap();
        fs::rename(&unmounted, &mount).unwrap();
    }
    assert_has(dir.path(), "/a");
}

#[test]
fn a_standalone_server_whose_files_are_gone_only_starts_empty_on_an_operators_order() {
    let dir = configured("");
    let (files, away) = (dir.path().join("data/version-2"), dir.path().join("away"));
    create(dir.path(), "/a");
    fs::rename(&files, &away).unwrap();
    for _ in 0..2 {
        assert_refused(dir.path(), &["it's empty", "initialize"]);
    }
    fs::remove_dir_all(&files).unwrap();
    fs::rename(&away, &files).unwrap();
    assert_has(dir.path(), "/a");

    fs::remove_dir_all(&files).unwrap();
    fs::write(dir.path().join("data/initialize"), "").unwrap();
    create(dir.path(), "/a");
    fs::remove_dir_all(&files).unwrap();
    let mut recover = roo();
    recover.args(["recover", "--accept-data-loss"]);
    Output::of(recover.arg(dir.path().join("zoo.cfg"))).assert_code(0);
    create(dir.path(), "/a");
    // Nothing is left that a new server could be mistaken about.
    fs::remove_dir_all(dir.path().join("data")).unwrap();
    create(dir.path(), "/a");
}

#[test]
fn only_logs_that_begin_with_the_first_transaction_need_no_snapshot() {
    let dir = configured("");
    create(dir.path(), "/a");
    let data = dir.path().join("data");
    // Apache's server has no such files.
    fs::remove_file(data.join("version-2/roo.state")).unwrap();
    fs::remove_file(data.join("roo.meta")).unwrap();
    let remove = |prefix: &str| {
        for entry in fs::read_dir(data.join("version-2")).unwrap() {
            let entry = entry.unwrap();
            if entry.file_name().to_string_lossy().starts_with(prefix) {
                fs::remove_file(entry.path()).unwrap();
            }
        }
    };
    remove("snapshot.");
    assert_has(dir.path(), "/a");
    create(dir.path(), "/b");
    remove("snapshot.");
    fs::remove_file(data.join("version-2/log.1")).unwrap();
    assert_refused(dir.path(), &["there is no snapshot"]);
}

#[test]
fn a_forgotten_log_directory_can_be_set_later() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let logs = format!("dataLogDir={}\n", dir.path().join("logs").display());
    configure(dir.path(), &logs);
    create(dir.path(), "/a");
    // Apache's server has no such files.
    fs::remove_file(data.join("roo.meta")).unwrap();
    fs::remove_file(dir.path().join("logs/version-2/roo.pair")).unwrap();
    fs::remove_file(data.join("version-2/roo.state")).unwrap();
    configure(dir.path(), "");
    let errors = Server::of(dir.path()).stop().err;
    let found = data.join("version-2/snapshot.0");
    let advice = format!("only a copy of {}", found.display());
    assert!(errors.contains(&advice), "{errors}");

    create(dir.path(), "/b");
    // This start writes a newer snapshot.
    create(dir.path(), "/c");
    fs::remove_file(data.join("roo.meta")).unwrap();
    for file in fs::read_dir(data.join("version-2")).unwrap() {
        let file = file.unwrap().path();
        if file != found {
            fs::remove_file(file).unwrap();
        }
    }
    configure(dir.path(), &logs);
    assert_has(dir.path(), "/a");
}

#[test]
fn a_moved_or_emptied_newest_log_prevents_the_start_and_loses_nothing() {
    let dir = configured("preAllocSize=64\n");
    create(dir.path(), "/a");
    let log = dir.path().join("data/version-2/log.1");
    let moved = dir.path().join("log.1");
    fs::rename(&log, &moved).unwrap();
    let words = ["it was synced up to", "put it back", "roo recover"];
    assert_refused(dir.path(), &words);
    fs::write(&log, "").unwrap();
    assert_refused(dir.path(), &words);
    fs::rename(&moved, &log).unwrap();
    assert_has(dir.path(), "/a");
}

#[test]
fn a_snapshot_with_the_content_of_an_older_one_is_not_used() {
    let dir = configured("preAllocSize=64\n");
    create(dir.path(), "/a");
    // The session and the node have taken two zxids.
    let files = dir.path().join("data/version-2");
    fs::copy(files.join("snapshot.0"), files.join("snapshot.2")).unwrap();
    assert_has(dir.path(), "/a");
}

#[test]
fn members_without_their_data_are_not_advised_to_vote() {
    let dir = tempfile::tempdir().unwrap();
    prepare(dir.path(), 1, &format!("db.autocreate=false\n{}", list()));
    let words = [
        "is the disk mounted?",
        "Only if this ensemble has never held data",
    ];
    assert_refused(dir.path(), &words);
}

#[test]
fn a_server_that_starts_on_a_backup_removes_nothing_from_it() {
    let dir = configured("autopurge.purgeInterval=0\npreAllocSize=64\n");
    for number in 0..7 {
        create(dir.path(), &format!("/{number}"));
    }
    let backup = tempfile::tempdir().unwrap();
    let data = backup.path().join("data");
    copy(&dir.path().join("data"), &data);
    let files = || BTreeSet::from_iter(file_names(&data.join("version-2")));
    let before = files();
    assert!(before.len() > 12, "{before:?}");
    for keys in [
        "",
        "autopurge.purgeInterval=1s\nautopurge.snapRetainCount=3\n",
    ] {
        configure(backup.path(), &format!("preAllocSize=64\n{keys}"));
        // The next start creates a snapshot of these records and then deletes old files.
        create(backup.path(), &format!("/a{}", keys.len()));
        create(backup.path(), &format!("/b{}", keys.len()));
        assert!(files().is_superset(&before), "{:?}", files());
    }
    // Files that this server has written are deleted as usual.
    assert!(files().len() < before.len() + 12, "{:?}", files());
}

#[test]
fn without_an_autopurge_key_a_node_that_was_deleted_today_stays_in_the_files() {
    let dir = configured("preAllocSize=64\n");
    create(dir.path(), "/precious");
    let server = Server::of(dir.path());
    let address = server.address.to_string();
    Output::of(&mut command(&address, dir.path(), &["delete", "/precious"])).assert_code(0);
    server.stop();
    // Each start takes a snapshot, and purges.
    for number in 0..6 {
        create(dir.path(), &format!("/{number}"));
    }
    let mut show = roo();
    show.args(["log", "show", "/precious", "--data-dir"]);
    let shown = Output::of(show.arg(dir.path().join("data")));
    shown.assert_out("/precious  created");
    shown.assert_out("/precious  deleted");
}

#[test]
fn files_of_the_server_are_private_to_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().join("logs");
    configure(dir.path(), &format!("dataLogDir={}\n", logs.display()));
    create(dir.path(), "/a");
    let roots = [dir.path().join("data"), logs];
    let mut paths: Vec<_> = roots.iter().flat_map(|root| paths_below(root)).collect();
    paths.extend(roots);
    for path in &paths {
        let mode = fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let expected = if path.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(mode, expected, "{}", path.display());
    }
    assert!(paths.len() >= 10, "{paths:?}");
}
