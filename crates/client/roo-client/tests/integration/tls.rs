//! TLS, with a proxy in front of the server that decrypts the connections.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use roo_client::{
    Client, ClientTls, ClientTlsBuilder, ErrorKind, NodeKind, Options, Version, four_letter_word,
};
use roo_server::testing::{Pki, days};
use roo_testkit::proxy::Proxy;
use roo_testkit::text::assert_contains;
use roo_testkit::wait::SHORT_TIMEOUT;
use roo_tls::validity::Validity;
use roo_tls::{ClientAuth, ServerTls, TlsSettings};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::support::{Server, connect, soon};

/// Replaces the server's certificate.
fn certify(pki: &Pki, names: &[&str], validity: Validity) {
    let server = pki.authority.server(names, validity).unwrap();
    pki.put("server.pem", &server);
}

/// The options of a client with a certificate.
fn alice(pki: &Pki) -> Options {
    secure(trusting(pki).with_key_store(pki.path("alice.pem"), None))
}

fn trusting(pki: &Pki) -> ClientTlsBuilder {
    ClientTls::builder().with_trust_store(pki.path("trust.pem"), None)
}

fn secure(tls: ClientTlsBuilder) -> Options {
    Options::default().with_tls(tls.build().unwrap())
}

/// A proxy that accepts TLS.
struct TlsProxy {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl TlsProxy {
    async fn start(to: SocketAddr, settings: TlsSettings) -> Self {
        let (tls, _) = ServerTls::load(settings).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let acceptor = TlsAcceptor::from(tls.config());
                connections.spawn(async move {
                    if let Ok(mut client) = acceptor.accept(client).await {
                        let mut server = TcpStream::connect(to).await.unwrap();
                        let _ = copy_bidirectional(&mut client, &mut server).await;
                    }
                });
            }
        });
        Self { address, task }
    }
}

impl Drop for TlsProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn refused(address: SocketAddr, options: Options) -> String {
    let error = soon(Client::connect(&address.to_string(), options)).await;
    let error = error.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::Rejected(_)), "{error}");
    error.to_string()
}

#[tokio::test]
async fn an_encrypted_session_survives_its_connection() {
    let server = Server::start();
    let pki = Pki::create();
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let proxy = Proxy::start(tls.address).unwrap();
    let client = connect(&proxy.address.to_string(), alice(&pki)).await;

    // More than the buffers of a connection hold.
    let large = vec![7; 900_000];
    let kind = NodeKind::Ephemeral;
    client.create("/large", large.clone(), kind).await.unwrap();
    let reads = (0..16).map(|_| client.get("/large"));
    for node in soon(futures_util::future::join_all(reads)).await {
        assert_eq!(node.unwrap().data, large);
    }

    proxy.block();
    proxy.open();
    soon(client.set("/large", "1", Version::Any)).await.ok();
    let node = soon(client.get("/large")).await.unwrap();
    assert!(node.stat.data_length > 0);
    let (address, options) = (tls.address.to_string(), alice(&pki));
    let answer = soon(four_letter_word(&address, "ruok", &options)).await;
    assert_eq!(answer.unwrap(), "imok");
    soon(client.close()).await.unwrap();
}

#[tokio::test]
#[allow(clippy::disallowed_methods)] // Certificates are only valid at certain times.
async fn a_server_that_cannot_be_trusted_is_refused_with_a_reason() {
    let server = Server::start();
    let (pki, other) = (Pki::create(), Pki::create());
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let text = refused(tls.address, secure(trusting(&other))).await;
    assert_contains(&text, "unknown CA");

    certify(&pki, &["zk1.example.com"], days(1));
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let text = refused(tls.address, alice(&pki)).await;
    assert_contains(&text, "for zk1.example.com, not for 127.0.0.1");
    let unchecked = trusting(&pki)
        .with_key_store(pki.path("alice.pem"), None)
        .with_hostname_verification(false);
    connect(&tls.address.to_string(), secure(unchecked)).await;

    let now = SystemTime::now();
    let hour = Duration::from_secs(3600);
    let past = Validity {
        from: now - hour * 48,
        to: now - hour * 24,
    };
    certify(&pki, &["127.0.0.1"], past);
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let text = refused(tls.address, alice(&pki)).await;
    assert_contains(&text, "certificate expired on 2");
}

#[tokio::test]
async fn a_client_without_a_certificate_learns_that_it_needs_one() {
    let server = Server::start();
    let pki = Pki::create();
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let text = refused(tls.address, secure(trusting(&pki))).await;
    assert_contains(&text, "requires a certificate");
    let optional = TlsSettings {
        client_auth: ClientAuth::None,
        ..pki.settings("server.pem")
    };
    let tls = TlsProxy::start(server.address, optional).await;
    connect(&tls.address.to_string(), secure(trusting(&pki))).await;
}

#[tokio::test]
async fn a_client_learns_whether_a_port_expects_tls() {
    let server = Server::start();
    let pki = Pki::create();
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let text = refused(tls.address, Options::default()).await;
    assert_contains(&text, "speaks TLS on this port");

    let options = alice(&pki).with_first_connection_timeout(SHORT_TIMEOUT);
    let error = soon(Client::connect(&server.address.to_string(), options)).await;
    let text = error.unwrap_err().to_string();
    assert_contains(&text, "is this its TLS port?");
}

#[cfg(feature = "sasl")]
#[tokio::test]
async fn the_example_connects_with_tls_and_a_password() {
    let server = crate::logins::serve();
    let pki = Pki::create();
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let access = crate::secure::Access {
        hosts: tls.address.to_string(),
        authority: pki.path("trust.pem"),
        certificate: pki.path("alice.pem"),
        user: "bob".into(),
        password: "bobsecret".into(),
    };
    let ids = soon(crate::secure::run(access)).await.unwrap();
    assert!(ids.contains(&"sasl:bob".to_owned()), "{ids:?}");
}

#[tokio::test]
async fn renewed_certificates_are_used_for_the_next_connection() {
    let server = Server::start();
    let pki = Pki::create();
    let options = alice(&pki);
    let renewed = Pki::create();
    let tls = TlsProxy::start(server.address, renewed.settings("server.pem")).await;
    refused(tls.address, options.clone()).await;
    for name in ["trust.pem", "alice.pem"] {
        std::fs::copy(renewed.path(name), pki.path(name)).unwrap();
    }
    connect(&tls.address.to_string(), options).await;
}

#[tokio::test]
async fn certificates_come_from_files_or_memory() {
    let server = Server::start();
    let pki = Pki::create();
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let ca = pki.authority.certificate();
    let bob = pki.authority.client("bob", days(1)).unwrap();
    let [chain, key, store] = ["chain.pem", "key.pem", "bob.p12"].map(|name| pki.path(name));
    std::fs::write(&chain, &bob.certificates).unwrap();
    std::fs::write(&key, &bob.key).unwrap();
    std::fs::write(&store, bob.pkcs12(ca, "secret").unwrap()).unwrap();

    let files = trusting(&pki).with_identity_files(chain, key);
    let missing = ClientTls::builder().with_identity_files("/none/chain", "/none/key");
    let stores = missing
        .with_trust_store(&store, Some("secret"))
        .with_key_store(&store, Some("secret"));
    let memory = ClientTls::builder()
        .with_ca_pem(ca)
        .with_identity_pem(bob.certificates.trim_end(), &bob.key);
    assert_contains(format!("{memory:?}"), "content: Some(..)");
    for builder in [files, stores, memory] {
        connect(&tls.address.to_string(), secure(builder)).await;
    }
}

#[tokio::test]
async fn a_server_with_a_revoked_certificate_is_refused() {
    let server = Server::start();
    let pki = Pki::create();
    let issued = pki.authority.server(&["127.0.0.1"], days(1)).unwrap();
    pki.put("server.pem", &issued);
    let list = pki.authority.revoke(&[&issued], days(1)).unwrap();
    std::fs::write(pki.path("crl.pem"), list).unwrap();
    let tls = TlsProxy::start(server.address, pki.settings("server.pem")).await;
    let options = secure(trusting(&pki).with_crl_file(pki.path("crl.pem")));
    assert_contains(&refused(tls.address, options).await, "has been revoked");
}

#[test]
fn wrong_settings_are_an_error_of_the_client() {
    let tls = ClientTls::builder().with_trust_store("/none/ca.pem", None);
    let error = tls.build().unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::BadArguments(_)));
    assert!(error.to_string().contains("/none/ca.pem"), "{error}");
}
