//! Clients and servers with RSA-PSS keys.

use rcgen::KeyPair;
use rustls::SignatureScheme::{RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::chains::{refused, rewrite};
use super::kinds::{PUBLIC_KEY, checked};
use super::*;
use crate::der::{INTEGER, SEQUENCE, wrap};
use crate::pss::{PssKey, PssSigner};

const RSA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
const PSS: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
const MGF1: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";
const SHA256: &[u8] = b"\x30\x0b\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01";

fn with_key(pki: &Pki, kind: &[u8], key: &[u8]) -> IssuedCertificate {
    replace_key(pki, &pki.client("alice"), kind, key)
}

fn replace_key(
    pki: &Pki,
    issued: &IssuedCertificate,
    kind: &[u8],
    key: &[u8],
) -> IssuedCertificate {
    rewrite(issued, Some(&pki.authority.key()), |fields| {
        fields[PUBLIC_KEY].1 = [wrap(SEQUENCE, &[kind]), wrap(0x03, &[&[0], key])].concat();
    })
}

#[test]
fn a_client_may_sign_only_as_its_key_allows() {
    let pki = Pki::new();
    let server = server(TlsSettings {
        enabled_protocols: vec!["TLS".into()],
        ..pki.server_settings()
    });
    let pair = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let key = any_supported_type(&PrivateKeyDer::Pkcs8(pair.serialize_der().into())).unwrap();
    let mask = wrap(0xa1, &[&wrap(SEQUENCE, &[MGF1, SHA256])]);
    let limits = wrap(SEQUENCE, &[&wrap(0xa0, &[SHA256]), &mask]);
    let only_sha256 = [PSS, &limits[..]].concat();
    for (kind, scheme, code, is_accepted) in [
        (PSS, RSA_PSS_SHA256, 0x0809_u16, true),
        (PSS, RSA_PSS_SHA384, 0x080a, true),
        (PSS, RSA_PSS_SHA512, 0x080b, true),
        (PSS, RSA_PSS_SHA384, 0x0809, false),
        (PSS, RSA_PSS_SHA256, 0x0804, false),
        (RSA, RSA_PSS_SHA256, 0x0809, false),
        (&only_sha256[..], RSA_PSS_SHA256, 0x0809, true),
        (&only_sha256[..], RSA_PSS_SHA384, 0x080a, false),
    ] {
        let issued = with_key(&pki, kind, pair.public_key_raw());

        let signer = PssKey(vec![PssSigner {
            signer: key.choose_scheme(&[scheme]).unwrap().into(),
            scheme: code.into(),
        }]);
        let own = CertifiedKey::new(vec![certificate(&issued.certificates)], Arc::new(signer));
        let client = client(TlsSettings {
            protocol: Some("TLSv1.3".into()),
            ..pki.client_settings(None)
        });
        let mut config = ClientConfig::clone(&client.config());
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own));
        let error = connect(server.config(), Arc::new(config), "localhost").err();
        assert_ne!(error, Some(Error::NoCertificatesPresented));
        assert_eq!(error.is_none(), is_accepted, "{code:x} {error:?}");
    }
}

#[test]
fn both_sides_may_have_such_a_key_unless_it_can_never_sign() {
    let pki = Pki::new();
    let pair = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let settings = |kind: &[u8], protocol: &str| {
        let own = pki.authority.server(&["localhost"], valid()).unwrap();
        let own = replace_key(&pki, &own, kind, pair.public_key_raw());
        TlsSettings {
            key_store: pki.store("pss.pem", pair.serialize_pem() + &own.certificates),
            protocol: Some(protocol.into()),
            ..pki.server_settings()
        }
    };
    assert!(ServerTls::load(settings(PSS, "TLS")).is_err());
    let server = server(settings(PSS, "TLSv1.3"));
    handshake(&server, &client(settings(PSS, "TLS")), "localhost").unwrap();

    let only_sha1 = [PSS, &[SEQUENCE, 0]].concat();
    for (kind, protocol, reason) in [
        (PSS, "TLSv1.2", "TLS 1.3"),
        (&only_sha1[..], "TLS", "restrictions"),
    ] {
        let settings = settings(kind, protocol);
        for error in [
            ServerTls::load(settings.clone()).err(),
            ClientTls::load(settings).err(),
        ] {
            assert!(error.unwrap().to_string().contains(reason));
        }
    }
}

#[test]
fn a_short_key_is_refused_and_reported() {
    let pki = Pki::new();
    let modulus = wrap(INTEGER, &[&[0], &[0xff; 128]]);
    let issued = with_key(
        &pki,
        PSS,
        &wrap(SEQUENCE, &[&modulus, b"\x02\x03\x01\x00\x01"]),
    );
    refused(checked(&pki, pki.authority.certificate(), &issued), "2048");
    let settings = TlsSettings {
        trust_store: pki.store("pss.pem", &issued.certificates),
        ..TlsSettings::default()
    };
    let found = crate::unsupported_certificates(&settings).unwrap();
    assert_eq!(found.len(), 1);
    assert!(found[0].starts_with("CN=alice has an RSA key with 1024 bits;"));
}
