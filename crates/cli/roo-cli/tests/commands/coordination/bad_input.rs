use roo_testkit::servers::free_address;
use roo_testkit::wait::concurrently;

use super::fixture;
use crate::support::Output;
use crate::support::process::roo;

/// Every command, with this path.
fn commands(path: &str) -> [Vec<&str>; 6] {
    [
        vec!["lock", path, "--", "true"],
        vec!["elect", path, "--", "true"],
        vec!["counter", path, "+1"],
        vec!["barrier", path, "--size", "1", "--", "true"],
        vec!["group", path, "me", "--", "true"],
        vec!["wait-for", path, "--value", "x", "--timeout", "1m"],
    ]
}

#[test]
fn errors_name_unreachable_servers() {
    let nobody = free_address().unwrap().to_string();
    concurrently(commands("/a"), |words| {
        let mut command = roo();
        command.args(["-s", &nobody, "--connect-timeout", "5s"]);
        Output::of(command.args(&words)).refused(3, &format!("roo: cannot connect to {nobody}"));
        let mut command = roo();
        let command = command.args(["-s", "host:port"]).args(&words);
        Output::of(command).refused(2, "invalid connect string");
    });
}

#[test]
fn invalid_paths_are_refused() {
    let fixture = fixture();
    for path in ["no/slash", "", "/a//b", "/a/../b", "/a/"] {
        for words in commands(path) {
            let output = fixture.roo(&words);
            assert_eq!(output.code, Some(1), "{words:?}: {output:?}");
            assert_eq!(output.err.lines().count(), 1, "{words:?}: {output:?}");
            assert!(output.err.starts_with("roo: "), "{words:?}: {output:?}");
        }
    }
    let name = ["group", "/group", "a/b", "--", "true"];
    fixture.roo(&name).refused(1, "contain a slash");
}

#[test]
fn missing_permissions_are_reported() {
    let fixture = fixture();
    let acl = "digest:u:0wCmr0RBxYx5xkdtlWtHRqvOEVM=:cdrwa";
    fixture.ok(&["create", "/locked", "x", acl]);
    for words in commands("/locked") {
        fixture.roo(&words).refused(1, "permission denied");
    }
}

#[test]
fn invalid_arguments_are_refused_before_any_change() {
    for words in [
        &["lock"] as &[&str],
        &["lock", "/a", "--signal", "NONE", "--", "true"],
        &["lock", "/a", "--fencing-env", "A=B", "--", "true"],
        &["lock", "/a", "--timeout", "soon", "--", "true"],
        &["lock", "/a", "--timeout", "30", "--", "true"],
        &["ls", "/a", "--session-timeout", "30"],
        &["lock", "/a", "--list", "--", "true"],
        &["elect", "/a"],
        &["elect", "/a", "--again", "--list"],
        &["counter", "/a", "5"],
        &["counter", "/a", "+1", "--change", "x"],
        &["barrier", "/a"],
        &["barrier", "/a", "--size", "0"],
        &["group", "/a", "me"],
        &["wait-for", "/a", "--gone", "--value", "x"],
    ] {
        let output = Output::of(roo().args(["-s", "127.0.0.1:1"]).args(words));
        assert_eq!(output.code, Some(2), "{words:?}: {output:?}");
    }
}
