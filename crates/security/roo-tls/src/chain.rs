//! Verifies certificate chains against the trust store, for servers, clients and `roo cert check`.

use std::cell::Cell;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{
    CertRevocationList, EndEntityCert, ExpirationPolicy, KeyUsage, RevocationOptionsBuilder,
    VerifiedPath,
};
use x509_parser::certificate::X509Certificate;

use crate::algorithms::Algorithms;
use crate::certificate::{check_validity, parse};
use crate::describe::fingerprint;
use crate::identity::MAX_CHAIN;
use crate::normalize::{
    NormalizedCertificate, OriginalVerifier, Position, normalize, verified_original,
};
use crate::refusal::{RefusedChain, custom_error, key_problem};
use crate::settings::{Pinning, Side};
use crate::subtrees::{self, Subtrees};
use crate::trust::Trust;
use crate::{policies, pss, revocation};

/// Verifies the chain that `side` has presented. Host names aren't checked here.
pub(crate) fn verify(
    trust: &Trust,
    algorithms: Algorithms,
    side: Side,
    (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
    now: UnixTime,
) -> Result<(), CertificateError> {
    let parsed = parse(leaf).map_err(|_| CertificateError::BadEncoding)?;
    if !pss::is_usable(parsed.public_key())
        && let Some(problem) = key_problem(&parsed, algorithms)
    {
        return Err(custom_error(format!("it has {problem}")));
    }
    match &trust.pinning {
        Some(Pinning::Keys(keys)) if !keys.contains(&fingerprint(parsed.public_key().raw)) => {
            return Err(custom_error("its key isn't the expected one"));
        }
        Some(_) => return Ok(()),
        None => {}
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
    let verifiers: Vec<_> = pss::with_ca_algorithms(algorithms)
        .map(|algorithm| OriginalVerifier { algorithm, chain })
        .collect();
    let certificates: Vec<_> = chain.iter().map(|it| it.certificate.clone()).collect();
    let lists = revocation::best_first(&trust.crls, issuers.iter().chain([&parsed]), now);
    // webpki's errors can't carry our reasons.
    let violation = Cell::new(None);
    let accepts = |anchor: &TrustAnchor<'_>, path: &VerifiedPath<'_>| {
        let result = check_path(&lists, chain, anchor, path);
        violation.set(result.clone().err());
        result.is_ok()
    };
    let found = find_path(trust, &lists, &verifiers, side, &certificates, now, accepts);
    found.map_err(|error| {
        if let Some(reason) = violation.take() {
            return reason;
        }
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

/// Makes the checks that webpki lacks, on a path that it has verified.
fn check_path(
    lists: &[&CertRevocationList<'_>],
    chain: &[NormalizedCertificate<'_>],
    anchor: &TrustAnchor<'_>,
    path: &VerifiedPath<'_>,
) -> Result<(), CertificateError> {
    let copies = path.intermediate_certificates().rev();
    let mut originals = Vec::new();
    for copy in copies.chain([&**path.end_entity()]) {
        let original = verified_original(chain, &copy.der());
        let original = original.ok_or_else(|| custom_error("its chain is malformed"))?;
        revocation::check(lists, copy, original)?;
        originals.push(original);
    }
    let constraints = anchor.name_constraints.as_deref().unwrap_or_default();
    subtrees::check(constraints, &originals).map_err(custom_error)?;
    policies::check(&originals).map_err(custom_error)
}

fn without_subject_constraints<'a>(anchor: &'a TrustAnchor<'_>) -> TrustAnchor<'a> {
    let constraints = anchor.name_constraints.as_deref();
    TrustAnchor {
        subject: anchor.subject.as_ref().into(),
        subject_public_key_info: anchor.subject_public_key_info.as_ref().into(),
        // `subtrees::check` refuses malformed constraints.
        name_constraints: constraints
            .and_then(Subtrees::read)
            .map(|it| it.others.into()),
    }
}

fn find_path(
    trust: &Trust,
    lists: &[&CertRevocationList<'_>],
    algorithms: &[OriginalVerifier<'_>],
    side: Side,
    chain: &[CertificateDer<'_>],
    now: UnixTime,
    accepts: impl Fn(&TrustAnchor<'_>, &VerifiedPath<'_>) -> bool,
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
    let revocation = RevocationOptionsBuilder::new(lists).ok();
    let revocation =
        revocation.map(|it| it.with_expiration_policy(ExpirationPolicy::Enforce).build());
    let (leaf, roots) = (EndEntityCert::try_from(leaf)?, &trust.authorities.roots);
    let copies: Vec<_> = roots.iter().map(without_subject_constraints).collect();
    let check = |path: &VerifiedPath<'_>| {
        let mut anchors = roots.iter().zip(&copies);
        let is_accepted = anchors.any(|(root, copy)| copy == path.anchor() && accepts(root, path));
        is_accepted
            .then_some(())
            .ok_or(webpki::Error::NameConstraintViolation)
    };
    leaf.verify_for_usage(
        &algorithms,
        &copies,
        issuers,
        now,
        usage,
        revocation,
        Some(&check),
    )?;
    Ok(())
}
