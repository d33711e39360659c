//! The admin server with TLS.

use std::net::TcpStream;
use std::sync::Arc;

use roo_config::ServerConfig;
use roo_config::parse::Settings;
use roo_server::testing::{FREE, Pki};
use roo_testkit::http::exchange;
use roo_testkit::wait::WAIT_TIMEOUT;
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
        std::fs::write(&file, text).unwrap();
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
