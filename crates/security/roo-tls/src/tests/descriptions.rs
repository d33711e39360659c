use super::*;
use crate::describe;

#[test]
fn a_description_contains_what_a_renewal_needs() {
    let pki = Pki::new();
    let names = ["zk1.example.com", "10.0.0.1", "::1"];
    let server = pki.authority.server(&names, valid()).unwrap();
    let server = describe(&server.key_store()).unwrap();
    assert_eq!(server.subject, "CN=zk1.example.com");
    assert_eq!(server.issuer, "CN=Example CA,O=Example");
    assert_eq!(server.names, names);
    assert_eq!(server.valid, valid());
    assert!(server.is_for_servers && !server.is_authority);

    let client = pki.authority.client("CN=alice,OU=ops", valid()).unwrap();
    let client = describe(&client.certificates).unwrap();
    assert_eq!(client.subject, "CN=alice,OU=ops");
    assert_eq!(client.names, [""; 0]);
    assert!(!client.is_for_servers);
    assert!(describe(pki.authority.certificate()).unwrap().is_authority);
    assert!(describe("no certificate").is_err());
}

#[test]
fn a_private_key_may_have_a_file_of_its_own() {
    let pki = Pki::new();
    let issued = pki.authority.client("alice", valid()).unwrap();
    let settings = TlsSettings {
        key_store: pki.store("tls.crt", &issued.certificates),
        key_file: Some(pki.write("tls.key", &issued.key)),
        trust_store: pki.store("ca.pem", pki.authority.certificate()),
        ..TlsSettings::default()
    };
    let (tls, _) = ClientTls::load(settings).unwrap();
    assert!(!tls.items().is_empty());
    assert_eq!(tls.files().len(), 3);
}

#[test]
fn the_private_key_beside_a_certificate_is_found_and_renewed() {
    let pki = Pki::new();
    let [old, new] = [(); 2].map(|()| pki.authority.client("alice", valid()).unwrap());
    pki.write("tls.key", &old.key);
    let settings = TlsSettings {
        key_store: pki.store("tls.crt", &old.certificates),
        trust_store: pki.store("ca.pem", pki.authority.certificate()),
        ..TlsSettings::default()
    };
    let (tls, _) = ClientTls::load(settings).unwrap();
    pki.write("tls.crt", &new.certificates);
    assert!(tls.reload().is_err());
    pki.write("tls.key", &new.key);
    assert_eq!(tls.reload(), Ok(true));
}
