//! The API for clients.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use crate::client::await_log;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use roo_config::auth::SASL;
use roo_sasl::jaas::Login;
use roo_server::security::login_throttle::DELAY;
use roo_testkit::http::Response;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{SHORT_TIMEOUT, WAIT_TIMEOUT, await_true};
use roo_testkit::wire::{op, set};
use serde_json::{Value, json};

use crate::client::{Server, connect, large_data};

const JSON: &str = "Content-Type: application/json\r\n";

fn api() -> Server {
    Server::start(|_| {})
}

fn json_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap()
}

#[track_caller]
fn assert_refused(response: &Response, status: u16, code: &str) {
    assert_eq!(refused(response), (status, code.into()));
}

/// Status and error code.
fn refused(response: &Response) -> (u16, String) {
    let body = json_of(response);
    assert!(body["error"].as_str().is_some_and(|text| text.len() > 10));
    (response.status, body["code"].as_str().unwrap().into())
}

#[test]
fn nodes_are_created_read_set_and_deleted() {
    let server = api();
    let created = server.send(
        "POST",
        "/v1/nodes/a?parents=true",
        JSON,
        br#"{"text":"one"}"#,
    );
    assert_eq!(created.status, 201);
    assert_eq!(created.header("location"), Some("/v1/nodes/a"));
    let node = server.get("/v1/nodes/a");
    assert_eq!(
        (node.status, node.header("etag")),
        (200, created.header("etag"))
    );
    let node = json_of(&node);
    assert_eq!(node["path"], "/a");
    assert_eq!(node["text"], "one");
    assert_eq!(
        (&node["stat"]["version"], &node["stat"]["bytes"]),
        (&json!(0), &json!(3))
    );
    let set = server.send("PUT", "/v1/nodes/a", "", &[0, 159, 146]);
    assert_eq!(set.status, 200);
    assert_ne!(set.header("etag"), created.header("etag"));
    let node = json_of(&server.get("/v1/nodes/a"));
    assert_eq!(
        (&node["text"], &node["base64"]),
        (&Value::Null, &json!("AJ+S"))
    );
    let raw = server.request("GET", "/v1/nodes/a", "Accept: application/octet-stream\r\n");
    assert_eq!((raw.status, raw.body.as_slice()), (200, &[0, 159, 146][..]));
    assert_eq!(
        server.request("HEAD", "/v1/nodes/a", "").header("etag"),
        set.header("etag")
    );
    assert_eq!(server.request("DELETE", "/v1/nodes/a", "").status, 204);
    assert_eq!(server.request("HEAD", "/v1/nodes/a", "").status, 404);
    assert_refused(&server.get("/v1/nodes/a"), 404, "NO_NODE");
}

/// A header with the ETag of a response.
fn condition(name: &str, response: &Response) -> String {
    format!("{name}: {}\r\n", response.header("etag").unwrap())
}

#[test]
fn a_recreated_node_has_other_etags() {
    const OPEN: &[u8] = br#"{"acl":[{"scheme":"world","id":"anyone","permissions":"cdrwa"}]}"#;
    let (node, acl) = ("/v1/nodes/a", "/v1/acl/a");
    for has_extensions in [true, false] {
        let server = Server::start(|config| config.keeper_extensions = has_extensions);
        // The API's client only checks and writes in one step if it finds this node.
        assert_eq!(server.get("/v1/nodes/keeper/feature_flags").status, 200);
        for (method, url, body, done) in [
            ("PUT", node, &b"x"[..], 200),
            ("PUT", acl, OPEN, 200),
            ("DELETE", node, b"", 204),
        ] {
            let recreate = || {
                server.request("DELETE", node, "");
                assert_eq!(server.send("PUT", node, "", b"new").status, 201);
                server.get(url)
            };
            let (old, new) = (recreate(), recreate());
            let read = server.request("GET", url, &condition("If-None-Match", &old));
            assert_eq!(read.status, 200);
            let change = |seen| server.send(method, url, &condition("If-Match", seen), body);
            assert_refused(&change(&old), 412, "BAD_VERSION");
            assert_eq!(change(&new).status, done, "{method} {url}");
            assert_eq!(change(&new).status, 412, "{method} {url}");
        }
    }
}

#[test]
fn conditions_protect_changes_of_others() {
    let server = api();
    let put = |headers: &str, data: &[u8]| server.send("PUT", "/v1/nodes/a", headers, data);
    let created = put("If-None-Match: *\r\n", b"1");
    assert_eq!(created.status, 201);
    let first = condition("If-Match", &created);
    let again = put("If-None-Match: *\r\n", b"2");
    assert_refused(&again, 412, "NODE_EXISTS");
    let set = put(&first, b"2");
    assert_eq!(set.status, 200);
    let late = put(&first, b"3");
    assert_refused(&late, 412, "BAD_VERSION");
    let known = server.request("GET", "/v1/nodes/a", &condition("If-None-Match", &set));
    assert_eq!((known.status, known.body.len()), (304, 0));
    let late = server.request("DELETE", "/v1/nodes/a", &first);
    assert_refused(&late, 412, "BAD_VERSION");
    assert_eq!(json_of(&put("", b"4"))["stat"]["version"], 2);
    let foreign = server.request("GET", "/v1/nodes/a", "If-None-Match: \"2\"\r\n");
    assert_eq!(foreign.status, 200);
    let unclear = put("If-Match: yes\r\n", b"5");
    assert_refused(&unclear, 400, "BAD_ARGUMENTS");
}

#[test]
fn the_modes_of_new_nodes_are_those_of_zookeeper() {
    let server = api();
    let create =
        |path: &str, body: Value| server.send("POST", path, JSON, body.to_string().as_bytes());
    assert_eq!(
        create("/v1/nodes/q", json!({"mode": "container"})).status,
        201
    );
    let first = json_of(&create("/v1/nodes/q/n-", json!({"mode": "sequential"})));
    assert_eq!(first["path"], "/q/n-0000000000");
    let second = server.send("POST", "/v1/nodes/q%2Fn-?mode=sequential", "", b"raw");
    assert_eq!(second.header("location"), Some("/v1/nodes/q/n-0000000001"));
    let ephemeral = create("/v1/nodes/e", json!({"mode": "ephemeral"}));
    assert_refused(&ephemeral, 400, "BAD_ARGUMENTS");
    let misspelt = create("/v1/nodes/e", json!({"txt": "a"}));
    assert_refused(&misspelt, 400, "BAD_ARGUMENTS");
    let misspelt = server.get("/v1/children/?limt=2");
    assert_refused(&misspelt, 400, "BAD_ARGUMENTS");
    let few = server.request("DELETE", "/v1/nodes/q?recursive=true&limit=2", "");
    assert_refused(&few, 409, "NOT_EMPTY");
    assert_eq!(
        server
            .request("DELETE", "/v1/nodes/q?recursive=true", "")
            .status,
        204
    );
    let rest = json_of(&server.get("/v1/children/"));
    assert_eq!(rest["children"], json!(["zookeeper"]));
}

#[test]
fn children_are_listed_in_pages() {
    let server = api();
    for name in ["e", "d", "c", "b", "a"] {
        server.send("PUT", &format!("/v1/nodes/{name}"), "", b"");
    }
    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let page = json_of(&server.get(&format!("/v1/children/?limit=2{after}")));
        names.push(page["children"].to_string());
        let Some(next) = page["next"].as_str() else {
            break;
        };
        after = format!("&after={next}");
    }
    // The oldest children come first, and a page is sorted.
    let expected = [r#"["e","zookeeper"]"#, r#"["c","d"]"#, r#"["a","b"]"#];
    assert_eq!(names, expected);
    for query in [
        "limit=0",
        "limit=10001",
        "limit=-1",
        "limit=x",
        "after=e",
        "after=-AAAA",
        "sync=",
    ] {
        let response = server.get(&format!("/v1/children/?{query}"));
        assert_eq!(refused(&response), (400, "BAD_ARGUMENTS".into()), "{query}");
        let (name, _) = query.split_once('=').unwrap();
        assert_contains(response.text(), &format!("\"error\":\"{name} must be "));
    }
}

#[test]
fn a_transaction_changes_everything_or_nothing() {
    let server = api();
    let multi = |changes: Value| {
        let body = json!({ "changes": changes }).to_string();
        server.send("POST", "/v1/multi", JSON, body.as_bytes())
    };
    let done = multi(json!([
        {"op": "create", "path": "/a", "text": "1"},
        {"op": "set", "path": "/a", "text": "2", "version": 0},
        {"op": "check", "path": "/a", "version": 1},
    ]));
    let results = &json_of(&done)["results"];
    assert_eq!(
        (&results[0]["path"], &results[1]["stat"]["version"]),
        (&json!("/a"), &json!(1))
    );
    let failed = multi(json!([
        {"op": "delete", "path": "/a"},
        {"op": "check", "path": "/b"},
    ]));
    assert_refused(&failed, 404, "NO_NODE");
    assert_eq!(json_of(&failed)["failed_change"], 1);
    let confused = multi(json!([{"op": "delete", "path": "/a", "text": "1"}]));
    assert_refused(&confused, 400, "BAD_ARGUMENTS");
    let short = multi(json!([{"op": "create", "path": "/e", "mode": "ephemeral"}]));
    assert_refused(&short, 400, "BAD_ARGUMENTS");
    assert_eq!(server.get("/v1/nodes/a").status, 200);
}

#[test]
fn access_control_lists_apply_to_the_login() {
    let server = api();
    let login = |user: &str| {
        let encoded = BASE64_STANDARD.encode(user);
        format!("Authorization: Basic {encoded}\r\n")
    };
    let ann = login("ann:secret");
    let own =
        json!({"text": "mine", "acl": [{"scheme": "auth", "id": "", "permissions": "cdrwa"}]});
    let created = server.send(
        "POST",
        "/v1/nodes/a",
        &format!("{JSON}{ann}"),
        own.to_string().as_bytes(),
    );
    assert_eq!(created.status, 201);
    assert_eq!(server.request("GET", "/v1/nodes/a", &ann).status, 200);
    for stranger in [String::new(), login("ann:wrong"), login("bob:secret")] {
        let response = server.request("GET", "/v1/nodes/a", &stranger);
        assert_eq!(refused(&response), (403, "NO_AUTH".into()), "{stranger}");
    }
    let names = json_of(&server.request("GET", "/v1/whoami", &ann));
    assert_eq!(names["identities"].as_array().unwrap().len(), 2);
    let acl = server.request("GET", "/v1/acl/a", &ann);
    let open = br#"{"acl":[{"scheme":"world","id":"anyone","permissions":"r"}]}"#;
    let headers = format!("{JSON}{ann}{}", condition("If-Match", &acl));
    assert_eq!(server.send("PUT", "/v1/acl/a", &headers, open).status, 200);
    assert_eq!(server.get("/v1/nodes/a").status, 200);
    assert_eq!(server.send("PUT", "/v1/nodes/a", &ann, b"1").status, 403);
    let broken = server.request("GET", "/v1/nodes/a", "Authorization: Basic ?\r\n");
    assert_refused(&broken, 401, "AUTH_FAILED");
}

#[test]
fn who_may_use_the_api_depends_on_who_reaches_the_ports() {
    let why_off = |change: &dyn Fn(&mut roo_config::ServerConfig)| {
        let server = Server::start(|config| change(config));
        let response = server.get("/v1/whoami");
        let error = json_of(&response)["error"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        assert_eq!(response.status == 404, !error.is_empty());
        error
    };
    assert_eq!(why_off(&|_| {}), "");
    let error = why_off(&|config| config.admin.api = Some(false));
    assert_contains(&error, "admin.api.enabled=false");
    let everywhere: SocketAddr = "0.0.0.0:0".parse().unwrap();
    let error = why_off(&|config| config.admin.address = Some(everywhere));
    assert_contains(&error, "other machines");
    let error = why_off(&|config| {
        config.admin.address = Some(everywhere);
        config.admin.api = Some(true);
    });
    assert_eq!(error, "");
    let server = api();
    let passed_on = server.request("GET", "/v1/whoami", "X-Forwarded-For: 10.0.0.1\r\n");
    assert_refused(&passed_on, 403, "NO_AUTH");
    let server = Server::start(|config| config.admin.trusts_forwarded_for = true);
    let passed_on = server.request("GET", "/v1/whoami", "X-Forwarded-For: 10.0.0.1\r\n");
    assert_eq!(json_of(&passed_on)["identities"][0]["id"], "10.0.0.1");
}

#[test]
fn other_web_sites_need_the_operators_permission() {
    const SITE: &str = "Origin: https://app.example.com\r\nSec-Fetch-Site: cross-site\r\n";
    let server = api();
    assert_eq!(server.request("GET", "/v1/whoami", SITE).status, 403);
    assert_eq!(server.request("OPTIONS", "/v1/whoami", SITE).status, 403);
    let server = Server::start(|config| {
        config.admin.api_origins = vec!["https://app.example.com".into()];
    });
    let response = server.request("GET", "/v1/whoami", SITE);
    assert_eq!(response.status, 200);
    let shared = "access-control-allow-origin";
    assert_eq!(response.header(shared), Some("https://app.example.com"));
    let question = server.request("OPTIONS", "/v1/nodes/a", SITE);
    assert_eq!(question.status, 204);
    assert_contains(
        question.header("access-control-allow-methods").unwrap(),
        "PUT",
    );
    let other = "Origin: https://evil.example\r\nSec-Fetch-Site: cross-site\r\n";
    assert_eq!(server.request("GET", "/v1/whoami", other).status, 403);
    // Only the API is open to it.
    assert_eq!(server.request("GET", "/commands/ruok", SITE).status, 403);
}

#[test]
fn requests_that_make_no_sense_get_an_explanation() {
    let server = api();
    assert_refused(&server.get("/v1/node/a"), 404, "UNIMPLEMENTED");
    let wrong = server.request("DELETE", "/v1/children/a", "");
    assert_eq!((wrong.status, wrong.header("allow")), (405, Some("GET")));
    assert_eq!(server.request("HEAD", "/v1/watch/a", "").status, 405);
    assert_refused(&server.get("/v1/nodes/a//b"), 400, "BAD_ARGUMENTS");
    assert_refused(&server.get("/v1/nodes/%ff"), 400, "BAD_ARGUMENTS");
    let large = server.request("PUT", "/v1/nodes/a", "Content-Length: 99999999\r\n");
    assert_refused(&large, 413, "BAD_ARGUMENTS");
    let socket = server.get("/v1/session");
    assert_refused(&socket, 426, "BAD_ARGUMENTS");
}

#[test]
fn an_error_does_not_repeat_a_long_request() {
    let missing = api().get(&format!("/v1/nodes/{}", "a".repeat(10_000)));
    assert_refused(&missing, 404, "NO_NODE");
    assert!(missing.body.len() < 2_000);
}

#[test]
fn a_request_with_an_impossibly_long_list_is_refused() {
    let server = api();
    let multi = |change: Value, count| {
        let body = json!({ "changes": vec![change; count] }).to_string();
        server.send("POST", "/v1/multi", "", body.as_bytes())
    };
    assert_refused(&multi(json!({}), 100_000), 413, "BAD_ARGUMENTS");
    let check = json!({"op": "check", "path": "/"});
    assert_eq!(multi(check, 10_000).status, 200);
}

#[test]
fn the_description_names_every_operation() {
    let server = api();
    let description = json_of(&server.get("/v1/openapi.json"));
    let paths = description["paths"].as_object().unwrap();
    for operation in paths
        .values()
        .flat_map(|it| it.as_object().unwrap().values())
    {
        let mut responses = operation["responses"].as_object().unwrap().values();
        assert!(responses.all(|response| response["description"].is_string()));
    }
    let operations = paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().unwrap().keys();
        methods.map(move |method| format!("{method} {path}"))
    });
    let mut operations: Vec<String> = operations.collect();
    operations.sort();
    assert_eq!(
        operations,
        [
            "delete /v1/nodes/{path}",
            "get /v1/acl/{path}",
            "get /v1/children/{path}",
            "get /v1/feed/{path}",
            "get /v1/nodes/{path}",
            "get /v1/session",
            "get /v1/watch/{path}",
            "get /v1/whoami",
            "head /v1/nodes/{path}",
            "post /v1/multi",
            "post /v1/nodes/{path}",
            "post /v1/sync/{path}",
            "put /v1/acl/{path}",
            "put /v1/nodes/{path}",
        ]
    );
}

/// Opens a stream, and returns what follows the head.
fn stream(address: SocketAddr, target: &str, headers: &str) -> BufReader<TcpStream> {
    let mut socket = connect(address);
    let head = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n");
    socket.write_all(head.as_bytes()).unwrap();
    let mut response = BufReader::new(socket);
    let mut line = String::new();
    while line != "\r\n" {
        line.clear();
        assert!(response.read_line(&mut line).unwrap() > 0);
    }
    response
}

/// The data of the next event.
fn event(events: &mut impl BufRead) -> Value {
    loop {
        let mut line = String::new();
        assert!(
            events.read_line(&mut line).unwrap() > 0,
            "the stream has ended"
        );
        if let Some(data) = line.strip_prefix("data: ") {
            return serde_json::from_str(data).unwrap();
        }
    }
}

#[test]
fn a_watch_reports_every_change() {
    let server = api();
    let mut events = stream(server.address, "/v1/watch/a?recursive=true", "");
    let first = event(&mut events);
    assert_eq!(
        (&first["event"], &first["stat"]),
        (&json!("watching"), &Value::Null)
    );
    server.send("PUT", "/v1/nodes/a", "", b"1");
    server.send("PUT", "/v1/nodes/a", "", b"2");
    server.send("PUT", "/v1/nodes/a/b", "", b"3");
    server.request("DELETE", "/v1/nodes/a/b", "");
    let seen = (0..4).map(|_| event(&mut events));
    let seen = seen.map(|event| format!("{} {}", event["event"], event["path"]).replace('"', ""));
    let expected = ["created /a", "changed /a", "created /a/b", "deleted /a/b"];
    assert_eq!(seen.collect::<Vec<_>>(), expected);
}

#[test]
fn a_feed_lists_and_continues_after_any_event() {
    let server = api();
    server.send("PUT", "/v1/nodes/a", "", b"1");
    let mut events = stream(server.address, "/v1/feed/a", "");
    assert_eq!(event(&mut events), json!({"event": "listing"}));
    assert_eq!(event(&mut events)["node"]["text"], "1");
    let listed = event(&mut events)["position"].as_str().unwrap().to_owned();
    server.send("PUT", "/v1/nodes/a", "", b"2");
    server.request("DELETE", "/v1/nodes/a", "");
    let set = event(&mut events);
    assert_eq!(set["changes"][0]["node"]["text"], "2");
    let header = format!("Last-Event-ID: {}\r\n", set["position"].as_str().unwrap());
    let mut events = stream(
        server.address,
        &format!("/v1/feed/a?since={listed}"),
        &header,
    );
    assert_eq!(event(&mut events)["zxid"], set["zxid"]);
    let deleted = json!([{"event": "deleted", "path": "/a"}]);
    assert_eq!(event(&mut events)["changes"], deleted);

    let mut socket = Socket::open(&server);
    socket.call(&json!({}));
    let feed = |since: &str| json!({"id": 1, "op": "feed", "path": "/a", "since": since});
    assert_eq!(socket.call(&feed(&listed))["result"], json!({}));
    assert_eq!(socket.receive()["position"], listed);
    let again = socket.receive();
    assert_eq!(
        (&again["watch"], &again["changes"]),
        (&json!(1), &set["changes"])
    );

    let undone = format!("/v1/feed/a?since={}-1", set["zxid"].as_str().unwrap());
    assert_refused(&server.get(&undone), 410, "HISTORY_GONE");
    let unknown = server.get("/v1/feed/a?since=0x7700000000");
    assert_refused(&unknown, 410, "HISTORY_GONE");
    assert_refused(&server.get("/v1/feed/a?since=7"), 400, "BAD_ARGUMENTS");
}

#[test]
fn the_listing_of_a_feed_takes_limited_memory() {
    let server = Server::start(|config| config.memory.api_streams = 40_000);
    server.send("PUT", "/v1/nodes/a", "", &[b'a'; 50_000]);
    assert_refused(&server.get("/v1/feed/a"), 429, "THROTTLED_OP");
}

#[test]
fn a_watch_that_is_not_read_ends() {
    let server = api();
    let mut writer = server.client();
    let path = format!("/{}", "a".repeat(900_000));
    writer.create(&path, b"").unwrap();
    let mut events = stream(server.address, "/v1/watch/?recursive=true", "");
    event(&mut events);
    for _ in 0..100 {
        writer.call(1, op::SET_DATA, &set(&path, b"")).unwrap();
    }
    let read = io::copy(&mut events, &mut io::sink()).unwrap();
    assert!(read < 64 << 20, "{read}");
}

#[test]
fn many_streams_leave_room_for_probes() {
    let server = api();
    let streams: Vec<_> = (0..200)
        .map(|_| stream(server.address, "/v1/watch/a", ""))
        .collect();
    assert_eq!(server.get("/livez").status, 200);
    assert_eq!(server.get("/metrics").status, 200);
    drop(streams);
}

/// What opens a WebSocket.
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

/// The client's end of a WebSocket, which sends and receives texts.
struct Socket(BufReader<TcpStream>);

impl Socket {
    fn open(server: &Server) -> Self {
        Self(stream(server.address, "/v1/session", UPGRADE))
    }

    fn send(&mut self, message: &Value) {
        self.send_text(&message.to_string());
    }

    fn send_text(&mut self, text: &str) {
        let mut frame = vec![0x81, 0x80 | 126];
        frame.extend(u16::try_from(text.len()).unwrap().to_be_bytes());
        // A mask of zeros changes nothing.
        frame.extend([0; 4]);
        frame.extend_from_slice(text.as_bytes());
        self.0.get_mut().write_all(&frame).unwrap();
    }

    /// The next text.
    fn receive(&mut self) -> Value {
        let mut all = Vec::new();
        loop {
            let mut head = [0; 2];
            self.0.read_exact(&mut head).unwrap();
            let length = match head[1] {
                126 => {
                    let mut length = [0; 2];
                    self.0.read_exact(&mut length).unwrap();
                    usize::from(u16::from_be_bytes(length))
                }
                short => usize::from(short),
            };
            // The server would keep a buffer of this size.
            assert!(length <= 8192, "{length}");
            let mut text = vec![0; length];
            self.0.read_exact(&mut text).unwrap();
            // Control frames can come between the parts of a text.
            if head[0] & 0x08 == 0 {
                all.extend(text);
                if head[0] & 0x80 != 0 {
                    return serde_json::from_slice(&all).unwrap();
                }
            }
        }
    }

    fn call(&mut self, message: &Value) -> Value {
        self.send(message);
        self.receive()
    }
}

#[test]
fn a_session_survives_its_socket_and_ends_on_request() {
    let server = api();
    let mut socket = Socket::open(&server);
    let opened = socket.call(&json!({ "timeout_ms": 20_000 }));
    assert_eq!(opened["timeout_ms"], 20_000);
    let created = socket.call(&json!({"id": 1, "op": "create", "path": "/e", "mode": "ephemeral"}));
    assert_eq!(created["result"]["stat"]["owner"], opened["session"]);
    let (session, password) = (&opened["session"], &opened["password"]);
    let wrong = BASE64_STANDARD.encode([0; 16]);
    let stolen = Socket::open(&server).call(&json!({"session": session, "password": wrong}));
    assert_eq!(stolen["error"]["code"], "SESSION_EXPIRED");
    let alive = socket.call(&json!({"id": 2, "op": "stat", "path": "/e"}));
    assert_eq!(alive["result"]["owner"], opened["session"]);
    drop(socket);
    let mut socket = Socket::open(&server);
    let resumed = socket.call(&json!({"session": session, "password": password}));
    assert_eq!(resumed["session"], opened["session"]);
    assert_eq!(server.get("/v1/nodes/e").status, 200);
    assert_eq!(
        socket.call(&json!({"id": 2, "op": "close"})),
        json!({"id": 2, "result": {}})
    );
    assert_eq!(server.get("/v1/nodes/e").status, 404);
}

#[test]
fn a_session_watches_and_explains_errors() {
    let server = api();
    let mut socket = Socket::open(&server);
    socket.call(&json!({"login": "ann:secret"}));
    let ids = socket.call(&json!({"id": 1, "op": "whoami"}));
    assert_eq!(ids["result"]["identities"].as_array().unwrap().len(), 2);
    let watching = socket.call(&json!({"id": 2, "op": "watch", "path": "/a"}));
    assert_eq!(watching, json!({"id": 2, "result": {}}));
    server.send("PUT", "/v1/nodes/a", "", b"1");
    let event = socket.receive();
    assert_eq!(event["watch"], 2);
    assert_eq!(event["event"], "created");
    assert_eq!(
        socket.call(&json!({"id": 3, "op": "unwatch", "watch": 2}))["id"],
        3
    );
    let watch = json!({"id": 2, "op": "watch", "path": "/a"});
    assert_eq!(socket.call(&watch), json!({"id": 2, "result": {}}));
    assert_eq!(socket.call(&watch)["error"]["code"], "BAD_ARGUMENTS");
    let missing = socket.call(&json!({"id": 4, "op": "get", "path": "/b"}));
    assert_eq!(missing["error"]["code"], "NO_NODE");
    let unknown = socket.call(&json!({"id": 5, "op": "fly"}));
    assert_eq!(
        (&unknown["id"], &unknown["error"]["code"]),
        (&json!(5), &json!("BAD_ARGUMENTS"))
    );
}

#[test]
fn a_watch_sees_the_change_in_the_next_request() {
    let server = api();
    let mut socket = Socket::open(&server);
    socket.call(&json!({}));
    for id in 0..20 {
        socket.send(&json!({"id": id, "op": "watch", "path": format!("/{id}")}));
        socket.send(&json!({"id": id, "op": "create", "path": format!("/{id}")}));
    }
    let events = (0..60).filter(|_| socket.receive()["event"] == "created");
    assert_eq!(events.count(), 20);
}

#[test]
fn what_streams_keep_takes_limited_memory() {
    let server = Server::start(|config| config.memory.api_streams = 40_000);
    let session = |first: Value| {
        let mut socket = Socket::open(&server);
        let opened = socket.call(&first);
        (socket, opened["error"]["code"].clone())
    };
    let (mut socket, _) = session(json!({}));
    let path = format!("/{}", "a".repeat(4000));
    let watch = |id: u64| json!({"id": id, "op": "watch", "path": path});
    assert_eq!(socket.call(&watch(1))["result"], json!({}));
    assert_eq!(socket.call(&watch(2))["error"]["code"], "THROTTLED_OP");
    await_log("raise memoryLimitBytes");
    assert_eq!(server.get(&format!("/v1/watch{path}")).status, 429);
    let login = json!({"login": format!("{}:secret", "a".repeat(7000))});
    assert_eq!(session(login).1, "THROTTLED_OP");
    let large = json!({"id": 3, "op": "create", "path": "/a", "text": "a".repeat(20_000)});
    assert_eq!(
        session(json!({})).0.call(&large)["error"]["code"],
        "THROTTLED_OP"
    );
    // Large replies leave nothing behind.
    server.send("PUT", "/v1/nodes/a", "", &[b'a'; 20_000]);
    let node = socket.call(&json!({"id": 4, "op": "get", "path": "/a"}));
    assert_eq!(node["result"]["text"], large["text"]);
    socket.call(&json!({"id": 5, "op": "unwatch", "watch": 1}));
    await_true("free memory", || {
        socket.call(&watch(6))["result"] == json!({})
    });
}

#[test]
fn the_log_names_the_settings_that_limit_streams() {
    let server = Server::start(|config| config.admin.api_max_watches = 1);
    let mut socket = Socket::open(&server);
    socket.call(&json!({}));
    let watch = |id: u64| json!({"id": id, "op": "watch", "path": "/a"});
    assert_eq!(socket.call(&watch(1))["result"], json!({}));
    assert_contains(socket.call(&watch(2)).to_string(), "can have 1 watches");
    await_log("admin.api.maxWatchesPerSession");

    let server = Server::start(|config| config.admin.api_max_streams = 2);
    let mut first = stream(server.address, "/v1/watch/a", "");
    assert_eq!(event(&mut first)["event"], "watching");
    assert_refused(&server.get("/v1/watch/a"), 503, "THROTTLED_OP");
    await_log("admin.api.maxStreams");
}

#[test]
fn a_watch_does_not_keep_the_memory_of_its_request() {
    let server = Server::start(|config| config.memory.api_messages = 1 << 20);
    let mut socket = Socket::open(&server);
    socket.call(&json!({}));
    let padding = " ".repeat(60_000);
    // Together, these requests are larger than the memory for them.
    for id in 0..20 {
        let watch = json!({"id": id, "op": "watch", "path": "/a"});
        socket.send_text(&format!("{watch}{padding}"));
        assert_eq!(socket.receive(), json!({"id": id, "result": {}}));
    }
}

#[test]
fn a_login_has_a_limited_size() {
    let server = api();
    let login = format!("{}:secret", "a".repeat(17_000));
    let refused = Socket::open(&server).call(&json!({ "login": login }));
    assert_eq!(refused["error"]["code"], "BAD_ARGUMENTS");
    for login in [
        format!("digest {login}"),
        format!("Basic {}", BASE64_STANDARD.encode(&login)),
    ] {
        let header = format!("Authorization: {login}\r\n");
        assert_eq!(server.request("GET", "/v1/whoami", &header).status, 413);
    }
}

#[test]
fn other_web_sites_cannot_open_sessions() {
    let server = api();
    for site in [
        "Origin: https://evil.example\r\n",
        "Sec-Fetch-Site: same-site\r\n",
    ] {
        let refused = server.request("GET", "/v1/session", &format!("{UPGRADE}{site}"));
        assert_eq!(refused.status, 403);
    }
}

#[test]
fn an_unfinished_message_ends_the_socket() {
    let server = Server::start(|config| config.admin.idle_timeout = SHORT_TIMEOUT);
    let mut socket = Socket::open(&server).0;
    // A text of 100 bytes.
    socket
        .get_mut()
        .write_all(&[0x81, 0x80 | 100, 0, 0, 0, 0, b'{'])
        .unwrap();
    let mut rest = Vec::new();
    socket.read_to_end(&mut rest).unwrap();
}

/// A server that waits for ever for its clients, with the node `/large`: its JSON is more than the buffers
/// of a connection hold, and a few answers with it take all the memory for answers.
fn without_idle_timeout() -> Server {
    let server = Server::start(|config| {
        config.admin.idle_timeout = WAIT_TIMEOUT * 10;
        config.jute_max_buffer = 63 << 20;
    });
    let mut writer = server.client();
    writer.create("/large", &large_data()).unwrap();
    server
}

#[test]
fn a_session_that_does_not_read_does_not_delay_others() {
    let server = without_idle_timeout();
    let mut stalled = Socket::open(&server);
    stalled.call(&json!({}));
    for id in 0..8 {
        stalled.send(&json!({"id": id, "op": "get", "path": "/large"}));
    }
    // The first answer has begun.
    stalled.0.read_exact(&mut [0]).unwrap();
    assert_eq!(server.get("/v1/whoami").status, 200);
}

#[test]
fn answers_that_are_not_read_do_not_delay_others() {
    let server = without_idle_timeout();
    let ask = |_| {
        let mut stalled = connect(server.address);
        let request = b"GET /v1/nodes/large HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stalled.write_all(request).unwrap();
        stalled.read_exact(&mut [0]).unwrap();
        stalled
    };
    // One more than there is memory for.
    let _stalled: Vec<_> = (0..5).map(ask).collect();
    assert_eq!(server.get("/metrics").status, 200);
    assert_eq!(server.get("/commands/monitor").status, 200);
}

#[test]
fn passwords_cannot_be_guessed() {
    let server = Server::start(|config| {
        let mut login = Login::default();
        login.users.insert("ann", "right");
        config.auth.login = Some(login);
        config.auth.added_schemes.insert(SASL.into());
    });
    let ask = |password: &str| {
        let login = BASE64_STANDARD.encode(format!("ann:{password}"));
        let login = format!("Authorization: Basic {login}\r\n");
        server.request("GET", "/v1/whoami", &login)
    };
    // A program that still has the old password does no harm.
    for _ in 0..20 {
        assert_refused(&ask("old"), 401, "AUTH_FAILED");
    }
    assert_eq!(ask("right").status, 200);
    for guess in 0..11 {
        assert_refused(&ask(&guess.to_string()), 401, "AUTH_FAILED");
    }
    let began = Instant::now();
    assert_eq!(ask("right").status, 200);
    let opened = Socket::open(&server).call(&json!({"login": "ann:right"}));
    assert!(opened["error"].is_null() && began.elapsed() >= 2 * DELAY);
}

#[test]
fn put_creates_parents_if_asked() {
    let server = Server::start(|_| {});
    let put = |query| {
        server
            .send("PUT", &format!("/v1/nodes/a/b{query}"), "", b"x")
            .status
    };
    assert_eq!(
        ["", "?parents=true", "?parents=true"].map(put),
        [404, 201, 200]
    );
}
