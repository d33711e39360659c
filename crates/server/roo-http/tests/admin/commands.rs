//! Commands without a login, and everything that isn't a command.

use std::io::Write;
use std::sync::Arc;

use roo_http::ServerWithHttp;
use roo_server::testing::{self, FREE};
use roo_testkit::http::{Response, exchange};
use roo_testkit::text::assert_contains;

use crate::client::{Server, connect};

#[test]
fn commands_are_answered_as_by_apaches_server() {
    let server = Server::start(|_| {});
    let ruok = "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}";
    let response = server.get("/commands/ruok");
    assert_eq!(response.parts(), (200, ruok));
    assert_eq!(response.header("content-type"), Some("application/json"));
    assert_eq!(response.header("content-length"), Some("42"));
    let unknown = |name: &str| {
        format!("{{\n  \"command\" : \"{name}\",\n  \"error\" : \"Unknown command: {name}\"\n}}")
    };
    for (asked, name) in [("ruok/", "ruok/"), ("RUOK", "RUOK"), ("a%20b", "a b")] {
        let response = server.get(&format!("/commands/{asked}"));
        assert_eq!(response.parts(), (200, unknown(name).as_str()));
    }
    let alias = server.get("/commands/stmk?x=1&traceMask=%33&traceMask=4");
    let mask =
        "{\n  \"tracemask\" : 3,\n  \"command\" : \"set_trace_mask\",\n  \"error\" : null\n}";
    assert_eq!(alias.parts(), (200, mask));
}

#[test]
fn methods_and_paths_are_handled_as_by_apaches_server() {
    let server = Server::start(|_| {});
    let status = |method: &str, target: &str| server.request(method, target, "").status;
    for (method, expected) in [("PUT", 405), ("DELETE", 405), ("TRACE", 403), ("POST", 500)] {
        assert_eq!(status(method, "/commands/ruok"), expected, "{method}");
    }
    let head = server.request("HEAD", "/commands/ruok", "");
    let length = head.header("content-length");
    assert_eq!((head.parts(), length), ((200, ""), Some("42")));
    let options = server.request("OPTIONS", "/commands/ruok", "");
    assert_eq!(
        options.header("allow"),
        Some("GET, HEAD, POST, TRACE, OPTIONS")
    );
    for path in ["/", "/commandsx", "/command", "/commands%2Fruok"] {
        assert_eq!(status("GET", path), 404, "{path}");
    }
    for path in ["/commands", "/commands/"] {
        let list = server.get(path);
        let link = "<a href=\"/commands/server_stats\">server_stats</a>\n<br/>\n";
        assert!(list.status == 200 && list.text().contains(link), "{list:?}");
    }
}

#[test]
fn the_path_of_the_commands_can_be_changed() {
    let server = Server::start(|config| config.admin.command_url = "/zk".into());
    let status = |target: &str| server.get(target).status;
    let paths = ["/zk", "/zk/ruok", "/commands/ruok"];
    assert_eq!(paths.map(status), [200, 200, 404]);
}

#[test]
fn another_web_site_can_not_use_an_operators_browser() {
    let server = Server::start(|_| {});
    let status = |header: &str| server.request("GET", "/commands/stat_reset", header).status;
    let from = |site: &str| status(&format!("Sec-Fetch-Site: {site}\r\n"));
    assert_eq!(
        ["cross-site", "same-site", "same-origin", "none"].map(from),
        [403, 403, 200, 200]
    );
    assert_eq!(status("Origin: http://evil.example\r\n"), 403);
    // Its name may lead to this server.
    let ask = |target: &str| server.get_with_host(target, "evil.example").status;
    assert_eq!(ask("/commands/stat_reset"), 403);
    // Probes may use any name.
    assert_eq!(ask("/livez"), 200);
}

#[test]
fn several_requests_share_a_connection() {
    let server = Server::start(|_| {});
    let mut stream = connect(server.address);
    let first = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n";
    stream.write_all(first).unwrap();
    let response: Response = exchange(stream, "GET", "/readyz", "", b"");
    assert!(response.text().contains("ready: this server is standalone"));
}

#[test]
fn only_a_port_that_the_operator_has_chosen_must_be_free() {
    let taken = std::net::TcpListener::bind(FREE).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let start = |is_port_chosen: bool| {
        let mut config = testing::local(&dir.path().join(is_port_chosen.to_string()));
        config.admin.address = Some(taken.local_addr().unwrap());
        config.admin.is_port_chosen = is_port_chosen;
        ServerWithHttp::start(config, Arc::default(), &false.into())
    };
    let server = start(false).unwrap();
    assert_eq!(server.admin_address(), None);
    server.stop();
    let error = start(true).err().unwrap();
    assert_eq!(error.exit_code(), 4);
    assert_contains(error.to_string(), "choose another admin.serverPort");
}

#[test]
fn a_port_for_other_machines_only_answers_to_its_own_names() {
    let server = Server::start(|config| {
        config.admin.address = Some(([0, 0, 0, 0], 0).into());
        config.admin.allowed_hosts = vec!["zk.example.com".into()];
    });
    let is_answered = |target: &str, host: &str| {
        let response = server.get_with_host(target, host);
        !response.text().contains("admin.allowedHosts")
    };
    for target in ["/commands/dump", "/console/api/clients", "/v1/whoami"] {
        for host in [
            "10.1.1.1:8080",
            "zoo1:8080",
            "zk.a.svc.cluster.local",
            "ZK.example.com:80",
        ] {
            assert!(is_answered(target, host), "{host}{target}");
        }
        for host in [
            "evil.example:8080",
            "zoo1.evil.example",
            "0.0.0.0:8080",
            "[::]",
            "0",
        ] {
            assert!(!is_answered(target, host), "{host}{target}");
        }
    }
    assert!(is_answered("/metrics", "evil.example"));
}
