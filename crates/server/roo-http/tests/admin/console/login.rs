//! Logins, and the switch for changes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::time::Instant;

use roo_config::admin::ConsoleMode;
use roo_config::auth::SASL;
use roo_proto::op_code;
use roo_sasl::jaas::Login;
use roo_server::security::login_throttle::DELAY;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::await_true;
use roo_testkit::wire;
use serde_json::json;

use super::Browser;
use crate::client::{Server, connect, write_jaas_file};

#[test]
fn a_login_gives_an_identity_until_the_logout() {
    let server = Server::start(|_| {});
    let mut browser = Browser::open(&server);
    let me = browser.get("me");
    assert_eq!((&me["user"], &me["mode"]), (&json!(null), &json!("read")));
    assert_eq!(me["schemes"], json!(["digest"]));
    assert_eq!(browser.log_in("digest", "ann", "secret"), 204);
    assert_eq!(browser.get("me")["user"], "digest:ann");
    assert_eq!(browser.post("logout", &json!({})).status, 204);
    assert_eq!(browser.get("me")["user"], json!(null));
    assert_eq!(browser.log_in("nosuch", "ann", "secret"), 401);
}

#[test]
fn changes_need_the_token_of_the_same_cookie() {
    let server = Server::start(|_| {});
    let (one, other) = (Browser::open(&server), Browser::open(&server));
    let line = |browser: &Browser<'_>, at| browser.headers.lines().nth(at).unwrap().to_owned();
    let (cookie, token) = (line(&one, 0), line(&other, 1));
    for headers in [
        String::new(),
        format!("{cookie}\r\n"),
        format!("{cookie}\r\n{token}\r\n"),
        format!("{}\r\n", line(&one, 1)),
    ] {
        let response = server.send("POST", "/console/api/logout", &headers, b"{}");
        assert_eq!(response.status, 403, "{headers}");
    }
    assert_eq!(one.post("logout", &json!({})).status, 204);
}

#[test]
fn passwords_cannot_be_guessed_and_nobody_is_the_superuser() {
    let digest = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=".to_owned();
    let server = Server::start(|config| {
        let mut login = Login::default();
        for user in ["bob", "super", "root"] {
            login.users.insert(user, "right");
        }
        config.auth.login = Some(login);
        config.auth.added_schemes.insert(SASL.into());
        config.auth.super_users.insert("root".into());
        config.auth.super_digest = Some(digest);
    });
    let mut browser = Browser::open(&server);
    for (scheme, user, password) in [
        ("digest", "super", "test"),
        ("digest", "super:test", ""),
        (SASL, "super", "right"),
        (SASL, "root", "wrong"),
    ] {
        assert_eq!(browser.log_in(scheme, user, password), 403, "{user}");
    }
    assert_eq!(browser.log_in(SASL, "bob", "right"), 204);
    assert_eq!(browser.get("me")["user"], "sasl:bob");
    for guess in 0..12 {
        assert_eq!(browser.log_in(SASL, "bob", &guess.to_string()), 401);
    }
    let began = Instant::now();
    assert_eq!(browser.log_in(SASL, "bob", "right"), 204);
    assert!(began.elapsed() >= DELAY);
}

#[test]
fn the_switch_for_changes_needs_the_setting() {
    let read = Server::start(|_| {});
    let on = json!({ "on": true });
    assert_eq!(Browser::open(&read).post("writing", &on).status, 403);
    let write = Server::start(|config| config.admin.console = ConsoleMode::Write);
    let browser = Browser::open(&write);
    assert_eq!(browser.get("me")["writing_until_at"], json!(null));
    assert_eq!(browser.post("writing", &on).status, 200);
    assert!(browser.get("me")["writing_until_at"].as_i64().is_some());
    browser.post("writing", &json!({ "on": false }));
    assert_eq!(browser.get("me")["writing_until_at"], json!(null));
}

#[test]
fn a_server_with_enforced_logins_shows_no_nodes_without_one() {
    let server = Server::start(|config| {
        config.auth.is_enforced = true;
        config.auth.enforced_schemes = vec!["digest".into()];
    });
    let mut browser = Browser::open(&server);
    assert_eq!(browser.get("me")["needs_login"], true);
    for call in ["tree", "node", "locks", "hot", "tree/subtree", "clients"] {
        assert_eq!(browser.try_get(call).status, 401, "{call}");
    }
    assert_eq!(browser.try_get("ensemble").status, 200);
    browser.log_in("digest", "ann", "secret");
    assert_eq!(browser.try_get("tree").status, 200);
}

#[test]
fn strangers_behind_a_proxy_see_no_nodes() {
    let ask = |server: &Server, line: &str| {
        let headers = format!("{line}\r\n");
        let response = server.request("GET", "/console/api/tree", &headers);
        response.status
    };
    let server = Server::start(|_| {});
    for line in ["X-Forwarded-For: 10.0.0.1", "X-Real-IP: 10.0.0.1", "Via: p"] {
        assert_eq!(ask(&server, line), 401, "{line}");
    }
    let server = Server::start(|config| config.admin.trusts_forwarded_for = true);
    assert_eq!(ask(&server, "X-Forwarded-For: 10.0.0.1"), 200);
    // Some proxies add the port.
    assert_eq!(ask(&server, "X-Forwarded-For: 10.0.0.1:4711"), 401);
}

#[test]
fn users_behind_a_proxy_do_not_get_the_rights_of_its_address() {
    let server = Server::start(|config| {
        let mut login = Login::default();
        login.users.insert("bob", "right");
        config.auth.login = Some(login);
        config.auth.added_schemes.insert(SASL.into());
        config.admin.console = ConsoleMode::Write;
    });
    let mut client = server.client();
    client.create("/near", b"").unwrap();
    let acl = wire::set_acl("/near", &[(31, "ip", "127.0.0.1")]);
    assert_eq!(client.call(1, op_code::SET_ACL, &acl).unwrap().error, 0);
    let mut browser = Browser::open(&server);
    assert_eq!(browser.log_in(SASL, "bob", "right"), 204);
    assert_eq!(browser.post("writing", &json!({ "on": true })).status, 200);
    let set = |node: &serde_json::Value| json!({ "path": "/near", "revision": node["stat"]["revision"], "data": "" });
    let changed = super::changes::done(&browser, "tree/set", &set(&browser.get("tree?path=/near")));
    browser.headers += "X-Forwarded-For: 10.0.0.1\r\n";
    assert_eq!(browser.post("tree/set", &set(&changed)).status, 403);
}

#[test]
fn a_login_has_a_limited_size() {
    let server = Server::start(|_| {});
    let mut browser = Browser::open(&server);
    assert_eq!(browser.log_in("digest", "ann", &"t".repeat(16_000)), 204);
    assert_eq!(browser.log_in("digest", &"a".repeat(17_000), "secret"), 400);
    assert_eq!(browser.log_in(SASL, "ann", &"t".repeat(33_000)), 400);
}

#[test]
fn findings_need_a_login_and_never_name_unknown_keys() {
    let server = Server::start(|config| {
        config.properties.push(("hunter2".into(), String::new()));
    });
    let mut browser = Browser::open(&server);
    let full = browser.get("ensemble").to_string();
    assert_contains(&full, "unknown key *** on ");
    assert!(!full.contains("hunter2"), "{full}");
    browser.headers += "X-Forwarded-For: 10.0.0.1\r\n";
    let shown = browser.get("ensemble");
    assert_eq!(shown["state"], "yellow");
    assert_eq!(shown["findings"], json!([]));
    assert!(shown["hidden_problems"].as_u64() >= Some(1), "{shown}");
}

#[test]
fn an_open_page_learns_that_its_login_has_ended() {
    let endings: [fn(&Browser<'_>); 2] = [
        |browser| assert_eq!(browser.post("logout", &json!({})).status, 204),
        |browser| drop(write_jaas_file(browser.server.dir.path(), &["ann"])),
    ];
    for end_login in endings {
        let server = Server::with_jaas_file(&["ann", "eve"]);
        let [ann, eve] = ["ann", "eve"].map(|user| {
            let mut browser = Browser::open(&server);
            assert_eq!(browser.log_in(SASL, user, "x"), 204);
            browser
        });
        let mut page = connect(server.address);
        let head = "GET /console/api/stream HTTP/1.1\r\nHost: localhost";
        write!(page, "{head}\r\n{}\r\n", eve.headers).unwrap();
        let lines = BufReader::new(page).lines().map(Result::unwrap);
        let mut events = lines.filter(|it| it.starts_with("event: "));
        assert_eq!(events.next().unwrap(), "event: ensemble");
        end_login(&eve);
        await_true("the page learns that its login has ended", || {
            events.next().unwrap() == "event: signed-out"
        });
        assert_eq!(eve.get("me")["user"], json!(null));
        assert_eq!(ann.get("me")["user"], "sasl:ann");
    }
}
