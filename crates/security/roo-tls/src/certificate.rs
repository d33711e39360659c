//! Reads the fields of X.509 certificates that rustls doesn't expose.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use rustls::CertificateError;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use crate::settings::Side;

/// Reads a certificate, or says why it can't be read.
pub(crate) fn parse<'c>(
    certificate: &'c CertificateDer<'_>,
) -> Result<X509Certificate<'c>, String> {
    match X509Certificate::from_der(certificate) {
        Ok((_, parsed)) => Ok(parsed),
        Err(error) => Err(format!("not a valid X.509 certificate: {error}")),
    }
}

/// Checks that the certificate is valid at this time.
pub(crate) fn check_validity(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let validity = certificate.validity();
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Whether the certificate's extensions allow it to sign other certificates.
pub(crate) fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    let usage = certificate.key_usage();
    let may_sign = usage.is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()));
    certificate.is_ca() && may_sign
}

/// Whether this certificate has X.509 version 1 and is signed with its own key. That version has no
/// CA flag, so in a trust store, such a certificate counts as a CA.
// Compat: C-250 in differences.md: equal names of subject and issuer aren't enough, because a CA may
// have issued such a certificate to a client.
pub(crate) fn is_version_1_root(certificate: &X509Certificate<'_>) -> bool {
    let content = certificate.tbs_certificate.as_ref();
    let signature = &certificate.signature_value.data;
    // Old roots are often signed with SHA-1. That's harmless: the trust comes from the trust store.
    let with_sha1 = UnparsedPublicKey::new(
        &RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
        &certificate.public_key().subject_public_key.data,
    );
    certificate.version() == X509Version::V1
        && certificate.subject().as_raw() == certificate.issuer().as_raw()
        && (has_signed(certificate, content, signature)
            || with_sha1.verify(content, signature).is_ok())
}

/// Whether the key that belongs to `signer` has made the signature.
pub(crate) fn has_signed(signer: &X509Certificate<'_>, message: &[u8], signature: &[u8]) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    let algorithms = default_provider().signature_verification_algorithms.all;
    algorithms
        .iter()
        .any(|it| it.verify_signature(key, message, signature).is_ok())
}

pub(crate) fn to_system_time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}

/// Whether the extended key usage lets this side of a connection use the certificate.
pub(crate) fn is_usable_by(certificate: &X509Certificate<'_>, side: Side) -> bool {
    let usage = certificate.extended_key_usage().ok().flatten();
    usage.is_none_or(|usage| match side {
        Side::Client => usage.value.any || usage.value.client_auth,
        Side::Server => usage.value.any || usage.value.server_auth,
    })
}
