//! Files that change while they're in use.

use rustls::client::Resumption;
use rustls::{CertificateError, HandshakeKind};

use super::*;

#[test]
fn new_files_count_for_new_connections() {
    let pki = Pki::new();
    let server = server(pki.server_settings());
    let other = Authority::create("Other", valid()).unwrap();
    let alice = other.client("CN=alice", valid()).unwrap();
    let alice = client(pki.client_settings(Some(&alice)));
    assert!(handshake(&server, &alice, "localhost").is_err());
    assert_eq!(server.reload(), Ok(false));
    let both = [pki.authority.certificate(), other.certificate()].concat();
    pki.write("trust.pem", both);
    assert_eq!(server.reload(), Ok(true));
    assert_eq!(
        handshake(&server, &alice, "localhost"),
        Ok(Some("CN=alice".into()))
    );
    assert_eq!(server.reload(), Ok(false));
}

#[test]
fn a_client_can_not_return_with_a_session_from_before() {
    let pki = Pki::new();
    let settings = TlsSettings {
        enabled_protocols: vec!["TLS".into()],
        ..pki.server_settings()
    };
    let server = server(settings);
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        pki.write("trust.pem", pki.authority.certificate());
        server.reload().unwrap();
        let client = client(TlsSettings {
            protocol: Some(protocol.into()),
            ..pki.client_settings(Some(&pki.client("CN=alice")))
        });
        let mut eager = ClientConfig::clone(&client.config());
        eager.resumption = Resumption::default();
        let eager = Arc::new(eager);
        for _ in 0..2 {
            let connected = connect(server.config(), Arc::clone(&eager), "localhost").unwrap();
            assert_eq!(connected.handshake_kind(), Some(HandshakeKind::Full));
        }
        let other = Authority::create("Other", valid()).unwrap();
        pki.write("trust.pem", other.certificate());
        assert_eq!(server.reload(), Ok(true));
        let refused = CertificateError::UnknownIssuer;
        let result = connect(server.config(), eager, "localhost").map(|_| ());
        assert_eq!(result, Err(Error::InvalidCertificate(refused)));
    }
}

#[test]
fn broken_files_leave_the_configuration_as_it_was() {
    let pki = Pki::new();
    let server = server(pki.server_settings());
    let client = client(pki.client_settings(Some(&pki.client("CN=alice"))));
    let path = pki.dir.path().join("server.pem");
    let before = fs::read(&path).unwrap();
    pki.write("server.pem", pki.authority.certificate());
    let error = server.reload().unwrap_err();
    assert_eq!(error.key, "keyStore.location");
    let text = "it contains no private key, only certificates";
    assert_eq!(
        error.problem,
        format!("cannot use {}: {text}", path.display())
    );
    assert_eq!(server.reload(), Err(error));
    fs::remove_file(&path).unwrap();
    let error = server.reload().unwrap_err().problem;
    assert!(
        error.starts_with(&format!("cannot read {}: ", path.display())),
        "{error}"
    );
    assert!(handshake(&server, &client, "localhost").is_ok());
    pki.write("server.pem", before);
    assert_eq!(server.reload(), Ok(false));
}

#[test]
fn the_certificate_and_its_chain_have_their_own_expiry() {
    let pki = Pki::new();
    let until = |years| Validity {
        to: UNIX_EPOCH + YEAR * years,
        ..valid()
    };
    let below = pki
        .authority
        .intermediate("Intermediate", until(90))
        .unwrap();
    let issued = below.server(&["localhost"], until(100)).unwrap();
    let server = server(TlsSettings {
        key_store: pki.store("chain.pem", issued.key_store()),
        ..pki.server_settings()
    });
    let items = server.items();
    assert_eq!(items[0].lifetime.valid.to, until(100).to);
    assert_eq!(items[1].lifetime.valid.to, until(90).to);
}

#[test]
fn trust_can_change_while_the_key_store_stays() {
    let pki = Pki::new();
    let server = server(pki.server_settings());
    let other = Authority::create("Other", valid()).unwrap();
    let alice = other.client("CN=alice", valid()).unwrap();
    let alice = client(pki.client_settings(Some(&alice)));
    pki.write("trust.pem", other.certificate());
    pki.write(
        "server.pem",
        other.server(&["elsewhere"], valid()).unwrap().key_store(),
    );
    assert_eq!(server.reload_trust(), Ok(true));
    assert!(handshake(&server, &alice, "localhost").is_ok());
    assert_eq!(server.reload(), Ok(true));
    assert!(handshake(&server, &alice, "localhost").is_err());
}
