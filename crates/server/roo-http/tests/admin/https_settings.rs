//! What the keys for TLS do on the admin port and on the ports for Prometheus.

use std::fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::SystemTime;

use roo_config::parse::Settings;
use roo_config::{ConfigError, ServerConfig};
use roo_testkit::http::try_exchange;
use roo_testkit::servers::free_ports;
use roo_testkit::wait::await_true;
use roo_tls::pki::Authority;
use roo_tls::validity::Validity;
use roo_tls::{ClientTls, StoreSettings, TlsSettings};
use rustls::{ClientConnection, StreamOwned};
use tempfile::TempDir;

use crate::client::{Server, connect};

const PROMETHEUS: &str = "metricsProvider.httpHost=127.0.0.1\n\
    metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
    metricsProvider.ssl.keyStore.location=DIR/a-server.pem\n";
const TRUSTED: &str = "metricsProvider.ssl.trustStore.location=DIR/a.pem\n";
const AES_128: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
const AES_256: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";

/// The files of the authorities `a` and `b`, each with a server and a client.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let days = Validity::days(SystemTime::now(), 90);
        for name in ["a", "b"] {
            let authority = Authority::create(name, days).unwrap();
            let server = authority.server(&["localhost"], days).unwrap();
            let client = authority.client("ann", days).unwrap();
            for (end, text) in [
                (".pem", authority.certificate()),
                ("-server.pem", &server.key_store()),
                ("-client.pem", &client.key_store()),
            ] {
                fs::write(dir.path().join(format!("{name}{end}")), text).unwrap();
            }
        }
        Self(dir)
    }

    fn parse(&self, lines: &str) -> (Result<ServerConfig, ConfigError>, Vec<String>) {
        let text = format!("dataDir=DIR\n{lines}").replace("DIR", self.0.path().to_str().unwrap());
        let mut settings = Settings::default();
        settings.read_text("zoo.cfg", text.as_bytes()).unwrap();
        (settings.config(), settings.warnings)
    }

    /// A server with these keys for metrics, and its first port for them.
    fn metrics(&self, lines: &str) -> (Server, SocketAddr) {
        let parsed = self.parse(&format!("{PROMETHEUS}{lines}")).0.unwrap();
        let server = Server::start(|config| config.metrics = parsed.metrics);
        let address = server.running.metrics_address().unwrap();
        (server, address)
    }

    /// A caller that trusts `a`, with a certificate of this authority.
    fn caller(&self, authority: Option<&str>) -> TlsSettings {
        let store = |name: &str| StoreSettings::at(self.0.path().join(name));
        TlsSettings {
            key_store: authority.map(|name| store(&format!("{name}-client.pem"))),
            trust_store: Some(store("a.pem")),
            ..TlsSettings::default()
        }
    }

    /// Whether callers with TLS 1.3, and with each of two suites of TLS 1.2, get in.
    fn admitted_suites(&self, address: SocketAddr) -> [bool; 3] {
        ["TLS_AES_256_GCM_SHA384", AES_128, AES_256].map(|suite| {
            let cipher_suites = vec![suite.to_owned()];
            serves_tls(
                address,
                TlsSettings {
                    cipher_suites,
                    ..self.caller(Some("a"))
                },
            )
        })
    }
}

fn serves(stream: impl Read + Write) -> bool {
    try_exchange(stream, "GET", "/metrics", "", b"").is_ok_and(|it| it.status == 200)
}

fn serves_tls(address: SocketAddr, settings: TlsSettings) -> bool {
    let config = ClientTls::load(settings).unwrap().0.config();
    let connection = ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
    serves(StreamOwned::new(connection, connect(address)))
}

#[test]
fn the_https_port_for_metrics_requires_a_certificate_by_default() {
    let files = Files::new();
    let optional = "metricsProvider.ssl.need.client.auth=false\n";
    let never = format!("{optional}metricsProvider.ssl.want.client.auth=false\n");
    for (lines, expected) in [
        ("", [true, false, false]),
        (optional, [true, false, true]),
        (never.as_str(), [true; 3]),
    ] {
        let (_server, address) =
            files.metrics(&format!("metricsProvider.httpsPort=0\n{TRUSTED}{lines}"));
        let admitted = [Some("a"), Some("b"), None].map(|it| serves_tls(address, files.caller(it)));
        assert_eq!(admitted, expected, "{lines}");
        assert!(!serves(connect(address)));
    }
}

#[test]
fn metrics_have_a_port_for_each_protocol_or_one_for_both() {
    let files = Files::new();
    let ports = free_ports(3).unwrap();
    for (plain, secure) in [(ports[0], ports[1]), (ports[2], ports[2])] {
        let lines = format!(
            "{TRUSTED}metricsProvider.httpPort={plain}\nmetricsProvider.httpsPort={secure}"
        );
        let (_server, address) = files.metrics(&lines);
        assert!(serves(connect(address)));
        assert!(serves_tls(
            SocketAddr::new(address.ip(), secure),
            files.caller(Some("a"))
        ));
        let (_, warnings) = files.parse(&format!("{PROMETHEUS}{lines}"));
        assert!(
            warnings[0].contains("callers without a certificate"),
            "{warnings:?}"
        );
    }
}

#[test]
fn incomplete_settings_for_metrics_are_reported() {
    let files = Files::new();
    let parse = |lines: &str| files.parse(&format!("{PROMETHEUS}{lines}"));
    let no_key = format!("{TRUSTED}metricsProvider.ssl.keyStore.location=");
    for (lines, key) in [
        ("", "metricsProvider.ssl.trustStore.location"),
        (no_key.as_str(), "metricsProvider.ssl.keyStore.location"),
    ] {
        let (config, _) = parse(&format!("metricsProvider.httpsPort=7001\n{lines}"));
        assert_eq!(config.unwrap_err().key, key);
    }
    let (config, _) = parse("metricsProvider.httpPort=-1");
    assert_eq!(config.unwrap_err().key, "metricsProvider.httpPort");
    assert!(parse("").1[0].contains("Prometheus connects without TLS"));
}

#[test]
fn the_port_for_metrics_takes_new_certificates_without_a_restart() {
    let files = Files::new();
    let (server, address) = files.metrics(&format!("metricsProvider.httpsPort=0\n{TRUSTED}"));
    let dir = files.0.path();
    let both = ["a.pem", "b.pem"].map(|name| fs::read_to_string(dir.join(name)).unwrap());
    fs::write(dir.join("a.pem"), both.concat()).unwrap();
    assert!(server.running.server.reload_certificates());
    await_true("the new CA counts", || {
        serves_tls(address, files.caller(Some("b")))
    });
}

#[test]
fn both_ports_follow_their_versions_and_cipher_suites() {
    let files = Files::new();
    let suite = format!("ciphersuites={AES_128}");
    for (line, expected) in [
        ("", [true; 3]),
        ("enabledProtocols=TLSv1.3", [true, false, false]),
        ("enabledProtocols=TLSv1.2", [false, true, true]),
        (suite.as_str(), [false, true, false]),
    ] {
        let with = |prefix: &str| {
            if line.is_empty() {
                String::new()
            } else {
                format!("{prefix}{line}")
            }
        };
        let lines = format!(
            "metricsProvider.httpsPort=0\n{TRUSTED}{}",
            with("metricsProvider.ssl.")
        );
        let (_server, address) = files.metrics(&lines);
        assert_eq!(files.admitted_suites(address), expected, "{line}");
        let server = admin(&files, &with("ssl.quorum."));
        assert_eq!(files.admitted_suites(server.address), expected, "{line}");
    }
}

#[test]
fn the_admin_server_does_not_trust_the_store_for_other_servers() {
    let files = Files::new();
    let server = admin(&files, "ssl.quorum.server.trustStore.location=DIR/b.pem");
    let admitted = ["a", "b"].map(|it| serves_tls(server.address, files.caller(Some(it))));
    assert_eq!(admitted, [true, false]);
}

/// An admin server that requires a certificate of `a`.
fn admin(files: &Files, line: &str) -> Server {
    let lines = format!(
        "admin.enableServer=true\nadmin.serverPort=0\nadmin.forceHttps=true\n\
         admin.needClientAuth=true\nssl.quorum.keyStore.location=DIR/a-server.pem\n\
         ssl.quorum.trustStore.location=DIR/a.pem\n{line}"
    );
    let parsed = files.parse(&lines).0.unwrap();
    Server::start(|config| config.admin = parsed.admin)
}
