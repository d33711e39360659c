//! `roo undo` and `roo events` with one server. The parity suite stages incidents in an ensemble.

use std::fs;

use roo_testkit::wait::await_value;

use crate::support::{Fixture, args};

fn with_tree() -> Fixture {
    let fixture = Fixture::new("");
    for line in [
        "create -p /app/a/x one",
        "create /app/b old",
        "create /app/c secret digest:ann:x=:cdrwa,world:anyone:r",
    ] {
        fixture.ok(&args(line));
    }
    fixture
}

#[test]
fn undo_finds_the_top_asks_and_overwrites_nothing() {
    let fixture = with_tree();
    fixture.ok(&args("deleteall /app -b 1"));
    fixture
        .roo(&args("undo /app/a/x"))
        .assert_code(6)
        .assert_out("of 127.0.0.1:")
        .assert_out("5 nodes will be restored");
    fixture.ok(&args("create -p /app/b new"));
    fixture
        .ok(&args("undo /app --yes"))
        .assert_out("Not overwritten (recreated since the deletion): 2 nodes")
        .assert_out("Restored 3 nodes");
    fixture.ok(&args("get /app/b")).assert_out("new");
    fixture.ok(&args("get /app/a/x")).assert_out("one");
    fixture.ok(&args("getAcl /app/c")).assert_out("ann");
    fixture
        .ok(&args("undo /app"))
        .assert_out("nothing to restore");
    fixture
        .roo(&args("undo /never"))
        .assert_code(1)
        .assert_err("no deletion");
}

#[test]
fn undo_reverses_a_delete_that_never_reached_the_top() {
    let fixture = with_tree();
    fixture.ok(&args("deleteall /app"));
    fixture.ok(&args("undo /app --yes"));
    fixture.ok(&args("deleteall /app/a"));
    fixture
        .ok(&args("undo /app --yes"))
        .assert_out("Restored 2 nodes");
}

#[test]
fn undo_refuses_a_chroot() {
    let fixture = with_tree();
    fixture.ok(&args("deleteall /app/a"));
    let hosts = format!("{}/elsewhere", fixture.hosts);
    let output = crate::support::command(&hosts, fixture.path(), &args("undo /app/a --yes"))
        .output()
        .unwrap();
    roo_testkit::text::assert_contains(String::from_utf8_lossy(&output.stderr), "takes full paths");
    fixture.roo(&args("get /app/a")).assert_code(1);
}

#[test]
fn a_queue_continues_after_an_undo() {
    let fixture = Fixture::new("");
    for line in [
        "create /q",
        "create -s /q/n-",
        "create -s /q/n-",
        "delete /q/n-0000000000",
        "deleteall /q",
        "undo /q --yes",
        "create -s /q/n-",
    ] {
        fixture.ok(&args(line));
    }
    fixture.ok(&args("ls /q")).assert_out("n-0000000002");
}

#[test]
fn events_survive_a_restart_and_damage_to_their_file() {
    let mut fixture = with_tree();
    fixture.ok(&args("create -e /app/owner"));
    let line = "was closed, with 1 ephemeral node: /app/owner";
    await_value(
        line,
        || fixture.ok(&args("events /app")),
        |it| it.out.contains(line),
    );
    assert!(!fixture.ok(&["events"]).out.contains(line), "it's routine");
    fixture.stop();
    let file = crate::support::paths_below(fixture.path())
        .into_iter()
        .find(|it| it.ends_with("events.jsonl"))
        .unwrap();
    fs::write(
        &file,
        [
            b"\xff{\n".to_vec(),
            fs::read(&file).unwrap(),
            b"{\"at".to_vec(),
        ]
        .concat(),
    )
    .unwrap();
    fixture.start();
    let output = fixture.ok(&args("events /app"));
    assert!(!output.assert_out(line).out.contains("unclean"));
}
