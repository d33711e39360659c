//! Chooses among a CA's revocation lists.
//!
//! webpki verifies only the first list that has the issuer's name and seems to cover a certificate.
//! It refuses the certificate if that list has expired or has another signer, and ignores all others.

use std::time::{Duration, UNIX_EPOCH};

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use webpki::{CertRevocationList, OwnedCertRevocationList};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::oid_registry::OID_X509_EXT_CRL_DISTRIBUTION_POINTS;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use crate::der::SEQUENCE;
use crate::lifetime::Lifetime;

/// A revocation list, with the fields that webpki doesn't expose.
#[derive(Debug)]
pub(crate) struct RevocationList {
    list: CertRevocationList<'static>,
    /// Names the key that has signed the list. A CA keeps its name when it changes its key.
    key_id: Option<Vec<u8>>,
    pub(crate) lifetime: Option<Lifetime>,
}

impl RevocationList {
    pub(crate) fn from_der(der: &[u8]) -> Result<Self, webpki::Error> {
        let parsed = CertificateRevocationList::from_der(der).ok().map(|it| it.1);
        let parsed = parsed.as_ref();
        Ok(Self {
            list: OwnedCertRevocationList::from_der(der)?.into(),
            key_id: parsed.and_then(|it| Some(signer_key_id(it.extensions())?.to_vec())),
            lifetime: parsed.and_then(Lifetime::of_revocation_list),
        })
    }
}

/// The revocation lists in a PEM or DER file, each in DER.
pub(crate) fn lists_in(file: &[u8]) -> Vec<Vec<u8>> {
    if file.first() == Some(&SEQUENCE) {
        return vec![file.to_vec()];
    }
    let sections = pem::parse_many(file).unwrap_or_default().into_iter();
    let sections = sections.filter(|section| section.tag() == "X509 CRL");
    sections.map(pem::Pem::into_contents).collect()
}

/// The authority key identifier among the extensions of a certificate or a list.
fn signer_key_id<'a>(extensions: &[X509Extension<'a>]) -> Option<&'a [u8]> {
    extensions
        .iter()
        .find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(it) => Some(it.key_identifier.as_ref()?.0),
            _ => None,
        })
}

/// Sorts the lists so that webpki picks the best one: those of the keys that have signed `chain` come
/// first, then current ones, and then complete ones.
///
/// `chain` isn't verified yet. That is safe, because the order can't hide a revocation from [`check`].
pub(crate) fn best_first<'a, 'c>(
    lists: &'a [RevocationList],
    chain: impl Iterator<Item = &'c X509Certificate<'c>>,
    now: UnixTime,
) -> Vec<&'a CertRevocationList<'a>> {
    let signers: Vec<_> = chain.map(|it| signer_key_id(it.extensions())).collect();
    let now = UNIX_EPOCH + Duration::from_secs(now.as_secs());
    let mut lists: Vec<_> = lists.iter().collect();
    lists.sort_by_key(|it| {
        let has_other_signer = it.key_id.is_some() && !signers.contains(&it.key_id.as_deref());
        let has_expired = it.lifetime.as_ref().is_some_and(|it| now >= it.valid.to);
        (has_other_signer, has_expired, is_partial(&it.list))
    });
    lists.into_iter().map(|it| &it.list).collect()
}

/// Whether a list only covers the certificates that name its distribution point.
fn is_partial(list: &CertRevocationList<'_>) -> bool {
    list.issuing_distribution_point().is_some()
}

/// Checks a certificate that webpki has accepted with `lists`, against the lists that it has skipped.
/// webpki also takes a partial list as proof for a certificate that names no distribution point,
/// against RFC 5280, section 6.3.3.
pub(crate) fn check(
    lists: &[&CertRevocationList<'_>],
    copy: &webpki::Cert<'_>,
    original: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    let of_issuer = || lists.iter().filter(|it| it.issuer() == copy.issuer());
    if of_issuer().any(|it| !matches!(it.find_serial(copy.serial()), Ok(None))) {
        return Err(CertificateError::Revoked);
    }
    let mut extensions = original.extensions().iter();
    let has_distribution_point =
        extensions.any(|it| it.oid == OID_X509_EXT_CRL_DISTRIBUTION_POINTS);
    if !has_distribution_point && of_issuer().next().is_some_and(|it| is_partial(it)) {
        return Err(CertificateError::UnknownRevocationStatus);
    }
    Ok(())
}
