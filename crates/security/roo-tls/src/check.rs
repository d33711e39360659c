//! Predicts from the files alone whether a TLS handshake would accept a certificate, for commands
//! such as `roo cert check` and `roo migrate check`.

use std::time::{SystemTime, UNIX_EPOCH};

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificate::{is_authority, is_version_1_root, parse};
use crate::describe::Description;
use crate::error::{TlsError, Warning};
use crate::files::Files;
use crate::names::names;
use crate::refusal::{explain, key_problem};
use crate::settings::{Side, TlsSettings};
use crate::subject::subject;
use crate::trust::Trust;
use crate::{chain, pss, store};

/// Whether a TLS handshake would accept a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    pub certificate: Description,
    /// Why it would be refused; `None` if it would be accepted.
    pub refusal: Option<String>,
    /// Warnings about the trust store.
    pub warnings: Vec<Warning>,
}

/// Checks the certificate in the key store of `settings` against the configured trust store and
/// revocation lists. It's checked as a server certificate if `host` is given, otherwise as a client
/// certificate. The key store needs no private key.
///
/// # Errors
/// When a file can't be used.
pub fn check(
    settings: &TlsSettings,
    host: Option<&str>,
    now: SystemTime,
) -> Result<CheckResult, TlsError> {
    let side = host.map_or(Side::Client, |_| Side::Server);
    let files = Files::read(settings, side)?;
    let mut warnings = Vec::new();
    let trust = Trust::load(settings, &files, &mut warnings)?;
    let store = files.key_store.as_ref().map(store::read).transpose()?;
    let store = store.unwrap_or_default();
    let all = store.keys.first();
    let all = all.map_or(&store.trusted, |key| &key.certificates);
    let missing = || TlsError::new("keyStore.location", "the file contains no certificate");
    let leaf = leaf(all).ok_or_else(missing)?;
    Ok(CheckResult {
        certificate: Description::from_der(leaf)?,
        refusal: Verifier(trust).verify(leaf, all, host, now).err(),
        warnings,
    })
}

/// Verifies certificate chains as a TLS handshake does, at any given time.
#[derive(Debug)]
pub struct Verifier(Trust);

impl Verifier {
    /// Loads the trust store and the revocation lists of `settings`.
    ///
    /// # Errors
    /// When a file can't be used.
    pub fn load(settings: &TlsSettings) -> Result<Self, TlsError> {
        let files = Files::read(settings, Side::Client)?;
        Trust::load(settings, &files, &mut Vec::new()).map(Self)
    }

    /// Verifies `leaf` as a server certificate if `host` is given, otherwise as a client certificate.
    ///
    /// # Errors
    /// With the reason for a refusal.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: Option<&str>,
        now: SystemTime,
    ) -> Result<(), String> {
        let side = host.map_or(Side::Client, |_| Side::Server);
        let algorithms = default_provider().signature_verification_algorithms.all;
        let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        chain::verify(&self.0, algorithms, side, (leaf, intermediates), now)
            .map_err(|problem| explain(&problem))?;
        match host {
            Some(host) if !names(leaf).is_ok_and(|it| it.matches(host)) => Err(format!(
                "it doesn't name {host}; issue one with that name in subjectAltName"
            )),
            _ => Ok(()),
        }
    }
}

/// Describes the certificates in a server's stores with properties that Java accepts, but that make our
/// handshakes fail. Clients and their intermediate CAs may have more.
///
/// # Errors
/// When a file can't be used.
pub fn unsupported_certificates(settings: &TlsSettings) -> Result<Vec<String>, TlsError> {
    let (files, mut found) = (Files::read(settings, Side::Server)?, Vec::new());
    for file in files.key_store.iter().chain(&files.trust_store) {
        let store = store::read(file)?;
        for certificate in store
            .keys
            .iter()
            .flat_map(|it| &it.certificates)
            .chain(&store.trusted)
        {
            if let Some(problem) = unsupported_property(certificate) {
                found.push(format!("{} has {problem}", subject(certificate)?));
            }
        }
    }
    found.sort();
    found.dedup();
    Ok(found)
}

fn unsupported_property(certificate: &CertificateDer<'_>) -> Option<String> {
    // Nobody verifies a root's own signature, but it shows how that CA signs.
    if pss::has_unsupported_signature(certificate) {
        return Some("an RSA-PSS signature with an unsupported hash or salt length".into());
    }
    let parsed = parse(certificate).ok()?;
    if !is_authority(&parsed) && !is_version_1_root(&parsed) && pss::is_usable(parsed.public_key())
    {
        return None;
    }
    key_problem(
        &parsed,
        default_provider().signature_verification_algorithms.all,
    )
}

/// The first certificate that hasn't issued another one.
fn leaf<'a>(all: &'a [CertificateDer<'static>]) -> Option<&'a CertificateDer<'static>> {
    let parsed: Vec<_> = all
        .iter()
        .filter_map(|it| Some((it, parse(it).ok()?)))
        .collect();
    let found = parsed.iter().find(|(der, candidate)| {
        let mut others = parsed.iter().filter(|(other, _)| other != der);
        !others.any(|(_, other)| other.issuer().as_raw() == candidate.subject().as_raw())
    });
    found.map(|(der, _)| *der).or(all.first())
}
