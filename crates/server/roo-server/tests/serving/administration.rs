//! Administration over the client port.

use std::fs;

use roo_config::ServerConfig;
use roo_proto::admin::{AdminRequest, AdminResponse};
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{LONG_TIMEOUT_MS, await_true};
use roo_testkit::wire::{self, Client, Reply, code, op};
use serde_json::{Value, json};

use crate::client::{call, log_in, metric, next, serve, session, start, watch};

/// Only a temporary server accepts commands from clients without a login.
const fn without_logins(config: &mut ServerConfig) {
    config.is_temporary = true;
}

fn frame(xid: i32, command: &str, arguments: &[(&str, &str)]) -> Vec<u8> {
    let arguments = arguments.iter();
    let request = AdminRequest {
        command: command.into(),
        arguments: arguments.map(|(a, b)| ((*a).into(), (*b).into())).collect(),
    };
    let mut out = Vec::new();
    request.encode_frame(&mut out, xid);
    out
}

fn json_of(reply: &Reply) -> Value {
    let response = AdminResponse::decode(&reply.body).unwrap();
    serde_json::from_str(response.json).unwrap()
}

/// Sends a command, and returns its answer or the error code.
fn admin(client: &mut Client, command: &str, arguments: &[(&str, &str)]) -> Result<Value, i32> {
    client.send_raw(&frame(7, command, arguments));
    let reply = next(client);
    assert_eq!(reply.xid, 7);
    match reply.error {
        code::OK if reply.body.is_empty() => Ok(json!({})),
        code::OK => Ok(json_of(&reply)),
        error => Err(error),
    }
}

#[track_caller]
fn assert_error(response: &Value, part: &str) {
    assert_contains(response["error"].as_str().unwrap(), part);
}

/// Protects a new node from everyone but `bob:secret`.
fn protect(client: &mut Client, path: &str) {
    log_in(client, "bob:secret");
    let body = wire::create_with_acl(path, b"", &[(31, "auth", "")], 0);
    assert_eq!(call(client, op::CREATE, &body), code::OK);
}

#[test]
fn operators_list_and_close_connections() {
    let (_server, address) = serve(without_logins);
    let (mut operator, mut other) = (session(address), session(address));
    log_in(&mut other, "bob:secret");
    assert_eq!(watch(&mut other, "/a"), code::NO_NODE);
    let list = admin(&mut operator, "client_list", &[]).unwrap();
    let clients = list["clients"].as_array().unwrap();
    assert_eq!(clients.len(), 2);
    let id = format!("{:#x}", other.session);
    let client = clients
        .iter()
        .find(|client| client["session"] == id)
        .unwrap();
    let local = other.stream.local_addr().unwrap().to_string();
    assert_eq!(client["address"], local);
    assert_eq!(
        (&client["watches"], &client["users"]),
        (&json!(1), &json!(["digest:bob"]))
    );
    assert_eq!(list["next"], Value::Null);

    let wrong = admin(&mut operator, "client_kill", &[("address", "nowhere")]).unwrap();
    assert_error(&wrong, "nowhere");
    let killed = admin(&mut operator, "client_kill", &[("address", &local)]);
    assert_eq!(killed, Ok(json!({ "killed": 1 })));
    assert_eq!(other.receive().unwrap(), None);
    // The session lives on.
    let again = Client::connect(address, &other.resumption()).unwrap();
    assert_eq!(again.session, other.session);
    let killed = admin(&mut operator, "client_kill", &[("session", &id)]);
    assert_eq!(killed, Ok(json!({ "killed": 1 })));
}

#[test]
fn a_session_that_an_operator_ends_loses_its_ephemeral_nodes() {
    let (_server, address) = serve(without_logins);
    let (mut operator, mut other) = (session(address), session(address));
    let ephemeral = wire::create("/e", b"", wire::EPHEMERAL);
    assert_eq!(call(&mut other, op::CREATE, &ephemeral), code::OK);
    let id = format!("{:#x}", other.session);
    let list = admin(&mut operator, "session_list", &[]).unwrap();
    let sessions = list["sessions"].as_array().unwrap();
    let expected = json!({ "session": id, "timeout_ms": 30_000, "ephemerals": 1 });
    assert!(
        sessions.len() == 2 && sessions.contains(&expected),
        "{list}"
    );
    assert_eq!(
        admin(&mut operator, "session_kill", &[("session", &id)]),
        Ok(json!({}))
    );
    // The answer comes when the session has ended.
    operator.send(1, op::EXISTS, &wire::read("/e")).unwrap();
    assert_eq!(next(&mut operator).error, code::NO_NODE);
    assert_eq!(other.receive().unwrap(), None);
    let again = admin(&mut operator, "session_kill", &[("session", &id)]).unwrap();
    assert_error(&again, "no such session");
}

#[test]
fn a_client_that_may_not_change_every_node_can_not_administer_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let (server, address) = start(&dir.path().join("data"), |config| {
        without_logins(config);
        config.audit.is_enabled = true;
        config.audit.denied = true;
        config.audit.file = Some(log.clone());
    })
    .unwrap();
    let (mut owner, mut stranger) = (session(address), session(address));
    protect(&mut owner, "/protected");
    let id = format!("{:#x}", owner.session);
    for (command, arguments) in [
        ("client_list", &[][..]),
        ("session_list", &[]),
        ("client_kill", &[("session", id.as_str())]),
        ("session_kill", &[("session", id.as_str())]),
        ("anything", &[]),
    ] {
        let refused = admin(&mut stranger, command, arguments);
        assert_eq!(refused, Err(code::NO_AUTH), "{command}");
    }
    assert_eq!(
        admin(&mut owner, "client_kill", &[("address", "10.1.1.1")]),
        Ok(json!({ "killed": 0 }))
    );
    let why = admin(&mut stranger, "check_access", &[("command", "client_list")]).unwrap();
    assert_error(&why, "it bypasses ACLs");
    let padded = format!("{}{:x}", "0".repeat(300), stranger.session);
    let hidden = admin(&mut owner, "client_kill", &[("session", &padded)]).unwrap();
    assert_eq!(hidden["error"], "client_kill: the arguments are too long");
    server.stop();
    let lines = fs::read_to_string(&log).unwrap();
    let line = |what: &str, result: &str| {
        let reason = format!("\toperation=administer\treason={what}\tresult={result}");
        lines.lines().any(|line| line.contains(&reason))
    };
    assert!(
        line(&format!("session_kill session={id}"), "failure"),
        "{lines}"
    );
    assert!(line("client_kill address=10.1.1.1", "success"), "{lines}");
    assert!(!lines.contains("client_list\tresult=success"), "{lines}");
}

#[test]
fn requests_behind_a_command_wait_for_its_answer() {
    let (_server, address) = serve(without_logins);
    let mut client = session(address);
    // More than the queue takes, since a connection has only one command in progress.
    let commands = 100;
    let mut packets = wire::packet(1, op::CREATE, &wire::create("/a", b"", 0));
    for xid in 2..2 + commands {
        packets.extend(frame(xid, "client_list", &[]));
    }
    packets.extend(wire::packet(2 + commands, op::EXISTS, &wire::read("/a")));
    client.send_raw(&packets);
    for xid in 1..=2 + commands {
        let reply = next(&mut client);
        assert_eq!((reply.xid, reply.error), (xid, code::OK));
    }
    assert_eq!(metric(address, "roo_admin_queue"), 0);
}

#[test]
fn a_client_that_leaves_before_the_answer_does_no_harm() {
    let (_server, address) = serve(|config| {
        without_logins(config);
        config.min_session_timeout_ms = LONG_TIMEOUT_MS;
        config.max_session_timeout_ms = LONG_TIMEOUT_MS;
    });
    let mut other = session(address);
    for _ in 0..100 {
        let mut client = session(address);
        client.send_raw(&frame(1, "session_list", &[]));
    }
    await_true("the connections end", || {
        let list = admin(&mut other, "client_list", &[]).unwrap();
        list["clients"].as_array().unwrap().len() == 1
    });
    assert_eq!(metric(address, "outstanding_requests"), 0);
}

#[test]
fn malformed_commands_are_refused() {
    let (_server, address) = serve(without_logins);
    let mut client = session(address);
    client.send(1, roo_proto::op_code::ADMIN, &[0, 0]).unwrap();
    assert_eq!(next(&mut client).error, code::MARSHALLING_ERROR);
    let long = "x".repeat(70_000);
    assert_eq!(admin(&mut client, &long, &[]), Err(code::BAD_ARGUMENTS));
    assert_eq!(metric(address, "roo_admin_request_size"), 1);
    let unknown = admin(&mut client, "unheard_of", &[]).unwrap();
    assert_error(&unknown, "unheard_of");
}

/// A part of a snapshot: what the server says about it, and the bytes.
fn read_part(client: &mut Client, id: &Value, offset: usize) -> (Value, Vec<u8>) {
    let (id, offset) = (id.to_string(), offset.to_string());
    let arguments = [("id", id.as_str()), ("offset", offset.as_str())];
    loop {
        let request = frame(7, "snapshot_read", &arguments);
        client.send_raw(&request);
        let reply = next(client);
        assert_eq!(reply.error, code::OK);
        let json = json_of(&reply);
        // It's `null` while the server writes the file.
        if json.get("snapshot") != Some(&Value::Null) {
            let response = AdminResponse::decode(&reply.body).unwrap();
            return (json, response.data.to_vec());
        }
    }
}

#[test]
fn operators_read_snapshots_even_if_the_files_are_encrypted_or_removed_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let (data, keys) = (dir.path().join("data"), dir.path().join("keys"));
    fs::write(&keys, roo_store::keys::generate().unwrap()).unwrap();
    let (server, address) = start(&data, |config| {
        without_logins(config);
        config.encryption.key_file = Some(keys);
        config.encryption.is_enabled = true;
    })
    .unwrap();
    let mut operator = session(address);
    let content = [b'x'; 500_000];
    for path in ["/a", "/b", "/c"] {
        operator.create(path, &content).unwrap();
    }
    let id = admin(&mut operator, "snapshot_begin", &[]).unwrap()["id"].clone();
    let (others, nothing) = read_part(&mut session(address), &id, 0);
    assert!(
        others["error"].as_str().unwrap().contains("start over") && nothing.is_empty(),
        "{others}"
    );
    let (first, mut bytes) = read_part(&mut operator, &id, 0);
    for file in fs::read_dir(data.join("version-2")).unwrap() {
        let path = file.unwrap().path();
        if path
            .file_name()
            .unwrap()
            .to_string_lossy()
            .starts_with("snapshot")
        {
            fs::remove_file(path).unwrap();
        }
    }
    let last = loop {
        let (part, data) = read_part(&mut operator, &id, bytes.len());
        bytes.extend(data);
        if part["crc32"] != Value::Null {
            break part;
        }
    };
    assert_eq!(last["crc32"], crc32fast::hash(&bytes));
    assert_eq!(
        (&first["snapshot"]["bytes"], &last["snapshot"]),
        (&bytes.len().into(), &first["snapshot"])
    );
    assert!(bytes.starts_with(b"ZKSN"));
    assert_eq!(
        bytes
            .windows(1000)
            .filter(|part| *part == &content[..1000])
            .count(),
        3 * 499_001
    );
    let (over, _) = read_part(&mut operator, &id, bytes.len());
    assert_error(&over, "start over");
    server.stop();
}

#[test]
fn snapshots_need_permission_to_see_every_node_and_few_are_read_at_once() {
    let (_server, address) = serve(without_logins);
    let (mut owner, mut stranger) = (session(address), session(address));
    for _ in 0..4 {
        assert!(admin(&mut stranger, "snapshot_begin", &[]).unwrap()["id"].is_u64());
    }
    let fifth = admin(&mut stranger, "snapshot_begin", &[]).unwrap();
    assert_error(&fifth, "try again later");
    protect(&mut owner, "/protected");
    for (command, arguments) in [
        ("snapshot_begin", &[][..]),
        ("snapshot_read", &[("id", "1"), ("offset", "0")]),
    ] {
        let refused = admin(&mut stranger, command, arguments);
        assert_eq!(refused, Err(code::NO_AUTH), "{command}");
    }
}

#[test]
fn administration_over_the_client_port_can_be_turned_off() {
    let off = |config: &mut ServerConfig| config.admin_requests = false;
    let (_server, address) = serve(off);
    let mut client = session(address);
    // As from Apache's server.
    assert_eq!(
        admin(&mut client, "client_list", &[]),
        Err(code::UNIMPLEMENTED)
    );
    assert_eq!(client.receive().unwrap(), None);
}
