//! One `roo recover` for a whole ensemble, and `roo recover --rejoin`.

use std::io::Write as _;

use super::*;
use crate::support::process::terminal;
use crate::support::{Background, copy, file_names};

const SERVES: &str = "The ensemble is serving.";

/// Lets all `N` servers store some writes, and stops them.
fn used<const N: usize>(lines: &str) -> Servers<N> {
    let all = Servers::with(lines);
    let running = all.start_all();
    write(all.address(1), "a");
    for id in 1..=N {
        assert_eq!(count(all.address(id)), WRITES);
    }
    drop(running.map(Server::stop));
    all
}

/// The ids in `/zookeeper/config`.
fn members<const N: usize>(all: &Servers<N>, through: usize) -> Vec<usize> {
    let (address, words) = (
        all.address(through).to_string(),
        ["get", "/zookeeper/config"],
    );
    let config = Output::of(&mut command(&address, all.dir.path(), &words)).out;
    (1..=N)
        .filter(|id| config.contains(&format!("server.{id}=")))
        .collect()
}

#[test]
fn two_new_servers_start_if_the_operator_says_yes_and_the_third_joins_later() {
    let three = ThreeServers::new();
    let _two = [1, 2].map(|id| three.start(id));
    for (answer, code) in [("no", 6), ("yes", 0)] {
        let (mut keyboard, tty) = terminal();
        writeln!(keyboard, "{answer}").unwrap();
        let mut command = with_config("recover", &three.home(1));
        command.stdin(tty.try_clone().unwrap()).stdout(tty);
        assert_eq!(command.status().unwrap().code(), Some(code));
    }
    write(three.address(1), "a");
    let _third = three.start(3);
    three.await_status("3 of 3 voters are in sync");
}

#[test]
fn moved_directories_serve_after_one_command_while_a_voter_is_down() {
    for moved in [&[2][..], &[1, 2]] {
        let three = used::<3>("");
        for id in moved {
            let [data, old] = ["data", "old"].map(|name| three.home(*id).join(name));
            fs::rename(&data, &old).unwrap();
            copy(&old, &data);
        }
        let _two = [1, 2].map(|id| three.start(id));
        recover(&three.home(1), ACCEPT).assert_all(0, &["its directory is a copy", SERVES]);
        assert_eq!(count(three.address(2)), WRITES);
        assert_eq!(members(&three, 2), [1, 2, 3]);
    }
}

/// Only `survivors` are left, which are the first servers. In the end, the others return after all.
fn survive<const N: usize>(survivors: &[usize], lines: &str) {
    let all = used::<N>(lines);
    let start = || Vec::from_iter(survivors.iter().map(|id| all.start(*id)));
    let running = start();
    all.await_status("run `roo recover zoo.cfg`");
    recover(&all.home(1), ACCEPT).assert_all(0, &["Voters:", "Danger:", SERVES]);
    write(all.address(1), "b");
    for server in running {
        server.stop();
    }
    let mut running = start();
    let epoch = write(all.address(1), "c") >> 32;
    for id in survivors.len() + 1..=N {
        running.push(all.start(id));
        assert_eq!(count(all.address(id)), 3 * WRITES);
    }
    assert_eq!(write(all.address(1), "d") >> 32, epoch);
    assert_eq!(members(&all, 1), survivors);
}

/// Keeps a busy machine from causing elections.
const PATIENT: &str = "peer.heartbeatTimeoutMs=30000\n";

#[test]
fn survivors_become_the_voters_with_static_lists() {
    survive::<3>(&[1], PATIENT);
    survive::<5>(&[1, 2], PATIENT);
}

#[test]
fn survivors_become_the_voters_with_reconfig_enabled() {
    let lines = format!("{PATIENT}reconfigEnabled=true\n");
    survive::<3>(&[1], &lines);
    survive::<5>(&[1, 2], &lines);
}

#[test]
fn a_server_that_rejoins_keeps_its_old_files_and_copies_the_data() {
    let three = used::<3>("");
    let home = three.home(2);
    let logs = |dir: &Path| {
        file_names(dir)
            .iter()
            .filter(|it| it.starts_with("log."))
            .count()
    };
    let before = logs(&home.join("data/version-2"));
    let output = recover(&home, &["--rejoin", "--json"]);
    let result: Value = serde_json::from_str(&output.assert_code(0).out).unwrap();
    assert!(file_names(&home.join("data/version-2")).is_empty());
    let _all = three.start_all();
    assert_eq!(count(three.address(2)), WRITES);
    assert_eq!(three.metric(2, "roo_damage_findings"), "0");
    assert_eq!(
        logs(Path::new(result["old_files"][0].as_str().unwrap())),
        before
    );
    recover(&home, &["--rejoin"]).refused(1, "stop it before --rejoin");
}

#[test]
fn a_member_becomes_standalone_only_if_the_operator_accepts_that() {
    let three = used::<3>("");
    let home = three.home(1);
    configure(&home, "");
    Output::of(&mut with_config("server", &home)).refused(3, "roo recover");
    recover(&home, &[]).assert_all(6, &["leaves its ensemble"]);
    recover(&home, ACCEPT).assert_all(0, &["Start the server now"]);
    let server = Server::of(&home);
    assert_eq!(count(server.address), WRITES);
}

fn add_line(home: &Path, line: &str) {
    let config = home.join("zoo.cfg");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(config, format!("{text}{line}\n")).unwrap();
}

/// Three servers with a separate `dataLogDir`, which have stored some writes and were then killed.
fn killed_with_log_disks() -> ThreeServers {
    let three = ThreeServers::new();
    for home in [1, 2, 3].map(|id| three.home(id)) {
        add_line(
            &home,
            &format!("dataLogDir={}", home.join("logs").display()),
        );
    }
    let _running = three.start_all();
    write(three.address(1), "a");
    for id in 1..=3 {
        assert_eq!(count(three.address(id)), WRITES);
    }
    three
}

fn unmount_logs(home: &Path) {
    fs::rename(home.join("logs"), home.join("unmounted")).unwrap();
}

fn mount_logs(home: &Path) {
    fs::remove_dir_all(home.join("logs")).unwrap();
    fs::rename(home.join("unmounted"), home.join("logs")).unwrap();
}

#[test]
fn a_member_recovers_without_its_log_disk_and_again_when_the_disk_returns() {
    let three = killed_with_log_disks();
    unmount_logs(&three.home(3));
    let [_one, _two, third] = three.start_all();
    third.await_log("If a disk should be mounted there");
    write(three.address(3), "b");
    drop(third);
    mount_logs(&three.home(3));
    let logs = three.home(3).join("logs");
    let old = files_by_zxid(&logs, "log").unwrap();
    let _third = three.start(3);
    assert_eq!(count(three.address(3)), 2 * WRITES);
    let mut names = file_names(&logs).into_iter();
    let replaced = logs.join(names.find(|it| it.contains("replaced")).unwrap());
    assert_eq!(file_names(&replaced).len(), old.len());
}

#[test]
fn a_signal_or_a_late_mount_ends_the_wait_for_the_other_servers() {
    let three = killed_with_log_disks();
    let home = three.home(3);
    unmount_logs(&home);
    add_line(&home, "initLimit=3600");
    let start = || {
        let server = Background::start(with_config("server", &home));
        server.await_log("waiting up to");
        server
    };
    let server = start();
    server.signal("TERM");
    let output = server.ended();
    output.assert_code(3).assert_err("is the disk mounted?");
    let server = start();
    mount_logs(&home);
    let output = server.ended();
    output.assert_code(3).assert_err("start the server again");
}

#[test]
fn a_member_without_its_log_disk_changes_nothing_unless_a_quorum_is_serving() {
    let three = killed_with_log_disks();
    let home = three.home(3);
    let config = fs::read(home.join("zoo.cfg")).unwrap();
    let before = contents(&home.join("data/version-2"));
    unmount_logs(&home);
    add_line(&home, "initLimit=3");
    let _one = three.start(1);
    let output = Output::of(&mut with_config("server", &home));
    output.assert_code(3).assert_err("no majority");
    output.assert_err("is the disk mounted?");
    assert_eq!(contents(&home.join("data/version-2")), before);

    mount_logs(&home);
    fs::write(home.join("zoo.cfg"), config).unwrap();
    let _third = three.start(3);
    assert_eq!(count(three.address(3)), WRITES);
    assert_eq!(three.metric(3, "roo_damage_findings"), "0");
}

#[test]
fn a_restored_server_reports_no_damage() {
    let three = used::<3>("");
    let [data, backup] = ["data", "backup"].map(|name| three.home(2).join(name));
    copy(&data, &backup);
    let [_one, two, _three] = three.start_all();
    let last = write(three.address(1), "b");
    let files = three.home(1).join("data/version-2");
    await_true("server 1 knows how far server 2 has come", || {
        let state = StoredState::read(&OsDisk, &files);
        state.ok().flatten().is_some_and(|it| {
            it.witnessed
                .iter()
                .any(|(id, zxid)| id.0 == 2 && zxid.0 >= last)
        })
    });
    two.stop();
    fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data);
    let _two = three.start(2);
    assert_eq!(count(three.address(2)), 2 * WRITES);
    assert_eq!(three.metric(2, "roo_damage_findings"), "0");
}

#[test]
fn a_member_that_returns_from_running_standalone_reports_its_writes() {
    let three = used::<3>("");
    let home = three.home(1);
    let list = fs::read(home.join("zoo.cfg")).unwrap();
    configure(&home, "");
    recover(&home, ACCEPT).assert_code(0);
    let alone = Server::of(&home);
    write(alone.address, "alone");
    alone.stop();
    fs::write(home.join("zoo.cfg"), list).unwrap();
    let _two = [2, 3].map(|id| three.start(id));
    write(three.address(2), "b");
    let _one = three.start(1);
    three.await_status("keeps them in version-2.lost-");
}
