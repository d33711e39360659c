//! Rewrites certificates before webpki verifies them: it would otherwise reject some safe ones, and
//! skip checks that others need.
//!
//! webpki enforces the rules for public web sites, which private CAs often don't follow. So it gets
//! a copy of each certificate in the form that it expects, and signatures are checked against the
//! original. See ADR 0036.

use std::net::IpAddr;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};

use crate::certificate::is_authority;
use crate::der::{BOOLEAN, CONTEXT_0, INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE};
use crate::der::{take, wrap};
use crate::names::{Host, constrained_common_name};
use crate::policies;
use crate::settings::Side;
use crate::subtrees::{NAME_CONSTRAINTS, Subtrees};

const SUBJECT_ALT_NAME: &[u8] = b"\x55\x1d\x11";
const BASIC_CONSTRAINTS: &[u8] = b"\x55\x1d\x13";

/// The serial number, signature algorithm, issuer, validity, subject and public key.
const REQUIRED_FIELDS: usize = 6;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// The place of a certificate in a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The end-entity certificate of the given side of the connection.
    Leaf(Side),
    Issuer,
}

/// A certificate in the form that webpki expects.
#[derive(Debug)]
pub(crate) struct NormalizedCertificate<'c> {
    pub(crate) certificate: CertificateDer<'static>,
    /// The rewritten `TBSCertificate` (the signed part), which webpki passes to the signature
    /// check.
    content: Vec<u8>,
    /// The original `TBSCertificate`, which the issuer actually signed.
    original: &'c [u8],
    parsed: X509Certificate<'c>,
}

/// The original whose signature [`OriginalVerifier`] has checked for a normalized certificate.
/// Others with the same normal form may be forged.
pub(crate) fn verified_original<'a, 'c>(
    chain: &'a [NormalizedCertificate<'c>],
    normalized: &[u8],
) -> Option<&'a X509Certificate<'c>> {
    let copy = chain
        .iter()
        .find(|it| it.certificate.as_ref() == normalized)?;
    let first = chain.iter().find(|it| it.content == copy.content)?;
    Some(&first.parsed)
}

/// Rewrites a certificate; `None` if it's malformed.
pub(crate) fn normalize<'c>(
    mut bytes: &'c [u8],
    parsed: &X509Certificate<'c>,
    position: Position,
) -> Option<NormalizedCertificate<'c>> {
    let (_, whole) = take(&mut bytes).filter(|_| bytes.is_empty())?;
    let mut signature = whole;
    let (_, mut fields) = take(&mut signature)?;
    let original = whole.strip_suffix(signature)?;
    if fields.first() == Some(&CONTEXT_0) {
        take(&mut fields)?;
    }
    let mut rest = fields;
    for _ in 0..REQUIRED_FIELDS {
        take(&mut rest)?;
    }
    // webpki requires version 3, but version 1 is common: `openssl x509 -req` issues it unless it's
    // given extensions.
    let version_3 = wrap(CONTEXT_0, &[&[INTEGER, 1, 2]]);
    let extensions = wrap(SEQUENCE, &[&extensions(parsed, position)?]);
    let extensions = wrap(EXTENSIONS, &[&extensions]);
    let required = fields.strip_suffix(rest)?;
    let content = wrap(SEQUENCE, &[&version_3, required, &extensions]);
    Some(NormalizedCertificate {
        certificate: wrap(SEQUENCE, &[&content, signature]).into(),
        content,
        original,
        parsed: parsed.clone(),
    })
}

fn extensions(parsed: &X509Certificate<'_>, position: Position) -> Option<Vec<u8>> {
    // Copy the common name into `subjectAltName`, so that webpki checks it against name
    // constraints.
    let host = constrained_common_name(parsed).filter(|_| position != Position::Issuer);
    let mut added_name = host.map(|host| match host {
        Host::Name(name) => wrap(DNS_NAME, &[name.as_bytes()]),
        Host::Address(IpAddr::V4(address)) => wrap(IP_ADDRESS, &[&address.octets()]),
        Host::Address(IpAddr::V6(address)) => wrap(IP_ADDRESS, &[&address.octets()]),
    });
    let mut all = Vec::new();
    for extension in parsed.extensions() {
        let id = extension.oid.as_bytes();
        if let Some(name) = added_name.take_if(|_| id == SUBJECT_ALT_NAME) {
            let mut value = extension.value;
            let (_, others) = take(&mut value)?;
            all.extend(encode(id, false, &wrap(SEQUENCE, &[others, &name])));
        } else if id == NAME_CONSTRAINTS && position == Position::Issuer {
            let others = Subtrees::from_extension(extension.value)?.others;
            all.extend(encode(id, extension.critical, &wrap(SEQUENCE, &[&others])));
        } else if !is_dropped(extension, parsed, position) {
            all.extend(encode(id, extension.critical, extension.value));
        }
    }
    if let Some(name) = added_name {
        all.extend(encode(SUBJECT_ALT_NAME, false, &wrap(SEQUENCE, &[&name])));
    }
    Some(all)
}

/// Whether an extension is left out of the normalized certificate.
pub(crate) fn is_dropped(
    extension: &X509Extension<'_>,
    parsed: &X509Certificate<'_>,
    position: Position,
) -> bool {
    let id = extension.oid.as_bytes();
    match (extension.parsed_extension(), position) {
        // Keep `basicConstraints` only for an issuer that really is a CA. Without it, webpki
        // accepts a certificate as a leaf but not as an issuer; with it, webpki would accept an
        // issuer whose key usage forbids signing certificates.
        _ if id == BASIC_CONSTRAINTS => position != Position::Issuer || !is_authority(parsed),
        (ParsedExtension::ExtendedKeyUsage(usage), _) => usage.any,
        (ParsedExtension::NSCertType(kind), Position::Leaf(Side::Client)) => kind.ssl_client(),
        (ParsedExtension::NSCertType(kind), Position::Leaf(Side::Server)) => kind.ssl_server(),
        // `policies::check` reads these from the original.
        _ => policies::EXTENSIONS.contains(&id),
    }
}

fn encode(id: &[u8], is_critical: bool, value: &[u8]) -> Vec<u8> {
    let critical: &[u8] = if is_critical {
        &[BOOLEAN, 1, 0xff]
    } else {
        &[]
    };
    let (id, value) = (wrap(OBJECT_IDENTIFIER, &[id]), wrap(OCTET_STRING, &[value]));
    wrap(SEQUENCE, &[&id, critical, &value])
}

/// A signature algorithm that checks the original of a normalized certificate.
#[derive(Debug)]
pub(crate) struct OriginalVerifier<'a> {
    pub(crate) algorithm: &'static dyn SignatureVerificationAlgorithm,
    /// The leaf must be the first. Different certificates can have the same normal form, and the
    /// leaf must not pass with the signature of another one.
    pub(crate) chain: &'a [NormalizedCertificate<'a>],
}

impl SignatureVerificationAlgorithm for OriginalVerifier<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let found = self.chain.iter().find(|it| it.content == message);
        // A message that isn't one of the certificates is a revocation list, which is checked as it
        // is.
        let message = found.map_or(message, |it| it.original);
        self.algorithm
            .verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
