//! The audit log, compared with the lines that a genuine server has written.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::Path;

use roo_config::audit::OnFailure;
use roo_config::{GroupCommit, LogFormat, ServerConfig};
use roo_proto::op_code;
use roo_server::server::RunningServer;
use roo_testkit::proxy::Proxy;
use roo_testkit::servers::await_mode;
use roo_testkit::wait::{SHORT_TIMEOUT_MS, await_true};
use roo_testkit::wire::{self, Client, ConnectRequest, Encoder, Reply, code, op};
use serde_json::Value;
use tempfile::TempDir;

use crate::PAIRS;
use crate::client::{call, session, start, wait_for};
use crate::ensemble::{Ensemble, free_peers, start_member};

/// Steps of the genuine server's run that need SASL, another configuration or an ensemble.
const LEFT_OUT: [&str; 5] = [
    "sasl user",
    "no logger of its own",
    "audit.impl.class",
    "ensemble:",
    "server st",
];

/// The sessions that the golden run used.
struct Run {
    address: SocketAddr,
    first: Client,
    other: Client,
    short: Option<Client>,
}

impl Run {
    fn await_absence(&mut self, path: &str) {
        await_true(&format!("{path} is removed"), || {
            self.call(op::EXISTS, &wire::read(path)) != code::OK
        });
    }

    fn call(&mut self, op: i32, body: &[u8]) -> i32 {
        self.first.call(1, op, body).unwrap().error
    }

    fn create(&mut self, path: &str, flags: i32) -> i32 {
        self.call(op::CREATE, &wire::create(path, b"", flags))
    }

    /// Repeats a step and returns the error code, if the golden run recorded one.
    #[allow(clippy::too_many_lines)] // One arm per step.
    fn step(&mut self, what: &str) -> Option<i32> {
        let open = (31, "world", "anyone");
        let ttl = |path, flags| Encoder(wire::create(path, b"", flags)).long(9999999).0;
        Some(match what {
            "create /p (persistent)" | "create /p again" => self.create("/p", 0),
            "create2 /p2" => self.call(op::CREATE2, &wire::create("/p2", b"", 0)),
            "create /e, ephemeral" => self.create("/e", 1),
            "create /s-, sequential" => self.create("/s-", 2),
            "create /es-, ephemeral sequential" => self.create("/es-", 3),
            "createContainer /c" => self.call(op::CREATE_CONTAINER, &wire::create("/c", b"", 4)),
            "createTTL /t" => self.call(op::CREATE_TTL, &ttl("/t", 5)),
            "createTTL /ts-, sequential" => self.call(op::CREATE_TTL, &ttl("/ts-", 6)),
            "create /no/parent" => self.create("/no/parent", 0),
            "create with no ACL" => {
                self.call(op::CREATE, &wire::create_with_acl("/x", b"", &[], 0))
            }
            "create under an ephemeral" => self.create("/e/x", 0),
            "create with two ACL entries" => {
                let acl = [open, (1, "ip", "127.0.0.1")];
                self.call(op::CREATE, &wire::create_with_acl("/two", b"", &acl, 0))
            }
            "create, path with a blank and an umlaut" => self.create("/a b \u{fc}", 0),
            "create, path with a tab" => self.create("/a\tb", 0),
            "create, path with =" => self.create("/a=b,c", 0),
            "setData /p" => self.call(op::SET_DATA, &wire::set("/p", b"1")),
            "setData /p, wrong version" => {
                let body = Encoder::new().text("/p").buffer(Some(b"")).int(99);
                self.call(op::SET_DATA, &body.0)
            }
            "setData /none" => self.call(op::SET_DATA, &wire::set("/none", b"")),
            "getData /p" => self.call(op::GET_DATA, &wire::read("/p")),
            "getChildren /" => self.call(op::GET_CHILDREN, &wire::read("/")),
            "exists /none" => self.call(op::EXISTS, &wire::read("/none")),
            "sync /" => self.call(op::SYNC, &Encoder::new().text("/").0),
            "setACL /p to ip:127.0.0.1:r, world:anyone:cdrwa" => {
                let acl = [(1, "ip", "127.0.0.1"), open];
                self.call(op::SET_ACL, &wire::set_acl("/p", &acl))
            }
            "setACL /none" => self.call(op::SET_ACL, &wire::set_acl("/none", &[open])),
            "setACL, invalid scheme" => {
                self.call(op::SET_ACL, &wire::set_acl("/p", &[(31, "nosuch", "x")]))
            }
            "delete /p2" => self.call(op::DELETE, &wire::delete("/p2")),
            "delete /none" => self.call(op::DELETE, &wire::delete("/none")),
            "delete /, not allowed" => self.call(op::DELETE, &wire::delete("/")),
            "multi: create /m1, setData /m1, delete /m1, check /p" => {
                let parts = [
                    (op::CREATE, wire::create("/m1", b"", 0)),
                    (op::SET_DATA, wire::set("/m1", b"1")),
                    (op::DELETE, wire::delete("/m1")),
                    (op_code::CHECK, wire::delete("/p")),
                ];
                self.call(op::MULTI, &wire::multi(&parts))
            }
            "multi: create /m2, delete /none (fails)" => {
                let parts = [
                    (op::CREATE, wire::create("/m2", b"", 0)),
                    (op::DELETE, wire::delete("/none")),
                ];
                self.call(op::MULTI, &wire::multi(&parts))
            }
            "multi: getData (read only)" => {
                let parts = [(op::GET_DATA, wire::read("/p"))];
                self.call(op_code::MULTI_READ, &wire::multi(&parts))
            }
            "addauth digest ann:pw" => self.call(op::AUTH, &wire::auth("digest", "ann:pw")),
            "addauth digest ben:pw" => self.call(op::AUTH, &wire::auth("digest", "ben:pw")),
            "create /auth with auth::rwcda" => {
                let body = wire::create_with_acl("/auth", b"", &[(31, "auth", "")], 0);
                self.call(op::CREATE, &body)
            }
            "create /ab" => self.create("/ab", 0),
            "another session setData /auth (refused)" => {
                let body = wire::set("/auth", b"");
                self.other.call(1, op::SET_DATA, &body).unwrap().error
            }
            "another session delete /ab" => {
                let body = wire::delete("/ab");
                self.other.call(2, op::DELETE, &body).unwrap().error
            }
            "reconfig on a standalone server" => {
                let body = Encoder::new().text("").text("2").buffer(None).long(-1);
                self.other.call(3, op::RECONFIG, &body.0).unwrap().error
            }
            "create /c/x (container's child)" => self.create("/c/x", 0),
            "delete /c/x" => self.call(op::DELETE, &wire::delete("/c/x")),
            "closeSession with two ephemerals" => self.call(op::CLOSE_SESSION, &[]),
            "another session creates /be, ephemeral" => {
                let hello = ConnectRequest {
                    timeout: SHORT_TIMEOUT_MS,
                    ..ConnectRequest::default()
                };
                let mut short = Client::connect(self.address, &hello).unwrap();
                let made = short.call(1, op::CREATE, &wire::create("/be", b"", 1));
                assert_eq!(made.unwrap().error, code::OK);
                self.short = Some(short);
                return None;
            }
            "its connection ends, it expires (and /t, /c's checks)" => {
                self.short = None;
                self.await_absence("/be");
                return None;
            }
            "the server removes the empty container" => {
                self.await_absence("/c");
                return None;
            }
            _ => panic!("unknown step: {what}"),
        })
    }
}

/// Starts a server with an audit log in the returned directory.
fn audited(change: impl FnOnce(&mut ServerConfig)) -> (TempDir, RunningServer, SocketAddr) {
    let dir = tempfile::tempdir().unwrap();
    let started = start(dir.path(), |config| {
        config.audit.is_enabled = true;
        change(config);
    });
    let (server, address) = started.unwrap();
    (dir, server, address)
}

/// The lines of an audit log, with the placeholders of the golden ones.
fn lines(path: &Path) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap();
    text.lines().map(normal).collect()
}

fn normal(line: &str) -> String {
    let (date, rest) = line.split_at(23);
    let digits = date.replace(|c: char| c.is_ascii_digit(), "0");
    assert_eq!(digits, "0000-00-00 00:00:00,000");
    let (logger, fields) = rest.split_once(": ").unwrap();
    let is_own = ["serverSt", "ephemeralZNode"];
    let is_own = is_own.iter().any(|own| fields.contains(own));
    let fields = fields.split('\t').map(|field| match field.split_once('=') {
        Some(("session", id)) if id.starts_with("0x") => "session=0x<SID>",
        Some(("user", _)) if is_own => "user=<OSUSER>",
        _ => field,
    });
    let fields: Vec<_> = fields.collect();
    format!("<DATE>{logger}: {}", fields.join("\t"))
}

fn golden() -> Vec<Value> {
    let file = "testdata/audit/operations.jsonl";
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap();
    let steps = text.lines().map(|line| serde_json::from_str(line).unwrap());
    steps.collect()
}

fn texts(lines: &Value) -> Vec<String> {
    let lines = lines.as_array().unwrap().iter();
    let lines = lines.map(|line| line.as_str().unwrap().to_owned());
    lines.filter(|line| !line.is_empty()).collect()
}

#[test]
fn the_lines_are_those_of_a_genuine_server() {
    let (dir, server, address) = audited(|config| {
        config.extended_types_enabled = true;
        config.min_session_timeout_ms = 1000;
        config.tick_time_ms = 200;
        config.container_check_interval_ms = 100;
    });
    let mut run = Run {
        address,
        first: session(address),
        other: session(address),
        short: None,
    };
    let started = "<DATE> INFO o.a.z.a.Slf4jAuditLogger: user=<OSUSER>\toperation=serverSt";
    let mut expected = vec![format!("{started}art\tresult=success")];
    for step in golden() {
        let what = step["op"].as_str().unwrap();
        if LEFT_OUT.iter().any(|out| what.starts_with(out)) {
            continue;
        }
        let error = run.step(what);
        assert_eq!(error.map(i64::from), step["err"].as_i64(), "{what}");
        // Here, a tab in a value can't be mistaken for the end of the field.
        let lines = texts(&step["lines"]).into_iter();
        expected.extend(lines.map(|line| line.replace("/a\tb", "/a\\tb")));
    }
    server.stop();
    expected.push(format!("{started}op\tresult=invoked"));
    assert_eq!(lines(&dir.path().join("audit.log")), expected);
}

/// The fields after `ip` of the lines about clients.
fn about_clients(path: &Path) -> Vec<String> {
    let lines = lines(path).into_iter();
    let about = lines.filter_map(|line| Some(line.split_once("\tip=127.0.0.1\t")?.1.to_owned()));
    about.collect()
}

#[test]
fn refused_reads_and_failed_authentications_have_lines_if_configured() {
    let (dir, server, address) = audited(|config| config.audit.denied = true);
    let mut client = session(address);
    let closed = wire::create_with_acl("/closed", b"", &[(31, "digest", "ann:hash")], 0);
    let mut send = |op, body: &[u8]| call(&mut client, op, body);
    assert_eq!(send(op::CREATE, &closed), code::OK);
    let (read, root) = (wire::read("/closed"), wire::read("/"));
    for op in [
        op::GET_DATA,
        op::EXISTS,
        op::GET_CHILDREN2,
        op_code::GET_ACL,
    ] {
        assert_eq!(send(op, &read), code::NO_AUTH);
        assert_ne!(send(op, &root), code::NO_AUTH);
    }
    let parts = [
        (op::GET_DATA, root.clone()),
        (op::GET_CHILDREN, read.clone()),
    ];
    assert_eq!(send(op_code::MULTI_READ, &wire::multi(&parts)), code::OK);
    // A read behind a write is served by another thread.
    client.send(2, op::DELETE, &wire::delete("/none")).unwrap();
    client.send(3, op::GET_DATA, &read).unwrap();
    client.send(4, op::GET_DATA, &root).unwrap();
    assert_eq!(client.reply_to(3).unwrap().error, code::NO_AUTH);
    assert_eq!(client.reply_to(4).unwrap().error, code::OK);
    client
        .send(5, op::AUTH, &wire::auth("token", "secret"))
        .unwrap();
    let refused = client.receive().unwrap().unwrap();
    assert_ne!(Reply::read(&refused).unwrap().error, code::OK);
    // Nobody can fill the disk, or the queue where others' lines wait.
    let long = "\u{fc}".repeat(200_000);
    let mut stranger = session(address);
    stranger.send(1, op::AUTH, &wire::auth(&long, "")).unwrap();
    assert!(stranger.receive().unwrap().is_some());
    server.stop();
    let denied = |operation| format!("operation={operation}\tznode=/closed\tresult=failure");
    let expected = [
        "operation=create\tznode=/closed\tznode_type=persistent\tresult=success".into(),
        denied("getData"),
        denied("exists"),
        denied("getChildren"),
        denied("getAcl"),
        denied("getChildren"),
        "operation=delete\tznode=/none\tresult=failure".into(),
        denied("getData"),
        "operation=authenticate\treason=scheme token\tresult=failure".into(),
        format!(
            "operation=authenticate\treason=scheme {}\tresult=failure",
            &long[..256]
        ),
    ];
    assert_eq!(about_clients(&dir.path().join("audit.log")), expected);
}

#[test]
fn requests_of_clickhouse_have_the_lines_of_ordinary_ones() {
    let (dir, server, address) = audited(|config| config.audit.denied = true);
    let mut client = session(address);
    let mut send = |op, body: &[u8]| call(&mut client, op, body);
    let flags = wire::read("/keeper/feature_flags");
    assert_eq!(send(op::GET_DATA, &flags), code::OK);
    let closed = wire::create_with_acl("/closed", b"", &[(31, "digest", "ann:hash")], 0);
    assert_eq!(send(op_code::CREATE_IF_NOT_EXISTS, &closed), code::OK);
    let writes = [
        (op::CREATE, wire::create("/a", b"", 0)),
        (op_code::CREATE_IF_NOT_EXISTS, wire::create("/a/b", b"", 1)),
        (op_code::REMOVE_RECURSIVE, wire::delete("/a")),
        (op_code::CHECK_NOT_EXISTS, wire::delete("/a")),
    ];
    assert_eq!(send(op::MULTI, &wire::multi(&writes)), code::OK);
    assert_eq!(send(op_code::TRY_REMOVE, &wire::delete("/a")), code::OK);
    let reads = [
        (op::EXISTS, wire::read("/none")),
        (op::GET_DATA, wire::read("/closed")),
    ];
    assert_eq!(send(op_code::MULTI_READ, &wire::multi(&reads)), code::OK);
    server.stop();
    let expected = [
        "operation=create\tznode=/closed\tznode_type=persistent\tresult=success",
        "operation=create\tznode=/a\tznode_type=persistent\tresult=success",
        "operation=create\tznode=/a/b\tznode_type=ephemeral\tresult=success",
        "operation=delete\tznode=/a\tresult=success",
        "operation=delete\tznode=/a\tresult=success",
        "operation=getData\tznode=/closed\tresult=failure",
    ];
    assert_eq!(about_clients(&dir.path().join("audit.log")), expected);
}

#[test]
fn a_client_cannot_avoid_its_line_by_leaving() {
    let (dir, server, address) = audited(|config| {
        config.group_commit = GroupCommit {
            max_batch: 3,
            ..PAIRS
        };
    });
    let mut clients = [(); 3].map(|()| Client::open(address).unwrap());
    for client in &mut clients {
        client.send_connect(&ConnectRequest::default()).unwrap();
    }
    for client in &mut clients {
        client.await_session().unwrap();
    }
    let [leaving, other, _] = &mut clients;
    for (xid, op, body) in [
        (1, op::CREATE, wire::create("/a", b"", 0)),
        (2, op::EXISTS, wire::read("/a")),
        (3, op::DELETE, wire::delete("/none")),
    ] {
        leaving.send(xid, op, &body).unwrap();
    }
    wait_for(address, "outstanding_requests", |n| n >= 3);
    leaving.hang_up();
    wait_for(address, "outstanding_requests", |n| n < 1);
    // This completes the batch.
    let set = other.call(1, op::SET_DATA, &wire::set("/a", b"")).unwrap();
    assert_eq!(set.error, code::OK);
    server.stop();
    let expected = [
        "operation=create\tznode=/a\tznode_type=persistent\tresult=success",
        "operation=delete\tznode=/none\tresult=failure",
        "operation=setData\tznode=/a\tresult=success",
    ];
    assert_eq!(about_clients(&dir.path().join("audit.log")), expected);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn writes_are_refused_while_their_lines_cannot_be_written() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("changes");
    symlink("/dev/full", &file).unwrap();
    let (server, address) = start(dir.path(), |config| {
        config.audit.is_enabled = true;
        config.audit.file = Some(file.clone());
        config.audit.on_failure = OnFailure::Refuse;
    })
    .unwrap();
    let mut client = session(address);
    let mut written = 0;
    let mut create_until = |expected| {
        await_true(&format!("the code is {expected}"), || {
            let path = format!("/{written}");
            let reply = client.call(1, op::CREATE, &wire::create(&path, b"", 0));
            let error = reply.unwrap().error;
            assert!([code::OK, code::SYSTEM_ERROR].contains(&error), "{error}");
            written += usize::from(error == code::OK);
            error == expected
        });
        written
    };
    create_until(code::SYSTEM_ERROR);
    fs::remove_file(&file).unwrap();
    let written = create_until(code::OK);
    assert_eq!(call(&mut client, op::EXISTS, &wire::read("/0")), code::OK);
    server.stop();
    let expected = (0..written).map(|number| {
        format!("operation=create\tznode=/{number}\tznode_type=persistent\tresult=success")
    });
    assert_eq!(about_clients(&file), expected.collect::<Vec<_>>());
}

/// Starts servers 1 to 3. Server 3 leads.
fn ensemble(dir: &Path) -> Vec<(RunningServer, SocketAddr)> {
    let peers = free_peers();
    let add = |id: usize| {
        start_member(dir, id, &peers, |config| {
            config.reconfig_enabled = true;
            config.skip_acl = true;
        })
    };
    // Without server 1, the others elect the one with the higher number.
    let (third, second) = (add(3), add(2));
    await_mode(third.1, "leader");
    await_mode(second.1, "follower");
    let first = add(1);
    await_mode(first.1, "follower");
    vec![first, second, third]
}

#[test]
fn in_an_ensemble_the_server_of_the_client_writes_the_lines() {
    let dir = tempfile::tempdir().unwrap();
    let servers = ensemble(dir.path());
    let mut client = session(servers[0].1);
    let mut expected = [const { Vec::new() }; 3];
    for step in golden() {
        let Some(what) = step["op"].as_str().unwrap().strip_prefix("ensemble: ") else {
            continue;
        };
        let (op, body) = match what {
            "create /e, ephemeral" => (op::CREATE, wire::create("/e", b"", 1)),
            "delete /none" => (op::DELETE, wire::delete("/none")),
            "reconfig: remove server 9" => {
                let body = Encoder::new().buffer(None).text("9").buffer(None);
                (op::RECONFIG, body.long(-1).0)
            }
            "closeSession" => (op::CLOSE_SESSION, Vec::new()),
            // Removing a server that this process runs would end the test.
            "start" | "reconfig: remove server 2" => continue,
            _ => panic!("unknown step: {what}"),
        };
        let error = client.call(1, op, &body).unwrap().error;
        assert_eq!(Some(i64::from(error)), step["err"].as_i64(), "{what}");
        let lines = step["lines"].as_object().unwrap().values();
        for (all, lines) in expected.iter_mut().zip(lines) {
            all.extend(texts(lines));
        }
    }
    // A server applies the end of the session before later writes.
    for (_, address) in &servers {
        let mut last = session(*address);
        let synced = last.call(1, op::SYNC, &Encoder::new().text("/").0);
        assert_eq!(synced.unwrap().error, code::OK);
    }
    for (server, _) in servers {
        server.stop();
    }
    for (id, expected) in (1..).zip(expected) {
        let lines = lines(&dir.path().join(format!("{id}/audit.log")));
        let is_own = |line: &&String| !line.contains("operation=serverSt");
        assert_eq!(
            lines.iter().filter(is_own).collect::<Vec<_>>(),
            expected.iter().collect::<Vec<_>>()
        );
    }
}

#[test]
fn a_write_has_a_line_even_if_its_leader_is_lost() {
    let ensemble = Ensemble::start();
    let mut client = ensemble.short_session_at_follower();
    ensemble.proxies.iter().for_each(Proxy::stall);
    client.send_create(1, "/a");
    wait_for(ensemble.addresses[2], "outstanding_requests", |n| n >= 1);
    ensemble.proxies.iter().for_each(Proxy::block);
    assert_eq!(client.receive(), None);
    let dir = ensemble.stop();
    let expected = ["operation=create\tznode=/a\tznode_type=persistent\tresult=invoked"];
    let lines = about_clients(&dir.path().join("1/audit.log"));
    assert_eq!(lines, expected);
}

#[test]
fn json_lines_are_configurable_and_files_rotate() {
    let (dir, server, address) = audited(|config| {
        config.audit.format = LogFormat::Json;
        config.audit.max_file_bytes = 1;
        config.audit.max_old_files = 2;
    });
    session(address).create("/a", b"").unwrap();
    server.stop();
    let read = |name: &str| -> Value {
        let text = fs::read_to_string(dir.path().join(name)).unwrap();
        serde_json::from_str(&text).unwrap()
    };
    assert_eq!(read("audit.log")["operation"], "serverStop");
    assert_eq!(read("audit.log.1")["znode"], "/a");
    assert_eq!(read("audit.log.2")["operation"], "serverStart");
}
