//! Commands that need a login.

use std::fs;
use std::time::Instant;

use roo_config::audit::OnFailure;
use roo_config::auth::DigestAlgorithm;
use roo_proto::op_code;
use roo_server::security::login_throttle::DELAY;
use roo_testkit::http::Response;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::await_true;
use roo_testkit::wire::{self, Client, read};
use serde_json::Value;

use crate::client::{LOGIN, Server};

const SNAPSHOT: &str = "/commands/snapshot";

/// A server with `restore` enabled, and no waiting between two uses of a command.
fn start() -> Server {
    Server::start(|config| {
        config.admin.rate_limit = std::time::Duration::ZERO;
        config.admin.restore_enabled = Some(true);
    })
}

/// The status and the error of a refusal, which must also have a reason.
fn refusal(response: &Response, reason: &str) -> (u16, String) {
    let body: Value = serde_json::from_str(response.text()).unwrap();
    assert!(body["reason"].as_str().unwrap().contains(reason), "{body}");
    (response.status, body["error"].as_str().unwrap().to_owned())
}

#[test]
fn a_login_is_required() {
    let server = start();
    let login = |header: &str| server.request("GET", SNAPSHOT, header);
    let missing = "Auth info is missing for the command";
    assert_eq!(refusal(&login(""), "Authorization"), (401, missing.into()));
    assert!(login("").header("www-authenticate").is_some());
    let refused = (401, "Not authenticated".to_owned());
    for wrong in [
        "nosuch ann:secret",
        "digest",
        "Digest ann:secret",
        "digest ann:secret x",
        "x509",
        "sasl ann",
        "super",
        "server-user",
        "",
    ] {
        let response = login(&format!("Authorization: {wrong}\r\n"));
        assert_eq!(refusal(&response, "Authorization"), refused, "{wrong}");
    }
    for right in ["digest ann:secret", "ip", "ip 9.9.9.9"] {
        let response = login(&format!("Authorization: {right}\r\n"));
        assert_eq!(response.status, 200, "{right}");
    }
}

#[test]
fn every_permission_on_the_root_is_required() {
    let server = start();
    let mut client = server.client();
    let login = wire::auth("digest", "root:x");
    client.call(-4, op_code::AUTH, &login).unwrap();
    let ids = ["ann:secret", "root:x"]
        .map(|login| roo_server::security::auth::digest_id(login, DigestAlgorithm::Sha1));
    let mut allow = |perms: i32| {
        let acl = [(perms, "digest", ids[0].as_str()), (31, "digest", &ids[1])];
        let reply = client
            .call(perms + 1, op_code::SET_ACL, &wire::set_acl("/", &acl))
            .unwrap();
        assert_eq!(reply.error, 0);
        server.request("GET", SNAPSHOT, LOGIN).status
    };
    for missing in [1, 2, 4, 8, 16] {
        assert_eq!(allow(31 - missing), 403, "without {missing}");
    }
    assert_eq!(allow(31), 200);
}

#[test]
fn the_acls_of_other_nodes_count_as_well() {
    let server = start();
    let mut client = server.client();
    client.create("/secret", b"").unwrap();
    let owner = roo_server::security::auth::digest_id("root:x", DigestAlgorithm::Sha1);
    let acl = wire::set_acl("/secret", &[(31, "digest", &owner)]);
    let reply = client.call(2, op_code::SET_ACL, &acl).unwrap();
    assert_eq!(reply.error, 0);
    for (method, command) in [("GET", "snapshot"), ("POST", "restore")] {
        let ask = |login: &str| {
            let header = format!("Authorization: digest {login}\r\n");
            let response = server.request(method, &format!("/commands/{command}"), &header);
            response.status
        };
        assert_eq!(ask("ann:secret"), 403, "{command}");
        assert_ne!(ask("root:x"), 403, "{command}");
    }
    let reason = "the operator's credentials, because it bypasses ACLs";
    let refused = refusal(&server.request("GET", SNAPSHOT, LOGIN), reason);
    assert_eq!(refused, (403, "Not authorized".into()));
}

#[test]
fn enforced_schemes_count_here_too() {
    let digest = roo_server::security::auth::digest_id("super:x", DigestAlgorithm::Sha1);
    let server = Server::start(|config| {
        config.admin.rate_limit = std::time::Duration::ZERO;
        config.auth.is_enforced = true;
        config.auth.enforced_schemes = vec!["sasl".into()];
        config.auth.super_digest = Some(digest);
    });
    for (login, expected) in [
        ("ip", 401),
        ("digest ann:secret", 401),
        ("digest super:x", 200),
    ] {
        let header = format!("Authorization: {login}\r\n");
        assert_eq!(server.request("GET", SNAPSHOT, &header).status, expected);
    }
}

#[test]
fn only_a_configured_proxy_can_speak_for_others() {
    let one_line = "X-Forwarded-For: 127.0.0.1, 10.0.0.9\r\n";
    let two_lines = "X-Forwarded-For: 127.0.0.1\r\nX-Forwarded-For: 10.0.0.9\r\n";
    for (trusts_proxy, chain, expected) in [
        (false, "", 200),
        (false, one_line, 401),
        (true, "X-Forwarded-For: 10.0.0.9, 127.0.0.1\r\n", 200),
        (true, "X-Real-IP: 10.0.0.9\r\n", 401),
        (true, one_line, 401),
        (true, two_lines, 401),
    ] {
        let header = format!("Authorization: ip\r\n{chain}");
        let server = Server::start(|config| {
            config.admin.trusts_forwarded_for = trusts_proxy;
        });
        let mut client = server.client();
        let acl = wire::set_acl("/", &[(31, "ip", "127.0.0.1")]);
        let reply = client.call(1, op_code::SET_ACL, &acl).unwrap();
        assert_eq!(reply.error, 0);
        assert_eq!(server.request("GET", SNAPSHOT, &header).status, expected);
    }
}

#[test]
fn a_snapshot_is_the_file_that_the_server_has_written() {
    let server = start();
    let response = server.request("GET", SNAPSHOT, LOGIN);
    let name = response
        .header("last_zxid")
        .unwrap()
        .replace("0x", "snapshot.");
    let file = fs::read(server.dir.path().join("version-2").join(name)).unwrap();
    assert_eq!(response.body, file);
    let size = file.len().to_string();
    assert_eq!(response.header("snapshot_size"), Some(size.as_str()));
    assert_eq!(response.header("content-length"), Some(size.as_str()));
    let quiet = server.request("GET", "/commands/snap?streaming=false", LOGIN);
    assert_eq!(quiet.header("snapshot_size"), Some(size.as_str()));
    assert!(quiet.text().contains("\"error\" : null"));
}

#[test]
fn an_encrypted_server_sends_a_readable_snapshot() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    fs::write(keys.path(), "ab".repeat(32)).unwrap();
    let server = Server::start(|config| {
        config.encryption.key_file = Some(keys.path().to_owned());
        config.encryption.is_enabled = true;
    });
    let mut client = server.client();
    // More than one encrypted part.
    client.create("/large", &[b'x'; 200_000]).unwrap();
    let response = server.request("GET", SNAPSHOT, LOGIN);
    let size = response.body.len().to_string();
    assert_eq!(response.header("snapshot_size"), Some(size.as_str()));
    assert!(response.body.starts_with(b"ZKSN") && response.body.ends_with(b"\0\0\0\x01/"));
    let name = response
        .header("last_zxid")
        .unwrap()
        .replace("0x", "snapshot.");
    let file = fs::read(server.dir.path().join("version-2").join(name)).unwrap();
    assert!(!file.starts_with(b"ZKSN"));
}

#[test]
fn commands_can_be_limited_and_turned_off() {
    // An hour between two snapshots.
    let limited = Server::start(|config| {
        config.admin.rate_limit = std::time::Duration::from_secs(3_600_000);
        config.admin.restore_enabled = Some(true);
    });
    let ask = |server: &Server| server.request("GET", SNAPSHOT, LOGIN).status;
    assert_eq!([(); 2].map(|()| ask(&limited)), [200, 429]);
    // A rejected upload isn't a restore.
    let restore = || {
        limited
            .send("POST", "/commands/restore", LOGIN, b"x")
            .status
    };
    assert_eq!([restore(), restore()], [500, 500]);
    let off = Server::start(|config| {
        config.admin.snapshot_enabled = false;
        config.admin.restore_enabled = Some(false);
    });
    assert_eq!(ask(&off), 503);
    assert_eq!(off.request("POST", "/commands/restore", LOGIN).status, 503);
}

#[test]
fn a_damaged_snapshot_changes_nothing() {
    let server = start();
    let restore = |body: &[u8]| server.send("POST", "/commands/restore", LOGIN, body);
    assert_eq!(
        server.request("GET", "/commands/restore", LOGIN).status,
        500
    );
    let mut snapshot = server.request("GET", SNAPSHOT, LOGIN).body;
    let middle = snapshot.len() / 2;
    snapshot[middle] ^= 1;
    for body in [
        b"".as_slice(),
        b"this is no snapshot",
        &snapshot[..middle],
        &snapshot,
    ] {
        let response = restore(body);
        assert_eq!(response.status, 500);
        assert_contains(response.text(), "\"error\" : \"the snapshot");
    }
    assert_eq!(server.get("/readyz").status, 200);
}

#[test]
fn clients_can_be_sent_to_other_servers() {
    let server = start();
    let connect = |_| server.client();
    let mut clients: Vec<Client> = (0..10).map(connect).collect();
    let shed =
        |body: &str| server.send("POST", "/commands/shed_connections", LOGIN, body.as_bytes());
    let parts = |response: Response| (response.status, response.text().to_owned());
    let (status, text) = parts(shed("{\"percentage\": 30}"));
    assert!(
        status == 200 && text.contains("\"connections_shed\" : 3"),
        "{text}"
    );
    assert_contains(&text, "\"percentage_requested\" : 30");
    let is_open = |client: &mut Client| client.call(1, op_code::EXISTS, &read("/")).is_ok();
    let open = clients
        .iter_mut()
        .filter_map(|client| is_open(client).then_some(()))
        .count();
    assert_eq!(open, 7);
    for (body, why) in [
        ("", "Invalid JSON"),
        ("{}", "Missing required field: percentage"),
        (
            "{\"percentage\": 101}",
            "Percentage must be between 0 and 100",
        ),
        (
            "{\"percentage\": -1}",
            "Percentage must be between 0 and 100",
        ),
    ] {
        let (status, text) = parts(shed(body));
        assert!(status == 400 && text.contains(why), "{text}");
    }
}

#[test]
fn commands_and_failed_logins_are_in_the_audit_log() {
    let Server { running, dir, .. } = {
        let server = Server::start(|config| {
            config.audit.is_enabled = true;
            config.audit.denied = true;
            config.admin.restore_enabled = Some(true);
        });
        assert_eq!(server.request("GET", SNAPSHOT, LOGIN).status, 200);
        let shed = server.send("POST", "/commands/shed", LOGIN, b"{\"percentage\": 0}");
        assert_eq!(shed.status, 200);
        assert_eq!(
            server.request("POST", "/commands/restore", LOGIN).status,
            500
        );
        assert_eq!(server.get(SNAPSHOT).status, 401);
        let wrong = server.request("GET", "/v1/whoami", "Authorization: nosuch\r\n");
        assert_eq!(wrong.status, 401);
        server
    };
    running.stop();
    let log = fs::read_to_string(dir.path().join("audit.log")).unwrap();
    for (user, end) in [
        ("ann", "administer\treason=snapshot\tresult=success"),
        ("ann", "administer\treason=shed_connections\tresult=success"),
        ("ann", "administer\treason=restore\tresult=failure"),
        ("127.0.0.1", "administer\treason=snapshot\tresult=failure"),
        (
            "127.0.0.1",
            "failed login on the admin port\tresult=failure",
        ),
    ] {
        let is_it = |line: &str| line.contains(user) && line.ends_with(end);
        assert!(log.lines().any(is_it), "{end}: {log}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn commands_are_refused_if_they_need_an_audit_line_that_cannot_be_written() {
    let server = Server::start(|config| {
        config.audit.is_enabled = true;
        config.audit.on_failure = OnFailure::Refuse;
        let file = config.data_dir.join("audit.log");
        std::os::unix::fs::symlink("/dev/full", file).unwrap();
    });
    await_true("the command is refused", || {
        let response = server.send("POST", "/commands/shed", LOGIN, b"{\"percentage\": 0}");
        response.status == 503 && response.text().contains("the audit log")
    });
}

#[test]
fn digest_passwords_cannot_be_guessed_on_any_port() {
    let over_http = |target: &'static str| {
        move |server: &Server, login: &str| {
            let header = format!("Authorization: digest {login}\r\n");
            server.request("HEAD", target, &header).status != 429
        }
    };
    let with_addauth = |server: &Server, login: &str| {
        let mut client = server.client();
        let body = wire::auth("digest", login);
        client.send(-4, op_code::AUTH, &body).unwrap();
        client.receive().unwrap().is_some()
    };
    let ways = [
        &over_http("/commands/restore") as &dyn Fn(&Server, &str) -> bool,
        &over_http("/v1/whoami"),
        &with_addauth,
    ];
    for (way, is_answered) in ways.into_iter().enumerate() {
        let server = start();
        let began = Instant::now();
        assert!(
            (0..13).all(|guess| is_answered(&server, &format!("super:{guess}"))),
            "{way}"
        );
        assert!(began.elapsed() >= DELAY, "{way}");
        assert!(is_answered(&server, "ann:secret"), "{way}");
    }
}
