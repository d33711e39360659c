//! Certificate chains, which a server verifies before it knows who has sent them.
//!
//! A fuzzer can't compute signatures, so it would never get past the first one. Instead, an input
//! names the key with which each of its certificates is to be signed.

use std::io::Write as _;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{
    CertificateRevocationListParams, GeneralSubtree, IsCa, Issuer, KeyIdMethod, KeyPair,
    NameConstraints, RevokedCertParams, SigningKey as _, date_time_ymd,
};
use roo_tls::{StoreSettings, TlsSettings, Verifier, names};
use rustls::SignatureScheme;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::{Sequence, ToDer as _};
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate};

use crate::keys::{authority, key};
use crate::{take, take_chunk};

/// The trust store. Each key's number is its position here, counted from 1.
const ROOT: &str = "Root";
/// A CA that may only vouch for [`DOMAIN`].
const LIMITED: &str = "Limited";
/// It's trusted itself, but isn't a CA.
const PINNED: &str = "Pinned";
/// The keys after those of the trust store are for intermediate CAs and strangers.
const KEYS: u8 = 7;

const DOMAIN: &str = "shop.example";
const HOST: &str = "zk.shop.example";
/// The serial number that [`ROOT`] has revoked. No other CA has a revocation list.
const REVOKED: u8 = 66;
const NOW: u32 = 1_700_000_000;
/// A few more than a server looks at.
const MAX_CERTIFICATES: usize = 13;
/// The identifier of Ed25519, and the start of the bit string with a signature.
const SIGNATURE_PREFIX: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70\x03\x41\x00";

struct World {
    keys: Vec<KeyPair>,
    trusted: [CertificateDer<'static>; 3],
    verifier: Verifier,
    with_revocation: Verifier,
}

static WORLD: LazyLock<World> = LazyLock::new(|| {
    let keys = Vec::from_iter((1..=KEYS).map(key));
    let [root, mut limited, mut pinned] = [ROOT, LIMITED, PINNED].map(authority);
    limited.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(DOMAIN.into())],
        excluded_subtrees: Vec::new(),
    });
    pinned.is_ca = IsCa::NoCa;
    let trusted = [(&root, 0), (&limited, 1), (&pinned, 2)]
        .map(|(params, at)| params.self_signed(&keys[at]).expect("a certificate"));
    let store = String::from_iter(trusted.iter().map(rcgen::Certificate::pem));
    let mut settings = TlsSettings {
        trust_store: Some(StoreSettings::in_memory("trusted", store.into())),
        ..TlsSettings::default()
    };
    let verifier = Verifier::load(&settings).expect("a valid trust store");
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2040, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: u64::from(REVOKED).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&Issuer::from_params(&root, &keys[0]));
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(list.expect("a list").der())
        .expect("space for the list");
    (settings.crl, settings.crl_files) = (true, vec![file.path().into()]);
    World {
        keys,
        trusted: trusted.map(Into::into),
        verifier,
        with_revocation: Verifier::load(&settings).expect("a valid list"),
    }
});

/// Certificates, the leaf first. Each is the number of a key, then a chunk with the fields that this
/// key signs. After any other number, the chunk is a whole certificate.
///
/// A chain is only accepted if `has_path` finds a path from it to a trusted CA.
pub fn certificate_chain(bytes: &[u8]) {
    is_accepted(bytes);
}

/// Runs the target, and returns whether a server without revocation lists accepts the chain.
pub(crate) fn is_accepted(bytes: &[u8]) -> bool {
    let (chain, world) = (chain(bytes), &*WORLD);
    let Some((leaf, others)) = chain.split_first() else {
        return false;
    };
    let now = UNIX_EPOCH + Duration::from_secs(NOW.into());
    let as_client = world.verifier.verify(leaf, others, None, now).is_ok();
    let as_server = world.verifier.verify(leaf, others, Some(HOST), now).is_ok();
    let is_unrevoked = world
        .with_revocation
        .verify(leaf, others, None, now)
        .is_ok();
    if !(as_client || as_server || is_unrevoked) || world.trusted.contains(leaf) {
        return as_client;
    }
    let [root, limited] = [0, 1].map(|at| parse(&world.trusted[at]).expect("a valid CA"));
    let parsed = parse(leaf).expect("accepted a malformed certificate");
    let others = Vec::from_iter(others.iter().filter_map(|it| parse(it)));
    if !has_path(&parsed, &others, &root) {
        assert!(has_path(&parsed, &others, &limited), "accepted a stranger");
        let is_outside = |host| names(leaf).is_ok_and(|it| it.matches(host));
        assert!(
            !["shop.other", "evilshop.example", "a.example"]
                .into_iter()
                .any(is_outside)
        );
    }
    if is_unrevoked {
        assert!(as_client, "a revocation list has given access");
        assert!(parsed.issuer() == root.subject() && parsed.raw_serial() != [REVOKED]);
    }
    for extension in parsed.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::KeyUsage(it) => assert!(it.digital_signature()),
            ParsedExtension::ExtendedKeyUsage(it) if !it.any => {
                assert!((it.client_auth || !as_client) && (it.server_auth || !as_server));
            }
            _ => {}
        }
    }
    as_client
}

fn chain(mut bytes: &[u8]) -> Vec<CertificateDer<'static>> {
    let sequence = |content: &[u8]| Sequence::new(content.into()).to_der_vec().expect("DER");
    let mut chain = Vec::new();
    while chain.len() < MAX_CERTIFICATES
        && let [number] = take(&mut bytes, 1)
    {
        let chunk = take_chunk(&mut bytes);
        let signed = WORLD
            .keys
            .get(usize::from(number.wrapping_sub(1)))
            .map(|key| {
                let content = sequence(chunk);
                let signature = key.sign(&content).expect("a signature");
                sequence(&[&content, SIGNATURE_PREFIX, &signature].concat())
            });
        chain.push(signed.unwrap_or_else(|| chunk.to_vec()).into());
    }
    chain
}

fn parse(bytes: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(bytes).ok().map(|(_, it)| it)
}

/// Whether signatures lead from `anchor` through current CAs to `leaf`. This is only what every
/// valid chain needs, and shares no code with the real check. It reads the original certificates.
fn has_path(
    leaf: &X509Certificate<'_>,
    others: &[X509Certificate<'_>],
    anchor: &X509Certificate<'_>,
) -> bool {
    let mut level = vec![leaf];
    // `below` counts the intermediate CAs between an issuer and the leaf.
    for below in (0..).take(MAX_CERTIFICATES) {
        level.retain(|it| {
            let validity = it.validity();
            (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&NOW.into())
        });
        if level.iter().any(|it| has_issued(anchor, it)) {
            return true;
        }
        let issuers = others.iter().filter(|it| may_issue(it, below));
        level = Vec::from_iter(issuers.filter(|ca| level.iter().any(|it| has_issued(ca, it))));
    }
    false
}

fn may_issue(certificate: &X509Certificate<'_>, below: u32) -> bool {
    let (mut is_ca, mut may_sign) = (false, true);
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(it) => {
                is_ca = it.ca && it.path_len_constraint.is_none_or(|limit| below <= limit);
            }
            ParsedExtension::KeyUsage(it) => may_sign = it.key_cert_sign(),
            _ => {}
        }
    }
    is_ca && may_sign
}

fn has_issued(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let all = default_provider().signature_verification_algorithms.mapping;
    let ed25519 = all.iter().filter(|it| it.0 == SignatureScheme::ED25519);
    let key = &issuer.public_key().subject_public_key.data;
    let (content, signature) = (
        certificate.tbs_certificate.as_ref(),
        &certificate.signature_value.data,
    );
    issuer.subject() == certificate.issuer()
        && ed25519
            .flat_map(|it| it.1)
            .any(|it| it.verify_signature(key, content, signature).is_ok())
}
