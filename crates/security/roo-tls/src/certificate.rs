//! Reads the fields of X.509 certificates that rustls doesn't expose.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;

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

/// Whether this is a CA certificate that may sign other certificates.
// Compat: C-250 in differences.md: an X.509 version 1 certificate never counts as a CA: it has no
// CA flag, and could belong to a client.
pub(crate) fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    let usage = certificate.key_usage();
    let may_sign = usage.is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()));
    certificate.is_ca() && may_sign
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
