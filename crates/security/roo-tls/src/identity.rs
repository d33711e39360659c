//! Loads this side's private key and certificate chain from a key store.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::prelude::FromDer;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::algorithms::KEY_REMEDY;
use crate::certificate::{is_usable_by, parse};
use crate::error::{TlsError, Warning};
use crate::files::StoreFile;
use crate::lifetime::{ItemKind, LoadedItem};
use crate::pss;
use crate::settings::Side;
use crate::store::{self, KeyEntry};

/// The longest chain that is sent or checked.
pub(crate) const MAX_CHAIN: usize = 10;

/// A private key with its certificate chain.
pub(crate) struct Identity {
    pub(crate) key: CertifiedKey,
    /// The setting for the key store's location.
    pub(crate) setting: &'static str,
    pub(crate) items: Vec<LoadedItem>,
    pub(crate) warnings: Vec<Warning>,
}

impl Identity {
    /// The key and its chain, followed by the certificates in the PEM text `endorsements`, with
    /// which other hosts of the ensemble vouch for the key.
    pub(crate) fn resolver(&self, endorsements: &str) -> Arc<SingleCertAndKey> {
        let mut key = self.key.clone();
        key.cert
            .extend(CertificateDer::pem_slice_iter(endorsements.as_bytes()).flatten());
        Arc::new(key.into())
    }

    /// Whether the certificate's extended key usage allows `side` to use it.
    pub(crate) fn is_usable_by(&self, side: Side) -> bool {
        let leaf = self.key.cert.first().and_then(|leaf| parse(leaf).ok());
        leaf.is_none_or(|leaf| is_usable_by(&leaf, side))
    }

    /// Fails if the key can't sign handshakes of TLS 1.2.
    pub(crate) fn check_tls12(&self) -> Result<(), TlsError> {
        let leaf = self.key.cert.first().and_then(|leaf| parse(leaf).ok());
        if leaf.is_some_and(|leaf| pss::is_pss(leaf.public_key())) {
            let text = "an RSA-PSS key only works with TLS 1.3. Set protocol and enabledProtocols \
                        with the same prefix to TLSv1.3, also on Apache ZooKeeper's servers, or \
                        use an ordinary RSA key";
            return Err(TlsError::new(self.setting, text));
        }
        Ok(())
    }
}

/// Loads the identity from a key store. Of several private keys, the first one is used.
pub(crate) fn load(file: &StoreFile, provider: &CryptoProvider) -> Result<Identity, TlsError> {
    let store = store::read(file)?;
    let path = file.settings.path.display();
    let error = |problem| {
        TlsError::new(
            file.role.location(),
            format!("cannot use {path}: {problem}"),
        )
    };
    let [first, others @ ..] = &store.keys[..] else {
        let problem = "it contains no private key, only certificates";
        return Err(error(problem.into()));
    };
    let (key, items) = build_certified_key(first, file, provider).map_err(error)?;
    let mut warnings = Vec::new();
    if !others.is_empty() {
        let name = first.alias.as_deref().unwrap_or("the first");
        let count = store.keys.len();
        let text = format!("{path} contains {count} private keys; only {name:?} is used");
        warnings.push(Warning::new(file.role.location(), text));
    }
    Ok(Identity {
        key,
        setting: file.role.location(),
        items,
        warnings,
    })
}

fn build_certified_key(
    entry: &KeyEntry,
    file: &StoreFile,
    provider: &CryptoProvider,
) -> Result<(CertifiedKey, Vec<LoadedItem>), String> {
    let key = provider
        .key_provider
        .load_private_key(pss::inner_key(&entry.key).unwrap_or_else(|| entry.key.clone_key()))
        .map_err(|error| format!("its private key isn't supported: {error}; {KEY_REMEDY}"))?;
    let public = key
        .public_key()
        .ok_or("its private key has no public key")?;
    let (_, public) =
        SubjectPublicKeyInfo::from_der(&public).or(Err("its public key is malformed"))?;
    let mut candidates = Vec::new();
    for certificate in &entry.certificates {
        candidates.push((certificate, parse(certificate)?));
    }
    let leaf = candidates
        .iter()
        .find(|(_, parsed)| {
            let it = parsed.public_key();
            it.raw == public.raw
                || (pss::is_pss(it) && it.subject_public_key == public.subject_public_key)
        })
        .ok_or("none of its certificates matches its private key")?;
    let mut chain = vec![leaf];
    // Leave out the self-signed root: a peer that trusts it already has it.
    while let Some((_, last)) = chain.last()
        && let Some(issuer) = candidates.iter().find(|(_, next)| {
            next.subject().as_raw() == last.issuer().as_raw()
                && next.issuer().as_raw() != next.subject().as_raw()
        })
        && chain.len() < MAX_CHAIN
        && !chain.iter().any(|(der, _)| *der == issuer.0)
    {
        chain.push(issuer);
    }
    let mut items = vec![LoadedItem::new(ItemKind::Leaf, &leaf.1, file)];
    let issuers = chain.iter().skip(1);
    items.extend(issuers.map(|(_, it)| LoadedItem::new(ItemKind::Intermediate, it, file)));
    let chain: Vec<CertificateDer<'static>> = chain
        .iter()
        .map(|(der, _)| CertificateDer::clone(der))
        .collect();
    let key = pss::adapt(key, leaf.1.public_key())?;
    Ok((CertifiedKey::new(chain, key), items))
}
