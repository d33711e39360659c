//! The root of a chroot is as safe as that of the whole tree.

use crate::support::{Fixture, Output, args, command};

fn in_app(fixture: &Fixture, line: &str) -> Output {
    let hosts = format!("{}/app", fixture.hosts);
    Output::of(&mut command(&hosts, fixture.path(), &args(line)))
}

#[test]
fn deleteall_refuses_the_root_of_a_chroot_except_in_zkcli() {
    let fixture = Fixture::new("");
    fixture.ok(&args("create -p /app/a/b"));
    for line in ["deleteall /", "deleteall / --dry-run", "shell deleteall /"] {
        in_app(&fixture, line).refused(1, "nothing was; name the nodes below it, or /app without");
    }
    fixture.ok(&args("ls /app/a")).assert_out("[b]");
    in_app(&fixture, "deleteall /a").assert_code(0);
    fixture.ok(&args("ls /app")).assert_out("[]");

    fixture.ok(&args("create /app/a"));
    in_app(&fixture, "shell --zkcli deleteall /").assert_code(0);
    fixture.ok(&args("ls /")).assert_out("[zookeeper]");
}

#[test]
fn delete_refuses_the_root_of_a_chroot() {
    let fixture = Fixture::new("");
    fixture.ok(&args("create /app settings"));
    in_app(&fixture, "delete /").refused(1, "cannot delete /: the root");
    in_app(&fixture, "shell --zkcli delete /").assert_code(1);
    fixture.ok(&args("get /app")).assert_out("settings");
}
