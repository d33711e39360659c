//! Kinds of certificates that Java accepts from clients.

use rcgen::{
    CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, GeneralSubtree, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints,
};

use super::chains::{as_authority, as_client, issue, refused, rewrite, root, signed_as_version_1};
use super::*;
use crate::check;
use crate::der::{INTEGER, SEQUENCE, wrap};

/// The policy 1.2.3.
const POLICIES: &[u8] = b"\x30\x06\x30\x04\x06\x02\x2a\x03";
const NETSCAPE_TYPE: &[u64] = &[2, 16, 840, 1, 113_730, 1, 1];

/// The positions of fields in a certificate of version 3.
const ALGORITHM: usize = 2;
pub(super) const PUBLIC_KEY: usize = 6;

fn critical(id: &[u64], value: &[u8]) -> impl FnOnce(&mut CertificateParams) + use<> {
    let mut extension = CustomExtension::from_oid_content(id, value.to_vec());
    extension.set_criticality(true);
    move |params| params.custom_extensions.push(extension)
}

/// What `check` says about a chain without its private key.
pub(super) fn checked(pki: &Pki, trusted: &str, issued: &IssuedCertificate) -> Result<(), String> {
    let settings = TlsSettings {
        key_store: pki.store("checked.pem", &issued.certificates),
        trust_store: pki.store("trusted.pem", trusted),
        ..TlsSettings::default()
    };
    let verdict = check(&settings, None, UNIX_EPOCH + YEAR * 60).unwrap();
    verdict.refusal.map_or(Ok(()), Err)
}

#[test]
fn unusual_certificates_are_accepted_if_they_are_safe() {
    let pki = Pki::new();
    let root = root(&pki);
    let leaf = |change: &dyn Fn(&mut CertificateParams)| issue(Some(&root), "alice", change);
    let below = |id: &[u64], value: &[u8]| {
        let issuer = issue(Some(&root), "Intermediate", |params| {
            as_authority(params);
            critical(id, value)(params);
        });
        issue(Some(&issuer), "alice", |_| {})
    };
    let intermediate = issue(Some(&root), "Intermediate", as_authority);
    let old = issue(Some(&intermediate), "alice", |_| {});
    let old = signed_as_version_1(&intermediate.key, &old);
    let unique_id = rewrite(&pki.client("alice"), Some(&root.key), |fields| {
        fields.insert(PUBLIC_KEY + 1, (0x82, vec![0, 7]));
    });
    let any = leaf(&|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]);
    let policies = leaf(&|it| critical(&[2, 5, 29, 32], POLICIES)(it));
    let netscape = leaf(&|it| critical(NETSCAPE_TYPE, b"\x03\x02\x07\x80")(it));
    for (kind, issued) in [
        ("CA:TRUE", leaf(&as_authority)),
        ("critical policies", policies),
        ("any extended key usage", any),
        ("critical Netscape type", netscape),
        ("unique id", unique_id),
        ("version 1 below an intermediate", old),
        ("issuer with policies", below(&[2, 5, 29, 32], POLICIES)),
        ("inhibitAnyPolicy", below(&[2, 5, 29, 54], b"\x02\x01\x00")),
    ] {
        let trusted = &root.certificates;
        assert_eq!(as_client(&pki, trusted, &issued), Ok(()), "{kind}");
        assert_eq!(checked(&pki, trusted, &issued), Ok(()), "{kind}");
    }
}

#[test]
fn every_supported_type_of_key_is_accepted() {
    let pki = Pki::new();
    let key = KeyPair::from_pem(&pki.authority.key()).unwrap();
    let issuer = Issuer::from_ca_cert_pem(pki.authority.certificate(), key).unwrap();
    for algorithm in [
        &rcgen::PKCS_RSA_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
        &rcgen::PKCS_ED25519,
    ] {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let signed = CertificateParams::default().signed_by(&key, &issuer);
        let issued = IssuedCertificate {
            certificates: signed.unwrap().pem(),
            key: key.serialize_pem(),
        };
        let result = as_client(&pki, pki.authority.certificate(), &issued);
        assert_eq!(result, Ok(()), "{algorithm:?}");
    }
}

#[test]
fn handshakes_and_checks_give_the_same_reason_in_words() {
    let pki = Pki::new();
    let root = root(&pki);
    let leaf = |change: &dyn Fn(&mut CertificateParams)| issue(Some(&root), "alice", change);
    let sha1 = rewrite(&pki.client("alice"), Some(&root.key), |fields| {
        fields[ALGORITHM].1 = b"\x06\x07\x2a\x86\x48\xce\x3d\x04\x01".to_vec();
    });
    let by_subject = issue(Some(&root), "Intermediate", |params| {
        as_authority(params);
        let subject = GeneralSubtree::DirectoryName(params.distinguished_name.clone());
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![subject],
            excluded_subtrees: Vec::new(),
        });
    });
    let for_servers = vec![ExtendedKeyUsagePurpose::ServerAuth];
    for (issued, reason) in [
        (sha1, "such as SHA-1"),
        (
            leaf(&|it| critical(&[1, 2, 3], b"\x05\x00")(it)),
            "critical extension 1.2.3,",
        ),
        (
            leaf(&|it| critical(&[2, 5, 29, 36], b"\x30\x03\x80\x01\x00")(it)),
            "requires a policy",
        ),
        (
            leaf(&|it| critical(NETSCAPE_TYPE, b"\x03\x02\x06\x40")(it)),
            "critical extension",
        ),
        (
            leaf(&|it| it.key_usages = vec![KeyUsagePurpose::KeyEncipherment]),
            "digitalSignature",
        ),
        (
            leaf(&|it| it.extended_key_usages.clone_from(&for_servers)),
            "clients need clientAuth",
        ),
        (
            issue(Some(&by_subject), "alice", |_| {}),
            "allow its subject",
        ),
    ] {
        let result = as_client(&pki, &root.certificates, &issued);
        assert_eq!(checked(&pki, &root.certificates, &issued), result);
        refused(result, reason);
    }
}

#[test]
fn weak_and_unknown_keys_are_named() {
    let pki = Pki::new();
    let root = root(&pki);
    let with_key = |issued: &IssuedCertificate, kind: &[u8], key: &[u8]| {
        rewrite(issued, Some(&root.key), |fields| {
            fields[PUBLIC_KEY].1 = [wrap(SEQUENCE, &[kind]), wrap(0x03, &[&[0], key])].concat();
        })
    };
    let rsa = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    let modulus = wrap(INTEGER, &[&[0], &[0xff; 128]]);
    let short = wrap(SEQUENCE, &[&modulus, b"\x02\x03\x01\x00\x01"]);
    let (alice, trusted) = (pki.client("alice"), &root.certificates);
    let weak = with_key(&alice, rsa, &short);
    refused(
        checked(&pki, trusted, &weak),
        "it has an RSA key with 1024 bits",
    );
    let ed448 = with_key(&alice, b"\x06\x03\x2b\x65\x71", &[1; 57]);
    refused(
        checked(&pki, trusted, &ed448),
        "a type of key that isn't supported",
    );
    let weak_root = with_key(&root, rsa, &short).certificates;
    refused(
        checked(&pki, &weak_root, &alice),
        "its CA has an RSA key with 1024 bits",
    );
}
