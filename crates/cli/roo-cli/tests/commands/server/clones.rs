//! Copies of an ensemble's directories that start with other addresses, and what looks like that.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use roo_testkit::cluster::{Cluster, Member, Role};
use roo_testkit::disk::copy_dir;
use roo_testkit::session::{Change, Session};
use roo_testkit::wait::{Wait, await_true};

use crate::support::process::{cluster, kind, roo};
use crate::support::{Output, contents};

const RECONFIG: &[&str] = &["reconfigEnabled=true", "skipACL=yes"];

fn production(dir: &Path, size: usize, lines: &[&str]) -> Cluster {
    let cluster = cluster(&dir.join("production"), size, lines);
    session(&cluster[0]).create("/data", b"").unwrap();
    assert_serves(&cluster);
    cluster
}

fn prepare(dir: &Path, size: usize, lines: &[&str]) -> Cluster {
    let builder = Cluster::builder(&dir.join("clone")).servers(kind(), size);
    builder.settings(lines).prepare().unwrap()
}

fn session(member: &Member) -> Session {
    Session::open_soon(member.address()).unwrap()
}

fn assert_serves(cluster: &Cluster) {
    for member in cluster.running() {
        let read = || Session::open(member.address())?.synced(|it| it.exists("/data"));
        assert!(Wait::DEFAULT.until_ok("an answer", read).unwrap());
    }
}

/// Stops the servers, and listens on their peer ports instead.
fn intercept(cluster: &mut Cluster) -> Vec<TcpListener> {
    for member in cluster.members.iter_mut().filter(|it| it.is_running()) {
        member.stop().unwrap();
    }
    let listen = |member: &Member| TcpListener::bind(member.peers()).unwrap();
    cluster.members.iter().map(listen).collect()
}

/// Checks that a clone serves the data, also after a restart, and neither contacts nor names
/// production.
fn assert_separate(clone: &mut Cluster, production: &[TcpListener]) {
    for _ in 0..2 {
        clone.launch(&[]).unwrap();
        clone.await_ready().unwrap();
        assert_serves(clone);
        for member in clone.running() {
            let config = session(member).get("/zookeeper/config").unwrap();
            let config = String::from_utf8(config).unwrap();
            for listener in production {
                listener.set_nonblocking(true).unwrap();
                assert!(listener.accept().is_err(), "production was contacted");
                let address = listener.local_addr().unwrap();
                assert!(!config.contains(&format!("{address}:")), "{config}");
            }
        }
        clone.kill_all().unwrap();
    }
}

#[test]
fn copies_form_a_separate_ensemble_of_any_size() {
    let dir = tempfile::tempdir().unwrap();
    let mut production = production(dir.path(), 3, &[]);
    let listeners = intercept(&mut production);
    let member: &[&str] = &["standaloneEnabled=false"];
    for (sources, lines) in [
        (&[0][..], &[][..]),
        (&[0], member),
        (&[0, 1], member),
        (&[2, 2, 0, 1], member),
    ] {
        let mut clone = prepare(dir.path(), sources.len(), lines);
        for (member, source) in clone.members.iter().zip(sources) {
            copy_dir(production[*source].data_dir(), member.data_dir()).unwrap();
        }
        assert_separate(&mut clone, &listeners);
    }
}

#[test]
fn a_reconfiguration_in_the_copied_files_does_not_lead_back_to_production() {
    let dir = tempfile::tempdir().unwrap();
    let mut production = production(dir.path(), 3, RECONFIG);
    // The copy of this server gets the record from its leader's log.
    production[2].stop().unwrap();
    production.settle(Wait::DEFAULT).unwrap();
    let observer = production[2].full_line(Role::Observer);
    let reply = session(&production[0]).reconfig(&Change::joining(&observer));
    assert_eq!(reply.unwrap().error, 0);
    let config = session(&production[0]).get("/zookeeper/config").unwrap();
    let listeners = intercept(&mut production);
    for lines in [RECONFIG, &[]] {
        let lines = [lines, &["snapshotSizeFactor=1000"]].concat();
        let mut clone = prepare(dir.path(), 3, &lines);
        for (original, member) in production.members.iter().zip(&clone.members) {
            copy_dir(original.data_dir(), member.data_dir()).unwrap();
        }
        // Servers write this file if zoo.cfg is read-only.
        fs::write(clone[0].data_dir().join("roo.dynamic"), &config).unwrap();
        assert_separate(&mut clone, &listeners);
    }
}

#[test]
fn copies_at_block_level_serve_if_they_are_a_quorum() {
    for lines in [&[], RECONFIG] {
        let dir = tempfile::tempdir().unwrap();
        let mut production = production(dir.path(), 3, lines);
        let listeners = intercept(&mut production);
        let mut clone = prepare(dir.path(), 2, lines);
        for (original, member) in production.members.iter().zip(&clone.members) {
            // The files keep their inodes, as in a snapshot of a volume.
            fs::rename(original.data_dir(), member.data_dir()).unwrap();
        }
        assert_separate(&mut clone, &listeners);
    }
}

#[test]
fn a_member_that_lists_only_itself_never_leads_alone() {
    let dir = tempfile::tempdir().unwrap();
    let mut production = production(dir.path(), 3, &["standaloneEnabled=false"]);
    let member = &mut production[0];
    member.stop().unwrap();
    member.list = vec![prepare(dir.path(), 1, &[])[0].line(member.role)];
    member.configure(&[]).unwrap();
    let output = Output::of(roo().arg("server").arg(member.config_file()));
    output.assert_code(3);
    output.assert_err("too few of those servers for a quorum");

    // It moves to a new disk, and spells its address differently.
    for host in ["0.0.0.0", "localhost"] {
        let old = dir.path().join(host);
        fs::rename(member.data_dir(), &old).unwrap();
        copy_dir(&old, member.data_dir()).unwrap();
        member.list = vec![member.line(member.role).replace("127.0.0.1", host)];
        member.launch(&[]).unwrap();
        member.await_mode("follower").unwrap();
        member.stop().unwrap();
    }
}

#[test]
fn all_addresses_can_change_in_a_rolling_restart_or_without_one_server() {
    let dir = tempfile::tempdir().unwrap();
    let mut production = production(dir.path(), 3, &[]);
    for index in 0..3 {
        let member = &mut production[index];
        member.stop().unwrap();
        for line in &mut member.list {
            *line = line.replace("127.0.0.1", "localhost");
        }
        member.launch(&[]).unwrap();
        production.settle(Wait::DEFAULT).unwrap();
    }
    production.kill_all().unwrap();
    let renumbered = prepare(dir.path(), 3, &[]);
    for member in &mut production.members[..2] {
        member.list.clone_from(&renumbered[0].list);
        member.launch(&[]).unwrap();
    }
    assert_serves(&production);
}

#[test]
fn a_clone_saves_nothing_in_the_backup_of_production() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    fs::create_dir(&backup).unwrap();
    let url = format!("backup.url={}", backup.display());
    let lines = [url.as_str(), "standaloneEnabled=false"];
    let mut production = production(dir.path(), 1, &lines);
    let used = production[0].data_dir().join("roo.meta");
    await_true("the backup has begun", || {
        fs::read_to_string(&used).unwrap().contains("\nbackup=")
    });
    production[0].stop().unwrap();
    let before = contents(&backup);
    for keeps_inodes in [false, true] {
        let mut clone = prepare(dir.path(), 1, &lines);
        let (from, to) = (production[0].data_dir(), clone[0].data_dir());
        if keeps_inodes {
            fs::rename(from, to).unwrap();
        } else {
            copy_dir(from, to).unwrap();
        }
        clone.launch(&[]).unwrap();
        assert_serves(&clone);
        await_true("the clone says why it saves nothing", || {
            clone[0]
                .output()
                .contains("set backup.url to another location")
        });
        assert!(contents(&backup) == before);
    }
}
