//! `roo client` and `roo session`, on three servers.

use roo_testkit::proxy::Proxy;
use serde_json::Value;

use crate::support::ensemble::Ensemble;
use crate::support::process::roo;
use crate::support::{Background, Fixture, Output, args};

fn run(hosts: &str, words: &[&str]) -> Output {
    Output::of(roo().env("ROO_SERVERS", hosts).args(words))
}

fn json(hosts: &str, words: &[&str]) -> Vec<Value> {
    let output = run(hosts, words);
    output.assert_code(0);
    serde_json::from_str(&output.out).unwrap()
}

#[test]
fn operators_see_and_end_connections_and_sessions_of_the_whole_ensemble() {
    let dir = tempfile::tempdir().unwrap();
    let ensemble = Ensemble::start(dir.path());
    let hosts: Vec<&str> = ensemble.hosts.split(',').collect();
    let mut holder = roo();
    holder.env("ROO_SERVERS", hosts[2]);
    holder.args(["lock", "/l", "--", "sh", "-c", "echo held; exec sleep 1000"]);
    let holder = Background::start(holder);
    holder.await_out("held");

    // One address is enough.
    let mut clients = json(hosts[0], &["client", "list", "--json"]);
    // `roo ensemble up` may be sending a four-letter word.
    clients.retain(|client| !client["session"].is_null());
    assert_eq!(clients.len(), 1, "{clients:?}");
    assert_eq!(clients[0]["server"], "3");
    let id = clients[0]["session"].as_str().unwrap();
    let address = clients[0]["address"].as_str().unwrap();
    let sessions = json(hosts[0], &["session", "list", "--json"]);
    let found = sessions.iter().find(|session| session["session"] == id);
    let session = found.unwrap_or_else(|| panic!("{sessions:?}"));
    assert_eq!(
        (&session["ephemerals"], &session["address"]),
        (&2.into(), &address.into())
    );
    let list = run(hosts[0], &["session", "list"]);
    list.assert_out(id).assert_out("ephemerals");
    run(hosts[0], &["client", "list"]).assert_out(address);

    let killed = run(hosts[0], &["client", "kill", address]);
    assert_eq!(killed.out, format!("{address}: closed\n"), "{killed:?}");
    let again = run(hosts[0], &["client", "kill", address]);
    again.assert_code(1).assert_err("no such connection");
    // The lock was kept, until its session ends.
    let killed = run(hosts[0], &["session", "kill", id]);
    assert_eq!(killed.out, format!("{id}: ended\n"), "{killed:?}");
    run(hosts[1], &["session", "kill", id])
        .assert_code(1)
        .assert_err("no such session");
    assert_ne!(holder.ended().code, Some(0));
    run(hosts[1], &["lock", "/l", "--", "true"]).assert_code(0);
}

#[test]
fn a_protected_node_does_not_lock_out_the_user_who_runs_the_server() {
    let protected = |lines: &str| {
        let fixture = Fixture::new(lines);
        let acl = "digest:bob:HASH=:cdrwa";
        fixture.ok(&["--auth", "digest:a:b", "create", "/mine", "", acl]);
        fixture
    };
    let commands = [&["client", "list"][..], &["backup", "save", "all.snapshot"]];
    for lines in ["", "enforce.auth.enabled=true\nenforce.auth.schemes=digest"] {
        let fixture = protected(lines);
        for words in commands {
            fixture.ok(words);
        }
    }
}

/// The proxy is also a false server that relays the proof of the token.
#[test]
fn a_proxy_of_the_servers_user_passes_on_no_rights() {
    for lines in ["", "enforce.auth.enabled=true\nenforce.auth.schemes=digest"] {
        let fixture = Fixture::new(lines);
        let proxy = Proxy::start(fixture.hosts.parse().unwrap()).unwrap();
        for words in [
            "client list",
            "session kill 0x1",
            "backup save all.snapshot",
        ] {
            let output = fixture.roo(&args(&format!("{words} -s {}", proxy.address)));
            assert_ne!(output.code, Some(0), "{output:?}");
            if lines.is_empty() {
                output.assert_err("this needs a login");
            }
        }
    }
}
