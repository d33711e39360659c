//! `roo member add`, `remove` and `replace`, and servers whose zoo.cfg and data disagree about the members.

use std::fs;
use std::path::Path;
use std::process::Command;

use roo_proto::ensemble::Ensemble;
use roo_testkit::cluster::{Cluster, Member};
use roo_testkit::disk::copy_dir;
use roo_testkit::session::{Change, Session};
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{Wait, await_true, await_value};

use crate::interface::assert_fields;
use crate::support::process::{cluster_builder, roo};
use crate::support::{Output, args};

const DYNAMIC: &str = "reconfigEnabled=true";
const SUPERUSER: &str =
    "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// Prepares four servers. The functions below take their indexes, which are one less than their ids.
fn prepare(dir: &Path, lines: &[&str]) -> Cluster {
    let builder = cluster_builder(&dir.join("servers"), 4);
    builder
        .settings(&["standaloneEnabled=false", SUPERUSER])
        .settings(lines)
        .prepare()
        .unwrap()
}

fn line(member: &Member) -> String {
    member.full_line(member.role)
}

/// Starts or restarts `servers` with a new zoo.cfg that names the servers `listed`.
fn launch(cluster: &mut Cluster, servers: &[usize], listed: &[usize]) {
    let list = Vec::from_iter(listed.iter().map(|at| line(&cluster[*at])));
    for at in servers {
        let member = &mut cluster[*at];
        member.kill().unwrap();
        member.create_data_dir().unwrap();
        member.list.clone_from(&list);
        member.launch(&[]).unwrap();
    }
}

fn start(cluster: &mut Cluster, servers: &[usize]) {
    launch(cluster, servers, servers);
    cluster.settle(Wait::DEFAULT).unwrap();
}

fn command(member: &Member, words: &str) -> Command {
    let mut command = roo();
    command.env("ROO_AUTH", "digest:super:test");
    command
        .args(args(words))
        .args(["--server", &member.address().to_string()]);
    command
}

fn run(member: &Member, words: &str) -> Output {
    Output::of(&mut command(member, words))
}

fn write(member: &Member, path: &str) {
    Session::open_soon(member.address())
        .unwrap()
        .create(path, b"")
        .unwrap();
}

fn read(member: &Member, path: &str) -> String {
    let get = || Session::open(member.address())?.synced(|it| it.get(path));
    String::from_utf8(Wait::DEFAULT.until_ok(path, get).unwrap()).unwrap()
}

/// Waits until all running servers have exactly these members.
fn await_members(cluster: &Cluster, expected: &[usize]) {
    let lines = Vec::from_iter(expected.iter().map(|at| line(&cluster[*at])));
    let expected = Ensemble::parse(&lines.join("\n")).unwrap().members;
    for member in cluster.running() {
        let config = || read(member, "/zookeeper/config");
        await_value("the members", config, |it| {
            Ensemble::parse(it).unwrap().members == expected
        });
    }
}

#[test]
fn a_server_restored_from_when_it_was_standalone_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = cluster_builder(&dir.path().join("servers"), 3)
        .prepare()
        .unwrap();
    launch(&mut cluster, &[0], &[]);
    write(&cluster[0], "/early");
    cluster[0].stop().unwrap();
    let backup = dir.path().join("backup");
    copy_dir(cluster[0].data_dir(), &backup).unwrap();
    start(&mut cluster, &[0, 1, 2]);
    write(&cluster[1], "/late");
    cluster[0].stop().unwrap();
    fs::remove_dir_all(cluster[0].data_dir()).unwrap();
    fs::rename(backup, cluster[0].data_dir()).unwrap();
    cluster[0].restart().unwrap();
    read(&cluster[0], "/early");
    read(&cluster[0], "/late");
}

#[test]
fn a_list_from_before_a_reconfig_does_not_make_a_server_wait() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = prepare(dir.path(), &[DYNAMIC, "skipACL=yes"]);
    start(&mut cluster, &[0, 1, 2]);
    run(&cluster[0], "leader transfer 1").assert_code(0);
    cluster.settle(Wait::DEFAULT).unwrap();
    run(&cluster[0], "reconfig -remove 2,3").assert_code(0);
    write(&cluster[0], "/data");
    cluster.kill_all().unwrap();
    launch(&mut cluster, &[0], &[0, 1, 2]);
    read(&cluster[0], "/data");
}

#[test]
fn a_waiting_server_is_shown_and_the_leader_can_be_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = prepare(dir.path(), &[]);
    start(&mut cluster, &[0, 1]);
    let mut all = vec![0, 1, 2];
    launch(&mut cluster, &[2], &all);
    await_value(
        "the status",
        || run(&cluster[0], "status"),
        |it| it.out.contains("server 3 at 127.0.0.1 waits"),
    );
    assert_eq!(cluster[2].mode(), None);
    let add = format!("--json member add {}", line(&cluster[2]));
    assert_fields("member add", &run(&cluster[0], &add).assert_code(0).out);
    await_value(
        "the event",
        || run(&cluster[0], "events"),
        |it| it.out.contains("the members changed: added server 3"),
    );
    await_value(
        "one setting per line",
        || run(&cluster[0], "doctor"),
        |it| it.out.contains("\nserver.2="),
    );
    let leader = all.remove(cluster.await_leader().unwrap());
    run(&cluster[0], &format!("member remove {}", leader + 1)).assert_code(0);
    await_true("the removed server waits", || {
        cluster[leader].output().contains("this server waits")
    });
    cluster[leader].stop().unwrap();
    await_members(&cluster, &all);

    // Once all members run with the current list, an earlier one is a request again.
    let before = read(&cluster[all[0]], "/zookeeper/config");
    cluster.kill_all().unwrap();
    start(&mut cluster, &all);
    await_true("the marks are cleared", || {
        read(&cluster[all[0]], "/zookeeper/config") != before
    });
    start(&mut cluster, &[0, 1, 2]);
    await_members(&cluster, &[0, 1, 2]);
}

#[test]
fn strangers_and_harmful_changes_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = prepare(dir.path(), &["skipACL=yes"]);
    start(&mut cluster, &[0, 1, 2]);
    cluster[2].stop().unwrap();
    cluster.settle(Wait::DEFAULT).unwrap();
    for member in cluster.running() {
        fs::remove_file(member.data_dir().join("roo.token")).unwrap();
    }
    let mut stranger = command(&cluster[0], "member remove 3");
    Output::of(stranger.env("ROO_AUTH", "digest:super:guess"))
        .refused(1, "needs the operator's credentials");
    for (words, why) in [
        ("remove 2", "too few voters"),
        ("remove 9", "there is no server 9"),
        ("replace 9 4=h:1", "there is no server 9"),
        ("add 2=h:1", "already a voter"),
        ("replace 2 2=h:1", "still running"),
    ] {
        run(&cluster[0], &format!("member {words}")).refused(1, why);
    }
    let mut session = Session::open_soon(cluster[0].address()).unwrap();
    let reply = session.reconfig(&Change::joining(&line(&cluster[2])));
    assert_ne!(reply.unwrap().error, 0);
    run(&cluster[0], "member remove 3").assert_code(0);
}

#[test]
fn a_host_with_another_name_joins_with_tls() {
    for id in [3, 4] {
        let dir = tempfile::tempdir().unwrap();
        for words in ["cert ca", "cert server 127.0.0.1", "cert server localhost"] {
            Output::of(roo().args(args(words)).current_dir(&dir)).assert_code(0);
        }
        let store = |kind: &str, name: &str| {
            format!(
                "ssl.quorum.{kind}Store.location={}/{name}.pem",
                dir.path().display()
            )
        };
        let (trust, key) = (store("trust", "ca"), store("key", "server-127.0.0.1"));
        let mut cluster = prepare(dir.path(), &["sslQuorum=true", &trust, &key]);
        start(&mut cluster, &[0, 1, 2]);
        write(&cluster[0], "/data");
        cluster[2].stop().unwrap();
        cluster.settle(Wait::DEFAULT).unwrap();

        cluster[3].id = id;
        let new = line(&cluster[3]).replacen("127.0.0.1", "localhost", 1);
        cluster[3].list = vec![line(&cluster[0]), line(&cluster[1]), new.clone()];
        cluster[3].settings.pop();
        cluster[3].create_data_dir().unwrap();
        cluster[3]
            .launch(&[&store("key", "server-localhost")])
            .unwrap();
        await_true("the refusal names the command", || {
            cluster[3].output().contains("roo member replace")
        });
        run(&cluster[0], &format!("member replace 3 {new}")).assert_code(0);
        cluster[1].kill().unwrap();
        read(&cluster[3], "/data");
    }
}

/// Starts two members whose lines have no client address, and a third server whose line has one.
fn start_with_one_client_address(cluster: &mut Cluster) {
    let mut list = Vec::from_iter((0..2).map(|at| cluster[at].line(cluster[at].role)));
    for at in 0..3 {
        let member = &mut cluster[at];
        list.extend((at == 2).then(|| line(member)));
        member.create_data_dir().unwrap();
        member.list.clone_from(&list);
        member.launch(&[]).unwrap();
    }
    write(&cluster[0], "/started");
}

#[test]
fn roo_member_publishes_the_client_addresses_of_all_servers_or_of_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = prepare(dir.path(), &[]);
    start_with_one_client_address(&mut cluster);
    run(&cluster[0], &format!("member add {}", line(&cluster[2])))
        .assert_all(0, &["Add a client port to every line"]);
    for at in 0..3 {
        let published = read(&cluster[at], "/zookeeper/config");
        assert!(
            published.contains("server.3=") && !published.contains(';'),
            "{published}"
        );
    }
}

#[test]
fn reconfig_publishes_the_client_address_that_it_was_given() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = prepare(dir.path(), &[DYNAMIC, "skipACL=yes"]);
    start_with_one_client_address(&mut cluster);
    let reconfig = |id: u8| {
        let joining = format!("server.{id}=127.0.0.1:1{id}:2{id}:observer;127.0.0.1:3{id}");
        let mut session = Session::open_soon(cluster[0].address()).unwrap();
        let reply = session.reconfig(&Change::joining(&joining)).unwrap();
        assert_contains(String::from_utf8_lossy(&reply.body), &joining);
        assert_contains(read(&cluster[1], "/zookeeper/config"), &joining);
        joining
    };
    reconfig(8);
    run(&cluster[0], &format!("member add {}", line(&cluster[2]))).assert_code(0);
    let published = read(&cluster[1], "/zookeeper/config");
    assert!(!published.contains(';'), "{published}");
    let joining = reconfig(9);
    cluster[1].kill().unwrap();
    cluster[1].restart().unwrap();
    assert_contains(read(&cluster[1], "/zookeeper/config"), &joining);
}

#[test]
fn a_server_that_is_a_quorum_by_itself_starts_first_but_never_over_the_others_data() {
    let dir = tempfile::tempdir().unwrap();
    let weights = [
        "group.1=1:2:3",
        "weight.1=10",
        "weight.2=1",
        "weight.3=1",
        "tickTime=500",
        "initLimit=3000",
    ];
    let mut cluster = prepare(dir.path(), &weights);
    for at in 0..3 {
        launch(&mut cluster, &[at], &[0, 1, 2]);
        write(&cluster[at], &format!("/{at}"));
    }
    read(&cluster[1], "/2");
    cluster[2].kill().unwrap();
    cluster[0].kill().unwrap();
    cluster[0].wipe().unwrap();
    // With a secret that the other one lacks, it can't learn anything, and must not assume the best.
    let secret = cluster[0].data_dir().join("roo.secret");
    fs::write(&secret, "s".repeat(64)).unwrap();
    fs::set_permissions(&secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    for is_refused in [true, false] {
        cluster[0].restart().unwrap();
        await_true("the emptied server waits", || {
            cluster[0].output_since_restart().contains("no leader for")
        });
        if is_refused {
            cluster[0].kill().unwrap();
            fs::remove_dir_all(cluster[0].data_dir()).unwrap();
            cluster[0].create_data_dir().unwrap();
        }
    }
    cluster[2].restart().unwrap();
    read(&cluster[0], "/1");
}
