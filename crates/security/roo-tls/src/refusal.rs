//! Explains why a certificate is refused.

use std::fmt;
use std::iter::once;
use std::sync::Arc;

use rustls::{CertificateError, OtherError};
use webpki::Error;
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::OID_PKCS1_RSAENCRYPTION;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::x509::X509Version;

use crate::algorithms::{Algorithms, KEY_REMEDY, RSA_BITS};
use crate::certificate::{is_usable_by, parse};
use crate::der::take;
use crate::normalize::{Position, is_dropped};
use crate::pss;
use crate::settings::Side;
use crate::trust::Trust;

/// The extensions that webpki understands: key usage, alternative names, basic constraints, name
/// constraints, distribution points and extended key usage.
const SUPPORTED_EXTENSIONS: [[u8; 3]; 6] = [
    [0x55, 0x1d, 15],
    [0x55, 0x1d, 17],
    [0x55, 0x1d, 19],
    [0x55, 0x1d, 30],
    [0x55, 0x1d, 31],
    [0x55, 0x1d, 37],
];

/// How many characters of an extension's OID to show. It comes from an untrusted peer.
const MAX_OID_CHARS: usize = 64;

/// A reason for which rustls has no variant.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Reason(String);

/// Prints the plain text, because rustls displays a custom error with `Debug`.
impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub(crate) fn custom_error(text: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Reason(text.into()))))
}

/// Explains what is wrong with a certificate and how to fix that. The message refers to the
/// certificate as "it".
pub fn explain(problem: &CertificateError) -> String {
    let text = match problem {
        CertificateError::Other(reason) => return reason.to_string(),
        CertificateError::BadEncoding => "it isn't a well-formed X.509 certificate",
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "it has expired, or an intermediate certificate has; renew it"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it isn't valid yet; check the clocks"
        }
        CertificateError::Revoked => "it is revoked",
        CertificateError::UnknownIssuer => {
            "its CA isn't in the trust store; add it there, or add the intermediate certificates \
             to the key store"
        }
        CertificateError::BadSignature => {
            "its CA has the same name as a trusted one, but a different key; was it recreated?"
        }
        CertificateError::InvalidPurpose => {
            "its extended key usage doesn't allow this; clients need clientAuth, and servers need \
             serverAuth"
        }
        CertificateError::UnknownRevocationStatus
        | CertificateError::ExpiredRevocationListContext { .. } => {
            "a CA in its chain has no current revocation list; download one"
        }
        other => return other.to_string(),
    };
    text.into()
}

/// Describes the public key of a certificate, if it can't be used.
// Compat: C-251 in differences.md: Java also accepts Ed448 keys, and RSA-PSS keys with any
// parameters.
pub(crate) fn key_problem(parsed: &X509Certificate<'_>, algorithms: Algorithms) -> Option<String> {
    let key = parsed.public_key();
    let mut raw = key.raw;
    let kind = take(&mut raw).and_then(|(_, mut content)| take(&mut content));
    let kind = kind.map_or(&[][..], |(_, kind)| kind);
    let mut supported = pss::with_ca_algorithms(algorithms).map(|it| it.public_key_alg_id());
    if !supported.any(|supported| supported.as_ref() == kind) {
        if pss::is_pss(key) {
            return Some(
                "an RSA-PSS key with unsupported restrictions; create one without any".into(),
            );
        }
        return Some(format!("a type of key that isn't supported; {KEY_REMEDY}"));
    }
    let is_rsa = key.algorithm.algorithm == OID_PKCS1_RSAENCRYPTION || pss::is_pss(key);
    match RSAPublicKey::from_der(&key.subject_public_key.data) {
        Ok((_, key)) if is_rsa && !RSA_BITS.contains(&key.key_size()) => Some(format!(
            "an RSA key with {} bits; {KEY_REMEDY}",
            key.key_size()
        )),
        _ => None,
    }
}

/// A chain that webpki has refused.
pub(crate) struct RefusedChain<'a> {
    pub(crate) trust: &'a Trust,
    pub(crate) algorithms: Algorithms,
    pub(crate) side: Side,
    pub(crate) leaf: &'a X509Certificate<'a>,
    pub(crate) issuers: &'a [X509Certificate<'a>],
}

impl RefusedChain<'_> {
    /// Converts webpki's error to rustls's, which determines the TLS alert that the peer gets.
    pub(crate) fn reason(&self, error: Error) -> CertificateError {
        match error {
            Error::BadDer | Error::BadDerTime | Error::TrailingData(_) => {
                CertificateError::BadEncoding
            }
            Error::CertNotValidYet { time, not_before } => {
                CertificateError::NotValidYetContext { time, not_before }
            }
            Error::CertExpired { time, not_after } => {
                CertificateError::ExpiredContext { time, not_after }
            }
            Error::InvalidCertValidity => CertificateError::Expired,
            Error::CertRevoked => CertificateError::Revoked,
            Error::UnknownRevocationStatus => CertificateError::UnknownRevocationStatus,
            Error::CrlExpired { time, next_update } => {
                CertificateError::ExpiredRevocationListContext { time, next_update }
            }
            Error::UnknownIssuer => self
                .unusable_issuer_error()
                .unwrap_or(CertificateError::UnknownIssuer),
            Error::InvalidSignatureForPublicKey
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => self
                .unusable_issuer_error()
                .unwrap_or(CertificateError::BadSignature),
            Error::RequiredEkuNotFoundContext(_) if !is_usable_by(self.leaf, self.side) => {
                CertificateError::InvalidPurpose
            }
            Error::UnsupportedCriticalExtension => custom_error(format!(
                "its chain has the critical extension {:.MAX_OID_CHARS$}, which isn't supported; issue \
                 the certificate without it, or don't mark it as critical",
                self.critical_extension().unwrap_or_default()
            )),
            other => custom_error(describe_webpki_error(&other)),
        }
    }

    /// A more specific error if an issuer is available but unusable: it has X.509 version 1 and
    /// isn't a root, or it has an unsupported key.
    fn unusable_issuer_error(&self) -> Option<CertificateError> {
        let is_issuer_in_chain = |issuer: &X509Certificate<'_>| {
            let mut chain = once(self.leaf).chain(self.issuers);
            chain.any(|it| it.issuer().as_raw() == issuer.subject().as_raw())
        };
        // Unauthenticated peers can trigger this, so limit the work: parse only the trusted
        // certificates that the chain names as issuers.
        let trusted = self.trust.pinned.iter().zip(&self.trust.subjects);
        let trusted = trusted.filter(|(_, subject)| {
            let mut chain = once(self.leaf).chain(self.issuers);
            chain.any(|it| it.issuer().as_raw() == subject.as_ref())
        });
        let trusted: Vec<_> = trusted.filter_map(|(it, _)| parse(it).ok()).collect();
        let is_version_1_leaf = |issuer: &X509Certificate<'_>| {
            let mut roots = self.trust.authorities.roots.iter();
            issuer.version() == X509Version::V1
                && !roots.any(|root| issuer.subject().as_raw().ends_with(&root.subject))
        };
        if trusted.iter().any(is_version_1_leaf) {
            return Some(custom_error(
                "its issuer is in the trust store, but has a certificate of X.509 version 1 \
                 without a supported signature by its own key, which doesn't count as a CA. If it \
                 is one, have it signed again with basicConstraints=CA:TRUE",
            ));
        }
        let mut presented = self.issuers.iter().filter(|it| is_issuer_in_chain(it));
        let problem = |issuer: &X509Certificate<'_>| key_problem(issuer, self.algorithms);
        let problem = trusted
            .iter()
            .find_map(problem)
            .or_else(|| presented.find_map(problem))?;
        Some(custom_error(format!("its CA has {problem}")))
    }

    /// The OID of the first unsupported critical extension in the chain.
    fn critical_extension(&self) -> Option<String> {
        let issuers = self.issuers.iter().map(|it| (it, Position::Issuer));
        let mut chain = once((self.leaf, Position::Leaf(self.side))).chain(issuers);
        chain.find_map(|(parsed, position)| {
            let mut critical = parsed.extensions().iter().filter(|it| it.critical);
            let unknown = critical.find(|it| {
                !SUPPORTED_EXTENSIONS
                    .iter()
                    .any(|id| id == it.oid.as_bytes())
                    && !is_dropped(it, parsed, position)
            });
            unknown.map(|it| it.oid.to_id_string())
        })
    }
}

// Compat: C-251 in differences.md: (Apache ZooKeeper accepts some of these chains, such as those
// signed with SHA-1)
fn describe_webpki_error(error: &Error) -> String {
    let text = match error {
        Error::UnsupportedSignatureAlgorithmContext(_) => {
            "its chain is signed with an algorithm that isn't supported, such as SHA-1 or DSA; \
             have it signed with SHA-256, SHA-384 or SHA-512, and RSA, ECDSA or Ed25519. With \
             RSA-PSS, the salt must be as long as the hash"
        }
        Error::RequiredEkuNotFoundContext(_) => {
            "the extended key usage of an intermediate CA doesn't allow this; use a CA that has \
             clientAuth for clients, and serverAuth for servers"
        }
        Error::EndEntityUsedAsCa => {
            "its issuer isn't a CA, which needs basicConstraints=CA:TRUE and, if it lists key \
             usages, keyCertSign"
        }
        Error::PathLenConstraintViolated => "its chain is longer than the pathlen of a CA allows",
        Error::NameConstraintViolation => {
            "the name constraints of its CA don't allow its names. The common name counts if \
             there is no host in subjectAltName, and only constraints on hosts, IP addresses, \
             email addresses and subjects are supported"
        }
        Error::MalformedDnsIdentifier => {
            "its CA has name constraints, and one of its host names is malformed"
        }
        Error::MalformedNameConstraint | Error::InvalidNetworkMaskConstraint => {
            "its CA has a malformed name constraint"
        }
        Error::MaximumNameConstraintComparisonsExceeded
        | Error::MaximumPathBuildCallsExceeded
        | Error::MaximumPathDepthExceeded
        | Error::MaximumSignatureChecksExceeded => {
            "its chain is too long or too complex; use at most six intermediate CAs"
        }
        Error::InvalidCrlSignatureForPublicKey
        | Error::IssuerNotCrlSigner
        | Error::UnsupportedCrlSignatureAlgorithmContext(_)
        | Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_) => {
            "the revocation list of its CA has no valid signature; it must be signed by that CA, \
             with the key usage cRLSign and a supported algorithm"
        }
        other => return format!("its chain is malformed ({other}); issue the certificate again"),
    };
    text.into()
}
