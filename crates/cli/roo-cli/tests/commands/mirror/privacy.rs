//! What is private on one side stays private on the other.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use roo_testkit::wait::await_value;

use super::{host, save};
use crate::support::{Fixture, Output, args};

const LOGIN: &str = "--auth=digest:u:p";
const PUBLISH: &str = "--acl=world:anyone:cdrwa";
const REFUSAL: &str = "is private, but everybody could read its node";

/// Runs a command with a login; it must succeed.
fn as_user(fixture: &Fixture, line: &str) -> Output {
    fixture.ok(&[&[LOGIN], &args(line)[..]].concat())
}

fn mode(fixture: &Fixture, path: &str) -> u32 {
    let metadata = fs::metadata(fixture.path().join(path)).unwrap();
    metadata.permissions().mode() & 0o777
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn save_private(dir: &Path, name: &str, text: &str) {
    let beside = dir.join(".new");
    fs::write(&beside, text).unwrap();
    chmod(&beside, 0o600);
    fs::rename(beside, dir.join(name)).unwrap();
}

/// What a client without a login gets from an existing node.
fn public_data(fixture: &Fixture, path: &str) -> Option<String> {
    let output = fixture.roo(&["get", "--raw", path]);
    if output.code == Some(0) {
        return Some(output.out);
    }
    output.refused(1, "permission denied");
    None
}

#[test]
fn pulled_nodes_are_private_unless_everybody_may_read_them() {
    let fixture = Fixture::new("");
    for line in [
        "create -p /app/open x",
        "create /app/key x auth::cdrwa",
        "create /app/shown x auth::cdrwa,world:anyone:r",
        "create /app/users x auth::cdrwa",
        "create /app/users/ann x",
    ] {
        as_user(&fixture, line);
    }
    for (dir, options) in [("sets", ""), ("plain", " --plain")] {
        let modes = || {
            let names = ["", "open", "shown", "key", "users", "users/ann"];
            names.map(|name| mode(&fixture, &format!("{dir}/{name}")))
        };
        let pull = format!("mirror pull /app {dir}{options}");
        as_user(&fixture, &pull);
        assert_eq!(modes(), [0o755, 0o644, 0o644, 0o600, 0o711, 0o644]);
        // An operator gives the key to the application's group.
        chmod(&fixture.path().join(dir).join("key"), 0o640);
        as_user(&fixture, &format!("set /app/key {dir}"));
        as_user(&fixture, &pull);
        assert_eq!(modes(), [0o755, 0o644, 0o644, 0o640, 0o711, 0o644]);
        as_user(&fixture, &format!("{pull} --mode 0644"));
        assert_eq!(modes(), [0o755, 0o644, 0o644, 0o644, 0o755, 0o644]);
    }
}

#[test]
fn a_private_top_node_only_closes_a_directory_that_has_nothing_else() {
    let fixture = Fixture::new("");
    as_user(&fixture, "create /app x auth::cdrwa");
    as_user(&fixture, "create /app/key x auth::cdrwa");
    save(&host(&fixture, "etc"), "passwd", "x");
    for (dir, expected) in [("new", 0o711), ("etc", 0o755)] {
        as_user(&fixture, &format!("mirror pull /app {dir} --plain"));
        assert_eq!(mode(&fixture, dir), expected);
        assert_eq!(mode(&fixture, &format!("{dir}/key")), 0o600);
    }
}

#[test]
fn a_pulled_file_becomes_private_with_its_node_and_stays_so() {
    let fixture = Fixture::new("");
    as_user(&fixture, "create -p /app/key 1");
    as_user(&fixture, "create /app/other 1");
    let pulls = ["sets", "plain --plain"].map(|options| {
        let line = format!("{LOGIN} mirror pull /app {options} --follow");
        let pull = fixture.run(&args(&line));
        pull.await_out("in sync");
        pull
    });
    let change = |node: &str| {
        as_user(&fixture, &format!("set /app/{node} 2"));
        for pull in &pulls {
            pull.await_out(&format!("change  {node}"));
        }
    };
    change("other");
    as_user(&fixture, "setAcl /app/key auth::cdrwa");
    for file in ["plain/key", "sets/key", "sets/..set-1/key"] {
        await_value(file, || mode(&fixture, file), |it| *it == 0o600);
    }
    as_user(&fixture, "setAcl /app/key world:anyone:cdrwa");
    change("key");
    for dir in ["plain", "sets"] {
        assert_eq!(mode(&fixture, &format!("{dir}/key")), 0o600);
        assert_eq!(mode(&fixture, &format!("{dir}/other")), 0o644);
    }
}

#[test]
fn a_pull_that_is_locked_out_of_a_node_makes_its_copy_private() {
    let fixture = Fixture::new("");
    for (name, locked) in [("leaf", "/leaf/key"), ("top", "/top")] {
        fixture.ok(&args(&format!("create -p /{name}/key 1")));
        fixture.ok(&args(&format!("create /{name}/other 1")));
        let pull = format!("mirror pull /{name} {name}");
        fixture.ok(&args(&pull));
        as_user(&fixture, &format!("setAcl -R {locked} auth::cdrwa"));
        fixture.fails(&args(&pull), 1, "permission denied");
        assert_eq!(mode(&fixture, &format!("{name}/key")), 0o600);
    }
    assert_eq!(mode(&fixture, "leaf/other"), 0o644);
}

#[test]
fn a_dry_run_only_names_what_would_become_private() {
    let fixture = Fixture::new("");
    as_user(&fixture, "create -p /app/a 1");
    as_user(&fixture, "mirror pull /app there");
    as_user(&fixture, "setAcl /app/a auth::cdrwa");
    as_user(&fixture, "mirror pull /app there --dry-run").assert_out("restrict  a");
    assert_eq!(mode(&fixture, "there/a"), 0o644);

    let here = host(&fixture, "here");
    save(&here, "b", "1");
    as_user(&fixture, "mirror push here /other");
    chmod(&here.join("b"), 0o600);
    as_user(&fixture, "mirror push here /other --dry-run").assert_out("restrict  b");
    assert_eq!(public_data(&fixture, "/other/b").unwrap(), "1");
}

#[test]
fn private_files_are_pushed_for_the_login_alone() {
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    for name in ["open", "group", "closed/file", ".hidden/file"] {
        save(&here, name, "1");
    }
    save_private(&here, "key", "1");
    symlink(".hidden/file", here.join("link")).unwrap();
    for (name, mode) in [("group", 0o640), ("closed", 0o700), (".hidden", 0o700)] {
        chmod(&here.join(name), mode);
    }
    as_user(&fixture, "mirror push here /app");
    assert_eq!(public_data(&fixture, "/app/open").unwrap(), "1");
    for name in ["key", "group", "closed", "closed/file", "link"] {
        let data = public_data(&fixture, &format!("/app/{name}"));
        assert_eq!(data, None, "{name}");
    }
    save(&here, "key", "2");
    as_user(&fixture, "mirror push here /app");
    as_user(&fixture, "get /app/key").assert_out("2");
    assert_eq!(public_data(&fixture, "/app/key"), None);

    chmod(&here, 0o700);
    as_user(&fixture, "mirror push here /new/app --force");
    for path in ["/new", "/new/app", "/new/app/open"] {
        assert_eq!(public_data(&fixture, path), None, "{path}");
    }
}

#[test]
fn without_a_login_only_an_acl_publishes_a_private_file() {
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    save(&here, "open", "1");
    save_private(&here, "key", "1");
    let push = args("mirror push here /app");
    for more in [&[][..], &["--force"], &["--dry-run"]] {
        fixture.fails(&[&push, more].concat(), 1, &format!("key {REFUSAL}"));
    }
    fixture.ok(&args("ls /")).assert_out("[zookeeper]");
    for text in ["1", "2"] {
        save_private(&here, "key", text);
        fixture.ok(&[&push[..], &[PUBLISH]].concat());
        assert_eq!(public_data(&fixture, "/app/key").unwrap(), text);
    }
}

#[test]
fn a_new_private_file_does_not_stop_a_running_push() {
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    save(&here, "a", "1");
    let push = fixture.run(&args("mirror push here /app --follow"));
    push.await_out("in sync");
    save_private(&here, "key", "1");
    push.await_log(REFUSAL);
    save(&here, "a", "2");
    push.await_out("change  a");
    fixture.ok(&args("ls /app")).assert_out("[a]");
}

#[test]
fn a_node_becomes_private_with_its_file() {
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    for name in ["same", "changed", "sub/file", "open"] {
        save(&here, name, "1");
    }
    let push = "mirror push here /app";
    fixture.ok(&args(push));
    chmod(&here.join("same"), 0o600);
    chmod(&here.join("sub"), 0o700);
    save_private(&here, "changed", "2");
    fixture.fails(&args(push), 1, REFUSAL);
    assert_eq!(public_data(&fixture, "/app/changed").unwrap(), "1");

    as_user(&fixture, push).assert_out("restrict  same");
    for name in ["same", "changed", "sub", "sub/file"] {
        let data = public_data(&fixture, &format!("/app/{name}"));
        assert_eq!(data, None, "{name}");
    }
    as_user(&fixture, "get /app/changed").assert_out("2");
    assert_eq!(public_data(&fixture, "/app/open").unwrap(), "1");
}

#[test]
fn a_private_copy_of_a_public_node_neither_locks_its_readers_out_nor_is_published() {
    let fixture = Fixture::new("");
    fixture.ok(&args("create -p /app/a 1"));
    as_user(&fixture, "mirror pull /app here --plain --mode 0600");
    let here = host(&fixture, "here");
    chmod(&here, 0o700);
    let push = [&[LOGIN], &args("mirror push here /app")[..]].concat();
    fixture.fails(&push, 1, REFUSAL);
    save_private(&here, "a", "2");
    for more in [&[][..], &["--acl=auth::cdrwa"]] {
        fixture.fails(&[&push, more].concat(), 1, REFUSAL);
    }
    assert_eq!(public_data(&fixture, "/app/a").unwrap(), "1");
    as_user(&fixture, "mirror push here /app --force");
    assert_eq!(public_data(&fixture, "/app/a"), None);
    assert!(public_data(&fixture, "/app").is_some());
}

#[test]
fn a_state_without_the_list_of_public_files_still_opens() {
    const STATE: &str = r#"{"subtree": "/app", "exec_due": false,
        "base": {"a": "6b86b273ff34fce19d6b804eff5a3f5747ada4eaa22f1d49c01e52ddb7875b4b"}}"#;
    let fixture = Fixture::new("");
    let here = host(&fixture, "here");
    fixture.ok(&args("create -p /app/a 1"));
    save(&here, ".roo-mirror.json", STATE);
    save(&here, "a", "2");
    fixture.ok(&args("mirror push here /app"));
    assert_eq!(public_data(&fixture, "/app/a").unwrap(), "2");
}
