//! Who gets in, as whom, and what happens when the files change.

use std::fs;
use std::time::{Duration, SystemTime};

use roo_server::testing::{Pki, days};
use roo_testkit::wire::{self, Encoder, code, op};
use roo_tls::pki::Authority;
use roo_tls::validity::Validity;
use roo_tls::{ClientAuth, StoreSettings, TlsSettings};

use super::client::{Client, Server, connect_request, setup};

/// Whether a client is refused during its handshake.
fn is_refused(server: &Server, settings: TlsSettings) -> bool {
    let mut client = Client::open(server.secure, settings);
    client.encrypt(&connect_request());
    let client_hello = client.encrypted();
    std::io::Write::write_all(&mut client.socket, &client_hello).unwrap();
    client.receive().is_none()
}

#[test]
fn a_certificate_gives_an_identity_that_acls_can_name() {
    let (pki, server) = setup(|config| {
        config.client_tls.super_user = Some("CN=admin,O=Example".into());
    });
    let mut alice = Client::connect(server.secure, pki.client(Some("CN=alice,O=Example")));
    assert_eq!(
        alice.who_am_i(),
        ["ip:127.0.0.1", "x509:CN=alice,O=Example"]
    );
    // Asking for the identity again changes nothing.
    let again = Encoder::new().int(0).text("x509").buffer(None).0;
    assert_eq!(alice.call(op::AUTH, &again).error, 0);
    // `auth` stands for the proven identity.
    let create = |path: &str, scheme: &str, id: &str| {
        wire::create_with_acl(path, b"secret", &[(31, scheme, id)], 0)
    };
    assert_eq!(alice.call(op::CREATE, &create("/a", "auth", "")).error, 0);
    let of_bob = create("/b", "x509", "CN=bob,O=Example");
    assert_eq!(alice.call(op::CREATE, &of_bob).error, 0);
    let get = |client: &mut Client, path| client.call(op::GET_DATA, &wire::read(path)).error;
    assert_eq!(get(&mut alice, "/a"), 0);
    assert_eq!(get(&mut alice, "/b"), code::NO_AUTH);
    let mut bob = Client::connect(server.secure, pki.client(Some("CN=bob,O=Example")));
    assert_eq!(get(&mut bob, "/a"), code::NO_AUTH);
    assert_eq!(get(&mut bob, "/b"), 0);
    let mut admin = Client::connect(server.secure, pki.client(Some("CN=admin,O=Example")));
    assert_eq!(
        admin.who_am_i(),
        ["ip:127.0.0.1", "super:", "x509:CN=admin,O=Example"]
    );
    assert_eq!((get(&mut admin, "/a"), get(&mut admin, "/b")), (0, 0));
}

#[test]
fn clients_without_a_valid_certificate_are_refused_and_counted() {
    let (pki, server) = setup(|_| {});
    let other = Authority::create("CN=Test CA", days(30)).unwrap();
    let stranger = other.client("CN=alice", days(30)).unwrap();
    let hour = Duration::from_secs(3600);
    let expired = Validity {
        from: SystemTime::now() - 2 * hour,
        to: SystemTime::now() - hour,
    };
    let expired = pki.authority.client("CN=alice", expired).unwrap();
    assert!(is_refused(&server, pki.client(None)));
    assert!(is_refused(&server, pki.client_with(Some(&stranger))));
    assert!(is_refused(&server, pki.client_with(Some(&expired))));
    server.wait_for("unsuccessful_handshake", 3);
    server.wait_for("auth_failed_count", 3);
    server.wait_for("outstanding_tls_handshake", 0);
}

#[test]
fn the_trust_store_for_incoming_connections_replaces_the_common_one() {
    let pki = Pki::create();
    let clients = Authority::create("CN=Clients", days(30)).unwrap();
    fs::write(pki.path("clients.pem"), clients.certificate()).unwrap();
    let file = pki.path("audit.log");
    let server = Server::start(&pki, |config| {
        let store = StoreSettings::at(pki.path("clients.pem"));
        config.client_tls.ssl.server_trust_store = Some(store);
        config.audit.is_enabled = true;
        config.audit.denied = true;
        config.audit.file = Some(file.clone());
    });
    let alice = clients.client("CN=alice", days(30)).unwrap();
    Client::connect(server.secure, pki.client_with(Some(&alice)));
    assert!(is_refused(&server, pki.client(Some("CN=alice"))));
    let forger = Authority::from_pem(&alice.certificates, &alice.key).unwrap();
    let mut forged = forger.client("CN=ad\u{202e}min", days(30)).unwrap();
    forged.certificates.push_str(&alice.certificates);
    assert!(is_refused(&server, pki.client_with(Some(&forged))));
    drop(server);
    let log = fs::read_to_string(file).unwrap();
    for reason in [
        "in ssl.server.trustStore.location",
        "its issuer isn't a CA",
        "(subject: CN=alice)",
        "(subject: CN=ad?min)",
    ] {
        assert!(log.contains(reason), "{log}");
    }
}

#[test]
fn refused_clients_have_lines_in_the_audit_log() {
    let pki = Pki::create();
    let file = pki.path("audit.log");
    let server = Server::start(&pki, |config| {
        config.audit.is_enabled = true;
        config.audit.denied = true;
        config.audit.file = Some(file.clone());
    });
    assert!(is_refused(&server, pki.client(None)));
    drop(server);
    let log = fs::read_to_string(file).unwrap();
    let lines: Vec<_> = log
        .lines()
        .filter(|l| l.contains("=authenticate"))
        .collect();
    let [line] = lines[..] else {
        panic!("{log}");
    };
    assert!(
        line.contains("ip=127.0.0.1") && line.contains("it presented no certificate"),
        "{line}"
    );
}

#[test]
fn with_client_auth_want_a_certificate_is_optional() {
    let (pki, server) = setup(|config| config.client_tls.ssl.client_auth = ClientAuth::Want);
    let mut nobody = Client::connect(server.secure, pki.client(None));
    assert_eq!(nobody.who_am_i(), ["ip:127.0.0.1"]);
    let mut alice = Client::connect(server.secure, pki.client(Some("alice")));
    assert_eq!(alice.who_am_i(), ["ip:127.0.0.1", "x509:CN=alice"]);
}

#[test]
fn a_certificate_satisfies_an_enforced_scheme() {
    let (pki, server) = setup(|config| {
        config.client_tls.ssl.client_auth = ClientAuth::Want;
        config.auth.is_enforced = true;
        config.auth.enforced_schemes = vec!["x509".into()];
    });
    let mut alice = Client::connect(server.secure, pki.client(Some("alice")));
    assert_eq!(alice.call(op::EXISTS, &wire::read("/")).error, 0);
    let mut nobody = Client::connect(server.secure, pki.client(None));
    assert_eq!(nobody.call(op::EXISTS, &wire::read("/")).error, -124);
    assert_eq!(nobody.receive(), None);
}

#[test]
fn certificates_must_name_the_clients_address_if_configured() {
    let (pki, server) = setup(|config| config.client_tls.checks_client_names = true);
    assert!(is_refused(&server, pki.client(Some("alice"))));
    let named = pki.authority.server(&["127.0.0.1"], days(30)).unwrap();
    Client::connect(server.secure, pki.client_with(Some(&named)));
}

#[test]
fn new_certificates_take_effect_without_a_restart() {
    let (pki, server) = setup(|_| {});
    let mut early = Client::connect(server.secure, pki.client(Some("early")));
    let shown = |client: &Client| client.tls.peer_certificates().unwrap()[0].clone();
    let old = shown(&early);
    // A broken file changes nothing.
    let good = fs::read(pki.path("server.pem")).unwrap();
    fs::write(pki.path("server.pem"), "rubbish").unwrap();
    assert!(server.running.reload_certificates());
    server.wait_for("roo_certificate_reload_errors", 1);
    let again = Client::connect(server.secure, pki.client(Some("again")));
    assert_eq!(shown(&again), old);
    fs::write(pki.path("server.pem"), good).unwrap();
    // An authority that is trusted from now on, and a new certificate that expires soon.
    let next = Authority::create("CN=Next CA", days(30)).unwrap();
    let both = format!("{}{}", pki.authority.certificate(), next.certificate());
    fs::write(pki.path("trust.pem"), both).unwrap();
    let renewed = pki.authority.server(&["localhost"], days(10)).unwrap();
    pki.put("server.pem", &renewed);
    assert!(server.running.reload_certificates());
    server.wait_for("roo_certificate_days_left", 9);
    let of_next = next.client("CN=late", days(30)).unwrap();
    let late = Client::connect(server.secure, pki.client_with(Some(&of_next)));
    assert_ne!(shown(&late), old);
    assert_eq!(early.call(op::EXISTS, &wire::read("/")).error, 0);
}
