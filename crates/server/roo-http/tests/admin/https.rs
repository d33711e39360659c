//! The admin server with TLS.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use roo_config::ServerConfig;
use roo_config::parse::Settings;
use roo_server::testing::{FREE, Pki, days};
use roo_testkit::http::exchange;
use roo_testkit::servers::{four_letter_word, free_address};
use roo_testkit::text::assert_contains;
use roo_testkit::wait::{WAIT_TIMEOUT, await_true};
use roo_tls::pki::Authority;
use roo_tls::validity::Validity;
use roo_tls::{ClientAuth, ClientTls, ServerTls};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::client::{Server, connect};

type TlsStream = StreamOwned<ClientConnection, TcpStream>;

fn certificates(pki: &Pki, client_auth: ClientAuth) -> Option<Arc<ServerTls>> {
    let mut settings = pki.settings("server.pem");
    settings.client_auth = client_auth;
    Some(Arc::new(ServerTls::load(settings).unwrap().0))
}

/// Connects with a certificate for this subject, or without one.
fn connect_tls(pki: &Pki, server: &Server, subject: Option<&str>) -> TlsStream {
    let (tls, _) = ClientTls::load(pki.client(subject)).unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let connection = ClientConnection::new(tls.config(), name).unwrap();
    StreamOwned::new(connection, connect(server.address))
}

#[test]
fn one_port_serves_http_and_https() {
    let pki = Pki::create();
    let server = Server::start(|config| {
        config.admin.port_unification = true;
        config.admin.certificates = certificates(&pki, ClientAuth::None);
    });
    let plain = server.get("/commands/ruok");
    assert_eq!(
        (plain.status, plain.header("strict-transport-security")),
        (200, None)
    );
    let stream = connect_tls(&pki, &server, None);
    let secured = exchange(stream, "GET", "/commands/ruok", "", b"");
    let expected = Some("max-age=86400; includeSubDomains");
    assert_eq!(secured.header("strict-transport-security"), expected);
    assert_eq!(secured.text(), plain.text());
}

#[test]
fn a_client_that_prefers_http2_gets_http1() {
    let pki = Pki::create();
    let server = Server::start(|config| {
        config.admin.force_https = true;
        config.admin.certificates = certificates(&pki, ClientAuth::None);
    });
    let (tls, _) = ClientTls::load(pki.client(None)).unwrap();
    let mut config = ClientConfig::clone(&tls.config());
    config.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    let name = ServerName::try_from("localhost").unwrap();
    let connection = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = StreamOwned::new(connection, connect(server.address));
    assert_eq!(exchange(&mut stream, "GET", "/livez", "", b"").status, 200);
    assert_ne!(stream.conn.alpn_protocol(), Some(&b"h2"[..]));
}

#[test]
fn with_force_https_nobody_gets_an_answer_in_the_clear() {
    let pki = Pki::create();
    let server = Server::start(|config| {
        config.admin.force_https = true;
        config.admin.certificates = certificates(&pki, ClientAuth::None);
    });
    let mut stream = connect(server.address);
    std::io::Write::write_all(&mut stream, b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let mut response = Vec::new();
    // The connection may be reset, since the server doesn't read everything.
    let _ = std::io::Read::read_to_end(&mut stream, &mut response);
    // A TLS alert.
    assert!(
        response.is_empty() || response.starts_with(&[21]),
        "{response:?}"
    );
}

#[test]
fn crowds_without_a_handshake_do_not_keep_others_out() {
    let pki = Pki::create();
    for force_https in [false, true] {
        let server = Server::start(|config| {
            config.admin.force_https = force_https;
            config.admin.port_unification = true;
            config.admin.certificates = certificates(&pki, ClientAuth::None);
            // Longer than a client waits for an answer in this test.
            config.admin.idle_timeout = WAIT_TIMEOUT * 10;
        });
        let silent: Vec<_> = (0..200).map(|_| connect(server.address)).collect();
        let response = exchange(connect_tls(&pki, &server, None), "GET", "/livez", "", b"");
        assert_eq!(response.status, 200);
        drop(silent);
    }
}

#[test]
fn a_certificate_is_a_login_if_the_caller_asks_for_it() {
    let pki = Pki::create();
    let start = |change: fn(&mut ServerConfig)| {
        Server::start(|config| {
            config.admin.force_https = true;
            config.admin.certificates = certificates(&pki, ClientAuth::Need);
            change(config);
        })
    };
    let status = |server: &Server, headers| {
        let stream = connect_tls(&pki, server, Some("CN=ann"));
        let target = "/commands/snapshot?streaming=false";
        exchange(stream, "GET", target, headers, b"").status
    };
    let server = start(|config| {
        config.client_tls.secure_address = Some(FREE);
        config.client_tls.certificates = config.admin.certificates.clone();
    });
    let login = "Authorization: x509\r\n";
    assert_eq!(status(&server, ""), 401);
    assert_eq!(status(&server, login), 200);
    // Without authorities for clients, a certificate proves nothing.
    let server = start(|config| {
        config.auth.added_schemes.insert("x509".into());
    });
    assert_eq!(status(&server, login), 401);
    let mut stranger = connect_tls(&pki, &server, None);
    let asked = std::io::Write::write_all(&mut stranger, b"GET /livez HTTP/1.1\r\n\r\n");
    let mut response = Vec::new();
    let answered = asked.and_then(|()| std::io::Read::read_to_end(&mut stranger, &mut response));
    assert!(answered.is_err() && response.is_empty(), "{response:?}");
}

#[test]
fn a_backup_job_logs_in_with_its_certificate_although_clients_use_no_tls() {
    let (pki, other) = (Pki::create(), Pki::create());
    let ca = |pki: &Pki| pki.settings("server.pem").trust_store.unwrap().path;
    let key = pki.settings("server.pem").key_store.unwrap().path;
    for (clients, expected) in [(&pki, 200), (&other, 401)] {
        let file = key.with_file_name("zoo.cfg");
        let text = format!(
            "dataDir=/unused\nclientPort=2181\nadmin.forceHttps=true\nadmin.needClientAuth=true\n\
             ssl.quorum.keyStore.location={}\nssl.quorum.trustStore.location={}\n\
             ssl.trustStore.location={}\n",
            key.display(),
            ca(&pki).display(),
            ca(clients).display()
        );
        fs::write(&file, text).unwrap();
        let mut settings = Settings::default();
        settings.read_file(&file).unwrap();
        let parsed = settings.config().unwrap();
        let server = Server::start(|config| {
            config.admin.force_https = true;
            config.admin.certificates = parsed.admin.certificates;
            config.client_tls = parsed.client_tls;
        });
        let stream = connect_tls(&pki, &server, Some("CN=backup"));
        let target = "/commands/snapshot?streaming=false";
        assert_eq!(
            exchange(stream, "GET", target, "Authorization: x509\r\n", b"").status,
            expected
        );
    }
}

#[test]
fn an_expired_revocation_list_is_named_and_makes_the_server_unready_until_it_is_replaced() {
    let pki = Pki::create();
    let past = Validity::days(SystemTime::now() - Duration::from_secs(2 * 86_400), 1);
    let publish = |valid| {
        fs::write(
            pki.path("crl.pem"),
            pki.authority.revoke(&[], valid).unwrap(),
        )
        .unwrap()
    };
    publish(past);
    let unused = Authority::create("CN=Unused", past).unwrap();
    fs::write(
        pki.path("trust.pem"),
        [pki.authority.certificate(), unused.certificate()].concat(),
    )
    .unwrap();
    let server = Server::start(|config| {
        let mut settings = pki.settings("server.pem");
        (settings.crl, settings.crl_files) = (true, vec![pki.path("crl.pem")]);
        config.client_tls.secure_address = Some(FREE);
        config.client_tls.certificates = Some(Arc::new(ServerTls::load(settings).unwrap().0));
    });
    assert_contains(server.get("/readyz").text(), "not ready: a revocation list");
    assert_contains(
        server.get("/metrics").text(),
        r#"{what="the revocation list of CN=Test CA in ssl.crl.files",} 0.0"#,
    );
    assert!(
        !four_letter_word(server.clients, "mntr")
            .unwrap()
            .contains("CN=")
    );
    // Neither a daily list nor an unused CA is a reason to warn.
    publish(days(1));
    assert!(server.running.server.reload_certificates());
    await_true("the server is ready", || {
        server.get("/readyz").status == 200
    });
    assert!(!server.get("/metrics").text().contains("{what="));
}

#[test]
fn stalled_connections_to_the_join_port_make_room_for_new_ones() {
    let (pki, address) = (Pki::create(), free_address().unwrap());
    let server = Server::start(|config| {
        config.client_tls.secure_address = Some(FREE);
        config.client_tls.certificates = certificates(&pki, ClientAuth::Need);
        config.pki.certificates = certificates(&pki, ClientAuth::None);
        config.pki.join_port = address.port();
    });
    let (tls, _) = ClientTls::load(pki.client(None)).unwrap();
    let open = || {
        let connection = ClientConnection::new(tls.config(), "localhost".try_into().unwrap());
        StreamOwned::new(connection.unwrap(), connect(address))
    };
    let slow_body = b"POST /join HTTP/1.1\r\nHost: a\r\nContent-Length: 4000\r\n\r\n{";
    let _strangers = Vec::from_iter((0..270).map(|number| {
        let mut stream = open();
        match number % 3 {
            0 => stream.write_all(slow_body).unwrap(),
            1 => stream.sock.write_all(b"\x16\x03").unwrap(),
            _ => {}
        }
        stream
    }));
    assert_eq!(exchange(open(), "POST", "/join", "", b"{}").status, 403);
    server.await_limit("join_connections");
}

#[test]
fn an_api_that_is_turned_off_has_no_port_of_its_own() {
    let pki = Pki::create();
    for (api, is_open) in [(None, true), (Some(false), false)] {
        let port = roo_testkit::servers::free_ports(1).unwrap()[0];
        let _server = Server::start(|config| {
            config.client_tls.secure_address = Some(FREE);
            config.client_tls.certificates = certificates(&pki, ClientAuth::Need);
            (config.admin.api, config.admin.api_secure_port) = (api, Some(port));
        });
        let connected = TcpStream::connect(("127.0.0.1", port));
        assert_eq!(connected.is_ok(), is_open, "{api:?}");
    }
}
