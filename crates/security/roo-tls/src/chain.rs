//! Verifies certificate chains against the trust store, for servers, clients and `roo cert check`.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{EndEntityCert, ExpirationPolicy, KeyUsage, RevocationOptionsBuilder};
use x509_parser::certificate::X509Certificate;

use crate::certificate::{check_validity, parse};
use crate::identity::MAX_CHAIN;
use crate::normalize::{OriginalVerifier, Position, normalize};
use crate::refusal::{RefusedChain, custom_error, key_problem};
use crate::settings::Side;
use crate::trust::{Algorithms, Trust};

/// Verifies the chain that `side` has presented. Host names aren't checked here.
pub(crate) fn verify(
    trust: &Trust,
    algorithms: Algorithms,
    side: Side,
    (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
    now: UnixTime,
) -> Result<(), CertificateError> {
    let parsed = parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    if let Some(problem) = key_problem(&parsed, algorithms) {
        return Err(custom_error(format!("it has {problem}")));
    }
    if trust.pinned.iter().any(|pinned| pinned == leaf) {
        return check_validity(&parsed, now);
    }
    check_key_usage(&parsed)?;
    let normalized = normalize(leaf, &parsed, Position::Leaf(side));
    let mut chain = vec![normalized.ok_or(CertificateError::BadEncoding)?];
    let mut issuers = Vec::new();
    for certificate in intermediates.iter().take(MAX_CHAIN) {
        // Skip unusable certificates: key stores often contain some that the chain doesn't need.
        if let Ok(issuer) = parse(certificate) {
            chain.extend(normalize(certificate, &issuer, Position::Issuer));
            issuers.push(issuer);
        }
    }
    let chain = &chain[..];
    let verifiers = algorithms.iter();
    let verifiers: Vec<_> = verifiers
        .map(|&algorithm| OriginalVerifier { algorithm, chain })
        .collect();
    let certificates: Vec<_> = chain.iter().map(|it| it.certificate.clone()).collect();
    find_path(trust, &verifiers, side, &certificates, now).map_err(|error| {
        let refused = RefusedChain {
            trust,
            algorithms,
            side,
            leaf: &parsed,
            issuers: &issuers,
        };
        refused.reason(error)
    })
}

/// Checks that the key usage allows signatures, which every cipher suite of rustls needs.
fn check_key_usage(leaf: &X509Certificate<'_>) -> Result<(), CertificateError> {
    let usage = leaf.key_usage();
    match usage.map_err(|_| CertificateError::BadEncoding)? {
        Some(usage) if !usage.value.digital_signature() => Err(custom_error(
            "its key usage doesn't allow signatures; issue one with the key usage digitalSignature",
        )),
        _ => Ok(()),
    }
}

fn find_path(
    trust: &Trust,
    algorithms: &[OriginalVerifier<'_>],
    side: Side,
    chain: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), webpki::Error> {
    let (leaf, issuers) = chain.split_first().ok_or(webpki::Error::BadDer)?;
    let algorithms: Vec<_> = algorithms
        .iter()
        .map(|it| it as &dyn SignatureVerificationAlgorithm)
        .collect();
    let usage = match side {
        Side::Client => KeyUsage::client_auth(),
        Side::Server => KeyUsage::server_auth(),
    };
    // If any revocation list is configured, every CA in the chain must have one.
    let crl_refs: Vec<_> = trust.crls.iter().collect();
    let revocation = RevocationOptionsBuilder::new(&crl_refs).ok();
    let revocation =
        revocation.map(|it| it.with_expiration_policy(ExpirationPolicy::Enforce).build());
    let (leaf, roots) = (EndEntityCert::try_from(leaf)?, &trust.authorities.roots);
    leaf.verify_for_usage(&algorithms, roots, issuers, now, usage, revocation, None)?;
    Ok(())
}
